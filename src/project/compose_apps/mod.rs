//! Turns a compose project into apps that a cluster can run: prepares its images, checks its requirements, and writes
//! the files that its containers mount.

use std::collections::BTreeMap;

use mesita_api::docker::OtherContainer;
use mesita_api::marathon::App;
use mesita_client::local::folder;
use mesita_client::{ClientError, Reporter, Result};
use mesita_compose::apps::{self, ImageFacts, RequiredThing, Requirement};
use mesita_compose::reader::{Loaded, Project, Warning, summaries};
use mesita_docker::engine::{Engine, EngineError, find_image, has_network, has_volume};
use mesita_images::for_nodes::{ChosenImages, ImagePolicy};
use mesita_images::known;

pub(crate) use self::images::choose_for_nodes;
use crate::digest::sha256;
use crate::local::project_state::ProjectState;

mod images;
pub mod kept_volumes;
pub mod mounted_files;

/// Where the images of a project come from.
pub(crate) enum ImageSupply<'a> {
    /// The engine of this machine builds and pulls them.
    Laptop(&'a ImagePolicy),
    /// They are chosen for nodes. With `is_remote`, those are on other machines.
    Nodes { images: &'a ChosenImages, is_remote: bool },
}

/// Reports the mistakes and warnings that do not depend on the images. They come first, because an ignored key may be why a
/// build fails. Returns those warnings.
///
/// # Errors
/// A service cannot run as an app.
pub(crate) fn check_early(loaded: &Loaded, reporter: &dyn Reporter) -> Result<Vec<Warning>> {
    let options = ProjectState::mapping_options(&loaded.project)?;
    let early =
        apps::apps(&loaded.project, &BTreeMap::new(), &options).map_err(|found| folder::problems(&found))?;
    for warning in summaries(loaded.warnings.iter().chain(&early.warnings)) {
        reporter.warning(&warning);
    }
    // Earlier versions deployed such files, so they are still accepted.
    if let Err(mistake) = crate::compose_rules::check_container_names(&loaded.project) {
        reporter.warning(&format!("{}; Docker Compose rejects this", mistake.message));
    }
    Ok(early.warnings)
}

/// Returns the apps of a project, after everything that they need is there. `reported` is the result of [`check_early`].
///
/// # Errors
/// An image cannot be had, a service cannot run as an app, or something that a service needs does not exist.
pub(crate) async fn apps(
    loaded: Loaded,
    supply: ImageSupply<'_>,
    reported: &[Warning],
    reporter: &dyn Reporter,
) -> Result<Vec<App>> {
    let mut compose = loaded.project;
    crate::running_test::check_folders(&compose)?;
    let options = ProjectState::mapping_options(&compose)?;
    let (mut images, is_remote) = match supply {
        ImageSupply::Laptop(policy) => {
            (Box::pin(images::prepare_here(&compose, policy, reporter)).await?, false)
        }
        ImageSupply::Nodes { images, is_remote } => (images.facts()?, is_remote),
    };
    images.extend(images_of_volume_owners(&compose).await);
    let engine = Engine::default();
    // The volumes and networks of this machine say nothing about those of others.
    let mut kept = Vec::new();
    if !is_remote {
        kept = kept_volumes::keep_existing(&engine, &mut compose).await.map_err(ClientError::of)?;
    }
    let mut mapped = apps::apps(&compose, &images, &options).map_err(|found| folder::problems(&found))?;
    let late = summaries(mapped.warnings.iter().filter(|warning| !reported.contains(warning)));
    for warning in late.iter().chain(&kept) {
        reporter.warning(warning);
    }
    if is_remote {
        mapped.requirements.retain(|required| matches!(required.thing, RequiredThing::HostPath(_)));
    }
    check_requirements(&engine, &mapped.requirements).await?;
    Box::pin(mounted_files::write(&engine, &compose, &options, &mut mapped)).await?;
    Ok(mapped.apps)
}

/// What the images say of the services that the command has not selected, but whose volumes others mount (`volumes_from`).
pub(super) async fn images_of_volume_owners(project: &Project) -> BTreeMap<String, ImageFacts> {
    let sources = project.services.values().flat_map(|service| &service.volumes_from);
    let owners = sources.filter_map(|from| match &from.source {
        OtherContainer::Service(name) => Some((name.clone(), project.disabled_services.get(name)?.clone())),
        OtherContainer::Named(_) => None,
    });
    let owners: BTreeMap<_, _> = owners.collect();
    if owners.is_empty() { BTreeMap::new() } else { known(&project.name, &owners).await }
}

/// What the images of all enabled services declare. Pulls or builds those that this machine's engine lacks.
///
/// # Errors
/// An image cannot be had.
pub async fn image_facts(project: &Project, reporter: &dyn Reporter) -> Result<BTreeMap<String, ImageFacts>> {
    let found = known(&project.name, &project.services).await;
    if found.len() == project.services.len() {
        return Ok(found);
    }
    Box::pin(images::prepare_here(project, &ImagePolicy::default(), reporter)).await
}

/// The hash that Docker Compose gives to the definition of a service. `hashed_text` is from [`Loaded::hashed_texts`].
#[must_use]
pub fn config_hash(hashed_text: &str) -> String {
    sha256(hashed_text.as_bytes())
}

/// The [`config_hash`] of each service.
#[must_use]
pub fn config_hashes(loaded: &Loaded) -> BTreeMap<String, String> {
    loaded.hashed_texts.iter().map(|(name, text)| (name.clone(), config_hash(text))).collect()
}

/// The user of a service as `USER[:GROUP]`: the one that its definition names, or else that of its image. Empty for root.
///
/// # Errors
/// The engine does not answer.
pub async fn user_of(engine: &Engine, named: Option<&str>, image: &str) -> Result<String, EngineError> {
    if let Some(user) = named.filter(|user| !user.is_empty()) {
        return Ok(user.to_owned());
    }
    let image = find_image(engine.client().await?, image).await?;
    Ok(image.and_then(|image| image.config?.user).unwrap_or_default())
}

/// Checks that what the project does not create itself is there. The engine would create some of it, empty.
async fn check_requirements(engine: &Engine, requirements: &[Requirement]) -> Result<()> {
    let mut missing = Vec::new();
    for Requirement { position, path, thing } in requirements {
        let problem = match thing {
            RequiredThing::HostPath(host_path) if !host_path.exists() => {
                format!("{} does not exist", host_path.display())
            }
            RequiredThing::Volume(name) if !has_volume(engine, name).await.map_err(ClientError::of)? => {
                format!("external volume {name:?} not found; create it with `docker volume create {name}`")
            }
            RequiredThing::Network(name) if !has_network(engine, name).await.map_err(ClientError::of)? => {
                format!(
                    "network {name} declared as external, but could not be found; create it with `docker network create {name}`"
                )
            }
            _ => continue,
        };
        missing.push(format!("{position}: {path}: {problem}"));
    }
    if missing.is_empty() { Ok(()) } else { Err(ClientError::usage(missing.join("\n"))) }
}
