//! The permissions that a node's operator must grant before a container can use a parameter.

use std::path::Path;

use super::mount::{MountSource, Propagation};
use super::other_container::OtherContainer;
use super::parameter::{ENGINE_LOG_DRIVERS, Parameter};

/// All Linux capabilities that Docker recognizes.
pub const CAPABILITIES: &[&str] = &[
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "AUDIT_WRITE",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "IPC_OWNER",
    "KILL",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_RAW",
    "PERFMON",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_CHROOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];
/// Capabilities that Docker grants by default. Every task may add them.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// The capabilities that Docker grants by default but agents drop, because few programs need them. The `cap-add`
/// parameter restores them.
pub const DROPPED_CAPABILITIES: [&str; 3] = ["AUDIT_WRITE", "MKNOD", "NET_RAW"];
/// Stands for every capability.
const ALL_CAPABILITIES: &str = "ALL";

/// A permission that a node's operator grants to the node's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission<'a> {
    /// Permission to add a capability beyond Docker's defaults.
    Capability(&'a str),
    /// Permission to mount a host directory.
    HostPath(&'a Path),
    /// Permission to run privileged. Some parameters give a container equivalent access.
    Privileged,
}

/// Parses the name of a capability, with or without `CAP_`.
pub(super) fn capability(name: &str) -> Result<String, String> {
    let plain = name.to_ascii_uppercase();
    let plain = plain.strip_prefix("CAP_").unwrap_or(&plain);
    if plain == ALL_CAPABILITIES || CAPABILITIES.contains(&plain) {
        return Ok(plain.to_owned());
    }
    Err(format!("unknown capability {name:?}; valid capabilities: ALL, {}", CAPABILITIES.join(", ")))
}

/// Whether a mode leaves the choice of the host's users to Podman. Other options, such as `uidmapping`, can map a user of
/// the container to any user of the host.
fn is_confined_user_namespace(mode: &str) -> bool {
    let (name, options) = mode.split_once(':').unwrap_or((mode, ""));
    let mut keys = options.split(',').map(|option| option.split_once('=').map_or(option, |(key, _)| key));
    ["keep-id", "auto", "nomap"].contains(&name) && keys.all(|key| ["", "uid", "gid", "size"].contains(&key))
}

impl Parameter {
    /// Returns the permission that a task needs to use this parameter, or `None` if any task may use it.
    #[must_use]
    pub fn needed_permission(&self) -> Option<Permission<'_>> {
        let is_privileged = match self {
            Self::CapAdd(name) if name == ALL_CAPABILITIES => true,
            Self::CapAdd(name) => {
                return (!DEFAULT_CAPABILITIES.contains(&name.as_str()))
                    .then_some(Permission::Capability(name));
            }
            Self::Mount(mount) => return mount_permission(&mount.source),
            Self::Ipc(mode) | Self::Pid(mode) | Self::Uts(mode) | Self::Cgroupns(mode) => mode == "host",
            Self::Userns(mode) => !is_confined_user_namespace(mode),
            // Any container of the engine may have more power, or belong to others. A link reveals its environment.
            Self::IpcOf(other)
            | Self::PidOf(other)
            | Self::Link(other, _)
            | Self::VolumesFrom { source: other, .. } => matches!(other, OtherContainer::Named(_)),
            Self::NetworkOfContainer(_) => true,
            // What the container mounts would appear on the host.
            Self::BindOptions(options) => {
                matches!(options.propagation, Some(Propagation::Shared | Propagation::RecursiveShared))
            }
            // The engine itself connects to the receiver of the log, with its own files and credentials.
            Self::LogDriver(driver) => !ENGINE_LOG_DRIVERS.contains(&driver.as_str()),
            // The container could take the processors or the memory from the host. Annotations configure the runtime.
            Self::CpuRtRuntime(microseconds) => *microseconds != 0,
            Self::OomKillDisable(is_on) => *is_on,
            Self::Annotation(..) | Self::CdiDevice(_) => true,
            // A lower value makes the kernel end processes of the host instead of the container.
            Self::OomScoreAdj(score) => *score < 0,
            Self::SecurityOpt(option) => !option.starts_with("no-new-privileges"),
            // A control group or a runtime could lack the limits and the isolation of the default one.
            Self::CgroupParent(_) | Self::Runtime(_) | Self::Device(_) | Self::DeviceCgroupRule(_) => true,
            _ => false,
        };
        is_privileged.then_some(Permission::Privileged)
    }
}

/// The permission for the options of a volume. The driver `local` can mount any device or directory of the host.
fn mount_permission(source: &MountSource) -> Option<Permission<'_>> {
    let MountSource::Volume { driver, options, .. } = source else { return None };
    let option = |name: &str| options.get(name).map(String::as_str).unwrap_or_default();
    let is_local = driver.as_deref().is_none_or(|driver| driver == "local");
    if !is_local || option("device").is_empty() {
        return None;
    }
    // The kernel ignores the type of a bind mount, so `type=tmpfs` does not make one harmless.
    if option("o").split(',').any(|one| one == "bind" || one == "rbind") {
        return Some(Permission::HostPath(Path::new(option("device"))));
    }
    (option("type") != "tmpfs").then_some(Permission::Privileged)
}
