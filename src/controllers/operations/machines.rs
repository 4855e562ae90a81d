//! Looks up nodes by the names that users enter, and determines where there is room for instances.

use std::collections::BTreeMap;

use mesita_api::agent_names::machine_name;
use mesita_api::marathon::MarathonError;
use mesita_api::resources::Resources;
use mesita_api::transfers::Machine;
use mesita_base::nearest::similar;
use mesita_definitions::AppSpec;
use mesita_state::Instance;

use super::volume_kind::VolumeKind;
use crate::{ClusterView, KnownAgent, PlacementView};

/// The use of one resource, in thousandths of its unit.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// Includes the default reservations of compose services.
    used: i64,
    /// The part of `used` that instances need.
    reserved: i64,
    total: i64,
}

/// How full a machine is with the instances of the framework.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    cpus: Usage,
    memory: Usage,
    pub(super) instances: i64,
}

/// The loads by agent id.
pub(crate) type Loads = BTreeMap<String, Load>;

impl Usage {
    fn add(&mut self, app: &AppSpec, name: &str, count: i64) {
        self.used = self.used.saturating_add(app.counted_milli(name).saturating_mul(count));
        self.reserved = self.reserved.saturating_add(app.resources.milli(name).saturating_mul(count));
    }

    fn millionths(self) -> i64 {
        self.used.saturating_mul(1_000_000) / self.total.max(1)
    }
}

impl Load {
    /// The load with so many more instances of an app.
    pub(crate) fn with(mut self, app: &AppSpec, count: i64) -> Self {
        self.cpus.add(app, "cpus", count);
        self.memory.add(app, "mem", count);
        self.instances += count;
        self
    }

    /// Orders machines: by their most used resource in millionths, and then by their instances.
    pub(super) fn rank(self) -> (i64, i64) {
        (self.millionths_used(), self.instances)
    }

    /// How full the machine is, by its most used resource.
    pub(super) fn percent_used(self) -> i64 {
        self.millionths_used() / 10_000
    }

    fn millionths_used(self) -> i64 {
        self.cpus.millionths().max(self.memory.millionths())
    }

    /// The resource of which the machine has too little.
    pub(crate) fn lacks(self) -> Option<&'static str> {
        if self.cpus.reserved > self.cpus.total {
            Some("CPUs")
        } else if self.memory.reserved > self.memory.total {
            Some("memory")
        } else {
            None
        }
    }
}

/// Finds an agent by its id, or by the name or the address of its node.
pub(super) fn agent_named<'a>(
    view: &'a dyn ClusterView,
    typed: &str,
) -> Result<&'a KnownAgent, MarathonError> {
    let all = || view.nodes().agents();
    let is_named = |agent: &&KnownAgent| {
        agent.id() == typed
            || machine_name(&agent.info).eq_ignore_ascii_case(typed)
            || agent.info.hostname == typed
    };
    let mut found: Vec<&KnownAgent> = all().filter(is_named).collect();
    // A node that was set up anew also has its earlier agent.
    if found.iter().any(|agent| agent.is_reachable) {
        found.retain(|agent| agent.is_reachable);
    }
    match found[..] {
        [agent] => Ok(agent),
        [] => {
            let nearest = similar(typed, all().map(|agent| machine_name(&agent.info)));
            let remedy = match nearest {
                Some(name) => format!("did you mean {name}?"),
                None => "run `mesita cluster status` to list nodes".to_owned(),
            };
            Err(MarathonError::NotFound(format!("no agent node named {typed}; {remedy}")))
        }
        _ => {
            let ids: Vec<&str> = found.iter().map(|agent| agent.id()).collect();
            Err(MarathonError::BadRequest(format!(
                "multiple agents are named {typed}; use one of these ids: {}",
                ids.join(", ")
            )))
        }
    }
}

/// The machine that the registry has recorded for a volume. A Docker volume outlives its agent, so if that is down, another
/// agent of the same host takes its place.
pub(super) fn machine_at(view: &dyn ClusterView, agent_id: &str, host: &str, kind: VolumeKind) -> Machine {
    if kind == VolumeKind::Docker && !view.is_reachable(agent_id) {
        let successor = view.nodes().agents().find(|agent| agent.is_reachable && agent.info.hostname == host);
        if let Some(successor) = successor {
            return successor.machine();
        }
    }
    agent_machine(view, agent_id, host)
}

/// The machine of exactly this agent, which may have left the cluster.
pub(super) fn agent_machine(view: &dyn ClusterView, agent_id: &str, host: &str) -> Machine {
    let name = view.nodes().name_of(agent_id, host).to_owned();
    Machine { agent_id: agent_id.to_owned(), host: host.to_owned(), name }
}

/// How full each agent is with the instances that have not ended.
pub(crate) fn machine_loads(view: &dyn ClusterView) -> Loads {
    let empty = |agent: &KnownAgent| {
        // An agent whose resources cannot be read has room for nothing, which `room_refusal` then reports.
        let resources = Resources::from_wire(&agent.info.resources).unwrap_or_default();
        let unused = |name| Usage { total: resources.milli(name), ..Usage::default() };
        Load { cpus: unused("cpus"), memory: unused("mem"), instances: 0 }
    };
    let mut loads: Loads = view.nodes().iter().map(|(id, agent)| (id.clone(), empty(agent))).collect();
    for status in view.app_ids_from("").flat_map(|id| view.statuses(id)).filter(|status| !status.is_over) {
        if let (Some(load), Some(app)) = (loads.get_mut(&status.instance.agent_id), status.app) {
            *load = load.with(app, 1);
        }
    }
    loads
}

/// Like [`machine_loads`], but includes the tasks of other frameworks. A service that moves with its volume stops first,
/// and can then start nowhere else.
pub(crate) fn loads_for_volumes(view: &dyn ClusterView) -> Loads {
    let mut loads = machine_loads(view);
    for (agent_id, other) in &view.nodes().other_tasks {
        let Some(load) = loads.get_mut(agent_id) else { continue };
        for (usage, milli) in [(&mut load.cpus, other.milli_cpus), (&mut load.memory, other.milli_mem)] {
            usage.used = usage.used.saturating_add(milli);
            usage.reserved = usage.reserved.saturating_add(milli);
        }
    }
    loads
}

/// Why an agent could not run one more instance of an app. `others` are the app's instances that stay, and `load` is that
/// of the agent with the new one.
pub(crate) fn room_refusal(
    view: &dyn PlacementView,
    app: &AppSpec,
    agent: &KnownAgent,
    others: &[Instance],
    load: Load,
) -> Option<String> {
    let name = machine_name(&agent.info);
    if let Some(problem) = view.placement_refusal(app, agent, others) {
        return Some(problem);
    }
    let has_other = others.iter().any(|other| other.host == agent.info.hostname);
    if has_other && let Some(port) = app.fixed_ports().next() {
        return Some(format!("port {} on {name} is already used by another of its instances", port.number));
    }
    let resource = load.lacks()?;
    Some(format!("{name} does not have enough free {resource}"))
}
