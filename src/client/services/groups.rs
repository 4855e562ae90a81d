//! The groups and services of a Marathon or of this cluster, as `GET /v2/groups` lists them.

use std::collections::BTreeSet;

use mesita_api::marathon::Detail;
use mesita_api::resources::volume_directory;
use mesita_base::id::Role;
use mesita_definitions::{AppSpec, UnknownKeys, check, check_pod, read, read_pod};
use serde_json::{Value, json};

/// A group with the services that are directly in it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListedGroup {
    /// Absolute path; `/` for the root.
    pub path: String,
    /// Absolute paths of what all services in the group need.
    pub dependencies: Vec<String>,
    /// Whether the name of the group is the default role of the services in it.
    pub enforces_role: bool,
    /// Its own apps and pods, without those of inner groups.
    pub services: Vec<ListedService>,
}

/// An app or a pod.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedService {
    /// Absolute path.
    pub id: String,
    /// Whether it is a pod, and not an app.
    pub is_pod: bool,
    /// The definition in Marathon's JSON, with the tasks of an app if they were requested.
    pub definition: Value,
}

fn list<'a>(object: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object[key].as_array().into_iter().flatten()
}

impl ListedGroup {
    /// Lists a group and all groups in it, the outermost first.
    pub fn all(root: &Value) -> Vec<Self> {
        let service = |definition: &Value, is_pod: bool| {
            let id = definition["id"].as_str()?.to_owned();
            Some(ListedService { id, is_pod, definition: definition.clone() })
        };
        let apps = list(root, "apps").filter_map(|app| service(app, false));
        // Groups list the status of each pod, which contains its definition.
        let pods = list(root, "pods").filter_map(|pod| service(pod.get("spec")?, true));
        let group = Self {
            path: root["id"].as_str().unwrap_or("/").to_owned(),
            dependencies: list(root, "dependencies").filter_map(Value::as_str).map(str::to_owned).collect(),
            enforces_role: root["enforceRole"] == true,
            services: apps.chain(pods).collect(),
        };
        std::iter::once(group).chain(list(root, "groups").flat_map(Self::all)).collect()
    }
}

impl ListedService {
    /// The number of instances that should run.
    pub fn instances(&self) -> u32 {
        let scaling = if self.is_pod { &self.definition["scaling"] } else { &self.definition };
        scaling["instances"].as_u64().and_then(|count| u32::try_from(count).ok()).unwrap_or_default()
    }

    /// The definition with another number of instances, and without its version.
    pub fn with_instances(&self, instances: u32) -> Value {
        let mut definition = self.definition.clone();
        if let Some(object) = definition.as_object_mut() {
            object.shift_remove("version");
            let (key, value) = match self.is_pod {
                true => ("scaling", json!({ "kind": "fixed", "instances": instances })),
                false => ("instances", json!(instances)),
            };
            object.insert(key.to_owned(), value);
        }
        definition
    }

    /// Checks the definition like that of a new service, and parses it. `role` is the role of a service without one.
    ///
    /// # Errors
    /// What mesita does not accept, with the path of each member.
    pub fn accepted(&self, instances: u32, role: Option<&str>) -> Result<AppSpec, Vec<Detail>> {
        let mut definition = self.with_instances(instances);
        if let (Some(role), Some(object)) = (role, definition.as_object_mut())
            && object.get("role").is_none_or(Value::is_null)
        {
            object.insert("role".to_owned(), json!(role));
        }
        if self.is_pod {
            let pod = read_pod(&definition).map_err(|problem| problem.details().to_vec())?;
            check_pod(&pod)?;
            let wrong =
                |error: serde_json::Error| Detail { path: "/".to_owned(), errors: vec![error.to_string()] };
            return AppSpec::of_pod(pod).map_err(|error| vec![wrong(error)]);
        }
        let app = read(&definition, UnknownKeys::Refuse).map_err(|problem| problem.details().to_vec())?;
        check(&app)?;
        Ok(AppSpec::new(app))
    }

    /// Parses the definition of a service that exists in this cluster.
    ///
    /// # Errors
    /// A later version of mesita wrote it.
    pub fn stored(&self) -> Result<AppSpec, serde_json::Error> {
        AppSpec::of_document(&self.definition)
    }

    /// Whether the service should run, but none of its tasks does. False for pods, whose tasks Marathon does not list.
    pub fn fails(&self) -> bool {
        let is_running = |task: &Value| task["state"].as_str().is_none_or(|state| state == "TASK_RUNNING");
        self.instances() > 0
            && self.definition["tasks"].is_array()
            && !list(&self.definition, "tasks").any(is_running)
    }

    /// The machines that run tasks of the service. Marathon does not list those of a pod.
    pub fn hosts(&self) -> BTreeSet<&str> {
        list(&self.definition, "tasks").filter_map(|task| task["host"].as_str()).collect()
    }

    /// Where Mesos has the persistent volumes of the tasks: the machine, and the directory below the work directory of
    /// the agent.
    pub fn persistent_volumes(&self) -> Vec<(&str, String)> {
        let role = Role::new(self.definition["role"].as_str().unwrap_or("*"));
        let mut found = Vec::new();
        for task in list(&self.definition, "tasks") {
            for id in list(task, "localVolumes").filter_map(|volume| volume["persistenceId"].as_str()) {
                let directory = volume_directory(&role, id).display().to_string();
                found.push((task["host"].as_str().unwrap_or("its machine"), directory));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_listed_with_their_services() {
        let pod = json!({ "id": "/shop/pod", "containers": [], "scaling": { "instances": 2 } });
        let pod = json!({ "id": "/shop/pod", "spec": pod, "status": "STABLE", "instances": [] });
        let data = json!({ "id": "/shop/data", "enforceRole": false });
        let shop = json!({
            "id": "/shop", "apps": [{ "id": "/shop/web", "instances": 3 }], "pods": [pod], "groups": [data],
            "dependencies": ["/db"], "enforceRole": true,
        });
        let groups = ListedGroup::all(&json!({ "id": "/", "apps": [3], "groups": [shop] }));
        let paths: Vec<&str> = groups.iter().map(|group| group.path.as_str()).collect();
        assert_eq!(paths, ["/", "/shop", "/shop/data"]);
        assert!(groups[0].services.is_empty() && groups[1].enforces_role && !groups[2].enforces_role);
        assert_eq!(groups[1].dependencies, ["/db"]);
        let found = groups[1].services.iter().map(|service| (service.is_pod, service.instances()));
        assert_eq!(found.collect::<Vec<_>>(), [(false, 3), (true, 2)]);
        let scaled = groups[1].services[1].with_instances(0);
        assert_eq!(scaled["scaling"], json!({ "kind": "fixed", "instances": 0 }));
    }

    #[test]
    fn definitions_of_every_version_of_marathon_are_read() {
        let service = |definition: Value| ListedService { id: "/web".to_owned(), is_pod: false, definition };
        // Marathon 1.4 writes ports and networks in the old form, and no roles.
        let port = json!({ "containerPort": 80, "hostPort": 0, "servicePort": 10_001, "protocol": "tcp" });
        let docker = json!({ "image": "nginx", "network": "BRIDGE", "portMappings": [port] });
        let old = service(json!({
            "id": "/web", "cmd": null, "instances": 2, "ports": [10_001], "uris": [], "tasksRunning": 2,
            "container": { "type": "DOCKER", "docker": docker }, "tasks": [],
            "version": "2017-01-01T00:00:00.000Z",
        }));
        let spec = old.accepted(1, Some("prod")).expect("an app");
        assert_eq!((spec.role.as_str(), spec.instances()), ("prod", 1));
        assert_eq!(spec.definition.service_ports(), [10_001]);
        let new = service(json!({ "id": "/web", "cmd": "serve", "role": "eng", "instances": 2 }));
        assert_eq!(new.accepted(2, Some("prod")).expect("an app").role.as_str(), "eng");
        let unknown = service(json!({ "id": "/web", "cmd": "serve", "colour": "red" }));
        assert_eq!(unknown.accepted(1, None).expect_err("an unknown key")[0].path, "/colour");
    }
}
