//! A service's mounts: bind mounts, volumes, tmpfs mounts, secrets and configs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use mesita_api::docker::{self, BindOptions, OtherContainer, Parameter};
use mesita_api::task_labels::{
    DISPOSABLE_FOLDERS, FOLDERS_SHARED_WITH, PROJECT, SELINUX_LABELS, SERVICE, SelinuxLabel, SelinuxLabels,
};

use super::draft::{Context, Draft, Place};
use super::{FileToWrite, RequiredThing, image_name};
use crate::reader::ProblemKind;
use crate::reader::model::{self, BindMount, FileContent, FileMount, Mount, MountSource};

/// Permissions of secrets and configs, if the file does not say them.
const DEFAULT_FILE_MODE: u32 = 0o444;

/// How a container mounts a volume.
#[derive(Clone, Copy, Default)]
struct VolumeUse<'a> {
    target: &'a str,
    is_read_only: bool,
    no_copy: bool,
    subpath: Option<&'a str>,
}

impl VolumeUse<'_> {
    /// The parameter for a volume with this name in the engine. `definition` has its driver, unless it is the default.
    fn parameter(
        self,
        name: Option<&str>,
        definition: Option<&model::Volume>,
        labels: BTreeMap<String, String>,
    ) -> Parameter {
        let source = docker::MountSource::Volume {
            name: name.map(str::to_owned),
            driver: definition.and_then(|definition| definition.driver.clone()),
            options: definition.map(|definition| definition.driver_options.clone()).unwrap_or_default(),
            labels,
            is_empty: self.no_copy,
            subpath: self.subpath.map(str::to_owned),
        };
        Parameter::Mount(docker::Mount {
            target: self.target.to_owned(),
            source,
            read_only: self.is_read_only,
        })
    }
}

/// Adds everything that a service mounts.
pub(super) fn add(draft: &mut Draft<'_>) {
    let context = draft.context;
    let service = draft.service;
    for mount in &service.mounts {
        add_mount(draft, mount);
    }
    let labels: SelinuxLabels = service.mounts.iter().filter_map(selinux_label).collect();
    if !labels.is_empty() {
        draft.labels.insert(SELINUX_LABELS.to_owned(), serde_json::json!(labels).to_string());
    }
    if !service.folders.shared_with.is_empty() {
        draft.labels.insert(FOLDERS_SHARED_WITH.to_owned(), service.folders.shared_with.join(","));
    }
    if !service.folders.disposable.is_empty() {
        let paths = serde_json::json!(service.folders.disposable).to_string();
        draft.labels.insert(DISPOSABLE_FOLDERS.to_owned(), paths);
    }
    let shared = add_volumes_from(draft);
    // The engine removes a volume that only the image declares with its container, and so with each update.
    let declared = draft.image().map(|image| image.volumes.as_slice()).unwrap_or_default();
    for path in declared.iter().map(|path| path.trim_end_matches('/')) {
        let is_mounted = service.mounts.iter().any(|mount| mount.target == path);
        if !is_mounted && !shared.contains(path) {
            let used = VolumeUse { target: path, ..VolumeUse::default() };
            add_unnamed_volume(draft, draft.key("image"), used, BTreeMap::new());
        }
    }
    for mount in &service.secrets {
        let content = context.project.secrets.get(&mount.source).map(|secret| &secret.content);
        add_file(draft, "secrets", mount, content);
    }
    for mount in &service.configs {
        let content = context.project.configs.get(&mount.source).map(|config| &config.content);
        add_file(draft, "configs", mount, content);
    }
}

/// Asks for the volumes that only the engine knows: those of containers outside of the project, and those without a name
/// of other services. Returns the paths of the latter.
fn add_volumes_from<'a>(draft: &mut Draft<'a>) -> BTreeSet<&'a str> {
    let context = draft.context;
    let service = draft.service;
    let mut shared = BTreeSet::new();
    for entry in &service.volumes_from {
        let is_needed = match &entry.source {
            OtherContainer::Named(_) => true,
            OtherContainer::Service(name) => {
                let paths = unnamed_paths(context, name);
                shared.extend(paths.iter().copied());
                paths.iter().any(|path| service.mounts.iter().all(|mount| mount.target != *path))
            }
        };
        if is_needed {
            let parameter =
                Parameter::VolumesFrom { source: entry.source.clone(), read_only: entry.is_read_only };
            draft.add_at(draft.entry("volumes_from", &entry.position), parameter);
        }
    }
    shared
}

/// The paths at which a service has volumes without a name: its own, and those that it gets from other services.
fn unnamed_paths<'a>(context: &Context<'a>, name: &'a str) -> BTreeSet<&'a str> {
    let mut paths = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![name];
    while let Some(name) = open.pop() {
        let Some(service) = context.project.any_service(name).filter(|_| seen.insert(name)) else {
            continue;
        };
        let is_unnamed = |mount: &&Mount| matches!(mount.source, MountSource::Volume { name: None, .. });
        paths.extend(service.mounts.iter().filter(is_unnamed).map(|mount| mount.target.as_str()));
        let declared = context.images.get(name).into_iter().flat_map(|image| &image.volumes);
        let declared = declared.map(|path| path.trim_end_matches('/'));
        paths.extend(declared.filter(|path| service.mounts.iter().all(|mount| mount.target != *path)));
        for entry in &service.volumes_from {
            if let OtherContainer::Service(source) = &entry.source {
                open.push(source);
            }
        }
    }
    paths
}

/// The path of a mount in the container, if the engine must label its files, and the label.
fn selinux_label(mount: &Mount) -> Option<(String, SelinuxLabel)> {
    let MountSource::Bind(bind) = &mount.source else { return None };
    Some((mount.target.clone(), bind.selinux?))
}

fn add_mount(draft: &mut Draft<'_>, mount: &Mount) {
    let place = draft.entry("volumes", &mount.position);
    match &mount.source {
        MountSource::Bind(bind) => add_host_path(draft, place, bind, mount),
        MountSource::Volume { name, no_copy, subpath, labels } => {
            let used = VolumeUse {
                target: &mount.target,
                is_read_only: mount.is_read_only,
                no_copy: *no_copy,
                subpath: subpath.as_deref(),
            };
            match name {
                // As with docker compose, a named volume has only the labels of its definition.
                Some(name) => add_volume(draft, place, name, used),
                None => add_unnamed_volume(draft, place, used, labels.clone()),
            }
        }
        MountSource::Tmpfs { options } => {
            let read_only = Some("ro").filter(|_| mount.is_read_only);
            let options = Some(options.as_str()).filter(|options| !options.is_empty());
            let options: Vec<&str> = options.into_iter().chain(read_only).collect();
            draft.add_at(place, Parameter::Tmpfs(mount.target.clone(), options.join(",")));
        }
        MountSource::Image { name, subpath } => {
            // The source can also be a service, and then stands for its image.
            let project = draft.context.project;
            let of_service = project
                .services
                .get(name)
                .map(|other| image_name(&project.name, name, other.image.as_deref()));
            let source = docker::MountSource::Image {
                name: of_service.unwrap_or_else(|| name.clone()),
                subpath: subpath.clone(),
            };
            let target = mount.target.clone();
            let read_only = mount.is_read_only;
            draft.add_at(place, Parameter::Mount(docker::Mount { target, source, read_only }));
        }
    }
}

fn add_host_path(draft: &mut Draft<'_>, place: Place, bind: &BindMount, mount: &Mount) {
    if !bind.is_created {
        draft.require(place.clone(), RequiredThing::HostPath(bind.path.clone()));
    }
    if bind.propagation.is_some() || bind.recursion.is_some() {
        let options = BindOptions {
            target: mount.target.clone(),
            propagation: bind.propagation,
            recursion: bind.recursion,
        };
        draft.add_at(place.clone(), Parameter::BindOptions(options));
    }
    if bind.selinux.is_some() && (bind.path.to_string_lossy().contains(':') || mount.target.contains(':')) {
        let reason = "the container engine cannot label a path that contains a colon; rename the path, or label it \
             with chcon";
        draft.unsupported(place, "this SELinux label", reason);
    }
    draft.mount(&bind.path, &mount.target, mount.is_read_only);
}

/// Mounts a volume that the project defines.
fn add_volume(draft: &mut Draft<'_>, place: Place, key: &str, used: VolumeUse<'_>) {
    let project = draft.context.project;
    // Only `run --volume` can name a volume that the project does not define.
    let Some(definition) = project.volumes.get(key) else {
        return draft.add_at(place, used.parameter(Some(key), None, BTreeMap::new()));
    };
    let mut labels = definition.labels.clone();
    if definition.is_external {
        draft.require(place.clone(), RequiredThing::Volume(definition.name.clone()));
    } else {
        labels.insert(PROJECT.to_owned(), project.name.clone());
    }
    draft.add_at(place, used.parameter(Some(&definition.name), Some(definition), labels));
}

/// Mounts a volume to which the project gives no name. It gets one that stays the same, so that an update of the
/// service finds its data again, as with docker compose. The label with the name of the service tells the service
/// framework that each instance needs a volume of its own (`AppSpec::flags_of_instance`).
fn add_unnamed_volume(
    draft: &mut Draft<'_>,
    place: Place,
    used: VolumeUse<'_>,
    mut labels: BTreeMap<String, String>,
) {
    if draft.service.one_off.is_some() {
        // The task gets a new volume, which the engine removes with its container.
        return draft.add_at(place, used.parameter(None, None, labels));
    }
    let project = &draft.context.project.name;
    let service = draft.name;
    let name = format!("{project}_{service}_{:08x}", crc32c::crc32c(used.target.as_bytes()));
    labels.extend([(PROJECT.to_owned(), project.clone()), (SERVICE.to_owned(), service.to_owned())]);
    draft.add_at(place, used.parameter(Some(&name), None, labels));
    draft.add_unnamed_volume(name);
}

/// Whether a name has the form that an anonymous volume of this service has in its app.
#[must_use]
pub fn is_anonymous_volume_name(name: &str, project: &str, service: &str) -> bool {
    let digits = name.strip_prefix(&format!("{project}_{service}_")).unwrap_or_default();
    digits.len() == 8 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Mounts a secret or config. `section` is the key under which the service names it.
fn add_file(draft: &mut Draft<'_>, section: &'static str, mount: &FileMount, content: Option<&FileContent>) {
    let place = draft.entry(section, &mount.position);
    let path = match content {
        // The reader of the file has reported those without content.
        None => return,
        Some(FileContent::File(path)) => {
            draft.require(place, RequiredThing::HostPath(path.clone()));
            path.clone()
        }
        Some(FileContent::Text(text)) => written_file(draft, section, mount, text),
        Some(FileContent::Stored(name)) => return draft.mount_secret(&mount.source, name, &mount.target),
    };
    draft.mount(&path, &mount.target, true);
}

/// Adds a file with the content of a secret or config, and returns its path.
///
/// Another content of a config leads to another path, and so to an update of the service. The path of a secret does not
/// depend on its content, because everyone who may read the app sees it. The command line restarts the services of a
/// changed secret.
fn written_file(draft: &mut Draft<'_>, section: &'static str, mount: &FileMount, text: &str) -> PathBuf {
    let mut id = |key: &str, value: Option<&String>| {
        let value = value?;
        let id = value.parse::<u32>().ok();
        if id.is_none() {
            let place = draft.entry(&format!("{section}.{key}"), &mount.position);
            let problem = ProblemKind::invalid(format!("the {key} {value:?}"), "a number such as 1000");
            draft.refuse(place, problem);
        }
        id
    };
    let uid = id("uid", mount.uid.as_ref());
    let gid = id("gid", mount.gid.as_ref());
    let mode = mount.mode.unwrap_or(DEFAULT_FILE_MODE);
    let shown = if section == "configs" { text } else { "" };
    let digest = crc32c::crc32c(format!("{uid:?} {gid:?} {mode} {shown}").as_bytes());
    let path = draft.context.options.state_directory.join(section);
    let path = path.join(format!("{}-{digest:08x}", mount.source));
    draft.add_file(FileToWrite { path: path.clone(), content: text.to_owned(), mode, uid, gid });
    path
}
