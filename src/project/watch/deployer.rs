//! Deploys the apps that change during `mesita dev --watch`, and reports the results of those deployments.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use futures_util::future::{FutureExt as _, LocalBoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use mesita_api::marathon::Volume;
use mesita_api::task_labels::SERVICE;
use mesita_client::services::client::{Change, MarathonClient};
use mesita_client::services::state::Instance;
use mesita_client::{ClientError, Reporter, Result};
use mesita_os::files::private_directory;

use super::decide::{FileTargets, Source};
use crate::deployments::wait::{self, DEPLOY_TIMEOUT, DeploymentFailure};
use crate::digest::sha256;
use crate::local::project_state::ProjectState;
use crate::rollout::Rollout;
use crate::sources::Definitions;
use crate::workload::{Workload, docker_of};

/// Folder in the state directory with the files of `sync+restart`.
const COPIES: &str = "watched";

/// Deploys to the cluster of `dev`.
pub(super) struct Deployer<'a> {
    pub(super) services: &'a MarathonClient,
    pub(super) reporter: &'a dyn Reporter,
    /// Sends apps to the cluster. It leaves the orphans to [`Deployer::update`].
    rollout: Rollout,
    /// The apps of the definitions that were deployed last.
    apps: Vec<Workload>,
    /// Where the copies are kept that instances mount. `None` without a compose project.
    copies: Option<PathBuf>,
    /// Files of this machine that the instances of an app mount, by the ID of the app and the path in the container.
    mounts: BTreeMap<String, BTreeMap<String, PathBuf>>,
    /// Work that goes on while the next changes are handled.
    background: FuturesUnordered<LocalBoxFuture<'a, ()>>,
}

impl<'a> Deployer<'a> {
    pub(super) fn new(
        apps: Vec<Workload>,
        definitions: &Definitions,
        services: &'a MarathonClient,
        reporter: &'a dyn Reporter,
    ) -> Self {
        let mounts = BTreeMap::new();
        let background = FuturesUnordered::new();
        let rollout = Rollout::keeping_orphans(definitions);
        // The apps could not have been made without that directory.
        let state =
            definitions.compose_project().and_then(|project| ProjectState::mapping_options(project).ok());
        let copies = state.map(|options| options.state_directory.join(COPIES));
        Self { services, reporter, rollout, apps, copies, mounts, background }
    }

    /// Runs the work in the background until a part of it ends. Never completes if there is none.
    pub(super) async fn run_background(&mut self) {
        if self.background.next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Deploys the apps that changed, and those with the images of `rebuilt` services. Treats services that are gone from the definitions
    /// as `definitions` says.
    ///
    /// # Errors
    /// The cluster refuses an app. Then nothing has changed.
    pub(super) async fn update(
        &mut self,
        apps: Vec<Workload>,
        definitions: &Definitions,
        rebuilt: &BTreeSet<String>,
    ) -> Result<()> {
        self.rollout = Rollout::keeping_orphans(definitions);
        let deployed = outdated(&self.apps, &apps, rebuilt);
        let changed = Vec::from_iter(apps.iter().filter(|app| !self.apps.contains(app)).map(name_of));
        if !deployed.is_empty() {
            self.deploy(&deployed).await?;
        }
        for name in changed {
            self.reporter.note(&format!("{name}: deploying its new definition"));
        }
        let is_gone = |old: &&Workload| !apps.iter().any(|app| app.id() == old.id());
        let gone: Vec<&Workload> = self.apps.iter().filter(is_gone).collect();
        let is_of_compose = |app: &&Workload| app.label(SERVICE).is_some();
        for app in gone.iter().filter(|app| !is_of_compose(app)) {
            let name = name_of(app);
            self.reporter.note(&format!(
                "{name}: no longer defined, but still running; run `mesita stop {name}` to stop it"
            ));
        }
        let has_orphans = gone.iter().any(is_of_compose);
        self.apps = apps;
        if has_orphans {
            definitions.orphans().apply(self.services, DEPLOY_TIMEOUT, self.reporter).await?;
        }
        Ok(())
    }

    async fn deploy(&self, apps: &[Workload]) -> Result<()> {
        let mounted: Vec<Workload> = apps.iter().map(|app| self.with_mounts(app)).collect();
        let sent =
            Box::pin(self.rollout.send(self.services, &mounted, true, DEPLOY_TIMEOUT, self.reporter)).await?;
        let names: Vec<&str> = apps.iter().map(name_of).collect();
        self.report_end(names.join(", "), sent.change);
        Ok(())
    }

    /// The app with the files that its instances mount.
    fn with_mounts(&self, app: &Workload) -> Workload {
        let mut app = app.clone();
        let Some(mounts) = self.mounts.get(app.id()) else { return app };
        if let Some(container) = app.as_app_mut().and_then(|app| app.container.as_mut()) {
            container.volumes.retain(|volume| !mounts.contains_key(&volume.container_path));
            for (target, file) in mounts {
                container.volumes.push(Volume {
                    container_path: target.clone(),
                    host_path: Some(file.to_string_lossy().into_owned()),
                    mode: "RO".to_owned(),
                    external: None,
                    persistent: None,
                    secret: None,
                });
            }
        }
        app
    }

    /// Reports in the background how a deployment ends.
    fn report_end(&self, names: String, change: Change) {
        let services = self.services;
        let reporter = self.reporter;
        let waiting = async move {
            match wait::with_reasons(services, &change, DEPLOY_TIMEOUT, reporter).await {
                Ok(()) => reporter.note(&format!("{names}: change deployed")),
                // The next change took its place.
                Err(DeploymentFailure::Undone(_)) => {}
                Err(failure) => {
                    reporter.error(&failure.in_own_cluster(services, &change, DEPLOY_TIMEOUT).await);
                }
            }
        };
        self.background.push(waiting.boxed_local());
    }
}

/// What the rules of `develop.watch` need.
impl<'a> Deployer<'a> {
    /// Adds work that goes on while the next changes are handled.
    pub(super) fn in_background(&self, work: impl Future<Output = ()> + 'a) {
        self.background.push(work.boxed_local());
    }

    /// The running instances of an app.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub(super) async fn instances(&self, id: &str) -> Result<Vec<Instance>> {
        let mut instances = self.services.instances(id).await?;
        instances.retain(Instance::is_running);
        Ok(instances)
    }

    /// Replaces the instances of an app. The new ones mount copies of `files`, in addition to those of earlier calls. These
    /// mounts outlive the watch, and the user may rename the originals.
    ///
    /// # Errors
    /// A file cannot be copied, or the cluster refuses the change.
    pub(super) async fn restart(&mut self, id: &str, files: FileTargets) -> Result<()> {
        let before = self.mounts.get(id).cloned().unwrap_or_default();
        let mut mounts = before.clone();
        for (target, source) in files {
            match (source, &self.copies) {
                (Source::File(file), Some(copies)) if file.is_file() => {
                    let name = sha256(format!("{id}:{target}").as_bytes());
                    let copy = copy_into(copies, &name, &file).map_err(|error| {
                        ClientError::new(format!(
                            "cannot copy {} to {}: {error}",
                            file.display(),
                            copies.display()
                        ))
                    })?;
                    mounts.insert(target, copy);
                }
                // A link to a folder.
                (Source::File(file), _) if file.exists() => drop(mounts.insert(target, file)),
                _ => drop(mounts.remove(&target)),
            }
        }
        let have_mounts_changed = mounts != before;
        self.mounts.insert(id.to_owned(), mounts);
        let app = self.apps.iter().find(|app| app.id() == id);
        if have_mounts_changed && let Some(app) = app {
            let deployed = self.deploy(std::slice::from_ref(app)).await;
            if deployed.is_err() {
                // The cluster lacks the new mounts, so the next change of these files must send them again.
                self.mounts.insert(id.to_owned(), before);
            }
            return deployed;
        }
        let change = self.services.restart(&[id.to_owned()], true).await?;
        self.report_end(app.map_or(id, name_of).to_owned(), change);
        Ok(())
    }

    /// Lets the next instances of an app have only the files of its image.
    pub(super) fn forget_files(&mut self, id: &str) {
        self.mounts.remove(id);
    }
}

/// Copies a file with its mode and its owner, so that the same users can read it. Returns the path of the copy.
fn copy_into(directory: &Path, name: &str, original: &Path) -> io::Result<PathBuf> {
    private_directory(directory)?;
    let copy = tempfile::NamedTempFile::new_in(directory)?;
    fs::copy(original, copy.path())?;
    let metadata = fs::metadata(original)?;
    match chown(copy.path(), Some(metadata.uid()), Some(metadata.gid())) {
        // Only root can give a file away.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        changed => changed?,
    }
    let path = directory.join(name);
    copy.persist(&path)?;
    Ok(path)
}

/// The name of a service in the compose file, or else the ID of the app.
fn name_of(app: &Workload) -> &str {
    app.label(SERVICE).unwrap_or_else(|| app.id())
}

/// The apps that differ from those that run, or have the image of a `rebuilt` service.
fn outdated(running: &[Workload], apps: &[Workload], rebuilt: &BTreeSet<String>) -> Vec<Workload> {
    let image_of = |app: &Workload| Some(docker_of(app.as_app()?)?.image.clone());
    let built = apps.iter().filter(|app| rebuilt.contains(name_of(app)));
    let images: BTreeSet<String> = built.filter_map(image_of).collect();
    let is_outdated = |app: &&Workload| {
        !running.contains(app) || image_of(app).is_some_and(|image| images.contains(&image))
    };
    apps.iter().filter(is_outdated).cloned().collect()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;
    use axum::routing::post;
    use serde_json::json;

    use super::*;
    use crate::fixtures_tests::{RecordingReporter, app_of, serve};

    #[tokio::test]
    async fn a_restart_does_not_stand_in_for_mounts_that_the_cluster_has_refused() {
        let restart = post(async || json!({ "deploymentId": "d" }).to_string());
        let routes =
            Router::new().route("/v2/apps/web/restart", restart).fallback(async || StatusCode::BAD_REQUEST);
        let services = serve(routes).await;
        let reporter = RecordingReporter::default();
        let app = app_of(&json!({ "id": "/web", "container": { "docker": { "image": "web" } } }));
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join("web.conf");
        fs::write(&file, "").expect("written");
        let mut deployer = Deployer {
            services: &services,
            reporter: &reporter,
            rollout: Rollout::default(),
            apps: vec![app.into()],
            copies: Some(folder.path().join(COPIES)),
            mounts: BTreeMap::new(),
            background: FuturesUnordered::new(),
        };
        let files = FileTargets::from([("/etc/web".to_owned(), Source::File(file))]);
        deployer.restart("/web", files.clone()).await.expect_err("the cluster refuses the mount");
        deployer.restart("/web", files).await.expect_err("a plain restart would lack the file");
        deployer.restart("/web", FileTargets::new()).await.expect("no mount is needed");
    }

    #[test]
    fn each_user_of_a_rebuilt_image_is_deployed() {
        let app = |name: &str, image: &str| {
            let container = serde_json::json!({ "type": "DOCKER", "docker": { "image": image } });
            let labels = serde_json::json!({ SERVICE: name });
            let document = serde_json::json!({ "id": format!("/shop/{name}"), "container": container, "labels": labels });
            Workload::of_document(&document).expect("an app")
        };
        let running =
            [app("web", "shop"), app("worker", "shop"), app("db", "postgres"), app("cache", "redis:6")];
        let apps = [&running[..3], &[app("cache", "redis:7")]].concat();
        let deployed = outdated(&running, &apps, &["web".to_owned()].into());
        assert_eq!(Vec::from_iter(deployed.iter().map(name_of)), ["web", "worker", "cache"]);
    }
}
