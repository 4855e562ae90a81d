//! Limits, reservations, devices and privileges.

use std::collections::BTreeMap;

use mesita_api::docker::DiskLimit;

/// Limits and reservations for each container. None means no limit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resources {
    /// Maximum number of processors.
    pub cpus_limit: Option<f64>,
    /// Maximum memory, in bytes.
    pub memory_limit_bytes: Option<u64>,
    /// Maximum number of processes.
    pub processes_limit: Option<u32>,
    /// Processors that are set aside.
    pub cpus_reservation: Option<f64>,
    /// Memory that is set aside, in bytes.
    pub memory_reservation_bytes: Option<u64>,
    /// Maximum memory and swap space together, in bytes; -1 for unlimited swap space.
    pub memory_and_swap_limit_bytes: Option<i64>,
    /// Weight against other containers when processors are busy.
    pub cpu_shares: Option<u64>,
    /// Processor time in each period, in microseconds.
    pub cpu_quota_us: Option<i64>,
    /// Length of such a period, in microseconds.
    pub cpu_period_us: Option<u64>,
    /// Processor time of real-time processes in each of their periods, in microseconds.
    pub cpu_realtime_runtime_us: Option<i64>,
    /// Length of such a period, in microseconds.
    pub cpu_realtime_period_us: Option<i64>,
    /// Processors that can be used, such as `0-3`.
    pub cpuset: Option<String>,
    /// Weight for disk access, from 10 to 1000.
    pub blkio_weight: Option<u16>,
    /// Limits for single disks: what is limited, the path of the disk, and the limit.
    pub disk_limits: Vec<(DiskLimit, String, i64)>,
    /// Options of the storage driver, such as `size`.
    pub storage_options: BTreeMap<String, String>,
    /// How readily the kernel swaps its memory, from 1 to 100.
    pub swappiness: Option<u8>,
    /// Whether the kernel does not kill it when memory is short.
    pub is_oom_kill_disabled: bool,
    /// How soon the kernel kills it when memory is short, from -1000 to 1000.
    pub oom_score_adjustment: Option<i16>,
    /// Size of `/dev/shm`, in bytes.
    pub shm_size_bytes: Option<u64>,
    /// Limits for each process, by name.
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Device files.
    pub devices: Vec<Device>,
    /// Rules for devices, as for `docker run --device-cgroup-rule`.
    pub device_rules: Vec<String>,
    /// Devices that a driver provides, such as GPUs.
    pub device_requests: Vec<DeviceRequest>,
}

/// A limit for each process; -1 for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ulimit {
    /// The limit that applies.
    pub soft: i64,
    /// The value up to which the process can raise it.
    pub hard: i64,
}

/// A device file of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// Path on the host, or the name of a CDI device such as `nvidia.com/gpu=all`.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Any of `r`, `w` and `m`.
    pub permissions: String,
}

/// Devices that a driver provides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceRequest {
    /// Driver, such as `nvidia`; None for any.
    pub driver: Option<String>,
    /// Which devices.
    pub count: DeviceCount,
    /// What the devices must be able to do, such as `gpu`.
    pub capabilities: Vec<String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
}

/// Which devices of a driver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DeviceCount {
    /// All.
    #[default]
    All,
    /// This many.
    Number(u32),
    /// These.
    Ids(Vec<String>),
}

/// Privileges and isolation of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// Whether it has all privileges on the host.
    pub is_privileged: bool,
    /// Whether its root file system is read-only.
    pub is_read_only: bool,
    /// Additional capabilities.
    pub cap_add: Vec<String>,
    /// Removed capabilities.
    pub cap_drop: Vec<String>,
    /// Options such as `no-new-privileges:true`. The option `seccomp` has the text of its profile, not the path.
    pub security_options: Vec<String>,
    /// Kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// Shared memory and semaphores.
    pub ipc: Option<SharedNamespace>,
    /// Process ids.
    pub pid: Option<SharedNamespace>,
    /// User namespace, such as `host`.
    pub user_namespace: Option<String>,
    /// Namespace of the host name: `host`.
    pub uts: Option<String>,
    /// Namespace of the control groups: [`SharedNamespace::Host`] or [`SharedNamespace::Private`].
    pub cgroup: Option<SharedNamespace>,
    /// Annotations for the OCI runtime.
    pub annotations: BTreeMap<String, String>,
    /// Control group above that of the container.
    pub cgroup_parent: Option<String>,
    /// OCI runtime, such as `runsc`.
    pub runtime: Option<String>,
}

/// With whom a container shares a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedNamespace {
    /// With the host.
    Host,
    /// With a service of the project.
    Service(String),
    /// With a container outside of the project.
    Container(String),
    /// With containers that ask for it.
    Shareable,
    /// With none.
    Private,
}
