//! Adjustments for a project whose services run on nodes. Containers there cannot access this machine's files or
//! images, so the cluster's masters keep copies of them for all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesita_api::docker::with_tag;

use super::image_name;
use crate::reader::Project;
use crate::reader::model::{FileContent, PullPolicy};

/// What this machine has at a path that a service mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostPathKind {
    /// Nothing.
    Missing,
    /// A folder without files.
    EmptyFolder,
    /// A file, or a folder with files.
    Files,
    /// A socket, a device or a pipe.
    Special,
}

/// How the containers on all machines get what a service mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedMount {
    /// Each machine gets a copy, which containers can only read.
    Copy,
    /// Each machine must have the path itself.
    OwnPath,
    /// There is nothing to copy.
    Missing,
    /// Containers would write their data there. Each machine would have other data, and lose it with the container.
    WritesData,
}

/// Decides how containers get what a service mounts. `folders` has the folders of the project.
#[must_use]
pub fn shared_mount(path: &Path, is_read_only: bool, folders: &[&Path], kind: HostPathKind) -> SharedMount {
    if !folders.iter().any(|folder| path.starts_with(folder)) {
        return SharedMount::OwnPath;
    }
    match kind {
        HostPathKind::Special => SharedMount::OwnPath,
        HostPathKind::Files => SharedMount::Copy,
        HostPathKind::EmptyFolder if is_read_only => SharedMount::Copy,
        HostPathKind::Missing if is_read_only => SharedMount::Missing,
        HostPathKind::EmptyFolder | HostPathKind::Missing => SharedMount::WritesData,
    }
}

/// The images of a project that no registry has, according to its file: those that it builds, and those that must not be
/// pulled. Each has a tag.
#[must_use]
pub fn unpublished_images(project: &Project) -> BTreeSet<String> {
    let mut images = BTreeSet::new();
    for (name, service) in &project.services {
        if service.build.is_some() || service.pull_policy == PullPolicy::Never {
            images.insert(with_tag(&image_name(&project.name, name, service.image.as_deref())));
        }
        let tags = service.build.iter().flat_map(|build| &build.tags);
        images.extend(tags.map(|tag| with_tag(tag)));
    }
    images
}

/// Lets the services get their secrets from the store of the cluster, where each is called `PROJECT/SECRET`. Returns what
/// the store must contain, by these names.
pub fn take_secrets_from_store(project: &mut Project) -> BTreeMap<String, FileContent> {
    let mounted = project.services.values().flat_map(|service| &service.secrets);
    let routes = project.services.values().flat_map(|service| &service.ingress);
    let mut used: BTreeSet<&str> = mounted.map(|mount| mount.source.as_str()).collect();
    used.extend(routes.filter_map(|route| route.rules.secret_key()));
    let mut contents = BTreeMap::new();
    for (key, secret) in &mut project.secrets {
        let is_stored = matches!(secret.content, FileContent::Stored(_));
        if used.contains(key.as_str()) && !is_stored {
            let name = format!("{}/{key}", project.name);
            let content = std::mem::replace(&mut secret.content, FileContent::Stored(name.clone()));
            contents.insert(name, content);
        }
    }
    contents
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::tests::read;

    #[test]
    fn files_of_the_project_are_copied_and_data_needs_a_volume() {
        let folder = Path::new("/home/me/shop");
        let found = |path: &str, is_read_only: bool, kind: HostPathKind| {
            shared_mount(Path::new(path), is_read_only, &[folder], kind)
        };
        for (kind, writable, read_only) in [
            (HostPathKind::Files, SharedMount::Copy, SharedMount::Copy),
            (HostPathKind::EmptyFolder, SharedMount::WritesData, SharedMount::Copy),
            (HostPathKind::Missing, SharedMount::WritesData, SharedMount::Missing),
            (HostPathKind::Special, SharedMount::OwnPath, SharedMount::OwnPath),
        ] {
            assert_eq!(found("/home/me/shop/data", false, kind), writable, "{kind:?}");
            assert_eq!(found("/home/me/shop/data", true, kind), read_only, "{kind:?}");
            assert_eq!(found("/home/me/shop2", false, kind), SharedMount::OwnPath);
        }
    }

    #[test]
    fn a_project_brings_its_own_images_and_secrets() {
        let text = r#"
name: shop
services:
  web: { build: { context: ., tags: ["shop:dev"] }, secrets: [key, given] }
  local: { image: "tool:1", pull_policy: never }
  db: { image: postgres }
secrets:
  key: { file: ./key }
  given: { external: true }
  unused: { file: ./other }
"#;
        let mut project = read(&[("compose.yaml", text)]).expect("valid").project;
        let images = unpublished_images(&project);
        assert_eq!(images, BTreeSet::from(["shop-web:latest", "shop:dev", "tool:1"].map(str::to_owned)));
        let contents = take_secrets_from_store(&mut project);
        assert_eq!(contents.keys().collect::<Vec<_>>(), ["shop/key"]);
        assert_eq!(project.secrets["key"].content, FileContent::Stored("shop/key".to_owned()));
        assert_eq!(project.secrets["given"].content, FileContent::Stored("given".to_owned()));
        assert!(take_secrets_from_store(&mut project).is_empty(), "the store has them");
    }
}
