//! Test prerequisites. A test calls [`Need::check`] and returns early if the prerequisite is missing. The harness then
//! reports the test as skipped, along with how to fix it.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};

/// Something that a machine may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Need {
    Docker,
    Busybox,
    SecondEngine,
    Root,
    NetworkTools,
    Python,
    Pytest,
    Clients,
    Sshd,
    Browser,
    Curl,
    Pebble,
    SeaweedFs,
    Restic,
    Registry,
    PreviousVersion,
    MemoryLimits,
    Freezer,
    UnifiedHierarchy,
    UserNamespaces,
    Ipv6,
    DefaultPort,
}

/// The needs that the test of this process has missed.
static MISSING: Mutex<BTreeSet<Need>> = Mutex::new(BTreeSet::new());

impl Need {
    /// Returns `is_met`. If that is false, the test counts as skipped, also if it goes on with a part of its work.
    #[must_use]
    pub(crate) fn check(self, is_met: bool) -> bool {
        if !is_met {
            self.skip(self.problem());
        }
        is_met
    }

    /// Like [`Need::check`], for programs on the `PATH`.
    #[must_use]
    pub(crate) fn check_programs(self, names: &[&str]) -> bool {
        self.check(names.iter().all(|name| find_program(name).is_some()))
    }

    /// Makes the test count as skipped, or fails it if a variable requires this need. `--nocapture` shows the detail.
    pub(crate) fn skip(self, detail: &str) {
        if let Some(variable) = self.variable().filter(|name| std::env::var_os(name).is_some()) {
            panic!("{variable} is set, but {detail}; {}", self.remedy());
        }
        eprintln!("the test is skipped: {detail}");
        MISSING.lock().expect("not poisoned").insert(self);
    }

    pub(super) fn problem(self) -> &'static str {
        self.texts().0
    }

    pub(super) fn remedy(self) -> &'static str {
        self.texts().1
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Docker => ("no Docker engine answers this user", "start one, and join the group `docker`"),
            Self::Busybox => ("there is no static BusyBox", "run scripts/test-tools/busybox.sh to see why"),
            Self::SecondEngine => ("`dockerd` is missing, for a second engine", "put it on the PATH"),
            Self::Root => ("this user is not root", "run the tests as root"),
            Self::NetworkTools => {
                ("`ip`, `nft` or `iptables` is missing", "install iproute2, nftables and iptables")
            }
            Self::Python => ("`python3` is missing", "install Python 3"),
            Self::Pytest => ("pytest is missing", "install it for `python3`"),
            Self::Clients => {
                ("Toil and the other Mesos clients are missing", "run scripts/test-tools/clients.sh")
            }
            Self::Sshd => ("`sshd` or `ssh` is missing", "install openssh-server"),
            Self::Browser => ("`chromium` is missing", "install Chromium"),
            Self::Curl => ("`curl` is missing, or lacks HTTP/2 or zstd", "install curl"),
            Self::Pebble => ("the ACME server `pebble` is missing", "install Pebble"),
            Self::SeaweedFs => ("the S3 store `weed` is missing", "install SeaweedFS"),
            Self::Restic => ("`restic` or `age` is missing", "install restic 0.18 or newer, and age"),
            Self::Registry => ("`docker-registry` is missing", "install docker-registry"),
            Self::PreviousVersion => {
                ("the previous version is not built", "set MESITA_PREVIOUS=$(scripts/test-tools/previous.sh)")
            }
            Self::MemoryLimits => ("this user cannot limit memory", "run the tests as root"),
            Self::Freezer => ("there is no freezer of cgroup v1", "use a machine that mounts it"),
            Self::UnifiedHierarchy => ("there is no writable cgroup v2", "use a machine that mounts it"),
            Self::UserNamespaces => ("user namespaces are forbidden", "allow them, or run the tests as root"),
            Self::Ipv6 => ("there is no IPv6", "enable it for the loopback device"),
            Self::DefaultPort => ("a program listens on 127.0.0.1:5050", "stop it"),
        }
    }

    /// The variable that makes a test fail where it would be skipped.
    fn variable(self) -> Option<&'static str> {
        match self {
            Self::Docker | Self::Busybox | Self::SecondEngine => Some("MESITA_REQUIRE_DOCKER"),
            Self::Root | Self::NetworkTools => Some("MESITA_REQUIRE_ROOT"),
            Self::Python | Self::Pytest => Some("MESITA_REQUIRE_PYTEST"),
            Self::Clients | Self::Sshd | Self::Curl => Some("MESITA_REQUIRE_CLIENTS"),
            Self::Browser => Some("MESITA_REQUIRE_BROWSER"),
            Self::Pebble => Some("MESITA_REQUIRE_PEBBLE"),
            Self::SeaweedFs => Some("MESITA_REQUIRE_SEAWEEDFS"),
            Self::Restic => Some("MESITA_REQUIRE_RESTIC"),
            Self::Registry => Some("MESITA_REQUIRE_REGISTRY"),
            Self::UserNamespaces => Some("MESITA_REQUIRE_VIRTUAL_HOSTS"),
            Self::PreviousVersion => Some("MESITA_REQUIRE_PREVIOUS"),
            Self::MemoryLimits | Self::Freezer | Self::UnifiedHierarchy | Self::Ipv6 | Self::DefaultPort => {
                None
            }
        }
    }
}

/// Checks [`Need::Root`].
#[must_use]
pub(crate) fn is_root() -> bool {
    Need::Root.check(nix::unistd::geteuid().is_root())
}

/// Checks [`Need::Python`].
#[must_use]
pub(crate) fn has_python() -> bool {
    Need::Python.check_programs(&["python3"])
}

/// The path of a program on the `PATH`.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(name)).find(is_program)
}

pub(super) fn take_missing() -> BTreeSet<Need> {
    std::mem::take(&mut MISSING.lock().expect("not poisoned"))
}
