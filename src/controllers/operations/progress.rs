//! Lets the operations take turns, and passes events to them. Each keeps its own state.

use std::collections::{BTreeMap, VecDeque};

use mesita_api::autoscaling::LoadSample;
use mesita_api::transfers::Transfer;
use mesita_api::volume_orders::OrderState;
use mesita_base::time::{Mono, Now};
use mesita_definitions::{AppSpec, Instance, State};

use super::addresses::AddressCheck;
use super::autoscaling::Autoscaler;
use super::backups::CleanupProgress;
use super::copies::{CopyProgress, instance_volumes};
use super::declared_backups::DeclaredBackups;
use super::migration::MigrationProgress;
use super::rebalancing::Rebalancer;
use super::records::{Records, RecordsDraft};
use super::surveys::Surveys;
use super::transfers::TransferWork;
use crate::{Command, KnownAgent, Turn};

/// What only this leader knows of the work on the [`Records`].
#[derive(Debug, Default)]
pub struct Operations {
    /// By the numbers of the open transfers.
    pub(super) transfers: BTreeMap<u64, TransferWork>,
    pub(super) addresses: AddressCheck,
    cleanups: CleanupProgress,
    copies: CopyProgress,
    declared: DeclaredBackups,
    pub(super) surveys: Surveys,
    pub(super) migration: MigrationProgress,
    pub(super) rebalancer: Rebalancer,
    pub(super) autoscaler: Autoscaler,
    agenda: Agenda,
    /// What remains of the present check, the next part first.
    parts: VecDeque<Part>,
    /// The number of the last proposal.
    proposal: u64,
    /// Something has happened that may let an operation go on.
    is_due: bool,
    /// Whether the cluster had named nodes at the last check.
    was_enforced: bool,
}

/// The numbers of orders and the time of the next check, which all operations share.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// The number of the last order.
    pub(super) round: u64,
    next_check: Option<Mono>,
}

/// The work of one turn. Each part sees the services after the commands of the part before.
#[derive(Debug)]
enum Part {
    Addresses,
    Copies,
    SurveyAnswers,
    Transfers,
    /// Ends the instances that a transfer has left on its old machine.
    Leftovers(Box<Transfer>),
    Transfer(Box<Transfer>, Box<TransferWork>),
    Migration,
    Autoscaling,
    Rebalancing,
    Schedules,
    Cleanups,
    SurveyOrders,
}

impl Agenda {
    /// Asks for the next look at this time at the latest.
    pub(super) fn wake_at(&mut self, time: Mono) {
        self.next_check = Some(self.next_check.map_or(time, |earlier| earlier.min(time)));
    }

    pub(super) fn next_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }
}

impl Operations {
    /// When the next check is due even if nothing happens.
    pub fn next_deadline(&self) -> Option<Mono> {
        self.agenda.next_check
    }

    /// Begins a check of all operations, if one is due and the registry has answered the last proposal.
    pub fn begin_check(&mut self, now: Mono, is_allowed: bool, committed_seq: u64) {
        self.is_due |= self.agenda.next_check.take_if(|at| *at <= now).is_some();
        if self.is_due && is_allowed && committed_seq >= self.proposal {
            (self.is_due, self.agenda.next_check) = (false, None);
            self.parts.extend([
                Part::Addresses,
                Part::Copies,
                Part::SurveyAnswers,
                Part::Transfers,
                Part::Migration,
                Part::Autoscaling,
                Part::Rebalancing,
                Part::Schedules,
                Part::Cleanups,
                Part::SurveyOrders,
            ]);
        }
    }

    /// Whether the check needs another call of [`Operations::advance`].
    pub fn is_checking(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Does the next part of the check. The first update of the records ends the check.
    pub fn advance(&mut self, turn: &mut Turn<'_>) {
        if let Some(draft) = self.parts.pop_front().and_then(|part| self.advance_part(turn, part)) {
            self.parts.clear();
            turn.commands.push(Command::Record(Box::new(draft.finish())));
        }
    }

    fn advance_part(&mut self, turn: &mut Turn<'_>, part: Part) -> Option<RecordsDraft> {
        let (view, agenda) = (turn.view, &mut self.agenda);
        match part {
            Part::Addresses => view.readdress_volumes(),
            Part::Copies => {
                if view.enforces_copies() && !std::mem::replace(&mut self.was_enforced, true) {
                    view.volume_names().iter().for_each(|name| self.note_volume(name));
                }
                self.copies.advance(turn, &mut self.surveys)
            }
            Part::SurveyAnswers => self.surveys.apply_surveys(turn),
            Part::Transfers => {
                let open: Vec<&Transfer> = view.records().open_transfers().collect();
                self.transfers
                    .retain(|number, work| open.iter().any(|one| one.number == *number && work.is_for(one)));
                open.into_iter()
                    .rev()
                    .for_each(|one| self.parts.push_front(Part::Leftovers(Box::new(one.clone()))));
                None
            }
            Part::Leftovers(transfer) => {
                let begin = || TransferWork::begin(turn, agenda, &mut self.surveys, &transfer);
                let mut work = self.transfers.remove(&transfer.number).unwrap_or_else(begin);
                work.end_leftovers(turn, &transfer);
                self.parts.push_front(Part::Transfer(transfer, Box::new(work)));
                None
            }
            Part::Transfer(transfer, work) => {
                let work = self.transfers.entry(transfer.number).or_insert(*work);
                let early_end = work.advance_transfer(turn, agenda, &self.surveys, &transfer);
                early_end.or_else(|| self.advance_together(turn, &transfer))
            }
            Part::Migration => self.migration.advance(turn, agenda),
            Part::Autoscaling => self.autoscaler.advance(turn, agenda),
            Part::Rebalancing => self.rebalancer.advance(turn, agenda),
            Part::Schedules => self
                .declared
                .advance(view, agenda, turn.now)
                .or_else(|| view.update_dump_proofs())
                .or_else(|| view.update_cluster_backups(None, turn.now.wall))
                .or_else(|| view.advance_verifications(turn.now.wall))
                .or_else(|| view.advance_schedules(agenda, turn.now)),
            Part::Cleanups => self.cleanups.advance(turn, agenda, &mut self.surveys),
            Part::SurveyOrders => self.surveys.order_surveys(turn, agenda),
        }
    }

    /// Notes the number of the proposal for [`Command::Record`].
    pub fn on_proposed(&mut self, seq: u64) {
        (self.proposal, self.is_due) = (seq, true);
    }

    /// Handles the answer to [`Command::MeasureLoad`].
    pub fn on_load(&mut self, turn: &Turn<'_>, sample: LoadSample) {
        self.autoscaler.on_load(turn.view, sample, turn.now);
        self.is_due = true;
    }

    /// Notes that the masters on standby do not vote, as of this revision of the records.
    pub fn on_handed_over(&mut self, state: &State, revision: u64) {
        if revision == state.operations().revision() {
            (self.migration, self.is_due) = (MigrationProgress::handed_over(), true);
        }
    }

    /// Notes that a record has changed.
    pub fn note_records(&mut self) {
        (self.migration, self.is_due) = (MigrationProgress::default(), true);
    }

    /// Notes a change of an app or its instances.
    pub fn note_change(&mut self) {
        self.is_due |= !self.transfers.is_empty();
    }

    /// Notes a new definition of an app, or its removal.
    pub fn note_app(&mut self, id: &str, app: Option<&AppSpec>) {
        self.is_due |= self.autoscaler.note_app(id, app) | self.declared.note_app(id, app);
    }

    /// Notes a change of an agent.
    pub fn note_agent(&mut self, id: &str, before: Option<&KnownAgent>, after: Option<&KnownAgent>) {
        self.is_due = true;
        self.addresses.note_agent(before, after);
        self.rebalancer.is_wanted |=
            after.is_some_and(KnownAgent::takes_tasks) && !before.is_some_and(KnownAgent::takes_tasks);
        if after.is_some_and(|agent| agent.is_reachable && agent.has_node_name()) {
            self.surveys.request(id);
        }
    }

    /// Notes that the place or the record of a volume has changed.
    pub fn note_volume(&mut self, name: &str) {
        self.surveys.note_change(name, self.agenda.round);
        self.copies.unchecked.insert(name.to_owned());
        self.is_due = true;
    }

    /// Has the agent of an instance surveyed after a launch, if that has created a volume or was refused.
    pub fn note_launch_result(&mut self, records: &Records, instance: &Instance, is_refused: bool) {
        let lacks_stamp = |name: &String| {
            let current = records.volumes.get(name).and_then(|record| record.current.as_ref());
            current.is_some_and(|current| current.stamp.is_none())
        };
        if is_refused || instance_volumes(instance).any(lacks_stamp) {
            self.surveys.request(&instance.agent_id);
            self.is_due = true;
        }
    }

    /// Handles the answer of a node to an order.
    pub fn on_order_answered(&mut self, round: u64, state: OrderState, now: Now) {
        self.is_due = true;
        match self.transfers.values_mut().find(|work| work.round == Some(round)) {
            Some(work) => work.on_answer(state, now.mono),
            None if self.surveys.on_answer(round, &state) => {}
            None => self.cleanups.on_answer(round, state, now.mono),
        }
    }
}
