//! Finds machines by what users type, and decides where instances would have room.

use std::collections::BTreeMap;

use mesita_api::agent_names::machine_name;
use mesita_api::marathon::MarathonError;
use mesita_api::resources::Resources;
use mesita_api::transfers::Machine;
use mesita_base::nearest::similar;
use mesita_definitions::{AppSpec, Instance};

use crate::{ClusterView, KnownAgent, PlacementView};

/// The resources that decide how full a machine is.
const COUNTED: [&str; 2] = ["cpus", "mem"];

/// How full a machine is with the instances of the framework.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// In thousandths, for each of [`COUNTED`].
    used: [i64; 2],
    total: [i64; 2],
    pub(super) instances: i64,
}

/// The loads by agent id.
pub(crate) type Loads = BTreeMap<String, Load>;

impl Load {
    /// The load with so many more instances of an app.
    pub(crate) fn with(mut self, app: &AppSpec, count: i64) -> Self {
        for (used, name) in self.used.iter_mut().zip(COUNTED) {
            *used = used.saturating_add(app.resources.milli(name).saturating_mul(count));
        }
        Self { instances: self.instances + count, ..self }
    }

    /// Orders machines: by their most used resource in millionths, and then by their instances.
    pub(super) fn rank(self) -> (i64, i64) {
        let shares = self
            .used
            .into_iter()
            .zip(self.total)
            .map(|(used, total)| used.saturating_mul(1_000_000) / total.max(1));
        (shares.max().unwrap_or(0), self.instances)
    }

    /// The resource of which the machine has too little.
    pub(crate) fn lacks(self) -> Option<&'static str> {
        (0..COUNTED.len()).find(|at| self.used[*at] > self.total[*at]).map(|at| ["CPUs", "memory"][at])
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
            let remedy = nearest.map_or_else(
                || "`mesita cluster status` lists them".to_owned(),
                |name| format!("did you mean {name}?"),
            );
            Err(MarathonError::NotFound(format!("there is no node {typed} that runs tasks; {remedy}")))
        }
        _ => {
            let ids: Vec<&str> = found.iter().map(|agent| agent.id()).collect();
            Err(MarathonError::BadRequest(format!(
                "several agents are named {typed}; use one of the ids {}",
                ids.join(", ")
            )))
        }
    }
}

/// The machine that the registry has recorded for a volume. That of the engine outlives its agent, so there a later
/// agent on the same host counts, too.
pub(super) fn machine_at(view: &dyn ClusterView, agent_id: &str, host: &str, is_of_engine: bool) -> Machine {
    let recorded = view.nodes().get(agent_id);
    let successor = || {
        view.nodes().agents().find(|agent| is_of_engine && agent.is_reachable && agent.info.hostname == host)
    };
    let found = recorded.filter(|agent| agent.is_reachable).or_else(successor).or(recorded);
    let name = found.map_or_else(|| view.nodes().name(host), |agent| machine_name(&agent.info)).to_owned();
    Machine { agent_id: found.map_or(agent_id, KnownAgent::id).to_owned(), host: host.to_owned(), name }
}

pub(crate) fn machine_loads(view: &dyn ClusterView) -> Loads {
    let empty = |agent: &KnownAgent| {
        let resources = Resources::from_wire(&agent.info.resources).unwrap_or_default();
        Load { total: COUNTED.map(|name| resources.milli(name)), ..Load::default() }
    };
    let mut loads: Loads = view.nodes().iter().map(|(id, agent)| (id.clone(), empty(agent))).collect();
    for status in view.app_ids_from("").flat_map(|id| view.statuses(id)).filter(|status| !status.is_over) {
        if let (Some(load), Some(app)) = (loads.get_mut(&status.instance.agent_id), status.app) {
            *load = load.with(app, 1);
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
    let port = app.fixed_ports().next().filter(|_| has_other);
    port.map(|port| format!("port {} on {name} is used by another of its instances", port.number))
        .or_else(|| load.lacks().map(|resource| format!("{name} has not enough free {resource}")))
}
