//! The actions of clients and operators.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::marathon::{App, UpgradeStrategy};
use mesita_api::projects::ProjectChange;
use mesita_api::v1::AgentInfo;
use mesita_base::id::{AgentId, NodeId};
use mesita_base::time::{Now, Timestamp};
use mesita_messages::tag_resolution::TagPolicy;
use mesita_registry::core::{Change, MasterEntry, Standing};
use mesita_state::{Action, AppVersion, Command, Plan, ReservationChange, State};

use super::faults::pick;
use super::masters::{Process, RequestedChange};
use super::projects;
use super::schedule::EventKind;
use super::world::{MasterSlot, SimEvent, World};

/// Time between two attempts of an operator.
const OPERATOR_RETRY_INTERVAL: Duration = Duration::from_millis(700);

/// The requests of clients, and what clients know from the answers.
#[derive(Debug, Default)]
pub(super) struct Clients {
    /// Instances that each app should have after the last acknowledged change; `None` if clients cannot know.
    pub(super) apps: BTreeMap<String, Option<u32>>,
    /// Changes without an answer: the apps with their instances, and the checker's floor at the time of the request.
    writes: BTreeMap<u64, (Vec<(String, u32)>, u64)>,
    /// The last request that changes each app.
    latest: BTreeMap<String, u64>,
    /// Reads without an answer, with the checker's floor at the time of the request.
    reads: BTreeMap<u64, u64>,
    /// Releases without an answer, with the checker's floor at the time of the request.
    unanswered_releases: BTreeMap<u64, u64>,
    pub(super) releases: u64,
    pub(super) reads_answered: u64,
    pub(super) writes_acknowledged: u64,
}

impl World {
    /// A client sends a request to a master that considers itself the leader.
    pub(super) fn client(&mut self, what: EventKind, draw: u64) {
        let Some(node) = self.leader() else { return };
        self.number += 1;
        let (client, floor) = (self.number, self.checker.floor());
        if what == EventKind::Read {
            self.clients.reads.insert(client, floor);
            return self.with(node, |process, _| process.read(client));
        }
        let count = self.options.apps;
        if count == 0 {
            return;
        }
        let app = |number: u64| format!("/app-{}", number % count);
        let mut changes = vec![(app(draw), u32::try_from((draw >> 8) % 5).unwrap_or(0))];
        if what == EventKind::Deploy && count > 1 {
            changes.push((app(draw.wrapping_add(1)), u32::try_from((draw >> 16) % 5).unwrap_or(0)));
        }
        for (app, _) in &changes {
            // Until the change is acknowledged, clients cannot know whether it happens.
            self.clients.apps.insert(app.clone(), None);
            self.clients.latest.insert(app.clone(), client);
        }
        self.clients.writes.insert(client, (changes.clone(), floor));
        self.with(node, |process, _| {
            process
                .change(client, RequestedChange::Apps { apps: changes, upgrade: what == EventKind::Upgrade })
        });
    }

    /// A client sends a change of the project to a master that considers itself the leader.
    pub(super) fn release(&mut self, draw: u64) {
        let Some(node) = self.leader() else { return };
        let mut change = if self.options.has_replicas {
            super::replicas::drawn_change(draw)
        } else {
            projects::drawn_change(draw)
        };
        if self.options.has_images && !self.resolve_images(node, &mut change, draw) {
            return;
        }
        self.number += 1;
        let client = self.number;
        self.clients.unanswered_releases.insert(client, self.checker.floor());
        self.with(node, |process, _| process.change(client, RequestedChange::Project(change)));
    }

    /// Has the leader resolve the tag of each service. Returns false if the client gives up because the registry is down.
    fn resolve_images(&self, leader: u64, change: &mut ProjectChange, draw: u64) -> bool {
        let (ProjectChange::Apply(apply), Some(process)) = (change, &self.masters[&leader].process) else {
            return true;
        };
        let policy = if draw >> 63 == 0 { TagPolicy::Always } else { TagPolicy::default() };
        let resolve = |service| self.images.resolve(service, policy, process.state.service(), self.now);
        apply.services.iter_mut().all(resolve)
    }

    pub(super) fn recorded(&mut self, client: u64, index: u64) {
        if let Some(floor) = self.clients.unanswered_releases.remove(&client) {
            self.clients.releases += 1;
            return self.checker.acknowledged(client, index, floor);
        }
        self.clients.writes_acknowledged += 1;
        let Some((changes, floor)) = self.clients.writes.remove(&client) else { return };
        self.checker.acknowledged(client, index, floor);
        for (app, instances) in changes {
            // While another change of the app has no answer, clients cannot know which of the two came last.
            let is_open =
                |(other, _): &(Vec<(String, u32)>, u64)| other.iter().any(|(other, _)| *other == app);
            if self.clients.latest.get(&app) == Some(&client) && !self.clients.writes.values().any(is_open) {
                self.clients.apps.insert(app, Some(instances));
            }
        }
    }

    pub(super) fn read_answered(&mut self, client: u64, node: u64) {
        let applied = self.masters[&node].process.as_ref().map_or(0, |process| process.applied);
        if let Some(floor) = self.clients.reads.remove(&client) {
            self.clients.reads_answered += 1;
            self.checker.answered(client, applied, floor);
        }
    }

    /// Operators drain agents, mark them gone, and give up the volumes of lost machines. They repeat this until it has an effect.
    pub(super) fn operate(&mut self) {
        let at = self.now.after(OPERATOR_RETRY_INTERVAL);
        self.enqueue(at, SimEvent::Operate);
        let Some(node) = self.leader() else { return };
        let Some(process) = self.masters[&node].process.as_ref() else { return };
        self.checker.check_gone_agents(process.applied, &process.state);
        self.emptied_machines += u64::from(process.has_emptied_machine());
        let unexplained = process.unexplained_service(self.now);
        self.checker
            .problems
            .extend(unexplained.map(|id| format!("{id} lacks instances, and has no reason")));
        // A machine that came back with a new agent id will never use its old id again.
        let is_other = |info: &AgentInfo| {
            let own = self.agents.iter().find(|host| host.machine.hostname() == info.hostname);
            let id = own.and_then(|host| host.machine.agent_id());
            id.is_some_and(|id| info.id.as_ref().is_some_and(|other| other.value != id.as_str()))
        };
        let replaced = process
            .state
            .agents()
            .filter(|(_, entry)| entry.standing == Standing::Unreachable && is_other(&entry.info));
        let replaced: Vec<AgentId> = replaced.map(|(id, _)| id.clone()).collect();
        self.gone.extend(replaced);
        let is_open =
            |id: &&AgentId| process.state.agent(id).is_some_and(|entry| entry.standing != Standing::Gone);
        let open: Vec<AgentId> = self.gone.iter().filter(is_open).cloned().collect();
        let lost = self.lost_volumes(process);
        for agent_id in open {
            self.checker.lost_agent(self.now);
            self.with(node, |process, _| process.mark_gone(&agent_id));
        }
        if !lost.is_empty() {
            self.checker.lost_agent(self.now);
            let change = Command::Reservations(ReservationChange::Release { instance_ids: lost });
            self.with(node, |process, now| process.record(Change::Service(change), now));
        }
        self.operate_drains(node);
        if self.options.has_sharing && !self.faulty {
            self.with(node, |process, _| process.end_sharing());
        }
    }

    /// The instances whose volumes were on a machine that lost its data, if the registry does not know its agent any
    /// more, or has recorded a move to it after it was gone. Otherwise operators mark that agent gone.
    fn lost_volumes(&self, process: &Process) -> Vec<String> {
        let is_lost = |agent_id: &AgentId, has_moved: bool| {
            let mut machines = self.agents.iter().map(|host| host.machine.agent_id());
            process.state.agent(agent_id).is_none_or(|entry| has_moved && entry.standing == Standing::Gone)
                && machines.all(|id| id.as_ref() != Some(agent_id))
        };
        let reservations = process.state.service().reservations().iter();
        let lost = reservations
            .filter(|one| !one.is_released && is_lost(&AgentId::new(&one.agent_id), one.needs_resources()));
        lost.map(|reservation| reservation.instance_id.clone()).collect()
    }

    /// An operator takes the next step to replace a master. The new master joins, then the old one is removed, and
    /// its process stops when it is no longer a member.
    pub(super) fn replace(&mut self, old: u64, new: Option<u64>) {
        let Some(leader) = self.leader() else { return self.replace_later(old, new) };
        let is_damaged = self.masters.get(&old).is_some_and(|node| node.is_damaged);
        let new = new.unwrap_or_else(|| self.join());
        let Some(process) = self.masters[&leader].process.as_ref() else { return };
        let (Some(old_id), Some(new_id)) = (NodeId::new(old), NodeId::new(new)) else { return };
        let is_in = |id: NodeId| process.state.master(id).is_some();
        let (has_old, has_new) = (is_in(old_id), is_in(new_id));
        let members = process.members();
        let votes = |id: u64| members.contains(&(id, true));
        let change = if has_old && (is_damaged || (has_new && votes(new))) {
            Some(Change::RemoveMaster { id: old_id })
        } else if !has_new && (!is_damaged || !has_old) {
            Some(Change::PutMasters { masters: vec![(new_id, MasterEntry::default())] })
        } else {
            None
        };
        let is_done = has_new && !has_old && votes(new) && members.iter().all(|(id, _)| *id != old);
        if is_done {
            self.note(|| format!("node {new} has taken the place of node {old}"));
            self.stop(old);
            self.masters.remove(&old);
            self.replacements += 1;
            self.is_replacing = false;
            return;
        }
        if let Some(change) = change {
            self.with(leader, |process, now| process.record(change, now));
        }
        self.replace_later(old, Some(new));
    }

    fn replace_later(&mut self, old: u64, new: Option<u64>) {
        let at = self.now.after(OPERATOR_RETRY_INTERVAL);
        self.enqueue(at, SimEvent::Replace { old, new });
    }

    /// Starts a new node, which waits until the leader sends it the log.
    fn join(&mut self) -> u64 {
        let id = 1 + self.masters.keys().next_back().copied().unwrap_or(0);
        self.masters.insert(id, MasterSlot::default());
        self.enqueue_within(10, SimEvent::Boot { node: id });
        id
    }

    /// The number of instances that an app should have, as clients know it, or else by the registry.
    pub(super) fn wanted(&self, app: &str, process: &Process) -> u32 {
        match (self.clients.apps.get(app).copied().flatten(), process.state.service().apps().get(app)) {
            (Some(wanted), _) => wanted,
            (None, Some(entry)) => {
                serde_json::from_slice::<App>(&entry.current.definition).map_or(0, |app| app.instances)
            }
            (None, None) => 0,
        }
    }

    /// Chooses one of the masters that consider themselves the leader.
    pub(super) fn leader(&mut self) -> Option<u64> {
        let leaders: Vec<u64> =
            self.masters.iter().filter(|(_, node)| node.leads().is_some()).map(|(id, _)| *id).collect();
        leaders.get(pick(self.rng.bits(), leaders.len())).copied()
    }
}

/// At least one in this many instances of an app stays healthy during an upgrade.
pub(super) const HEALTHY_PART: u32 = 2;
/// Surplus instances that an upgrade may start, as a fraction of all.
const MAX_OVER_CAPACITY: f64 = 0.2;

/// Whether an app writes to a directory of its machine, as almost every other app does.
pub(super) fn has_data(app: &str) -> bool {
    app.ends_with(['1', '5', '7', '9'])
}

/// Whether the instances of an app have persistent volumes, as those of every tenth app do.
pub(super) fn has_volumes(app: &str) -> bool {
    app.ends_with('3')
}

/// Whether the instances of an app share a volume of the engine, as those of every tenth app do.
pub(super) fn has_named_volume(app: &str) -> bool {
    app.ends_with('4')
}

/// Whether the tasks of an app end by themselves and are not started again, as those of every tenth app do.
pub(super) fn runs_once(app: &str) -> bool {
    app.ends_with('2')
}

/// The app that those which run once wait for.
const AWAITED_APP: &str = "/app-0";

/// The definition of an app. `can_wait`: there is an app that those which run once can wait for.
fn definition(app: &str, instances: u32, can_wait: bool) -> App {
    let mut definition = serde_json::json!({
        "id": app, "cmd": "long", "cpus": 0.25, "mem": 64, "instances": instances, "backoffSeconds": 1,
        "maxLaunchDelaySeconds": 5,
        "upgradeStrategy": {
            "minimumHealthCapacity": 1.0 / f64::from(HEALTHY_PART), "maximumOverCapacity": MAX_OVER_CAPACITY,
        },
    });
    if has_data(app) || has_named_volume(app) {
        let source = if has_data(app) { "/srv/data" } else { app.trim_start_matches('/') };
        // Use the default strategy: old instances end before new ones use their directory.
        definition["upgradeStrategy"] = serde_json::json!(UpgradeStrategy::default());
        definition["container"] = serde_json::json!({
            "type": "DOCKER", "docker": { "image": "database" },
            "volumes": [{ "containerPath": "/data", "hostPath": source, "mode": "RW" }],
        });
    }
    if has_volumes(app) {
        for (member, value) in with_volumes() {
            definition[member] = value;
        }
    }
    if runs_once(app) {
        definition["cmd"] = serde_json::json!("short 1500");
        definition["labels"] = serde_json::json!({ "mesita/restart": "no" });
        if can_wait {
            definition["labels"]["mesita/depends-on"] = serde_json::json!(AWAITED_APP);
        }
    }
    serde_json::from_value(definition).expect("an app")
}

/// The members that a definition with persistent volumes has. Marathon fills in most of them.
fn with_volumes() -> [(&'static str, serde_json::Value); 6] {
    let volume = serde_json::json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } });
    [
        ("container", serde_json::json!({ "type": "MESOS", "volumes": [volume] })),
        ("residency", serde_json::json!({})),
        ("role", serde_json::json!("marathon")),
        ("acceptedResourceRoles", serde_json::json!(["*"])),
        ("unreachableStrategy", serde_json::json!("disabled")),
        ("upgradeStrategy", serde_json::json!({ "minimumHealthCapacity": 0.5, "maximumOverCapacity": 0 })),
    ]
}

/// Plans a deployment that changes the number of instances of some apps, one after another, and with `upgrade` also
/// their configuration.
pub(super) fn plan(
    services: &State,
    deployment_id: String,
    changes: &[(String, u32)],
    upgrade: bool,
    now: Now,
) -> Plan {
    let apps = services.apps();
    let newest = apps.values().map(|entry| entry.current.version_ns).max().unwrap_or(0);
    let version = now.wall.nanos().max(newest + 1_000_000);
    let (mut versions, mut steps) = (Vec::new(), Vec::new());
    // Apps that wait for another one change last.
    let mut changes: Vec<&(String, u32)> = changes.iter().collect();
    changes.sort_by_key(|(app, _)| runs_once(app));
    for (app, instances) in changes {
        let before = apps.get(app);
        let definition = definition(app, *instances, apps.contains_key(AWAITED_APP));
        let config = before.map(|entry| entry.current.last_config_change_ns).filter(|_| !upgrade);
        versions.push(AppVersion {
            id: app.clone(),
            version_ns: version,
            last_scaling_ns: version,
            last_config_change_ns: config.unwrap_or(version),
            definition: serde_json::to_vec(&definition).expect("JSON"),
            is_pod: None,
        });
        let kind = match before {
            None => "StartApplication",
            // Without instances there is nothing to restart.
            Some(_) if upgrade && *instances > 0 => "RestartApplication",
            Some(_) => "ScaleApplication",
        };
        steps.push(vec![Action { kind: kind.to_owned(), app_id: app.clone() }]);
    }
    Plan {
        deployment_id,
        version: Timestamp::from_nanos(version),
        apps: versions,
        removed: Vec::new(),
        steps,
        force: true,
        create: false,
        release: None,
        kept_tasks: BTreeMap::new(),
        group_changes: None,
    }
}
