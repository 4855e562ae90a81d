//! Creates and removes the networks, volumes and images that no agent takes care of, and prints the progress.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use mesita_client::ClientError;
use mesita_compose::reader::Project;
use mesita_project::containers::{ProjectContainers, ResourceKind, Resources};
use mesita_project::release;

use super::terminal;
use crate::compose::context::Context;

/// Creates the networks and volumes of the files that no enabled service uses, unless they are among those `present`.
pub(super) async fn create_unused(
    context: &Context,
    engine: &ProjectContainers,
    files: &Project,
    present: &Resources,
) -> Result<(), ClientError> {
    let (networks, volumes) = release::resources_of(files, files.services.values());
    let is_absent = |kind, name: &String| !present.contains_key(&(kind, name.clone()));
    for (key, one) in
        files.networks.iter().filter(|(_, one)| !one.is_external && !networks.contains_key(&one.name))
    {
        if is_absent(ResourceKind::Network, &one.name) {
            create(context, ResourceKind::Network, &one.name, engine.create_network(key, one)).await?;
        }
    }
    for (key, one) in
        files.volumes.iter().filter(|(_, one)| !one.is_external && !volumes.contains_key(&one.name))
    {
        if is_absent(ResourceKind::Volume, &one.name) {
            create(context, ResourceKind::Volume, &one.name, engine.create_volume(key, one)).await?;
        }
    }
    Ok(())
}

async fn create(
    context: &Context,
    kind: ResourceKind,
    name: &str,
    work: impl Future<Output = Result<(), ClientError>>,
) -> Result<(), ClientError> {
    let progress = terminal::progress(context);
    progress.event(kind.name(), name, "Creating");
    if !context.flags.dry_run {
        work.await?;
    }
    progress.event(kind.name(), name, "Created");
    Ok(())
}

/// Removes these things, unless an agent has done so already, or a container uses them.
pub(super) async fn remove(
    context: &Context,
    engine: &ProjectContainers,
    resources: &BTreeSet<(ResourceKind, String)>,
) -> Result<(), ClientError> {
    let progress = terminal::progress(context);
    let removing = resources.iter().map(async |(kind, name)| {
        progress.event(kind.name(), name, "Removing");
        if context.flags.dry_run || engine.remove_resource(*kind, name).await? {
            progress.event(kind.name(), name, "Removed");
        } else {
            progress.warning(kind.name(), name, "Resource is still in use");
        }
        Ok::<(), ClientError>(())
    });
    try_join_all(removing).await.map(drop)
}
