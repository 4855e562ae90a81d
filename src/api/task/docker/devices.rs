//! The parameters `device` and `gpus`, and the limits for disks.

use std::collections::BTreeMap;

use super::{is_name, pair, parts};

/// A device of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// Path on the host.
    pub host: String,
    /// Path in the container.
    pub container: String,
    /// What the container may do: some of `r` (read), `w` (write) and `m` (create).
    pub permissions: String,
}

/// A request for GPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gpus {
    /// Number of devices; -1 for all. None if `ids` names them.
    pub count: Option<i64>,
    /// Certain devices, by their indices or UUIDs.
    pub ids: Vec<String>,
    /// What the container can use of the driver, such as `gpu` and `compute`.
    pub capabilities: Vec<String>,
    /// The driver. None lets the engine choose one by the capabilities.
    pub driver: Option<String>,
    /// Options for the driver.
    pub options: BTreeMap<String, String>,
}

/// What a parameter limits for one disk of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLimit {
    /// The weight against other containers, from 10 to 1000.
    Weight,
    /// Bytes that are read in a second.
    ReadBytes,
    /// Bytes that are written in a second.
    WrittenBytes,
    /// Read operations in a second.
    Reads,
    /// Write operations in a second.
    Writes,
}

impl Gpus {
    /// The capability that every request has.
    pub const CAPABILITY: &'static str = "gpu";
}

impl DiskLimit {
    pub(super) const ALL: [Self; 5] =
        [Self::Weight, Self::ReadBytes, Self::WrittenBytes, Self::Reads, Self::Writes];

    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Weight => "blkio-weight-device",
            Self::ReadBytes => "device-read-bps",
            Self::WrittenBytes => "device-write-bps",
            Self::Reads => "device-read-iops",
            Self::Writes => "device-write-iops",
        }
    }
}

/// Whether a text names a device of the Container Device Interface: `VENDOR/CLASS=NAME`.
#[must_use]
pub fn is_cdi_name(text: &str) -> bool {
    let (kind, name) = pair(text);
    !name.is_empty() && kind.split_once('/').is_some_and(|(vendor, class)| is_name(vendor) && is_name(class))
}

/// Reads `all`, `2`, or parts such as `count=2,"capabilities=compute,utility"`. Docker wants quotes around
/// `device=0,1`, too; here they can be absent.
pub(super) fn gpus(text: &str) -> Option<Gpus> {
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let mut gpus = Gpus { capabilities: vec![Gpus::CAPABILITY.to_owned()], ..Gpus::default() };
    for part in parts(text) {
        match part.split_once('=') {
            Some(("device", ids)) => gpus.ids.extend(list(ids)),
            Some(("capabilities", names)) => gpus.capabilities.extend(list(names)),
            Some(("driver", name)) if is_name(name) => gpus.driver = Some(name.to_owned()),
            Some(("options", options)) => {
                let option = |text: &String| {
                    let (name, value) = pair(text);
                    (name.to_owned(), value.to_owned())
                };
                gpus.options.extend(parts(options).iter().map(option));
            }
            None if !gpus.ids.is_empty() => gpus.ids.push(part),
            None | Some(("count", _)) if gpus.count.is_none() => {
                let count = part.trim_start_matches("count=");
                gpus.count = Some(if count == "all" {
                    -1
                } else {
                    count.parse::<i64>().ok().filter(|count| *count > 0)?
                });
            }
            _ => return None,
        }
    }
    if gpus.ids.is_empty() {
        gpus.count = gpus.count.or(Some(1));
    }
    let is_valid = gpus.ids.is_empty() != gpus.count.is_none();
    let has_empty = gpus.ids.iter().chain(&gpus.capabilities).any(String::is_empty);
    (is_valid && !has_empty).then_some(gpus)
}

pub(super) fn device(text: &str) -> Option<Device> {
    let is_permissions = |text: &str| !text.is_empty() && text.chars().all(|letter| "rwm".contains(letter));
    let (host, container, permissions) = match text.split(':').collect::<Vec<_>>()[..] {
        [host] => (host, host, "rwm"),
        [host, permissions] if is_permissions(permissions) => (host, host, permissions),
        [host, container] => (host, container, "rwm"),
        [host, container, permissions] if is_permissions(permissions) => (host, container, permissions),
        _ => return None,
    };
    let is_valid = host.starts_with('/') && container.starts_with('/');
    is_valid.then(|| Device {
        host: host.to_owned(),
        container: container.to_owned(),
        permissions: permissions.to_owned(),
    })
}
