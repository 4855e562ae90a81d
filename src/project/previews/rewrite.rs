//! Rewrites a project so that it takes nothing from production, except what `x-mesita.preview.inherit` lists.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::docker::{OtherContainer, with_tag};
use mesita_client::{ClientError, Result};
use mesita_compose::apps::image_name;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{FileContent, NetworkMode, PreviewSettings};
use mesita_messages::previews::shared_secret;

use super::{mounts, routes};
use crate::isolation::{Isolation, Purpose, isolate};

/// Which preview a project becomes.
pub(super) struct PreviewIdentity<'a> {
    /// The project as production deploys it.
    pub(super) original: &'a Project,
    pub(super) name: &'a str,
}

pub(super) struct Rewritten {
    /// The hostnames of the preview, starting with the main one.
    pub(super) hosts: Vec<String>,
    /// The changes that the programs in the preview may notice.
    pub(super) warnings: Vec<String>,
}

/// `project` already has the name of the preview's project.
pub(super) fn rewrite(project: &mut Project, identity: &PreviewIdentity<'_>) -> Result<Rewritten> {
    let settings = project.preview.clone().unwrap_or_default();
    let mut warnings = Vec::new();
    remove_schedules(project, &settings);
    let name = project.name.clone();
    warnings.extend(isolate(project, &Isolation { name: &name, published: &[], purpose: Purpose::Preview }));
    check_shares_no_container(project)?;
    warnings.extend(mounts::replace_host_paths(project, &settings.inherited.folders)?);
    let hosts = routes::move_to_domain(project, identity.name, &settings)?;
    replace_secrets(project, identity.original, &settings);
    rename_built_images(project);
    for service in project.services.values_mut() {
        service.rollout.policy.autoscale = None;
        service.rollout.policy.global = false;
    }
    Ok(Rewritten { hosts, warnings })
}

/// A preview must not send production's nightly emails, or write to its backup bucket.
fn remove_schedules(project: &mut Project, settings: &PreviewSettings) {
    let inherited = &settings.inherited;
    project.services.retain(|name, service| service.schedule.is_none() || inherited.jobs.contains(name));
    let names: BTreeSet<String> = project.services.keys().cloned().collect();
    for service in project.services.values_mut() {
        service.depends_on.retain(|name, _| names.contains(name));
    }
    for (key, volume) in &mut project.volumes {
        if !inherited.backups.contains(key) {
            volume.backups.clear();
        }
    }
}

fn check_shares_no_container(project: &Project) -> Result<()> {
    for (name, service) in &project.services {
        let mut sources = service.volumes_from.iter().map(|entry| &entry.source);
        let shared = match &service.networking.mode {
            NetworkMode::Host => "the host network",
            NetworkMode::Container(_) => "the network of another container",
            _ if sources.any(|source| matches!(source, OtherContainer::Named(_))) => {
                "the volumes of another container"
            }
            _ => continue,
        };
        return Err(ClientError::usage(format!(
            "{name} uses {shared}, which a preview would share with production"
        ))
        .hint("change the service in an override file, and add that file with -f"));
    }
    Ok(())
}

/// Takes each secret from the values that an admin has stored for previews. The file or variable behind a secret may
/// have production's value on this machine.
fn replace_secrets(project: &mut Project, original: &Project, settings: &PreviewSettings) {
    let own_users = settings.protection.secret_key().filter(|_| settings.local_users.is_some());
    let mut replaced = BTreeSet::new();
    for (key, secret) in &mut project.secrets {
        if settings.inherited.secrets.contains(key) {
            // Its name may contain the name of the project.
            *secret = original.secrets.get(key).unwrap_or(secret).clone();
        } else if own_users != Some(key) {
            secret.content = FileContent::Stored(shared_secret(&original.name, key));
            replaced.insert(key.as_str());
        }
    }
    for route in project.services.values_mut().flat_map(|service| &mut service.ingress) {
        if route.rules.secret_key().is_some_and(|key| replaced.contains(key)) {
            route.local_users = None;
        }
    }
}

/// Builds images under the preview's own names. Otherwise, the next production deployment from this machine could pick
/// up the preview's code.
fn rename_built_images(project: &mut Project) {
    let mut renamed = BTreeMap::new();
    for (name, service) in &mut project.services {
        let Some(build) = &mut service.build else { continue };
        let own = image_name(&project.name, name, None);
        for tag in service.image.take().into_iter().chain(std::mem::take(&mut build.tags)) {
            renamed.entry(with_tag(&tag)).or_insert_with(|| own.clone());
        }
    }
    for image in project.services.values_mut().filter_map(|service| service.image.as_mut()) {
        if let Some(own) = renamed.get(&with_tag(image)) {
            image.clone_from(own);
        }
    }
}
