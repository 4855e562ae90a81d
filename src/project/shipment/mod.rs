//! Prepares a deployment to one or more nodes. Containers there cannot access this machine's images or files, so
//! [`Shipment::adapt`] uploads them to the masters and changes the apps accordingly:
//!
//! - Each service records the image that was chosen for it ([`mesita_images::for_nodes`]). An image from this machine
//!   gets a *pinned* name, which identifies its exact content, such as `web:mesita-0123456789abcdef`.
//! - A project file or directory becomes an archive, which the volume's host path refers to.
//!
//! So every change to an image or a file changes the app. `secrets` puts the project's secrets into the cluster's
//! encrypted secret store. `mounts` decides which paths stay *in place*, that is, remain bind mounts on the node.

mod mounts;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesita_agent::containerizer::pack_reproducibly;
use mesita_api::archives::SnapshotPath;
use mesita_api::docker::Parameter;
use mesita_api::marathon::{App, Volume};
use mesita_api::secrets::MAX_SECRET_BYTES;
use mesita_api::task_labels::{PROJECT, SERVICE};
use mesita_base::limits;
use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, ProgressDisplay, Reporter, Result};
use mesita_compose::apps::{HostPathKind, shared_mount};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::MountSource;
use mesita_docker::engine::Engine;
use mesita_images::archives::{ClusterArchives, DeployedApp, archive_of};
use mesita_images::for_nodes::{ChosenImage, ChosenImages};
use mesita_os::file_ranges::FileRanges;

use self::mounts::{Delivery, DeployContext, Mount};
pub use self::secrets::secrets_for_store;
pub(crate) use self::secrets::{ProjectSecrets, owner_warnings};
use crate::cluster_search;
use crate::local::project_state::ProjectState;
use crate::workload::{Workload, docker_of, docker_of_mut};

/// Whether a backup of a project also saves the cluster's state to S3. A restore from there has only what the masters had.
fn has_cluster_backup(project: &Project) -> bool {
    let mut policies =
        project.volumes.values().flat_map(|volume| &volume.backups).map(|backup| &backup.policy);
    policies.any(|policy| policy.to.starts_with("s3://") && policy.cluster != Some(false))
}

fn deploy_context(archives: &ClusterArchives, target: &Target, project: Option<&Project>) -> DeployContext {
    DeployContext {
        is_on_only_node: !archives.status.has_several_machines && !cluster_search::is_remote(target),
        allows_host_paths: !archives.status.refuses_host_paths,
        has_cluster_backup: project.is_some_and(has_cluster_backup),
    }
}

/// What apps need from this machine, on its way to the masters.
pub struct Shipment<'a> {
    archives: &'a ClusterArchives,
    /// The compose project, if the apps come from one.
    project: Option<&'a Project>,
    /// The folders whose files other machines need.
    folders: Vec<PathBuf>,
    engine: Engine,
    /// Shows the progress. `None` if nothing is sent: then the result only says how the apps would look.
    display: Option<Box<dyn ProgressDisplay>>,
    /// The images of the project's services.
    images: &'a ChosenImages,
    /// The pinned names of the images that the masters have received.
    sent: BTreeSet<String>,
    /// The archive of each copied path, which many services may mount.
    copies: BTreeMap<PathBuf, SnapshotPath>,
    /// The deployed apps of the project.
    deployed: Vec<DeployedApp>,
    context: DeployContext,
    /// What works differently than the user may expect.
    warnings: Vec<String>,
}

impl<'a> Shipment<'a> {
    /// Sends what apps need to the masters of `target`.
    ///
    /// # Errors
    /// There is no state directory, or the cluster does not answer.
    pub async fn new(
        archives: &'a ClusterArchives,
        target: &Target,
        project: Option<&'a Project>,
        images: &'a ChosenImages,
        reporter: &dyn Reporter,
    ) -> Result<Self> {
        let preview = Self::preview(archives, target, project, images).await?;
        Ok(Self { display: Some(reporter.progress()), ..preview })
    }

    /// Finds out how the apps would look, without sending anything.
    ///
    /// # Errors
    /// There is no state directory, or the cluster does not answer.
    pub async fn preview(
        archives: &'a ClusterArchives,
        target: &Target,
        project: Option<&'a Project>,
        images: &'a ChosenImages,
    ) -> Result<Self> {
        let context = deploy_context(archives, target, project);
        let mut shipment = Self {
            archives,
            project,
            folders: Vec::new(),
            engine: Engine::default(),
            display: None,
            images,
            sent: BTreeSet::new(),
            copies: BTreeMap::new(),
            deployed: Vec::new(),
            context,
            warnings: Vec::new(),
        };
        if let Some(project) = project {
            // Configs that are no files of the user are in the state directory.
            let state_directory = ProjectState::mapping_options(project)?.state_directory;
            shipment.folders = vec![project.folder.clone(), state_directory];
            shipment.deployed = archives.deployed_apps(&project.name).await?;
        }
        Ok(shipment)
    }

    /// Ends the display of the progress. Returns what works differently than the user may expect.
    pub fn finish(self) -> Vec<String> {
        if let Some(display) = self.display {
            display.finish();
        }
        self.warnings
    }

    /// Changes an app or a pod so that it can run on every machine.
    ///
    /// # Errors
    /// An image or a file is missing or too large, or the masters do not take it.
    pub async fn adapt(&mut self, workload: &mut Workload) -> Result<()> {
        match workload {
            Workload::App(app) => self.adapt_app(app).await,
            Workload::Pod(pod) => {
                let images = pod.containers.iter_mut().filter_map(|container| container.image.as_mut());
                images.for_each(|image| self.use_loaded_image(&mut image.id));
                Ok(())
            }
        }
    }

    /// [`Shipment::adapt`] for an app.
    ///
    /// # Errors
    /// The same as those of [`Shipment::adapt`].
    pub async fn adapt_app(&mut self, app: &mut App) -> Result<()> {
        // The host paths in a Marathon definition are those of the machines that run the tasks.
        if self.project.is_none_or(|project| app.labels.get(PROJECT) != Some(&project.name)) {
            docker_of_mut(app).into_iter().for_each(|docker| self.use_loaded_image(&mut docker.image));
            return Ok(());
        }
        let service = app.labels.get(SERVICE).unwrap_or(&app.id).clone();
        if self.archives.status.has_several_machines {
            check_shares_nothing(&service, app)?;
        }
        if let Some(image) = self.images.services.get(&service) {
            image.record.record_in(app);
            self.send_image(image).await?;
        }
        let Some(container) = &mut app.container else { return Ok(()) };
        for volume in &mut container.volumes {
            if self.is_secret_in_place(&service, volume) {
                self.warnings.push(format!(
                    "{service} bind-mounts the secret {} from the host, because the cluster stores only \
                     readable files of at most {} KiB",
                    volume.container_path,
                    MAX_SECRET_BYTES / 1024
                ));
            } else {
                self.adapt_volume(&service, volume).await?;
            }
        }
        Ok(())
    }

    /// Replaces the name that `mesita image load` has given an image by its pinned name.
    fn use_loaded_image(&self, name: &mut String) {
        if let Some(loaded) = self.archives.image_with_alias(name) {
            name.clone_from(&loaded.name);
        }
    }

    /// Gives the masters an image that comes from this machine.
    async fn send_image(&mut self, image: &ChosenImage) -> Result<()> {
        let (Some(local), Some(display)) = (&image.upload, &mut self.display) else { return Ok(()) };
        if self.sent.insert(local.pinned().to_owned()) {
            let client = self.engine.client().await.map_err(ClientError::of)?;
            Box::pin(self.archives.keep_image(client, local, &[], &mut **display)).await?;
        }
        Ok(())
    }

    fn is_secret_in_place(&self, service: &str, volume: &Volume) -> bool {
        self.project.is_some_and(|project| secrets::is_in_place(project, service, &volume.container_path))
    }

    /// Turns a bind mount into an archive, leaves it as it is, or refuses it, as `mounts::delivery` decides.
    async fn adapt_volume(&mut self, service: &str, volume: &mut Volume) -> Result<()> {
        let Some(path) = volume.host_path.as_ref().map(PathBuf::from) else { return Ok(()) };
        let is_read_only = volume.mode == "RO";
        let shown = path.display();
        let refused = |problem: &str, hint: &str| {
            Err(ClientError::usage(format!("{service} mounts {shown}, {problem}")).hint(hint))
        };
        match mounts::delivery(&self.describe(service, &path, is_read_only), self.context) {
            Delivery::Copy => self.mount_uploaded(service, &path, volume).await?,
            Delivery::InPlace => {
                if self.context.has_cluster_backup {
                    self.warnings.push(format!(
                        "{service} bind-mounts {shown} from the host, so it is not included in backups"
                    ));
                }
            }
            Delivery::OwnPath => {
                let machines = self.archives.status.machines.join(", ");
                self.warnings.push(format!(
                    "{service} mounts {shown}, which is not a project file: it must exist on every host \
                     that may run {service} ({machines})"
                ));
            }
            Delivery::DeployedData(data) => {
                self.warnings.push(format!(
                    "{service} keeps its data in {} on its node, not in {shown}",
                    data.display()
                ));
                volume.host_path = Some(data.to_string_lossy().into_owned());
            }
            Delivery::Ambiguous(data) => {
                let data = data.display();
                let problem = format!(
                    "but the deployed service can write to {data} on its node, and an uploaded copy would \
                     hide that data"
                );
                let hint = format!(
                    "add `:ro` to upload the files from this machine; to keep the files on the node, \
                     deploy from a checkout in which that directory is empty, or move {data} into a named \
                     volume"
                );
                return refused(&problem, &hint);
            }
            Delivery::Missing => return refused("which does not exist", "create it, or remove the mount"),
            Delivery::WritesData => {
                let problem = "which is an empty directory on this machine, not on the service's node";
                return refused(problem, "use a named volume, such as data:/path, for the service's data");
            }
        }
        Ok(())
    }

    /// Uploads a path unless an earlier mount has, and makes the volume a read-only mount of the upload.
    async fn mount_uploaded(&mut self, service: &str, path: &Path, volume: &mut Volume) -> Result<()> {
        let (shown, is_read_only) = (path.display(), volume.mode == "RO");
        if !self.copies.contains_key(path) {
            let packed = match pack(path) {
                Ok(packed) => packed,
                Err(error) if self.context.is_on_only_node && self.context.allows_host_paths => {
                    self.warnings
                        .push(format!("{service} bind-mounts {shown} from the host: {}", error.message));
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            let copy = self.ship(packed).await?;
            self.copies.insert(path.to_owned(), copy);
        }
        volume.host_path = self.copies.get(path).map(ToString::to_string);
        volume.mode = "RO".to_owned();
        if !is_read_only {
            self.warnings.push(format!(
                "{shown} is read-only for {service}, because each node gets its own copy; use a \
                         named volume for data that the service writes"
            ));
        }
        Ok(())
    }

    /// What this machine and the cluster know of a path that a service mounts.
    fn describe<'p>(&self, service: &str, path: &'p Path, is_read_only: bool) -> Mount<'p> {
        let folders: Vec<&Path> = self.folders.iter().map(PathBuf::as_path).collect();
        let kind = kind_of(path);
        let services = self.project.iter().flat_map(|project| project.services.values());
        let mut writable = services.flat_map(|service| &service.mounts).filter(|mount| !mount.is_read_only);
        let is_written = writable.any(|mount| {
            let folder = match &mount.source {
                MountSource::Bind(bind) => Some(bind.path.as_path()),
                MountSource::Volume { name: Some(key), .. } => {
                    self.project.and_then(|project| project.volumes.get(key)?.bound_folder())
                }
                _ => None,
            };
            folder.is_some_and(|folder| mounts::overlap(folder, path))
        });
        let relative = self.project.and_then(|project| path.strip_prefix(&project.folder).ok());
        Mount {
            path,
            shared: shared_mount(path, is_read_only, &folders, kind),
            is_file: path.is_file(),
            is_empty: kind == HostPathKind::EmptyFolder,
            is_written: is_written || !is_read_only,
            deployed: relative.and_then(|relative| {
                mounts::deployed_path(&Vec::from_iter(&self.deployed), service, relative)
            }),
        }
    }

    /// Gives the masters an archive from [`pack`].
    async fn ship(&mut self, (mut file, name): (File, String)) -> Result<SnapshotPath> {
        let archive = archive_of(&mut file)?;
        if let Some(display) = &mut self.display {
            let mut show = |_: u64| display.set(&name, "uploading to the cluster");
            let content = FileRanges::of(file.into(), 0..archive.size_bytes);
            self.archives.send(archive, &content, &mut show).await?;
        }
        Ok(SnapshotPath { archive, name })
    }
}

/// Refuses a service that needs the container of another one, which may run on another machine.
fn check_shares_nothing(service: &str, app: &App) -> Result<()> {
    let Some(docker) = docker_of(app) else { return Ok(()) };
    for parameter in docker.parameters.iter().filter_map(|flag| flag.parsed()) {
        let Some((owner, shared)) = parameter.shared_with_service() else { continue };
        let problem = format!("{service} uses the {shared} of {owner}, so both must run on the same host");
        let hint = match parameter {
            Parameter::NetworkOfService(_) | Parameter::Link(..) => {
                "connect both services to a project network, or run the project on a single host"
            }
            _ => "run the project on a single host",
        };
        return Err(ClientError::usage(problem).hint(hint));
    }
    Ok(())
}

/// What this machine has at a path.
fn kind_of(path: &Path) -> HostPathKind {
    match fs::metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            HostPathKind::Missing
        }
        // Something may be there. `pack` reports why it cannot be read.
        Err(_) => HostPathKind::Files,
        Ok(found) if found.is_file() => HostPathKind::Files,
        Ok(found) if found.is_dir() => {
            // A folder that cannot be read leads to an error when it is packed.
            let is_empty = fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
            if is_empty { HostPathKind::EmptyFolder } else { HostPathKind::Files }
        }
        Ok(_) => HostPathKind::Special,
    }
}

/// Packs a file or folder into a temporary file. Also returns its name in the archive.
fn pack(path: &Path) -> Result<(File, String)> {
    let shown = path.display();
    let failed = |error: io::Error| ClientError::new(format!("cannot copy {shown}: {error}"));
    // A link would lead to nothing on another machine.
    let real_path = path.canonicalize().map_err(failed)?;
    let bytes = usize::try_from(size_of_tree(&real_path).map_err(failed)?).unwrap_or(usize::MAX);
    limits::COPIED_MOUNT
        .check(bytes)
        .map_err(|exceeded| ClientError::usage(format!("{shown} {exceeded}")))?;
    let name = path.file_name().map_or_else(|| "root".to_owned(), |name| name.to_string_lossy().into_owned());
    let file = tempfile::tempfile().map_err(failed)?;
    pack_reproducibly(&real_path, Path::new(&name), &file).map_err(failed)?;
    Ok((file, name))
}

/// The total size of the files at and below a path. Follows no link.
fn size_of_tree(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() {
        return Ok(metadata.len());
    }
    fs::read_dir(path)?.map(|entry| size_of_tree(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_exists_can_be_copied() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        fs::create_dir_all(path("empty")).expect("created");
        fs::create_dir_all(path("full")).expect("created");
        fs::write(path("full/file"), "x").expect("written");
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).expect("bound");
        for (name, kind) in [
            ("none", HostPathKind::Missing),
            ("empty", HostPathKind::EmptyFolder),
            ("full", HostPathKind::Files),
            ("full/file", HostPathKind::Files),
            ("socket", HostPathKind::Special),
        ] {
            assert_eq!(kind_of(&path(name)), kind, "{name}");
        }
    }

    #[test]
    fn an_archive_follows_the_link_to_its_file_and_has_a_limit() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        fs::write(path("real"), "content").expect("written");
        std::os::unix::fs::symlink("real", path("link")).expect("linked");
        let archive = |name: &str| {
            let (mut file, name) = pack(&path(name)).expect("packed");
            (archive_of(&mut file).expect("not empty"), name)
        };
        assert_eq!(archive("link"), archive("link"));
        assert_eq!(archive("link").1, "link");
        assert_ne!(archive("link").0, archive("real").0, "it has another name in the archive");
        fs::create_dir_all(path("static/video")).expect("created");
        for name in ["static/a", "static/video/b"] {
            File::create(path(name)).expect("created").set_len(600 << 20).expect("a sparse file");
        }
        let error = pack(&path("static")).expect_err("too large").message;
        assert!(
            error.contains("static exceeds") && error.contains("(1258291200 bytes; the limit is 1 GiB)"),
            "{error}"
        );
    }

    #[test]
    fn a_path_that_cannot_be_read_is_neither_missing_nor_empty() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("loop");
        std::os::unix::fs::symlink("loop", &path).expect("linked");
        assert_eq!(kind_of(&path), HostPathKind::Files);
        let error = pack(&path).expect_err("a loop of links");
        assert!(error.message.starts_with("cannot copy ") && error.message.contains("loop: "), "{error}");
    }
}
