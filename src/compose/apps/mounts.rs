//! What the containers of a service mount: host paths, volumes, temporary file systems, secrets and configs.

use std::path::PathBuf;

use mesita_api::docker::comma_separated;
use mesita_api::task_labels::{PROJECT, SELINUX_LABELS, SERVICE, SelinuxLabel, SelinuxLabels};

use super::draft::{Draft, NOT_PASSED, Place};
use super::{FileToWrite, RequiredThing};
use crate::reader::ProblemKind;
use crate::reader::model::{self, BindMount, FileContent, FileMount, Mount, MountSource};

/// Permissions of secrets and configs, if the file does not say them.
const DEFAULT_FILE_MODE: u32 = 0o444;

/// Adds everything that a service mounts.
pub(super) fn add(draft: &mut Draft<'_>) {
    let (context, service) = (draft.context, draft.service);
    for mount in &service.mounts {
        add_mount(draft, mount);
    }
    let labels: SelinuxLabels = service.mounts.iter().filter_map(selinux_label).collect();
    if !labels.is_empty() {
        draft.labels.insert(SELINUX_LABELS.to_owned(), serde_json::json!(labels).to_string());
    }
    // The engine removes a volume that only the image declares with its container, and so with each update.
    let declared = draft.image().map(|image| image.volumes.as_slice()).unwrap_or_default();
    for path in declared.iter().map(|path| path.trim_end_matches('/')) {
        let is_mounted = service.mounts.iter().any(|mount| mount.target == path);
        if !is_mounted {
            let place = draft.key("image");
            add_unnamed_volume(draft, place, path, Vec::new());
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

/// The path of a mount in the container, if the engine must label its files, and the label.
fn selinux_label(mount: &Mount) -> Option<(String, SelinuxLabel)> {
    let MountSource::Bind(bind) = &mount.source else { return None };
    let label = match bind.selinux? {
        model::SelinuxLabel::Shared => SelinuxLabel::Shared,
        model::SelinuxLabel::Private => SelinuxLabel::Private,
    };
    Some((mount.target.clone(), label))
}

fn add_mount(draft: &mut Draft<'_>, mount: &Mount) {
    let place = draft.entry("volumes", &mount.position);
    match &mount.source {
        MountSource::Bind(bind) => add_host_path(draft, place, bind, mount),
        MountSource::Volume { subpath: Some(_), .. } => {
            draft.unsupported(place, "a part of a volume (subpath)", "mount the whole volume");
        }
        MountSource::Volume { name, no_copy, subpath: None } => {
            let mut options = Vec::new();
            options.extend(mount.is_read_only.then(|| "readonly".to_owned()));
            options.extend(no_copy.then(|| "volume-nocopy".to_owned()));
            match name {
                Some(name) => add_volume(draft, place, name, &mount.target, options),
                None => add_unnamed_volume(draft, place, &mount.target, options),
            }
        }
        MountSource::Tmpfs { options } => {
            let read_only = Some("ro").filter(|_| mount.is_read_only);
            let options = Some(options.as_str()).filter(|options| !options.is_empty());
            let options: Vec<&str> = options.into_iter().chain(read_only).collect();
            let separator = if options.is_empty() { "" } else { ":" };
            draft.flag_at(place, "tmpfs", format!("{}{separator}{}", mount.target, options.join(",")));
        }
        MountSource::Image { .. } => {
            draft.unsupported(place, "the mount of an image", "copy its files in a Dockerfile");
        }
    }
}

fn add_host_path(draft: &mut Draft<'_>, place: Place, bind: &BindMount, mount: &Mount) {
    if !bind.is_created {
        draft.require(place.clone(), RequiredThing::HostPath(bind.path.clone()));
    }
    if bind.propagation.is_some() {
        draft.has_no_effect(draft.entry("volumes.bind.propagation", &mount.position), NOT_PASSED);
    }
    if bind.selinux.is_some() && (bind.path.to_string_lossy().contains(':') || mount.target.contains(':')) {
        let reason = "the engine cannot label a path with a colon; rename it, or label it with chcon";
        draft.unsupported(place, "this label for SELinux", reason);
    }
    draft.mount(&bind.path, &mount.target, mount.is_read_only);
}

/// Mounts a volume that the project defines.
fn add_volume(draft: &mut Draft<'_>, place: Place, key: &str, target: &str, mut options: Vec<String>) {
    let project = draft.context.project;
    // Only `run --volume` can name a volume that the project does not define.
    let Some(definition) = project.volumes.get(key) else {
        return draft.flag_at(place, "mount", volume(key, target, options));
    };
    if definition.is_external {
        draft.require(place.clone(), RequiredThing::Volume(definition.name.clone()));
    } else {
        options.extend(definition.driver.iter().map(|driver| format!("volume-driver={driver}")));
        let driver_options = definition.driver_options.iter();
        options.extend(driver_options.map(|(name, value)| format!("volume-opt={name}={value}")));
        let labels = definition.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = labels.chain([(PROJECT, project.name.as_str())]);
        options.extend(labels.map(|(name, value)| format!("volume-label={name}={value}")));
    }
    draft.flag_at(place, "mount", volume(&definition.name, target, options));
}

/// Mounts a volume to which the project gives no name. It gets one that stays the same, so that an update of the
/// service finds its data again, as with docker compose. The label with the name of the service tells the service
/// framework that each instance needs a volume of its own (`definitions::value_for_instance`).
fn add_unnamed_volume(draft: &mut Draft<'_>, place: Place, target: &str, mut options: Vec<String>) {
    if draft.service.one_off.is_some() {
        // The task gets a new volume, which the engine removes with its container.
        options.splice(..0, ["type=volume".to_owned(), format!("target={target}")]);
        return draft.flag_at(place, "mount", comma_separated(&options));
    }
    let (project, service) = (&draft.context.project.name, draft.name);
    let name = format!("{project}_{service}_{:08x}", crc32c::crc32c(target.as_bytes()));
    options.push(format!("volume-label={PROJECT}={project}"));
    options.push(format!("volume-label={SERVICE}={service}"));
    draft.flag_at(place, "mount", volume(&name, target, options));
    draft.add_unnamed_volume(name);
}

/// The value of the flag `mount` for a volume.
fn volume(name: &str, target: &str, options: Vec<String>) -> String {
    let mut parts = vec!["type=volume".to_owned(), format!("source={name}"), format!("target={target}")];
    parts.extend(options);
    comma_separated(&parts)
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
            let (found, expected) = (format!("the {key} {value:?}"), "a number such as 1000".to_owned());
            let place = draft.entry(&format!("{section}.{key}"), &mount.position);
            draft.refuse(place, ProblemKind::Invalid { found, expected });
        }
        id
    };
    let (uid, gid) = (id("uid", mount.uid.as_ref()), id("gid", mount.gid.as_ref()));
    let mode = mount.mode.unwrap_or(DEFAULT_FILE_MODE);
    let shown = if section == "configs" { text } else { "" };
    let digest = crc32c::crc32c(format!("{uid:?} {gid:?} {mode} {shown}").as_bytes());
    let path = draft.context.options.state_directory.join(section);
    let path = path.join(format!("{}-{digest:08x}", mount.source));
    draft.add_file(FileToWrite { path: path.clone(), content: text.to_owned(), mode, uid, gid });
    path
}
