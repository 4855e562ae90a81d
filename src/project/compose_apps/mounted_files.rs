//! The secrets and configs that a project's services mount from this machine.
//!
//! `write` writes those that do not come from one of the user's files, and copies any file that the service's user
//! could not read. `generated_files` removes them. `write` also records a digest of each file's content and the time it
//! last changed. Each app is labeled with the latest of its files' times, which lets a deployment find the instances
//! that started with older content.

use std::fs::{Metadata, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType};
use bollard::query_parameters::RemoveContainerOptionsBuilder;
use mesita_api::marathon::App;
use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock as _, Timestamp};
use mesita_client::services::client::changed_inputs::FILES_CHANGED_AT;
use mesita_client::{ClientError, Result};
use mesita_compose::apps::{FileToWrite, Mapped, Options, app_id, image_name};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::Service;
use mesita_docker::engine::owners::{Owner, find_user, is_root, upload};
use mesita_docker::engine::{Engine, EngineError};
use mesita_os::files::{private_directory, remove, write_private};
use mesita_os::users;

use super::user_of;
use crate::digest::sha256;

/// Folder in the state directory with a record for each mounted file.
const RECORDS: &str = "digests";
/// Folder in the state directory with the copies of secrets.
const COPIES: &str = "copies";
/// Largest file whose content is compared or copied, in bytes. For a larger one, its size and time stand for the content.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// Where the container through which the engine writes a file mounts the folder of that file.
const SCRATCH_PATH: &str = "/mesita-files";

/// Why a file cannot be prepared for a service.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// The engine looks up users, and writes the files that another user must own.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A secret or config of a service.
struct MountedFile<'a> {
    /// Its path on this machine, in the definition of the app.
    host_path: &'a mut String,
    is_secret: bool,
}

impl MountedFile<'_> {
    /// Whether a service that cannot read the file gets a private copy. Docker Compose gives a generated file without `uid` to
    /// the user of the container.
    fn may_get_copy(&self, generated: Option<&FileToWrite>) -> bool {
        generated.map_or(self.is_secret, |file| file.uid.is_none())
    }
}

/// Writes the files that the apps mount, and labels the apps with the time at which their files last changed.
///
/// # Errors
/// A file cannot be written.
pub(super) async fn write(
    engine: &Engine,
    project: &Project,
    options: &Options,
    mapped: &mut Mapped,
) -> Result<()> {
    let state = &options.state_directory;
    for (name, service, app) in apps_of(project, &mut mapped.apps) {
        let image = image_name(&project.name, name, service.image.as_deref());
        let writer = FileWriter { engine, image: &image, state };
        let mut changed_at = None;
        for mounted in files_of(service, app) {
            let path = PathBuf::from(&*mounted.host_path);
            let generated = mapped.files.iter().find(|file| file.path == path);
            let Some(version) = Version::of(state, &path, generated) else { continue };
            let failed = |problem: WriteError| {
                ClientError::new(format!("cannot prepare {} for {name}: {problem}", path.display()))
            };
            if let Some(file) = generated {
                let access = Access { uid: file.uid, gid: file.gid, mode: file.mode };
                writer
                    .write(&path, file.content.as_bytes(), access, version.is_recorded)
                    .await
                    .map_err(failed)?;
            }
            if mounted.may_get_copy(generated) {
                let copy = copy_path(state, name, &path);
                if writer.copy_if_unreadable(service, &path, &copy).await.map_err(failed)? {
                    *mounted.host_path = copy.to_string_lossy().into_owned();
                }
            }
            version.record(state, &path).map_err(|error| failed(error.into()))?;
            changed_at = changed_at.max(Some(version.since));
        }
        if let Some(time) = changed_at {
            app.labels.insert(FILES_CHANGED_AT.to_owned(), time.rfc3339_millis());
        }
    }
    Ok(())
}

/// Changes the apps as `write` does, without writing anything.
pub fn preview(project: &Project, options: &Options, mapped: &mut Mapped) {
    let state = &options.state_directory;
    for (name, service, app) in apps_of(project, &mut mapped.apps) {
        let mut changed_at = None;
        for mounted in files_of(service, app) {
            let path = PathBuf::from(&*mounted.host_path);
            let generated = mapped.files.iter().find(|file| file.path == path);
            changed_at = changed_at.max(Version::of(state, &path, generated).map(|version| version.since));
            let copy = copy_path(state, name, &path);
            if mounted.may_get_copy(generated) && copy.exists() {
                *mounted.host_path = copy.to_string_lossy().into_owned();
            }
        }
        if let Some(time) = changed_at {
            app.labels.insert(FILES_CHANGED_AT.to_owned(), time.rfc3339_millis());
        }
    }
}

/// The services of a project, each with its name and its app.
fn apps_of<'a>(project: &'a Project, apps: &'a mut [App]) -> Vec<(&'a str, &'a Service, &'a mut App)> {
    let found = apps.iter_mut().filter_map(|app| {
        let (name, service) =
            project.services.iter().find(|(name, _)| app_id(&project.name, name) == app.id)?;
        Some((name.as_str(), service, app))
    });
    found.collect()
}

fn files_of<'a>(service: &Service, app: &'a mut App) -> Vec<MountedFile<'a>> {
    let volumes = app.container.iter_mut().flat_map(|container| &mut container.volumes);
    let files = volumes.filter_map(|volume| {
        let is_secret = service.secrets.iter().any(|mount| mount.target == volume.container_path);
        let is_config = service.configs.iter().any(|mount| mount.target == volume.container_path);
        if !is_secret && !is_config {
            return None;
        }
        Some(MountedFile { host_path: volume.host_path.as_mut()?, is_secret })
    });
    files.collect()
}

/// The place of the copy of a secret for a service.
fn copy_path(state: &Path, service: &str, original: &Path) -> PathBuf {
    let checksum = crc32c::crc32c(original.as_os_str().as_encoded_bytes());
    state.join(COPIES).join(format!("{service}-{checksum:08x}"))
}

/// The content of a small file. `None` if it is large, or if this user may not read it. The engine can still mount it.
fn content_of(path: &Path, metadata: &Metadata) -> Option<Vec<u8>> {
    if metadata.len() > MAX_FILE_BYTES {
        return None;
    }
    fs::read(path).ok()
}

/// The present content of a mounted file.
struct Version {
    digest: String,
    /// Instances that were launched before this time may have another content.
    since: Timestamp,
    /// Whether the record of the file has this content.
    is_recorded: bool,
}

impl Version {
    /// Compares a file with its record. `None` for a folder and anything else whose content is not fixed.
    fn of(state: &Path, path: &Path, generated: Option<&FileToWrite>) -> Option<Self> {
        let now = SystemClock::new().now().wall;
        let time = |seconds: i64, nanos: i64| {
            Timestamp::from_nanos(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)).min(now)
        };
        // A generated file may not exist yet. `check_requirements` reports a missing file of the user.
        let metadata = fs::metadata(path).ok();
        // Without a record, the file system has the best guess of when the content changed.
        let (digest, guess) = match generated {
            Some(file) => {
                let is_written =
                    |found: &Metadata| content_of(path, found).as_deref() == Some(file.content.as_bytes());
                let written =
                    metadata.filter(is_written).map(|found| time(found.mtime(), found.mtime_nsec()));
                (sha256(file.content.as_bytes()), written.unwrap_or(now))
            }
            None => {
                let found = metadata.filter(Metadata::is_file)?;
                let size_and_time = format!("{} {} {}", found.len(), found.ctime(), found.ctime_nsec());
                let content = content_of(path, &found).unwrap_or_else(|| size_and_time.into_bytes());
                (sha256(&content), time(found.ctime(), found.ctime_nsec()))
            }
        };
        // The record is `DIGEST NANOSECONDS`. If it is missing or damaged, the guess counts, and `record` writes it again.
        let record = fs::read_to_string(state.join(RECORDS).join(record_name(path))).unwrap_or_default();
        let record = record.split_once(' ').and_then(|(digest, since)| Some((digest, since.parse().ok()?)));
        Some(match record {
            Some((recorded, since)) if recorded == digest => {
                Self { digest, since: Timestamp::from_nanos(since), is_recorded: true }
            }
            Some(_) => Self { digest, since: now, is_recorded: false },
            None => Self { digest, since: guess, is_recorded: false },
        })
    }

    fn record(&self, state: &Path, path: &Path) -> io::Result<()> {
        if self.is_recorded {
            return Ok(());
        }
        private_directory(state)?;
        let record = format!("{} {}", self.digest, self.since.nanos());
        write_private(&state.join(RECORDS), &record_name(path), record.as_bytes())
    }
}

fn record_name(path: &Path) -> String {
    sha256(path.as_os_str().as_encoded_bytes())
}

/// The owner and the permissions of a file. A missing ID is that of the user who writes it.
#[derive(Clone, Copy)]
struct Access {
    uid: Option<u32>,
    gid: Option<u32>,
    mode: u32,
}

/// Writes files into the state directory, which keeps out the other users of this machine.
struct FileWriter<'a> {
    engine: &'a Engine,
    /// The image of the service. It knows the names of users.
    image: &'a str,
    state: &'a Path,
}

impl FileWriter<'_> {
    /// Writes a file unless it has this content. `is_recorded` says so for a file that this user cannot read any more.
    async fn write(
        &self,
        path: &Path,
        content: &[u8],
        access: Access,
        is_recorded: bool,
    ) -> Result<(), WriteError> {
        let folder = path.parent().unwrap_or(self.state);
        private_directory(self.state)?;
        fs::create_dir_all(folder)?;
        let own = users::own();
        let is_current = match fs::read(path) {
            Ok(found) => found == content,
            Err(_) => is_recorded && path.is_file(),
        };
        let needs_other_owner = access.uid.is_some() || access.gid.is_some();
        if own.uid == 0 || !needs_other_owner {
            let new_content = if is_current { None } else { Some(content) };
            return Ok(write_in_place(path, new_content, access)?);
        }
        if is_current && is_recorded {
            return Ok(());
        }
        // Only root may give a file away, so the engine writes it.
        let owner = Owner { uid: access.uid.unwrap_or(own.uid), gid: access.gid.unwrap_or(own.gid) };
        let mut header = owner.header(tar::EntryType::Regular, access.mode);
        header.set_mtime(u64::try_from(SystemClock::new().now().wall.nanos() / 1_000_000_000).unwrap_or(0));
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let client = self.engine.client().await?;
        let container = self.create_container(Some(folder)).await?;
        let uploaded = upload(client, &container, SCRATCH_PATH, (&name, header), content).await;
        let removed = self.remove_container(&container).await;
        Ok(uploaded.and(removed)?)
    }

    /// Copies a secret for the user of a service, with the same permissions, if that user cannot read the original.
    /// Returns whether the service needs the copy.
    async fn copy_if_unreadable(
        &self,
        service: &Service,
        path: &Path,
        copy: &Path,
    ) -> Result<bool, WriteError> {
        let found = fs::metadata(path)?;
        let (Some(user), Some(content)) =
            (self.excluded_user(service, &found).await?, content_of(path, &found))
        else {
            remove(copy)?;
            return Ok(false);
        };
        let access = Access { uid: Some(user.uid), gid: Some(user.gid), mode: found.mode() & 0o777 | 0o400 };
        // The record of the copy also covers its owner, which changes with the user of the service.
        let fingerprint = format!("{} {user:?} {}", sha256(&content), access.mode);
        let records = self.state.join(RECORDS);
        let is_recorded =
            fs::read_to_string(records.join(record_name(copy))).is_ok_and(|record| record == fingerprint);
        self.write(copy, &content, access, is_recorded).await?;
        write_private(&records, &record_name(copy), fingerprint.as_bytes())?;
        Ok(true)
    }

    /// The user of a service, if the permissions of a file keep that user out.
    async fn excluded_user(&self, service: &Service, file: &Metadata) -> Result<Option<Owner>, WriteError> {
        if file.mode() & 0o004 != 0 {
            return Ok(None);
        }
        let user = user_of(self.engine, service.process.user.as_deref(), self.image).await?;
        if is_root(&user) {
            return Ok(None);
        }
        let container = self.create_container(None).await?;
        let user = find_user(self.engine.client().await?, &container, &user).await;
        self.remove_container(&container).await?;
        let user = user?;
        let may_read =
            user.uid == 0 || user.uid == file.uid() || (user.gid == file.gid() && file.mode() & 0o040 != 0);
        Ok(if may_read { None } else { Some(user) })
    }

    /// Creates a container of the image that never starts, with `folder` at [`SCRATCH_PATH`]. Returns its ID.
    async fn create_container(&self, folder: Option<&Path>) -> Result<String, EngineError> {
        let mount = folder.map(|folder| Mount {
            typ: Some(MountType::BIND),
            source: Some(folder.to_string_lossy().into_owned()),
            target: Some(SCRATCH_PATH.to_owned()),
            ..Mount::default()
        });
        let host = HostConfig {
            network_mode: Some("none".to_owned()),
            mounts: Some(mount.into_iter().collect()),
            ..HostConfig::default()
        };
        let body = ContainerCreateBody {
            image: Some(self.image.to_owned()),
            cmd: Some(vec!["true".to_owned()]),
            host_config: Some(host),
            ..ContainerCreateBody::default()
        };
        let created = self.engine.client().await?.create_container(None, body).await;
        Ok(created?.id)
    }

    async fn remove_container(&self, id: &str) -> Result<(), EngineError> {
        let options = RemoveContainerOptionsBuilder::new().v(true).build();
        self.engine.client().await?.remove_container(id, Some(options)).await?;
        Ok(())
    }
}

/// Sets the access to a file, and its content if there is a new one. The file stays the same, because containers mount it.
fn write_in_place(path: &Path, content: Option<&[u8]>, access: Access) -> io::Result<()> {
    if let Some(content) = content {
        if path.exists() {
            // Without root, even the owner cannot write a read-only file.
            fs::set_permissions(path, Permissions::from_mode(access.mode | 0o200))?;
        }
        fs::write(path, content)?;
    }
    fs::set_permissions(path, Permissions::from_mode(access.mode))?;
    if access.uid.is_some() || access.gid.is_some() {
        chown(path, access.uid, access.gid)?;
    }
    Ok(())
}
