//! The parameters `volume` and `mount`.

use std::collections::BTreeMap;
use std::path::Path;

use super::{is_name, is_own_label, pair, parts, size, switch};

/// What the user should do instead of mounting a host path with a parameter. Only the volumes of the container tell
/// the service framework which instances use the same data.
const USE_VOLUMES: &str = "host paths belong into container.volumes";
/// File systems of the kernel, which hold no data of apps.
const KERNEL_PATHS: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Whether a path of the host may hold data. Containers share sockets and the kernel's file systems on purpose.
#[must_use]
pub fn is_data_path(path: &Path) -> bool {
    let is_socket = path.extension().is_some_and(|extension| extension == "sock");
    !is_socket && !KERNEL_PATHS.iter().any(|kernel| path.starts_with(kernel))
}

/// A volume or a temporary file system in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// Path in the container.
    pub target: String,
    /// What is mounted there.
    pub source: MountSource,
    /// Whether the container can only read it.
    pub read_only: bool,
}

/// What a container mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    /// A volume, which the engine creates if it is missing.
    Volume {
        /// Its name. A volume without a name is removed with its container.
        name: Option<String>,
        /// Its driver, if it is not `local`.
        driver: Option<String>,
        /// Options for the driver.
        options: BTreeMap<String, String>,
        /// Labels of a new volume.
        labels: BTreeMap<String, String>,
        /// Whether a new volume stays empty, instead of getting the files that the image has at this path.
        is_empty: bool,
    },
    /// A file system in memory.
    Tmpfs {
        /// Largest size, in bytes.
        size: Option<i64>,
        /// Permissions of its root, such as 0o700.
        mode: Option<i64>,
    },
}

impl Mount {
    /// Parses `[NAME:]PATH[:OPTIONS]`.
    pub(super) fn parse_volume(value: &str) -> Result<Self, String> {
        let malformed =
            || format!("the parameter volume={value:?} must be NAME:PATH, or NAME:PATH:ro; {USE_VOLUMES}");
        let (name, target, options) = match value.split(':').collect::<Vec<_>>()[..] {
            [target] => (None, target, ""),
            [name, target] => (Some(name), target, ""),
            [name, target, options] => (Some(name), target, options),
            _ => return Err(malformed()),
        };
        if !target.starts_with('/') || name.is_some_and(|name| !is_name(name)) {
            return Err(malformed());
        }
        let (mut read_only, mut is_empty) = (false, false);
        for option in options.split(',') {
            match option {
                "ro" => read_only = true,
                "nocopy" => is_empty = true,
                // The last two label files for SELinux, which the engine does by itself for volumes.
                "" | "rw" | "z" | "Z" => {}
                _ => return Err(malformed()),
            }
        }
        let source = MountSource::Volume {
            name: name.map(str::to_owned),
            driver: None,
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
            is_empty,
        };
        Ok(Self { target: target.to_owned(), source, read_only })
    }

    /// Parses `type=volume,source=NAME,target=PATH,…` or `type=tmpfs,target=PATH,…`.
    pub(super) fn parse(value: &str) -> Result<Self, String> {
        let wrong = |problem: &str| format!("the parameter mount={value:?} is invalid: {problem}");
        let (mut kind, mut target, mut read_only) = ("volume".to_owned(), String::new(), false);
        let (mut name, mut driver, mut is_empty) = (None, None, false);
        let (mut options, mut labels) = (BTreeMap::new(), BTreeMap::new());
        let (mut bytes, mut mode) = (None, None);
        for part in parts(value) {
            let (key, text) = pair(&part);
            let is_on = || switch(text).ok_or_else(|| wrong(&format!("{key} must be true or false")));
            match key {
                "type" => kind = text.to_owned(),
                "source" | "src" => name = Some(text.to_owned()).filter(|name| !name.is_empty()),
                "target" | "destination" | "dst" => target = text.to_owned(),
                "readonly" | "ro" => read_only = is_on()?,
                "volume-nocopy" => is_empty = is_on()?,
                // An empty name means the driver `local`, as in the engine.
                "volume-driver" => driver = Some(text.to_owned()).filter(|driver| !driver.is_empty()),
                "volume-opt" | "volume-label" => {
                    let (key, value) = pair(text);
                    let map = if part.starts_with("volume-opt") { &mut options } else { &mut labels };
                    map.insert(key.to_owned(), value.to_owned());
                }
                "tmpfs-size" => {
                    bytes = Some(size(text).ok_or_else(|| wrong("tmpfs-size must be a size, such as 64m"))?);
                }
                "tmpfs-mode" => {
                    let octal = i64::from_str_radix(text, 8).ok().filter(|mode| (0..=0o7777).contains(mode));
                    mode = Some(octal.ok_or_else(|| wrong("tmpfs-mode must be a mode, such as 1777"))?);
                }
                _ => return Err(wrong(&format!("the option {key:?} is not supported"))),
            }
        }
        if !target.starts_with('/') {
            return Err(wrong("target must be an absolute path"));
        }
        if labels.keys().any(|name| is_own_label(name)) {
            return Err(wrong("mesita uses labels of this name itself"));
        }
        let source = match kind.as_str() {
            "volume" if name.as_deref().is_some_and(|name| !is_name(name)) => {
                return Err(wrong(&format!("source must be the name of a volume; {USE_VOLUMES}")));
            }
            "volume" => MountSource::Volume { name, driver, options, labels, is_empty },
            "tmpfs" => MountSource::Tmpfs { size: bytes, mode },
            "bind" => return Err(wrong(USE_VOLUMES)),
            _ => return Err(wrong("type must be volume or tmpfs")),
        };
        Ok(Self { target, source, read_only })
    }
}
