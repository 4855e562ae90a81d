//! Has a cluster on other machines describe the images that this machine neither builds nor has.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use mesita_api::interfaces::archives::{DescribeImageRequest, ImageDescription, Pull};
use mesita_client::{ClientError, Exit, Result};
use mesita_compose::apps::{ImageFacts, image_name};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{PullPolicy, Service};
use mesita_docker::engine::Engine;

use super::{Events, ImageEvent, facts, lookup};
use crate::archives::ClusterArchives;

/// What services inherit from the images that are left to the cluster, by service. With `pulls`, the leading master pulls them
/// as their services say. An image that this master cannot have is left to this machine, which may have a login for it.
///
/// # Errors
/// The cluster does not answer, or this machine's engine fails.
/// Or the cluster must pull an image and cannot, and this machine has no engine.
pub async fn described_by_cluster(
    cluster: &ClusterArchives,
    project: &Project,
    pulls: bool,
    events: Events<'_>,
) -> Result<BTreeMap<String, ImageFacts>> {
    // If a local image were overlooked, the cluster would run that of the registry in its place.
    let here = lookup::present(&project.name, &project.services).await.map_err(ClientError::of)?;
    let image_of = |name: &str, service: &Service| image_name(&project.name, name, service.image.as_deref());
    let is_built = |image: &str| {
        project.services.iter().any(|(name, one)| one.build.is_some() && image_of(name, one) == image)
    };
    let asking = project.services.iter().map(async |(name, service)| {
        let image = image_of(name, service);
        let platform = service.platform.clone();
        let pull = match service.pull_policy {
            _ if is_built(&image) => return Ok(None),
            PullPolicy::Always => Pull::Always,
            _ if here.contains_key(name) => return Ok(None),
            PullPolicy::Never => return Ok(None),
            _ => Pull::Missing,
        };
        let request = DescribeImageRequest { name: image, platform, pull: if pulls { pull } else { Pull::Never } };
        match Box::pin(describe(cluster, &request, events)).await {
            Ok(facts) => Ok(Some((name.clone(), facts))),
            Err(error) if error.exit != Exit::NotFound => Err(error),
            Err(_) if !pulls || Engine::default().client().await.is_ok() => Ok(None),
            Err(error) => Err(ClientError::new(format!(
                "{name}: this machine has no Docker engine, and the leading master cannot get the image {}: {error}",
                request.name
            ))),
        }
    });
    Ok(try_join_all(asking).await?.into_iter().flatten().collect())
}

async fn describe(
    cluster: &ClusterArchives,
    request: &DescribeImageRequest,
    events: Events<'_>,
) -> Result<ImageFacts> {
    loop {
        // The master holds each answer for a while.
        let ImageDescription::Present { image } = cluster.describe(request).await? else {
            events(ImageEvent::Pulling { image: request.name.clone(), progress: Default::default() });
            continue;
        };
        let unreadable =
            |error| ClientError::new(format!("the description of {} cannot be read: {error}", request.name));
        return serde_json::from_value(image).map(facts::facts).map_err(unreadable);
    }
}
