//! Decides which image a tag refers to in a new release, based on what is deployed and what the image registry reports.
//!
//! `marathon::run::tags` queries the agents and calls these functions. The result is a [`ReleaseImage`].

use std::collections::BTreeMap;

use mesita_api::archives::pin_of;
use mesita_api::docker::{Parameter, repository, with_tag};
use mesita_api::kept_container::compose_labels;
use mesita_api::marathon::{App, MarathonError};
use mesita_api::task_labels::PROJECT;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};
use mesita_definitions::AppSpec;
use mesita_messages::release_image::{ImageReport, ReleaseImage};
use mesita_messages::tag_resolution::{ImageQuery, RegistryFailure, TagPolicy};
use mesita_state::{State, project_group};

use super::containers::{is_one_off, name_of};

/// What a release does with a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagDecision<'a> {
    /// It repeats this deployed image.
    Keep(&'a ReleaseImage),
    /// It runs the image with this digest.
    Pull(&'a str),
    /// It cannot get the image from the registry.
    Unresolved(&'a RegistryFailure),
}

/// Decides about a tag. `known` is what the project runs under the same name, and `lookup` is the registry's digest.
#[must_use]
pub fn decide_tag<'a>(
    known: Option<&'a ReleaseImage>,
    policy: TagPolicy,
    lookup: &'a Result<String, RegistryFailure>,
) -> TagDecision<'a> {
    let must_ask = policy == TagPolicy::Always;
    match (known, lookup) {
        (Some(known), Ok(digest)) if !must_ask || known.digest.as_ref() == Some(digest) => {
            TagDecision::Keep(known)
        }
        (_, Ok(digest)) => TagDecision::Pull(digest),
        // An image without a digest has come from a client or a node, which may have a new one.
        (Some(known), Err(_)) if !must_ask && known.digest.is_some() => TagDecision::Keep(known),
        (_, Err(failure)) => TagDecision::Unresolved(failure),
    }
}

/// What to tell the user about a deployed image that is kept although the registry has not confirmed it.
#[must_use]
pub fn kept_image_warning(known: &ReleaseImage, lookup: &Result<String, RegistryFailure>) -> Option<String> {
    let name = &known.name;
    let update = "to update it, deploy it again with `--pull always`";
    match (lookup, &known.digest) {
        (Ok(digest), Some(own)) if digest == own => None,
        (Ok(digest), Some(own)) => {
            Some(format!("tag {name} now points to {digest}, but the project is still using {own}; {update}"))
        }
        (Ok(digest), None) => Some(format!(
            "{name} points to {digest} in the registry, but the project is still using an image that did \
             not come from the registry; {update}, or use `--build` or `--pull never` to upload your own"
        )),
        (Err(failure), _) => Some(format!(
            "the project is keeping its current image {name}; could not check the registry for a newer \
             one: {}",
            failure.problem
        )),
    }
}

/// The services of a project, by name. This includes those that `mesita stop` has removed since the last deployment.
#[must_use]
pub fn deployed_services(state: &State, project: &str) -> BTreeMap<String, AppSpec> {
    let last = state.projects().last_deployment(project).into_iter().flat_map(|release| &release.definitions);
    // A definition that cannot be read is treated as absent, and the new release replaces it.
    let removed = last.filter_map(|definition| AppSpec::decode(definition).ok());
    let group = project_group(project);
    let entries = state.apps_below(&group).filter_map(|id| state.apps().get(id));
    let present = entries.filter_map(|entry| AppSpec::of_version(&entry.current).ok());
    let is_service = |app: &AppSpec| {
        !is_one_off(app) && app.definition.labels.get(PROJECT).is_some_and(|own| own == project)
    };
    removed.chain(present).filter(is_service).map(|app| (name_of(&app).to_owned(), app)).collect()
}

/// The `platform` of a service.
#[must_use]
pub fn platform_of(app: &AppSpec) -> Option<String> {
    app.parameters().find_map(|parameter| match parameter {
        Parameter::Platform(platform) => Some(platform.clone()),
        _ => None,
    })
}

/// The record of a service whose release has recorded no content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdoptedImage {
    /// The record. Unless `is_mixed`, a release with it replaces no container.
    pub image: ReleaseImage,
    /// Whether the containers run different images. The record is that of the newest one.
    pub is_mixed: bool,
}

/// Adopts the images that the containers of a service run. `None` without `reports`.
#[must_use]
pub fn adopt(app: &AppSpec, query: &ImageQuery, reports: &[ImageReport]) -> Option<AdoptedImage> {
    let defined = with_tag(app.images().next()?);
    let label = |name: &str| app.kept.as_ref()?.identity.labels.get(name).cloned();
    let candidates = of_last_deploy(reports, label(compose_labels::IMAGE).as_deref());
    let mut image = ReleaseImage::of_reports(&defined, platform_of(app).as_deref(), &candidates);
    let is_mixed = !reports.iter().all(|report| image.matches(report));
    image.contents.first_key_value()?;
    if pin_of(&defined).is_some() {
        // A pinned name has lost its tag. It is still the same if the compose file has not changed the service.
        let is_unchanged =
            query.config_hash.is_some() && query.config_hash == label(compose_labels::CONFIG_HASH);
        if is_unchanged && repository(&defined) == repository(&query.name) {
            image.name.clone_from(&query.name);
        }
        return Some(AdoptedImage { image: image.pinned_as(defined), is_mixed: false });
    }
    image.digest =
        reports.iter().filter(|report| image.matches(report)).find_map(|report| report.digest.clone());
    if !is_mixed {
        image.id = label(compose_labels::IMAGE);
    }
    Some(AdoptedImage { image, is_mixed })
}

/// Omits the alternatives to the image that the last deploy meant, if an engine knows that by the ID that it recorded.
fn of_last_deploy(reports: &[ImageReport], recorded_id: Option<&str>) -> Vec<ImageReport> {
    let meant =
        recorded_id.and_then(|id| reports.iter().find(|report| report.engine_id.as_deref() == Some(id)));
    let is_alternative = |report: &ImageReport| {
        meant
            .is_some_and(|meant| meant.architecture == report.architecture && meant.content != report.content)
    };
    reports.iter().filter(|report| !is_alternative(report)).cloned().collect()
}

/// Prepares the record in a new definition for storage.
///
/// # Errors
/// The definition repeats an image that another release has replaced since the client asked for it.
pub(super) fn accept_record(app: &mut App, stored: Option<&AppSpec>) -> Result<(), MarathonError> {
    let Some(mut given) = ReleaseImage::of_app(app) else { return Ok(()) };
    #[cfg(planted)]
    if planted::has(Bug::ForgetDigest) {
        app.labels.remove(mesita_messages::release_image::RELEASE_IMAGE);
        return Ok(());
    }
    let deployed = stored.and_then(|stored| ReleaseImage::of_app(&stored.definition));
    let is_outdated = deployed.is_some_and(|deployed| {
        deployed.name == given.name
            && deployed.source() != given.source()
            && !deployed.has_same_content(&given)
    });
    if std::mem::take(&mut given.is_repeated) && is_outdated {
        return Err(MarathonError::Locked(Vec::new()));
    }
    given.record_in(app);
    Ok(())
}

#[cfg(test)]
#[path = "tags_tests.rs"]
mod tests;
