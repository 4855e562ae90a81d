//! Tells the tasks of a compose project under which names they find the other services.
//!
//! The names are no part of an app's definition: otherwise, a new service would replace the instances of all others. So
//! a launch tells an instance about the services that the project has then. Its agent adds those that appear later.

use mesita_api::replicas::names_by_service;
use mesita_api::service_names::{names_of_others, network_names};
use mesita_api::task_labels::{NETWORKS, ONE_OFF, PROJECT, SERVICE, SERVICE_NAMES, ServiceNames, networks};
use mesita_api::v1;
use mesita_base::id::NodeId;
use mesita_definitions::{AppSpec, ids};
use serde_json::json;

use super::state::Services;
use super::task_group::InstanceLaunch;

/// If so many agents belong to one node, the others count as its agents, too. The cost of a change must not grow with
/// the cluster.
const MAX_COMPARED_AGENTS: usize = 64;

impl Services {
    /// Adds the names of the other services of its project to a task.
    pub(super) fn with_service_names(&self, app_id: &str, mut launch: InstanceLaunch) -> InstanceLaunch {
        // Pods do not come from compose projects.
        let names = self.service_names(app_id);
        if let Some(task) = launch.task_mut().filter(|_| !names.is_empty()) {
            let value = Some(json!(names).to_string());
            let labels = &mut task.labels.get_or_insert_default().labels;
            labels.retain(|label| label.key != SERVICE_NAMES);
            labels.push(v1::Label { key: SERVICE_NAMES.to_owned(), value });
        }
        launch
    }

    /// Tells the framework to which nodes the agents belong. `None` is the only node of a cluster that others cannot join.
    pub fn set_nodes(&mut self, nodes: impl Iterator<Item = Option<NodeId>>) {
        let mut nodes = nodes.take(MAX_COMPARED_AGENTS);
        let first = nodes.next();
        self.has_one_node = nodes.all(|node| Some(node) == first);
    }

    /// Whether other services may know the addresses of the containers of an app. On several nodes they know an address
    /// of their node instead, which leads to any instance.
    pub(super) fn is_known_by_address(&self, app: &AppSpec) -> bool {
        let labels = &app.definition.labels;
        let is_service = labels.contains_key(PROJECT) && !labels.contains_key(ONE_OFF);
        self.has_one_node
            && is_service
            && (is_named_in_external_network(app) || !self.service_names(app.id()).is_empty())
    }

    fn service_names(&self, app_id: &str) -> ServiceNames {
        let Some(own) = self.app(app_id).filter(|own| own.definition.labels.contains_key(PROJECT)) else {
            return ServiceNames::new();
        };
        // All apps of a project are in the same group.
        let group = ids::parent(app_id).unwrap_or_default().trim_end_matches('/');
        let beginning = format!("{group}/");
        let neighbours = self.apps.range(beginning.clone()..).map(|(id, _)| id);
        let neighbours = neighbours.take_while(|id| id.starts_with(&beginning)).filter(|id| *id != app_id);
        names_of(own, neighbours.filter_map(|id| self.app(id)))
    }
}

/// The names that other services of the same project have in the networks of an app.
fn names_of<'a>(own: &AppSpec, others: impl Iterator<Item = &'a AppSpec>) -> ServiceNames {
    let others =
        others.filter(|other| other.definition.labels.get(PROJECT) == own.definition.labels.get(PROJECT));
    let by_service = |app: &AppSpec, service: &str| {
        names_by_service(service, network_names(app.parameters()), app.replica.as_deref())
    };
    let mut all = by_service(own, "");
    let (_, own) = all.remove(0);
    all.extend(
        others.filter_map(|other| Some(by_service(other, other.definition.labels.get(SERVICE)?))).flatten(),
    );
    names_of_others(&own, all.iter().map(|(service, names)| (service.as_str(), names)))
}

/// Whether containers outside of its project, such as a common proxy, can find an app by name.
fn is_named_in_external_network(app: &AppSpec) -> bool {
    let own = app.definition.labels.get(NETWORKS).and_then(|text| networks(text).ok()).unwrap_or_default();
    network_names(app.parameters())
        .iter()
        .any(|(network, names)| !names.is_empty() && !own.contains_key(network))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An app with the names of a service in each of its networks.
    fn app(project: &str, service: &str, networks: &[&str]) -> AppSpec {
        let network = |value: &&str| json!({ "key": "network", "value": value });
        let parameters: Vec<_> = networks.iter().map(network).collect();
        let definition = json!({
            "id": format!("/{project}/{service}"),
            "labels": { PROJECT: project, SERVICE: service },
            "container": { "type": "DOCKER", "docker": { "image": "i", "parameters": parameters } },
        });
        AppSpec::new(serde_json::from_value(definition).expect("an app"))
    }

    #[test]
    fn services_are_found_in_common_networks() {
        let web = app("shop", "web", &["name=front,alias=web,alias=site", "name=back,alias=web"]);
        let db = app("shop", "db", &["name=back,alias=db,alias=postgres"]);
        let proxy = app("shop", "proxy", &["name=front,alias=proxy", "name=edge,alias=proxy"]);
        let stranger = app("blog", "db", &["name=back,alias=blog-db"]);
        let found = names_of(&web, [&db, &proxy, &stranger].into_iter());
        let expected = json!({ "back": { "db": "db", "postgres": "db" }, "front": { "proxy": "proxy" } });
        assert_eq!(json!(found), expected);
        assert_eq!(json!(names_of(&db, [&proxy, &web].into_iter())), json!({ "back": { "web": "web" } }));
    }

    #[test]
    fn shared_names_stay_with_the_engine() {
        let own = app("shop", "web", &["name=back,alias=web,alias=any"]);
        let one = app("shop", "one", &["name=back,alias=one,alias=any,alias=worker"]);
        let two = app("shop", "two", &["name=back,alias=two,alias=worker"]);
        let found = names_of(&own, [&one, &two].into_iter());
        assert_eq!(json!(found), json!({ "back": { "one": "one", "two": "two" } }));
    }
}
