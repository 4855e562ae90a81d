//! Compares a running service's definition with a new one, to show why the service would be updated.
//!
//! Fields use their compose file names where those exist. Values of environment variables are never shown, because many
//! of them are secrets.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::{App, Container, Detail, HealthCheck, Parameter};
use mesita_api::task_labels::{DEPENDS_ON, HEALTH, NETWORKS, PROJECT, RESTART};
use mesita_definitions::{AppSpec, CLUSTER_ONLY_LABELS, SERVICE_PORTS, Surroundings};
use mesita_messages::release_image::{RELEASE_IMAGE, ReleaseImage, with_short_digests};
use mesita_messages::release_plan::Replacement;
use serde_json::{Value, json};

use super::summary::ServiceSummary;
use crate::output::short;

/// Maximum number of characters of a value in the text for people.
const MAX_VALUE_WIDTH: usize = 60;
/// Maximum number of characters before the first difference of two long values.
const MAX_COMMON_WIDTH: usize = 20;
/// Name of the field with the number of instances. Its change replaces no instance.
pub(crate) const INSTANCES: &str = "instances";

/// A field whose value differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldChange {
    field: String,
    /// The old value. None if the field is new, and empty if the value must not be shown.
    old: Option<String>,
    /// The new value. None if the field is removed, and empty if the value must not be shown.
    new: Option<String>,
    /// Whether running instances can stay as they are.
    keeps_instances: bool,
}

impl FieldChange {
    /// A field with these texts. `None` if the definition does not have it, and empty if the value must not be shown.
    pub(crate) fn new(field: String, old: Option<String>, new: Option<String>) -> Self {
        let keeps_instances = field == INSTANCES;
        Self { field, old, new, keeps_instances }
    }

    /// The image has the same name as before, but was built or pulled again.
    pub(crate) fn of_rebuilt_image(name: &str) -> Self {
        let new = Some(format!("{name}, rebuilt"));
        Self::new("image".to_owned(), Some(name.to_owned()), new)
    }

    /// The definition is the same, but its tag means another image.
    pub(crate) fn of_moved_tag(old: &ReleaseImage, new: &ReleaseImage) -> Self {
        let [old, new] = [old, new].map(|image| Some(with_short_digests(&image.display_name())));
        Self::new("image".to_owned(), old, new)
    }

    /// The definition is the same, but a secret or config has another content.
    pub(crate) fn of_changed_content() -> Self {
        let hidden = Some(String::new());
        Self::new("content of a secret or config".to_owned(), hidden.clone(), hidden)
    }

    /// The service restarts, because it follows one that gets new instances.
    pub(crate) fn of_restarted_dependency(name: &str) -> Self {
        let new = Some(format!("{name}, restarted"));
        Self::new("depends_on".to_owned(), Some(name.to_owned()), new)
    }

    /// Whether running instances must be replaced for this change.
    pub(crate) fn replaces_instances(&self) -> bool {
        !self.keeps_instances
    }

    fn kind(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        }
    }

    /// The change in a few words, such as `image: nginx:1 -> nginx:2`.
    pub(crate) fn text(&self) -> String {
        let is_hidden = [&self.old, &self.new].into_iter().flatten().any(String::is_empty);
        if is_hidden || self.old == self.new {
            return format!("{} {}", self.field, self.kind());
        }
        let shown = |value: Option<&String>| {
            value.map_or_else(|| "none".to_owned(), |value| short(value, MAX_VALUE_WIDTH))
        };
        let mut old = shown(self.old.as_ref());
        let mut new = shown(self.new.as_ref());
        if let (true, Some(whole_old), Some(whole_new)) = (old == new, &self.old, &self.new) {
            (old, new) = differing_parts(whole_old, whole_new);
        }
        format!("{}: {old} -> {new}", self.field)
    }

    /// The change for programs. A value that must not be shown is null.
    pub(crate) fn json(&self) -> Value {
        let shown = |value: Option<&String>| value.filter(|value| !value.is_empty()).cloned();
        json!({
            "field": self.field,
            "change": self.kind(),
            "old": shown(self.old.as_ref()),
            "new": shown(self.new.as_ref()),
        })
    }
}

/// The parts of two long texts from shortly before their first difference on.
fn differing_parts(old: &str, new: &str) -> (String, String) {
    let common = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
    let skipped = common.saturating_sub(MAX_COMMON_WIDTH);
    let part = |text: &str| {
        let rest: Vec<char> = text.chars().skip(skipped).collect();
        let shown: String = rest.iter().take(MAX_VALUE_WIDTH).collect();
        let [before, after] =
            [skipped > 0, rest.len() > MAX_VALUE_WIDTH].map(|cut| if cut { "…" } else { "" });
        format!("{before}{shown}{after}")
    };
    (part(old), part(new))
}

/// The fields that differ between the definition that runs and a new one.
pub(crate) fn compare(old: &App, new: &App) -> Vec<FieldChange> {
    let specs = [old, new].map(|app| AppSpec::new(app.clone()));
    let is_global = specs.iter().all(|spec| spec.deploy.global && spec.instances() > 0);
    // The replicas that come or go show a change of their number.
    let [mut old, mut new] = specs.map(|spec| spec.without_replica_count());
    if is_global {
        // The cluster reports one instance for each node.
        new.instances = old.instances;
    }
    // `FieldChange::of_moved_tag` shows what this label means.
    for app in [&mut old, &mut new] {
        app.labels.remove(RELEASE_IMAGE);
    }
    let mut changes = changed_fields(&old, &new);
    // A release keeps the containers where `/v2` would replace them.
    if new.labels.contains_key(PROJECT) {
        for app in [&mut old, &mut new] {
            app.labels.retain(|name, _| !CLUSTER_ONLY_LABELS.contains(&name.as_str()));
        }
        let of_containers = changed_fields(&old, &new);
        for change in &mut changes {
            change.keeps_instances |= of_containers.iter().all(|other| other.field != change.field);
        }
    }
    changes
}

fn changed_fields(old: &App, new: &App) -> Vec<FieldChange> {
    let old = without_chosen_ports(old, new);
    let new = App { generated_ports: Vec::new(), ..new.clone() };
    if old == new {
        return Vec::new();
    }
    let old = Fields::of(&old);
    let new = Fields::of(&new);
    let names: BTreeSet<&String> = old.0.keys().chain(new.0.keys()).collect();
    let changed = names.into_iter().filter(|name| old.0.get(*name) != new.0.get(*name));
    let changes: Vec<FieldChange> =
        changed.map(|name| FieldChange::new(name.clone(), old.text(name), new.text(name))).collect();
    if changes.is_empty() {
        // Only the order of flags differs. The framework replaces the instances all the same.
        let value = Some(String::new());
        return vec![FieldChange::new("definition".to_owned(), value.clone(), value)];
    }
    changes
}

/// The warning that the cluster would refuse a change of a service.
pub(crate) fn refused_change(id: &str, details: &[Detail]) -> String {
    let problems = details.iter().map(|detail| format!("{} {}", detail.path, detail.errors.join("; ")));
    let problems: Vec<String> = problems.collect();
    format!("the cluster will reject this change to {id}: {}", problems.join("; "))
}

/// How instances are replaced, as far as the definitions say. For Marathon files and for clusters that return no plan.
pub(crate) fn replacement(old: &App, new: &App, changes: &[FieldChange]) -> Option<Replacement> {
    let old = AppSpec::new(old.clone());
    let new = AppSpec::new(new.clone());
    let is_needed = changes.iter().any(FieldChange::replaces_instances);
    if !is_needed || old.instances() == 0 || new.instances() == 0 {
        return None;
    }
    Some(mesita_definitions::replacement(&old, &new, Surroundings::unknown(&new)))
}

/// The old definition without service ports that the master chose and the new definition leaves open.
fn without_chosen_ports(old: &App, new: &App) -> App {
    let named = new.service_ports();
    let mut old = App { generated_ports: Vec::new(), ..old.clone() };
    let definitions = old.port_definitions.iter_mut().flatten().map(|port| &mut port.port);
    let mappings = old.container.iter_mut().filter_map(|container| container.port_mappings.as_mut());
    for port in definitions.chain(mappings.flatten().map(|mapping| &mut mapping.service_port)) {
        let number = *port;
        if SERVICE_PORTS.contains(&number) && !named.contains(&number) {
            *port = 0;
        }
    }
    old
}

/// The fields of a definition, by name.
#[derive(Debug, Default)]
struct Fields(BTreeMap<String, FieldValue>);

#[derive(Debug, Default, PartialEq)]
struct FieldValue {
    /// Everything that belongs to the field, so that each difference is noticed.
    exact: Vec<Value>,
    /// What people see of it.
    texts: Vec<String>,
}

impl Fields {
    fn of(app: &App) -> Self {
        let mut fields = Self::default();
        let summary = ServiceSummary::of_app(app);
        for (field, entries) in [("ports", &summary.ports), ("volumes", &summary.volumes)] {
            entries.iter().for_each(|entry| fields.add(field, Value::Null, entry));
        }
        for (key, value) in json!(app).as_object().into_iter().flatten().filter(|(_, value)| !is_empty(value))
        {
            let exact = value.clone();
            match key.as_str() {
                // The loops below read these.
                "env" | "labels" | "container" => {}
                "cmd" => fields.add("command", exact, app.cmd.as_deref().unwrap_or_default()),
                "args" => fields.add("command", exact, &app.args.join(" ")),
                "dependencies" => fields.add("depends_on", exact, &app.dependencies.join(", ")),
                "healthChecks" => {
                    let checks: Vec<String> = app.health_checks.iter().map(check_text).collect();
                    fields.add("healthcheck", exact, &checks.join(", "));
                }
                "networks" => {
                    let names = app.networks.iter().map(|one| one.name.as_ref().unwrap_or(&one.mode));
                    fields.add("network_mode", exact, &names.cloned().collect::<Vec<_>>().join(", "));
                }
                "portDefinitions" => fields.add("ports", exact, ""),
                _ => fields.add(key, exact, &value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
            }
        }
        for (name, value) in &app.env {
            fields.add(&format!("environment.{name}"), json!(value), "");
        }
        for (name, value) in &app.labels {
            match name.as_str() {
                RESTART => fields.add("restart", json!(value), value),
                DEPENDS_ON => fields.add("depends_on", json!(value), value),
                mesita_api::backup_policy::BACKUPS => fields.add("backups", json!(value), ""),
                HEALTH => fields.add("healthcheck", json!(value), ""),
                NETWORKS => fields.add("networks", json!(value), ""),
                _ => fields.add(&format!("labels.{name}"), json!(value), value),
            }
        }
        app.container.iter().for_each(|container| fields.add_container(container));
        fields
    }

    fn add_container(&mut self, container: &Container) {
        self.add("containerizer", Value::Null, &container.kind);
        for (field, exact) in [
            ("ports", json!(container.port_mappings)),
            ("volumes", json!(container.volumes)),
            ("linuxInfo", json!(container.linux_info)),
            ("pullConfig", json!(container.docker.as_ref().map(|docker| &docker.pull_config))),
        ] {
            if !is_empty(&exact) {
                self.add(field, exact, "");
            }
        }
        let Some(docker) = &container.docker else { return };
        self.add("image", Value::Null, &docker.image);
        self.add("privileged", Value::Null, &docker.privileged.to_string());
        self.add("forcePullImage", Value::Null, &docker.force_pull_image.to_string());
        docker.parameters.iter().for_each(|parameter| self.add_flag(parameter));
    }

    /// Adds a flag of `docker run`.
    fn add_flag(&mut self, parameter: &Parameter) {
        let Parameter { key, value } = parameter;
        let (name, rest) = value.split_once('=').unwrap_or((value.as_str(), ""));
        let exact = json!(value);
        match key.as_str() {
            "env" | "e" => self.add(&format!("environment.{name}"), exact, ""),
            "label" | "l" => self.add(&format!("labels.{name}"), exact, rest),
            // Some log drivers take credentials as options.
            "log-opt" => self.add("logging", exact, ""),
            // The summary has the texts of these.
            "mount" | "volume" | "v" | "tmpfs" => self.add("volumes", exact, ""),
            "publish" | "p" => self.add("ports", exact, ""),
            "network" | "net" => {
                let network = match parameter.parsed() {
                    Some(mesita_api::docker::Parameter::Network(endpoint)) => endpoint.name,
                    _ => value.clone(),
                };
                self.add("networks", exact, &network);
            }
            _ => self.add(&key.replace('-', "_"), exact, value),
        }
    }

    fn add(&mut self, field: &str, exact: Value, text: &str) {
        let value = self.0.entry(field.to_owned()).or_default();
        value.exact.push(exact);
        if !text.is_empty() {
            value.texts.push(text.to_owned());
        }
    }

    fn text(&self, field: &str) -> Option<String> {
        self.0.get(field).map(|value| value.texts.join(", "))
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

fn check_text(check: &HealthCheck) -> String {
    let test = match &check.command {
        Some(command) => command.value.clone(),
        None => format!("{} {}", check.protocol, check.path.as_deref().unwrap_or_default()).trim().to_owned(),
    };
    format!("{test} every {} s", check.interval_seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An app with a container and these members.
    fn app(more: &Value) -> App {
        let mut app = json!({
            "id": "/notes/web", "networks": [{ "mode": "container/bridge" }],
            "container": { "docker": { "image": "nginx:1" } },
        });
        app.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        serde_json::from_value(app).expect("an app")
    }

    fn container(image: &str, flags: &[(&str, &str)], host_port: u32, service_port: u32) -> Value {
        let flags: Vec<Value> =
            flags.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
        let mapping = json!({ "containerPort": 80, "hostPort": host_port, "servicePort": service_port });
        json!({ "container": {
            "docker": { "image": image, "parameters": flags }, "portMappings": [mapping],
        } })
    }

    fn texts(old: &App, new: &App) -> Vec<String> {
        compare(old, new).iter().map(FieldChange::text).collect()
    }

    #[test]
    fn fields_are_named_with_their_values() {
        let flags = [("mount", "type=volume,source=data,target=/data"), ("workdir", "/srv")];
        let old = app(&container("nginx:1", &flags, 8080, 0));
        let new = app(&container("nginx:2", &[("workdir", "/app")], 9090, 0));
        assert_eq!(
            texts(&old, &new),
            [
                "image: nginx:1 -> nginx:2",
                "ports: 8080:80 -> 9090:80",
                "volumes: data:/data -> none",
                "workdir: /srv -> /app",
            ]
        );
        assert!(compare(&old, &old).is_empty());
        let reordered = app(&container("nginx:1", &[flags[1], flags[0]], 8080, 0));
        assert_eq!(texts(&old, &reordered), ["definition changed"]);
    }

    #[test]
    fn a_change_in_the_middle_of_a_long_value_is_shown() {
        let command =
            |word: &str| format!("{}echo {word} > index.html{}", "a && ".repeat(20), " && b".repeat(20));
        let change = FieldChange::new("command".to_owned(), Some(command("old")), Some(command("new")));
        let text = change.text();
        let (old, new) = text.split_once(" -> ").expect("two values");
        assert!(old.contains("echo old > index") && new.contains("echo new > index"), "{text}");
        assert!(text.chars().count() < 150, "{text}");
    }

    #[test]
    fn values_of_variables_are_never_shown() {
        let old = app(&json!({ "env": { "PASSWORD": "s3cret", "OLD": "s3cret" } }));
        let new = app(&json!({ "env": { "PASSWORD": "s3cret2", "NEW": "s3cret" } }));
        let changes = compare(&old, &new);
        assert_eq!(
            texts(&old, &new),
            ["environment.NEW added", "environment.OLD removed", "environment.PASSWORD changed"]
        );
        let shown = json!(changes.iter().map(FieldChange::json).collect::<Vec<_>>()).to_string();
        assert!(!shown.contains("s3cret") && shown.contains("PASSWORD"), "{shown}");
    }

    #[test]
    fn service_ports_that_the_master_chose_are_no_change() {
        let chosen = app(&container("x", &[], 80, 10_003));
        let open = app(&container("x", &[], 80, 0));
        assert!(compare(&chosen, &open).is_empty());
        assert!(compare(&chosen, &chosen).is_empty());
        let named = app(&container("x", &[], 80, 9_000));
        assert_eq!(texts(&chosen, &named), ["ports changed"]);
        assert_eq!(texts(&named, &open), ["ports changed"]);
    }

    #[test]
    fn the_number_of_nodes_is_not_a_change_of_a_global_service() {
        let labels = json!({ "mesita/deploy": json!({ "global": true }).to_string() });
        let global = |instances: u32| app(&json!({ "instances": instances, "labels": labels }));
        assert_eq!(texts(&global(4), &global(1)), [""; 0]);
        assert_eq!(texts(&global(0), &global(1)), ["instances: 0 -> 1"]);
    }

    #[test]
    fn what_only_the_cluster_reads_replaces_no_container() {
        let replica = |count: u32, needs: &str, mode: &str| {
            let labels = json!({
                PROJECT: "notes", DEPENDS_ON: needs,
                "mesita/deploy": json!({ "numberedReplicas": count }).to_string(),
                "mesita/replica": json!({ "service": "db", "slot": 1, "hasPrimary": true }).to_string(),
            });
            app(&json!({ "id": "/notes/db-1", "labels": labels, "env": { "MODE": mode } }))
        };
        let old = replica(3, "etcd-1", "a");
        let replaced = |new: &App| replacement(&old, new, &compare(&old, new));
        assert_eq!(texts(&old, &replica(5, "etcd-1", "a")), [""; 0]);
        let waits_for_more = replica(3, "etcd-1,etcd-2", "a");
        assert_eq!(texts(&old, &waits_for_more), ["depends_on: etcd-1 -> etcd-1,etcd-2"]);
        assert_eq!(replaced(&waits_for_more), None);
        let told = replaced(&replica(5, "etcd-1", "b"));
        assert_eq!(told.expect("a change").to_string(), "in place, one replica at a time, the primary last");
    }

    #[test]
    fn the_old_instance_ends_first_where_both_cannot_run() {
        let replaced = |old: &Value, new: &Value| {
            let old = app(old);
            let new = app(new);
            replacement(&old, &new, &compare(&old, &new)).map(|plan| plan.to_string()).unwrap_or_default()
        };
        let data = [("mount", "type=volume,source=notes_data,target=/data")];
        let with_data = replaced(&container("x:1", &data, 0, 0), &container("x:2", &data, 0, 0));
        assert!(with_data.contains("stops first") && with_data.contains("notes_data"), "{with_data}");
        let with_port = replaced(&container("x:1", &[], 8080, 0), &container("x:2", &[], 8080, 0));
        assert!(with_port.contains("port 8080"), "{with_port}");
        let free = replaced(&container("x:1", &[], 0, 0), &container("x:2", &[], 0, 0));
        assert!(free.contains("starts first"), "{free}");
        for (order, words) in
            [("start-first", "starts first"), ("stop-first", "its update order is stop-first")]
        {
            let mut service = container("x:2", &[], 8080, 0);
            let policy = json!({ "update": { "order": order } }).to_string();
            service["labels"] = json!({ PROJECT: "shop", "mesita/deploy": policy });
            let told = replaced(&container("x:1", &[], 8080, 0), &service);
            assert!(told.contains(words), "{told}");
        }
        assert_eq!(replaced(&json!({}), &json!({ "instances": 3 })), "");
        assert_eq!(replaced(&json!({ "instances": 0 }), &json!({ "cpus": 2 })), "");
        let strategy = json!({ "minimumHealthCapacity": 0.5, "maximumOverCapacity": 0 });
        let two = json!({ "instances": 2, "upgradeStrategy": strategy });
        assert!(
            replaced(&json!({ "instances": 2 }), &two)
                .contains("upgradeStrategy allows it; at least 1 instance")
        );
    }
}
