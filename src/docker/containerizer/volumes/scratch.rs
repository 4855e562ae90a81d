//! Tries a service on the data of a backup, in a copy of its container that can change nothing else.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HealthConfig, HostConfig, Mount, MountPoint, MountType,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, LogsOptionsBuilder, RemoveContainerOptionsBuilder,
};
use mesita_api::kept_container::compose_labels;
use mesita_api::volume_orders::TransferError;
use mesita_os::port_holder;

use super::commands::{CHECK_INTERVAL, Streams, last_output, run, shell};
use super::data::EngineVolumes;
use crate::containerizer::binds::bind_mount;
use crate::containerizer::containers::is_running;
use crate::containerizer::labels;
use crate::engine::{EngineError, ReadContainers as _, all_containers, explain, if_present};

/// Time in which the service must pass. The leader gives a transfer up after ten minutes without progress.
const TIMEOUT: Duration = Duration::from_secs(9 * 60);

/// The capabilities that a copy gets back if its service adds them: Docker's defaults, and those with which databases lock memory
/// and set priorities and limits. Others could reach beyond the container.
const ORDINARY_CAPABILITIES: [&str; 17] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
    "SYS_NICE",
    "SYS_RESOURCE",
];

/// How a service runs.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct ServiceContainer {
    pub(super) settings: ContainerInspectResponse,
    /// Whether a copy is ready only with an open port. On an empty volume, the images of databases first run a temporary server
    /// without one, which passes the usual health checks.
    pub(super) awaits_port: bool,
}

/// The copy of a service's container.
pub(super) struct ScratchContainer<'a> {
    pub(super) client: &'a Docker,
    pub(super) name: &'a str,
}

impl EngineVolumes {
    /// Starts a container with this `name` as the service of some volumes runs, but with other directories for them and
    /// without any network. Waits until its health check passes, and then runs `command` once. Without a health check, it
    /// repeats `command` instead. The container stays until [`Self::remove_scratch`].
    ///
    /// # Errors
    /// The service does not work, has no container on this machine, or the engine does not answer.
    pub async fn try_service(
        &self,
        name: &str,
        volumes: &BTreeMap<String, PathBuf>,
        command: Option<&str>,
    ) -> Result<(), TransferError> {
        let client = self.client().await?;
        let names: Vec<&str> = volumes.keys().map(String::as_str).collect();
        let original = writer(client, &names).await.map_err(TransferError::passing)?.ok_or_else(no_writer)?;
        let mut checks = health_check(&original).into_iter().chain(command.map(shell));
        let first = checks.next().ok_or_else(|| {
            TransferError::lasting(
                "the service has no health check; give it one, or name a command that checks its data",
            )
        })?;
        let (original, second) = (ServiceContainer { settings: original, awaits_port: false }, checks.next());
        ScratchContainer { client, name }.start(original, volumes, first, second).await
    }

    /// Removes that container with its unnamed volumes. A missing one is no error.
    ///
    /// # Errors
    /// The engine refuses, or does not answer.
    pub async fn remove_scratch(&self, name: &str) -> Result<(), TransferError> {
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        if_present(self.client().await?.remove_container(name, Some(options)).await)
            .map(drop)
            .map_err(TransferError::passing)
    }
}

impl ScratchContainer<'_> {
    /// Creates and starts it, and waits until `check` passes. Then runs `command` once.
    pub(super) async fn start(
        &self,
        original: ServiceContainer,
        volumes: &BTreeMap<String, PathBuf>,
        check: Vec<String>,
        command: Option<Vec<String>>,
    ) -> Result<(), TransferError> {
        let (&Self { client, name }, mut last_failure) = (self, "it has opened no port".to_owned());
        let trying = async {
            let options = CreateContainerOptionsBuilder::new().name(name).build();
            client.create_container(Some(options), scratch_container(original.settings, volumes)).await?;
            client.start_container(name, None).await?;
            let is_starting = |found| is_running(&found) && !listens(&found);
            while original.awaits_port && is_starting(client.read_container(name).await?) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            "it has not ended".clone_into(&mut last_failure);
            while let Some(failure) = run(client, name, check.clone(), Streams::default()).await? {
                last_failure = failure;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            "it has not ended".clone_into(&mut last_failure);
            let Some(command) = command else { return Ok(None) };
            run(client, name, command, Streams::default()).await
        };
        let Ok(outcome) = tokio::time::timeout(TIMEOUT, Box::pin(trying)).await else {
            let minutes = TIMEOUT.as_secs() / 60;
            return Err(TransferError::lasting(format!(
                "the check has not passed in {minutes} minutes: {last_failure}"
            )));
        };
        self.judge("the command", outcome).await
    }

    /// Turns the outcome of [`run`] into an error. The end of the service explains more than that of its command.
    pub(super) async fn judge(
        &self,
        subject: &str,
        outcome: Result<Option<String>, Error>,
    ) -> Result<(), TransferError> {
        let problem = match outcome {
            Ok(None) => return Ok(()),
            Ok(Some(failure)) => format!("{subject} has failed with {failure}"),
            Err(error) => explain(&error),
        };
        Err(TransferError::lasting(early_end(self.client, self.name).await.unwrap_or(problem)))
    }
}

/// Whether a container has a TCP port open on all its addresses.
pub(super) fn listens(container: &ContainerInspectResponse) -> bool {
    container.state.as_ref().and_then(|state| state.pid).is_some_and(port_holder::has_public_listener)
}

pub(super) fn no_writer() -> TransferError {
    TransferError::passing("no service has a container with the volume; start it")
}

/// The container of a service with these volumes: one that writes to them, has a health check and runs, in this order.
pub(super) async fn writer(
    client: &Docker,
    volumes: &[&str],
) -> Result<Option<ContainerInspectResponse>, EngineError> {
    let mut all = Vec::new();
    for listed in all_containers(client, &[("volume", volumes)]).await? {
        let has = |label: &str| listed.labels.as_ref().is_some_and(|own| own.contains_key(label));
        if has(labels::AGENT) && !has(labels::ONE_OFF) && !has(labels::CLAIM) {
            all.push(client.read_container(&listed.id.unwrap_or_default()).await?);
        }
    }
    let is_written = |mount: &MountPoint| {
        mount.rw == Some(true) && mount.name.as_ref().is_some_and(|name| volumes.contains(&name.as_str()))
    };
    Ok(all.into_iter().max_by_key(|one| {
        (
            one.mounts.iter().flatten().any(is_written),
            health_check(one).is_some(),
            is_running(one),
            one.name.clone(),
        )
    }))
}

pub(super) fn health_check(container: &ContainerInspectResponse) -> Option<Vec<String>> {
    match container.config.as_ref()?.healthcheck.as_ref()?.test.as_ref()?.split_first()? {
        (kind, words) if kind == "CMD" => Some(words.to_vec()),
        (kind, words) if kind == "CMD-SHELL" => Some(shell(&words.join(" "))),
        _ => None,
    }
}

/// Takes only what the program needs. Ports, devices, privileges and shared namespaces would let it reach the real service.
fn scratch_container(
    original: ContainerInspectResponse,
    volumes: &BTreeMap<String, PathBuf>,
) -> ContainerCreateBody {
    let (config, host) = (original.config.unwrap_or_default(), original.host_config.unwrap_or_default());
    let service = config.labels.as_ref().and_then(|own| own.get(compose_labels::SERVICE));
    let host = HostConfig {
        network_mode: Some("none".to_owned()),
        // Health checks often ask for these names.
        extra_hosts: Some(
            service.into_iter().chain(&config.hostname).map(|name| format!("{name}:127.0.0.1")).collect(),
        ),
        mounts: Some(scratch_mounts(
            original.mounts.unwrap_or_default(),
            &host.mounts.unwrap_or_default(),
            volumes,
        )),
        security_opt: Some(security_options(host.security_opt.unwrap_or_default())),
        cap_add: host.cap_add.map(|added| ordinary_capabilities(&added)),
        cap_drop: host.cap_drop,
        // It decides to whom the files seem to belong.
        userns_mode: host.userns_mode,
        group_add: host.group_add,
        init: host.init,
        memory: host.memory,
        shm_size: host.shm_size,
        tmpfs: host.tmpfs,
        ulimits: host.ulimits,
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: original.image,
        cmd: config.cmd,
        // Without a value, the engine would take that of the image.
        entrypoint: config.entrypoint.filter(|words| !words.is_empty()).or_else(|| Some(vec![String::new()])),
        env: config.env,
        hostname: config.hostname,
        user: config.user,
        stop_signal: config.stop_signal,
        stop_timeout: config.stop_timeout,
        working_dir: config.working_dir,
        healthcheck: Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }),
        // A built image has the labels of its service, with which the container would count as an instance.
        labels: Some(
            [compose_labels::PROJECT, compose_labels::SERVICE]
                .map(|name| (name.to_owned(), String::new()))
                .into(),
        ),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    }
}

fn ordinary_capabilities(added: &[String]) -> Vec<String> {
    let added: Vec<String> = added.iter().map(|name| name.to_uppercase().replace("CAP_", "")).collect();
    let is_added = |name: &&str| added.iter().any(|own| own == name || own == "ALL");
    ORDINARY_CAPABILITIES.into_iter().filter(is_added).map(str::to_owned).collect()
}

/// A program may need its own filter of system calls, as PostgreSQL does for `io_uring`. The unpacked files have no labels of SELinux.
fn security_options(mut options: Vec<String>) -> Vec<String> {
    options.retain(|option| option.starts_with("seccomp") || option.starts_with("no-new-privileges"));
    options.push("label=disable".to_owned());
    options
}

/// `typed` are the mounts with which the original was created.
fn scratch_mounts(
    points: Vec<MountPoint>,
    typed: &[Mount],
    volumes: &BTreeMap<String, PathBuf>,
) -> Vec<Mount> {
    let mounts = points.into_iter().filter_map(|point| {
        let options = typed
            .iter()
            .find(|mount| mount.target == point.destination)
            .and_then(|mount| mount.volume_options.as_ref());
        let subpath = options.and_then(|options| options.subpath.as_deref()).unwrap_or_default();
        let (source, read_only) = match point.name.as_ref().map(|name| volumes.get(name)) {
            // A link in the backup must not lead to a directory of the machine.
            Some(Some(root)) => {
                let is_inside = |path: &PathBuf| root.canonicalize().is_ok_and(|root| path.starts_with(root));
                (root.join(subpath).canonicalize().ok().filter(is_inside)?, false)
            }
            // The backup lacks this volume, so the service must do without.
            Some(None) if point.rw == Some(true) => return None,
            // A socket takes requests even if it is read-only.
            _ => (point.source.map(PathBuf::from).filter(|path| path.is_file() || path.is_dir())?, true),
        };
        Some(bind_mount(source.display().to_string(), point.destination, read_only))
    });
    mounts.chain(typed.iter().filter(|mount| mount.typ == Some(MountType::TMPFS)).cloned()).collect()
}

/// How a container has ended, if it has.
async fn early_end(client: &Docker, name: &str) -> Option<String> {
    // A command fails a moment before the engine knows of the end of its container.
    tokio::time::sleep(CHECK_INTERVAL).await;
    let state = client.read_container(name).await.ok().filter(|found| !is_running(found))?.state?;
    let code = state.exit_code.filter(|_| state.error.as_deref().unwrap_or_default().is_empty())?;
    let logs =
        client.logs(name, Some(LogsOptionsBuilder::new().stdout(true).stderr(true).tail("10").build()));
    Some(format!(
        "the service ends with exit code {code}{}",
        last_output(Box::pin(logs), None).await.unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_copy_of_a_hardened_container_gets_back_only_ordinary_capabilities() {
        let copy = |host| {
            let original = serde_json::from_value(json!({ "HostConfig": host })).expect("a container");
            json!(scratch_container(original, &BTreeMap::new()).host_config)
        };
        let hardened = copy(json!({
            "CapDrop": ["ALL"], "CapAdd": ["CAP_SETUID", "chown", "SYS_ADMIN"],
            "SecurityOpt": ["no-new-privileges:true", "seccomp=unconfined", "apparmor=unconfined", "label=type:x"],
        }));
        assert_eq!(
            [&hardened["CapDrop"], &hardened["CapAdd"]],
            [&json!(["ALL"]), &json!(["CHOWN", "SETUID"])]
        );
        assert_eq!(
            hardened["SecurityOpt"],
            json!(["no-new-privileges:true", "seccomp=unconfined", "label=disable"])
        );
        assert_eq!(copy(json!({ "CapAdd": ["ALL"] }))["CapAdd"], json!(ORDINARY_CAPABILITIES));
    }

    #[test]
    fn the_copy_of_a_container_writes_to_nothing_but_the_backup() {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path().canonicalize().expect("a path");
        let [backup, socket] = ["backup", "socket"].map(|name| root.join(name));
        std::fs::create_dir(&backup)
            .and_then(|()| std::os::unix::fs::symlink("/etc", backup.join("link")))
            .expect("made");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).expect("bound");
        let original = json!({
            "HostConfig": {
                "Privileged": true, "NetworkMode": "host", "PidMode": "host", "Binds": ["/srv:/srv"],
                "Mounts": [{ "Target": "/part", "VolumeOptions": { "Subpath": "link" } }],
            },
            "Mounts": [
                { "Name": "data", "Source": root, "Destination": "/data", "RW": true },
                { "Name": "data", "Source": root, "Destination": "/part", "RW": true },
                { "Name": "other", "Source": root, "Destination": "/other", "RW": true },
                { "Source": root, "Destination": "/config", "RW": true },
                { "Source": socket, "Destination": "/socket", "RW": false },
            ],
        });
        let volumes = [("data".to_owned(), backup.clone())].into();
        let copy = scratch_container(serde_json::from_value(original).expect("a container"), &volumes);
        let mounts = json!([
            { "Type": "bind", "Source": backup, "Target": "/data", "ReadOnly": false },
            { "Type": "bind", "Source": root, "Target": "/config", "ReadOnly": true },
        ]);
        let wanted = json!({ "NetworkMode": "none", "Mounts": mounts, "ExtraHosts": [], "SecurityOpt": ["label=disable"] });
        assert_eq!(json!(copy.host_config), wanted);
    }
}
