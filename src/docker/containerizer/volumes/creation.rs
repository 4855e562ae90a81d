//! Gives the named volumes of a new container the driver and the options of their definitions, if that loses no data.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::{HostConfig, Mount, VolumeCreateRequest};
use mesita_api::task_labels::PROJECT;

use super::remove_one;
use crate::containerizer::labels::KEPT;
use crate::engine::volumes::{ExistingVolume, VolumeSettings};
use crate::engine::{all_containers, explain, if_applicable, is_podman};

/// Creates the volumes of a container that have options, and on Podman all of its project. Replaces a volume of its project
/// that has other options, holds no data itself, and is not in use. Returns the paths in the container whose volumes keep
/// their earlier options.
///
/// # Errors
/// The engine does not answer, or refuses the options.
pub(in crate::containerizer) async fn apply_options(
    client: &Docker,
    host: &HostConfig,
) -> Result<Vec<String>, String> {
    let mut kept = Vec::new();
    for mount in host.mounts.iter().flatten() {
        if !has_options_afterwards(client, mount).await? {
            kept.extend(mount.target.clone());
        }
    }
    Ok(kept)
}

async fn has_options_afterwards(client: &Docker, mount: &Mount) -> Result<bool, String> {
    let (Some(name), Some(definition)) = (&mount.source, &mount.volume_options) else { return Ok(true) };
    let config = definition.driver_config.clone().unwrap_or_default();
    let wanted = VolumeSettings::new(config.name, config.options.unwrap_or_default());
    let project = definition.labels.as_ref().and_then(|labels| labels.get(PROJECT));
    if wanted.are_default() && project.is_none() {
        // The task only names a volume, such as an external one.
        return Ok(true);
    }
    match ExistingVolume::find(client, name).await? {
        Some(existing) if existing.settings == wanted => return Ok(true),
        Some(existing) => {
            let removed = match project.filter(|project| existing.can_be_replaced_by(project)) {
                Some(_) => remove_with_stopped_users(client, name).await,
                None => Err("it may hold data".to_owned()),
            };
            if let Err(reason) = removed {
                let differences = existing.settings.differences(&wanted);
                tracing::warn!("the volume {name} keeps its earlier {differences}: {reason}");
                return Ok(false);
            }
        }
        None => {}
    }
    // Podman ignores the options and labels in the description of a container. Only its labels tie a volume to its project.
    if !wanted.are_default() || is_podman().await? {
        let request = VolumeCreateRequest {
            name: Some(name.clone()),
            driver: wanted.driver,
            driver_opts: Some(HashMap::from_iter(wanted.options)),
            labels: definition.labels.clone(),
            ..VolumeCreateRequest::default()
        };
        let created = client.create_volume(request).await;
        created.map_err(|error| format!("the volume {name} cannot be created: {}", explain(&error)))?;
    }
    Ok(true)
}

/// Removes a volume, and before it the containers that only remain from ended tasks.
pub(super) async fn remove_with_stopped_users(client: &Docker, name: &str) -> Result<bool, String> {
    let stopped = ["exited", "created"];
    let users =
        all_containers(client, &[("volume", &[name]), ("label", &[KEPT]), ("status", &stopped)]).await?;
    for id in users.into_iter().filter_map(|user| user.id) {
        if_applicable(client.remove_container(&id, None).await)?;
    }
    remove_one(client, name).await
}
