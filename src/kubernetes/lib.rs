//! Converts apps and pods to Kubernetes manifests. The services of a compose project are apps too.
//!
//! [`convert`] names each service, and `workload::add` then collects its objects in a `Draft`: `container` adds the
//! containers, `volumes` their mounts, `network` the Services, `ingress` the routes, and `scheduling`
//! the placement and startup
//! order. Each module adds a note for anything that Kubernetes cannot express. [`Export::to_yaml`] writes the result.
//!
//! This crate does not read files or query a cluster. The caller provides that data in the [`Input`].

mod container;
mod draft;
mod index;
mod ingress;
mod network;
mod ports;
mod replicas;
mod scheduling;
mod syntax;
#[cfg(test)]
mod tests;
mod volumes;
mod workload;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use mesita_definitions::AppSpec;
use serde_json::Value;

use crate::draft::{Draft, Output};

/// Most bytes in the files of one mount. `kubectl apply` repeats a ConfigMap in an annotation of at most 256 KiB.
pub const MAX_MOUNT_BYTES: usize = 128 << 10;

/// What to export.
#[derive(Default)]
pub struct Input {
    /// The apps and pods.
    pub services: Vec<AppSpec>,
    /// Ports that programs listen on besides those of their apps, with their protocols, by app id.
    pub exposed_ports: BTreeMap<String, Vec<(u16, String)>>,
    /// What the groups of an app or pod depend on, by its id.
    pub group_dependencies: BTreeMap<String, Vec<String>>,
    /// The `USER` of the image of each app, by its id, as far as it is known.
    pub image_users: BTreeMap<String, String>,
    /// Images that no registry has, each with a tag.
    pub local_images: BTreeSet<String>,
    /// The mounted paths that belong to the project. All other paths belong to the nodes.
    pub paths: BTreeMap<String, ProjectPath>,
    /// The values of secrets, by their names in the store. Secrets without a value get no object.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// Whether routes become plain Ingresses without their rules, which makes protected routes public.
    pub drops_route_rules: bool,
}

/// What a project has at a path that a service mounts.
pub enum ProjectPath {
    /// A small file.
    File(File),
    /// A folder with small files, by their relative paths.
    Folder(BTreeMap<String, File>),
    /// Anything that does not belong into a ConfigMap, and the reason.
    Data(&'static str),
}

/// A file of a project.
pub struct File {
    /// Its content.
    pub content: Vec<u8>,
    /// Whether it is a program.
    pub is_executable: bool,
}

/// The result of [`convert`].
#[derive(Debug, Default)]
pub struct Export {
    /// The objects, in the order in which to create them.
    pub objects: Vec<Value>,
    /// What the manifests do not express, and what the user must carry over. Each note begins with a service.
    pub notes: Vec<String>,
}

impl Export {
    /// The objects as YAML documents, after the notes as comments.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        yaml::documents(&self.notes, &self.objects)
    }
}

/// Converts all services for one namespace.
#[must_use]
pub fn convert(input: &Input) -> Export {
    let (mut output, index) = (Output::new(&input.services), index::ServiceIndex::new(&input.services));
    for spec in &input.services {
        workload::add(Draft::new(input, &index, spec, &mut output));
    }
    output.export
}
