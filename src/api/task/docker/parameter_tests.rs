//! Tests for the values that parameters accept, and for which parameters require the operator's permission.

use std::path::Path;

use super::super::{MountSource, Permission};
use super::*;

fn parsed(key: &str, value: &str) -> Parameter {
    Parameter::parse(key, value).unwrap_or_else(|problem| panic!("{problem}"))
}

#[test]
fn values_become_types() {
    for (key, value, expected) in [
        ("cpus", "0", Parameter::cpus(0.0)),
        ("cpus", "1.25", Parameter::Cpus(Spelled::new(1_250, "1.25"))),
        ("cpus", ".05", Parameter::Cpus(Spelled::new(50, ".05"))),
        ("memory", "0", Parameter::Memory(0)),
        ("memory-swap", "-1", Parameter::MemorySwap(-1)),
        ("stop-timeout", "30", Parameter::StopTimeout(30)),
        ("log-driver", "none", Parameter::LogDriver("none".to_owned())),
        ("tty", "", Parameter::Tty(true)),
        ("tmpfs", "/run:size=1m", Parameter::Tmpfs("/run".to_owned(), "size=1m".to_owned())),
        ("cap-add", "cap_net_admin", Parameter::CapAdd("NET_ADMIN".to_owned())),
    ] {
        assert_eq!(parsed(key, value), expected, "{key}={value}");
    }
}

#[test]
fn gpus_are_all_some_or_certain_ones() {
    let gpus = |text: &str| match parsed("gpus", text) {
        Parameter::Gpus(Gpus { count, ids, capabilities, .. }) => {
            (count, ids.join(" "), capabilities.join(" "))
        }
        other => panic!("{other:?}"),
    };
    let gpu = || "gpu".to_owned();
    assert_eq!(gpus("all"), (Some(-1), String::new(), gpu()));
    assert_eq!(gpus("count=2"), (Some(2), String::new(), gpu()));
    for certain in ["device=0,2", "\"device=0,2\""] {
        assert_eq!(gpus(certain), (None, "0 2".to_owned(), gpu()), "{certain}");
    }
    let capabilities = "\"capabilities=compute,utility\"";
    let all = "gpu compute utility".to_owned();
    assert_eq!(gpus(capabilities), (Some(1), String::new(), all.clone()));
    assert_eq!(gpus(&format!("all,{capabilities}")), (Some(-1), String::new(), all));
    for bad in ["", "0", "device=", "1,device=0", "1,2", "vendor=x"] {
        assert!(Parameter::parse("gpus", bad).is_err(), "{bad}");
    }
}

#[test]
fn networks_have_a_short_and_a_long_form() {
    let Parameter::Network(short) = parsed("network", "back") else { panic!("a network") };
    assert_eq!(short, NetworkEndpoint { name: "back".to_owned(), ..Default::default() });
    let long = parsed("network", "name=shop_default,alias=db,alias=database,ip=10.9.0.7,driver-opt=a=b");
    let Parameter::Network(long) = long else { panic!("a network") };
    assert_eq!(
        (long.name.as_str(), &long.aliases[..]),
        ("shop_default", &["db".to_owned(), "database".to_owned()][..])
    );
    assert_eq!(long.ipv4, Some([10, 9, 0, 7].into()));
    assert_eq!(long.driver_options["a"], "b");
    assert_eq!(parsed("network", "service:vpn"), Parameter::NetworkOfService("vpn".to_owned()));
    for bad in [
        "service:",
        "service:a,b",
        "host",
        "name=host",
        "container:",
        "name=container:x",
        "alias=db",
        "name=a,ip=x",
        "name=a,b=c",
        "a/b",
    ] {
        assert!(Parameter::parse("network", bad).is_err(), "{bad}");
    }
}

#[test]
fn published_ports() {
    let port = |text: &str| match parsed("publish", text) {
        Parameter::Publish(port) => {
            (port.address.map(|ip| ip.to_string()), port.host, port.container, port.protocol)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(port("8080:80"), (None, 8080, 80, "tcp".to_owned()));
    assert_eq!(port("127.0.0.1:53:5353/UDP"), (Some("127.0.0.1".to_owned()), 53, 5353, "udp".to_owned()));
    assert_eq!(port("[::1]:8080:80"), (Some("::1".to_owned()), 8080, 80, "tcp".to_owned()));
    for bad in ["80", "0:80", "8080:80/icmp", "x:8080:80", "80-81:80-81", "1.1.1.1::80", ""] {
        assert!(Parameter::parse("publish", bad).is_err(), "{bad}");
    }
}

#[test]
fn volumes_have_names_and_never_host_paths() {
    let mount = |key: &str, text: &str| match parsed(key, text) {
        Parameter::Mount(mount) => mount,
        other => panic!("{other:?}"),
    };
    let named = mount("volume", "shop_db:/var/lib/db:ro");
    assert!(named.read_only && named.target == "/var/lib/db");
    assert!(matches!(named.source, MountSource::Volume { name: Some(name), .. } if name == "shop_db"));
    let anonymous = mount("volume", "/cache");
    assert!(matches!(anonymous.source, MountSource::Volume { name: None, .. }));
    let long = mount("mount", "type=volume,src=shop_db,dst=/db,readonly,volume-label=mesita/project=shop");
    assert!(long.read_only);
    assert!(matches!(long.source, MountSource::Volume { labels, .. } if labels["mesita/project"] == "shop"));
    let memory = mount("mount", "type=tmpfs,target=/run,tmpfs-size=1m,tmpfs-mode=0700");
    assert_eq!(memory.source, MountSource::Tmpfs { size: Some(1 << 20), mode: Some(0o700) });
    for (key, bad) in [
        ("volume", "/srv:/data"),
        ("volume", "./data:/data"),
        ("volume", "data:relative"),
        ("volume", "data:/data:rw:x"),
        ("volume", "data:/data:shared"),
        ("mount", "type=bind,source=/srv,target=/data"),
        ("mount", "source=/srv,target=/data"),
        ("mount", "source=data"),
        ("mount", "source=data,target=/data,volume-label=mesita.owner=x"),
    ] {
        assert!(Parameter::parse(key, bad).is_err(), "{key}={bad}");
    }
}

#[test]
fn what_gives_power_over_the_host_needs_a_permission() {
    let device = "source=disk,target=/disk,volume-opt=type=ext4,volume-opt=device=/dev/sda1";
    let device_of_default_driver = format!("volume-driver=,{device}");
    for (key, value) in [
        ("device", "/dev/sda"),
        ("device-cgroup-rule", "c 1:3 mr"),
        ("security-opt", "seccomp=unconfined"),
        ("ipc", "host"),
        ("pid", "host"),
        ("userns", "host"),
        ("uts", "host"),
        ("cgroupns", "host"),
        ("ipc", "container:x"),
        ("pid", "container:x"),
        ("network", "container:x"),
        ("volumes-from", "x:ro"),
        ("link", "x"),
        ("bind-options", "target=/a,bind-propagation=rshared"),
        ("log-driver", "syslog"),
        ("cpu-rt-runtime", "400"),
        ("oom-kill-disable", "true"),
        ("annotation", "a=b"),
        ("device", "nvidia.com/gpu=all"),
        ("runtime", "runc"),
        ("cgroup-parent", "/"),
        ("oom-score-adj", "-1"),
        ("cap-add", "ALL"),
        ("mount", device),
        ("mount", device_of_default_driver.as_str()),
    ] {
        assert_eq!(parsed(key, value).needed_permission(), Some(Permission::Privileged), "{key}={value}");
    }
    for kind in ["none", "tmpfs"] {
        let bound =
            format!("source=e,target=/e,volume-opt=type={kind},volume-opt=o=bind,volume-opt=device=/etc");
        let mount = parsed("mount", &bound);
        assert_eq!(mount.needed_permission(), Some(Permission::HostPath(Path::new("/etc"))), "{kind}");
    }
    let admin = parsed("cap-add", "NET_ADMIN");
    assert_eq!(admin.needed_permission(), Some(Permission::Capability("NET_ADMIN")));
    for (key, value) in [
        ("cap-add", "CAP_NET_RAW"),
        ("security-opt", "no-new-privileges:true"),
        ("ipc", "private"),
        ("ipc", "service:db"),
        ("volumes-from", "service:db:ro"),
        ("bind-options", "target=/a,bind-propagation=rslave"),
        ("log-driver", "local"),
        ("oom-score-adj", "500"),
        ("volume", "data:/data"),
        ("mount", "source=m,target=/m,volume-opt=type=tmpfs,volume-opt=device=tmpfs"),
        ("gpus", "1"),
    ] {
        assert_eq!(parsed(key, value).needed_permission(), None, "{key}={value}");
    }
}

#[test]
fn malformed_parameters_are_refused() {
    for (key, value) in [
        ("privileged", "true"),
        ("name", "x"),
        ("pid", "container:"),
        ("ipc", "other:x"),
        ("link", "a:b c"),
        ("volumes-from", "a:shared"),
        ("device-read-bps", "sda:1"),
        ("blkio-weight-device", "/dev/sda:5"),
        ("bind-options", "target=/a,bind-propagation=up"),
        ("publish", "90-80:80"),
        ("mount", "type=image,target=/a"),
        ("cap-add", "EVERYTHING"),
        ("log-driver", ""),
        ("label", "mesita.owner=/var/lib/other"),
        ("l", "mesita.temporary"),
        ("label", "MESITA_RUN_ID=x"),
        ("shm-size", "-1"),
        ("ulimit", "nofile"),
        ("device", "sda"),
        ("cpus", "-1"),
        ("cpus", ""),
        ("cpus", "1e3"),
        ("tty", "perhaps"),
        ("blkio-weight", "9"),
        ("mac-address", "02:42"),
        ("", ""),
    ] {
        let problem = Parameter::parse(key, value).expect_err(key);
        assert!(!problem.is_empty(), "{key}={value}");
    }
}

#[test]
fn the_stop_timeout_is_found_among_the_parameters() {
    let parameter = |key: &str, value: &str| v1::Parameter { key: key.to_owned(), value: value.to_owned() };
    assert_eq!(stop_timeout(&[parameter("user", "1")]), None);
    let given = [parameter("stop-timeout", "3"), parameter("stop-timeout", "90")];
    assert_eq!(stop_timeout(&given), Some(Duration::from_secs(90)));
    assert!(stop_timeout(&[parameter("stop-timeout", "-1")]) > Some(Duration::from_secs(3_600)));
}

/// Texts that definitions of apps hold.
const FLAGS: &str = r#"add-host=six:::1
annotation=a=b=c
attach=stdin
bind-options=target=/host,bind-propagation=rslave,bind-recursive=disabled
blkio-weight=300
blkio-weight-device=/dev/sda:300
cap-add=NET_ADMIN
cap-drop=cap_mknod
cgroup-parent=/a
cgroupns=host
cpu-period=50000
cpu-quota=25000
cpu-rt-period=1000
cpu-rt-runtime=400
cpu-shares=0
cpus=0.12345
cpuset-cpus=0-1
device=/dev/fuse:/dev/fuse:rw
device=nvidia.com/gpu=all
device-cgroup-rule=c 1:3 mr
device-read-bps=/dev/sda:1024
device-read-iops=/dev/sda:10
device-write-bps=/dev/sda:1024
device-write-iops=/dev/sda:10
dns=9.9.9.9
dns-option=ndots:1
dns-search=example.com
domainname=example.com
entrypoint=
env=UNSET
gpus=all
gpus="device=0,3","capabilities=compute,video"
gpus=2,driver=amd,"options=a=1,""b=2,3"""
group-add=mail
hostname=box
init=false
interactive=true
ipc=shareable
ipc=service:db
label=a=
link=container:db:database
log-driver=syslog
log-opt=tag=box
mac-address=02:42:ac:11:00:02
memory=0
memory-swap=-1
memory-swappiness=10
mount=type=volume,source=a,target=/a,readonly,volume-nocopy,volume-driver=local,"volume-opt=o=addr=x,rw",volume-label=z=1,volume-label=mesita/project=p,volume-label=mesita/service=s
mount=type=volume,source=a,target=/a,volume-subpath=b
mount=type=image,source=nginx:1,target=/a,image-subpath=usr
mount=type=tmpfs,target=/a,tmpfs-size=1024,tmpfs-mode=700
network=none
network=name=none
network=service:vpn
network=container:vpn
network=name=a,alias=b,ip=10.0.0.2,ip6=FD00:0::2,link-local-ip=FE80::0001,gw-priority=-1,driver-opt=com.docker.network.endpoint.ifname=e,driver-opt=a=b
network=name=a,driver-opt=a=b,driver-opt=com.docker.network.endpoint.ifname=e
oom-kill-disable=true
oom-score-adj=-500
pid=host
pid=container:db
pids-limit=100
platform=linux/arm64
publish=[::1]:3868:3868/sctp
publish=127.0.0.1:8000-8010:80/tcp
read-only=true
runtime=runc
security-opt=label=disable
shm-size=1024
stop-signal=SIGINT
stop-timeout=3
storage-opt=size=1G
sysctl=a.b=1
tmpfs=/tmp
tmpfs=/run:mode=755,ro
tty=true
ulimit=nofile=1:2
user=1:1
userns=host
uts=host
volumes-from=service:db:ro
workdir=/a"#;

#[test]
fn flags_are_written_as_they_were_read() {
    let flags: Vec<(&str, &str)> = FLAGS.lines().map(pair).collect();
    for (key, value) in &flags {
        assert_eq!(parsed(key, value).to_flag(), (*key, (*value).to_owned()));
    }
    for key in SUPPORTED_PARAMETERS.split(", ").filter(|key| *key != "volume") {
        assert!(flags.iter().any(|(tested, _)| *tested == key), "{key} has no example");
    }
}

#[test]
fn podmans_user_namespaces_are_accepted_unless_they_join_another_one() {
    for (mode, needs_permission) in [
        ("keep-id", false),
        ("keep-id:uid=1000,gid=1000", false),
        ("nomap", false),
        ("auto:size=2000", false),
        ("host", true),
        ("auto:uidmapping=0:0:1", true),
        ("auto:size=1,GIDMAPPING=0:0:1", true),
        ("keep-id:unknown", true),
    ] {
        let parameter = Parameter::parse("userns", mode).unwrap();
        assert_eq!(parameter.needed_permission().is_some(), needs_permission, "{mode}");
    }
    for mode in ["container:db", "ns:/proc/1/ns/user", "keepid", ""] {
        assert!(Parameter::parse("userns", mode).unwrap_err().contains("keep-id"), "{mode}");
    }
}
