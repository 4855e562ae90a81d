//! The parts of a release record other than its goal: how it changes each service, and the definitions that a rollback
//! restores.
//!
//! A *release* is one change to a Compose project. `mesita releases` and dry runs show these differences.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::jobs::SCHEDULE;
use mesita_api::kept_container::{KEPT_CONTAINER, compose_labels};
use mesita_api::marathon::App;
use mesita_api::projects::{Goal, ServiceAction, ServiceChange, Verdict};
use mesita_definitions::AppSpec;
use mesita_definitions::routes::REMOVED_BY_RELEASE;
use mesita_messages::release_image::{RELEASE_IMAGE, ReleaseImage};
use mesita_state::{Operation, ReleaseRecord, shown_release};
use serde_json::{Value, json};

use super::containers::{is_one_off, name_of, scale_of};
use super::planning::ReleaseDraft;

/// Number of differences that the record names for one service. The rest is counted.
const MAX_DIFFERENCES: usize = 8;

/// The services that a release has recorded. Definitions that this version cannot read are errors.
pub(super) fn recorded_services(release: &ReleaseRecord) -> Result<Vec<AppSpec>, serde_json::Error> {
    release.definitions.iter().map(|definition| AppSpec::decode(definition)).collect()
}

fn is_paused_job(app: &AppSpec) -> bool {
    app.definition.labels.contains_key(SCHEDULE) && app.is_stopped()
}

impl ReleaseDraft<'_> {
    /// What the release does with each service and one-off task that it does not leave alone.
    pub(super) fn changes(&self) -> BTreeMap<String, ServiceChange> {
        let mut changes = BTreeMap::new();
        for (name, action) in &self.actions {
            let after =
                self.versions.keys().filter_map(|id| self.apps.get(id)).find(|app| name_of(app) == name);
            let before = after.and_then(|app| self.before.get(app.id()));
            let mut found = Vec::new();
            if let (Some(before), Some(after)) = (before, after) {
                found = differences(before, after);
                found.retain(|name| name.strip_prefix("labels.") != Some(REMOVED_BY_RELEASE));
                // A job has no instances, so its action does not show that it stops or starts.
                if is_paused_job(before) != is_paused_job(after) {
                    let change = if is_paused_job(after) { "schedule paused" } else { "schedule resumed" };
                    found.push(change.to_owned());
                }
            } else if let Some(image) = after.and_then(|app| ReleaseImage::of_app(&app.definition)) {
                found.push(format!("image {}", image.display_name()));
            }
            let mut action = *action;
            if action == ServiceAction::Recreate && after.is_some_and(|app| self.keeps_all_instances(app)) {
                action = ServiceAction::Keep;
                found.push("keeps running".to_owned());
            }
            if action != ServiceAction::Keep || !found.is_empty() {
                changes.insert(name.clone(), ServiceChange { action, differences: found });
            }
        }
        changes
    }

    /// Whether a rollback leaves all instances of a service running, because the update that it undoes has not reached them.
    fn keeps_all_instances(&self, app: &AppSpec) -> bool {
        let survivors = self.survivors.iter().filter(|one| one.app_id == app.id()).count();
        survivors >= app.instances().max(1) && survivors == self.view.live_instances(app.id()).count()
    }

    /// The definitions of all services after the release. Empty unless a rollback should be able to return to it.
    pub(super) fn restorable_definitions(&self) -> Vec<Vec<u8>> {
        let is_deployment = matches!(self.order.operation, Operation::Apply | Operation::Rollback);
        if !is_deployment || self.order.goal == Goal::Created {
            return Vec::new();
        }
        let services = self.services();
        let is_changed = |id: &String| {
            let before = self.before.get(id);
            let after = self.apps.get(id);
            match (before, after) {
                (Some(before), Some(after)) if before.kept.is_some() => {
                    !differences(before, after).is_empty()
                }
                _ => before.or(after).is_some_and(|app| !is_one_off(app)),
            }
        };
        let last = self.state.projects().last_deployment(self.project);
        // The same definitions may succeed at the second attempt, after the user has removed an outside cause.
        let is_retry = last.is_none_or(|last| shown_release(last).verdict != Some(Verdict::Succeeded))
            && services.iter().all(|app| self.order.started.contains(app.id()));
        if !is_retry && !self.versions.keys().chain(&self.order.removed).any(is_changed) {
            return Vec::new();
        }
        services.iter().map(|app| json!(app.definition).to_string().into_bytes()).collect()
    }
}

/// How two definitions of a service differ, in a few words each. Values of variables and labels may be passwords, so only
/// their names appear.
pub(super) fn differences(before: &AppSpec, after: &AppSpec) -> Vec<String> {
    let mut found = Vec::new();
    let inputs = |app: &AppSpec| app.kept.as_ref().map(|kept| kept.inputs_hash.clone());
    if has_other_image(before, after) {
        found.push(format!("image {} to {}", shown_image(before), shown_image(after)));
    } else if let (Some(old), Some(new)) = (inputs(before), inputs(after))
        && old != new
    {
        found.push("image or file content".to_owned());
    }
    if scale_of(before) != scale_of(after) {
        found.push(format!("instances {} to {}", scale_of(before), scale_of(after)));
    }
    if let (Some(old), Some(new)) = (before.deploy.numbered_replicas, after.deploy.numbered_replicas)
        && old != new
    {
        found.push(format!("replicas {old} to {new}"));
    }
    let before = comparable(&before.without_replica_count());
    let after = comparable(&after.without_replica_count());
    for key in changed_keys(&before, &after) {
        match key {
            "env" | "labels" | "container" => {
                found.extend(changed_keys(&before[key], &after[key]).map(|name| format!("{key}.{name}")));
            }
            _ => found.push(key.to_owned()),
        }
    }
    if found.len() > MAX_DIFFERENCES {
        let rest = found.split_off(MAX_DIFFERENCES - 1).len();
        found.push(format!("{rest} more"));
    }
    found
}

fn has_other_image(before: &AppSpec, after: &AppSpec) -> bool {
    let id = |app: &AppSpec| app.kept.as_ref()?.identity.labels.get(compose_labels::IMAGE).cloned();
    let is_recorded = ReleaseImage::of_app(&after.definition).is_some();
    before.images().next() != after.images().next() || is_recorded && id(before) != id(after)
}

/// The image of a service, with its digest if the release has recorded one.
fn shown_image(app: &AppSpec) -> String {
    match ReleaseImage::of_app(&app.definition) {
        Some(image) => image.display_name(),
        None => app.images().next().unwrap_or("none").to_owned(),
    }
}

/// A definition without what [`differences`] compares itself, and without what only the cluster sets. It is JSON because
/// the differences are named by the keys that users write.
fn comparable(app: &App) -> Value {
    let mut app = App { instances: 0, generated_ports: Vec::new(), ..app.clone() };
    app.labels.remove(KEPT_CONTAINER);
    app.labels.remove(RELEASE_IMAGE);
    for one in app.container.iter_mut().flat_map(|container| &mut container.docker) {
        one.image.clear();
    }
    json!(app)
}

fn changed_keys<'a>(before: &'a Value, after: &'a Value) -> impl Iterator<Item = &'a str> {
    let keys = [before, after].into_iter().filter_map(Value::as_object).flat_map(|members| members.keys());
    let keys: BTreeSet<&str> = keys.map(String::as_str).collect();
    keys.into_iter().filter(move |key| before[key] != after[key])
}
