//! The `docker run` flags that a task may use, and the parsing of their values.

use std::time::Duration;

use super::devices::{Device, DiskLimit, Gpus, device, gpus, is_cdi_name};
use super::mount::{BindOptions, Mount};
use super::network::{NetworkEndpoint, PublishedPort, mac_address};
use super::other_container::OtherContainer;
use super::permission::capability;
use super::spelled::Spelled;
use super::{is_name, is_own_label, pair, size, switch, thousandths};
use crate::v1;

/// The log drivers that do not forward logs anywhere. Agents replace them with their own driver.
pub const ENGINE_LOG_DRIVERS: [&str; 3] = ["json-file", "local", "none"];
/// The supported parameters, for error messages.
const SUPPORTED_PARAMETERS: &str = "add-host, annotation, attach, bind-options, blkio-weight, blkio-weight-device, \
     cap-add, cap-drop, cgroup-parent, cgroupns, cpu-period, cpu-quota, cpu-rt-period, cpu-rt-runtime, cpu-shares, \
     cpus, cpuset-cpus, device, device-cgroup-rule, device-read-bps, device-read-iops, device-write-bps, \
     device-write-iops, dns, dns-option, dns-search, domainname, entrypoint, env, gpus, group-add, hostname, init, \
     interactive, ipc, label, link, log-driver, log-opt, mac-address, memory, memory-swap, memory-swappiness, mount, \
     network, oom-kill-disable, oom-score-adj, pid, pids-limit, platform, publish, read-only, runtime, security-opt, \
     shm-size, stop-signal, stop-timeout, storage-opt, sysctl, tmpfs, tty, ulimit, user, userns, uts, volume, \
     volumes-from, workdir";
/// Longest time that a container can have to end. Docker's "for ever" becomes this.
const MAX_STOP_SECONDS: i64 = 365 * 24 * 3_600;

/// A `docker run` flag and its value (`docker.parameters`). All other flags are rejected with an error, because
/// silently dropping a flag, or accepting one that gives access to the host, would be worse.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is named as the flag of `docker run` that it stands for")]
pub enum Parameter {
    AddHost(String),
    Annotation(String, String),
    /// `stdin`, `stdout` or `stderr`.
    Attach(String),
    /// Options for a host path in `container.volumes`. In `docker run`, they are part of the `mount` flag.
    BindOptions(BindOptions),
    BlkioWeight(i64),
    /// A capability, or `ALL` for all capabilities. [`Parameter::parse`] returns it in uppercase without `CAP_`.
    CapAdd(String),
    CapDrop(String),
    /// `device=VENDOR/CLASS=NAME`: a Container Device Interface device.
    CdiDevice(String),
    CgroupParent(String),
    /// `host` or `private`.
    Cgroupns(String),
    /// The period in microseconds.
    CpuPeriod(i64),
    /// Microseconds per period; -1 for no limit.
    CpuQuota(i64),
    /// The period in microseconds.
    CpuRtPeriod(i64),
    /// Microseconds per period.
    CpuRtRuntime(i64),
    /// The relative CPU weight; 0 for the container engine's default.
    CpuShares(i64),
    /// Thousandths of a CPU; 0 for no limit.
    Cpus(Spelled<i64>),
    CpusetCpus(String),
    Device(Device),
    DeviceCgroupRule(String),
    /// The kind of limit, the path of the disk, and the limit value.
    DiskLimit(DiskLimit, String, i64),
    Dns(String),
    DnsOption(String),
    DnsSearch(String),
    Domainname(String),
    /// The entry point. An empty string removes the image's entry point.
    Entrypoint(String),
    Env(String),
    Gpus(Gpus),
    GroupAdd(String),
    Hostname(String),
    Init(bool),
    Interactive(bool),
    Ipc(String),
    IpcOf(OtherContainer),
    Label(String, String),
    /// Another container and an alias for it.
    Link(OtherContainer, String),
    /// The log driver. The agent reads the output regardless of the driver.
    LogDriver(String),
    LogOpt(String, String),
    MacAddress(String),
    /// Bytes; 0 for no limit.
    Memory(i64),
    /// Bytes of memory and swap space combined; -1 for no limit.
    MemorySwap(i64),
    /// From 0 to 100.
    MemorySwappiness(i64),
    /// `volume` and `mount`.
    Mount(Mount),
    Network(NetworkEndpoint),
    /// `network=container:NAME`.
    NetworkOfContainer(String),
    /// `network=service:NAME`: the container network of another service in the same compose project.
    NetworkOfService(String),
    /// `network=none`.
    NoNetwork,
    OomKillDisable(bool),
    OomScoreAdj(i64),
    Pid(String),
    PidOf(OtherContainer),
    /// 0 or -1 for no limit.
    PidsLimit(i64),
    /// A platform, such as `linux/arm64`.
    Platform(String),
    Publish(PublishedPort),
    /// The container engine chooses a free host port in the range from the first field's host port to the second field.
    PublishInRange(PublishedPort, u16),
    ReadOnly(bool),
    Runtime(String),
    SecurityOpt(String),
    /// Size in bytes.
    ShmSize(i64),
    StopSignal(String),
    /// Seconds; -1 for no limit.
    StopTimeout(i64),
    StorageOpt(String, String),
    Sysctl(String, String),
    /// Mount path and options.
    Tmpfs(String, String),
    Tty(bool),
    Ulimit {
        name: String,
        soft: i64,
        hard: i64,
    },
    User(String),
    Userns(String),
    Uts(String),
    VolumesFrom {
        source: OtherContainer,
        read_only: bool,
    },
    Workdir(String),
}

impl Parameter {
    /// Creates a limit of `amount` CPUs; 0 means no limit.
    #[must_use]
    pub fn cpus(amount: f64) -> Self {
        let text = amount.to_string();
        Self::Cpus(Spelled::new(thousandths(&text).unwrap_or(i64::MAX), &text))
    }

    /// Returns the service in the same project whose container this parameter requires, and what is shared with that
    /// container.
    #[must_use]
    pub fn shared_with_service(&self) -> Option<(&str, &'static str)> {
        let (service, shared) = match self {
            Self::NetworkOfService(service) => (service, "network"),
            Self::IpcOf(OtherContainer::Service(service)) => (service, "IPC namespace"),
            Self::PidOf(OtherContainer::Service(service)) => (service, "PID namespace"),
            Self::VolumesFrom { source: OtherContainer::Service(service), .. } => {
                (service, "anonymous volumes")
            }
            Self::Link(OtherContainer::Service(service), _) => (service, "bridge network"),
            _ => return None,
        };
        Some((service, shared))
    }

    /// Parses a parameter.
    ///
    /// # Errors
    /// Returns an error if the parameter is not supported or its value is malformed. The message lists what is allowed.
    pub fn parse(key: &str, value: &str) -> Result<Self, String> {
        let bad = |form: &str| format!("the parameter {key}={value:?} must be {form}");
        if let Some(parameter) = text(key) {
            return Ok(parameter(value.to_owned()));
        }
        if let Some((separator, parameter)) = two_texts(key) {
            let (name, rest) = value.split_once(separator).unwrap_or((value, ""));
            return Ok(parameter(name.to_owned(), rest.to_owned()));
        }
        if let Some(parameter) = on_or_off(key) {
            return switch(value).map(parameter).ok_or_else(|| bad("true or false"));
        }
        if let Some((least, most, parameter)) = whole_number(key) {
            let number = value.parse().ok().filter(|number| (least..=most).contains(number));
            return number.map(parameter).ok_or_else(|| bad(&format!("an integer from {least} to {most}")));
        }
        if let Some(parameter) = of_other_container(key, value) {
            return parameter.map_err(bad);
        }
        if let Some(limit) = DiskLimit::ALL.into_iter().find(|limit| limit.key() == key) {
            return disk_limit(limit, value).ok_or_else(|| bad("PATH:NUMBER, such as /dev/sda:300"));
        }
        if let Some((words, parameter)) = word(key) {
            let form = || bad(&words.join(" or "));
            return if words.contains(&value) { Ok(parameter(value.to_owned())) } else { Err(form()) };
        }
        let a_size = || bad("a size, such as 64m or 1g");
        Ok(match key {
            "label" | "l" => label(value)?,
            "network" | "net" if value == "none" => Self::NoNetwork,
            "network" | "net" => Self::Network(NetworkEndpoint::parse(value)?),
            "log-driver" if value.is_empty() => return Err(bad("a log driver name")),
            "log-driver" => Self::LogDriver(value.to_owned()),
            "platform" if is_platform(value) => Self::Platform(value.to_owned()),
            "platform" => return Err(bad("OS[/ARCH[/VARIANT]], such as linux/amd64")),
            "userns" if is_user_namespace(value) => Self::Userns(value.to_owned()),
            "userns" => return Err(bad("host, or on Podman keep-id[:OPTIONS], auto[:OPTIONS] or nomap")),
            "publish" | "p" => match PublishedPort::parse(value)? {
                (port, None) => Self::Publish(port),
                (port, Some(last)) => Self::PublishInRange(port, last),
            },
            "bind-options" => Self::BindOptions(BindOptions::parse(value)?),
            "volume" | "v" => Self::Mount(Mount::parse_volume(value)?),
            "mount" => Self::Mount(Mount::parse(value)?),
            "cap-add" => Self::CapAdd(capability(value)?),
            "mac-address" => Self::MacAddress(mac_address(value)?),
            "shm-size" => Self::ShmSize(size(value).ok_or_else(a_size)?),
            "memory" | "m" => Self::Memory(size(value).ok_or_else(a_size)?),
            "memory-swap" if value == "-1" => Self::MemorySwap(-1),
            "memory-swap" => Self::MemorySwap(size(value).ok_or_else(a_size)?),
            "cpus" => cpus(value).ok_or_else(|| bad("a number of CPUs, such as 0.5"))?,
            "gpus" => Self::Gpus(gpus(value).ok_or_else(|| bad("all, a number, or device=ID,ID"))?),
            "device" if is_cdi_name(value) => Self::CdiDevice(value.to_owned()),
            "device" => {
                Self::Device(device(value).ok_or_else(|| bad("HOST-PATH[:CONTAINER-PATH][:PERMISSIONS]"))?)
            }
            "ulimit" => ulimit(value).ok_or_else(|| bad("NAME=SOFT[:HARD]"))?,
            other => return Err(refusal(other)),
        })
    }
}

/// Why a key is no parameter.
fn refusal(key: &str) -> String {
    match key {
        "name" => "the parameter \"name\" is not allowed: the agent names the container".to_owned(),
        "privileged" => "use docker.privileged instead of the parameter \"privileged\"".to_owned(),
        _ => format!("the parameter {key:?} is not supported; supported parameters: {SUPPORTED_PARAMETERS}"),
    }
}

/// Makes a parameter from its value.
type Make<T> = fn(T) -> Parameter;
/// Makes a parameter from the two parts of its value.
type MakeOfTwo = fn(String, String) -> Parameter;

/// A parameter whose value is any text.
fn text(key: &str) -> Option<Make<String>> {
    Some(match key {
        "add-host" => Parameter::AddHost,
        "cap-drop" => Parameter::CapDrop,
        "cgroup-parent" => Parameter::CgroupParent,
        "cpuset-cpus" => Parameter::CpusetCpus,
        "device-cgroup-rule" => Parameter::DeviceCgroupRule,
        "dns" => Parameter::Dns,
        "dns-option" | "dns-opt" => Parameter::DnsOption,
        "dns-search" => Parameter::DnsSearch,
        "domainname" => Parameter::Domainname,
        "entrypoint" => Parameter::Entrypoint,
        "env" | "e" => Parameter::Env,
        "group-add" => Parameter::GroupAdd,
        "hostname" | "h" => Parameter::Hostname,
        "runtime" => Parameter::Runtime,
        "security-opt" => Parameter::SecurityOpt,
        "stop-signal" => Parameter::StopSignal,
        "user" | "u" => Parameter::User,
        "workdir" | "w" => Parameter::Workdir,
        _ => return None,
    })
}

/// A parameter whose value is a name and a text, and the character between them.
fn two_texts(key: &str) -> Option<(char, MakeOfTwo)> {
    Some(match key {
        "annotation" => ('=', Parameter::Annotation),
        "log-opt" => ('=', Parameter::LogOpt),
        "storage-opt" => ('=', Parameter::StorageOpt),
        "sysctl" => ('=', Parameter::Sysctl),
        "tmpfs" => (':', Parameter::Tmpfs),
        _ => return None,
    })
}

fn on_or_off(key: &str) -> Option<Make<bool>> {
    Some(match key {
        "init" => Parameter::Init,
        "interactive" | "i" => Parameter::Interactive,
        "oom-kill-disable" => Parameter::OomKillDisable,
        "read-only" => Parameter::ReadOnly,
        "tty" | "t" => Parameter::Tty,
        _ => return None,
    })
}

/// A parameter whose value is a number, and the least and the greatest value.
fn whole_number(key: &str) -> Option<(i64, i64, Make<i64>)> {
    Some(match key {
        "blkio-weight" => (10, 1_000, Parameter::BlkioWeight),
        "cpu-period" => (1_000, 1_000_000, Parameter::CpuPeriod),
        "cpu-quota" => (-1, i64::from(u32::MAX), Parameter::CpuQuota),
        "cpu-rt-period" => (0, i64::from(u32::MAX), Parameter::CpuRtPeriod),
        "cpu-rt-runtime" => (-1, i64::from(u32::MAX), Parameter::CpuRtRuntime),
        "cpu-shares" => (0, 262_144, Parameter::CpuShares),
        "memory-swappiness" => (0, 100, Parameter::MemorySwappiness),
        "oom-score-adj" => (-1_000, 1_000, Parameter::OomScoreAdj),
        "pids-limit" => (-1, i64::from(u32::MAX), Parameter::PidsLimit),
        "stop-timeout" => (-1, MAX_STOP_SECONDS, Parameter::StopTimeout),
        _ => return None,
    })
}

/// A parameter whose value is one of a few words.
fn word(key: &str) -> Option<(&'static [&'static str], Make<String>)> {
    Some(match key {
        "attach" | "a" => (&["stdin", "stdout", "stderr"], Parameter::Attach),
        "cgroupns" => (&["host", "private"], Parameter::Cgroupns),
        "ipc" => (&["private", "none", "shareable", "host"], Parameter::Ipc),
        "pid" => (&["host"], Parameter::Pid),
        "uts" => (&["host"], Parameter::Uts),
        _ => return None,
    })
}

/// A parameter whose value names another container. The error is the form that the value must have.
fn of_other_container(key: &str, value: &str) -> Option<Result<Parameter, &'static str>> {
    let is_other = value.starts_with("service:") || value.starts_with("container:");
    let other = || OtherContainer::parse(value).ok_or("service:NAME or container:NAME");
    Some(match key {
        "ipc" if is_other => other().map(Parameter::IpcOf),
        "pid" if is_other => other().map(Parameter::PidOf),
        "network" | "net" if is_other => other().map(|other| match other {
            OtherContainer::Service(name) => Parameter::NetworkOfService(name),
            OtherContainer::Named(name) => Parameter::NetworkOfContainer(name),
        }),
        "volumes-from" => OtherContainer::parse_with_mode(value)
            .map(|(source, read_only)| Parameter::VolumesFrom { source, read_only })
            .ok_or("CONTAINER[:ro] or service:NAME[:ro]"),
        "link" => OtherContainer::parse_with_alias(value)
            .map(|(other, alias)| Parameter::Link(other, alias))
            .ok_or("CONTAINER[:ALIAS] or service:NAME:ALIAS"),
        _ => return None,
    })
}

fn disk_limit(limit: DiskLimit, value: &str) -> Option<Parameter> {
    let (path, amount) = value.rsplit_once(':').filter(|(path, _)| path.starts_with('/'))?;
    let amount = match limit {
        DiskLimit::Weight => amount.parse().ok().filter(|weight| (10..=1_000).contains(weight))?,
        DiskLimit::ReadBytes | DiskLimit::WrittenBytes => size(amount)?,
        DiskLimit::Reads | DiskLimit::Writes => amount.parse().ok().filter(|count| *count >= 0)?,
    };
    Some(Parameter::DiskLimit(limit, path.to_owned(), amount))
}

fn cpus(value: &str) -> Option<Parameter> {
    Some(Parameter::Cpus(Spelled::new(thousandths(value)?, value)))
}

/// Excludes the modes that join an existing namespace, which may have more privileges.
fn is_user_namespace(mode: &str) -> bool {
    match mode.split_once(':') {
        None => ["host", "keep-id", "auto", "nomap"].contains(&mode),
        Some((name, _)) => ["keep-id", "auto"].contains(&name),
    }
}

fn is_platform(text: &str) -> bool {
    text.split('/').count() <= 3 && text.split('/').all(is_name)
}

fn label(value: &str) -> Result<Parameter, String> {
    let (name, text) = pair(value);
    if is_own_label(name) {
        return Err(format!(
            "the label {name:?} is not allowed, because mesita uses it to identify its containers"
        ));
    }
    Ok(Parameter::Label(name.to_owned(), text.to_owned()))
}

fn ulimit(text: &str) -> Option<Parameter> {
    let (name, values) = text.split_once('=')?;
    let (soft, hard) = values.split_once(':').unwrap_or((values, values));
    Some(Parameter::Ulimit { name: name.to_owned(), soft: soft.parse().ok()?, hard: hard.parse().ok()? })
}

/// Returns how long a container has to exit after its stop signal, if the `stop-timeout` parameter is set.
#[must_use]
pub fn stop_timeout(parameters: &[v1::Parameter]) -> Option<Duration> {
    let last = parameters.iter().rev().find(|parameter| parameter.key == "stop-timeout")?;
    let Ok(Parameter::StopTimeout(seconds)) = Parameter::parse(&last.key, &last.value) else { return None };
    // -1 stands for any length.
    Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(MAX_STOP_SECONDS.unsigned_abs())))
}

#[cfg(test)]
#[path = "parameter_tests.rs"]
mod tests;
