//! The state of services, their instances and their deployments, as the cluster reports it in Marathon's JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mesita_api::kept_container::KEPT_CONTAINER;
pub use mesita_api::marathon::EndedInstance;
use mesita_api::marathon::ServiceFacts;
use mesita_api::replicas::{REPLICA, Replica, Role};
use mesita_api::task_exit::was_stopped_in_engine;
use mesita_api::task_labels::{HOST_IP, PROJECT, RESTART, SERVICE, host_address};
use mesita_api::tasks::{instance_of, launch_of};
use mesita_base::time::Timestamp;
use mesita_messages::deployments::DeploymentStatus;
use mesita_messages::listed::{ListedApp, readable_part};
use mesita_messages::services::ServiceStatus;
use mesita_messages::tasks::{CheckResult, Task, TaskFailure};
use serde_json::Value;

use crate::cluster::target::url_host;

/// The state of a task whose container cannot be observed.
const UNKNOWN_STATE: &str = "TASK_UNKNOWN";

/// A service, with the number of its instances in each state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Its absolute ID, such as `/shop/web`.
    pub id: String,
    /// The compose project that it belongs to.
    pub project: Option<String>,
    /// Its name in the compose file, or else its ID.
    pub name: String,
    /// Set if it is one replica of a service.
    pub replica: Option<Box<Replica>>,
    /// Number of instances that it should have.
    pub instances: u64,
    /// Number of instances that run.
    pub running: u64,
    /// Number of instances that are starting.
    pub staged: u64,
    /// Number of instances that pass their health checks.
    pub healthy: u64,
    /// Number of instances that fail a health check.
    pub unhealthy: u64,
    /// Whether it has health checks.
    pub has_checks: bool,
    /// Whether its tasks run in containers of the engine.
    needs_engine: bool,
    /// Whether it is a scheduled job.
    pub is_job: bool,
    /// Whether a deployment is changing it.
    pub deploying: bool,
    /// Its service ports.
    pub ports: Vec<u32>,
    /// The version of its definition.
    pub version: String,
    /// Number of tasks that still run an earlier configuration. 0 if the reply of the cluster contained no tasks.
    outdated: u64,
    /// When the configuration last changed. A change of the number of instances does not count.
    pub configured_at: Option<Timestamp>,
    /// The task that failed last, if it ran the present configuration and the reply of the cluster contained it.
    last_failure: Option<TaskFailure>,
    /// Whether its tasks can end without a restart.
    pub(crate) may_end: bool,
    /// The tasks that ended and are not started again.
    pub ended: Vec<EndedInstance>,
    /// Whether its instances have persistent volumes, and so keep their IDs when a user changes the service.
    pub has_persistent_volumes: bool,
    /// The launches of such instances that do not count as restarts, by instance ID.
    pub(crate) earlier_launches: BTreeMap<String, u64>,
}

impl Service {
    fn facts(&self) -> ServiceFacts {
        let ended = |succeeded| self.ended.iter().filter(|task| task.succeeded == succeeded).count() as u64;
        ServiceFacts {
            is_deploying: self.deploying,
            is_job: self.is_job,
            has_checks: self.has_checks,
            instances: self.instances,
            running: self.running,
            healthy: self.healthy,
            unhealthy: self.unhealthy,
            completed: ended(true),
            failed: ended(false),
            stopped: self.ended.iter().filter(|task| was_stopped_in_engine(&task.message)).count() as u64,
            outdated: self.outdated,
        }
    }

    /// Whether all instances run, healthy if the service has health checks, and no deployment is in progress.
    pub fn is_settled(&self) -> bool {
        self.facts().is_settled()
    }

    /// Whether all instances run the present configuration, healthy if the service has health checks. The deployment may
    /// still work on other services.
    pub fn is_up_to_date(&self) -> bool {
        self.outdated == 0 && self.has_all_instances()
    }

    /// Whether an instance runs an earlier configuration.
    pub fn has_outdated_instances(&self) -> bool {
        self.outdated > 0
    }

    /// Whether all instances run, healthy if the service has health checks, or have completed their work.
    pub fn has_all_instances(&self) -> bool {
        self.facts().has_all_instances()
    }

    /// Whether all instances have completed their work.
    pub fn has_completed(&self) -> bool {
        self.instances > 0 && self.facts().completed == self.instances
    }

    /// Whether instances of an earlier configuration run, and no deployment replaces them: the new ones have failed.
    pub fn is_outdated(&self) -> bool {
        !self.deploying && self.outdated > 0
    }

    /// Its name for people in the folder of a compose project: short if it belongs to that project, else its ID.
    pub fn short_name(&self, project: Option<&str>) -> &str {
        if self.is_in(project) { &self.name } else { &self.id }
    }

    /// Whether it belongs to this compose project.
    pub fn is_in(&self, project: Option<&str>) -> bool {
        project.is_some() && self.project.as_deref() == project
    }

    /// The ID that a replica shares with the others of its service: `/shop/db` for `/shop/db-2`.
    pub fn replica_set_id(&self) -> Option<&str> {
        self.replica.as_ref().and_then(|_| mesita_definitions::ids::replica_set(&self.id))
    }

    /// The status of the service, for decisions.
    pub fn state(&self) -> ServiceStatus {
        ServiceStatus::of(&self.facts())
    }

    /// The same in one word, for output.
    pub fn status(&self) -> &'static str {
        self.facts().status()
    }

    /// How often the instances of the service were started again. An instance that waits for its next start counts,
    /// too, if it is the one that failed last.
    pub fn restarts(&self, instances: &[Instance]) -> u64 {
        // A pod has several tasks for each instance.
        let tasks = instances.iter().map(|one| one.task_id.as_str());
        let by_instance: BTreeMap<&str, u64> =
            tasks.map(|task_id| (instance_of(task_id), self.restarts_of(task_id))).collect();
        let is_waiting = |failed: &&TaskFailure| {
            let is_back = by_instance.contains_key(instance_of(&failed.task_id));
            !is_back && (by_instance.len() as u64) < self.instances
        };
        let waiting = self.last_failure.as_ref().filter(is_waiting);
        by_instance.values().sum::<u64>() + waiting.map_or(0, |failed| self.restarts_of(&failed.task_id))
    }

    /// Marks the running instances on these agents as unknown, because nothing there can observe their containers.
    pub fn mark_unobserved(&mut self, instances: &mut [Instance], agent_ids: &[&str]) {
        let is_unobserved =
            |one: &&mut Instance| one.is_running() && agent_ids.contains(&one.agent_id.as_str());
        for instance in instances.iter_mut().filter(is_unobserved).filter(|_| self.needs_engine) {
            self.running = self.running.saturating_sub(1);
            self.healthy = self.healthy.saturating_sub(u64::from(instance.health == Health::Healthy));
            UNKNOWN_STATE.clone_into(&mut instance.state);
            if instance.health != Health::Unchecked {
                instance.health = Health::Unknown;
            }
        }
    }

    /// Why the last task of the present configuration failed.
    pub fn failure_message(&self) -> Option<&str> {
        Some(self.last_failure.as_ref()?.message.as_str()).filter(|message| !message.is_empty())
    }

    /// How often the instance with this task was started again. Launches after a change by a user are no restarts.
    pub fn restarts_of(&self, task_id: &str) -> u64 {
        let (instance, launches) = launch_of(task_id);
        let earlier = self.earlier_launches.get(instance).copied().unwrap_or(0);
        launches.saturating_sub(earlier).saturating_sub(1)
    }

    /// Reads a service from an app in Marathon's JSON.
    pub fn from_json(app: &Value) -> Self {
        Self::new(&readable_part(app))
    }

    fn new(app: &ListedApp) -> Self {
        let ports = app.port_definitions.iter().map(|port| port.port);
        let configured_at = app.version_info.last_config_change_at;
        let mut volumes = app.container.iter().flat_map(|container| &container.volumes);
        Self {
            id: app.id.clone(),
            project: app.label(PROJECT).map(str::to_owned),
            name: app.label(SERVICE).unwrap_or(&app.id).to_owned(),
            replica: app.label(REPLICA).and_then(Replica::parse).map(Box::new),
            needs_engine: app.container.as_ref().is_some_and(|container| container.docker.is_some()),
            is_job: app.labels.contains_key(mesita_api::jobs::SCHEDULE),
            // A user may stop a kept container whatever its restart policy is.
            may_end: app.label(KEPT_CONTAINER).is_some()
                || app.label(RESTART).is_some_and(|policy| !["always", "unless-stopped"].contains(&policy)),
            ended: Vec::new(),
            has_persistent_volumes: volumes.any(|volume| volume.persistent.is_some()),
            earlier_launches: BTreeMap::new(),
            instances: app.instances,
            running: app.tasks_running,
            staged: app.tasks_staged,
            healthy: app.tasks_healthy,
            unhealthy: app.tasks_unhealthy,
            has_checks: !app.health_checks.is_empty(),
            deploying: !app.deployments.is_empty(),
            ports: ports.chain(app.mappings().map(|port| port.service_port)).collect(),
            version: app.version.clone(),
            outdated: app.tasks.iter().filter(|task| task.version < configured_at).count() as u64,
            configured_at: configured_at.map(|time| time.0),
            last_failure: app.last_task_failure.clone().filter(|one| one.version >= configured_at),
        }
    }
}

/// A running deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    /// Its ID.
    pub id: String,
    /// IDs of all services that the deployment changes.
    pub services: Vec<String>,
    /// IDs of the services that its present step changes.
    pub current: Vec<String>,
}

impl Deployment {
    /// Reads a deployment from Marathon's JSON.
    pub fn from_json(deployment: &Value) -> Self {
        let DeploymentStatus { id, affected_apps, affected_pods, current_actions, .. } =
            readable_part(deployment);
        let current = current_actions.into_iter().filter_map(|action| action.pod.or(action.app));
        Self { id, services: [affected_apps, affected_pods].concat(), current: current.collect() }
    }
}

/// The health of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// The instance passes all its health checks.
    Healthy,
    /// The instance fails a health check.
    Unhealthy,
    /// The instance has health checks, but no result yet.
    Unknown,
    /// The instance has no health checks.
    Unchecked,
}

impl Health {
    /// The word for a table.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "unknown",
            Self::Unchecked => "-",
        }
    }
}

/// A task of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The ID of the task.
    pub task_id: String,
    /// The ID of its service.
    pub service: String,
    /// Its state in Mesos, such as `TASK_RUNNING`.
    pub state: String,
    /// The result of its health checks.
    pub health: Health,
    /// What it says of itself, if it is a replica that runs.
    pub role: Option<Role>,
    /// The name of its machine.
    pub host: String,
    /// The agent of that machine.
    pub agent_id: String,
    /// Its ports on that machine.
    pub ports: Vec<u64>,
    /// For each port, whether it is for UDP, and the only address at which it is open. That is the same on every machine.
    bindings: Vec<(bool, Option<IpAddr>)>,
    /// When it was launched (RFC 3339).
    pub staged_at: Option<String>,
    /// When it began to run (RFC 3339).
    pub started_at: Option<String>,
}

impl Instance {
    /// Whether its state is `TASK_RUNNING`.
    pub fn is_running(&self) -> bool {
        self.state == "TASK_RUNNING"
    }

    /// Whether nothing can tell if its container still runs.
    pub fn is_unobserved(&self) -> bool {
        self.state == UNKNOWN_STATE
    }

    /// The task state in lower case, without `TASK_`.
    pub fn state_name(&self) -> &str {
        match self.state.as_str() {
            "TASK_STAGING" => "staging",
            "TASK_STARTING" => "starting",
            "TASK_RUNNING" => "running",
            "TASK_KILLING" => "killing",
            "TASK_UNREACHABLE" => "unreachable",
            UNKNOWN_STATE => "unknown",
            other => other,
        }
    }

    /// `host:port` for each port on the host, followed by `/udp` for UDP ports. A port that is open only at a certain
    /// address has this one.
    pub fn addresses(&self) -> Vec<String> {
        let address = |(index, port): (usize, &u64)| {
            let (is_udp, bound_to) = self.bindings.get(index).copied().unwrap_or_default();
            let host = bound_to.map_or_else(|| self.host.clone(), |address| address.to_string());
            format!("{}:{port}{}", url_host(&host), if is_udp { "/udp" } else { "" })
        };
        self.ports.iter().enumerate().map(address).collect()
    }

    /// The time at which the task started, or was launched if it has not started yet.
    pub fn since(&self) -> &str {
        self.started_at.as_deref().or(self.staged_at.as_deref()).unwrap_or("-")
    }

    /// Reads a service and its instances from an app in Marathon's JSON, which must include the tasks.
    pub fn of_app(app: &Value) -> (Service, Vec<Self>) {
        let app: ListedApp = readable_part(app);
        let service = Service::new(&app);
        // Tasks do not list ports that are not mapped to the host.
        let mapped = app.mappings().filter(|port| port.host_port.is_some());
        let ports = app.port_definitions.iter().map(|port| (&port.protocol, &port.labels));
        let ports = ports.chain(mapped.map(|port| (&port.protocol, &port.labels)));
        let bindings = Vec::from_iter(ports.map(|(protocol, labels)| {
            let address = labels.get(HOST_IP).and_then(|text| host_address(text).ok());
            (protocol == "udp", address.filter(|address| !address.is_unspecified()))
        }));
        let instances = app.tasks.into_iter().map(|task| Self::new(task, &service, &bindings)).collect();
        (service, instances)
    }

    fn new(task: Task, service: &Service, bindings: &[(bool, Option<IpAddr>)]) -> Self {
        let health = match task.health_check_results.as_deref() {
            Some([]) if service.has_checks => Health::Unknown,
            None | Some([]) => Health::Unchecked,
            Some(results) if results.iter().all(|result| result.alive) => Health::Healthy,
            Some(_) => Health::Unhealthy,
        };
        let is_running_replica = service.replica.is_some() && task.state == "TASK_RUNNING";
        let role = match task.check_result {
            Some(CheckResult::Command { exit_code }) if is_running_replica => Role::of(Some(exit_code), None),
            Some(CheckResult::Http { status_code }) if is_running_replica => {
                Role::of(None, Some(status_code))
            }
            _ => None,
        };
        Self {
            task_id: task.id,
            service: task.app_id,
            state: task.state,
            health,
            role,
            host: task.host,
            agent_id: task.slave_id,
            ports: task.ports,
            bindings: bindings.to_vec(),
            staged_at: task.staged_at,
            started_at: task.started_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_settles_when_every_instance_is_healthy() {
        let app = json!({ "id": "/a", "instances": 2, "tasksRunning": 2, "tasksHealthy": 1, "healthChecks": [{}], "deployments": [] });
        let service = Service::from_json(&app);
        assert_eq!((service.is_settled(), service.status()), (false, "waiting"));
        let service = Service { healthy: 2, ..service };
        assert_eq!((service.is_settled(), service.status()), (true, "running"));
        let service = Service { deploying: true, ..service };
        assert!(!service.is_settled() && service.is_up_to_date());
        let service = Service { outdated: 1, ..service };
        assert!(!service.is_up_to_date() && !service.is_outdated(), "the deployment replaces it");
        assert_eq!(Service { deploying: false, ..service }.status(), "outdated");
    }

    #[test]
    fn restarts_are_those_of_the_present_configuration() {
        let app = |tasks: &[&str], failed: &str, version: &str| {
            let tasks: Vec<Value> = tasks.iter().map(|id| json!({ "id": id })).collect();
            let app = json!({
                "id": "/a", "instances": 2, "tasks": tasks,
                "versionInfo": { "lastConfigChangeAt": "2026-01-02T00:00:00.000Z" },
                "lastTaskFailure": { "taskId": failed, "version": version },
            });
            let (service, instances) = Instance::of_app(&app);
            service.restarts(&instances)
        };
        let (old, new) = ("2026-01-01T00:00:00.000Z", "2026-01-02T00:00:00.000Z");
        assert_eq!(app(&["a.instance-1._app.3", "a.instance-2._app.1"], "a.instance-1._app.2", new), 2);
        assert_eq!(
            app(&["a.instance-2._app.1"], "a.instance-1._app.5", new),
            4,
            "it waits for its next start"
        );
        assert_eq!(app(&["a.instance-2._app.1"], "a.instance-1._app.5", old), 0);
        assert_eq!(app(&["a.marathon-1"], "", new), 0);
    }

    #[test]
    fn upgrades_of_instances_with_persistent_volumes_are_no_restarts() {
        let volume = json!({ "containerPath": "data", "persistent": { "size": 1 } });
        let app = json!({
            "id": "/db", "instances": 1, "container": { "volumes": [volume] },
            "tasks": [{ "id": "db.instance-1._app.4" }],
        });
        let (mut service, instances) = Instance::of_app(&app);
        assert!(service.has_persistent_volumes);
        service.earlier_launches = [("db.instance-1".to_owned(), 2)].into();
        assert_eq!(service.restarts(&instances), 1, "two launches, an upgrade, and a restart");
        assert_eq!(service.restarts_of(&instances[0].task_id), 1);
    }

    #[test]
    fn an_instance_is_unhealthy_when_one_check_fails() {
        let task = json!({ "id": "t", "ports": [1, 2], "host": "h", "healthCheckResults": [{ "alive": true }, { "alive": false }] });
        let checked =
            |task: &Value| Instance::of_app(&json!({ "healthChecks": [{}], "tasks": [task] })).1.remove(0);
        let instance = checked(&task);
        assert_eq!(instance.health, Health::Unhealthy);
        assert_eq!(instance.addresses(), ["h:1", "h:2"]);
        let mappings =
            json!([{ "containerPort": 7 }, { "hostPort": 0, "protocol": "udp" }, { "hostPort": 0 }]);
        let app = json!({ "id": "/a", "container": { "portMappings": mappings }, "tasks": [task] });
        assert_eq!(Instance::of_app(&app).1[0].addresses(), ["h:1/udp", "h:2"]);
        let bound = |address: &str| json!({ "hostPort": 0, "labels": { "mesita/host-ip": address } });
        let mappings = json!([bound("127.0.0.1"), bound("0.0.0.0")]);
        let app = json!({ "id": "/a", "container": { "portMappings": mappings }, "tasks": [task] });
        assert_eq!(Instance::of_app(&app).1[0].addresses(), ["127.0.0.1:1", "h:2"]);
        let without_result = checked(&json!({ "healthCheckResults": [] }));
        assert_eq!(without_result.health, Health::Unknown);
        assert_eq!(checked(&json!({})).health, Health::Unchecked, "a container of a pod");
    }

    #[test]
    fn an_app_of_marathon_has_nulls_and_unknown_members() {
        let task = json!({ "id": "a.1", "host": "h", "ports": [31], "startedAt": null, "ipAddresses": [] });
        let volume = json!({ "containerPath": "d", "persistent": { "size": 1, "constraints": null } });
        let (service, instances) = Instance::of_app(&json!({
            "id": "/a", "cmd": null, "labels": null, "instances": 1, "tasksRunning": 1, "storeUrls": [],
            "container": { "type": "MESOS", "docker": null, "volumes": [volume] }, "healthChecks": null,
            "portDefinitions": [{ "port": 10_000, "protocol": "udp", "labels": null }], "tasks": [task],
        }));
        assert_eq!((service.status(), service.has_persistent_volumes), ("running", true));
        assert_eq!(service.ports, [10_000]);
        assert_eq!(instances[0].addresses(), ["h:31/udp"]);
    }

    #[test]
    fn a_damaged_app_keeps_what_can_be_read() {
        let (service, instances) = Instance::of_app(&json!({
            "id": "/shop/a", "labels": { "size": 3, PROJECT: "shop" }, "instances": -1, "tasksRunning": 2,
            "container": { "docker": {}, "volumes": [[], 7] }, "secrets": [],
            "tasks": [null, { "id": "t", "version": "yesterday", "ports": ["http", 80] }],
        }));
        assert_eq!((service.project.as_deref(), service.instances, service.running), (Some("shop"), 0, 2));
        assert_eq!((instances.len(), &instances[0].ports[..]), (1, &[80][..]));
        for malformed in [json!(null), json!("text"), json!([1, 2])] {
            assert_eq!(Service::from_json(&malformed), Service::from_json(&json!({})));
        }
    }
}
