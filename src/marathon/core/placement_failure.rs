//! Detects apps that no agent can run without user action, so that commands do not have to wait for them.
//!
//! An insufficient offer proves little, because its agent may have capacity as soon as another task exits.
//! [`Services::placement_failure`] therefore compares the app with each agent's total resources, and with the instances
//! that will remain where they are. The result is informational only: the deployment continues, because an agent that
//! can run the app may still join the cluster. A missing secret is reported in the same way
//! ([`Services::secret_failure`]).

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use mesita_api::agent_names::{machine_name, node_name};
use mesita_api::resources::{Resources, Scalar};
use mesita_api::v1::{self, TaskState};
use mesita_base::time::{Now, Timestamp};
use mesita_controllers::{MissingFolder, loss_advice, recovery_advice, transfer_reasons};
use mesita_definitions::{AppSpec, Constraint, DependencyCondition, Operator, UsedPort};
use mesita_state::Instance;

use super::instance_status::InstanceStatus;
use super::matcher;
use super::state::Services;

/// Time after the last change of the agents in which more may follow, because the nodes of a cluster often start
/// together.
const JOIN_PERIOD: Duration = Duration::from_secs(10);
/// Most reasons, and most remedies, that a text lists.
const MAX_LISTED: usize = 3;
/// Number of instances for which [`placement_failure_alone`] looks for places. The work grows with its square.
const MAX_PLACED: usize = 200;

/// An agent that belongs to the cluster, or may return to it.
#[derive(Clone, Copy, Debug)]
pub struct ClusterAgent<'a> {
    /// Its host name, attributes and total resources.
    pub info: &'a v1::AgentInfo,
    /// When it joined the cluster, became unreachable, or returned.
    pub since: Timestamp,
}

/// Why no agent can start an instance of an app until a user acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementFailure {
    /// What keeps the agents from it.
    pub reason: String,
    /// What the user can do.
    pub remedy: String,
}

impl fmt::Display for PlacementFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason, self.remedy)
    }
}

impl From<MissingFolder<'_>> for PlacementFailure {
    fn from(missing: MissingFolder<'_>) -> Self {
        Self { reason: missing.reason(), remedy: missing.remedy() }
    }
}

impl Services {
    /// Why no agent can start the missing instances of an app until a user acts. `None` if one may do so later without
    /// that, or if no agent has made an offer yet, unless a secret is missing.
    #[must_use]
    pub fn placement_failure(
        &self,
        id: &str,
        agents: &[ClusterAgent<'_>],
        now: Now,
    ) -> Option<PlacementFailure> {
        let target = self
            .target_version(id)
            .filter(|target| !target.waits && transfer_reasons(self, id).is_empty())?;
        if let Some(failure) = self
            .secret_failure(id)
            .or_else(|| self.image_load_failure(id))
            .or_else(|| self.misplacement(id))
            .or_else(|| self.quota_failure(id))
            .or_else(|| self.folder_failure(id))
        {
            return Some(failure);
        }
        let has_refused_offers = !self.apps.get(id)?.rejects.is_empty();
        let may_grow = agents.iter().any(|agent| now.wall.since(agent.since) < JOIN_PERIOD);
        let missing = self.missing(id, now);
        // An instance that returns to its volumes only waits for its agent.
        let returns = !self.vacant_reservations(id, missing).is_empty();
        if !has_refused_offers || may_grow || missing == 0 || returns {
            return None;
        }
        let app = &target.app;
        let own = self.lasting_instances(id);
        let own: Vec<Instance> = own.iter().map(|status| Instance::clone(&status.instance)).collect();
        let port_users = self.lasting_port_users(app);
        let refusals = agents.iter().map(|agent| {
            refusal(app, agent.info, &own, &port_users)
                .or_else(|| self.volume_refusal(app, agent.info))
                .or_else(|| self.folder_failure_on(id, agent.info))
        });
        let failure = summary(refusals.collect::<Option<Vec<PlacementFailure>>>()?)?;
        Some(self.lost_volume_failure(app).unwrap_or(failure))
    }

    /// Set if a service of a restored cluster waits for the backup of a volume.
    #[must_use]
    pub fn recovery_failure(&self, id: &str) -> Option<PlacementFailure> {
        self.app(id).filter(|app| app.instances() > 0)?.named_volumes().find_map(|name| {
            let advice = recovery_advice(self, name)?;
            Some(PlacementFailure {
                reason: format!("its volume {name} is not on any reachable node"),
                remedy: format!("if the node that stores {name} is permanently lost, {advice}"),
            })
        })
    }

    /// Set if no node that takes tasks has the data of a service's bind mounts.
    pub(super) fn folder_failure(&self, id: &str) -> Option<PlacementFailure> {
        self.operations.awaited_folder(self, id).map(PlacementFailure::from)
    }

    fn folder_failure_on(&self, id: &str, agent: &v1::AgentInfo) -> Option<PlacementFailure> {
        let missing = self.operations.missing_folder(self, id, &agent.id.as_ref()?.value)?;
        missing.is_confirmed.then(|| missing.into())
    }

    /// Set if the data of a service is on a machine that does not answer. Nothing can move it from there.
    fn lost_volume_failure(&self, app: &AppSpec) -> Option<PlacementFailure> {
        let mut locations = app.named_volumes().filter_map(|name| self.state.volumes().get(name));
        let lost = locations.find(|location| self.is_host_lost(&location.host))?;
        Some(PlacementFailure {
            reason: format!("its volume {} is on {}, which is down", lost.name, self.nodes.name(&lost.host)),
            remedy: format!("if that node is permanently lost, {}", loss_advice(self, &lost.name)),
        })
    }

    /// Why an agent that fulfils the `placement` of a service cannot run it: the data is on another machine.
    fn volume_refusal(&self, app: &AppSpec, agent: &v1::AgentInfo) -> Option<PlacementFailure> {
        let reason = self.only_volume_elsewhere(app, &agent.hostname).filter(|_| app.is_placed())?;
        Some(PlacementFailure {
            reason,
            remedy: "move the data with `mesita volume move`, discard it with `mesita volume rm`".to_owned(),
        })
    }

    /// Whether an app has all the healthy instances that it can get on the agents that take tasks, and still misses some.
    pub(super) fn has_no_other_place(&self, id: &str) -> bool {
        let Some(target) = self.target_version(id) else { return true };
        let is_starting = |status: &InstanceStatus| {
            !status.is_leaving() && !status.is_over() && !status.is_inactive() && !status.is_ready()
        };
        if self.unrecorded(id).next().is_some()
            || self.instances_of(id).any(|(_, status)| is_starting(status))
        {
            return false;
        }
        let (own, port_users) =
            (self.constrained_by(id, target.replace_before_ns), self.lasting_port_users(&target.app));
        self.nodes.active().all(|agent| refusal(&target.app, &agent.info, &own, &port_users).is_some())
    }

    /// The instances that keep ports until a user acts, of all apps that use a fixed port of this one. If tasks of
    /// another app failed lately, this app may get its port before they start again.
    pub(super) fn lasting_port_users(&self, app: &AppSpec) -> Vec<&InstanceStatus> {
        let users = app.fixed_ports().flat_map(|port| self.port_index.users(port.number));
        let users = users.filter_map(|instance_id| self.state.instances().get(instance_id));
        let mut users: BTreeSet<&str> = users.map(|instance| instance.app_id.as_str()).collect();
        if self.shares_ports(app) {
            users.remove(app.id());
        }
        let is_steady =
            |id: &&str| *id == app.id() || self.apps.get(*id).is_some_and(|other| other.delay.is_none());
        users.into_iter().filter(is_steady).flat_map(|id| self.lasting_instances(id)).collect()
    }

    /// The instances of an app that keep their places until a user acts. Empty if the app has too many instances, because
    /// some of them are about to end.
    pub(super) fn lasting_instances(&self, id: &str) -> Vec<&InstanceStatus> {
        let Some(definitions) = self.definitions(id).filter(|_| !self.is_awaited_to_complete(id)) else {
            return Vec::new();
        };
        let statuses = self.instances_of(id).map(|(_, status)| status);
        let current: Vec<&InstanceStatus> = statuses
            .filter(|status| {
                status.instance.version_ns >= definitions.config_ns
                    && !status.is_over()
                    && !status.is_leaving()
            })
            .collect();
        if current.len() > definitions.current.app.instances() {
            return Vec::new();
        }
        let is_lasting = |status: &&InstanceStatus| {
            status.state == TaskState::TaskRunning
                && status.confirmed
                && !status.killing
                && status.unreachable.is_none()
        };
        current.into_iter().filter(is_lasting).collect()
    }

    /// Whether another app waits until this one has completed. Then its tasks end by themselves.
    pub(super) fn is_awaited_to_complete(&self, id: &str) -> bool {
        let dependents = self.references.dependents(id).filter_map(|dependent| self.app(dependent));
        let mut dependencies = dependents.flat_map(|app| &app.depends_on);
        dependencies.any(|dependency| {
            dependency.app_id == id && dependency.condition == DependencyCondition::Completed
        })
    }
}

/// Why the agents could not run all instances of an app even if no other app ran. `None` also if there are no agents.
#[must_use]
pub fn placement_failure_alone(app: &AppSpec, agents: &[&v1::AgentInfo]) -> Option<PlacementFailure> {
    let has_nodes = agents.iter().any(|agent| node_name(&agent.attributes).is_some());
    let on_nodes = (has_nodes && app.deploy.places() && !app.is_placed()).then(|| app.placed());
    let app = on_nodes.as_ref().unwrap_or(app);
    let mut placed: Vec<Instance> = Vec::new();
    // A global service needs only one node.
    while placed.len() < app.instances().min(if app.is_global { 1 } else { MAX_PLACED }) {
        let mut refusals = Vec::new();
        let place = agents.iter().find(|agent| {
            let problem = refusal(app, agent, &placed, &[]);
            let has_room = problem.is_none();
            refusals.extend(problem);
            has_room
        });
        let Some(agent) = place else {
            let failure = summary(refusals)?;
            let reason = match placed.len() {
                0 => failure.reason,
                count => {
                    format!("only {count} of {} instances can be placed: {}", app.instances(), failure.reason)
                }
            };
            return Some(PlacementFailure { reason, ..failure });
        };
        // Without constraints, all others fit where the first one does. With CLUSTER, the place of the first one
        // decides about the others, and another place could suit them better.
        let is_decided = |constraint: &Constraint| matches!(constraint.operator, Operator::Cluster);
        if app.constraints.is_empty() || app.constraints.iter().any(is_decided) {
            return None;
        }
        placed.push(planned_instance(app, agent));
    }
    None
}

/// An offer of an agent, without its resources.
pub(super) fn offer_of(agent: &v1::AgentInfo) -> v1::Offer {
    v1::Offer {
        agent_id: agent.id.clone().unwrap_or_default(),
        hostname: agent.hostname.clone(),
        attributes: agent.attributes.clone(),
        domain: agent.domain.clone(),
        ..Default::default()
    }
}

/// Why an agent cannot start an instance of an app until a user acts. `own` are the app's instances that keep their
/// places, and `port_users` those of all apps.
pub(super) fn refusal(
    app: &AppSpec,
    agent: &v1::AgentInfo,
    own: &[Instance],
    port_users: &[&InstanceStatus],
) -> Option<PlacementFailure> {
    let host = machine_name(agent);
    // If the resources cannot be read, the agent may have enough.
    let total = app.usable_resources(&Resources::from_wire(&agent.resources).ok()?);
    for (name, unit) in
        [("cpus", "cpus"), ("mem", "MiB of memory"), ("disk", "MiB of disk space"), ("gpus", "gpus")]
    {
        let wanted = if name == "disk" { app.milli_root_disk() } else { app.resources.milli(name) };
        let present = total.milli(name);
        if wanted > present {
            let [wanted, present] = [wanted, present].map(Scalar::from_milli);
            if !app.accepts_unreserved() {
                return Some(PlacementFailure {
                    reason: format!(
                        "it needs {wanted} {unit} reserved for role {}, but {host} has {present}",
                        app.role
                    ),
                    remedy: "add * to its acceptedResourceRoles".to_owned(),
                });
            }
            return Some(PlacementFailure {
                reason: format!("it needs {wanted} {unit}, but {host} has only {present} in total"),
                remedy: "request fewer resources".to_owned(),
            });
        }
    }
    let offer = offer_of(agent);
    let mut constraints = app.constraints.iter();
    if let Some(constraint) = constraints.find(|one| !matcher::satisfies(app, one, &offer, own)) {
        return Some(PlacementFailure {
            reason: format!("{host} does not satisfy the constraint {constraint}"),
            remedy: constraint.remedy().to_owned(),
        });
    }
    port_refusal(app, agent, port_users)
}

/// Why a host has no free port for an instance of an app until a user acts.
fn port_refusal(
    app: &AppSpec,
    agent: &v1::AgentInfo,
    port_users: &[&InstanceStatus],
) -> Option<PlacementFailure> {
    let host = machine_name(agent);
    let uses = |status: &InstanceStatus, port: &UsedPort| {
        let launched_from = status.app.as_ref().filter(|_| status.instance.host == agent.hostname);
        launched_from
            .is_some_and(|app| app.used_ports(&status.instance.ports).any(|used| used.collides(port)))
    };
    let (number, user) = app.fixed_ports().find_map(|port| {
        let status = port_users.iter().find(|status| uses(status, &port))?;
        Some((port.number, status.instance.app_id.as_str()))
    })?;
    let is_own = user == app.id();
    Some(PlacementFailure {
        reason: format!("port {number} on {host} is used by {user}{}", if is_own { " itself" } else { "" }),
        remedy: if is_own {
            "let mesita choose the host port".to_owned()
        } else {
            format!("stop {user}, choose a different host port")
        },
    })
}

/// Joins the refusals of all agents. `None` if there are no agents.
fn summary(refusals: Vec<PlacementFailure>) -> Option<PlacementFailure> {
    let (reasons, remedies): (BTreeSet<String>, BTreeSet<String>) =
        refusals.into_iter().map(|refusal| (refusal.reason, refusal.remedy)).unzip();
    if reasons.is_empty() {
        return None;
    }
    let listed = |texts: &BTreeSet<String>, separator: &str| {
        texts.iter().take(MAX_LISTED).map(String::as_str).collect::<Vec<_>>().join(separator)
    };
    let mut reason = listed(&reasons, "; ");
    if reasons.len() > MAX_LISTED {
        reason.push_str(&format!("; and {} more reasons", reasons.len() - MAX_LISTED));
    }
    let remedy = format!("{}, or add a node that can run it", listed(&remedies, ", "));
    Some(PlacementFailure { reason, remedy })
}

/// An instance of an app on an agent, as far as constraints look at it.
pub(super) fn planned_instance(app: &AppSpec, agent: &v1::AgentInfo) -> Instance {
    let offer = offer_of(agent);
    let attributes = matcher::constrained(app, &offer);
    Instance { agent_id: offer.agent_id.value, host: offer.hostname, attributes, ..Instance::default() }
}
