//! Monitors the disks on which Docker stores images, containers and volumes.

use std::path::{Path, PathBuf};

use mesita_base::host::min_free_bytes;
use mesita_os::disk::{lacks_inodes, space};
use mesita_os::host::linux_version;
use serde_json::Value;

use super::endpoint::Route;
use super::transport::Transport;
use super::{EngineError, RawConnection};

/// Maximum size of the response to `GET /info`, which has a few kilobytes.
const MAX_INFO_BYTES: usize = 1 << 20;
/// The socket of a containerd that runs as a system service.
const SYSTEM_CONTAINERD: &str = "/run/containerd/containerd.sock";
/// Where that containerd keeps the images of the containerd image store by default.
const SYSTEM_CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// The directories of the engine that this machine can see. It sees none of a remote engine or of one in a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineDisk {
    directories: Vec<PathBuf>,
}

impl EngineDisk {
    /// Asks the engine for its directories.
    ///
    /// # Errors
    /// The engine does not respond.
    pub async fn find() -> Result<Self, EngineError> {
        let is_local = matches!(Transport::of_process()?.endpoint.route, Route::Socket(_));
        let Some(kernel) = linux_version().filter(|_| is_local) else {
            return Ok(Self::default());
        };
        // The client library rejects some values that Podman returns.
        let body = RawConnection::read("/info", MAX_INFO_BYTES).await?;
        let info = serde_json::from_slice(&body).map_err(|error| EngineError::Request(error.to_string()))?;
        Ok(Self::of(&info, &kernel))
    }

    fn of(info: &Value, own_kernel: &str) -> Self {
        if info["KernelVersion"] != own_kernel {
            return Self::default();
        }
        let mut driver_status = info["DriverStatus"].as_array().into_iter().flatten();
        let uses_containerd_store = driver_status.any(|pair| pair[1] == "io.containerd.snapshotter.v1");
        let has_own_root = uses_containerd_store && info["Containerd"]["Address"] == SYSTEM_CONTAINERD;
        let directories =
            info["DockerRootDir"].as_str().into_iter().chain(has_own_root.then_some(SYSTEM_CONTAINERD_ROOT));
        Self { directories: directories.map(PathBuf::from).collect() }
    }

    /// The directories.
    pub fn directories(&self) -> impl Iterator<Item = &Path> {
        self.directories.iter().map(PathBuf::as_path)
    }

    /// Says what a disk lacks. A disk that `was_short` needs twice the usual minimum. Blocks.
    #[must_use]
    pub fn shortage(&self, was_short: bool) -> Option<String> {
        self.directories().find_map(|directory| {
            let space = space(directory).filter(|space| space.total > 0)?;
            let lacking = if space.free < min_free_bytes(space.total) * if was_short { 2 } else { 1 } {
                "space"
            } else {
                lacks_inodes(directory, was_short).then_some("inodes")?
            };
            Some(format!("{} is out of {lacking}", directory.display()))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_directories_of_an_engine_on_this_kernel_count() {
        let directories = |info: Value| Vec::from_iter(EngineDisk::of(&info, "6.1").directories);
        let classic = json!({"KernelVersion": "6.1", "DockerRootDir": "/d", "Containerd": {"Address": SYSTEM_CONTAINERD}});
        assert_eq!(directories(classic.clone()), [Path::new("/d")]);
        let mut containerd = classic.clone();
        containerd["DriverStatus"] = json!([["driver-type", "io.containerd.snapshotter.v1"]]);
        assert_eq!(directories(containerd), [Path::new("/d"), Path::new(SYSTEM_CONTAINERD_ROOT)]);
        let mut desktop = classic;
        desktop["KernelVersion"] = json!("6.10-linuxkit");
        assert_eq!(directories(desktop), [] as [&Path; 0]);
    }
}
