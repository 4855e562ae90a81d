//! Asks the nodes which copies of volumes they have, and records their answers.
//!
//! A node is asked when it joins or returns, when the record of one of its volumes has changed, before a transfer, and once a
//! minute. An answer counts for a volume only if the record of that volume has not changed since the question.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::copies::{CopyState, Expected, KnownCopy, ReportedCopy, Survey};
use mesita_api::jobs::Time;
use mesita_api::transfers::{Machine, Phase, Purpose, Transfer};
use mesita_api::volume_orders::{OrderState, Step, TransferError, VolumeOrder};
use mesita_api::volume_record::VolumeRecord;
use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::VolumeLocation;

use super::backups::retain_backups;
use super::contention::transfer_of;
use super::copies::{claim_for, enforces_copies, is_released_on, location_of, responsible_machine};
use super::progress::Agenda;
use super::records::RecordsDraft;
use crate::{ClusterView, Command, Context};

/// Interval between the surveys of a node with volumes. It is also the longest pause after failures.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after the first failed survey. It doubles with each further one.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Pause until a node is asked again that could not do all: a container still had an old copy, or its engine was away.
const UNFINISHED_DELAY: Duration = Duration::from_secs(3);
/// Most surveys at the same time. The other nodes wait.
const MAX_OPEN_SURVEYS: usize = 32;

/// The surveys of this leader.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    /// By agent id.
    agents: BTreeMap<String, AgentSurvey>,
    /// The last round before the last change of each volume, while surveys are open.
    changed_after: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
struct AgentSurvey {
    /// When the next survey begins.
    due: Option<Mono>,
    open: Option<OpenSurvey>,
    last: Option<SurveyResult>,
    failures: u32,
    /// Volumes that the cluster does not know and that tasks have used here, with their generations.
    unclaimed: BTreeMap<String, u64>,
}

#[derive(Debug)]
struct OpenSurvey {
    order: VolumeOrder,
    first_round: u64,
    /// The round that has no answer yet.
    round: Option<u64>,
    answer: Option<Result<Survey, TransferError>>,
}

#[derive(Debug, Default)]
struct SurveyResult {
    first_round: u64,
    failure: Option<TransferError>,
    /// The volumes whose records did not agree with the answer, or were newer.
    unsettled: BTreeSet<String>,
    unreadable: Vec<String>,
}

impl Surveys {
    /// Asks for a survey of an agent that begins from now on.
    pub(super) fn request(&mut self, agent_id: &str) {
        self.agents.entry(agent_id.to_owned()).or_default().due = Some(Mono::default());
    }

    pub(super) fn note_change(&mut self, volume: &str, round: u64) {
        if self.agents.values().any(|agent| agent.open.is_some()) {
            self.changed_after.insert(volume.to_owned(), round);
        }
    }

    /// Takes the answer of a node. Returns false if the round is no survey.
    pub(super) fn on_answer(&mut self, round: u64, state: &OrderState) -> bool {
        let mut open = self.agents.values_mut().filter_map(|agent| agent.open.as_mut());
        let Some(open) = open.find(|open| open.round == Some(round)) else { return false };
        open.round = None;
        open.answer = match state {
            OrderState::Working(_) => None,
            OrderState::Surveyed(survey) => Some(Ok(survey.clone())),
            OrderState::Failed(error) => Some(Err(error.clone())),
            OrderState::Done(_) => Some(Err(TransferError::passing("a node has not reported its copies"))),
        };
        true
    }

    /// Begins the surveys that are due, and repeats the orders of those that go on.
    pub(super) fn order_surveys(
        &mut self,
        view: &dyn ClusterView,
        context: &mut Context,
        agenda: &mut Agenda,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        if !view.has_copy_records() {
            return None;
        }
        self.agents.retain(|id, _| view.is_reachable(id));
        let mut open_count = self.agents.values().filter(|agent| agent.open.is_some()).count();
        if open_count == 0 {
            self.changed_after.clear();
        }
        for (id, agent) in &mut self.agents {
            match agent.due.filter(|_| agent.open.is_none()) {
                Some(due) if due > now.mono => agenda.wake_at(due),
                Some(_) if open_count < MAX_OPEN_SURVEYS => {
                    // The epoch only tells the order from those of earlier leaders.
                    let order = VolumeOrder {
                        epoch: context.rng.bits() >> 32,
                        agent_id: id.clone(),
                        volumes: Vec::new(),
                        step: survey_step(view, id),
                    };
                    let first_round = agenda.round + 1;
                    (agent.due, agent.open) =
                        (None, Some(OpenSurvey { order, first_round, round: None, answer: None }));
                    open_count += 1;
                }
                _ => {}
            }
            if let Some(open) =
                agent.open.as_mut().filter(|open| open.round.is_none() && open.answer.is_none())
            {
                let round = *open.round.insert(agenda.next_round());
                context.commands.push(Command::OrderVolumes(round, Box::new(open.order.clone())));
            }
        }
        None
    }

    /// Records the first answer that changes anything.
    pub(super) fn apply_surveys(
        &mut self,
        view: &dyn ClusterView,
        context: &mut Context,
    ) -> Option<RecordsDraft> {
        let now = context.now;
        let is_answered = |agent: &AgentSurvey| agent.open.as_ref().is_some_and(|open| open.answer.is_some());
        while let Some(id) = self.agents.iter().find(|(_, one)| is_answered(one)).map(|(id, _)| id.clone()) {
            let mut agent = self.agents.remove(&id)?;
            let (open, mut draft) = (agent.open.take()?, RecordsDraft::new(view.state()));
            let Some(machine) = view.nodes().get(&id).map(|known| known.machine()) else { continue };
            let mut result = SurveyResult { first_round: open.first_round, ..SurveyResult::default() };
            let pause = match open.answer? {
                Ok(survey) => {
                    agent.failures = 0;
                    agent.note_unclaimed(view, context, &survey);
                    self.apply_survey(view, &machine, &survey, &mut result, &mut draft, now.wall)
                }
                Err(error) => {
                    (result.failure, agent.failures) = (Some(error), agent.failures.saturating_add(1));
                    Some((FIRST_RETRY_DELAY * 2_u32.pow(agent.failures.min(10) - 1)).min(SURVEY_INTERVAL))
                }
            };
            agent.due = agent.due.or_else(|| pause.map(|pause| now.mono.after(pause)));
            agent.last = Some(result);
            self.agents.insert(id, agent);
            if draft.has_changes() {
                return Some(draft);
            }
        }
        None
    }

    /// The hosts with the newest copy of a volume that the cluster does not know.
    pub(super) fn unclaimed_hosts<'a>(&self, view: &'a dyn ClusterView, name: &str) -> Vec<&'a str> {
        if !enforces_copies(view) || knows_volume(view, name) {
            return Vec::new();
        }
        let agents = self.agents.iter();
        let found = agents.filter_map(|(id, agent)| {
            Some((*agent.unclaimed.get(name)?, &view.nodes().get(id)?.info.hostname))
        });
        let newest = found.clone().map(|(generation, _)| generation).max();
        found.filter(|(generation, _)| Some(*generation) == newest).map(|(_, host)| host.as_str()).collect()
    }

    /// Returns the pause until the next survey of the machine, if it needs one.
    fn apply_survey(
        &self,
        view: &dyn ClusterView,
        machine: &Machine,
        survey: &Survey,
        result: &mut SurveyResult,
        draft: &mut RecordsDraft,
        now: Timestamp,
    ) -> Option<Duration> {
        let (records, mut reported) = (view.records(), BTreeMap::<&String, Vec<&ReportedCopy>>::new());
        survey.copies.iter().for_each(|copy| reported.entry(&copy.metadata.volume).or_default().push(copy));
        let mut pause = reported.keys().next().map(|_| SURVEY_INTERVAL);
        let mut shorten = |to: Duration| pause = Some(pause.map_or(to, |pause| pause.min(to)));
        for (name, record) in &records.volumes {
            let found = reported.remove(name).unwrap_or_default();
            if !involves_machine(view, record, machine) && (found.is_empty() || !knows_volume(view, name)) {
                continue;
            }
            let is_newer = self.changed_after.get(name).is_some_and(|round| *round >= result.first_round);
            if is_newer || is_being_switched(view, name, machine) {
                result.unsettled.insert(name.clone());
                shorten(if is_newer { Duration::ZERO } else { UNFINISHED_DELAY });
            } else if survey.unreadable.contains(name) {
                result.unreadable.push(name.clone());
                shorten(UNFINISHED_DELAY);
            } else {
                let report =
                    VolumeReport { name, machine, found, is_unmanaged: survey.unmanaged.contains(name), now };
                merge_report(view, &report, draft);
                let merged = draft.volume(records, name);
                let is_unfinished = |copy: &KnownCopy| {
                    copy.contents.is_none() && is_responsible_for(view, machine, copy, record)
                };
                if merged != record {
                    result.unsettled.insert(name.clone());
                    shorten(Duration::ZERO);
                } else {
                    let is_urgent = !report.is_unmanaged && merged.copies.iter().any(is_unfinished)
                        || merged.has(CopyState::Missing);
                    shorten(if is_urgent { UNFINISHED_DELAY } else { SURVEY_INTERVAL });
                }
            }
        }
        pause
    }

    /// Whether the records have all copies that the machines of a transfer had after a round.
    ///
    /// # Errors
    /// A machine cannot report them. A backup changes no copy, so it goes on without that.
    pub(super) fn is_surveyed(
        &self,
        view: &dyn ClusterView,
        transfer: &Transfer,
        round: u64,
    ) -> Result<bool, TransferError> {
        let machines =
            [&transfer.from, &transfer.to].into_iter().filter(|machine| view.is_reachable(&machine.agent_id));
        for machine in machines {
            let last = self.agents.get(&machine.agent_id).and_then(|agent| agent.last.as_ref());
            let Some(last) = last.filter(|last| last.first_round > round) else { return Ok(false) };
            let unreadable = last.unreadable.iter().find(|name| transfer.has_volume(name)).map(|name| {
                TransferError::passing(format!(
                    "{} cannot check its copies of {name}; its log says why",
                    machine.name
                ))
            });
            match last.failure.clone().or(unreadable) {
                Some(_) if matches!(transfer.purpose, Purpose::Backup { .. }) => {}
                Some(error) => return Err(error),
                None if last.unsettled.iter().any(|name| transfer.has_volume(name)) => return Ok(false),
                None => {}
            }
        }
        Ok(true)
    }
}

impl AgentSurvey {
    fn note_unclaimed(&mut self, view: &dyn ClusterView, context: &mut Context, survey: &Survey) {
        let found = survey.copies.iter().filter(|copy| !copy.is_set_aside).map(|copy| &copy.metadata);
        let found = found
            .filter(|copy| copy.role.is_none() && !copy.is_outdated && !knows_volume(view, &copy.volume));
        let unclaimed = found.map(|copy| (copy.volume.clone(), copy.stamp.generation)).collect();
        if std::mem::replace(&mut self.unclaimed, unclaimed) != self.unclaimed {
            context.commands.push(Command::ReviveOffers);
        }
    }
}

fn survey_step(view: &dyn ClusterView, agent_id: &str) -> Step {
    let machine = view.nodes().get(agent_id).map(|agent| agent.machine()).unwrap_or_default();
    let records = view.records().volumes.iter();
    let claimed = records.filter(|(name, record)| {
        involves_machine(view, record, &machine) && !is_being_switched(view, name, &machine)
    });
    Step::Survey(claimed.map(|(name, _)| claim_for(view, name, &machine)).collect())
}

fn involves_machine(view: &dyn ClusterView, record: &VolumeRecord, machine: &Machine) -> bool {
    record.all_copies().any(|copy| is_responsible_for(view, machine, copy, record)) || record.awaits(machine)
}

/// Whether the agent of a machine is the one that answers for a copy.
fn is_responsible_for(
    view: &dyn ClusterView,
    machine: &Machine,
    copy: &KnownCopy,
    record: &VolumeRecord,
) -> bool {
    (copy.machine.host == machine.host || copy.machine.agent_id == machine.agent_id)
        && responsible_machine(view, &copy.machine, record.role.as_ref()).agent_id == machine.agent_id
}

/// Whether the machine of a copy is still a node, and another one than `reporter`, which may only have got its address.
/// That the reporter lacks the copy says nothing then. A node that was set up anew has the name of its earlier agent.
fn is_other_node(view: &dyn ClusterView, recorded: &Machine, reporter: &Machine) -> bool {
    let node = view.nodes().get(&recorded.agent_id);
    node.is_some_and(|node| node.machine().name != reporter.name)
}

/// Whether a transfer changes the copies of a volume on a machine now, and records that later. A removal may wait long for
/// its machine, and a new volume on another one needs its stamp meanwhile.
fn is_being_switched(view: &dyn ClusterView, name: &str, machine: &Machine) -> bool {
    view.records().unreadable_hold(name).is_some()
        || transfer_of(view, name).is_some_and(|transfer| {
            transfer.phase == Phase::Finishing
                && (transfer.purpose != Purpose::RemoveCopy || transfer.to.host == machine.host)
        })
}

/// Whether the cluster has a place or a copy of a volume in its records.
fn knows_volume(view: &dyn ClusterView, name: &str) -> bool {
    view.records().volumes.get(name).is_some_and(VolumeRecord::knows_copies)
        || location_of(view, name).is_some()
}

fn merge_report(view: &dyn ClusterView, report: &VolumeReport<'_>, draft: &mut RecordsDraft) {
    let VolumeReport { name, machine, .. } = *report;
    let record = draft.volume(view.records(), name);
    let (before, mut has_ended) = (record.clone(), false);
    let is_kept = |copy: &KnownCopy| {
        is_responsible_for(view, machine, copy, &before) && !is_other_node(view, &copy.machine, machine)
    };
    let is_reported = |copy: &KnownCopy| report.found.iter().any(|found| is_copy(copy, found));
    if let Some(current) = record.current.as_mut().filter(|current| is_kept(current) && !is_reported(current))
    {
        let is_new = claim_for(view, name, machine).expected == Expected::New;
        if !enforces_copies(view) {
            // A developer has removed the volume. The next one takes its place.
            has_ended = current.stamp.take().is_some();
        } else {
            current.state =
                if is_new || report.is_unmanaged { CopyState::Current } else { CopyState::Missing };
            (current.is_set_aside, current.contents) = (false, None);
        }
    }
    report.found.iter().for_each(|found| merge_copy(view, record, found, report, &before));
    record.copies.retain(|copy| {
        !is_kept(copy)
            || is_reported(copy)
            || report.is_unmanaged && copy.stamp.is_some()
            || view.records().may_still_arrive(name, copy)
    });
    // A machine that has joined anew with another address is recognised by the copies that it had.
    let is_taken_over = |old: &&KnownCopy| {
        let mut kept = record.all_copies().filter(|copy| copy.machine == *machine);
        is_reported(old) && kept.any(|copy| copy.id() == old.id())
    };
    let former: Vec<&String> =
        before.all_copies().filter(is_taken_over).map(|old| &old.machine.host).collect();
    record.awaited.retain(|awaited| awaited.host != machine.host && !former.contains(&&awaited.host));
    let current =
        record.current.clone().filter(|current| current.state == CopyState::Current && is_reported(current));
    let place = view.state().volumes().get(name);
    if let Some(Machine { agent_id, host, .. }) = current.map(|current| current.machine)
        && place.is_some_and(|place| place.agent_id != agent_id)
    {
        draft.update.volumes.push(VolumeLocation { name: name.clone(), host, agent_id });
        // A `volume rm` that the registry has not recorded yet must not be undone.
        draft.update.placed_volumes.push(name.clone());
    }
    if has_ended {
        retain_backups(view, name, draft);
    }
}

fn merge_copy(
    view: &dyn ClusterView,
    record: &mut VolumeRecord,
    found: &ReportedCopy,
    report: &VolumeReport<'_>,
    before: &VolumeRecord,
) {
    let (&VolumeReport { name, machine, now, .. }, metadata) = (report, &found.metadata);
    let mut incoming = transfer_of(view, name).into_iter().flat_map(|transfer| &transfer.volumes);
    let is_destroyed = !found.is_set_aside
        && metadata.role.is_some()
        && (record.current.is_none() || is_released_on(view, name, &machine.agent_id));
    let is_known = record.all_copies().any(|copy| is_copy(copy, found));
    if !is_known && (is_destroyed || incoming.any(|volume| volume.stamp.as_ref() == Some(&metadata.stamp))) {
        return;
    }
    let awaits_stamp = |copy: &KnownCopy| {
        copy.stamp.is_none() && !found.is_set_aside && is_responsible_for(view, machine, copy, before)
    };
    // A removed copy has returned with its machine. It is listed again, and stays an old one.
    let is_forgotten = record.forgotten.extract_if(.., |id| *id == metadata.stamp.id).count() > 0;
    let may_be_current = !metadata.is_outdated
        && !is_forgotten
        && !record.copies.iter().any(|copy| copy.state.is_old() && is_copy(copy, found));
    let is_first = may_be_current && record.current.as_ref().is_some_and(awaits_stamp);
    if is_first {
        // Another node on the same engine may have reported it first.
        record.copies.retain(|copy| !is_copy(copy, found));
    }
    let state =
        if is_forgotten { CopyState::Replaced } else { state_of_unknown(view, record, found, machine) };
    let known = match record.current.as_mut().filter(|current| is_first || is_copy(current, found)) {
        Some(current) => current,
        None => {
            let at = record.copies.iter().position(|copy| is_copy(copy, found));
            let at = at.or_else(|| record.copies.iter().position(awaits_stamp)).unwrap_or_else(|| {
                record.copies.push(KnownCopy {
                    machine: machine.clone(),
                    state,
                    since: Some(Time(now)),
                    ..KnownCopy::default()
                });
                record.copies.len() - 1
            });
            &mut record.copies[at]
        }
    };
    // A machine may come back with another address.
    let has_left =
        metadata.role.is_none() && view.nodes().has_left(&responsible_machine(view, &known.machine, None));
    if !has_left && !is_responsible_for(view, machine, known, before) {
        return;
    }
    known.state = match known.state {
        state if state.is_current() && metadata.is_outdated => CopyState::Outdated,
        state if state.is_current() && found.is_set_aside => CopyState::Missing,
        state if state.is_current() => CopyState::Current,
        CopyState::Moved if metadata.is_modified => CopyState::Diverged,
        state => state,
    };
    if known.state == CopyState::Diverged {
        known.since.get_or_insert(Time(now));
    }
    (known.machine, known.stamp) = (machine.clone(), Some(metadata.stamp.clone()));
    (known.is_set_aside, known.contents) = (found.is_set_aside, metadata.contents);
}

/// What a copy is that the cluster has no record of.
fn state_of_unknown(
    view: &dyn ClusterView,
    record: &VolumeRecord,
    found: &ReportedCopy,
    machine: &Machine,
) -> CopyState {
    let (stamp, is_live) = (&found.metadata.stamp, found.metadata.is_used && !found.metadata.is_outdated);
    let current = record.current.as_ref();
    let may_be_newer = current
        .and_then(|current| current.stamp.as_ref())
        .is_none_or(|own| stamp.generation >= own.generation || stamp.identity != own.identity);
    // No launch can succeed on it, and the service must not start on an empty volume instead.
    let blocks_launch = !found.is_set_aside
        && current.is_some_and(|current| {
            current.stamp.is_none() && is_responsible_for(view, machine, current, record)
        });
    match () {
        () if !enforces_copies(view) => CopyState::Replaced,
        () if may_be_newer && (is_live || record.awaits(machine)) || blocks_launch => CopyState::Competing,
        () if is_live => CopyState::Diverged,
        () => CopyState::Replaced,
    }
}

/// What a machine has said about one volume.
struct VolumeReport<'a> {
    name: &'a String,
    machine: &'a Machine,
    found: Vec<&'a ReportedCopy>,
    is_unmanaged: bool,
    now: Timestamp,
}

/// Whether a machine has reported a known copy.
fn is_copy(known: &KnownCopy, found: &ReportedCopy) -> bool {
    known
        .id()
        .is_some_and(|id| id == found.metadata.stamp.id || Some(id) == found.metadata.former_id.as_deref())
}
