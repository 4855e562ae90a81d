//! The host paths that an app writes to, and whether two apps write to the same ones.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesita_api::docker::{MountSource, Parameter, bound_folder};
use mesita_api::jobs::SCHEDULE;
use mesita_api::task_labels::DISPOSABLE_FOLDERS;

use super::AppSpec;
use super::coexist::{holds_data, normal};

/// A writable bind mount, or a volume that is bound to a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenFolder {
    /// The path on the host.
    pub path: PathBuf,
    /// The path in the container.
    pub target: String,
    /// The name of the volume that is bound to the folder. `None` for a bind mount.
    pub volume: Option<String>,
}

impl WrittenFolder {
    /// Whether one of the two host paths is, or contains, the other.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.path.starts_with(&other.path) || other.path.starts_with(&self.path)
    }
}

/// What a machine has at host paths. A path that is not recorded is taken as it is written.
#[derive(Clone, Debug, Default)]
pub struct RealPaths(BTreeMap<PathBuf, Option<PathBuf>>);

impl RealPaths {
    /// Records a path without its symbolic links. `None` stands for a socket or a device.
    pub fn record(&mut self, written: PathBuf, real: Option<PathBuf>) {
        self.0.insert(written, real);
    }

    /// The folders that an app writes to, with their real paths.
    #[must_use]
    pub fn written_by(&self, app: &AppSpec) -> Vec<WrittenFolder> {
        let resolve = |folder: WrittenFolder| match self.0.get(&folder.path) {
            Some(real) => Some(WrittenFolder { path: real.clone()?, ..folder }),
            None => Some(folder),
        };
        written_folders(app).filter_map(resolve).collect()
    }
}

/// The host paths with data that an app writes to, as its definition names them.
pub fn written_folders(app: &AppSpec) -> impl Iterator<Item = WrittenFolder> {
    let volumes = app.definition.container.iter().flat_map(|container| &container.volumes);
    let binds = volumes.filter(|volume| volume.mode == "RW").filter_map(|volume| {
        let path = volume.host_path.as_deref().filter(|path| holds_data(path))?;
        Some(WrittenFolder { path: normal(path), target: volume.container_path.clone(), volume: None })
    });
    binds.chain(app.parameters().filter_map(bound_volume))
}

/// The bind mounts whose data a service must not start without. A service with several instances has a folder on each of their
/// nodes, and none of these holds its only data.
pub fn needed_folders(app: &AppSpec) -> Vec<PathBuf> {
    let labels = &app.definition.labels;
    let stopped_scale = app.kept.as_ref().and_then(|kept| kept.stopped_scale);
    let has_one_instance = stopped_scale.unwrap_or(app.definition.instances) <= 1
        && app.deploy.autoscale.is_none()
        && app.replica.is_none()
        && !app.is_global;
    if !app.is_service() || !has_one_instance || labels.contains_key(SCHEDULE) {
        return Vec::new();
    }
    // With an unreadable label, no data is given up.
    let disposable: Vec<String> =
        labels.get(DISPOSABLE_FOLDERS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let is_needed = |folder: &WrittenFolder| folder.volume.is_none() && !disposable.contains(&folder.target);
    written_folders(app).filter(is_needed).map(|folder| folder.path).collect()
}

fn bound_volume(parameter: &Parameter) -> Option<WrittenFolder> {
    let Parameter::Mount(mount) = parameter else { return None };
    let MountSource::Volume { name, options, subpath, .. } = &mount.source else { return None };
    let path = bound_folder(options)?.join(subpath.as_deref().unwrap_or_default());
    let path = path.to_str().filter(|path| !mount.read_only && holds_data(path))?;
    Some(WrittenFolder { path: normal(path), target: mount.target.clone(), volume: name.clone() })
}
