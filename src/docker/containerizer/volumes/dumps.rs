//! Takes the dump of a running service, and turns it into the files of a volume again.
//!
//! A copy of the container loads the dump, so clients never see a half-filled database, and a failure replaces nothing. A new
//! machine has no container to copy. So the directory of a dump also has the settings of the container, and its small mounts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use bollard::models::MountPoint;
use bytes::Bytes;
use mesita_api::interfaces::archives::ArchiveSource;
use mesita_api::transfers::DumpCommands;
use mesita_api::volume_orders::TransferError;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::commands::{Streams, run, shell, shell_with_pipefail};
use super::data::{EngineVolumes, no_answer};
use super::scratch::{ScratchContainer, ServiceContainer, health_check, listens, no_writer, writer};
use super::whole_output;
use crate::containerizer::archives::FILES_DIRECTORY;
use crate::containerizer::containers::is_running;

const SERVICE_FILE: &str = "service.json";
/// The only top member of the archive of a mount.
const MOUNT_MEMBER: &str = "source";
/// Secrets and configuration files are smaller. A larger mount is left out, unless it has files of the project.
const MAX_MOUNT_BYTES: usize = 4 << 20;
/// Time in which a dump must be loaded. A database builds its indexes without any sign of progress.
const LOAD_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

#[derive(Serialize, Deserialize)]
struct DumpedService {
    container: ServiceContainer,
    load: String,
}

impl EngineVolumes {
    /// The name of the file with the output of the command, in the directory of a dump.
    pub const DUMP_OUTPUT: &str = "output";

    /// Runs the dump command in the service of a volume, and sends its output to `output`. Writes the rest into `directory`.
    ///
    /// # Errors
    /// The service does not run, or the command fails. The output so far has no value then.
    pub async fn dump(
        &self,
        volume: &str,
        commands: &DumpCommands,
        directory: &Path,
        output: mpsc::Sender<Bytes>,
    ) -> Result<(), TransferError> {
        let client = self.client().await?;
        let found = writer(client, &[volume]).await.map_err(TransferError::passing)?;
        let settings = found.filter(is_running).ok_or_else(no_writer)?;
        let id = settings.id.as_deref().unwrap_or_default();
        let outcome = whole_output::run(client, id, &commands.dump, output).await;
        if let Some(failure) = outcome.map_err(|error| no_answer(&error))? {
            return Err(TransferError::lasting(format!("the dump has failed with {failure}")));
        }
        // In a shared network, the ports may be those of other programs.
        let network =
            settings.host_config.as_ref().and_then(|host| host.network_mode.as_deref()).unwrap_or_default();
        let awaits_port = network != "host" && !network.starts_with("container:") && listens(&settings);
        let service = DumpedService {
            container: ServiceContainer { settings, awaits_port },
            load: commands.load.clone(),
        };
        in_directory(directory, move |directory| service.save(directory)).await
    }

    /// Starts the service as [`Self::try_service`] does on an empty volume, and loads the dump in `directory`. A second container
    /// must then start on that volume, and pass `check`. Both are gone after a success.
    ///
    /// # Errors
    /// The service does not work, a command fails, or the engine does not answer.
    pub async fn load_dump(
        &self,
        name: &str,
        (volume, root): (&str, &Path),
        directory: &Path,
        load: Option<&str>,
        check: Option<&str>,
        masters: Option<&dyn ArchiveSource>,
    ) -> Result<(), TransferError> {
        let (client, mut service) =
            (self.client().await?, in_directory(directory, DumpedService::open).await?);
        let settings = &mut service.container.settings;
        match writer(client, &[volume]).await.map_err(TransferError::passing)? {
            Some(present) => *settings = present,
            None if settings.mounts.iter().flatten().all(|mount| mount.name.as_deref() != Some(volume)) => {
                return Err(TransferError::lasting(
                    "the dump of another volume needs a container of this service; start it",
                ));
            }
            None => {
                settings.image = settings.config.as_ref().and_then(|config| config.image.clone());
                self.get_image(settings.image.as_deref().unwrap_or_default(), masters).await?;
            }
        }
        let health = health_check(settings).unwrap_or_else(|| shell("true"));
        let (scratch, volumes) =
            (ScratchContainer { client, name }, BTreeMap::from([(volume.to_owned(), root.to_owned())]));
        let explained = |error| service.with_missing_mounts(error, volume);
        scratch.start(service.container.clone(), &volumes, health.clone(), None).await.map_err(explained)?;
        let input =
            in_directory(directory, |directory| fs::File::open(inside(directory, Self::DUMP_OUTPUT)?))
                .await?;
        let streams = Streams { stdin: Some(Box::new(tokio::fs::File::from(input))), stdout: None };
        let loading = run(client, name, shell_with_pipefail(load.unwrap_or(&service.load)), streams);
        let late = |_| Ok(Some(format!("a timeout after {} hours", LOAD_TIMEOUT.as_secs() / 3_600)));
        scratch
            .judge("the load", tokio::time::timeout(LOAD_TIMEOUT, loading).await.unwrap_or_else(late))
            .await
            .map_err(explained)?;
        self.stop_scratch(name).await?;
        if in_directory(root, |root| Ok(fs::read_dir(root)?.next().is_none())).await? {
            return Err(TransferError::lasting(format!("the load has written nothing to {volume}")));
        }
        scratch.start(service.container, &volumes, health, check.map(shell)).await?;
        self.stop_scratch(name).await
    }

    async fn stop_scratch(&self, name: &str) -> Result<(), TransferError> {
        let client = self.client().await?.clone().with_timeout(LOAD_TIMEOUT);
        client.stop_container(name, None).await.map_err(|error| no_answer(&error))?;
        self.remove_scratch(name).await
    }
}

impl DumpedService {
    fn mounts(&mut self) -> impl Iterator<Item = (usize, &mut MountPoint)> {
        self.container.settings.mounts.iter_mut().flatten().enumerate()
    }

    fn with_missing_mounts(&self, mut error: TransferError, volume: &str) -> TransferError {
        let others = self
            .container
            .settings
            .mounts
            .iter()
            .flatten()
            .filter(|mount| mount.name.as_deref() != Some(volume));
        let missing: Vec<&str> = others
            .filter(|mount| mount.source.is_none())
            .filter_map(|mount| mount.destination.as_deref())
            .collect();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            error.reason += &format!(
                ". The dump lacks {missing}; if the service needs that, let it start with `mesita volume rm {volume}`, and restore again"
            );
        }
        error
    }

    fn save(mut self, directory: &Path) -> io::Result<()> {
        for (number, mount) in
            self.mounts().filter(|(_, mount)| mount.name.is_none() || mount.rw != Some(true))
        {
            let Some(source) = mount.source.as_ref().and_then(|source| Path::new(source).canonicalize().ok())
            else {
                continue;
            };
            let path = directory.join(format!("mount-{number}.tar"));
            if source.iter().any(|part| part == FILES_DIRECTORY) {
                pack(&source, fs::File::create(path)?)?;
            } else if let Some(packed) = pack_if_small(&source) {
                fs::write(path, packed)?;
            }
        }
        fs::write(directory.join(SERVICE_FILE), serde_json::to_vec(&self)?)
    }

    /// Its mounts lead into the directory afterwards. An archive must not choose paths of this machine.
    fn open(directory: &Path) -> io::Result<Self> {
        let mut service: Self = serde_json::from_slice(&fs::read(inside(directory, SERVICE_FILE)?)?)?;
        for (number, mount) in service.mounts() {
            mount.source = None;
            let Ok(packed) = inside(directory, &format!("mount-{number}.tar")) else { continue };
            let (mut archive, root) =
                (tar::Archive::new(fs::File::open(packed)?), tempfile::tempdir_in(directory)?.keep());
            archive.set_preserve_ownerships(true);
            archive.unpack(&root)?;
            mount.source = Some(inside(&root, MOUNT_MEMBER)?.display().to_string());
        }
        Ok(service)
    }
}

fn pack<W: io::Write>(source: &Path, to: W) -> io::Result<W> {
    let mut builder = tar::Builder::new(to);
    builder.follow_symlinks(false);
    match source.is_dir() {
        true => builder.append_dir_all(MOUNT_MEMBER, source)?,
        false => builder.append_path_with_name(source, MOUNT_MEMBER)?,
    }
    builder.into_inner()
}

/// A file or directory as a tar archive. `None` if it is too large, or has something else, such as a socket.
fn pack_if_small(source: &Path) -> Option<Vec<u8>> {
    let room = (source.is_dir() || source.is_file()).then(|| vec![0; MAX_MOUNT_BYTES].into_boxed_slice())?;
    let packed = pack(source, io::Cursor::new(room)).ok()?;
    Some(packed.get_ref()[..packed.position().try_into().ok()?].to_vec())
}

/// The path of an entry that is a file or a directory, and no link or device.
fn inside(directory: &Path, name: &str) -> io::Result<PathBuf> {
    let path = directory.join(name);
    let kind = path.symlink_metadata()?.file_type();
    let is_plain = (kind.is_file() || kind.is_dir()) && !directory.is_symlink();
    is_plain.then_some(path).ok_or_else(|| io::Error::other(format!("{name} is no plain file")))
}

async fn in_directory<T: Send + 'static>(
    directory: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, TransferError> {
    let path = directory.to_owned();
    let done =
        tokio::task::spawn_blocking(move || work(&path)).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| TransferError::lasting(format!("cannot use {}: {error}", directory.display())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dump_has_the_files_of_its_project_at_any_size() {
        let [sandbox, dump] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let program = sandbox.path().join(FILES_DIRECTORY).join("program");
        fs::create_dir(sandbox.path().join(FILES_DIRECTORY))
            .and_then(|()| fs::write(&program, vec![1; MAX_MOUNT_BYTES]))
            .expect("written");
        let container = json!({ "settings": { "Mounts": [{ "Source": program }] }, "awaits_port": false });
        DumpedService::deserialize(json!({ "container": container, "load": "" }))
            .expect("valid")
            .save(dump.path())
            .expect("saved");
        drop(sandbox);
        let copy = DumpedService::open(dump.path())
            .expect("opened")
            .mounts()
            .find_map(|(_, mount)| mount.source.take());
        assert_eq!(fs::read(copy.expect("a copy")).expect("read").len(), MAX_MOUNT_BYTES);
    }

    #[test]
    fn a_dump_brings_its_small_mounts_and_names_no_path_of_the_machine() {
        let [host, dump] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let [password, folder, large] = ["password", "folder", "large"].map(|name| host.path().join(name));
        fs::create_dir(&folder).expect("made");
        for (path, size) in [(&password, 3), (&folder.join("init.sql"), 5), (&large, MAX_MOUNT_BYTES)] {
            fs::write(path, vec![b'x'; size]).expect("written");
        }
        let mounts = json!([
            { "Source": password }, { "Source": folder }, { "Source": large, "Destination": "/models" }, { "Source": "/dev/null" },
            { "Source": folder, "Name": "data", "RW": true },
        ]);
        let service =
            json!({ "container": { "settings": { "Mounts": mounts }, "awaits_port": true }, "load": "psql" });
        DumpedService::deserialize(service).expect("valid").save(dump.path()).expect("saved");
        drop(host);
        let mut opened = DumpedService::open(dump.path()).expect("opened");
        let sources: Vec<_> = opened.mounts().map(|(_, mount)| mount.source.clone()).collect();
        let [Some(password), Some(folder), None, None, None] = &sources[..] else { panic!("{sources:?}") };
        let texts = [password.clone(), format!("{folder}/init.sql")]
            .map(|path| fs::read_to_string(path).expect("read"));
        assert_eq!(texts, ["xxx", "xxxxx"]);
        assert!(
            opened
                .with_missing_mounts(TransferError::lasting("no"), "data")
                .reason
                .contains("lacks /models;")
        );

        let mut forged =
            tar::Builder::new(fs::File::create(dump.path().join("mount-0.tar")).expect("a file"));
        std::os::unix::fs::symlink("/etc", dump.path().join("link")).expect("made");
        forged.follow_symlinks(false);
        forged
            .append_path_with_name(dump.path().join("link"), MOUNT_MEMBER)
            .and_then(|()| forged.finish())
            .expect("written");
        assert!(
            DumpedService::open(dump.path()).is_err_and(|error| error.to_string().contains("no plain file"))
        );
    }
}
