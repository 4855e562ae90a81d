//! Uploads a project's secrets to the cluster's encrypted secret store.
//!
//! The secret store accepts neither directories nor large values, and a command cannot send what its user is not
//! allowed to read. Such a secret remains a bind mount if the command runs on the only node. It never becomes an
//! archive, because the masters do not encrypt archives.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use mesita_api::projects::{Apply, ProjectChange};
use mesita_api::secrets::{MAX_SECRET_BYTES, SecretValue};
use mesita_client::cluster::target::Target;
use mesita_client::services::client::{MarathonClient, if_found};
use mesita_client::services::projects::{ProjectClient, if_allowed};
use mesita_client::services::secret_value::value_of;
use mesita_client::services::secrets::{decoded, path, store};
use mesita_client::{Exit, Reporter, Result};
use mesita_compose::apps::take_secrets_from_store;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::FileContent;
use mesita_images::archives::ClusterArchives;
use mesita_messages::registry_logins::LoginScope;

use super::deploy_context;
use super::mounts::DeployContext;
use crate::replaced_secrets::ReplacedSecrets;

/// The values of the secrets that the services of a project mount, by their names in the store.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProjectSecrets(BTreeMap<String, SecretValue>);

impl ProjectSecrets {
    /// Reads the values, and lets the services get them from the store. `logins` has credentials for the nodes, by registry.
    ///
    /// # Errors
    /// A secret cannot be read.
    pub(crate) fn take(
        project: &mut Project,
        archives: &ClusterArchives,
        target: &Target,
        logins: &BTreeMap<String, SecretValue>,
    ) -> Result<Self> {
        let name_of = |registry: &str| LoginScope::Deploy(&project.name).secret_name(registry);
        let mut values: BTreeMap<_, _> =
            logins.iter().map(|(registry, login)| (name_of(registry), login.clone())).collect();
        for (name, content) in secrets_for_store(project, archives, target) {
            if let Some(value) = value_of(content)? {
                values.insert(name, SecretValue::new(value));
            }
        }
        Ok(Self(values))
    }

    /// Puts the values into the store of the cluster. Each instance that starts from now on gets them, also one of the old
    /// release. So this must follow all that may fail before the release is sent.
    ///
    /// # Errors
    /// The store refuses a value.
    pub(crate) async fn store(&self, services: &MarathonClient) -> Result<()> {
        for (name, value) in &self.0 {
            store(services, name, value.bytes()).await?;
        }
        Ok(())
    }

    /// Forgets the values that would replace those in the store, and warns of them. A one-off task must not change what the
    /// deployed services get at their next start.
    ///
    /// # Errors
    /// The cluster does not show a value.
    pub(crate) async fn keep_only_new(
        &mut self,
        services: &MarathonClient,
        reporter: &dyn Reporter,
    ) -> Result<()> {
        for (name, value) in std::mem::take(&mut self.0) {
            let Some(answer) = if_found(services.get(&path(&name)?).await)? else {
                self.0.insert(name, value);
                continue;
            };
            if decoded(&answer)? != value.bytes() {
                reporter.warning(&format!(
                    "the task uses the deployed value of the secret {name}, which differs from your local \
                     value; run `mesita deploy` to update it"
                ));
            }
        }
        Ok(())
    }

    /// Stores the values that have changed. Before it replaces one, it asks whether the cluster would accept the release.
    /// Returns the earlier values.
    ///
    /// # Errors
    /// The cluster would refuse the release, or the store refuses a value.
    pub(crate) async fn store_for(&self, client: &ProjectClient, apply: &Apply) -> Result<ReplacedSecrets> {
        let mut changed = Self::default();
        let mut replaced = ReplacedSecrets::default();
        let mut replaces_one = false;
        for (name, value) in &self.0 {
            match client.services().get(&path(name)?).await.and_then(|answer| decoded(&answer)) {
                Ok(stored) if stored == value.bytes() => continue,
                Err(error) if error.exit == Exit::NotFound => {}
                Ok(stored) => {
                    replaces_one = true;
                    replaced.add(name, SecretValue::new(stored), value.clone());
                }
                // A value that the cluster does not show may differ.
                Err(_) => replaces_one = true,
            }
            changed.0.insert(name.clone(), value.clone());
        }
        if replaces_one {
            // An earlier version knows no minimum run time.
            let change = ProjectChange::Apply(Apply { min_run_ms: None, ..apply.clone() });
            if_allowed(client.dry_run(&change).await)?;
        }
        changed.store(client.services()).await?;
        Ok(replaced)
    }
}

/// Lets the services get their secrets from the store, except for those that stay in place. Returns what the store must contain.
pub fn secrets_for_store(
    project: &mut Project,
    archives: &ClusterArchives,
    target: &Target,
) -> BTreeMap<String, FileContent> {
    let context = deploy_context(archives, target, Some(project));
    take_for_store(project, context)
}

/// Whether a service gets a secret from this machine at a path of its container.
pub(super) fn is_in_place(project: &Project, service: &str, container_path: &str) -> bool {
    let mounts = project.services.get(service).into_iter().flat_map(|service| &service.secrets);
    mounts
        .filter(|mount| mount.target == container_path)
        .filter_map(|mount| project.secrets.get(&mount.source))
        .any(|secret| !matches!(secret.content, FileContent::Stored(_)))
}

/// Warns about each `uid`, `gid` or `mode` that works on a laptop, but not for a secret from the store. The reader has
/// already warned about those of other secrets. Call this before the secrets are taken.
pub(crate) fn owner_warnings(project: &Project) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, service) in &project.services {
        for mount in &service.secrets {
            let content = project.secrets.get(&mount.source).map(|secret| &secret.content);
            let has_owner = mount.uid.is_some() || mount.gid.is_some() || mount.mode.is_some();
            if has_owner && matches!(content, Some(FileContent::Text(_))) {
                warnings.push(format!(
                    "{name}: the uid, gid and mode of the secret {} have no effect on servers, where every user \
                     in the container can read it",
                    mount.source
                ));
            }
        }
    }
    warnings
}

fn take_for_store(project: &mut Project, context: DeployContext) -> BTreeMap<String, FileContent> {
    if !context.is_on_only_node || !context.allows_host_paths || context.has_cluster_backup {
        return take_secrets_from_store(project);
    }
    let all = std::mem::take(&mut project.secrets);
    let (stored, in_place): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.into_iter().partition(|(_, secret)| fits_store(&secret.content));
    project.secrets = stored;
    let contents = take_secrets_from_store(project);
    project.secrets.extend(in_place);
    contents
}

fn fits_store(content: &FileContent) -> bool {
    match content {
        FileContent::Stored(_) => true,
        FileContent::Text(text) => text.len() <= MAX_SECRET_BYTES,
        FileContent::File(path) => match is_small_file(path) {
            Ok(is_small) => is_small,
            // The engine can mount what this user may not read. `ProjectSecrets::take` reports the other errors.
            Err(error) => error.kind() != io::ErrorKind::PermissionDenied,
        },
    }
}

/// Whether a path is a regular file within the limit of the store. Fails if this user cannot read it.
fn is_small_file(path: &Path) -> io::Result<bool> {
    let metadata = path.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_SECRET_BYTES as u64 {
        return Ok(false);
    }
    File::open(path).map(|_| true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::{Arc, Mutex};

    use axum::Router;
    use axum::http::{Method, StatusCode, Uri};
    use mesita_client::local::folder;
    use mesita_compose::reader::Request;

    use super::*;
    use crate::fixtures_tests::{RecordingReporter, serve};

    const COMPOSE: &str = "
name: shop
services:
  web: { image: web, secrets: [small, large, folder] }
secrets:
  small: { file: ./small }
  large: { file: ./large }
  folder: { file: ./folder }
";
    const ON_NODE: DeployContext =
        DeployContext { is_on_only_node: true, allows_host_paths: true, has_cluster_backup: false };

    /// The secrets of web that stay in place. The store gets all others.
    fn in_place(context: DeployContext) -> Vec<String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("compose.yaml"), COMPOSE).expect("written");
        fs::write(path("small"), vec![0; MAX_SECRET_BYTES]).expect("written");
        fs::write(path("large"), vec![0; MAX_SECRET_BYTES + 1]).expect("written");
        fs::create_dir(path("folder")).expect("created");
        let request = Request { current_directory: directory.path().to_owned(), ..Request::default() };
        let mut project = folder::load(&request).expect("a valid file").project;
        let stored = take_for_store(&mut project, context);
        let mut names = Vec::new();
        for name in ["small", "large", "folder"] {
            let stays = is_in_place(&project, "web", &format!("/run/secrets/{name}"));
            assert_ne!(stays, stored.contains_key(&format!("shop/{name}")), "{name}");
            if stays {
                names.push(name.to_owned());
            }
        }
        names
    }

    #[test]
    fn an_owner_that_only_a_laptop_applies_gets_a_warning() {
        let directory = tempfile::tempdir().expect("a directory");
        let text = "name: shop\nservices: {web: {image: web, secrets: [{source: key, mode: 0400}, plain]}}\n\
            secrets: {key: {environment: KEY}, plain: {environment: KEY}}";
        fs::write(directory.path().join("compose.yaml"), text).expect("written");
        let mut request = Request { current_directory: directory.path().to_owned(), ..Request::default() };
        request.environment.insert("KEY".to_owned(), "value".to_owned());
        let warnings = owner_warnings(&folder::load(&request).expect("a valid file").project);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].starts_with("web: the uid, gid and mode of the secret key have no effect"));
    }

    #[test]
    fn a_secret_that_the_store_cannot_take_stays_in_place_on_the_only_node() {
        assert_eq!(in_place(ON_NODE), ["large", "folder"]);
        assert!(!fits_store(&FileContent::Text("x".repeat(MAX_SECRET_BYTES + 1))));
    }

    /// Stores a value in a cluster that answers the question for the present one so, and refuses each release. Returns whether
    /// that has succeeded, and the requests that followed the question.
    async fn store_in(status: StatusCode, present: &'static str) -> (bool, Vec<&'static str>) {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        let answer = move |method: Method, uri: Uri| {
            let mut recorded = recorded.lock().expect("not poisoned");
            let answer = if method == Method::GET {
                (status, serde_json::json!({ "value": present }).to_string())
            } else if uri.query() == Some("dryRun=true") {
                recorded.push("dry run");
                (StatusCode::CONFLICT, "{}".to_owned())
            } else {
                recorded.push("store");
                (StatusCode::OK, "{}".to_owned())
            };
            std::future::ready(answer)
        };
        let services = serve(Router::new().fallback(answer)).await;
        let client = ProjectClient::new(services.target(), "shop").expect("a client");
        let secrets = ProjectSecrets([("shop/key".to_owned(), SecretValue::new(b"new".to_vec()))].into());
        let is_stored = secrets.store_for(&client, &Apply::default()).await.is_ok();
        let requests = requests.lock().expect("not poisoned").clone();
        (is_stored, requests)
    }

    #[tokio::test]
    async fn a_release_that_the_cluster_would_refuse_replaces_no_secret() {
        assert_eq!(store_in(StatusCode::OK, "old").await, (false, vec!["dry run"]));
        assert_eq!(store_in(StatusCode::FORBIDDEN, "").await, (false, vec!["dry run"]));
    }

    #[tokio::test]
    async fn unchanged_and_new_secrets_need_no_dry_run() {
        assert_eq!(store_in(StatusCode::OK, "new").await, (true, Vec::new()));
        assert_eq!(store_in(StatusCode::NOT_FOUND, "").await, (true, vec!["store"]));
    }

    #[tokio::test]
    async fn a_one_off_task_adds_secrets_but_replaces_none() {
        let answer = |uri: Uri| {
            let status = if uri.path().ends_with("/new") { StatusCode::NOT_FOUND } else { StatusCode::OK };
            std::future::ready((status, r#"{ "value": "deployed" }"#))
        };
        let services = serve(Router::new().fallback(answer)).await;
        let values = [("shop/new", "mine"), ("shop/same", "deployed"), ("shop/other", "mine")];
        let mut secrets = ProjectSecrets(
            values.map(|(name, value)| (name.to_owned(), SecretValue::new(value.into()))).into(),
        );
        let reporter = RecordingReporter::default();
        secrets.keep_only_new(&services, &reporter).await.expect("answered");
        assert_eq!(Vec::from_iter(secrets.0.keys()), ["shop/new"]);
        let warnings = reporter.warnings();
        assert!(warnings.len() == 1 && warnings[0].contains("secret shop/other"), "{warnings:?}");
    }

    #[test]
    fn no_secret_stays_where_a_node_or_a_backup_would_lack_it() {
        for context in [
            DeployContext { is_on_only_node: false, ..ON_NODE },
            DeployContext { allows_host_paths: false, ..ON_NODE },
            DeployContext { has_cluster_backup: true, ..ON_NODE },
        ] {
            assert_eq!(in_place(context), [""; 0], "{context:?}");
        }
    }
}
