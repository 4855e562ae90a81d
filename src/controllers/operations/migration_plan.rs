//! Computes the remaining steps of a migration. The steps are derived from what is still on the old hosts, so a leader
//! change, a deployment or a reversal needs no bookkeeping.
//!
//! Stateless services move first, one at a time, because they test the new hosts without risk. Next the volumes move,
//! with the primaries' volumes last. Then the old agents are drained. Finally, when an entire zone is being vacated,
//! its masters hand over their votes.
//!
//! A migration's *route* specifies the old and the new hosts: a node, a zone, or all others.

use std::collections::BTreeSet;

use mesita_api::copies::{CopyState, KnownCopy};
use mesita_api::deploy_policy::node_attributes;
use mesita_api::marathon::MarathonError;
use mesita_api::migration::{MachineSet, MigrationStep, Route, StepAction};
use mesita_api::transfers::Machine;
use mesita_definitions::AppSpec;
use mesita_state::Instance;

use super::copies::{enforces_copies, is_same_place};
use super::holds::{copy_problem, snapshot_wait};
use super::machines::{Loads, agent_machine, agent_named, loads_for_volumes, room_refusal};
use super::transfer_plan::readable_machine;
use super::volume_groups::{
    Grouping, VolumeGroup, group_problem, host_path_problem, is_abandoned_volume, place_group_among,
    uses_any, volume_groups,
};
use super::volume_kind::HasVolumeKind;
use crate::replicas::is_primary;
use crate::{AgentAvailability, ClusterView, KnownAgent, OperationsView, PlacementView};

/// The label of a node that names its zone.
const ZONE: &str = "zone";
/// What a stop, the last copy and the first health check take beside the data and the start of a container, in milliseconds.
const SWITCH_MS: u64 = 2_000;

/// How much of the plan a caller needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StepsWanted {
    /// The plan may end after its first step, which saves time.
    First,
    All,
}

impl KnownAgent {
    /// The value of one of its attributes.
    pub fn text_attribute(&self, name: &str) -> Option<String> {
        let attribute = self.info.attributes.iter().find(|attribute| attribute.name == name)?;
        attribute
            .text
            .as_ref()
            .map(|text| text.value.clone())
            .or_else(|| attribute.scalar.map(|number| number.value.to_string()))
    }

    pub(crate) fn zone(&self) -> Option<String> {
        self.text_attribute(ZONE)
            .or_else(|| Some(self.info.domain.as_ref()?.fault_domain.as_ref()?.zone.name.clone()))
    }

    pub(super) fn has_master(&self) -> bool {
        self.text_attribute(node_attributes::ROLE).is_some_and(|role| role == "manager")
    }

    /// Whether the agent belongs to one end of a route, whose other end is `other`. A node is named by its name or its agent id.
    pub fn is_in(&self, set: &MachineSet, other: &MachineSet) -> bool {
        match set {
            MachineSet::Zone(zone) => self.zone().is_some_and(|own| own.eq_ignore_ascii_case(zone)),
            MachineSet::Node(name) => self.id() == name || self.machine().name.eq_ignore_ascii_case(name),
            MachineSet::Others => *other != MachineSet::Others && !self.is_in(other, set),
        }
    }
}

/// The old and the new agents of a route.
pub(super) fn agents_of_route<'a>(
    view: &'a dyn ClusterView,
    route: &Route,
) -> (Vec<&'a KnownAgent>, Vec<&'a KnownAgent>) {
    let of = |set: &MachineSet, other: &MachineSet| {
        view.nodes().agents().filter(|agent| agent.is_in(set, other)).collect()
    };
    (of(&route.from, &route.to), of(&route.to, &route.from))
}

/// Checks that both ends of a route have machines, and none in common.
pub(super) fn checked_route(view: &dyn ClusterView, route: &Route) -> Result<Route, MarathonError> {
    let named = |set: &MachineSet| match set {
        MachineSet::Node(typed) => agent_named(view, typed).map(|agent| {
            let name = agent.machine().name;
            // If several agents have the name, only the id says which one is meant.
            MachineSet::Node(if agent_named(view, &name).is_ok() { name } else { agent.id().to_owned() })
        }),
        other => Ok(other.clone()),
    };
    let route = Route { from: named(&route.from)?, to: named(&route.to)?, ..*route };
    let (from, to) = agents_of_route(view, &route);
    if let Some((set, _)) =
        [(&route.from, &from), (&route.to, &to)].into_iter().find(|(_, agents)| agents.is_empty())
    {
        let zones: BTreeSet<String> = view.nodes().iter().filter_map(|(_, agent)| agent.zone()).collect();
        let zones = if zones.is_empty() {
            "no zones are defined".to_owned()
        } else {
            format!("available zones: {}", Vec::from_iter(zones).join(", "))
        };
        return Err(MarathonError::NotFound(match set {
            MachineSet::Zone(zone) => format!(
                "no nodes in zone {zone} ({zones}); assign a node to it with --agent-attributes zone:{zone}"
            ),
            _ => "the cluster has no other nodes; add one first".to_owned(),
        }));
    }
    match from.iter().find(|old| to.iter().any(|new| new.id() == old.id())) {
        Some(both) => Err(MarathonError::BadRequest(format!(
            "{} is both a source and a destination of the migration",
            both.machine().name
        ))),
        None => Ok(route),
    }
}

/// The remaining steps, or only the first one.
pub(super) fn migration_steps(
    view: &dyn OperationsView,
    route: &Route,
    wanted: StepsWanted,
) -> Vec<MigrationStep> {
    let (from, mut to) = agents_of_route(view, route);
    let hand_over = hand_over_step(route, &from, &to);
    to.retain(|agent| agent.is_ready());
    let old: BTreeSet<&str> = from.iter().map(|agent| agent.id()).collect();
    let mut steps = Vec::new();
    let mut loads = loads_for_volumes(view);
    let mut drained = Vec::new();
    for app in view.apps() {
        let present = view.statuses(app.id()).filter(|status| {
            old.contains(status.instance.agent_id.as_str()) && !status.is_over && !status.is_unreachable
        });
        let (leaving, others): (Vec<&Instance>, Vec<&Instance>) = present
            .map(|status| &**status.instance)
            .partition(|one| !app.is_global && view.can_move(app, one));
        if !leaving.is_empty() {
            steps.push(replacement_step(view, app, &leaving, &to, &mut loads));
            if wanted == StepsWanted::First {
                return steps;
            }
        }
        // Only the drain ends an instance that can neither get a successor nor move with its data.
        if others.iter().any(|instance| !view.has_data_on_machine(instance)) {
            drained.push(app.id().to_owned());
        }
    }
    let mut groups = volume_groups(view, Grouping::Mounted);
    groups.sort_by_cached_key(|group| group.services.iter().any(|id| is_primary(view, id)));
    for group in groups {
        if group.machine.as_ref().is_some_and(|machine| old.contains(machine.agent_id.as_str()))
            && !group.volumes.iter().any(|volume| is_abandoned_volume(view, volume))
        {
            steps.push(move_step(view, group, route, &to, &mut loads));
        }
    }
    let needs_drain = |agent: &&&KnownAgent| match agent.availability {
        AgentAvailability::Active | AgentAvailability::Paused => true,
        AgentAvailability::MovesServices(_) | AgentAvailability::Draining => agent.is_reachable,
        AgentAvailability::Drained => false,
    };
    let open: Vec<Machine> = from.iter().filter(needs_drain).map(|agent| agent.machine()).collect();
    let doubt = doubted_copy_problem(view, &from);
    if !open.is_empty() || doubt.is_some() {
        let placed: Vec<String> =
            drained.iter().filter(|id| view.app(id).is_some_and(|app| !app.is_global)).cloned().collect();
        let problem = if route.leaves_host_paths { None } else { host_path_problem(view, &placed) };
        steps.push(MigrationStep {
            action: StepAction::Drain,
            services: drained,
            from: open,
            problem: doubt.or(problem),
            ..MigrationStep::default()
        });
    }
    steps.extend(hand_over);
    steps
}

/// Names a copy on the agents `from` that may have data which the current one lacks. No move would take it along.
fn doubted_copy_problem(view: &dyn ClusterView, from: &[&KnownAgent]) -> Option<String> {
    if !enforces_copies(view) {
        return None;
    }
    let old: Vec<Machine> = from.iter().map(|agent| agent.machine()).collect();
    view.records().volumes.iter().find_map(|(name, record)| {
        let is_old = |machine: &Machine| old.iter().any(|one| is_same_place(one, machine, record.kind()));
        let stays = |copy: &&KnownCopy| is_old(&copy.machine);
        // Without a valid current copy, any other may be the best one.
        let is_current_lost = record.has(CopyState::Missing) || record.has(CopyState::Outdated);
        let mut left = record.copies.iter().filter(stays);
        let problem =
            if let Some(copy) = left.find(|copy| is_current_lost || copy.state == CopyState::Competing) {
                format!("{} has a copy of volume {name} that may be the newest", copy.machine.name)
            } else if let Some(copy) = record.diverged_copies().find(stays) {
                let node = &copy.machine.name;
                return Some(format!(
                    "{node} has a copy of volume {name} with writes that may not exist anywhere else; \
                     check `mesita volume copies {name}`, save what you need, then remove the copy with \
                     `mesita volume rm {name} --node {node}`"
                ));
            } else if record.awaited.iter().any(is_old) {
                snapshot_wait(view, name)?
            } else {
                return None;
            };
        Some(format!(
            "{problem}; check `mesita volume copies {name}`, then choose a copy with \
             `mesita volume use {name} COPY`"
        ))
    })
}

/// The step that replaces the `leaving` instances of an app on the agents `to`. It adds their successors to `loads`.
fn replacement_step(
    view: &dyn PlacementView,
    app: &AppSpec,
    leaving: &[&Instance],
    to: &[&KnownAgent],
    loads: &mut Loads,
) -> MigrationStep {
    let mut step = MigrationStep { services: vec![app.id().to_owned()], ..MigrationStep::default() };
    let staying = view
        .live_instances(app.id())
        .filter(|instance| leaving.iter().all(|left| left.task_id != instance.task_id));
    let mut placed: Vec<Instance> = staying.cloned().collect();
    // Successors may run already.
    for _ in 0..leaving.len().min(app.instances().saturating_sub(placed.len())) {
        let load = |agent: &KnownAgent| loads.get(agent.id()).copied().unwrap_or_default().with(app, 1);
        let mut agents = to.to_vec();
        agents.sort_by_cached_key(|agent| {
            (placed.iter().filter(|one| one.agent_id == agent.id()).count(), load(agent).rank())
        });
        let refusal = |agent: &&KnownAgent| room_refusal(view, app, agent, &placed, load(agent));
        let Some(agent) = agents.iter().find(|agent| refusal(agent).is_none()) else {
            let reason = agents
                .first()
                .and_then(refusal)
                .unwrap_or_else(|| "none of the destination nodes accepts tasks".to_owned());
            step.problem = Some(format!("{} cannot be placed: {reason}", app.id()));
            break;
        };
        loads.insert(agent.id().to_owned(), load(agent));
        placed.push(view.planned_instance(app, agent));
        step.to.push(agent.machine());
    }
    step.from = leaving.iter().map(|one| agent_machine(view, &one.agent_id, &one.host)).collect();
    for machines in [&mut step.from, &mut step.to] {
        machines.sort_by_key(|machine| (machine.name.clone(), machine.agent_id.clone()));
        machines.dedup();
    }
    step
}

/// The step that moves a group of volumes to one of the agents `to`. It adds their instances to `loads`.
fn move_step(
    view: &dyn PlacementView,
    group: VolumeGroup,
    route: &Route,
    to: &[&KnownAgent],
    loads: &mut Loads,
) -> MigrationStep {
    let mut problem = move_problem(view, &group, route);
    let mut target = Vec::new();
    if problem.is_none() {
        match place_group_among(view, &group, to, loads) {
            Ok(machine) => target.push(machine),
            Err(no_room) => problem = Some(no_room.to_string()),
        }
    }
    let instances = group.services.iter().flat_map(|id| view.live_instances(id));
    let users = instances.filter(|one| uses_any(one, &group.volumes));
    let start_ms = users
        .map(|instance| {
            instance.started_ns.map_or(0, |started| {
                started.saturating_sub(instance.staged_ns).max(0).unsigned_abs() / 1_000_000
            })
        })
        .max();
    MigrationStep {
        action: StepAction::Move,
        from: group.machine.into_iter().collect(),
        to: target,
        problem,
        // The estimate limits the time of the last start, which may have included the pull of an image.
        pause_ms: start_ms.map_or(0, |start_ms| SWITCH_MS + start_ms.min(SWITCH_MS)),
        services: group.services,
        volumes: group.volumes,
        bytes: None,
    }
}

/// Why a group of volumes cannot leave its machine.
fn move_problem(view: &dyn ClusterView, group: &VolumeGroup, route: &Route) -> Option<String> {
    if let Some(problem) = group_problem(view, group) {
        return Some(problem);
    }
    if let Some(problem) = group.volumes.iter().find_map(|volume| copy_problem(view, &volume.name)) {
        return Some(problem);
    }
    if let Err(error) = readable_machine(view, group) {
        return Some(error.to_string());
    }
    if route.leaves_host_paths { None } else { host_path_problem(view, &group.services) }
}

/// What the user should know about the masters after a migration.
pub(super) fn migration_warnings(view: &dyn ClusterView, route: &Route) -> Vec<String> {
    let (from, _) = agents_of_route(view, route);
    let leaving = from.iter().filter(|agent| agent.has_master()).count();
    let staying = view.nodes().iter().filter(|(_, agent)| agent.has_master()).count() - leaving;
    let is_weaker = matches!(route.from, MachineSet::Zone(_)) && staying > 0 && staying < leaving.min(3);
    if !is_weaker {
        return Vec::new();
    }
    vec![format!(
        "only {staying} voting master(s) will remain, so the cluster will not survive the loss of a master"
    )]
}

fn hand_over_step(route: &Route, from: &[&KnownAgent], to: &[&KnownAgent]) -> Option<MigrationStep> {
    let masters = |agents: &[&KnownAgent]| {
        agents.iter().filter(|agent| agent.has_master()).map(|agent| agent.machine()).collect::<Vec<_>>()
    };
    let from = masters(from);
    let to = masters(to);
    if !matches!(route.from, MachineSet::Zone(_)) || from.is_empty() {
        return None;
    }
    let mut step = MigrationStep { action: StepAction::HandOver, from, to, ..MigrationStep::default() };
    if step.to.is_empty() {
        step.problem =
            Some(format!("{} has no master; join nodes there using a join token for masters", route.to));
    }
    Some(step)
}
