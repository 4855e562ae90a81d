//! Converts a project's merged document into the typed model, and checks the references between its parts.

mod autoscale;
mod backup;
mod build;
mod definitions;
mod deploy;
mod folder_volumes;
mod ingress;
mod mounts;
mod network;
pub(super) mod one_off;
mod order;
mod ports;
mod preview;
mod process;
mod references;
mod replicas;
mod resources;
mod route_rules;
mod schedule;
mod service;
mod volumes_from;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesita_base::nearest::similar;
pub(super) use mounts::{ABSOLUTE_TARGET, target as mount_target};
pub(super) use order::start_order;

use self::references::{Definitions, References, Target};
use super::cursor::{Cursor, Fields};
use super::model::{Config, FileContent, FileMount, Network, Project, Secret, Service};
use super::node::Node;
use super::not_honoured;
use super::problem::{Definition, Diagnostics, ProblemKind, WarningKind};
use super::texts::Texts;

/// What the caller decided about the project.
pub(super) struct Choices<'a> {
    pub(super) name: &'a str,
    pub(super) folder: &'a Path,
    /// The active profiles.
    pub(super) profiles: &'a [String],
    /// Services that the user named. Their profiles are active too.
    pub(super) services: &'a [String],
    /// Whether files with only networks and volumes are valid.
    pub(super) needs_no_services: bool,
}

/// Reads the merged document. None if it is no mapping.
pub(super) fn project(
    document: &Node,
    choices: &Choices<'_>,
    texts: &Texts<'_>,
    diagnostics: &Diagnostics,
) -> Option<Project> {
    let cursor = Cursor::new(document, diagnostics);
    cursor.fields(|fields| {
        // `version` means nothing since the Compose Specification; `name` was read before; `models` matters only
        // to the services that use one.
        for known in ["version", "name", "models"] {
            let _ = fields.get(known);
        }
        let mut definitions = Definitions::default();
        let mut project = Project {
            name: choices.name.to_owned(),
            folder: choices.folder.to_owned(),
            ..Project::default()
        };
        read_definitions(fields, &mut project, &mut definitions);
        let services = fields.or_empty("services", Cursor::entries);
        if services.is_empty() && !choices.needs_no_services {
            fields.cursor.missing("services");
        }
        read_services(&services, choices, &mut definitions, texts, &mut project, diagnostics);
        folder_volumes::replace_bind_mounts(&mut project, diagnostics);
        let references = References { definitions: &definitions, are_checked: false };
        project.preview = preview::read(fields, &project, &references);
        route_rules::read_password_files(&mut project, texts);
        build::copy_base_services(&mut project, diagnostics);
        add_default_network(&mut project);
        warn_of_owners(&project, texts, diagnostics);
        project
    })
}

fn read_definitions(fields: &mut Fields<'_>, project: &mut Project, definitions: &mut Definitions) {
    definitions.add(Definition::Network, network::DEFAULT_NETWORK, Target::Usable);
    for (key, entry) in named(fields, "networks") {
        definitions.add(Definition::Network, key, Target::Usable);
        let network = entry.fields(|fields| definitions::network(key, &project.name, fields));
        project.networks.extend(network.map(|network| (key.to_owned(), network)));
    }
    for (key, entry) in named(fields, "volumes") {
        definitions.add(Definition::Volume, key, Target::Usable);
        let volume = entry.fields(|fields| definitions::volume(key, &project.name, fields));
        project.volumes.extend(volume.map(|volume| (key.to_owned(), volume)));
    }
    for (key, entry) in named(fields, "secrets") {
        definitions
            .build_secrets
            .extend(build::secret_source(entry.node).map(|source| (key.to_owned(), source)));
        let Some(content) = entry.fields(|fields| definitions::file(key, fields, false)) else { continue };
        definitions.add(Definition::Secret, key, definitions::target(&content));
        let position = entry.place.position();
        project.secrets.extend(content.ok().map(|content| (key.to_owned(), Secret { position, content })));
    }
    for (key, entry) in named(fields, "configs") {
        let Some(content) = entry.fields(|fields| definitions::file(key, fields, true)) else { continue };
        definitions.add(Definition::Config, key, definitions::target(&content));
        let position = entry.place.position();
        project.configs.extend(content.ok().map(|content| (key.to_owned(), Config { position, content })));
    }
}

/// The entries of a top-level section whose keys are names. Reports names that the engine would refuse.
fn named<'a>(fields: &mut Fields<'a>, section: &'static str) -> Vec<(&'a str, Cursor<'a>)> {
    let entries = fields.or_empty(section, Cursor::entries);
    for (name, entry) in &entries {
        check_name(name, entry);
    }
    entries
}

fn check_name(name: &str, entry: &Cursor<'_>) {
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if name.is_empty() || !name.chars().all(is_valid) {
        let expected = "letters, digits, `.`, `_` and `-`".to_owned();
        entry.problem(ProblemKind::Invalid { found: format!("the name {name:?}"), expected });
    }
}

fn read_services(
    entries: &[(&str, Cursor<'_>)],
    choices: &Choices<'_>,
    definitions: &mut Definitions,
    texts: &Texts<'_>,
    project: &mut Project,
    diagnostics: &Diagnostics,
) {
    let active = active_profiles(entries, choices, diagnostics);
    let is_enabled = |profiles: &[String]| {
        profiles.is_empty()
            || active.contains("*")
            || profiles.iter().any(|profile| active.contains(profile.as_str()))
    };
    for (name, entry) in entries {
        check_name(name, entry);
        let profiles = profiles(entry.node);
        let disabled =
            ProblemKind::DisabledService { service: (*name).to_owned(), profiles: profiles.clone() };
        let target = if is_enabled(&profiles) { Target::Usable } else { Target::Unusable(disabled) };
        definitions.add(Definition::Service, name, target);
    }
    for (name, entry) in entries {
        let are_checked = is_enabled(&profiles(entry.node));
        let references = References { definitions, are_checked };
        let read = |fields: &mut Fields<'_>| {
            let mut service = service::service(fields, &references, Some(texts).filter(|_| are_checked));
            if let Some(list) = fields.get("volumes_from") {
                volumes_from::read(&list, &references, &mut service);
            }
            service
        };
        let Some(service) = entry.fields(read) else { continue };
        let services = if are_checked { &mut project.services } else { &mut project.disabled_services };
        services.insert((*name).to_owned(), service);
    }
    network::find_containers(&mut project.services);
    match order::start_order(&project.services) {
        Ok(order) => volumes_from::copy_mounts(&mut project.services, &order, diagnostics),
        Err(chain) => report_cycle(chain, &project.services, diagnostics),
    }
}

fn report_cycle(chain: Vec<String>, services: &BTreeMap<String, Service>, diagnostics: &Diagnostics) {
    let [first, second, ..] = chain.as_slice() else { return };
    let Some(dependency) = services.get(first).and_then(|service| service.depends_on.get(second)) else {
        return;
    };
    let kind = ProblemKind::Cycle { kind: "depends_on", chain };
    diagnostics.problem_in_line(dependency.position.clone(), kind);
}

/// The chosen profiles, and those of the services that the user named.
fn active_profiles(
    entries: &[(&str, Cursor<'_>)],
    choices: &Choices<'_>,
    diagnostics: &Diagnostics,
) -> BTreeSet<String> {
    let mut active: BTreeSet<String> = choices.profiles.iter().cloned().collect();
    for service in choices.services {
        match entries.iter().find(|(name, _)| name == service) {
            Some((_, entry)) => active.extend(profiles(entry.node)),
            None => {
                let nearest = similar(service, entries.iter().map(|(name, _)| *name)).map(str::to_owned);
                let kind = Definition::Service;
                diagnostics.problem_outside(ProblemKind::Undefined { kind, name: service.clone(), nearest });
            }
        }
    }
    active
}

/// The profiles of a service. Malformed ones are reported when the service is read.
fn profiles(service: &Node) -> Vec<String> {
    let Some(profiles) = service.get("profiles") else { return Vec::new() };
    let texts = profiles.items().iter().chain([profiles]).filter_map(Node::scalar);
    texts.map(|scalar| scalar.text.clone()).collect()
}

/// Adds the network `default` if a service uses it and the file does not define it.
fn add_default_network(project: &mut Project) {
    let mut joined = project.services.values().flat_map(Service::networks);
    if joined.any(|network| network.name == network::DEFAULT_NETWORK) {
        let name = format!("{}_{}", project.name, network::DEFAULT_NETWORK);
        project
            .networks
            .entry(network::DEFAULT_NETWORK.to_owned())
            .or_insert_with(|| Network { name, ..Network::default() });
    }
}

/// Warns of owners and permissions for files that are mounted as they are.
fn warn_of_owners(project: &Project, texts: &Texts<'_>, diagnostics: &Diagnostics) {
    for (name, service) in &project.services {
        let secret = |mount: &FileMount| project.secrets.get(&mount.source).map(|secret| &secret.content);
        let config = |mount: &FileMount| project.configs.get(&mount.source).map(|config| &config.content);
        let secrets = service.secrets.iter().map(|mount| ("secrets", mount, secret(mount)));
        let configs = service.configs.iter().map(|mount| ("configs", mount, config(mount)));
        for (section, mount, content) in secrets.chain(configs) {
            let given =
                [("uid", mount.uid.is_some()), ("gid", mount.gid.is_some()), ("mode", mount.mode.is_some())];
            let key = given.iter().find(|(_, is_given)| *is_given);
            let is_written = match content {
                Some(FileContent::File(path)) => texts.files.is_pipe(path),
                Some(FileContent::Stored(_)) => false,
                Some(FileContent::Text(_)) | None => true,
            };
            if let Some((key, _)) = key.filter(|_| !is_written) {
                let path = format!("services.{name}.{section}.{key}");
                let kind = WarningKind::NotHonoured { reason: not_honoured::FILE_OWNER };
                diagnostics.warning(Some(mount.position.clone()), &path, kind);
            }
        }
    }
}
