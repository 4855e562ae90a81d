//! Warns the user, before a release starts, about which services it will interrupt and why, and which may lose their
//! data if they move.

use std::sync::Arc;

use mesita_api::task_labels::SERVICE;
use mesita_controllers::AppsView as _;
use mesita_definitions::{AppSpec, needed_folders};
use mesita_messages::release_plan::{PortConflict, ReleasePlan, StopCause};
use mesita_state::Plan;

use super::departures::unbound_host_path;
use super::nodes::{violated_constraint, with_placement};
use super::state::Services;

impl Services {
    /// One sentence for each running service whose clients will notice a release.
    pub fn interruptions(&self, change: &Plan, plan: &ReleasePlan) -> Vec<String> {
        new_configurations(change).filter_map(|new| self.interruption(&new, plan)).collect()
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
                    "{} is no longer backed up to {}; if this is unintended, deploy with the file that \
                     declares this backup",
                    policy.volume, policy.to
                ));
            }
        }
        warnings
    }

    fn data_warning(&self, stored: &Arc<AppSpec>) -> Option<String> {
        let name = stored.definition.labels.get(SERVICE)?;
        let app = with_placement(&self.nodes, &self.windows, self.state.images(), stored, self.has_one_node);
        let places = self.nodes.agents().filter(|agent| violated_constraint(agent, &app).is_none());
        // The agents of a laptop share one machine. Replicas get their data from each other.
        let may_move = self.nodes.have_names() && !app.is_global && places.count() > 1;
        if !may_move || app.instances() == 0 || app.replica.is_some() {
            return None;
        }
        if let Some(path) = needed_folders(&app).first().filter(|_| unbound_host_path(&app).is_some()) {
            return Some(format!(
                "{name} writes to {} on its node, so after a drain or a node failure it will not start \
                 until that data is available; declare a backup of the directory, use `:ro`, or list it in \
                 x-mesita.folders.disposable",
                path.display()
            ));
        }
        let is_intended = app.definition.labels.contains_key(mesita_api::task_labels::DISPOSABLE_FOLDERS);
        if let Some(path) = unbound_host_path(&app).filter(|_| !is_intended) {
            return Some(format!(
                "{name} writes to {path} on its node, and after a drain or a node failure it will start on \
                 another node without that data; use a named volume, `:ro`, or the constraint \
                 `node.hostname == NAME`"
            ));
        }
        if app.volumes().next().is_none() || app.named_volumes().next().is_some() {
            return None;
        }
        Some(format!(
            "{name} has only anonymous volumes, so if its node is down for a minute it will start on \
             another node with empty volumes; mount a named volume to keep its data"
        ))
    }

    fn interruption(&self, new: &AppSpec, plan: &ReleasePlan) -> Option<String> {
        let name = new.definition.labels.get(SERVICE)?;
        let replacement = plan.get(name)?.replacement.as_ref()?;
        let (_, running) = self.instances_of(new.id()).find(|(_, status)| !status.is_over())?;
        let old = running.app.as_deref()?;
        // On a laptop, users expect the interruptions of Docker Compose.
        if !self.nodes.have_names() && !new.starts_first() {
            return None;
        }
        match replacement.order.cause() {
            Some(StopCause::Compose | StopCause::Replica { .. }) => return None,
            Some(StopCause::Port(_, PortConflict::OnSameNode)) | None => {}
            Some(cause) => return Some(format!("{name} will stop before its new instance starts: {cause}")),
        }
        if self.has_one_node && self.shares_ports(new) && !self.shares_ports(old) {
            return Some(format!(
                "{name} will briefly refuse connections, during this update only: its published ports are \
                 moving from Docker to the proxy"
            ));
        }
        let has_clients = new.has_route() || self.shares_ports(new);
        (has_clients && new.health_checks.is_empty()).then(|| {
            format!(
                "{name} has no health check, so its new instance will receive requests as soon as it \
                 starts; add a healthcheck"
            )
        })
    }
}

/// The apps of a plan that are new, or of which more than the number of instances changes.
pub(super) fn new_configurations(plan: &Plan) -> impl Iterator<Item = AppSpec> {
    let changed = plan.apps.iter().filter(|version| version.last_config_change_ns == version.version_ns);
    // The framework has just encoded these definitions.
    changed.filter_map(|version| AppSpec::of_version(version).ok())
}
