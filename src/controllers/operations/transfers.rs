//! Drives transfers through their phases.
//!
//! | phase | move | backup | restore | copy choice |
//! |---|---|---|---|---|
//! | `Copying` | fetch images, copy | copy to a snapshot | fetch images, unpack and check | fetch images |
//! | `Finishing` | copy the rest, mount | copy the rest | mount | mount |
//! | `Storing` | | write the archive | | |
//! | `Starting` | start the services | | start the services | start the services |
//!
//! The leader resends the *order* for each step until the node has completed it. `Copying` starts with a *survey*, in
//! which both hosts report their copies. Every phase can be retried from its first step. If `Finishing` is interrupted,
//! the services restart on the old data, and another attempt starts with a new *epoch*, which nodes use to reject
//! orders from earlier attempts.
//!
//! *Joint* transfers restore all replicas of a service and change phases together.

use std::time::Duration;

use mesita_api::transfers::{
    OTHER_VOLUME_REMEDY, OTHER_VOLUME_WARNING, Phase, Progress, Purpose, Transfer, Volume, own_volume,
};
use mesita_api::volume_orders::{OrderState, TransferError};
use mesita_base::time::{Mono, Now, rough_duration, seconds_capped};

use super::contention::{has_lost_its_services, is_slow_upload, mark_slow_upload};
use super::dumps::{awaited_by_dump, dump_tasks, is_dumping, stopped_dump_service};
use super::holds::instances_using;
use super::progress::{Agenda, Operations};
use super::records::RecordsDraft;
use super::replica_restores::{joint_transfers, missing_primary};
use super::reservations::reservation_of;
use super::surveys::Surveys;
use super::transfer_orders::phase_orders;
use super::transfer_plan::{
    backup_source_problem, choice_problem, known_backup, move_target_problem, restart_problem,
};
use super::transfer_updates::{end_transfer, next_phase, restart_transfer};
use super::transfer_waits::{blocking_task, failed_service, unstarted_service};
use super::volume_groups::is_abandoned_volume;
use super::volume_kind::{HasVolumeKind, VolumeKind};
use crate::replicas::transfer_wait;
use crate::{AppsView, ClusterView, Command, Context, VolumesView};

/// Time from a failed order until the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which the framework looks at a transfer even if nothing happens.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A transfer fails after so long without progress. A machine that restarts is back by then.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// A backup lets other transfers pass after so long without progress in its store.
const SLOW_STORE_DELAY: Duration = Duration::from_secs(10);
/// A verification fails if it has read nothing of its archive after so long, because the volume's backups wait for it.
const SILENT_VERIFICATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a dump waits for its service to become healthy. Then it is tried anyway: that data may be needed most.
const DUMP_START_DELAY: Duration = Duration::from_secs(120);
/// Stopped services start again after so long without progress, or after the shorter time if the order fails.
const STOPPED_STALL_TIMEOUT: Duration = Duration::from_secs(60);
const STOPPED_FAILURE_TIMEOUT: Duration = Duration::from_secs(3);
/// A transfer fails when its services have stopped in vain so often.
const MAX_INTERRUPTIONS: u32 = 3;
/// It also fails when so many attempts of a phase have made progress and then failed.
const MAX_BROKEN_ATTEMPTS: u32 = 20;
/// A dump is tried in so many runs of its service. It may itself be what ends them, for example by the memory that it takes.
const MAX_DUMPED_RUNS: usize = 2;
/// How long a transfer waits for a one-off task or the run of a job, before it stops any service.
const ONE_OFF_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long the services may take to become healthy with their new data.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The work on one phase of one attempt.
#[derive(Debug)]
pub(super) struct TransferWork {
    epoch: u64,
    phase: Phase,
    /// Number of steps that are done.
    done: usize,
    /// The number of the order that has no answer yet.
    pub(super) open_order: Option<u64>,
    retry_at: Option<Mono>,
    /// When the work last made progress. The timeouts count from then.
    advanced_at: Mono,
    progress: Option<Progress>,
    /// Why the last order has failed, until the next one makes progress.
    failure: Option<TransferError>,
    /// Number of orders that have made progress and then failed.
    broken_attempts: u32,
    /// For each run of the services in which a dump has begun, the ids of their tasks.
    dumped_runs: Vec<Vec<String>>,
    bytes: Option<u64>,
    /// The node has found that the archive of a restore was made of another volume.
    is_of_other_volume: bool,
    /// The number of the last order before the surveys for which the work waits.
    awaits_surveys: Option<u64>,
    /// Whether the old machine still had instances at this check.
    has_leftovers: bool,
    /// Since when the work waits for tasks that use the volumes.
    blocked_since: Option<Mono>,
    /// Whether the tasks of other frameworks have been listed since the last step or wait.
    knows_other_tasks: bool,
    /// Whether the last check has found nothing left to do in this phase.
    is_complete: bool,
}

impl TransferWork {
    /// Begins the work on the present phase of a transfer.
    pub(super) fn begin(
        view: &dyn VolumesView,
        context: &Context,
        agenda: &Agenda,
        surveys: &mut Surveys,
        transfer: &Transfer,
    ) -> Self {
        let needs_surveys = transfer.phase == Phase::Copying && view.has_copy_records();
        if needs_surveys {
            surveys.request(&transfer.from.agent_id);
            surveys.request(&transfer.to.agent_id);
        }
        let epoch = transfer.epoch;
        let phase = transfer.phase;
        Self {
            epoch,
            phase,
            done: 0,
            open_order: None,
            retry_at: None,
            advanced_at: context.now.mono,
            progress: None,
            failure: None,
            broken_attempts: 0,
            dumped_runs: Vec::new(),
            bytes: None,
            is_of_other_volume: false,
            awaits_surveys: if needs_surveys { Some(agenda.last_order) } else { None },
            has_leftovers: false,
            blocked_since: None,
            knows_other_tasks: false,
            is_complete: false,
        }
    }

    fn failure_reason(&self) -> Option<String> {
        self.failure.as_ref().map(|failure| failure.reason.clone())
    }

    pub(super) fn on_answer(&mut self, state: OrderState, now: Mono) {
        self.open_order = None;
        match state {
            // A transfer orders no survey. Such an answer is no progress, so the transfer stalls and says so.
            OrderState::Surveyed(_) => {}
            OrderState::Working(progress) => {
                let has_advanced =
                    progress != Progress::default() && self.progress.as_ref() != Some(&progress);
                if has_advanced {
                    self.progress = Some(progress);
                    self.failure = None;
                    self.advanced_at = now;
                }
            }
            OrderState::Done(size) => {
                self.done += 1;
                self.bytes = Some(size.bytes);
                self.is_of_other_volume |= size.is_of_other_volume;
                self.progress = None;
                self.failure = None;
                self.advanced_at = now;
            }
            OrderState::Failed(error) => {
                if self.progress.take().is_some() {
                    self.broken_attempts += 1;
                }
                self.failure = Some(error);
                self.retry_at = Some(now.after(RETRY_DELAY));
            }
        }
    }

    pub(super) fn on_other_tasks_listed(&mut self, outcome: Result<(), String>, now: Mono) {
        if let Err(problem) = outcome {
            let reason = format!("cannot list the tasks of other frameworks: {problem}");
            return self.on_answer(OrderState::Failed(TransferError::passing(reason)), now);
        }
        self.open_order = None;
        self.failure = None;
        self.knows_other_tasks = true;
    }

    /// Whether this is the work on the present attempt and phase of its transfer.
    pub(super) fn is_for(&self, transfer: &Transfer) -> bool {
        (self.epoch, self.phase) == (transfer.epoch, transfer.phase)
    }

    /// Ends the instances that a lost machine still has, once their data is elsewhere.
    pub(super) fn end_leftovers(
        &mut self,
        view: &dyn VolumesView,
        context: &mut Context,
        transfer: &Transfer,
    ) {
        if transfer.phase == Phase::Starting && !is_in_place(transfer) {
            let users = instances_using(view, transfer).map(|status| status.instance);
            let mut left = users.filter(|one| one.agent_id == transfer.from.agent_id).peekable();
            self.has_leftovers = left.peek().is_some();
            context.commands.extend(left.cloned().map(Command::Kill));
        }
    }

    /// Gives the next order, or notes that the phase is complete. Returns the update that ends the transfer or its attempt early.
    pub(super) fn advance_transfer(
        &mut self,
        view: &dyn VolumesView,
        context: &mut Context,
        agenda: &mut Agenda,
        surveys: &Surveys,
        transfer: &Transfer,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        agenda.wake_at(now.mono.after(CHECK_INTERVAL));
        self.is_complete = false;
        if transfer.phase == Phase::Starting {
            if let Some(id) = failed_service(view, transfer).filter(|_| !self.has_leftovers) {
                let to = &transfer.to.name;
                let problem = format!(
                    "the data is now on {to}, but {id} failed; run `mesita explain {id}` for details"
                );
                return Some(end_transfer(view, transfer, Phase::Failed, Some(&problem), now.wall));
            }
            let problem = start_problem(view, transfer);
            self.is_complete = problem.is_none();
            let is_late = now.mono.since(self.advanced_at) >= START_TIMEOUT && !self.has_leftovers;
            if is_late && let Some(problem) = problem {
                return Some(end_transfer(view, transfer, Phase::Failed, Some(&problem), now.wall));
            }
            return None;
        }
        if let Some(draft) = abort_if_stuck(view, transfer, self, now) {
            return Some(draft);
        }
        self.advance_step(view, context, agenda, surveys, transfer)
    }

    /// Waits for the surveys and the services, and then works on the present step. Returns an update if a wait takes too long.
    fn advance_step(
        &mut self,
        view: &dyn VolumesView,
        context: &mut Context,
        agenda: &mut Agenda,
        surveys: &Surveys,
        transfer: &Transfer,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        if let Some(order_number) = self.awaits_surveys {
            let surveyed = surveys.is_surveyed(view, transfer, order_number);
            self.failure = surveyed.clone().err();
            if surveyed != Ok(true) {
                return None;
            }
            self.awaits_surveys = None;
        }
        let mut orders = phase_orders(view, transfer);
        if let Some((limit, problem)) = wait_for_services(view, transfer, self.done >= orders.len()) {
            self.advanced_at = now.mono;
            self.knows_other_tasks = false;
            let since = *self.blocked_since.get_or_insert(now.mono);
            if now.mono.since(since) < limit {
                return None;
            }
            return Some(end_transfer(view, transfer, Phase::Failed, Some(&problem), now.wall));
        }
        if self.done >= orders.len() {
            let stops_for_move = transfer.purpose == Purpose::Move && transfer.phase == Phase::Copying;
            if stops_for_move && view.nodes().has_other_frameworks && !self.knows_other_tasks {
                self.give_order(context, agenda, Command::ListOtherTasks);
                return None;
            }
            let room_problem = if stops_for_move { move_target_problem(view, transfer) } else { None };
            if let Some(problem) = restart_problem(view, transfer).or(room_problem) {
                return Some(end_transfer(view, transfer, Phase::Failed, Some(&problem), now.wall));
            }
            // The wait for a joint transfer is no stall.
            self.advanced_at = now.mono;
            self.is_complete = true;
            return None;
        }
        let stalled = now.mono.since(self.advanced_at);
        if transfer.phase == Phase::Storing && stalled >= SLOW_STORE_DELAY && !is_slow_upload(transfer) {
            return Some(mark_slow_upload(view, transfer));
        }
        let run = dump_tasks(view, transfer);
        if is_dumping(transfer) && self.progress.is_none() && !self.dumped_runs.contains(&run) {
            if self.dumped_runs.len() >= MAX_DUMPED_RUNS && self.failure.is_some() {
                return Some(end_transfer(
                    view,
                    transfer,
                    Phase::Failed,
                    self.failure_reason().as_deref(),
                    now.wall,
                ));
            }
            if stalled < DUMP_START_DELAY && awaited_by_dump(view, transfer).is_some() {
                return None;
            }
            self.dumped_runs.push(run);
        }
        let order = Box::new(orders.swap_remove(self.done));
        self.give_order(context, agenda, |number| Command::OrderVolumes(number, order));
        None
    }

    /// Gives the order of the present step, unless it awaits its answer or its next attempt.
    fn give_order(&mut self, context: &mut Context, agenda: &mut Agenda, order: impl FnOnce(u64) -> Command) {
        if let Some(at) = self.retry_at
            && at > context.now.mono
        {
            agenda.wake_at(at);
            return;
        }
        self.retry_at = None;
        if self.open_order.is_none() {
            let order_number = agenda.next_order_number();
            self.open_order = Some(order_number);
            context.commands.push(order(order_number));
        }
    }
}

/// Whether a transfer gives the services other data on the machine that they have.
pub(super) fn is_in_place(transfer: &Transfer) -> bool {
    transfer.replaces_data() && transfer.from.agent_id == transfer.to.agent_id
}

impl Operations {
    /// The update that takes a transfer and those that are joint with it out of their phase, once all have completed it. The
    /// last one decides, because this check has then looked at them all.
    pub(super) fn advance_together(
        &self,
        view: &dyn VolumesView,
        context: &mut Context,
        transfer: &Transfer,
    ) -> Option<RecordsDraft> {
        let now = context.now.wall;
        let all = joint_transfers(view, transfer);
        let complete_work =
            |transfer: &&Transfer| self.transfers.get(&transfer.number).filter(|work| work.is_complete);
        let works: Vec<&TransferWork> = all.iter().map(complete_work).collect::<Option<_>>()?;
        if all.last()?.number != transfer.number {
            return None;
        }
        if transfer.phase == Phase::Starting {
            return Some(end_transfer(view, transfer, Phase::Done, None, now));
        }
        let mut origin = None;
        if works.iter().all(|work| work.is_of_other_volume) {
            let names: Vec<String> = all.iter().flat_map(|one| one.names()).collect();
            origin = Some(format!("{OTHER_VOLUME_WARNING} a volume other than {}", names.join(", ")));
        }
        if let (Some(origin), Purpose::Restore { refuses_other_volume: true, .. }) =
            (&origin, &transfer.purpose)
        {
            let problem = format!("{origin}; {OTHER_VOLUME_REMEDY}");
            return Some(end_transfer(view, transfer, Phase::Failed, Some(&problem), now));
        }
        if has_planned_origin_warning(view, &all) {
            origin = None;
        }
        let mut draft = RecordsDraft::new(view.state());
        for (one, work) in all.into_iter().zip(works) {
            let mut next = one.clone();
            next.bytes = work.bytes.filter(|bytes| *bytes > 0).or(one.bytes);
            // Only the first transfer gets the warning, and only in its first attempt.
            if let Some(origin) = origin.take()
                && !next.warnings.contains(&origin)
            {
                next.warnings.push(origin);
            }
            next_phase(view, next, &mut draft, &mut context.rng, now);
        }
        Some(draft)
    }

    /// A transfer with what happens now.
    pub(super) fn shown_transfer(&self, view: &dyn VolumesView, transfer: &Transfer, now: Mono) -> Transfer {
        let work = self.transfers.get(&transfer.number).filter(|work| work.phase == transfer.phase);
        let Some(work) = work else { return transfer.clone() };
        let waiting = |activity: String| Some(Progress { activity, ..Progress::default() });
        let progress = match (
            transfer.phase,
            blocking_task(view, transfer, work.done >= phase_orders(view, transfer).len()),
        ) {
            (Phase::Copying, Some(task)) => waiting(format!("waiting for {task} to finish")),
            (_, Some(_)) => waiting(format!("stopping {}", transfer.services.join(", "))),
            (Phase::Starting, _) => waiting(format!("starting {}", transfer.services.join(", "))),
            _ if work.progress.is_some() => work.progress.clone(),
            _ => awaited_by_dump(view, transfer)
                .and_then(|id| waiting(format!("waiting for {id} to become healthy"))),
        };
        let is_late =
            transfer.phase == Phase::Starting && now.since(work.advanced_at) >= STOPPED_FAILURE_TIMEOUT;
        let is_stalled = now.since(work.advanced_at) >= SLOW_STORE_DELAY;
        let delay = if is_slow_upload(transfer) && is_stalled {
            transfer.problem.clone()
        } else if is_late {
            match unstarted_service(view, transfer) {
                Some(id) => view.reasons(id, now).pop(),
                None => missing_primary(view, transfer),
            }
        } else if transfer.phase == Phase::Copying {
            transfer_wait(view, transfer)
        } else {
            None
        };
        let problem = unreachable_machine_problem(view, transfer).or_else(|| work.failure_reason()).or(delay);
        Transfer { progress, problem, ..transfer.clone() }
    }
}

/// Whether the record of the backup already shows that these restores get the data of another volume. Their plan has warned then.
fn has_planned_origin_warning(view: &dyn ClusterView, transfers: &[&Transfer]) -> bool {
    transfers.iter().all(|transfer| {
        let Purpose::Restore { file, .. } = &transfer.purpose else { return false };
        let Some(backup) = known_backup(view, file) else { return false };
        transfer.volumes.first().is_some_and(|volume| own_volume(&volume.name, &backup.volumes).is_none())
    })
}

/// How long the services of a transfer may take to stop. Each may need its grace period, one after another.
fn stop_timeout(view: &dyn AppsView, transfer: &Transfer) -> Duration {
    let periods =
        transfer.services.iter().filter_map(|id| view.app(id)?.definition.task_kill_grace_period_seconds);
    seconds_capped(periods.sum(), ONE_OFF_TIMEOUT) + STOPPED_STALL_TIMEOUT
}

/// If a transfer must wait for its services: how long at most, and why it fails then.
fn wait_for_services(
    view: &dyn VolumesView,
    transfer: &Transfer,
    is_copied: bool,
) -> Option<(Duration, String)> {
    let (limit, problem) = match transfer.phase {
        Phase::Copying => (ONE_OFF_TIMEOUT, "has not finished"),
        _ => (stop_timeout(view, transfer), "has not stopped"),
    };
    let task = blocking_task(view, transfer, is_copied);
    let is_about_to_stop = task.is_some() || (is_copied && transfer.phase == Phase::Copying);
    // A replica runs on while another one is down.
    if is_about_to_stop && let Some(reason) = transfer_wait(view, transfer) {
        return Some((limit, reason));
    }
    let task = task?;
    Some((limit, format!("{task} is using the data and {problem} after {}", rough_duration(limit))))
}

/// Names a machine that the transfer needs and that is down.
fn unreachable_machine_problem(view: &dyn ClusterView, transfer: &Transfer) -> Option<String> {
    if transfer.purpose == Purpose::RemoveCopy && view.nodes().has_left(&transfer.to) {
        return None;
    }
    let lost = if transfer.purpose == Purpose::Move && !view.is_reachable(&transfer.from.agent_id) {
        &transfer.from
    } else if !view.is_reachable(&transfer.to.agent_id) {
        &transfer.to
    } else {
        return None;
    };
    Some(format!("{} is down", lost.name))
}

/// Why a transfer can never succeed.
fn lasting_problem(view: &dyn ClusterView, transfer: &Transfer, work: &TransferWork) -> Option<String> {
    let is_move = transfer.purpose == Purpose::Move;
    let needs_volumes = (is_move
        || transfer.volumes.iter().any(|volume| volume.kind() == VolumeKind::Persistent))
        && transfer.phase != Phase::Storing
        && transfer.purpose != Purpose::RemoveCopy
        && !transfer.backs_up_old_copy();
    let is_removed =
        |name: &String| !view.state().volumes().contains_key(name) && reservation_of(view, name).is_none();
    if needs_volumes && let Some(name) = transfer.names().into_iter().find(is_removed) {
        return Some(format!("{name} was removed during the transfer"));
    }
    if is_move && transfer.volumes.iter().any(|volume| is_abandoned_volume(view, volume)) {
        return Some(format!("the data on {} was abandoned during the transfer", transfer.from.name));
    }
    let unfit = |volume: &Volume| match transfer.purpose {
        Purpose::Move => choice_problem(view, &volume.name),
        Purpose::Backup { .. } if !volume.is_old_copy => backup_source_problem(view, &volume.name),
        _ => None,
    };
    if transfer.phase == Phase::Copying
        && let Some(problem) = transfer.volumes.iter().find_map(unfit)
    {
        return Some(problem);
    }
    if let Some(id) = stopped_dump_service(view, transfer) {
        return Some(format!("cannot create a dump while {id} is stopped; start the service"));
    }
    let is_final =
        |failure: &&TransferError| failure.is_lasting || work.broken_attempts >= MAX_BROKEN_ATTEMPTS;
    if let Some(failure) = work.failure.as_ref().filter(is_final) {
        return Some(failure.reason.clone());
    }
    // The restore of the volume on another machine must not wait for this.
    if matches!(transfer.purpose, Purpose::Verify { .. }) {
        return unreachable_machine_problem(view, transfer);
    }
    if transfer.phase != Phase::Copying || !is_in_place(transfer) {
        return None;
    }
    // The cluster may notice the loss only after a user has asked for the restore.
    let lost = unreachable_machine_problem(view, transfer)?;
    Some(match transfer.purpose {
        Purpose::UseCopy => lost,
        _ => format!("{lost}; run the restore again to place the data on another node"),
    })
}

/// Ends the transfer or its attempt, if it cannot go on.
fn abort_if_stuck(
    view: &dyn ClusterView,
    transfer: &Transfer,
    work: &TransferWork,
    now: Now,
) -> Option<RecordsDraft> {
    let fail = |problem: String| end_transfer(view, transfer, Phase::Failed, Some(&problem), now.wall);
    if let Some(problem) = lasting_problem(view, transfer, work) {
        return Some(fail(problem));
    }
    if has_lost_its_services(view, transfer) {
        return Some(end_transfer(
            view,
            transfer,
            Phase::Cancelled,
            Some("its service was removed"),
            now.wall,
        ));
    }
    let stalled = now.mono.since(work.advanced_at);
    if matches!(transfer.purpose, Purpose::Verify { .. })
        && work.progress.is_none()
        && work.broken_attempts == 0
        && stalled >= SILENT_VERIFICATION_TIMEOUT
    {
        return Some(fail(
            work.failure_reason().unwrap_or_else(|| "the backup destination is not responding".to_owned()),
        ));
    }
    let lost = unreachable_machine_problem(view, transfer);
    let patience = if work.failure.is_some() { STOPPED_FAILURE_TIMEOUT } else { STOPPED_STALL_TIMEOUT };
    let is_interrupted = lost.is_some() || stalled >= patience;
    let problem =
        lost.or_else(|| work.failure_reason()).unwrap_or_else(|| "the transfer has stalled".to_owned());
    let is_joint = view.records().joint_numbers(transfer.number).is_some();
    match transfer.phase {
        // The step only renames, so a second attempt would gain nothing. A node that restarts is back in time.
        Phase::Finishing if is_in_place(transfer) || transfer.purpose == Purpose::UseCopy => {
            let is_late = stalled >= STOPPED_STALL_TIMEOUT || view.nodes().has_left(&transfer.to);
            if !is_late {
                return None;
            }
            Some(fail(format!("the services keep their existing data because {problem}")))
        }
        // Another attempt would leave the phase of the other transfers.
        Phase::Finishing if is_joint && is_interrupted => {
            Some(fail(format!("the services keep their existing data because {problem}")))
        }
        Phase::Finishing if transfer.holds_services() && is_interrupted => {
            Some(if transfer.interruptions + 1 < MAX_INTERRUPTIONS {
                restart_transfer(view, transfer, now.wall)
            } else {
                fail(format!(
                    "the services were stopped {MAX_INTERRUPTIONS} times without completing the transfer; \
                     the last attempt failed because {problem}"
                ))
            })
        }
        _ if stalled >= STALL_TIMEOUT => {
            let minutes = STALL_TIMEOUT.as_secs() / 60;
            Some(fail(format!("no progress for {minutes} minutes: {problem}")))
        }
        _ => None,
    }
}

/// Why a transfer fails if its services go on as they are now. `None` when they are healthy.
fn start_problem(view: &dyn ClusterView, transfer: &Transfer) -> Option<String> {
    let to = &transfer.to.name;
    let minutes = START_TIMEOUT.as_secs() / 60;
    if let Some(id) = unstarted_service(view, transfer) {
        return Some(format!(
            "the data is now on {to}, but {id} is still not healthy after {minutes} minutes; run \
             `mesita explain {id}` for details"
        ));
    }
    let problem = missing_primary(view, transfer)?;
    Some(format!("all replicas now have the data, but after {minutes} minutes, {problem}"))
}
