//! Carries transfers through their phases.
//!
//! | phase | move | backup | restore |
//! |---|---|---|---|
//! | `Copying` | get the images, copy | copy to a snapshot | get the images, unpack and check |
//! | `Finishing` | copy the rest, install | copy the rest | install |
//! | `Storing` | | write the archive | |
//! | `Starting` | the services start | | the services start |
//!
//! Each phase can be repeated from its first step. If `Finishing` is interrupted, the services start again on the old data,
//! and another attempt begins with a new epoch.

use std::sync::Arc;
use std::time::Duration;

use mesita_api::docker::Parameter;
use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Machine, Phase, Progress, Purpose, Transfer, UPLOAD_PREFIX};
use mesita_api::volume_orders::{OrderState, Step, TransferError, VolumeOrder};
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_definitions::{AppSpec, Instance, Reservation, VolumeLocation, ids};

use super::records::RecordsDraft;
use super::volume_groups::uses_any;
use crate::core::instance_status::InstanceStatus;
use crate::core::{Effect, Services};

/// Time from a failed order until the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which the framework looks at a transfer even if nothing happens.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A transfer fails after so long without progress. A machine that restarts is back by then.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Stopped services start again after so long without progress, or after the shorter time if the order fails.
const STOPPED_STALL_TIMEOUT: Duration = Duration::from_secs(60);
const STOPPED_FAILURE_TIMEOUT: Duration = Duration::from_secs(3);
/// A transfer fails when its services have stopped in vain so often.
const MAX_INTERRUPTIONS: u32 = 3;
/// It also fails when so many attempts of a phase have made progress and then failed.
const MAX_BROKEN_ATTEMPTS: u32 = 20;
/// How long the services may take to become healthy with their new data.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The work on one phase of one attempt.
#[derive(Debug)]
pub(super) struct TransferWork {
    epoch: u64,
    phase: Phase,
    /// Number of steps that are done.
    done: usize,
    /// The order that has no answer yet.
    round: Option<u64>,
    retry_at: Option<Mono>,
    advanced_at: Mono,
    progress: Option<Progress>,
    /// Why the last order has failed, until the next one makes progress.
    failure: Option<TransferError>,
    broken_attempts: u32,
    bytes: Option<u64>,
}

impl TransferWork {
    fn new(transfer: &Transfer, now: Mono) -> Self {
        let (epoch, phase) = (transfer.epoch, transfer.phase);
        Self {
            epoch,
            phase,
            done: 0,
            round: None,
            retry_at: None,
            advanced_at: now,
            progress: None,
            failure: None,
            broken_attempts: 0,
            bytes: None,
        }
    }

    fn on_answer(&mut self, state: OrderState, now: Mono) {
        self.round = None;
        match state {
            OrderState::Working(progress)
                if self.progress.as_ref() == Some(&progress) || progress == Progress::default() => {}
            OrderState::Working(progress) => {
                (self.progress, self.failure, self.advanced_at) = (Some(progress), None, now)
            }
            OrderState::Done(size) => {
                (self.done, self.bytes) = (self.done + 1, Some(size.bytes));
                (self.progress, self.failure, self.advanced_at) = (None, None, now);
            }
            OrderState::Failed(error) => {
                self.broken_attempts += u32::from(self.progress.take().is_some());
                (self.failure, self.retry_at) = (Some(error), Some(now.after(RETRY_DELAY)));
            }
        }
    }
}

/// Whether a transfer replaces the data that the services use. Its last step cannot be taken back.
fn is_in_place(transfer: &Transfer) -> bool {
    matches!(transfer.purpose, Purpose::Restore { .. }) && transfer.from.agent_id == transfer.to.agent_id
}

impl Services {
    /// Handles the answer of a node to an order.
    pub(in crate::core) fn on_order_answered(&mut self, round: u64, state: OrderState, now: Now) {
        self.operations.is_due = true;
        match self.operations.transfers.values_mut().find(|work| work.round == Some(round)) {
            Some(work) => work.on_answer(state, now.mono),
            None => self.operations.cleanups.on_answer(round, &state, now.mono),
        }
    }

    pub(super) fn advance_transfers(&mut self, now: Now, effects: &mut Vec<Effect>) -> Option<RecordsDraft> {
        let open: Vec<Transfer> = self.operations.records.open_transfers().cloned().collect();
        let is_current = |number: u64, work: &TransferWork| {
            open.iter().any(|one| (one.number, one.epoch, one.phase) == (number, work.epoch, work.phase))
        };
        self.operations.transfers.retain(|number, work| is_current(*number, work));
        open.iter().find_map(|transfer| {
            self.operations.wake_at(now.mono.after(CHECK_INTERVAL));
            let mut work = self
                .operations
                .transfers
                .remove(&transfer.number)
                .unwrap_or_else(|| TransferWork::new(transfer, now.mono));
            let draft = self.advance_transfer(transfer, &mut work, now, effects);
            self.operations.transfers.insert(transfer.number, work);
            draft
        })
    }

    fn advance_transfer(
        &mut self,
        transfer: &Transfer,
        work: &mut TransferWork,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<RecordsDraft> {
        if transfer.phase == Phase::Starting {
            return self.follow_start(transfer, work, now, effects);
        }
        if let Some(draft) = self.give_up(transfer, work, now) {
            return Some(draft);
        }
        let mut orders = self.orders(transfer);
        if self.awaited_user(transfer, work.done >= orders.len()).is_some() {
            work.advanced_at = now.mono;
            return None;
        }
        if work.done >= orders.len() {
            return Some(self.next_phase(
                Transfer {
                    bytes: work.bytes.filter(|bytes| *bytes > 0).or(transfer.bytes),
                    ..transfer.clone()
                },
                now.wall,
            ));
        }
        work.retry_at.take_if(|at| *at <= now.mono);
        match work.retry_at {
            Some(at) => self.operations.wake_at(at),
            None if work.round.is_none() => {
                let round = *work.round.insert(self.operations.next_round());
                effects.push(Effect::OrderVolumes { round, order: Box::new(orders.swap_remove(work.done)) });
            }
            None => {}
        }
        None
    }

    /// The orders of the present phase.
    fn orders(&self, transfer: &Transfer) -> Vec<VolumeOrder> {
        let Transfer { from, to, .. } = transfer;
        let is_final = transfer.phase == Phase::Finishing;
        let may_replace = |name: &str| {
            self.operations
                .records
                .volumes
                .get(name)
                .is_some_and(|record| record.copies.iter().any(|one| one.host == to.host))
        };
        let is_home =
            |name: &str| self.state.volumes().get(name).is_some_and(|location| location.host == to.host);
        // The name of a persistent volume is unique, so whatever has it is a copy.
        let replaced = transfer
            .volumes
            .iter()
            .filter(|volume| volume.role.is_some() || is_home(&volume.name) || may_replace(&volume.name));
        let replaces = replaced.map(|volume| volume.name.clone()).collect();
        let images = Step::Pull(
            transfer.services.iter().filter_map(|id| self.app(id)).flat_map(plain_images).collect(),
        );
        let steps: Vec<(&Machine, Step)> = match (&transfer.purpose, is_final) {
            (Purpose::Move, false) => {
                vec![(to, images), (from, Step::Send { to: to.agent_id.clone(), replaces, is_final })]
            }
            (Purpose::Move, true) => vec![(from, Step::Send { to: to.agent_id.clone(), replaces, is_final })],
            (Purpose::Backup { file, .. }, _) if transfer.phase == Phase::Storing => {
                vec![(from, Step::Store(file.clone()))]
            }
            (Purpose::Backup { hooks, .. }, _) => {
                let task = self.hook_task(transfer).unwrap_or_default();
                let hooks = hooks.clone().filter(|_| is_final && transfer.stopped.is_none());
                let hooks = hooks
                    .map(|hooks| (hooks, self.state.framework_id().unwrap_or_default().to_owned(), task));
                vec![(from, Step::Snapshot { is_final, hooks })]
            }
            (Purpose::Restore { file }, false) if is_in_place(transfer) => {
                vec![(to, Step::Fetch { file: file.clone(), replaces })]
            }
            (Purpose::Restore { file }, false) => {
                vec![(to, images), (to, Step::Fetch { file: file.clone(), replaces })]
            }
            (Purpose::Restore { .. }, true) => vec![(to, Step::Install)],
            // The agent of a persistent volume removes it with its reservation, and a node that has left keeps what it has.
            (Purpose::RemoveCopy, _)
                if transfer.volumes.iter().any(|volume| volume.role.is_some())
                    || self.nodes.get(&to.agent_id).is_none() =>
            {
                Vec::new()
            }
            (Purpose::RemoveCopy, _) => vec![(to, Step::RemoveCopy)],
        };
        steps.into_iter().map(|(machine, step)| order(transfer, machine, step)).collect()
    }

    /// The task in which the hooks of a backup run.
    fn hook_task(&self, transfer: &Transfer) -> Option<String> {
        let mut running = self.users_of(transfer).filter(|status| status.is_probed() && !status.is_one_off());
        running.next().map(|status| status.instance.task_id.clone())
    }

    /// A task that must end before the transfer goes on. `is_copied` says that the steps of the phase are done.
    fn awaited_user(&self, transfer: &Transfer, is_copied: bool) -> Option<String> {
        #[cfg(planted)]
        if planted::has(Bug::MoveWhileRunning) {
            return None;
        }
        let task_of = |status: &InstanceStatus| status.instance.task_id.clone();
        if transfer.phase == Phase::Copying {
            return self
                .users_of(transfer)
                .find(|status| is_copied && status.is_one_off() && status.unreachable.is_none())
                .map(task_of);
        }
        if !transfer.holds_services() {
            return None;
        }
        // A restore on another machine does not wait for one that is lost.
        let counts = |status: &&InstanceStatus| {
            status.unreachable.is_none()
                || !matches!(transfer.purpose, Purpose::Restore { .. })
                || is_in_place(transfer)
        };
        let launching = self
            .launching()
            .find(|instance| uses_any(instance, &transfer.volumes))
            .map(|instance| instance.task_id.clone());
        let is_of_service = |task: &&String| {
            transfer.services.iter().any(|id| task.starts_with(&format!("{}.", ids::safe(id))))
        };
        let unknown = self
            .unknown_tasks
            .iter()
            .filter(|(_, agent_id)| **agent_id == transfer.from.agent_id)
            .map(|(task, _)| task);
        self.users_of(transfer)
            .find(counts)
            .map(task_of)
            .or(launching)
            .or_else(|| unknown.into_iter().find(is_of_service).cloned())
    }

    /// The machine that the transfer needs and that is down.
    fn lost_machine_of<'a>(&self, transfer: &'a Transfer) -> Option<&'a Machine> {
        let reads = matches!(transfer.purpose, Purpose::Move).then_some(&transfer.from);
        reads.into_iter().chain([&transfer.to]).find(|machine| !self.is_reachable(&machine.agent_id))
    }

    /// Ends the transfer or its attempt, if it cannot go on.
    fn give_up(&self, transfer: &Transfer, work: &TransferWork, now: Now) -> Option<RecordsDraft> {
        let fail = |problem: String| {
            Some(self.end_transfer(transfer.clone(), Phase::Failed, Some(problem), now.wall))
        };
        let is_removed =
            |name: &String| !self.state.volumes().contains_key(name) && self.reservation_of(name).is_none();
        let needs_data =
            transfer.purpose == Purpose::Move || transfer.volumes.iter().any(|volume| volume.role.is_some());
        if let Some(name) = transfer
            .names()
            .into_iter()
            .find(is_removed)
            .filter(|_| needs_data && transfer.phase != Phase::Storing)
        {
            return fail(format!("{name} was removed meanwhile"));
        }
        if transfer.purpose == Purpose::Move && transfer.volumes.iter().any(|volume| self.is_outdated(volume))
        {
            return fail(format!("the data on {} was given up meanwhile", transfer.from.name));
        }
        let (stalled, failure) = (now.mono.since(work.advanced_at), work.failure.as_ref());
        if let Some(failure) =
            failure.filter(|failure| failure.is_lasting || work.broken_attempts >= MAX_BROKEN_ATTEMPTS)
        {
            return fail(failure.reason.clone());
        }
        let lost = self.lost_machine_of(transfer).map(|machine| format!("{} is down", machine.name));
        // The cluster may notice the loss only after a user has asked for the restore.
        if let Some(lost) =
            lost.as_ref().filter(|_| transfer.phase == Phase::Copying && is_in_place(transfer))
        {
            return fail(format!("{lost}; restore again, and another node gets the data"));
        }
        let is_interrupted = lost.is_some()
            || stalled >= if failure.is_some() { STOPPED_FAILURE_TIMEOUT } else { STOPPED_STALL_TIMEOUT };
        let problem = lost
            .or_else(|| failure.map(|failure| failure.reason.clone()))
            .unwrap_or_else(|| "the copy makes no progress".to_owned());
        match transfer.phase {
            Phase::Finishing if is_in_place(transfer) && self.nodes.get(&transfer.to.agent_id).is_some() => {
                None
            }
            Phase::Finishing if transfer.holds_services() && is_interrupted => {
                if transfer.interruptions + 1 >= MAX_INTERRUPTIONS {
                    return fail(format!(
                        "the services have stopped {MAX_INTERRUPTIONS} times in vain, the last time because {problem}"
                    ));
                }
                let (epoch, interruptions) =
                    (self.operations.records.next_epoch(now.wall), transfer.interruptions + 1);
                let mut draft = RecordsDraft::new(&self.state);
                draft.put_transfer(&Transfer {
                    phase: Phase::Copying,
                    epoch,
                    interruptions,
                    stopped: None,
                    ..transfer.clone()
                });
                Some(draft)
            }
            _ if stalled >= STALL_TIMEOUT => {
                fail(format!("nothing has happened for {} minutes: {problem}", STALL_TIMEOUT.as_secs() / 60))
            }
            _ => None,
        }
    }

    /// The update after the last step of a phase.
    fn next_phase(&mut self, mut transfer: Transfer, now: Timestamp) -> RecordsDraft {
        let mut draft = RecordsDraft::new(&self.state);
        let (from, to) = (transfer.from.clone(), transfer.to.clone());
        match (&transfer.purpose, transfer.phase) {
            (Purpose::Backup { hooks, .. }, Phase::Copying) => {
                let stops = hooks.is_none() || self.hook_task(&transfer).is_none();
                (transfer.phase, transfer.stopped) = (Phase::Finishing, stops.then_some(Time(now)));
            }
            (Purpose::Backup { .. }, Phase::Finishing) => {
                (transfer.phase, transfer.released) = (Phase::Storing, Some(Time(now)))
            }
            (Purpose::Backup { .. }, _) => return self.end_transfer(transfer, Phase::Done, None, now),
            (Purpose::RemoveCopy, _) => {
                draft = self.end_transfer(transfer.clone(), Phase::Done, None, now);
                self.note_copies(&transfer, None, Some(&to), &mut draft);
                let left = transfer
                    .volumes
                    .iter()
                    .flat_map(|volume| self.left_reservations(&volume.name))
                    .filter(|one| one.agent_id == to.agent_id);
                draft
                    .update
                    .reservations
                    .extend(left.map(|one| Reservation { is_released: true, ..Reservation::clone(one) }));
                return draft;
            }
            (_, Phase::Copying) => {
                // From now on, the target may have a copy even if the transfer fails.
                self.note_copies(&transfer, Some(&to).filter(|_| from.host != to.host), None, &mut draft);
                (transfer.phase, transfer.stopped) = (Phase::Finishing, Some(Time(now)));
            }
            _ => {
                self.note_copies(
                    &transfer,
                    Some(&from).filter(|_| from.host != to.host),
                    Some(&to),
                    &mut draft,
                );
                self.relocate(&transfer, &mut draft);
                (transfer.phase, transfer.released) = (Phase::Starting, Some(Time(now)));
            }
        }
        draft.put_transfer(&transfer);
        draft
    }

    /// Changes the old copies of the transfer's volumes of the engine.
    fn note_copies(
        &self,
        transfer: &Transfer,
        added: Option<&Machine>,
        removed: Option<&Machine>,
        draft: &mut RecordsDraft,
    ) {
        for volume in transfer.volumes.iter().filter(|volume| volume.role.is_none()) {
            let mut record = self.operations.records.volume(&volume.name);
            record
                .copies
                .retain(|one| added.into_iter().chain(removed).all(|changed| changed.host != one.host));
            record.copies.extend(added.cloned());
            draft.put_volume(&volume.name, &record);
        }
    }

    /// Records that the volumes are on the target. A persistent volume gets a reservation there, or that which it had before.
    fn relocate(&mut self, transfer: &Transfer, draft: &mut RecordsDraft) {
        let Machine { agent_id, host, .. } = transfer.to.clone();
        for name in transfer.names() {
            let Some(old) = self.reservation_of(&name).cloned() else {
                draft.update.volumes.push(VolumeLocation {
                    name,
                    host: host.clone(),
                    agent_id: agent_id.clone(),
                });
                continue;
            };
            if draft.update.reservations.iter().any(|one| one.instance_id == old.instance_id) {
                continue;
            }
            let earlier = self
                .reservations_with(&name)
                .find(|one| one.agent_id == agent_id && !one.is_released)
                .cloned();
            let new = earlier.map_or_else(
                || Reservation {
                    instance_id: format!("{}.instance-{}", ids::safe(&old.app_id), self.rng.uuid()),
                    host: host.clone(),
                    agent_id: agent_id.clone(),
                    launches: 0,
                    needs_resources: Some(true),
                    ..Reservation::clone(&old)
                },
                |earlier| Reservation::clone(&earlier),
            );
            draft.update.reservations.push(Reservation { is_abandoned: true, ..Reservation::clone(&old) });
            // The instance that has just ended returns to the reservation that was left last.
            let last =
                self.state.reservations().of_app(&old.app_id).map(|one| one.left_order).max().unwrap_or(0);
            let is_wanted = self
                .vacant_reservations(&old.app_id, self.missing_ignoring_delay(&old.app_id))
                .contains(&old)
                || self.is_in_use(&old);
            let left_order = if is_wanted { last + 1 } else { old.left_order };
            draft.update.reservations.push(Reservation {
                is_abandoned: false,
                has_run: true,
                left_order,
                ..new
            });
        }
    }

    /// Ends the instances that a lost machine still has, and the transfer when its services are healthy.
    fn follow_start(
        &mut self,
        transfer: &Transfer,
        work: &TransferWork,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Option<RecordsDraft> {
        let is_left = |status: &&InstanceStatus| {
            status.instance.agent_id == transfer.from.agent_id && !is_in_place(transfer)
        };
        let left: Vec<Arc<Instance>> =
            self.users_of(transfer).filter(is_left).map(|status| Arc::clone(&status.instance)).collect();
        left.iter().for_each(|instance| self.kill(instance, now, effects));
        let Some(id) = self.unstarted_service(transfer) else {
            return Some(self.end_transfer(transfer.clone(), Phase::Done, None, now.wall));
        };
        (now.mono.since(work.advanced_at) >= START_TIMEOUT && left.is_empty()).then(|| {
            let (to, minutes) = (&transfer.to.name, START_TIMEOUT.as_secs() / 60);
            let problem = format!("the data is on {to} now, but {id} is not healthy after {minutes} minutes; `mesita explain {id}` says why");
            self.end_transfer(transfer.clone(), Phase::Failed, Some(problem), now.wall)
        })
    }

    fn unstarted_service<'a>(&'a self, transfer: &'a Transfer) -> Option<&'a String> {
        let users = self.users_of(transfer).filter(|status| !status.is_one_off());
        let lacks_user = |id: &&String| {
            // The other instances of an app with volumes for each may wait for anything.
            let is_shared = self.app(id).is_some_and(|app| app.named_volumes().next().is_some());
            // An instance counts as missing only when the registry has forgotten the one before.
            let is_missing = self.missing_ignoring_delay(id) > 0
                || self.unrecorded(id).next().is_some()
                || self.instances_of(id).any(|(_, status)| status.removal_proposed);
            is_missing && (is_shared || self.users_of(transfer).all(|status| status.instance.app_id != **id))
        };
        users
            .filter(|status| !status.is_ready())
            .map(|status| &status.instance.app_id)
            .next()
            .or_else(|| transfer.services.iter().find(lacks_user))
    }

    /// The update that ends a transfer, and has the nodes remove what it leaves.
    pub(super) fn end_transfer(
        &self,
        mut transfer: Transfer,
        phase: Phase,
        problem: Option<String>,
        now: Timestamp,
    ) -> RecordsDraft {
        let mut draft = RecordsDraft::new(&self.state);
        transfer.released = transfer.released.or_else(|| transfer.stopped.map(|_| Time(now)));
        let was_storing = std::mem::replace(&mut transfer.phase, phase) == Phase::Storing;
        (transfer.problem, transfer.ended) = (problem, Some(Time(now)));
        let unneeded = match &transfer.purpose {
            Purpose::Backup { file, .. } => Some(file).filter(|_| was_storing && phase != Phase::Done),
            Purpose::Restore { file } => Some(file).filter(|file| file.name.starts_with(UPLOAD_PREFIX)),
            Purpose::Move | Purpose::RemoveCopy => None,
        };
        if transfer.purpose != Purpose::RemoveCopy {
            draft.add_cleanup(order(&transfer, &transfer.to, Step::Discard), now);
        }
        unneeded.into_iter().for_each(|file| self.delete_file(file, &mut draft, now));
        self.note_backup(&transfer, &mut draft, now);
        draft.put_transfer(&transfer);
        draft
    }

    /// The update that cancels a transfer.
    pub(super) fn cancel_transfer(
        &self,
        transfer: &Transfer,
        now: Timestamp,
    ) -> Result<RecordsDraft, MarathonError> {
        let is_installing = transfer.phase == Phase::Finishing
            && is_in_place(transfer)
            && self.is_reachable(&transfer.to.agent_id);
        if !transfer.phase.is_open() || transfer.phase == Phase::Starting || is_installing {
            return Err(MarathonError::Exists(format!("it is too late to cancel {transfer}")));
        }
        Ok(self.end_transfer(transfer.clone(), Phase::Cancelled, None, now))
    }

    /// A transfer with what happens now.
    pub(super) fn shown_transfer(&self, transfer: &Transfer, now: Mono) -> Transfer {
        let work =
            self.operations.transfers.get(&transfer.number).filter(|work| work.phase == transfer.phase);
        let Some(work) = work else { return transfer.clone() };
        let waiting = |activity: String| Some(Progress { activity, ..Progress::default() });
        let progress =
            match (transfer.phase, self.awaited_user(transfer, work.done >= self.orders(transfer).len())) {
                (Phase::Copying, Some(task)) => waiting(format!("waiting for the end of {task}")),
                (_, Some(_)) => waiting(format!("stopping {}", transfer.services.join(", "))),
                (Phase::Starting, _) => waiting(format!("starting {}", transfer.services.join(", "))),
                _ => work.progress.clone(),
            };
        let is_late =
            transfer.phase == Phase::Starting && now.since(work.advanced_at) >= STOPPED_FAILURE_TIMEOUT;
        let late =
            self.unstarted_service(transfer).filter(|_| is_late).and_then(|id| self.reasons(id, now).pop());
        let lost = self.lost_machine_of(transfer).map(|machine| format!("{} is down", machine.name));
        let problem = lost.or_else(|| work.failure.as_ref().map(|failure| failure.reason.clone())).or(late);
        Transfer { progress, problem, ..transfer.clone() }
    }
}

fn order(transfer: &Transfer, machine: &Machine, step: Step) -> VolumeOrder {
    VolumeOrder {
        epoch: transfer.epoch,
        agent_id: machine.agent_id.clone(),
        volumes: transfer.volumes.clone(),
        step,
    }
}

/// The images of an app that a node can get without a task: they need no login of the task, and no other platform.
fn plain_images(app: &AppSpec) -> Vec<String> {
    let needs_task = app.pod.is_some()
        || app.instances() == 0
        || !app.definition.fetch.is_empty()
        || app
            .definition
            .container
            .iter()
            .flat_map(|container| &container.docker)
            .any(|docker| docker.pull_config.is_some())
        || app.parameters().any(|parameter| matches!(parameter, Parameter::Platform(_)));
    app.images().filter(|_| !needs_task).map(str::to_owned).collect()
}
