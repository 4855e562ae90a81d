//! Plans the steps of a deployment as Marathon does: first stop the removed apps, then one step for each layer of
//! dependencies.

use std::collections::BTreeMap;

use mesita_definitions::{Apps, Groups, depths};
use mesita_state::Action;

/// Returns the steps of a deployment. `apps` and `groups` hold all apps and recorded groups after the change, `changed`
/// the ids of changed apps with the kinds of their actions, and `removed` the ids of removed apps.
#[must_use]
pub fn plan(
    apps: &Apps,
    groups: &Groups,
    changed: &BTreeMap<String, &'static str>,
    removed: &[String],
) -> Vec<Vec<Action>> {
    let action = |kind: &str, app_id: &String| Action { kind: kind.to_owned(), app_id: app_id.clone() };
    let mut steps: Vec<Vec<Action>> = Vec::new();
    if !removed.is_empty() {
        steps.push(removed.iter().map(|id| action("StopApplication", id)).collect());
    }
    // The request handler refuses circular dependencies. If the registry holds some nevertheless, all apps change in
    // one step.
    let depths = depths(apps, groups, changed.keys().map(String::as_str)).unwrap_or_default();
    let mut layers: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    for (id, kind) in changed {
        let depth = depths.get(id.as_str()).copied().unwrap_or(0);
        layers.entry(depth).or_default().push(action(kind, id));
    }
    steps.extend(layers.into_values());
    steps
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesita_definitions::AppSpec;
    use serde_json::json;

    use super::*;

    #[test]
    fn removed_apps_stop_first_and_dependencies_change_before_their_dependants() {
        let apps = [("/db", json!([])), ("/store", json!(["/db"])), ("/front", json!(["/store"]))];
        let apps: Apps = apps
            .into_iter()
            .map(|(id, needs)| {
                let app = serde_json::from_value(json!({ "id": id, "dependencies": needs }));
                (id.to_owned(), Arc::new(AppSpec::new(app.expect("an app"))))
            })
            .collect();
        let changed =
            [("/front", "ScaleApplication"), ("/db", "RestartApplication"), ("/store", "ScaleApplication")];
        let changed = changed.into_iter().map(|(id, kind)| (id.to_owned(), kind)).collect();
        let steps = plan(&apps, &Groups::new(), &changed, &["/old".to_owned()]);
        let shown: Vec<Vec<(&str, &str)>> = steps
            .iter()
            .map(|step| step.iter().map(|one| (one.kind.as_str(), one.app_id.as_str())).collect())
            .collect();
        assert_eq!(
            shown,
            [
                [("StopApplication", "/old")],
                [("RestartApplication", "/db")],
                [("ScaleApplication", "/store")],
                [("ScaleApplication", "/front")]
            ]
        );
    }
}
