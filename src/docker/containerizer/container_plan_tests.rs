use mesita_agent::containerizer::ContainerStatistics;
use mesita_agent::core::container::{Kind, TerminalSize, UNLIMITED};
use mesita_api::v1::container_info::docker_info::PortMapping;
use mesita_base::time::Timestamp;
use mesita_os::usage::Usage;

use super::super::binds;
use super::*;
use crate::containerizer::mount_error::MountError;

fn owner() -> DataOwner {
    DataOwner { directory: "/data".into(), is_temporary: false }
}

const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn spec(docker: DockerInfo) -> LaunchSpec {
    LaunchSpec {
        container_id: "c".into(),
        agent_id: "agent".into(),
        framework_id: "framework".into(),
        executor_id: "task".into(),
        task_id: "task".into(),
        kind: Kind::Docker,
        command: v1::CommandInfo { value: Some("echo hi".to_owned()), ..Default::default() },
        container: Some(v1::ContainerInfo { docker: Some(docker), ..Default::default() }),
        environment: vec![("A".to_owned(), "1=2".to_owned())],
        user: None,
        sandbox: "/work/box".into(),
        cpus_milli: 500,
        mem_milli: 64_000,
        cpus_limit_milli: None,
        mem_limit_milli: None,
        ports: vec![(31_000, 31_001)],
        offered_ports: vec![(31_000, 32_000)],
        published_ports: std::collections::BTreeSet::new(),
        host_addresses: std::collections::BTreeMap::new(),
        networks: std::collections::BTreeMap::new(),
        service: None,
        release_image: None,
        parent: None,
        mounts: Vec::new(),
        terminal: None,
        secrets: Default::default(),
        keeps_logs: false,
        volume_claims: Vec::new(),
        grace_seconds: None,
        forwarding: Default::default(),
        fetch_cache: std::path::PathBuf::new(),
    }
}

fn image(name: &str) -> DockerInfo {
    DockerInfo { image: name.to_owned(), ..Default::default() }
}

fn host_of(spec: &LaunchSpec) -> HostConfig {
    plan(spec, LOOPBACK, &owner(), None).expect("valid").host
}

#[test]
fn an_infinite_limit_is_that_of_the_machine() {
    let statistics = |limits: (Option<i64>, Option<i64>)| {
        let mut spec = spec(image("i"));
        (spec.cpus_limit_milli, spec.mem_limit_milli) = limits;
        ContainerStatistics::new(&spec, Usage::default(), Timestamp::default())
    };
    let unlimited = statistics((Some(UNLIMITED), Some(UNLIMITED)));
    assert!(unlimited.cpus_limit_milli >= Some(1_000), "{unlimited:?}");
    assert!(unlimited.mem_limit_bytes > Some(64 << 20), "{unlimited:?}");
    assert_eq!(statistics((None, Some(UNLIMITED))).cpus_limit_milli, None);
    assert_eq!(statistics((Some(1_500), None)).mem_limit_bytes, Some(64 << 20));
}

#[test]
fn a_plain_task() {
    let ContainerPlan { body, host, .. } =
        plan(&spec(image("busybox:1")), LOOPBACK, &owner(), Some("run")).expect("valid");
    assert_eq!(body.entrypoint, Some(vec!["/bin/sh".to_owned()]));
    assert_eq!(body.cmd, Some(vec!["-c".to_owned(), "echo hi".to_owned()]));
    assert_eq!(body.env, Some(vec!["A=1=2".to_owned()]));
    let labels = body.labels.expect("labels");
    assert_eq!((labels[labels::AGENT].as_str(), labels["MESITA_RUN_ID"].as_str()), ("agent", "run"));
    assert_eq!((host.cpu_shares, host.memory, host.cpu_quota), (Some(512), Some(64 << 20), None));
    assert_eq!(host.network_mode.as_deref(), Some("host"));
    assert_eq!(
        binds_of(&spec(image("i"))).expect("allowed"),
        vec!["/work/box:/mnt/mesos/sandbox:rw".to_owned()]
    );
    assert_eq!(host.security_opt, Some(vec!["no-new-privileges".to_owned()]));
    assert!(host.cap_drop.is_some_and(|dropped| dropped.contains(&"NET_RAW".to_owned())));
}

#[test]
fn an_attached_input_ends_with_its_connection() {
    let body = |keys: &[&str]| {
        let parameter = |key: &&str| {
            let value = if *key == "attach" { "stdin" } else { "true" };
            v1::Parameter { key: (*key).to_owned(), value: value.to_owned() }
        };
        let docker = DockerInfo { parameters: keys.iter().map(parameter).collect(), ..image("i") };
        plan(&spec(docker), LOOPBACK, &owner(), None).expect("valid").body
    };
    assert_eq!(body(&["interactive", "attach"]).stdin_once, Some(true));
    assert_eq!((body(&["interactive"]).stdin_once, body(&["attach"]).stdin_once), (None, None));
}

#[test]
fn a_terminal_has_an_input_that_stays_open() {
    let mut spec = spec(image("i"));
    spec.terminal = Some(TerminalSize { rows: 24, columns: 80 });
    let ContainerPlan { body, host, .. } = plan(&spec, LOOPBACK, &owner(), None).expect("valid");
    assert_eq!((body.tty, body.open_stdin, body.stdin_once), (Some(true), Some(true), None));
    assert_eq!(host.console_size, Some(vec![24, 80]));
}

#[test]
fn without_a_shell_the_entry_point_stays() {
    let mut plain = spec(image("i"));
    plain.command =
        v1::CommandInfo { shell: Some(false), arguments: vec!["a".to_owned()], ..Default::default() };
    let words = |spec: &LaunchSpec| {
        let body = plan(spec, LOOPBACK, &owner(), None).expect("valid").body;
        (body.entrypoint, body.cmd)
    };
    assert_eq!(words(&plain), (None, Some(vec!["a".to_owned()])));
    plain.command.value = Some("v".to_owned());
    assert_eq!(words(&plain), (None, Some(vec!["v".to_owned(), "a".to_owned()])));
    plain.command = v1::CommandInfo { shell: Some(false), ..Default::default() };
    assert_eq!(words(&plain), (None, None));
    plain.command = v1::CommandInfo::default();
    assert!(
        plan(&plain, LOOPBACK, &owner(), None).is_err_and(|problem| problem.to_string().contains("'shell'"))
    );
}

#[test]
fn limits_become_quota_and_memory() {
    let mut limited = spec(image("i"));
    (limited.cpus_limit_milli, limited.mem_limit_milli) = (Some(1_500), Some(128_000));
    let host = host_of(&limited);
    assert_eq!((host.cpu_period, host.cpu_quota), (Some(100_000), Some(150_000)));
    assert_eq!((host.memory, host.memory_reservation), (Some(128 << 20), Some(64 << 20)));
    (limited.cpus_limit_milli, limited.mem_limit_milli) = (Some(UNLIMITED), Some(UNLIMITED));
    let host = host_of(&limited);
    assert_eq!((host.cpu_quota, host.memory), (None, None));
    (limited.cpus_milli, limited.mem_milli, limited.mem_limit_milli) = (1, 1, None);
    let host = host_of(&limited);
    assert_eq!((host.cpu_shares, host.memory), (Some(2), Some(32 << 20)), "Docker's least");
    (limited.cpus_milli, limited.mem_milli) = (i64::MAX, i64::MAX);
    assert!(host_of(&limited).memory.is_some_and(|bytes| bytes > 0), "absurd amounts do not wrap");
}

#[test]
fn ports_must_be_the_task_s_own() {
    let mapping = |host, inside, protocol: &str| DockerInfo {
        network: Some(Network::Bridge.into()),
        port_mappings: vec![PortMapping {
            host_port: host,
            container_port: inside,
            protocol: Some(protocol.to_owned()),
        }],
        ..image("i")
    };
    let host = host_of(&spec(mapping(31_001, 80, "UDP")));
    let bound = host.port_bindings.and_then(|mut ports| ports.remove("80/udp")).flatten().expect("a port");
    assert_eq!(bound[0].host_ip.as_deref(), Some("127.0.0.1"), "nothing is published to the world");
    assert_eq!(bound[0].host_port.as_deref(), Some("31001"));
    for bad in [
        mapping(31_002, 80, "tcp"),
        mapping(31_000, 0, "tcp"),
        mapping(31_000, 65_536, "tcp"),
        mapping(31_000, 80, "icmp"),
        DockerInfo { network: None, ..mapping(31_000, 80, "tcp") },
    ] {
        assert!(plan(&spec(bad.clone()), LOOPBACK, &owner(), None).is_err(), "{bad:?}");
    }
}

/// The binds of a task, with its host paths as they are.
fn binds_of(spec: &LaunchSpec) -> Result<Vec<String>, MountError> {
    let container = spec.container.as_ref().expect("a container");
    let mut host = HostConfig::default();
    let found = binds::of_volumes(container, &spec.sandbox, &mut |path, _| Ok(path.to_owned()))?;
    binds::add(found, &Default::default(), &[], &mut host)?;
    Ok(host.binds.unwrap_or_default())
}

fn with_volume(inside: &str, host_path: &str) -> LaunchSpec {
    let mut spec = spec(image("i"));
    let volume = v1::Volume {
        mode: v1::volume::Mode::Ro.into(),
        container_path: inside.to_owned(),
        host_path: Some(host_path.to_owned()),
        ..Default::default()
    };
    spec.container.as_mut().expect("a container").volumes.push(volume);
    spec
}

#[test]
fn volumes_relative_and_absolute() {
    let bind = |inside, host_path| binds_of(&with_volume(inside, host_path)).expect("valid")[1].clone();
    assert_eq!(bind("/data", "/srv/data"), "/srv/data:/data:ro");
    assert_eq!(bind("/data", "data"), "/work/box/data:/data:ro");
    assert_eq!(bind("data", "/srv"), "/srv:/mnt/mesos/sandbox/data:ro");
    for (inside, host_path) in [("data", "data"), ("/s", "../../x")] {
        let problem = binds_of(&with_volume(inside, host_path));
        assert!(problem.is_err(), "{host_path} at {inside}");
    }
}

#[test]
fn images_that_would_change_the_path_of_a_request() {
    for good in ["busybox", "a/b:1", "host:5000/a/b@sha256:abc", "a.b_c-d"] {
        assert_eq!(check_image(good), Ok(()), "{good}");
    }
    for bad in ["", "x/../../images", "--help", "a b", "a?b", "a#b", "a%2fb", "/a", "a//b", "a\n", "é"] {
        assert!(check_image(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn networks() {
    let mut user = spec(DockerInfo { network: Some(Network::User.into()), ..image("i") });
    assert!(
        plan(&user, LOOPBACK, &owner(), None)
            .is_err_and(|problem| problem.to_string().contains("network_infos"))
    );
    let named = |name: &str| v1::NetworkInfo { name: Some(name.to_owned()), ..Default::default() };
    user.container.as_mut().expect("a container").network_infos.push(named("back"));
    let joined = |spec: &LaunchSpec| {
        let plan = plan(spec, LOOPBACK, &owner(), None).expect("valid");
        plan.endpoints.into_iter().map(|endpoint| endpoint.name).collect::<Vec<_>>()
    };
    assert_eq!(joined(&user), ["back"]);
    let with = |key: &str, value: &str| {
        let mut spec = user.clone();
        let docker = spec.container.as_mut().and_then(|container| container.docker.as_mut());
        let parameter = v1::Parameter { key: key.to_owned(), value: value.to_owned() };
        docker.expect("a docker part").parameters.push(parameter);
        spec
    };
    assert_eq!(joined(&with("network", "name=front,alias=web")), ["back", "front"]);
    let shared = plan(&with("network", "service:vpn"), LOOPBACK, &owner(), None).expect("valid");
    assert_eq!(shared.network_of.as_deref(), Some("vpn"));
    user.container.as_mut().expect("a container").network_infos[0] = named("host:x");
    assert!(plan(&user, LOOPBACK, &owner(), None).is_err());
    let mut host = spec(image("i"));
    host.container.as_mut().expect("a container").hostname = Some("h".to_owned());
    assert!(
        plan(&host, LOOPBACK, &owner(), None).is_err_and(|problem| problem.to_string().contains("hostname"))
    );
    assert!(plan(&spec(DockerInfo { network: Some(9), ..image("i") }), LOOPBACK, &owner(), None).is_err());
}

fn published(value: &str) -> LaunchSpec {
    let parameter = v1::Parameter { key: "publish".to_owned(), value: value.to_owned() };
    let network = Some(Network::Bridge.into());
    spec(DockerInfo { network, parameters: vec![parameter], ..image("i") })
}

#[test]
fn fixed_ports_outside_of_the_offers_are_published() {
    let bound = |spec: &LaunchSpec, port: &str| {
        let mut ports = host_of(spec).port_bindings.expect("ports");
        let binding = ports.remove(port).flatten().expect("bound").remove(0);
        (binding.host_ip.expect("an address"), binding.host_port.expect("a port"))
    };
    assert_eq!(bound(&published("8080:80"), "80/tcp"), ("127.0.0.1".to_owned(), "8080".to_owned()));
    assert_eq!(bound(&published("0.0.0.0:53:53/udp"), "53/udp"), ("0.0.0.0".to_owned(), "53".to_owned()));
    assert_eq!(bound(&published("31001:80"), "80/tcp").1, "31001", "the task has this port");
    let problem = plan(&published("31500:80"), LOOPBACK, &owner(), None)
        .expect_err("it is offered to others")
        .to_string();
    assert!(problem.contains("31500"), "{problem}");
    let mut without_network = published("8080:80");
    without_network.container.as_mut().and_then(|one| one.docker.as_mut()).expect("docker").network = None;
    assert!(plan(&without_network, LOOPBACK, &owner(), None).is_err());
}

#[test]
fn on_a_server_only_a_port_without_an_address_includes_ipv6() {
    let flag = |value: &str| v1::Parameter { key: "publish".to_owned(), value: value.to_owned() };
    let parameters = ["8001:80", "0.0.0.0:8002:80", "10.0.0.1:8003:80"].map(flag).to_vec();
    let spec = spec(DockerInfo { network: Some(Network::Bridge.into()), parameters, ..image("i") });
    let addresses = |default: &str| {
        let mut plan = plan(&spec, default.parse().expect("an address"), &owner(), None).expect("a plan");
        crate::containerizer::local_ports::include_ipv6(&mut plan);
        let bindings = plan.host.port_bindings.expect("bindings").into_values().flatten().flatten();
        Vec::from_iter(bindings.map(|binding| binding.host_ip.unwrap_or_default()))
    };
    assert_eq!(addresses("0.0.0.0"), ["", "0.0.0.0", "10.0.0.1"]);
    assert_eq!(addresses("127.0.0.1"), ["127.0.0.1", "0.0.0.0", "10.0.0.1"]);
}

#[test]
fn a_large_range_is_bound_to_a_single_address() {
    let with_more_addresses = |last: u16| {
        let flag = |port| v1::Parameter { key: "publish".to_owned(), value: format!("{port}:{port}/udp") };
        let (network, parameters) = (Some(Network::Bridge.into()), (10_001..=last).map(flag).collect());
        let spec = spec(DockerInfo { network, parameters, ..image("i") });
        plan(&spec, LOOPBACK, &owner(), None).expect("a plan").default_bindings.len()
    };
    assert_eq!(with_more_addresses(11_000), 1_000);
    assert_eq!(with_more_addresses(11_001), 0);
}

#[test]
fn containers_of_type_mesos_publish_ports_with_their_mappings() {
    let spec = |host_port| {
        let port_mappings = vec![PortMapping { host_port, container_port: 80, protocol: None }];
        let network = Some(Network::Bridge.into());
        let mut spec = spec(DockerInfo { network, port_mappings, ..image("i") });
        spec.container.as_mut().expect("a container").mesos = Some(v1::container_info::MesosInfo::default());
        spec
    };
    let bindings = host_of(&spec(8_080)).port_bindings.expect("ports");
    assert_eq!(bindings["80/tcp"].as_ref().expect("bound")[0].host_port.as_deref(), Some("8080"));
    assert!(plan(&spec(31_500), LOOPBACK, &owner(), None).is_err(), "it is offered to others");
}

#[test]
fn a_mapped_port_is_bound_to_the_address_of_its_label() {
    let mapping = PortMapping { host_port: 31_000, container_port: 80, protocol: None };
    let network = Some(Network::Bridge.into());
    let mut spec = spec(DockerInfo { network, port_mappings: vec![mapping], ..image("i") });
    spec.host_addresses.insert(31_000, std::net::Ipv4Addr::UNSPECIFIED.into());
    let ports = host_of(&spec).port_bindings.expect("ports");
    let binding = &ports["80/tcp"].as_ref().expect("bound")[0];
    assert_eq!(binding.host_ip.as_deref(), Some("0.0.0.0"));
}
