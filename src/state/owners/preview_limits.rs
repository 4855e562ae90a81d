//! The limits of a preview token, in addition to those of a project token.

use mesita_api::docker::Parameter;
use mesita_definitions::AppSpec;
use mesita_messages::previews::{Preview, PreviewPolicy};

use super::records::{routes_of, stored};
use crate::{Plan, State, project_group};

/// Checks that an app of a preview takes no hostname or port that production could need.
pub(super) fn check_app(app: &AppSpec, preview: &Preview, policy: &PreviewPolicy) -> Result<(), String> {
    let id = app.id();
    let local_suffix = format!(".{}.localhost", &project_group(&preview.project())[1..]);
    for (host, _) in routes_of(app) {
        if !policy.allows_host(&preview.name, &host) && !host.ends_with(&local_suffix) {
            return Err(format!(
                "{id} cannot use the host {host}: this token allows only {}.{} and similar names",
                preview.name, policy.domain
            ));
        }
    }
    let publishes = |parameter: &Parameter| match parameter {
        Parameter::Publish(port) => port.host != 0,
        other => matches!(other, Parameter::PublishInRange(..)),
    };
    if app.fixed_ports().next().is_some() || app.parameters().any(publishes) {
        return Err(format!("{id} cannot publish a fixed port, because it belongs to a preview"));
    }
    if app.deploy.autoscale.is_some() || app.deploy.global {
        return Err(format!("{id} must have a fixed number of replicas, because it belongs to a preview"));
    }
    Ok(())
}

/// What apps reserve, counted as for the quota of a role.
#[derive(Clone, Copy, Default)]
struct Usage {
    milli_cpus: i64,
    memory_mib: i64,
}

impl Usage {
    fn with(self, app: AppSpec) -> Self {
        // A job, or a stopped service, can start without another check.
        let instances = i64::from(app.definition.instances.max(1));
        let add = |sum: i64, each: i64| sum.saturating_add(each.saturating_mul(instances));
        Self {
            milli_cpus: add(self.milli_cpus, app.counted_milli("cpus")),
            memory_mib: add(self.memory_mib, app.counted_milli("mem") / 1000),
        }
    }
}

/// Checks that a change keeps all previews of a project within their quota. A change that frees resources is always
/// allowed, so that a lowered quota does not block it.
pub(super) fn check_quota(
    plan: &Plan,
    of: &str,
    policy: &PreviewPolicy,
    state: &State,
) -> Result<(), String> {
    let groups: Vec<String> = state.previews().of(of).map(|one| project_group(&one.project())).collect();
    let present = || groups.iter().flat_map(|group| state.apps_below(group));
    let before = present().filter_map(|id| stored(state, id)).fold(Usage::default(), Usage::with);
    let is_replaced =
        |id: &str| plan.removed.iter().chain(plan.apps.iter().map(|app| &app.id)).any(|one| one == id);
    let kept = present().filter(|id| !is_replaced(id)).filter_map(|id| stored(state, id));
    let new = plan.apps.iter().filter_map(|version| AppSpec::of_version(version).ok());
    let after = kept.chain(new).fold(Usage::default(), Usage::with);
    let refuse = |needed: String, limit: String| {
        Err(format!(
            "the previews of {of} would reserve {needed}, but their quota is {limit}; remove a preview, or \
             ask an admin to raise the quota with `mesita preview policy`"
        ))
    };
    let cpus = |milli: i64| format!("{} CPUs", mesita_api::resources::Scalar::from_milli(milli).to_f64());
    if let Some(limit) = policy.milli_cpus.filter(|limit| after.milli_cpus > before.milli_cpus.max(*limit)) {
        return refuse(cpus(after.milli_cpus), cpus(limit));
    }
    if let Some(limit) = policy.memory_mib.filter(|limit| after.memory_mib > before.memory_mib.max(*limit)) {
        return refuse(format!("{} MiB of memory", after.memory_mib), format!("{limit} MiB"));
    }
    Ok(())
}
