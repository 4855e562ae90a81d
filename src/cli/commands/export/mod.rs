//! `mesita export`: prints service definitions as a Marathon JSON group, or as manifests for [`kubernetes`].
//!
//! [`chosen`] finds the services that the user specified, and [`ExportedGroup::of`] removes everything else from the
//! cluster's groups. mesita's own labels are kept so that `mesita deploy` restores every setting. Marathon ignores
//! them.

mod kubernetes;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, ValueEnum};
use mesita_api::task_labels::{DEPENDS_ON, HEALTH, HOST_IP, NETWORKS, RESTART};
use mesita_client::services::client::{MarathonClient, absolute, unknown};
use mesita_client::services::groups::{ListedGroup, ListedService};
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit, Result};
use mesita_definitions::route_rules::RouteRules;
use mesita_definitions::routes::is_rules_label;
use mesita_definitions::{ids, is_in_group};
use mesita_kubernetes::Input;
use mesita_messages::listed::{ListedApp, readable_part};
use mesita_project::cluster_search;
use serde::Serialize;
use serde_json::{Value, json};

use crate::options::global::Global;

/// Members of an app that only the cluster sets.
const READ_ONLY: [&str; 2] = ["version", "versionInfo"];
/// Labels that change how mesita runs a service, and for which Marathon has no counterpart.
const LABELS_OF_MESITA: [&str; 4] = [RESTART, DEPENDS_ON, HEALTH, NETWORKS];

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Services, groups or Compose projects to export.
    #[arg(value_name = "SERVICE|GROUP|PROJECT")]
    names: Vec<String>,
    /// Target platform.
    #[arg(long, value_enum, value_name = "SYSTEM", default_value_t = System::Marathon)]
    to: System,
    /// Read Compose or Marathon files, as `deploy` does, instead of querying a cluster. The arguments are then files or
    /// services (Kubernetes only).
    #[arg(long)]
    from_files: bool,
    /// Include secret values (Kubernetes only).
    #[arg(long)]
    with_secrets: bool,
    /// Export routes without applying their rules, which makes protected routes public. For Kubernetes, this writes plain
    /// Ingresses instead of Traefik's resources.
    #[arg(long)]
    drop_route_rules: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum System {
    Marathon,
    Kubernetes,
}

/// Prints the chosen services as the smallest group that contains them, or as manifests.
pub(crate) async fn export(arguments: &Export, global: &Global) -> Result<Exit> {
    let printer = global.printer();
    if arguments.to == System::Marathon && (arguments.from_files || arguments.with_secrets) {
        return Err(ClientError::usage("--from-files and --with-secrets apply only to Kubernetes exports")
            .hint("add --to kubernetes"));
    }
    if arguments.from_files {
        let input = kubernetes::of_files(&arguments.names, arguments.with_secrets, printer).await?;
        return kubernetes::print(&Input { drops_route_rules: arguments.drop_route_rules, ..input }, printer);
    }
    let target = Box::pin(cluster_search::of_current_folder(&global.cluster, &printer)).await?;
    let services = MarathonClient::new(&target)?;
    let list = services.list().await?;
    let chosen = chosen(&list, services.project(), &arguments.names)?;
    if arguments.to == System::Kubernetes && !chosen.is_empty() {
        let input = kubernetes::of_cluster(&services, &chosen, arguments.with_secrets).await?;
        return kubernetes::print(&Input { drops_route_rules: arguments.drop_route_rules, ..input }, printer);
    }
    let groups = ListedGroup::all(&services.groups(false).await?);
    let Some(group) = ExportedGroup::of(&groups, &chosen) else {
        return Err(
            ClientError::not_found("there is nothing to export").hint("run `mesita ps` to list services")
        );
    };
    if !arguments.drop_route_rules {
        group.check_no_protected_route()?;
    }
    for warning in warnings(&groups, &group, &chosen) {
        printer.warning(&warning);
    }
    printer.file(&json!(group), chosen.into_iter().map(str::to_owned).collect())?;
    Ok(Exit::Ok)
}

/// The IDs of the services that the user names, or those of the current project.
fn chosen<'a>(list: &'a [Service], project: Option<&str>, names: &[String]) -> Result<BTreeSet<&'a str>> {
    let mut found = BTreeSet::new();
    if names.is_empty() {
        let own = list.iter().filter(|service| project.is_none() || service.is_in(project));
        return Ok(own.map(|service| service.id.as_str()).collect());
    }
    for name in names {
        let path = absolute(name);
        let has_short_name = |service: &&Service| service.is_in(project) && service.name == *name;
        let mut named: Vec<&Service> = list.iter().filter(has_short_name).collect();
        if named.is_empty() {
            let is_of_project = |service: &Service| service.is_in(Some(name.as_str()));
            let services = list.iter();
            named.extend(services.filter(|one| is_in_group(&one.id, &path) || is_of_project(one)));
        }
        if named.is_empty() {
            return Err(unknown(name, list.iter().map(|service| service.short_name(project))));
        }
        found.extend(named.into_iter().map(|service| service.id.as_str()));
    }
    Ok(found)
}

/// A group with only the chosen apps and pods. Empty lists are left out: Marathon would remove what such a list does not have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ExportedGroup {
    id: String,
    /// The definitions as the cluster sent them, so that members of another version reach the document, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    apps: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pods: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    groups: Vec<Self>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    dependencies: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    enforce_role: bool,
}

impl ExportedGroup {
    /// marathon-lb reads the hosts of a route, but ignores its rules.
    fn check_no_protected_route(&self) -> Result<()> {
        for app in &self.apps {
            let mut labels =
                app["labels"].as_object().into_iter().flatten().filter(|(name, _)| is_rules_label(name));
            let is_open = |json: &Value| {
                RouteRules::parse(json.as_str().unwrap_or_default())
                    .is_ok_and(|rules| !rules.restricts_access())
            };
            if labels.any(|(_, json)| !is_open(json)) {
                let id = app["id"].as_str().unwrap_or_default();
                return Err(ClientError::new(format!(
                    "{id} has a protected route, which marathon-lb would serve to everyone"
                ))
                .hint(
                    "add --drop-route-rules to export it anyway; the rules stay in its labels, \
                           and mesita still applies them",
                ));
            }
        }
        self.groups.iter().try_for_each(Self::check_no_protected_route)
    }

    /// The innermost group that has all chosen services, so that a PUT of the document changes no other group. `all` begins with
    /// the root. `None` if it has none of these services.
    fn of(all: &[ListedGroup], chosen: &BTreeSet<&str>) -> Option<Self> {
        let mut group = Self::pruned(all.first()?, all, chosen)?;
        while group.only_wraps_another() {
            group = group.groups.remove(0);
        }
        Some(group)
    }

    /// `None` if no chosen service is in the group or below it.
    fn pruned(group: &ListedGroup, all: &[ListedGroup], chosen: &BTreeSet<&str>) -> Option<Self> {
        let mut apps = Vec::new();
        let mut pods = Vec::new();
        for service in group.services.iter().filter(|service| chosen.contains(service.id.as_str())) {
            let list = if service.is_pod { &mut pods } else { &mut apps };
            list.push(without_version(&service.definition));
        }
        let children = all.iter().filter(|inner| ids::parent(&inner.path) == Some(group.path.as_str()));
        let groups: Vec<Self> = children.filter_map(|inner| Self::pruned(inner, all, chosen)).collect();
        if apps.is_empty() && pods.is_empty() && groups.is_empty() {
            return None;
        }
        Some(Self {
            id: group.path.clone(),
            apps,
            pods,
            groups,
            dependencies: group.dependencies.clone(),
            enforce_role: group.enforces_role,
        })
    }

    fn only_wraps_another(&self) -> bool {
        let has_settings = !self.dependencies.is_empty() || self.enforce_role;
        self.groups.len() == 1 && self.apps.is_empty() && self.pods.is_empty() && !has_settings
    }

    /// Whether Marathon removes an app that this document lacks. A group without the member `apps` or `groups` keeps those that
    /// it has.
    fn removes(&self, app_id: &str) -> bool {
        if let Some(inner) = self.groups.iter().find(|inner| is_in_group(app_id, &inner.id)) {
            return inner.removes(app_id);
        }
        if ids::parent(app_id) == Some(self.id.as_str()) {
            return !self.apps.is_empty();
        }
        is_in_group(app_id, &self.id) && !self.groups.is_empty()
    }
}

fn without_version(app: &Value) -> Value {
    let mut app = app.clone();
    if let Some(object) = app.as_object_mut() {
        object.retain(|key, _| !READ_ONLY.contains(&key.as_str()));
    }
    app
}

/// What Marathon or another cluster would not get from the document, and what it would lose.
fn warnings(all: &[ListedGroup], exported: &ExportedGroup, chosen: &BTreeSet<&str>) -> Vec<String> {
    let mut services_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let services = all.iter().flat_map(|group| &group.services);
    for ListedService { id, is_pod, definition } in services {
        let texts = match (chosen.contains(id.as_str()), is_pod) {
            (true, true) => {
                let error = "Marathon accepts pods only at /v2/pods and ignores them in this document";
                std::iter::once(error.to_owned()).chain(losses(&readable_part(definition))).collect()
            }
            (true, false) => losses(&readable_part(definition)),
            (false, false) if exported.removes(id) => {
                vec!["a PUT of this document to /v2/groups removes other apps, such as".to_owned()]
            }
            (false, _) => Vec::new(),
        };
        for text in texts {
            services_by_text.entry(text).or_default().push(id.clone());
        }
    }
    let lines = services_by_text.into_iter();
    lines.map(|(text, services)| format!("{text}: {}", services.join(", "))).collect()
}

/// What is missing in the exported definition of an app or a pod, or has no effect in Marathon.
fn losses(app: &ListedApp) -> Vec<String> {
    let labels = LABELS_OF_MESITA.into_iter().filter(|label| app.label(label).is_some());
    let has_address = app.mappings().any(|port| port.labels.contains_key(HOST_IP));
    let ignored = labels.chain(has_address.then_some(HOST_IP));
    let ignored = ignored.map(|label| format!("Marathon ignores the label {label}"));
    let secrets = (!app.secrets.is_empty()).then(|| "secret values are not exported".to_owned());
    ignored.chain(secrets).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> Vec<ListedGroup> {
        let secret = json!({ "password": { "source": "db/password" } });
        let db = json!({ "id": "/shop/data/db", "cmd": "x", "version": "2020", "secrets": secret });
        let labels = json!({ "mesita/restart": "no", "team": "a" });
        let web = json!({ "id": "/shop/web", "cmd": "x", "labels": labels });
        let cache = json!({ "id": "/shop/data/cache", "cmd": "x" });
        let data = json!({ "id": "/shop/data", "apps": [db, cache], "groups": [], "version": "2020" });
        let spec = json!({ "id": "/shop/pod", "version": "2020" });
        let shop = json!({
            "id": "/shop", "apps": [web], "pods": [{ "id": "/shop/pod", "spec": spec }],
            "groups": [data], "dependencies": ["/mail"], "version": "2020",
        });
        let mail = json!({ "id": "/mail", "apps": [{ "id": "/mail/smtp", "cmd": "x" }] });
        ListedGroup::all(&json!({ "id": "/", "apps": [], "groups": [shop, mail] }))
    }

    fn group_of(ids: &[&str]) -> ExportedGroup {
        ExportedGroup::of(&root(), &ids.iter().copied().collect()).expect("apps")
    }

    fn exported(ids: &[&str]) -> Value {
        json!(group_of(ids))
    }

    #[test]
    fn a_document_has_only_the_chosen_apps_and_their_groups() {
        let secret = json!({ "password": { "source": "db/password" } });
        let db = json!({ "id": "/shop/data/db", "cmd": "x", "secrets": secret });
        let data = json!({ "id": "/shop/data", "apps": [db] });
        let expected = json!({ "id": "/shop", "groups": [data], "dependencies": ["/mail"] });
        assert_eq!(exported(&["/shop/data/db"]), expected);
        assert_eq!(exported(&["/mail/smtp"])["id"], "/mail");
        let all = exported(&["/shop/web", "/shop/data/db", "/mail/smtp"]);
        assert_eq!((&all["id"], all["groups"].as_array().map(Vec::len)), (&json!("/"), Some(2)));
        let pods = json!([{ "id": "/shop/pod" }]);
        assert_eq!(
            exported(&["/shop/pod"]),
            json!({ "id": "/shop", "pods": pods, "dependencies": ["/mail"] })
        );
        assert!(ExportedGroup::of(&root(), &["/shop/other"].into()).is_none());
    }

    #[test]
    fn what_gets_lost_is_said() {
        let said = |ids: &[&str]| warnings(&root(), &group_of(ids), &ids.iter().copied().collect());
        let expected = [
            "Marathon accepts pods only at /v2/pods and ignores them in this document: /shop/pod",
            "Marathon ignores the label mesita/restart: /shop/web",
        ];
        assert_eq!(said(&["/shop/web", "/shop/pod"]), expected, "the group /shop/data stays as it is");
        let expected = [
            "a PUT of this document to /v2/groups removes other apps, such as: /shop/data/cache",
            "secret values are not exported: /shop/data/db",
        ];
        assert_eq!(said(&["/shop/data/db"]), expected);
    }

    #[test]
    fn names_mean_services_groups_and_projects() {
        let service = |id: &str, labels: Value| Service::from_json(&json!({ "id": id, "labels": labels }));
        let labels = |name: &str| json!({ "mesita/project": "my_notes", "mesita/service": name });
        let list = [
            service("/my-notes/web", labels("web")),
            service("/my-notes/db", labels("db")),
            service("/web", json!({})),
            service("/shop/web", json!({})),
        ];
        let ids = |project, names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            chosen(&list, project, &names).map(|ids| ids.into_iter().collect::<Vec<_>>())
        };
        assert_eq!(ids(Some("my_notes"), &[]), Ok(vec!["/my-notes/db", "/my-notes/web"]));
        assert_eq!(ids(Some("my_notes"), &["web"]), Ok(vec!["/my-notes/web"]));
        assert_eq!(ids(None, &["web", "shop"]), Ok(vec!["/shop/web", "/web"]));
        assert_eq!(ids(None, &["my_notes"]), Ok(vec!["/my-notes/db", "/my-notes/web"]));
        assert_eq!(ids(None, &["/"]), ids(None, &[]));
        assert!(ids(None, &["wbe"]).is_err_and(|error| error.exit == Exit::NotFound));
    }
}
