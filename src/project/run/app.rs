//! A one-off task with the definition of a service.
//!
//! The task is an app of its own ([`task_of`]), so that it reaches the networks and volumes of the other services.
//! [`run`] deploys it, lets the caller follow it, and removes it when the task has ended. If this program is
//! killed, the cluster removes the task of a compose project when its lease runs out.

use std::time::Duration;

use mesita_api::one_off::task_definition;
use mesita_api::task_labels::PROJECT;
use mesita_api::tasks::SPOOL_VARIABLE;
use mesita_api::v1::{self, TaskState};
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::instances;
use mesita_client::services::names::service_of;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Exit, Reporter, Result};
use serde_json::{Value, json};

use super::task::{InputSetup, Placement, SingleTask, TaskOptions};
use crate::one_off::hold_lease;

/// Interval between two questions about the state of the task.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of these questions between two questions why the task does not start.
const POLLS_PER_EXPLANATION: u32 = 10;

/// Makes the definition of the one-off task that the options ask for.
pub fn task_of(service: &Value, options: &TaskOptions) -> Value {
    let mut app = definition(service, rand::random(), options.command.clone(), &options.variables);
    if options.keeps_ports {
        keep_ports(service, &mut app);
    }
    if options.keeps_names {
        keep_parameters(service, &mut app, &["network", "net"]);
    }
    for (key, amount) in [("cpus", options.cpus), ("mem", options.mem)] {
        if let Some(amount) = amount {
            app[key] = amount.into();
        }
    }
    app
}

/// Gives the task the ports that `service` has on the host.
fn keep_ports(service: &Value, app: &mut Value) {
    if let Some(mappings) = service.pointer("/container/portMappings") {
        app["container"]["portMappings"] = mappings.clone();
    }
    keep_parameters(service, app, &["publish", "p"]);
}

/// Gives the task these flags of `docker run` as `service` has them.
fn keep_parameters(service: &Value, app: &mut Value, keys: &[&str]) {
    let is_kept = |one: &Value| keys.iter().any(|key| one["key"] == *key);
    let given = service.pointer("/container/docker/parameters").and_then(Value::as_array);
    if let Some(own) = parameters_of(app) {
        own.retain(|one| !is_kept(one));
        own.extend(given.into_iter().flatten().filter(|one| is_kept(one)).cloned());
    }
}

/// Makes the definition of a one-off task. `command` replaces that of the service, unless it is empty; the entry point of
/// an image stays.
fn definition(service: &Value, number: u32, command: Vec<String>, variables: &[(String, String)]) -> Value {
    let mut app = task_definition(service, &format!("{number:08x}"));
    for (name, value) in variables {
        app["env"][name] = value.clone().into();
    }
    if !command.is_empty() {
        set_command(&mut app, command);
    }
    take_docker_type(&mut app);
    app
}

/// Turns a container of type MESOS with an image into one of type DOCKER, which takes the flags for the input.
fn take_docker_type(app: &mut Value) {
    let container = app.get_mut("container").and_then(Value::as_object_mut);
    let Some(container) = container.filter(|container| container.contains_key("docker")) else { return };
    if container.get("type").is_some_and(|kind| kind == "MESOS") {
        container.insert("type".to_owned(), "DOCKER".into());
        container.remove("linuxInfo");
    }
}

/// Replaces the command of an app, as a shell would start it.
fn set_command(app: &mut Value, words: Vec<String>) {
    if let Some(keys) = app.as_object_mut() {
        keys.remove("cmd");
        keys.insert("args".to_owned(), words.into());
    }
}

/// The flags of `docker run` in an app; `None` if it has none.
fn parameters_of(app: &mut Value) -> Option<&mut Vec<Value>> {
    app.pointer_mut("/container/docker/parameters")?.as_array_mut()
}

/// Runs an app in Marathon's JSON as a one-off task, for as long as `follow` takes. The app needs the label
/// `mesita/restart=no`, and is removed at the end.
///
/// # Errors
/// The cluster refuses the app, or `follow` fails.
pub async fn run(
    mut app: Value,
    input: &InputSetup,
    target: &Target,
    reporter: &dyn Reporter,
    follow: impl AsyncFnOnce(AppTask<'_>) -> Result<Exit>,
) -> Result<Exit> {
    let id = app["id"].as_str().unwrap_or_default().to_owned();
    add_input(&mut app, input);
    app["env"][SPOOL_VARIABLE] = "true".into();
    let services = MarathonClient::new(target)?;
    let project = app["labels"][PROJECT].as_str().map(|name| ProjectClient::new(target, name)).transpose()?;
    services.deploy(&[app], false, reporter).await?;
    let lease = async {
        let Some(project) = &project else { return std::future::pending().await };
        hold_lease(project, id.rsplit('/').next().unwrap_or_default()).await
    };
    let exit = tokio::select! {
        exit = Box::pin(follow(AppTask { services: &services, id: &id })) => exit,
        never = Box::pin(lease) => match never {},
    };
    match services.remove(&id).await {
        // An interrupt has removed it already.
        Err(error) if error.exit != Exit::NotFound => exit.and(Err(error)),
        _ => exit,
    }
}

/// Whether an app runs in a container, and not as a plain process.
pub fn has_image(app: &Value) -> bool {
    app.pointer("/container/docker").is_some()
}

/// Lets only the agents with this host name run an app.
pub fn pin_to_host(app: &mut Value, hostname: &str) {
    let constraint = json!(["hostname", "CLUSTER", hostname]);
    match app.get_mut("constraints").and_then(Value::as_array_mut) {
        Some(constraints) => constraints.push(constraint),
        None => app["constraints"] = json!([constraint]),
    }
}

/// Changes the definition so that the task gets an input.
fn add_input(app: &mut Value, input: &InputSetup) {
    let parameters = input.docker_parameters.iter();
    let parameters: Vec<Value> =
        parameters.map(|(key, value)| json!({ "key": key, "value": value })).collect();
    if !parameters.is_empty() {
        match parameters_of(app) {
            Some(own) => own.extend(parameters),
            None => app["container"]["docker"]["parameters"] = parameters.into(),
        }
    }
    if !input.helper.is_empty() {
        let word = |text: &Value| text.as_str().unwrap_or_default().to_owned();
        let words = match app["args"].as_array() {
            Some(words) if !words.is_empty() => words.iter().map(word).collect(),
            _ => vec!["/bin/sh".to_owned(), "-c".to_owned(), word(&app["cmd"])],
        };
        set_command(app, [input.helper.clone(), words].concat());
    }
}

/// A task that was deployed as an app of its own.
pub struct AppTask<'a> {
    services: &'a MarathonClient,
    id: &'a str,
}

impl AppTask<'_> {
    /// Waits until the cluster has found an agent for the task.
    async fn placed(&self) -> Result<v1::Task> {
        for poll in 1_u32.. {
            let found = instances::all_tasks(self.services.target()).await?;
            let mut all = found.tasks.into_iter().chain(found.completed_tasks);
            if let Some(task) = all.find(|task| service_of(&task.task_id.value) == self.id) {
                return Ok(task);
            }
            if poll.is_multiple_of(POLLS_PER_EXPLANATION) {
                let explained = self.services.explanation(self.id).await?;
                if let Some(reason) = explained.blocked {
                    let error = ClientError::new(format!("the task cannot start: {reason}"));
                    return Err(ClientError { hint: explained.remedy, ..error });
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(ClientError::new("the task did not start"))
    }

    async fn not_placed(&self, timeout: Duration) -> ClientError {
        let message = format!("the task did not start within {} s", timeout.as_secs());
        // If this request fails, the message simply has no reason.
        let explained = self.services.explanation(self.id).await.unwrap_or_default();
        let message =
            explained.reasons.iter().fold(message, |message, reason| format!("{message}\n  {reason}"));
        ClientError::with(Exit::CannotBePlaced, message).hint("--timeout waits longer")
    }
}

impl SingleTask for AppTask<'_> {
    async fn place(&mut self, timeout: Duration) -> Result<Placement> {
        let Ok(placed) = tokio::time::timeout(timeout, self.placed()).await else {
            return Err(self.not_placed(timeout).await);
        };
        placed.map(|task| Placement {
            framework_id: task.framework_id.value,
            task_id: task.task_id.value,
            agent_id: task.agent_id.value,
            container: task.container.map(Box::new),
        })
    }

    /// Waits a moment, and returns the newest status of the task.
    async fn next_status(&mut self, placement: &Placement) -> Result<v1::TaskStatus> {
        tokio::time::sleep(POLL_INTERVAL).await;
        let found = instances::all_tasks(self.services.target()).await?;
        let mut all = found.tasks.into_iter().chain(found.completed_tasks).chain(found.unreachable_tasks);
        let task = all.find(|task| task.task_id.value == placement.task_id);
        let task = task.ok_or_else(|| ClientError::new("the master does not know the task any more"))?;
        // A task without a status was just sent to its agent.
        let staging = v1::TaskStatus { state: TaskState::TaskStaging.into(), ..Default::default() };
        Ok(task.statuses.last().cloned().unwrap_or(staging))
    }

    async fn kill(&mut self) -> Result<()> {
        self.services.remove(self.id).await.map(drop)
    }

    /// [`run`] removes the app, however the task ends.
    async fn release(self) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service() -> Value {
        json!({
            "id": "/notes/web", "cmd": "serve", "instances": 3, "tasksRunning": 3, "env": { "A": "1" },
            "labels": {
                "mesita/restart": "always", "mesita/project": "notes", "mesita/depends-on": "vpn=started:restart",
            },
            "healthChecks": [{}],
            "container": {
                "type": "DOCKER",
                "docker": { "image": "web", "parameters": [
                    { "key": "network", "value": "name=notes_default,alias=web" },
                    { "key": "publish", "value": "80:80" },
                ] },
                "portMappings": [{ "containerPort": 80, "hostPort": 8000, "servicePort": 10_000 }],
            },
        })
    }

    #[test]
    fn a_one_off_task_shares_everything_that_two_containers_can_share() {
        let variables = [("B".to_owned(), "2".to_owned())];
        let app = definition(&service(), 0xab, vec!["ls".to_owned()], &variables);
        assert_eq!(
            app,
            json!({
                "id": "/notes/web-run-000000ab", "instances": 1, "env": { "A": "1", "B": "2" },
                "labels": {
                    "mesita/restart": "no", "mesita/project": "notes", "mesita/depends-on": "vpn=started",
                    "mesita/one-off": "true",
                },
                "container": {
                    "type": "DOCKER",
                    "docker": { "image": "web", "parameters": [
                        { "key": "network", "value": "name=notes_default" },
                    ] },
                    "portMappings": [{ "containerPort": 80 }],
                },
                "args": ["ls"],
            })
        );
        let mesos = json!({ "type": "MESOS", "docker": { "image": "web" }, "linuxInfo": {} });
        let boxed = definition(&json!({ "id": "/a", "container": mesos }), 1, Vec::new(), &[]);
        assert_eq!(boxed["container"], json!({ "type": "DOCKER", "docker": { "image": "web" } }));
        let plain = definition(&json!({ "id": "/a", "cmd": "b" }), 1, Vec::new(), &[]);
        assert!(plain["cmd"] == "b" && plain.get("container").is_none());
    }

    #[test]
    fn a_one_off_task_gets_new_volumes_where_the_file_names_none() {
        let own = "type=volume,source=n_db_1a,target=/data,volume-label=mesita/service=db";
        let named = "type=volume,source=n_data,target=/data";
        let shared = |value: &str| {
            let docker = json!({ "parameters": [{ "key": "mount", "value": value }] });
            let task =
                definition(&json!({ "id": "/a", "container": { "docker": docker } }), 1, Vec::new(), &[]);
            task["container"]["docker"]["parameters"][0]["value"].clone()
        };
        assert_eq!(shared(own), "type=volume,target=/data,volume-label=mesita/service=db");
        assert_eq!(shared(named), named);
    }

    #[test]
    fn the_input_is_part_of_the_definition() {
        let with_input = |mut app: Value, docker_parameters, helper| {
            add_input(&mut app, &InputSetup { docker_parameters, helper });
            app
        };
        let container = with_input(service(), vec![("tty", "true")], Vec::new());
        let parameters = container["container"]["docker"]["parameters"].as_array().expect("a list");
        assert!(
            parameters.contains(&json!({ "key": "tty", "value": "true" })) && container["cmd"] == "serve"
        );
        let process =
            with_input(json!({ "id": "/a", "cmd": "cat | wc" }), Vec::new(), vec!["launcher".to_owned()]);
        let words = process["args"].as_array().expect("a list");
        assert!(
            process.get("cmd").is_none()
                && words.ends_with(&["/bin/sh".into(), "-c".into(), "cat | wc".into()])
        );
    }
}
