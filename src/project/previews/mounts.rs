//! Keeps a preview away from the directories of the host.
//!
//! Tests inspect a directory to decide whether it contains data. A preview cannot, because the data is usually on a
//! server and not in the checkout. So every directory that a service can write to becomes an empty volume.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mesita_client::{ClientError, Result};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{Mount, MountSource, Volume};

/// Host files that many services mount, and that contain no data.
const SYSTEM_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Replaces or rejects each bind mount that is not inherited. Returns warnings.
pub(super) fn replace_host_paths(
    project: &mut Project,
    inherited: &BTreeSet<PathBuf>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    // Each directory with data, and the key of the volume that replaces it.
    let mut replaced: BTreeMap<PathBuf, String> = BTreeMap::new();
    for (key, volume) in &mut project.volumes {
        if let Some(path) = volume.bound_folder().filter(|path| !inherited.contains(*path)) {
            replaced.insert(path.to_owned(), key.clone());
            volume.driver_options.clear();
        }
    }
    let mounts = project.services.values().flat_map(|service| &service.mounts);
    let written: BTreeSet<PathBuf> = mounts.filter_map(written_folder).map(Path::to_owned).collect();
    let data: Vec<PathBuf> = written.into_iter().chain(replaced.keys().cloned()).collect();
    for (name, service) in &mut project.services {
        for mount in &mut service.mounts {
            let MountSource::Bind(bind) = &mount.source else { continue };
            let path = bind.path.clone();
            if inherited.contains(&path) || is_system_file(mount, &path) {
                continue;
            }
            if data.iter().any(|folder| path.starts_with(folder)) && !is_file(&path) {
                let key = replaced.entry(path.clone()).or_insert_with(|| volume_key(&path, &project.folder));
                project.volumes.entry(key.clone()).or_insert_with(|| empty_volume(&project.name, key, mount));
                mount.source = MountSource::Volume {
                    name: Some(key.clone()),
                    no_copy: false,
                    subpath: None,
                    labels: BTreeMap::new(),
                };
                warnings.push(format!(
                    "{name} gets an empty volume instead of {}; if the directory has code or configuration, mount it with :ro",
                    path.display()
                ));
            } else if path.starts_with(&project.folder)
                && !data.iter().any(|folder| folder.starts_with(&path))
            {
                // The cluster gets a copy of it.
                mount.is_read_only = true;
            } else {
                return Err(ClientError::usage(format!(
                    "{name} mounts {}, which a preview would share with production",
                    path.display()
                ))
                .hint("remove the mount in an override file, or list the path in x-mesita.preview.inherit.folders"));
            }
        }
    }
    Ok(warnings)
}

fn written_folder(mount: &Mount) -> Option<&Path> {
    match &mount.source {
        MountSource::Bind(bind) if !mount.is_read_only && !is_file(&bind.path) => Some(&bind.path),
        _ => None,
    }
}

/// A socket may exist only on the server.
fn is_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sock") || path.exists() && !path.is_dir()
}

fn is_system_file(mount: &Mount, path: &Path) -> bool {
    mount.is_read_only && SYSTEM_FILES.iter().any(|file| path == Path::new(file))
}

/// The key depends only on the path within the project, so that an update from another checkout keeps the data.
fn volume_key(path: &Path, project_folder: &Path) -> String {
    let relative = path.strip_prefix(project_folder).unwrap_or(path);
    format!("folder-{:08x}", crc32c::crc32c(relative.as_os_str().as_encoded_bytes()))
}

fn empty_volume(project: &str, key: &str, mount: &Mount) -> Volume {
    Volume {
        position: mount.position.clone(),
        name: format!("{project}_{key}"),
        backups: Vec::new(),
        is_external: false,
        driver: None,
        driver_options: BTreeMap::new(),
        labels: BTreeMap::new(),
    }
}
