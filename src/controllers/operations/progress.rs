//! Drives all operations and passes events to them. Each operation keeps its own state.
//!
//! An event or a deadline triggers a *check*. [`Operations::begin_check`] queues its stages, and the service framework
//! calls [`Operations::advance`] once per stage. The check stops at the first stage that updates the records: all
//! records share one revision, so the next check waits until the registry has committed that update.
//!
//! An *order* tells a node to perform one step on volumes. A *survey* is an order to report which volume copies the
//! node has.

use std::collections::{BTreeMap, VecDeque};

use mesita_api::autoscaling::LoadSample;
use mesita_api::repositories::RepositoryAnswer;
use mesita_api::transfers::{BackupFile, Transfer};
use mesita_api::volume_orders::OrderState;
use mesita_base::time::{Mono, Now};
use mesita_definitions::AppSpec;
use mesita_state::{Instance, State};

use super::addresses::{AddressCheck, readdress_volumes};
use super::autoscaling::Autoscaler;
use super::backups::CleanupProgress;
use super::cluster_backups::update_cluster_backups;
use super::copies::{CopyProgress, enforces_copies, instance_volumes, volume_names};
use super::declared_backups::DeclaredBackups;
use super::dump_proofs::update_dump_proofs;
use super::folders::{FolderContents, FolderWatch};
use super::migration::MigrationProgress;
use super::rebalancing::Rebalancer;
use super::records::{Records, RecordsDraft};
use super::repositories::RepositoryReports;
use super::schedules::advance_schedules;
use super::surveys::Surveys;
use super::transfers::TransferWork;
use super::verification::advance_verifications;
use crate::{Command, Context, KnownAgent, OperationsView};

/// What only this leader knows of the work on the [`Records`].
#[derive(Debug, Default)]
pub struct Operations {
    /// By the numbers of the open transfers.
    pub(super) transfers: BTreeMap<u64, TransferWork>,
    pub(super) addresses: AddressCheck,
    cleanups: CleanupProgress,
    copies: CopyProgress,
    reports: RepositoryReports,
    pub(super) declared: DeclaredBackups,
    pub(super) surveys: Surveys,
    pub(super) folders: FolderWatch,
    pub(super) migration: MigrationProgress,
    pub(super) rebalancer: Rebalancer,
    pub(super) autoscaler: Autoscaler,
    agenda: Agenda,
    /// What remains of the present check, the next stage first.
    stages: VecDeque<Stage>,
    /// The number of the last proposal.
    proposal: u64,
    /// Something has happened that may let an operation go on.
    is_due: bool,
    /// Whether a check has found that services start only on current copies. The first such check looks at all volumes.
    was_enforced: bool,
}

/// The numbers of orders and the time of the next check, which all operations share.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// The number of the last order.
    pub(super) last_order: u64,
    next_check: Option<Mono>,
}

/// The work of one call of [`Operations::advance`]. Each stage sees the services after the commands of the stage before.
#[derive(Debug)]
enum Stage {
    Addresses,
    Copies,
    SurveyAnswers,
    RepositoryReports,
    /// Queues the next two stages for each open transfer.
    Transfers,
    /// Ends the instances that a transfer has left on its old machine.
    Leftovers(Box<Transfer>),
    Transfer(Box<Transfer>, Box<TransferWork>),
    Migration,
    Autoscaling,
    Rebalancing,
    Schedules,
    Cleanups,
    Folders,
    SurveyOrders,
}

impl Agenda {
    /// Asks for the next check at this time at the latest.
    pub(super) fn wake_at(&mut self, time: Mono) {
        self.next_check = Some(self.next_check.map_or(time, |earlier| earlier.min(time)));
    }

    pub(super) fn next_order_number(&mut self) -> u64 {
        self.last_order += 1;
        self.last_order
    }
}

impl Operations {
    /// When the next check is due even if nothing happens.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.agenda.next_check
    }

    /// Begins a check of all operations, if one is due and the registry has answered the last proposal.
    pub fn begin_check(&mut self, now: Mono, is_allowed: bool, committed_seq: u64) {
        if self.agenda.next_check.is_some_and(|at| at <= now) {
            self.agenda.next_check = None;
            self.is_due = true;
        }
        if self.is_due && is_allowed && committed_seq >= self.proposal {
            self.is_due = false;
            self.agenda.next_check = None;
            self.stages.extend([
                Stage::Addresses,
                Stage::Copies,
                Stage::SurveyAnswers,
                Stage::RepositoryReports,
                Stage::Transfers,
                Stage::Migration,
                Stage::Autoscaling,
                Stage::Rebalancing,
                Stage::Schedules,
                Stage::Cleanups,
                Stage::Folders,
                Stage::SurveyOrders,
            ]);
        }
    }

    /// Whether the check needs another call of [`Operations::advance`].
    pub fn is_checking(&self) -> bool {
        !self.stages.is_empty()
    }

    /// Does the next stage of the check. The first update of the records ends the check.
    pub fn advance(&mut self, view: &dyn OperationsView, context: &mut Context) {
        let Some(stage) = self.stages.pop_front() else { return };
        if let Some(draft) = self.advance_stage(view, context, stage) {
            self.stages.clear();
            context.commands.push(Command::Record(Box::new(draft.finish())));
        }
    }

    fn advance_stage(
        &mut self,
        view: &dyn OperationsView,
        context: &mut Context,
        stage: Stage,
    ) -> Option<RecordsDraft> {
        let agenda = &mut self.agenda;
        match stage {
            Stage::Addresses => readdress_volumes(view),
            Stage::Copies => {
                if enforces_copies(view) && !self.was_enforced {
                    self.was_enforced = true;
                    for name in &volume_names(view) {
                        self.note_volume(name);
                    }
                }
                self.copies.advance(view, context, &mut self.surveys)
            }
            Stage::SurveyAnswers => self.surveys.apply_surveys(view, context),
            Stage::RepositoryReports => self.reports.advance(view, context),
            Stage::Transfers => {
                let open: Vec<&Transfer> = view.records().open_transfers().collect();
                self.transfers
                    .retain(|number, work| open.iter().any(|one| one.number == *number && work.is_for(one)));
                for one in open.into_iter().rev() {
                    self.stages.push_front(Stage::Leftovers(Box::new(one.clone())));
                }
                None
            }
            Stage::Leftovers(transfer) => {
                let begin = || TransferWork::begin(view, context, agenda, &mut self.surveys, &transfer);
                let mut work = self.transfers.remove(&transfer.number).unwrap_or_else(begin);
                work.end_leftovers(view, context, &transfer);
                self.stages.push_front(Stage::Transfer(transfer, Box::new(work)));
                None
            }
            Stage::Transfer(transfer, work) => {
                let work = self.transfers.entry(transfer.number).or_insert(*work);
                let early_end = work.advance_transfer(view, context, agenda, &self.surveys, &transfer);
                early_end.or_else(|| self.advance_together(view, context, &transfer))
            }
            Stage::Migration => self.migration.advance(view, context, agenda),
            Stage::Autoscaling => self.autoscaler.advance(view, context, agenda),
            Stage::Rebalancing => self.rebalancer.advance(view, context, agenda),
            Stage::Schedules => self
                .declared
                .advance(view, context, agenda)
                .or_else(|| update_dump_proofs(view))
                .or_else(|| update_cluster_backups(view, None, context.now.wall))
                .or_else(|| advance_verifications(view, &self.declared, context.now.wall))
                .or_else(|| advance_schedules(view, agenda, context.now)),
            Stage::Cleanups => self.cleanups.advance(view, context, agenda, &mut self.surveys),
            Stage::Folders => self.folders.advance(view, context, agenda),
            Stage::SurveyOrders => {
                self.surveys.order_surveys(view, context, agenda);
                None
            }
        }
    }

    /// Notes the number of the proposal for [`Command::Record`].
    pub fn on_proposed(&mut self, seq: u64) {
        self.proposal = seq;
        self.is_due = true;
    }

    /// Handles the answer to [`Command::MeasureLoad`].
    pub fn on_load(&mut self, view: &dyn OperationsView, context: &Context, sample: LoadSample) {
        self.autoscaler.on_load(view, sample, context.now);
        self.is_due = true;
    }

    /// Handles the answer of one agent to [`Command::InspectFolders`], or its silence. Returns whether declined offers may fit now.
    pub fn on_folders(&mut self, agent_id: String, contents: Option<FolderContents>) -> bool {
        let is_news = self.folders.on_answer(agent_id, contents);
        self.is_due |= is_news;
        is_news
    }

    /// Notes that the masters on standby do not vote, as of this revision of the records.
    pub fn on_handed_over(&mut self, state: &State, revision: u64) {
        if revision == state.operations().revision() {
            self.migration = MigrationProgress::handed_over();
            self.is_due = true;
        }
    }

    /// Notes that a record has changed.
    pub fn note_records(&mut self) {
        self.migration = MigrationProgress::default();
        self.is_due = true;
    }

    /// Notes a change of an app or its instances.
    pub fn note_change(&mut self) {
        self.is_due |= !self.transfers.is_empty();
    }

    /// Notes a new definition of an app, or its removal.
    pub fn note_app(&mut self, id: &str, app: Option<&AppSpec>) {
        self.is_due |= self.autoscaler.note_app(id, app);
        self.is_due |= self.declared.note_app(id, app);
        self.is_due |= self.folders.note_app(id, app);
    }

    /// Notes a change of an agent.
    pub fn note_agent(&mut self, id: &str, before: Option<&KnownAgent>, after: Option<&KnownAgent>) {
        self.is_due = true;
        self.addresses.note_agent(before, after);
        self.rebalancer.is_wanted |=
            after.is_some_and(KnownAgent::takes_tasks) && !before.is_some_and(KnownAgent::takes_tasks);
        if after.is_some_and(|agent| agent.is_reachable && agent.has_node_name()) {
            self.surveys.request(id);
            self.folders.inspect_now();
        }
    }

    /// Notes that the place or the record of a volume has changed.
    pub fn note_volume(&mut self, name: &str) {
        self.surveys.note_change(name, self.agenda.last_order);
        self.copies.unchecked.insert(name.to_owned());
        self.is_due = true;
    }

    /// Has the agent of an instance surveyed after a launch, if that has created a volume or was refused.
    pub fn note_launch_result(&mut self, records: &Records, instance: &Instance, is_refused: bool) {
        let is_unreported = |name: &String| {
            let current = records.volumes.get(name).and_then(|record| record.current.as_ref());
            current.is_some_and(|current| current.stamp.is_none())
        };
        if is_refused || instance_volumes(instance).any(is_unreported) {
            self.surveys.request(&instance.agent_id);
            self.is_due = true;
        }
    }

    /// Handles the answer of a node to an order about the restic backup `file`.
    pub fn on_repository_answered(
        &mut self,
        order_number: u64,
        file: BackupFile,
        answer: RepositoryAnswer,
        now: Now,
    ) {
        self.reports.note(file, answer.report);
        self.on_order_answered(order_number, answer.state, now);
    }

    /// Handles the outcome of [`Command::ListOtherTasks`].
    pub fn on_other_tasks_listed(&mut self, order_number: u64, outcome: Result<(), String>, now: Mono) {
        self.is_due = true;
        if let Some(work) = self.transfers.values_mut().find(|work| work.open_order == Some(order_number)) {
            work.on_other_tasks_listed(outcome, now);
        }
    }

    /// Handles the answer of a node to an order.
    pub fn on_order_answered(&mut self, order_number: u64, state: OrderState, now: Now) {
        self.is_due = true;
        if let Some(work) = self.transfers.values_mut().find(|work| work.open_order == Some(order_number)) {
            work.on_answer(state, now.mono);
            return;
        }
        let is_survey = self.surveys.on_answer(order_number, &state);
        if !is_survey {
            self.cleanups.on_answer(order_number, state, now.mono);
        }
    }
}
