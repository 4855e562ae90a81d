//! Archives volumes to a file, and restores them from it.
//!
//! Docker reads and writes the archive through a helper container that mounts the volumes but is never started. This
//! preserves owners, permissions and links without root, and works with any image, even one that contains no programs.
//! Docker omits extended attributes and ACLs, so a second container reads and sets those ([`attributes`]).

use std::collections::HashMap;
use std::path::Path;

use bollard::models::{
    ContainerCreateBody, HostConfig, Mount, MountType, MountVolumeOptions, VolumeCreateRequest,
};
use bollard::query_parameters::{
    CreateContainerOptions, ListContainersOptionsBuilder, ListVolumesOptionsBuilder,
};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use mesita_agent::containerizer::RunningTask as _;
use mesita_api::kept_container::compose_labels;
use mesita_api::task_labels::PROJECT;
use mesita_docker::engine::{ReadContainers as _, is_absent, whole_archive};
use mesita_faults::VolumeAttributes;
use mesita_project::containers::copy::read_archive;
use mesita_project::containers::{ContainerChange, ProjectContainers, engine_error};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt as _, BufWriter};

use super::error::ProjectError;

/// The label of a helper container, with the name of its project.
const HELPER_LABEL: &str = "mesita.checkpoint";
/// The folder below which a helper container mounts the volumes.
const MOUNT_PATH: &str = "/mesita-volumes";
/// Bytes of the archive that are read or written at once.
const CHUNK_BYTES: usize = 256 << 10;

/// What is needed to create a volume again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DataVolume {
    pub(super) name: String,
    labels: HashMap<String, String>,
}

/// The volumes that were created for a project and hold their data themselves. External ones are not among them, nor those
/// whose options mount something else.
pub(super) async fn data_volumes(engine: &ProjectContainers) -> Result<Vec<DataVolume>, ProjectError> {
    let listed = engine.client.list_volumes(Some(ListVolumesOptionsBuilder::new().build())).await;
    let volumes = listed.map_err(engine_error)?.volumes.into_iter().flatten().filter(|volume| {
        let is_own = [PROJECT, compose_labels::PROJECT]
            .map(|name| volume.labels.get(name))
            .contains(&Some(&engine.project));
        is_own && volume.driver == "local" && volume.options.is_empty()
    });
    Ok(volumes.map(|volume| DataVolume { name: volume.name, labels: volume.labels }).collect())
}

/// Writes the content of volumes to a file. `image` is any image that the engine has.
pub(super) async fn save(
    engine: &ProjectContainers,
    volumes: &[DataVolume],
    image: &str,
    path: &Path,
) -> Result<(), ProjectError> {
    let unwritable = ProjectError::of_file(path);
    let mut file =
        BufWriter::with_capacity(CHUNK_BYTES, tokio::fs::File::create(path).await.map_err(&unwritable)?);
    if volumes.is_empty() {
        return Ok(());
    }
    let copying = async {
        let helper = engine.enter(&create_helper(engine, volumes, image).await?);
        let mut archive = helper.read_files(MOUNT_PATH).await.map_err(ProjectError::of_request)?;
        while let Some(chunk) = archive.next().await {
            file.write_all(&chunk.map_err(ProjectError::of_request)?).await.map_err(&unwritable)?;
        }
        file.flush().await.map_err(&unwritable)
    };
    let copied = copying.await;
    let removed = remove_helpers(engine).await;
    copied.and(removed)
}

/// Replaces the data volumes of a project by those in a file. No container may use them.
pub(super) async fn restore(
    engine: &ProjectContainers,
    volumes: &[DataVolume],
    image: &str,
    file: tokio::fs::File,
) -> Result<(), ProjectError> {
    let client = &engine.client;
    let present = data_volumes(engine).await?;
    // An archive can only add files, so each volume is created anew.
    let removals = present.iter().map(|volume| async move {
        match mesita_docker::engine::volumes::remove_volume(client, &volume.name).await {
            Err(error) if !is_absent(&error) => Err(engine_error(error)),
            _ => Ok(()),
        }
    });
    try_join_all(removals).await?;
    let creations = volumes.iter().cloned().map(|DataVolume { name, labels }| {
        client.create_volume(VolumeCreateRequest {
            name: Some(name),
            labels: Some(labels),
            ..Default::default()
        })
    });
    try_join_all(creations).await.map_err(engine_error)?;
    if volumes.is_empty() {
        return Ok(());
    }
    let helper = engine.enter(&create_helper(engine, volumes, image).await?);
    let archive = whole_archive(read_archive(file, CHUNK_BYTES));
    let written = helper.write_files("/", archive).await.map_err(ProjectError::of_request);
    let removed = remove_helpers(engine).await;
    written.and(removed)
}

/// Gives access to the extended attributes in volumes. [`remove_helpers`] also removes its container.
pub(super) fn attributes(engine: &ProjectContainers, volumes: &[DataVolume]) -> VolumeAttributes {
    let labels = HashMap::from([(HELPER_LABEL.to_owned(), engine.project.clone())]);
    let names = volumes.iter().map(|volume| volume.name.clone()).collect();
    VolumeAttributes::new(engine.client.clone(), labels, names)
}

async fn create_helper(
    engine: &ProjectContainers,
    volumes: &[DataVolume],
    image: &str,
) -> Result<String, ProjectError> {
    let mounts = volumes.iter().map(|volume| Mount {
        typ: Some(MountType::VOLUME),
        source: Some(volume.name.clone()),
        target: Some(format!("{MOUNT_PATH}/{}", volume.name)),
        volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() }),
        ..Mount::default()
    });
    let host = HostConfig {
        mounts: Some(mounts.collect()),
        network_mode: Some("none".to_owned()),
        ..Default::default()
    };
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint: Some(vec!["/never-started".to_owned()]),
        labels: Some(HashMap::from([(HELPER_LABEL.to_owned(), engine.project.clone())])),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    };
    Ok(engine.client.create_container(None::<CreateContainerOptions>, body).await.map_err(engine_error)?.id)
}

/// Removes the helper containers of a project, also those of an operation that was interrupted.
pub(super) async fn remove_helpers(engine: &ProjectContainers) -> Result<(), ProjectError> {
    let filters = HashMap::from([("label", vec![format!("{HELPER_LABEL}={}", engine.project)])]);
    let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
    for helper in engine.client.read_containers(Some(options)).await.map_err(engine_error)? {
        let id =
            helper.id.ok_or_else(|| ProjectError::of_request("Docker listed a container without an ID"))?;
        engine.change(&id, ContainerChange::Remove { with_volumes: true }).await?;
    }
    Ok(())
}
