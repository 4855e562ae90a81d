//! Tells the user, before a release begins, which services it interrupts and why, and which may lose their data to a move.

use std::sync::Arc;

use mesita_api::deploy_policy::UpdateOrder;
use mesita_api::forwarding::ProxyAbility;
use mesita_api::task_labels::SERVICE;
use mesita_controllers::{AppsView as _, contested_port};
use mesita_definitions::{AppSpec, Behavior, contested_data, shared_address};
use mesita_state::Plan;

use super::departures::unbound_host_path;
use super::forwarding::{DirectAddress, has_forwardable_ports};
use super::nodes::{violated_constraint, with_placement};
use super::state::Services;

/// The remedy for a service that leaves its names or its ports to the engine.
const START_FIRST: &str =
    "with `deploy.update_config.order: start-first`, the proxy of the node takes them over";

impl Services {
    /// One sentence for each running service whose clients will notice the plan.
    pub fn interruptions(&self, plan: &Plan) -> Vec<String> {
        new_configurations(plan).filter_map(|new| self.interruption(&new)).collect()
    }

    /// One sentence for each service of a deployed project that may start on another node without its data, and for each
    /// declared backup that ends. Unchanged services count, because the cluster may have had one node when they were deployed.
    pub fn data_warnings(&self, deployed_group: Option<&str>, plan: &Plan) -> Vec<String> {
        let mut apps: Vec<Arc<AppSpec>> = new_configurations(plan).map(Arc::new).collect();
        let is_untouched = |id: &&str| {
            plan.apps.iter().all(|version| version.id != *id) && plan.removed.iter().all(|other| other != id)
        };
        let ids = deployed_group.into_iter().flat_map(|group| self.apps_in(group));
        let untouched = ids.filter(is_untouched).filter_map(|id| self.definitions(id));
        apps.extend(untouched.map(|definitions| Arc::clone(&definitions.current.stored)));
        let moving = apps.iter().filter_map(|app| self.data_warning(app));
        moving.chain(self.ended_backup_warnings(plan)).collect()
    }

    fn ended_backup_warnings(&self, plan: &Plan) -> Vec<String> {
        let mut warnings = Vec::new();
        for version in &plan.apps {
            let Some(old) = self.app(&version.id).filter(|old| !old.policies.backups.is_empty()) else {
                continue;
            };
            // The framework has just encoded this definition.
            let Ok(new) = AppSpec::of_version(version) else { continue };
            for policy in new.ended_backups(old) {
                warnings.push(format!(
                    "{} is no longer backed up to {}; if that is a mistake, deploy with the file that declares this backup",
                    policy.volume, policy.to
                ));
            }
        }
        warnings
    }

    fn data_warning(&self, stored: &Arc<AppSpec>) -> Option<String> {
        let name = stored.definition.labels.get(SERVICE)?;
        let app = with_placement(&self.nodes, self.state.images(), stored, self.has_one_node);
        let places = self.nodes.agents().filter(|agent| violated_constraint(agent, &app).is_none());
        // The agents of a laptop share one machine. Replicas get their data from each other.
        let may_move = self.nodes.have_names() && !app.is_global && places.count() > 1;
        if !may_move || app.instances() == 0 || app.replica.is_some() {
            return None;
        }
        if let Some(path) = unbound_host_path(&app) {
            return Some(format!(
                "{name} writes to {path} on its node, and starts on another one without that data after a drain or a failure; use a named volume, `:ro`, or the constraint `node.hostname == NAME`"
            ));
        }
        if app.volumes().next().is_none() || app.named_volumes().next().is_some() {
            return None;
        }
        Some(format!(
            "{name} has only unnamed volumes, so it starts elsewhere with empty ones if its node is down for a minute; mount a named volume if it must keep its data"
        ))
    }

    fn interruption(&self, new: &AppSpec) -> Option<String> {
        let name = new.definition.labels.get(SERVICE)?;
        let (_, running) = self.instances_of(new.id()).find(|(_, status)| !status.is_over())?;
        let old = running.app.as_deref()?;
        // A laptop and `mesita compose` stop first as Docker Compose does. Replicas with an identity take turns.
        let acts_as_compose = new.behavior() == Some(Behavior::Compose);
        let is_expected = acts_as_compose || !self.nodes.have_names() && !new.starts_first();
        if is_expected || new.instances() == 0 || new.replica.is_some() {
            return None;
        }
        if let Some(reason) = self.reason_to_stop_first(old, new) {
            return Some(format!("{name} stops before its new instance starts: {reason}"));
        }
        if self.has_one_node && self.shares_ports(new) && !self.shares_ports(old) {
            return Some(format!(
                "{name} refuses connections for a moment, this time only: its published ports pass from the engine to the proxy"
            ));
        }
        let has_clients = new.has_route() || self.shares_ports(new);
        (has_clients && new.health_checks.is_empty()).then(|| {
            format!("{name} has no health check, so its new instance gets requests as soon as it runs; add a healthcheck")
        })
    }

    fn reason_to_stop_first(&self, old: &AppSpec, new: &AppSpec) -> Option<String> {
        if let Some(data) = contested_data(old, new) {
            return Some(format!("both would use {data}, and two writers can destroy it"));
        }
        if new.update_policy().and_then(|policy| policy.order) == Some(UpdateOrder::StopFirst) {
            return Some("its order is stop-first".to_owned());
        }
        if let Some(address) = shared_address(old, new) {
            return Some(format!("both need the address {address}"));
        }
        if let Some(reason) = self.port_reason(old, new) {
            return Some(reason);
        }
        let Some(direct) = self.direct_address(new) else {
            let is_restart = self.starts_same_container(old, new);
            return is_restart.then(|| "it starts again in the same container".to_owned());
        };
        let cause = match direct {
            DirectAddress::ByDefault => format!("its names lead straight to its container; {START_FIRST}"),
            DirectAddress::ForeignNetwork => {
                "its network is external or has its own address settings".to_owned()
            }
            DirectAddress::NoProxy => {
                "only a node that runs as root beside Docker can forward its names".to_owned()
            }
        };
        Some(format!("other containers may keep its address, because {cause}"))
    }

    /// Why the only machine has no port for a new instance beside the old one.
    fn port_reason(&self, old: &AppSpec, new: &AppSpec) -> Option<String> {
        let number = contested_port(old, new).filter(|_| self.has_one_node)?;
        if let Some(number) = self.offered_port(new) {
            return Some(format!(
                "both need the port {number}, which is among those that the node offers to tasks"
            ));
        }
        if self.shares_ports(new) {
            return None;
        }
        let cause = if !has_forwardable_ports(new) {
            "the proxy shares only single TCP ports of a bridge network".to_owned()
        } else if self.proxy_ability() == ProxyAbility::Nothing || new.asks_for_overlap() {
            "only a node that runs as root beside Docker can share it".to_owned()
        } else {
            format!("the engine binds its ports so that it sees the addresses of its clients; {START_FIRST}")
        };
        Some(format!("both need the port {number}, and {cause}"))
    }
}

/// The apps of a plan that are new, or of which more than the number of instances changes.
fn new_configurations(plan: &Plan) -> impl Iterator<Item = AppSpec> {
    let changed = plan.apps.iter().filter(|version| version.last_config_change_ns == version.version_ns);
    // The framework has just encoded these definitions.
    changed.filter_map(|version| AppSpec::of_version(version).ok())
}
