//! Builds the JSON documents of `/v2`.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::{Embed, MarathonError, TaskAddress};
use mesita_api::tasks::is_terminal;
use mesita_api::v1::CheckStatusInfo;
use mesita_definitions::{
    Action, AppEntry, AppVersion, Deployment, FIRST_START, Failure, Field, Instance, State,
};
use serde_json::{Value, json};

use super::answer::RequestContext;
use super::stats;
pub(super) use crate::core::stamp;
use crate::core::{
    ContainerTask, EndedInstance, HealthResult, ReadinessResult, Services, TaskView, describe,
};

pub(super) fn exists(id: &str) -> MarathonError {
    MarathonError::Exists(format!("An app with id [{id}] already exists."))
}

/// Returns a stored definition. Of one that cannot be read, only the id is left.
fn stored(version: &AppVersion) -> Value {
    let read = serde_json::from_slice(&version.definition).ok().filter(Value::is_object);
    read.unwrap_or_else(|| json!({ "id": version.id }))
}

/// Returns the JSON of a stored pod definition.
pub(super) fn pod(version: &AppVersion) -> Value {
    let mut pod = stored(version);
    pod["version"] = json!(stamp(version.version_ns));
    pod
}

/// Returns the times of all versions of an app or a pod, the newest first.
pub(super) fn versions(entry: &AppEntry) -> Value {
    entry.versions().map(|version| stamp(version.version_ns)).collect()
}

/// Returns what a pod has in common with apps, in the form of an app.
fn pod_as_app(pod: &Value) -> Value {
    let containers = pod["containers"].as_array().into_iter().flatten();
    let health_checks: Vec<&Value> =
        containers.filter_map(|container| container.get("healthCheck")).collect();
    json!({
        "id": pod["id"],
        "labels": pod.get("labels").cloned().unwrap_or_else(|| json!({})),
        "secrets": pod.get("secrets").cloned().unwrap_or_else(|| json!({})),
        "instances": pod["scaling"]["instances"],
        "healthChecks": health_checks,
    })
}

/// Returns the JSON of a stored app definition.
pub(super) fn definition(version: &AppVersion) -> Value {
    let mut app = stored(version);
    if version.is_pod() {
        app = pod_as_app(&app);
    }
    if let Some(object) = app.as_object_mut() {
        object.shift_remove("generatedPorts");
        object.insert("version".to_owned(), json!(stamp(version.version_ns)));
        let info = json!({
            "lastScalingAt": stamp(version.last_scaling_ns),
            "lastConfigChangeAt": stamp(version.last_config_change_ns),
        });
        object.insert("versionInfo".to_owned(), info);
    }
    app
}

/// Returns the JSON of a new app, which has no tasks yet.
pub(super) fn created(mut app: Value, deployment: &str) -> Value {
    if let Some(object) = app.as_object_mut() {
        for key in ["tasksStaged", "tasksRunning", "tasksHealthy", "tasksUnhealthy"] {
            object.insert(key.to_owned(), json!(0));
        }
        object.insert("deployments".to_owned(), json!([{ "id": deployment }]));
        object.insert("tasks".to_owned(), json!([]));
    }
    app
}

/// The ids of the deployments that work on each app.
pub(super) type Locks<'a> = BTreeMap<&'a str, Vec<&'a str>>;

pub(super) fn locks(state: &State) -> Locks<'_> {
    let mut locks = Locks::new();
    for deployment in state.deployments().values() {
        for app in deployment.affected() {
            locks.entry(app).or_default().push(&deployment.id);
        }
    }
    locks
}

pub(super) fn app(
    id: &str,
    entry: &AppEntry,
    context: RequestContext<'_>,
    locks: &Locks<'_>,
    embed: Embed,
) -> Value {
    let mut app = definition(&entry.current);
    let Some(object) = app.as_object_mut() else { return app };
    let counts = context.core.counts(id);
    if context.core.damage(id).is_some() {
        // The wanted number of instances is unknown, and the framework keeps those that run.
        object.insert("instances".to_owned(), json!(counts.staged + counts.running));
    }
    if let Some(placed) = context.core.app(id).filter(|app| app.is_global || app.deploy.autoscale.is_some()) {
        object.insert("instances".to_owned(), json!(placed.definition.instances));
    }
    if embed.counts {
        for (key, count) in [
            ("tasksStaged", counts.staged),
            ("tasksRunning", counts.running),
            ("tasksHealthy", counts.healthy),
            ("tasksUnhealthy", counts.unhealthy),
        ] {
            object.insert(key.to_owned(), json!(count));
        }
    }
    if embed.deployments {
        let deployments = locks.get(id).into_iter().flatten();
        let deployments: Vec<Value> = deployments.map(|id| json!({ "id": id })).collect();
        object.insert("deployments".to_owned(), json!(deployments));
    }
    if let Some(failure) = entry.last_failure.as_ref().filter(|_| embed.last_failure) {
        object.insert("lastTaskFailure".to_owned(), last_failure(id, failure));
    }
    if embed.readiness {
        object.insert("readinessCheckResults".to_owned(), readiness(context.core, id));
    }
    if embed.tasks || embed.stats {
        let tasks = context.core.tasks(Some(id));
        if embed.stats {
            let stats = stats::stats(&tasks, &entry.current, context.now.wall);
            object.insert("taskStats".to_owned(), stats);
        }
        if embed.tasks {
            object.insert("tasks".to_owned(), self::tasks(&tasks));
        }
    }
    app
}

/// Returns the JSON of the last failure of an app's tasks.
pub(super) fn last_failure(id: &str, failure: &Failure) -> Value {
    let mut shown = json!({
        "appId": id, "host": failure.host, "message": failure.message, "state": failure.state,
        "taskId": failure.task_id, "timestamp": stamp(failure.time_ns),
        "version": stamp(failure.version_ns),
    });
    if let Some(agent) = &failure.agent_id {
        shown["slaveId"] = json!(agent);
    }
    shown
}

/// Returns the JSON of tasks. A pod has one for each container that has not ended.
pub(super) fn tasks(tasks: &[TaskView<'_>]) -> Value {
    let shown = tasks.iter().flat_map(|instance| {
        let containers = instance.containers().iter().enumerate();
        let live = containers.filter(|(_, container)| !is_terminal(container.state));
        let of_pod = live.map(move |(index, container)| container_task(instance, index, container));
        of_pod.chain(instance.containers().is_empty().then(|| task(instance)))
    });
    shown.collect()
}

/// Returns the JSON of the task of a pod's container.
fn container_task(view: &TaskView<'_>, index: usize, container: &ContainerTask) -> Value {
    let instance = view.instance;
    let pod = view.launched_from().and_then(|app| app.pod.as_ref());
    let definition = pod.and_then(|pod| pod.containers.get(index));
    let ports = definition.and_then(|own| instance.ports.get(own.ports.clone())).unwrap_or_default();
    let result = container.is_healthy.map(|alive| HealthResult { alive, ..HealthResult::default() });
    let results = result.iter().map(|result| health_result(result, &instance.instance_id));
    let mut shown = task(view);
    shown["id"] = json!(container.task_id);
    shown["state"] = json!(container.state.as_str_name());
    shown["ports"] = ports.iter().filter(|port| **port > 0).copied().collect();
    shown["healthCheckResults"] = results.collect();
    if definition.is_some_and(|own| own.health_check.is_none())
        && let Some(object) = shown.as_object_mut()
    {
        // Other containers of the pod may have a check, so an empty list would mean that its result is missing.
        object.shift_remove("healthCheckResults");
    }
    shown
}

/// Returns the JSON of a task.
pub(super) fn task(task: &TaskView<'_>) -> Value {
    let instance = task.instance;
    let host_ports: Vec<u32> = instance.ports.iter().copied().filter(|port| *port > 0).collect();
    let addresses = task.addresses().iter().map(|address| TaskAddress::new(address));
    let results = task.health_results().map(|result| health_result(&result, &instance.instance_id));
    let mut shown = json!({
        "id": instance.task_id,
        "appId": instance.app_id,
        "host": instance.host,
        "slaveId": instance.agent_id,
        "state": task.state().as_str_name(),
        "ports": host_ports,
        "servicePorts": task.app.map(|app| app.definition.service_ports()).unwrap_or_default(),
        "ipAddresses": addresses.collect::<Vec<_>>(),
        "stagedAt": stamp(instance.staged_ns),
        "version": stamp(instance.version_ns),
        "healthCheckResults": results.collect::<Vec<_>>(),
        "localVolumes": local_volumes(instance),
        "role": task.app.map_or("*", |app| app.role.as_str()),
    });
    if let Some(started) = task.started() {
        shown["startedAt"] = json!(started.rfc3339_millis());
    }
    if let Some(result) = task.check_result().as_ref().and_then(check_result) {
        shown["checkResult"] = result;
    }
    for (key, field) in [("region", Field::Region), ("zone", Field::Zone)] {
        if let Some(value) = field.value_at(instance) {
            shown[key] = json!(value);
        }
    }
    shown
}

/// Returns the JSON of the persistent volumes of an instance.
pub(super) fn local_volumes(instance: &Instance) -> Value {
    let volumes = instance.local_volumes.iter().flat_map(|local| &local.volumes);
    let shown = volumes.map(|volume| {
        json!({
            "runSpecId": instance.app_id,
            "containerPath": volume.container_path,
            "uuid": volume.uuid(),
            "persistenceId": volume.persistence_id,
        })
    });
    shown.collect()
}

/// Returns the JSON of the result of an app's `check`. `None` before the first result.
fn check_result(found: &CheckStatusInfo) -> Option<Value> {
    let http = found.http.and_then(|http| http.status_code);
    let tcp = found.tcp.and_then(|tcp| tcp.succeeded);
    let command = found.command.and_then(|command| command.exit_code);
    http.map(|code| json!({ "http": { "statusCode": code } }))
        .or_else(|| tcp.map(|succeeded| json!({ "tcp": { "succeeded": succeeded } })))
        .or_else(|| command.map(|code| json!({ "command": { "exitCode": code } })))
}

/// Returns the JSON of the readiness checks of an app.
fn readiness(core: &Services, id: &str) -> Value {
    let shown = |result: ReadinessResult<'_>| {
        let mut shown = json!({ "name": result.name, "taskId": result.task_id, "ready": result.is_ready });
        if let Some(last) = result.last_response {
            shown["lastResponse"] =
                json!({ "status": last.status, "contentType": last.content_type, "body": last.body });
        }
        shown
    };
    core.readiness_results(id).into_iter().map(shown).collect()
}

/// Returns the JSON of a task that ended and is not started again.
pub(super) fn ended(ended: &EndedInstance<'_>) -> mesita_api::marathon::EndedInstance {
    let (instance, end) = (ended.instance, ended.end);
    mesita_api::marathon::EndedInstance {
        task_id: instance.task_id.clone(),
        slave_id: instance.agent_id.clone(),
        host: instance.host.clone(),
        succeeded: end.succeeded,
        exit_code: end.exit_code,
        signal: end.signal,
        message: end.message.clone(),
        status: describe(end),
        ended_at: stamp(end.time_ns),
    }
}

fn health_result(result: &HealthResult<'_>, instance_id: &str) -> Value {
    let mut shown = json!({
        "alive": result.alive, "consecutiveFailures": result.failures, "instanceId": instance_id,
    });
    for (key, time) in [
        ("firstSuccess", result.first_success),
        ("lastSuccess", result.last_success),
        ("lastFailure", result.last_failure),
    ] {
        if let Some(time) = time {
            shown[key] = json!(time.rfc3339_millis());
        }
    }
    if let Some(cause) = result.last_failure_cause {
        shown["lastFailureCause"] = json!(cause);
    }
    shown
}

/// Returns the JSON of an action of a deployment. For pods, Marathon has other names.
fn action(kind: &str, id: &str, is_pod: bool) -> Value {
    if is_pod {
        json!({ "action": kind.replace("Application", "Pod"), "pod": id })
    } else {
        json!({ "action": kind, "app": id })
    }
}

/// Returns the actions of each step. Marathon has an additional step that starts new apps with no instances. Mesita
/// does not need it, but shows it: the second value is its index, if there are new apps.
pub(super) fn steps(
    steps: &[Vec<Action>],
    is_new: impl Fn(&str) -> bool,
    is_pod: impl Fn(&str) -> bool,
) -> (Vec<Vec<Value>>, Option<usize>) {
    let action = |kind: &str, id: &str| action(kind, id, is_pod(id));
    let shown_action = |one: &Action| {
        let kind = if one.kind == FIRST_START { "ScaleApplication" } else { one.kind.as_str() };
        action(kind, &one.app_id)
    };
    let mut shown: Vec<Vec<Value>> =
        steps.iter().map(|step| step.iter().map(shown_action).collect()).collect();
    let first_starts = steps.iter().flatten().filter(|one| one.kind == FIRST_START || is_new(&one.app_id));
    let started: BTreeSet<&str> = first_starts.map(|one| one.app_id.as_str()).collect();
    if started.is_empty() {
        return (shown, None);
    }
    let stops = steps.iter().take_while(|step| step.iter().all(|one| one.kind == "StopApplication"));
    let index = stops.count();
    shown.insert(index, started.into_iter().map(|id| action("StartApplication", id)).collect());
    (shown, Some(index))
}

/// Returns the JSON of a deployment.
pub(super) fn deployment(deployment: &Deployment, state: &State, core: &Services) -> Value {
    let is_pod = |id: &str| {
        let removed = || deployment.removed.iter().find(|entry| entry.current.id == id);
        state.apps().get(id).or_else(removed).is_some_and(|entry| entry.current.is_pod())
    };
    let is_new = |id: &str| state.apps().get(id).is_some_and(|entry| deployment.creates(entry));
    let (steps, start) = steps(&deployment.steps, is_new, is_pod);
    let index = deployment.current + usize::from(start.is_some_and(|start| deployment.current >= start));
    let mut current = steps.get(index).cloned().unwrap_or_default();
    for action in &mut current {
        let results = readiness(core, action["app"].as_str().unwrap_or_default());
        action["readinessCheckResults"] = results;
    }
    let (pods, apps): (Vec<&str>, Vec<&str>) = deployment.affected().into_iter().partition(|id| is_pod(id));
    json!({
        "id": deployment.id,
        "version": deployment.version.rfc3339_millis(),
        "affectedApps": apps,
        "affectedPods": pods,
        "steps": steps.iter().map(|actions| json!({ "actions": actions })).collect::<Vec<_>>(),
        "currentActions": current,
        "currentStep": index + 1,
        "totalSteps": steps.len(),
    })
}
