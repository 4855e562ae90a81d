//! Translates `docker.parameters`, which are `docker run` flags, to the Docker API.

use std::collections::{BTreeSet, HashMap};

use bollard::models::{
    DeviceMapping, DeviceRequest, HostConfig, HostConfigCgroupnsModeEnum, Mount as EngineMount,
    MountImageOptions, MountTmpfsOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
    ResourcesBlkioWeightDevice, ResourcesUlimits, ThrottleDevice,
};
use mesita_api::docker::{
    Device, DiskLimit, ENGINE_LOG_DRIVERS, Gpus, Mount, MountSource, NetworkEndpoint, Parameter, is_protocol,
};
use mesita_api::kept_container::ServiceExtras;
use mesita_os::cgroup::CPU_PERIOD;

use super::container_plan::ContainerPlan;

/// Applies one parameter. A later parameter replaces an earlier one, or adds to it, as with `docker run`.
pub(super) fn apply(parameter: Parameter, plan: &mut ContainerPlan) {
    let Some(parameter) = apply_limit(parameter, &mut plan.host) else { return };
    let ContainerPlan { body, host, .. } = plan;
    match parameter {
        Parameter::AddHost(text) => add(&mut host.extra_hosts, text),
        Parameter::Annotation(name, value) => insert(&mut host.annotations, name, value),
        Parameter::Attach(stream) if stream == "stdin" => body.attach_stdin = Some(true),
        Parameter::BindOptions(options) => plan.bind_options.push(options),
        Parameter::CapAdd(name) => add_capability(name, host),
        Parameter::CapDrop(text) => add(&mut host.cap_drop, text),
        Parameter::CdiDevice(name) => add(&mut host.device_requests, cdi_device(name)),
        Parameter::CgroupParent(text) => host.cgroup_parent = Some(text),
        Parameter::Cgroupns(mode) => host.cgroupns_mode = mode.parse().ok(),
        Parameter::Device(device) => add(&mut host.devices, device_mapping(device)),
        Parameter::DeviceCgroupRule(text) => add(&mut host.device_cgroup_rules, text),
        Parameter::Dns(text) => add(&mut host.dns, text),
        Parameter::DnsOption(text) => add(&mut host.dns_options, text),
        Parameter::DnsSearch(text) => add(&mut host.dns_search, text),
        Parameter::Domainname(text) => body.domainname = Some(text),
        // With an empty list, the engine still uses the command of the image if the task has none.
        Parameter::Entrypoint(text) if text.is_empty() => body.entrypoint = Some(Vec::new()),
        Parameter::Entrypoint(text) => body.entrypoint = Some(vec![text]),
        Parameter::Env(text) => add(&mut body.env, text),
        Parameter::Gpus(request) => add(&mut host.device_requests, gpus(request)),
        Parameter::GroupAdd(text) => add(&mut host.group_add, text),
        Parameter::Hostname(text) => body.hostname = Some(text),
        Parameter::Init(on) => host.init = Some(on),
        Parameter::Interactive(on) => body.open_stdin = Some(on),
        Parameter::Ipc(text) => (host.ipc_mode, plan.others.ipc) = (Some(text), None),
        Parameter::IpcOf(other) => plan.others.ipc = Some(other),
        Parameter::Label(name, value) => insert(&mut body.labels, name, value),
        Parameter::Link(other, alias) => plan.others.links.push((other, alias)),
        Parameter::LogDriver(driver) => host.log_config.get_or_insert_default().typ = Some(driver),
        Parameter::LogOpt(name, value) => {
            insert(&mut host.log_config.get_or_insert_default().config, name, value)
        }
        Parameter::MacAddress(text) => plan.mac_address = Some(text),
        Parameter::Mount(mount) => add(&mut host.mounts, engine_mount(mount)),
        Parameter::Network(endpoint) => plan.join(endpoint.for_engine()),
        Parameter::NetworkOfContainer(name) => plan.others.network = Some(name),
        Parameter::NetworkOfService(service) => plan.network_of = Some(service),
        Parameter::NoNetwork => plan.join(NetworkEndpoint { name: "none".to_owned(), ..Default::default() }),
        Parameter::Pid(text) => (host.pid_mode, plan.others.pid) = (Some(text), None),
        Parameter::PidOf(other) => plan.others.pid = Some(other),
        Parameter::Platform(text) => plan.platform = Some(text),
        Parameter::Publish(port) => plan.published.push((port, None)),
        Parameter::PublishInRange(port, last) => plan.published.push((port, Some(last))),
        Parameter::ReadOnly(on) => host.readonly_rootfs = Some(on),
        Parameter::Runtime(text) => host.runtime = Some(text),
        Parameter::SecurityOpt(text) => add_security_option(text, host),
        Parameter::StopSignal(text) => body.stop_signal = Some(text),
        Parameter::StopTimeout(seconds) => body.stop_timeout = Some(seconds),
        Parameter::Sysctl(name, value) => insert(&mut host.sysctls, name, value),
        Parameter::Tmpfs(path, options) => insert(&mut host.tmpfs, path, options),
        Parameter::Tty(on) => body.tty = Some(on),
        Parameter::User(text) => body.user = Some(text),
        Parameter::Userns(text) => host.userns_mode = Some(text),
        Parameter::Uts(text) => host.uts_mode = Some(text),
        Parameter::VolumesFrom { source, read_only } => plan.others.volumes.push((source, read_only)),
        Parameter::Workdir(text) => body.working_dir = Some(text),
        // The agent reads the output in any case.
        Parameter::Attach(_) => {}
        limit => unreachable!("apply_limit takes {limit:?}"),
    }
}

/// Applies a parameter that limits resources. Returns any other one.
fn apply_limit(parameter: Parameter, host: &mut HostConfig) -> Option<Parameter> {
    match parameter {
        Parameter::BlkioWeight(weight) => host.blkio_weight = u16::try_from(weight).ok(),
        Parameter::CpuPeriod(period) => host.cpu_period = Some(period),
        Parameter::CpuQuota(quota) => host.cpu_quota = Some(quota),
        Parameter::CpuRtPeriod(period) => host.cpu_realtime_period = Some(period),
        Parameter::CpuRtRuntime(runtime) => host.cpu_realtime_runtime = Some(runtime),
        Parameter::CpuShares(shares) => host.cpu_shares = Some(shares),
        Parameter::Cpus(milli) => (host.cpu_period, host.cpu_quota) = cpu_limit(milli.value()),
        Parameter::CpusetCpus(text) => host.cpuset_cpus = Some(text),
        Parameter::DiskLimit(limit, path, amount) => limit_disk(limit, path, amount, host),
        Parameter::Memory(bytes) => host.memory = Some(bytes).filter(|bytes| *bytes > 0),
        Parameter::MemorySwap(bytes) => host.memory_swap = Some(bytes),
        Parameter::MemorySwappiness(percent) => host.memory_swappiness = Some(percent),
        Parameter::OomKillDisable(on) => host.oom_kill_disable = Some(on),
        Parameter::OomScoreAdj(score) => host.oom_score_adj = Some(score),
        Parameter::PidsLimit(limit) => host.pids_limit = Some(if limit > 0 { limit } else { -1 }),
        Parameter::ShmSize(bytes) => host.shm_size = Some(bytes),
        Parameter::StorageOpt(name, value) => insert(&mut host.storage_opt, name, value),
        Parameter::Ulimit { name, soft, hard } => {
            let limit = ResourcesUlimits { name: Some(name), soft: Some(soft), hard: Some(hard) };
            add(&mut host.ulimits, limit);
        }
        other => return Some(other),
    }
    None
}

/// Applies what a compose service says besides its parameters.
pub(super) fn apply_extras(extras: &ServiceExtras, plan: &mut ContainerPlan) {
    // A set bounds the list, however many ranges overlap.
    let ports: BTreeSet<(u16, &str)> = extras
        .exposed_ports
        .iter()
        .filter(|(.., protocol)| is_protocol(protocol))
        .flat_map(|(first, last, protocol)| (*first..=*last).map(move |port| (port, protocol.as_str())))
        .collect();
    for (port, protocol) in ports {
        add(&mut plan.body.exposed_ports, format!("{port}/{protocol}"));
    }
    plan.host.memory_reservation = extras.memory_reservation_bytes.or(plan.host.memory_reservation);
    if extras.has_private_cgroups {
        plan.host.cgroupns_mode = Some(HostConfigCgroupnsModeEnum::PRIVATE);
    }
}

fn add<T>(list: &mut Option<Vec<T>>, item: T) {
    list.get_or_insert_default().push(item);
}

fn insert(map: &mut Option<HashMap<String, String>>, name: String, value: String) {
    map.get_or_insert_default().insert(name, value);
}

fn add_capability(name: String, host: &mut HostConfig) {
    if let Some(dropped) = &mut host.cap_drop {
        dropped.retain(|other| *other != name && name != "ALL");
    }
    add(&mut host.cap_add, name);
}

/// The period and the quota of a limit in thousandths of a cpu.
fn cpu_limit(milli: i64) -> (Option<i64>, Option<i64>) {
    let period = i64::try_from(CPU_PERIOD).unwrap_or(i64::MAX);
    let quota = (milli > 0).then(|| milli.saturating_mul(period) / 1_000);
    (quota.map(|_| period), quota)
}

fn add_security_option(text: String, host: &mut HostConfig) {
    // The engine does not know this option. As `docker run` does, ask for no protected paths instead.
    if text == "systempaths=unconfined" {
        (host.masked_paths, host.readonly_paths) = (Some(Vec::new()), Some(Vec::new()));
        return;
    }
    let options = host.security_opt.get_or_insert_default();
    if text.starts_with("no-new-privileges") {
        options.retain(|option| !option.starts_with("no-new-privileges"));
    }
    options.push(text);
}

fn limit_disk(limit: DiskLimit, path: String, amount: i64, host: &mut HostConfig) {
    let list = match limit {
        DiskLimit::Weight => {
            let weight =
                ResourcesBlkioWeightDevice { path: Some(path), weight: usize::try_from(amount).ok() };
            return add(&mut host.blkio_weight_device, weight);
        }
        DiskLimit::ReadBytes => &mut host.blkio_device_read_bps,
        DiskLimit::WrittenBytes => &mut host.blkio_device_write_bps,
        DiskLimit::Reads => &mut host.blkio_device_read_iops,
        DiskLimit::Writes => &mut host.blkio_device_write_iops,
    };
    add(list, ThrottleDevice { path: Some(path), rate: Some(amount) });
}

/// Whether the log of a container goes to a driver that the task has chosen.
pub(super) fn has_own_log_driver(host: &HostConfig) -> bool {
    let driver = host.log_config.as_ref().and_then(|config| config.typ.as_deref());
    driver.is_some_and(|driver| !ENGINE_LOG_DRIVERS.contains(&driver))
}

fn device_mapping(device: Device) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(device.host),
        path_in_container: Some(device.container),
        cgroup_permissions: Some(device.permissions),
    }
}

fn cdi_device(name: String) -> DeviceRequest {
    DeviceRequest { driver: Some("cdi".to_owned()), device_ids: Some(vec![name]), ..DeviceRequest::default() }
}

fn gpus(Gpus { count, ids, capabilities, driver, options }: Gpus) -> DeviceRequest {
    DeviceRequest {
        driver,
        count,
        device_ids: Some(ids).filter(|ids| !ids.is_empty()),
        // The engine wants one of the inner lists, all of it.
        capabilities: Some(vec![capabilities]),
        options: (!options.is_empty()).then(|| options.into_iter().collect()),
    }
}

fn engine_mount(mount: Mount) -> EngineMount {
    let base = EngineMount {
        target: Some(mount.target),
        read_only: Some(mount.read_only),
        ..EngineMount::default()
    };
    match mount.source {
        MountSource::Volume { name, driver, options, labels, is_empty, subpath } => EngineMount {
            typ: Some(MountType::VOLUME),
            source: name,
            volume_options: Some(MountVolumeOptions {
                no_copy: Some(is_empty),
                labels: Some(labels.into_iter().collect()),
                driver_config: (driver.is_some() || !options.is_empty()).then(|| {
                    let options = Some(options.into_iter().collect());
                    MountVolumeOptionsDriverConfig {
                        name: driver.or_else(|| Some("local".to_owned())),
                        options,
                    }
                }),
                subpath,
            }),
            ..base
        },
        MountSource::Image { name, subpath } => EngineMount {
            typ: Some(MountType::IMAGE),
            source: Some(name),
            image_options: Some(MountImageOptions { subpath }),
            ..base
        },
        MountSource::Tmpfs { size, mode } => EngineMount {
            typ: Some(MountType::TMPFS),
            tmpfs_options: Some(MountTmpfsOptions { size_bytes: size, mode, ..MountTmpfsOptions::default() }),
            ..base
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(pairs: &[(&str, &str)]) -> ContainerPlan {
        let mut plan = ContainerPlan::default();
        plan.host.cap_drop = Some(vec!["NET_RAW".to_owned()]);
        plan.host.security_opt = Some(vec!["no-new-privileges".to_owned()]);
        for (key, value) in pairs {
            apply(Parameter::parse(key, value).expect(key), &mut plan);
        }
        plan
    }

    #[test]
    fn what_people_use_works() {
        let ContainerPlan { body, host, .. } = applied(&[
            ("label", "a=b=c"),
            ("user", "1000"),
            ("cap-add", "cap_net_raw"),
            ("ulimit", "nofile=10:20"),
            ("shm-size", "64MB"),
            ("tmpfs", "/run:size=1m"),
            ("security-opt", "no-new-privileges:false"),
            ("interactive", "true"),
            ("volume", "data:/data:ro"),
        ]);
        assert_eq!(body.labels.map(|labels| labels["a"].clone()), Some("b=c".to_owned()));
        assert_eq!((body.user.as_deref(), body.open_stdin), (Some("1000"), Some(true)));
        assert_eq!((host.cap_drop, host.cap_add), (Some(Vec::new()), Some(vec!["NET_RAW".to_owned()])));
        assert_eq!(host.shm_size, Some(64 << 20));
        assert_eq!(host.ulimits.and_then(|list| list[0].hard), Some(20));
        assert_eq!(host.security_opt, Some(vec!["no-new-privileges:false".to_owned()]));
        let volume = host.mounts.expect("a volume").remove(0);
        assert_eq!((volume.source.as_deref(), volume.read_only), (Some("data"), Some(true)));
    }

    #[test]
    fn a_container_can_have_all_of_the_system_s_paths() {
        let host = applied(&[("security-opt", "systempaths=unconfined")]).host;
        assert_eq!((host.masked_paths, host.readonly_paths), (Some(Vec::new()), Some(Vec::new())));
        assert_eq!(host.security_opt, Some(vec!["no-new-privileges".to_owned()]));
    }

    #[test]
    fn an_entry_point_can_be_replaced_and_removed() {
        assert_eq!(applied(&[("entrypoint", "serve")]).body.entrypoint, Some(vec!["serve".to_owned()]));
        assert_eq!(applied(&[("entrypoint", "")]).body.entrypoint, Some(Vec::new()));
    }

    #[test]
    fn limits_can_be_changed_and_removed() {
        let host = applied(&[("cpus", "1.5"), ("memory", "1g"), ("pids-limit", "-1")]).host;
        assert_eq!(
            (host.cpu_period, host.cpu_quota, host.memory),
            (Some(100_000), Some(150_000), Some(1 << 30))
        );
        assert_eq!(host.pids_limit, Some(-1));
        assert_eq!(applied(&[("pids-limit", "10000")]).host.pids_limit, Some(10_000));
        let host = applied(&[("cpus", "1.5"), ("memory", "1g"), ("cpus", "0"), ("memory", "0")]).host;
        assert_eq!((host.cpu_period, host.cpu_quota, host.memory), (None, None, None));
        assert_eq!(applied(&[("cpu-shares", "0")]).host.cpu_shares, Some(0), "the engine's default");
    }

    #[test]
    fn disks_and_namespaces_reach_the_engine() {
        let host =
            applied(&[("device-write-bps", "/dev/sda:1k"), ("cgroupns", "host"), ("uts", "host")]).host;
        let limit = ThrottleDevice { path: Some("/dev/sda".to_owned()), rate: Some(1_024) };
        assert_eq!((host.blkio_device_write_bps, host.blkio_device_read_bps), (Some(vec![limit]), None));
        assert_eq!(host.cgroupns_mode, Some(HostConfigCgroupnsModeEnum::HOST));
        assert_eq!(host.uts_mode.as_deref(), Some("host"));
    }

    #[test]
    fn a_container_joins_each_network_once() {
        let plan = applied(&[("network", "back"), ("network", "front"), ("network", "name=back,alias=db")]);
        let names: Vec<&str> = plan.endpoints.iter().map(|endpoint| endpoint.name.as_str()).collect();
        assert_eq!(names, ["back", "front"]);
        assert_eq!(plan.endpoints[0].aliases, ["db"]);
    }
}
