//! Starts and removes relay containers.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::{ContainerCreateBody, DeviceMapping, HostConfig, HostConfigLogConfig};
use bollard::query_parameters::{AttachContainerOptionsBuilder, CreateContainerOptionsBuilder};
use mesita_docker::containerizer::remove_own_container;
use mesita_docker::engine::{EngineError, find_image, import_program};
use tokio::task::JoinSet;

use super::protocol::ATTRIBUTES_ROOT;
use super::{Relay, RelayError};
use crate::core::plan::Container;

/// The label of a relay. Its value is the name of the container in whose namespace it runs.
pub(crate) const RELAY_LABEL: &str = "mesita.relay";
/// The compiled `program.rs`. Empty if it does not support the target.
const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/relay"));
pub(super) const PROGRAM_PATH: &str = "/relay";
/// The processor of the program, as Docker names it.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
const TUN_PATH: &str = "/dev/net/tun";

/// Starts relays, and removes their containers.
pub(crate) struct RelayLauncher {
    client: Docker,
    /// The labels of the node's containers.
    labels: HashMap<String, String>,
    pub(super) image: String,
    removals: JoinSet<()>,
}

impl RelayLauncher {
    pub(crate) fn new(client: Docker, labels: HashMap<String, String>) -> Self {
        let image = format!("mesita-relay:{:08x}", crc32c::crc32c(PROGRAM));
        Self { client, labels, image, removals: JoinSet::new() }
    }

    /// Makes sure that the engine has the image. Like pulled images, it stays there.
    pub(crate) async fn ensure_image(&self) -> Result<(), RelayError> {
        if PROGRAM.is_empty() {
            return Err(RelayError::UnsupportedBuild);
        }
        if find_image(&self.client, &self.image).await?.is_some() {
            return Ok(());
        }
        let engine = self.client.version().await.map_err(EngineError::from)?.arch.unwrap_or_default();
        if engine != ARCHITECTURE {
            return Err(RelayError::OtherArchitecture { own: ARCHITECTURE, engine });
        }
        Ok(import_program(&self.client, &self.image, PROGRAM_PATH, PROGRAM).await?)
    }

    /// Starts a relay in the namespace of a container. `on_packets` gets what the container sends through it.
    pub(crate) async fn start(
        &self,
        target: &Container,
        on_packets: impl FnMut(Vec<Vec<u8>>) + Send + 'static,
    ) -> Result<Relay, RelayError> {
        // The packets of outside hosts are forwarded to the device, which the kernel refuses once it has found their socket.
        let mut sysctls = vec![("net.ipv4.ip_forward", "1"), ("net.ipv4.ip_early_demux", "0")];
        // What is sent to any host takes the detour in one direction only, and returns with the container's own address.
        sysctls.extend([
            ("net.ipv4.conf.default.accept_local", "1"),
            ("net.ipv4.conf.default.rp_filter", "0"),
            ("net.ipv4.conf.all.rp_filter", "0"),
        ]);
        if target.addresses().any(|address| address.is_ipv6()) {
            // Docker 20 disables IPv6 for all devices but those that it adds itself.
            sysctls
                .extend([("net.ipv6.conf.default.disable_ipv6", "0"), ("net.ipv6.conf.all.forwarding", "1")]);
        }
        let host = HostConfig {
            network_mode: Some(format!("container:{}", target.id)),
            cap_add: list("NET_ADMIN"),
            devices: Some(vec![DeviceMapping {
                path_on_host: text(TUN_PATH),
                path_in_container: text(TUN_PATH),
                cgroup_permissions: text("rw"),
            }]),
            sysctls: Some(
                sysctls.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            ),
            ..HostConfig::default()
        };
        self.launch(target.names.first().unwrap_or(&target.id), host, on_packets).await
    }

    /// Starts a relay that takes all free space of a volume, until it ends.
    pub(crate) async fn fill(&self, volume: &str) -> Result<Relay, RelayError> {
        let binds = list(&format!("{volume}:/volume"));
        let cap_add = list("DAC_OVERRIDE");
        let host = HostConfig { network_mode: text("none"), binds, cap_add, ..HostConfig::default() };
        self.launch(volume, host, drop).await
    }

    /// Starts a relay that reads and sets the extended attributes in volumes.
    pub(super) async fn start_for_attributes(&self, volumes: &[String]) -> Result<Relay, RelayError> {
        let binds = volumes.iter().map(|volume| format!("{volume}:{ATTRIBUTES_ROOT}/{volume}"));
        // Without FSETID, setting an ACL clears the file's setgid bit.
        let capabilities = ["DAC_OVERRIDE", "FOWNER", "FSETID"].map(str::to_owned);
        let host = HostConfig {
            network_mode: text("none"),
            binds: Some(binds.collect()),
            cap_add: Some(capabilities.into()),
            ..HostConfig::default()
        };
        self.launch(&volumes.join(","), host, drop).await
    }

    async fn launch(
        &self,
        name: &str,
        host: HostConfig,
        on_packets: impl FnMut(Vec<Vec<u8>>) + Send + 'static,
    ) -> Result<Relay, RelayError> {
        let refused =
            |error| RelayError::Start { container: name.to_owned(), reason: EngineError::from(error) };
        let options = CreateContainerOptionsBuilder::new()
            .name(&format!("mesita-relay-{:08x}", rand::random::<u32>()))
            .build();
        let id =
            self.client.create_container(Some(options), self.plan(name, host)).await.map_err(refused)?.id;
        let started = async {
            // The relay answers at its start, so the stream must be there before.
            let options = AttachContainerOptionsBuilder::new().stream(true).stdin(true).stdout(true).build();
            let streams = self.client.attach_container(&id, Some(options)).await.map_err(refused)?;
            self.client.start_container(&id, None).await.map_err(refused)?;
            Relay::connect(id.clone(), streams, on_packets).await
        };
        let started = Box::pin(started).await;
        if started.is_err() {
            remove(self.client.clone(), id).await;
        }
        started
    }

    /// Ends a relay, and removes its container in the background.
    pub(crate) fn end(&mut self, relay: Relay) {
        while self.removals.try_join_next().is_some() {}
        self.removals.spawn(remove(self.client.clone(), relay.into_container()));
    }

    /// Waits until the containers of ended relays are gone.
    pub(crate) async fn wait_for_removals(&mut self) {
        while self.removals.join_next().await.is_some() {}
    }

    fn plan(&self, name: &str, host: HostConfig) -> ContainerCreateBody {
        let host = HostConfig {
            cap_drop: list("ALL"),
            security_opt: list("no-new-privileges"),
            readonly_rootfs: Some(true),
            auto_remove: Some(true),
            log_config: Some(HostConfigLogConfig { typ: text("none"), config: None }),
            ..host
        };
        let mut labels = self.labels.clone();
        labels.insert(RELAY_LABEL.to_owned(), name.to_owned());
        ContainerCreateBody {
            image: text(&self.image),
            cmd: list(PROGRAM_PATH),
            labels: Some(labels),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            open_stdin: Some(true),
            stdin_once: Some(true),
            host_config: Some(host),
            ..ContainerCreateBody::default()
        }
    }
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn list(text: &str) -> Option<Vec<String>> {
    Some(vec![text.to_owned()])
}

pub(super) async fn remove(client: Docker, id: String) {
    if let Err(problem) = remove_own_container(&client, &id).await {
        tracing::warn!(%problem, container = id, "cannot remove a relay");
    }
}
