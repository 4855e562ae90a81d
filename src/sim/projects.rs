//! A client applies, stops, starts, restarts and deletes a compose project. It sends each request once, and never looks
//! again: the cluster must carry through whatever it has recorded.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::App;
use mesita_api::projects::{Apply, Goal, ProjectChange, Removal, Selection, ServiceDefinition, Verdict};
use mesita_base::id::TaskId;
use mesita_definitions::{AppSpec, Command, Operation, ReleaseOrder, State, shown_release};
use mesita_registry::core::Change;
use serde_json::json;

/// The name of the project.
pub(super) const PROJECT: &str = "shop";

/// The services, each with what it depends on.
const SERVICES: [(&str, &str); 3] = [("db", ""), ("web", "db=started:restart"), ("worker", "db=healthy")];

/// The request that these random bits stand for.
pub(super) fn drawn_change(draw: u64) -> ProjectChange {
    match draw % 8 {
        0 => ProjectChange::Stop(Selection::default()),
        1 => ProjectChange::Start(Selection::default()),
        2 => ProjectChange::Restart(Selection::default()),
        3 => ProjectChange::Delete(Removal::default()),
        _ => {
            let services =
                (1..).zip(SERVICES).map(|(index, service)| definition(service, draw >> (8 * index)));
            let (stops_first, goal) =
                (draw % 8 > 5, if draw % 8 == 4 { Goal::Healthy } else { Goal::Started });
            ProjectChange::Apply(Apply {
                services: services.collect(),
                goal,
                stops_first,
                ..Apply::default()
            })
        }
    }
}

fn definition((name, needs): (&str, &str), draw: u64) -> ServiceDefinition {
    let app = json!({
        "id": format!("/{PROJECT}/{name}"), "cmd": "long", "cpus": 0.01, "mem": 4, "instances": 1 + draw % 3,
        "maxLaunchDelaySeconds": 5,
        "labels": { "mesita/project": PROJECT, "mesita/service": name, "mesita/depends-on": needs },
    });
    let app: App = serde_json::from_value(app).expect("an app");
    ServiceDefinition {
        app: json!(app),
        inputs: ((draw >> 4) % 2).to_string(),
        ..ServiceDefinition::default()
    }
}

/// Whether a command is about the project. The rules for upgrades of other apps do not hold for its services.
pub(super) fn is_concerned(change: &Change) -> bool {
    match change {
        Change::Service(Command::Put(plan)) => plan.release.is_some(),
        Change::Service(Command::RecordInstance(instance)) => instance.number.is_some(),
        _ => false,
    }
}

/// Checks a cluster at rest: each release has a verdict, and the project is as its last one wanted.
pub(super) fn check(state: &State, running: &BTreeMap<TaskId, usize>) -> Result<(), String> {
    let releases = state.projects().get(PROJECT).map(|record| record.releases.as_slice()).unwrap_or_default();
    if let Some(open) = releases.iter().find(|release| release.verdict.is_none()) {
        return Err(format!("the release {} has no verdict: {}", open.number, open.order));
    }
    let Some(last) = releases.last() else { return Ok(()) };
    if shown_release(last).verdict == Some(Verdict::Superseded) {
        return Err(format!("the last release counts as superseded: {}", last.order));
    }
    let operation = ReleaseOrder::of(last).operation;
    for (name, _) in SERVICES {
        let id = format!("/{PROJECT}/{name}");
        let entry = state.apps().get(&id);
        let wanted = entry
            .and_then(|entry| AppSpec::of_version(&entry.current).ok())
            .map(|app| app.definition.instances);
        let is_as_ordered = match operation {
            Operation::Delete | Operation::Remove => wanted.is_none(),
            Operation::Stop => wanted.is_none_or(|instances| instances == 0),
            Operation::Start | Operation::Restart => wanted != Some(0),
            Operation::Apply => wanted > Some(0),
        };
        let config_ns = entry.map_or(0, |entry| entry.current.last_config_change_ns);
        let instances: Vec<_> = state.instances().values().filter(|instance| instance.app_id == id).collect();
        let current = instances
            .iter()
            .filter(|one| one.version_ns >= config_ns && running.contains_key(&TaskId::new(&one.task_id)));
        let numbers: BTreeSet<u32> = current.filter_map(|instance| instance.number).collect();
        if !is_as_ordered || numbers.len() != instances.len() || numbers.len() != wanted.unwrap_or(0) as usize
        {
            return Err(format!(
                "after {operation:?}, {id} wants {wanted:?} instances, has {}, and runs {numbers:?}",
                instances.len()
            ));
        }
    }
    Ok(())
}
