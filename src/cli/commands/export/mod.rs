//! `mesita export`: prints the definitions of services as a group in Marathon's JSON, or for [`kubernetes`].
//!
//! [`chosen`] finds the services that the user names, and [`pruned`] removes everything else from the groups of the
//! cluster. The labels of mesita stay, so that `mesita deploy` brings every setting back. Marathon ignores them.

mod kubernetes;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, ValueEnum};
use mesita_api::task_labels::{DEPENDS_ON, HEALTH, HOST_IP, NETWORKS, RESTART};
use mesita_client::services::client::{MarathonClient, absolute, unknown};
use mesita_client::services::groups::{ListedGroup, ListedService};
use mesita_client::services::state::Service;
use mesita_client::{ClientError, Exit, Result};
use mesita_definitions::listed::{ListedApp, readable_part};
use mesita_definitions::{ids, is_in_group};
use mesita_project::cluster_search;
use serde_json::{Map, Value, json};

use crate::options::global::Global;

/// Members of an app that only the cluster sets.
const READ_ONLY: [&str; 2] = ["version", "versionInfo"];
/// Labels that change how mesita runs a service, and for which Marathon has no counterpart.
const LABELS_OF_MESITA: [&str; 4] = [RESTART, DEPENDS_ON, HEALTH, NETWORKS];

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Services, groups or compose projects.
    #[arg(value_name = "SERVICE|GROUP|PROJECT")]
    names: Vec<String>,
    /// The system that gets the services.
    #[arg(long, value_enum, value_name = "SYSTEM", default_value_t = System::Marathon)]
    to: System,
    /// For Kubernetes: read compose or Marathon files as `deploy` does, without a cluster. The arguments are then files or
    /// services.
    #[arg(long)]
    from_files: bool,
    /// For Kubernetes: also print the values of secrets.
    #[arg(long)]
    with_secrets: bool,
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
        return Err(ClientError::usage("--from-files and --with-secrets are only for Kubernetes")
            .hint("add --to kubernetes"));
    }
    if arguments.from_files {
        let input = kubernetes::of_files(&arguments.names, arguments.with_secrets, printer).await?;
        return kubernetes::print(&input, printer);
    }
    let target = Box::pin(cluster_search::of_current_folder(&global.cluster, &printer)).await?;
    let services = MarathonClient::new(&target)?;
    let list = services.list().await?;
    let chosen = chosen(&list, services.project(), &arguments.names)?;
    if arguments.to == System::Kubernetes && !chosen.is_empty() {
        let input = kubernetes::of_cluster(&services, &chosen, arguments.with_secrets).await?;
        return kubernetes::print(&input, printer);
    }
    let root = services.groups(false).await?;
    let Some(group) = pruned(&root, &chosen).map(smallest) else {
        return Err(
            ClientError::not_found("there is nothing to export").hint("`mesita ps` lists the services")
        );
    };
    for warning in warnings(&root, &group, &chosen) {
        printer.warning(&warning);
    }
    printer.file(&group, chosen.into_iter().map(str::to_owned).collect())?;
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

/// A group with only the chosen apps and pods. `None` if there are none in it.
fn pruned(group: &Value, chosen: &BTreeSet<&str>) -> Option<Value> {
    let list = |key: &str| group[key].as_array().into_iter().flatten();
    let is_chosen = |service: &&Value| service["id"].as_str().is_some_and(|id| chosen.contains(id));
    let apps: Vec<Value> = list("apps").filter(is_chosen).map(without_version).collect();
    // Groups list the status of each pod, which contains its definition.
    let pods = list("pods").filter_map(|pod| pod.get("spec")).filter(is_chosen);
    let pods: Vec<Value> = pods.map(without_version).collect();
    let groups: Vec<Value> = list("groups").filter_map(|inner| pruned(inner, chosen)).collect();
    if apps.is_empty() && pods.is_empty() && groups.is_empty() {
        return None;
    }
    let mut kept = Map::new();
    kept.insert("id".to_owned(), group["id"].clone());
    // Marathon would remove what an empty list does not have.
    for (key, list) in [("apps", apps), ("pods", pods), ("groups", groups)] {
        if !list.is_empty() {
            kept.insert(key.to_owned(), Value::Array(list));
        }
    }
    if list("dependencies").next().is_some() {
        kept.insert("dependencies".to_owned(), group["dependencies"].clone());
    }
    if group["enforceRole"] == true {
        kept.insert("enforceRole".to_owned(), json!(true));
    }
    Some(Value::Object(kept))
}

fn without_version(app: &Value) -> Value {
    let mut app = app.clone();
    if let Some(object) = app.as_object_mut() {
        object.retain(|key, _| !READ_ONLY.contains(&key.as_str()));
    }
    app
}

/// The innermost group that has everything. A PUT of the document then changes no other group.
fn smallest(mut group: Value) -> Value {
    // Apart from its ID, such a group has only another group.
    while group.as_object().is_some_and(|object| object.len() == 2)
        && let Some([only]) = group["groups"].as_array().map(Vec::as_slice)
    {
        group = only.clone();
    }
    group
}

/// What Marathon or another cluster would not get from the document, and what it would lose.
fn warnings(root: &Value, exported: &Value, chosen: &BTreeSet<&str>) -> Vec<String> {
    let kept = ListedGroup::all(exported);
    let mut services_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let services = ListedGroup::all(root).into_iter().flat_map(|group| group.services);
    for ListedService { id, is_pod, definition } in services {
        let texts = match (chosen.contains(id.as_str()), is_pod) {
            (true, true) => {
                let error = "Marathon takes pods only at /v2/pods, and ignores them in this document";
                std::iter::once(error.to_owned()).chain(losses(&readable_part(&definition))).collect()
            }
            (true, false) => losses(&readable_part(&definition)),
            (false, false) if is_removed(&id, &kept) => {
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
    let secrets = (!app.secrets.is_empty()).then(|| "the values of secrets are not exported".to_owned());
    ignored.chain(secrets).collect()
}

/// Whether Marathon removes an app if it gets a document with the groups `kept`, and without this app. A group without
/// the member `apps` or `groups` keeps those that it has.
fn is_removed(id: &str, kept: &[ListedGroup]) -> bool {
    let find = |path: &str| kept.iter().find(|group| group.path == path);
    let Some(group) = ids::groups_above(id).find_map(find) else { return false };
    let is_in = |path: &str| ids::parent(path) == Some(group.path.as_str());
    if is_in(id) { !group.services.is_empty() } else { kept.iter().any(|inner| is_in(&inner.path)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> Value {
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
        json!({ "id": "/", "apps": [], "groups": [shop, mail] })
    }

    fn exported(ids: &[&str]) -> Value {
        pruned(&root(), &ids.iter().copied().collect()).map(smallest).expect("apps")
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
        assert!(pruned(&root(), &["/shop/other"].into()).is_none());
    }

    #[test]
    fn what_gets_lost_is_said() {
        let said = |ids: &[&str]| warnings(&root(), &exported(ids), &ids.iter().copied().collect());
        let expected = [
            "Marathon ignores the label mesita/restart: /shop/web",
            "Marathon takes pods only at /v2/pods, and ignores them in this document: /shop/pod",
        ];
        assert_eq!(said(&["/shop/web", "/shop/pod"]), expected, "the group /shop/data stays as it is");
        let expected = [
            "a PUT of this document to /v2/groups removes other apps, such as: /shop/data/cache",
            "the values of secrets are not exported: /shop/data/db",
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
