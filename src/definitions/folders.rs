//! The host paths that an app writes to, and whether two apps write to the same ones.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesita_api::docker::{MountSource, Parameter, bound_folder};

use super::AppSpec;
use super::coexist::{holds_data, normal};

/// A writable bind mount, or a volume that is bound to a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenFolder {
    /// The path on the host.
    pub path: PathBuf,
    /// The path in the container.
    pub target: String,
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
        Some(WrittenFolder { path: normal(path), target: volume.container_path.clone() })
    });
    binds.chain(app.parameters().filter_map(bound_volume))
}

fn bound_volume(parameter: &Parameter) -> Option<WrittenFolder> {
    let Parameter::Mount(mount) = parameter else { return None };
    let MountSource::Volume { options, subpath, .. } = &mount.source else { return None };
    let path = bound_folder(options)?.join(subpath.as_deref().unwrap_or_default());
    let path = path.to_str().filter(|path| !mount.read_only && holds_data(path))?;
    Some(WrittenFolder { path: normal(path), target: mount.target.clone() })
}
