//! Asks the cluster to resolve a project's image tags ([`mesita_messages::tag_resolution`]).

use std::collections::{BTreeMap, BTreeSet};

use bollard::models::ImageInspect;
use mesita_api::interfaces::archives::{DescribeImageRequest, ImageDescription, Pull};
use mesita_api::secrets::SecretValue;
use mesita_api::task_labels::SERVICE;
use mesita_client::{ClientError, Exit, Result};
use mesita_docker::engine::report_of;
use mesita_messages::release_image::{RELEASE_IMAGE, ReleaseImage};
use mesita_messages::tag_resolution::{
    FailureKind, ImageQuery, RegistryFailure, Resolution, ResolveRequest, ServiceResolution, TagPolicy,
};

use super::{Deadline, ImageChoice};
use crate::ImageEvent;

/// The cluster's answer for each service.
#[derive(Default)]
pub(super) struct ResolvedTags {
    pub(super) services: BTreeMap<String, ServiceResolution>,
    /// Whether a master runs a version that records no digests.
    pub(super) is_older_cluster: bool,
}

impl ResolvedTags {
    /// The event for an image that the nodes are no longer pulling. The command may still find it elsewhere.
    fn end_of_pull(&self, image: String, queries: &BTreeMap<String, ImageQuery>) -> ImageEvent {
        let services = queries.iter().filter(|(_, query)| query.name == image);
        let problem = services.filter_map(|(service, _)| self.services.get(service)).find_map(|answer| {
            match &answer.resolution {
                Resolution::Unresolved { failure: Some(failure), .. } => Some(failure.problem.clone()),
                _ => None,
            }
        });
        match problem {
            Some(problem) => ImageEvent::TransferFailed { image, problem, is_tolerated: true },
            None => ImageEvent::Pulled { image },
        }
    }
}

/// Repeats the request until no service is pending, or one has failed.
pub(super) async fn resolve(
    choice: ImageChoice<'_>,
    queries: &BTreeMap<String, ImageQuery>,
    logins: &BTreeMap<String, SecretValue>,
    deadline: Deadline,
) -> Result<ResolvedTags> {
    let mut request = ResolveRequest {
        command_id: rand::random(),
        services: queries.clone(),
        logins: logins.clone(),
        is_preview: choice.is_preview,
        ..ResolveRequest::default()
    };
    let mut resolved = ResolvedTags::default();
    let mut warnings = BTreeSet::new();
    let mut pulling = BTreeSet::new();
    while !request.services.is_empty() {
        let names = |request: &ResolveRequest| {
            BTreeSet::from_iter(request.services.values().map(|query| query.name.clone()))
        };
        let late = |_| deadline.error(&Vec::from_iter(names(&request)).join(", "));
        let asking =
            tokio::time::timeout_at(deadline.at, choice.cluster.resolve_tags(&choice.project.name, &request));
        let response = match asking.await.map_err(late)? {
            Ok(Some(response)) => response,
            Ok(None) => return Box::pin(in_older_cluster(choice, queries, deadline)).await,
            Err(error) if error.exit == Exit::NotAuthorized && choice.is_preview => {
                return as_deployed(choice, queries).await;
            }
            Err(error) => return Err(error),
        };
        for text in response.warnings.into_iter().filter(|text| warnings.insert(text.clone())) {
            (choice.events)(ImageEvent::Warning { text });
        }
        request.digests.extend(response.digests);
        for (service, answer) in response.services {
            if answer.resolution == Resolution::Pending || request.services.remove(&service).is_none() {
                continue;
            }
            let has_failed = matches!(answer.resolution, Resolution::Failed { .. });
            resolved.services.insert(service, answer);
            if has_failed {
                return Ok(resolved);
            }
        }
        let pending = names(&request);
        for image in pending.difference(&pulling).cloned() {
            (choice.events)(ImageEvent::Pulling { image, progress: Default::default() });
        }
        for image in pulling.difference(&pending).cloned() {
            (choice.events)(resolved.end_of_pull(image, queries));
        }
        pulling = pending;
    }
    Ok(resolved)
}

/// The recorded images, for the plan of a user who may only read.
async fn as_deployed(
    choice: ImageChoice<'_>,
    queries: &BTreeMap<String, ImageQuery>,
) -> Result<ResolvedTags> {
    let apps = choice.cluster.deployed_apps(&choice.project.name).await?;
    let mut resolved = ResolvedTags::default();
    for (service, query) in queries {
        let app = apps.iter().find(|app| app.labels.get(SERVICE) == Some(service));
        // The cluster has checked this label.
        let deployed = app.and_then(|app| ReleaseImage::parse(app.labels.get(RELEASE_IMAGE)?).ok());
        let known = deployed
            .clone()
            .filter(|image| image.is_for(&query.name, query.platform.as_deref()))
            .map(Box::new);
        let resolution = match known {
            Some(image) if image.digest.is_some() && query.policy != TagPolicy::Never => {
                Resolution::Resolved { image }
            }
            fallback => Resolution::Unresolved { failure: None, fallback },
        };
        resolved.services.insert(service.clone(), ServiceResolution { deployed, resolution });
    }
    if queries.values().any(|query| query.policy != TagPolicy::Never) {
        let text =
            "this token is read-only, so the plan does not check whether image tags point to new images"
                .to_owned();
        (choice.events)(ImageEvent::Warning { text });
    }
    Ok(resolved)
}

/// Has the leading master of version 0.3 pull and describe the images. Each node then resolves the tag itself.
async fn in_older_cluster(
    choice: ImageChoice<'_>,
    queries: &BTreeMap<String, ImageQuery>,
    deadline: Deadline,
) -> Result<ResolvedTags> {
    let mut resolved = ResolvedTags { is_older_cluster: true, ..ResolvedTags::default() };
    let mut has_tags = false;
    for (service, query) in queries {
        let resolution = if query.is_buildable || query.policy == TagPolicy::Never {
            Resolution::Unresolved { failure: None, fallback: None }
        } else {
            let describing = tokio::time::timeout_at(deadline.at, describe(choice, query));
            describing.await.map_err(|_| deadline.error(&query.name))??
        };
        has_tags |= matches!(resolution, Resolution::Resolved { .. });
        resolved.services.insert(service.clone(), ServiceResolution { deployed: None, resolution });
    }
    if has_tags {
        let text = "a master is running an earlier version that does not record image digests, so nodes may run \
             different images for the same tag; upgrade all nodes";
        (choice.events)(ImageEvent::Warning { text: text.to_owned() });
    }
    Ok(resolved)
}

async fn describe(choice: ImageChoice<'_>, query: &ImageQuery) -> Result<Resolution> {
    let pull = match query.policy {
        _ if choice.is_preview => Pull::Never,
        TagPolicy::Always => Pull::Always,
        TagPolicy::Missing | TagPolicy::Never => Pull::Missing,
    };
    let request = DescribeImageRequest { name: query.name.clone(), platform: query.platform.clone(), pull };
    let described = loop {
        // The master holds each answer for a while.
        match choice.cluster.describe(&request).await {
            Ok(ImageDescription::Pulling) => {}
            Ok(ImageDescription::Present { image }) => break image,
            Err(error) if error.exit == Exit::NotFound => {
                let failure = RegistryFailure { kind: FailureKind::Other, problem: error.message };
                return Ok(Resolution::Unresolved { failure: Some(failure), fallback: None });
            }
            Err(error) => return Err(error),
        }
    };
    let described: ImageInspect = serde_json::from_value(described).map_err(|error| {
        ClientError::new(format!("cannot read the description of {}: {error}", query.name))
    })?;
    let image = ReleaseImage::of_reports(
        &query.name,
        query.platform.as_deref(),
        &[report_of(&query.name, &described)],
    );
    let image = match choice.cluster.image_with_alias(&query.name) {
        Some(loaded) => image.pinned_as(loaded.name.clone()),
        None => ReleaseImage { id: described.id, ..image },
    };
    Ok(Resolution::Resolved { image: Box::new(image) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_pull_is_not_reported_as_pulled() {
        let query = |name: &str| ImageQuery { name: name.to_owned(), ..ImageQuery::default() };
        let queries =
            BTreeMap::from([("web".to_owned(), query("shop")), ("db".to_owned(), query("postgres"))]);
        let failure = Some(RegistryFailure { kind: FailureKind::Other, problem: "denied".to_owned() });
        let image = Box::new(ReleaseImage::of_reports("postgres", None, &[]));
        let answers = [
            ("web", Resolution::Unresolved { failure, fallback: None }),
            ("db", Resolution::Resolved { image }),
        ];
        let services = answers
            .map(|(name, resolution)| (name.to_owned(), ServiceResolution { deployed: None, resolution }));
        let resolved = ResolvedTags { services: services.into(), is_older_cluster: false };
        let event = |image: &str| resolved.end_of_pull(image.to_owned(), &queries);
        assert!(matches!(event("shop"), ImageEvent::TransferFailed { problem, .. } if problem == "denied"));
        assert!(matches!(event("postgres"), ImageEvent::Pulled { .. }));
    }
}
