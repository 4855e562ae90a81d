//! Replaces a container that outlives its task with a new one.
//!
//! The old container is only renamed at first, so that it is kept if Docker rejects the new one. It is then removed; a
//! container from Docker Compose is stopped first. An old container whose task is still running is removed when that
//! task finishes (`kept_runs`).

use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerInspectResponse, ImageInspect};
use bollard::query_parameters::{RemoveContainerOptionsBuilder, RenameContainerOptionsBuilder};
use futures_util::future::try_join_all;
use mesita_agent::core::container::LaunchFailure;
use mesita_api::kept_container::compose_labels;

use super::container_plan::ContainerPlan;
use super::containers::{TaskContext, is_running};
use super::inherited_volumes::{InheritedVolumes, VolumeRecord};
use super::kept_start::KeptStart;
use super::ownership::{ContainerOwner, ProjectContainer, Role};
use super::placeholders::OwnershipError;
use super::run_error::RunError;
use super::start::{self, refused};
use super::start_permit::StartPermit;
use super::{binds, engine_networks, kept_plan, labels, release_images};
use crate::engine::{EngineError, ReadContainers as _, Refusal, find_image, if_present};

/// Attempts to create a container whose name is taken. The engine reserves a name before it knows the container, and frees
/// it after it has forgotten the container.
const MAX_NAME_ATTEMPTS: u32 = 40;
/// Pause between two such attempts.
const NAME_INTERVAL: Duration = Duration::from_millis(50);
/// How long the engine may take to stop a container, whose own timeout applies.
const STOP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// Length of the short form of a container's id.
const SHORT_ID: usize = 12;

/// The name of a container while it is replaced. Docker Compose uses the same form.
fn name_aside(name: &str, id: &str) -> String {
    format!("{}_{name}", id.get(..SHORT_ID).unwrap_or(id))
}

/// Whether a container has given its name to a successor.
pub(super) fn is_set_aside(name: &str, id: &str) -> bool {
    name.trim_start_matches('/').starts_with(&name_aside("", id))
}

/// What a new container does about another one that has its name.
enum NameConflict {
    /// The name is free now, or soon.
    Retry,
    /// It takes a name with a suffix.
    Evade,
    Fail,
}

impl KeptStart<'_> {
    /// Creates the container, and removes those that it replaces.
    pub(super) async fn replace(
        &self,
        mut plan: ContainerPlan,
        permit: &mut StartPermit<'_>,
    ) -> Result<ContainerInspectResponse, LaunchFailure> {
        let (client, name) = (self.task.client, kept_plan::name(self.service, self.kept));
        let image = Box::pin(self.choose_image(&mut plan)).await?;
        plan.body
            .labels
            .get_or_insert_default()
            .extend(image.id.map(|id| (compose_labels::IMAGE.to_owned(), id)));
        let declared = image.config.and_then(|config| config.volumes).unwrap_or_default();
        self.give_earlier_volumes(&mut plan, &declared).map_err(LaunchFailure::prepare)?;
        let replaced: Vec<&ProjectContainer> =
            self.others.iter().filter(|other| self.replaces(other)).collect();
        let holder = replaced.iter().find(|other| other.name == name);
        if let Some(holder) = holder {
            rename(client, &holder.id, &name_aside(&name, &holder.id)).await.map_err(refused)?;
        }
        let created = match Box::pin(self.create(name.clone(), plan)).await {
            Ok(created) => created,
            Err(problem) => {
                if let Some(holder) = holder
                    && let Err(problem) = rename(client, &holder.id, &name).await
                {
                    tracing::warn!(%problem, container = %name, "cannot restore a container's original name");
                }
                return Err(refused(problem));
            }
        };
        let removals = try_join_all(replaced.iter().map(|other| self.remove_replaced(other)));
        let removed = if replaced.iter().any(|other| other.is_running) {
            permit.wait_for(removals).await
        } else {
            Ok(removals.await)
        };
        if let Err(failure) = removed.and_then(|removed| removed.map_err(LaunchFailure::prepare)) {
            // The next task must not start this container beside its predecessor.
            self.task.shared.end(created.id.as_deref().unwrap_or_default()).await;
            return Err(failure);
        }
        Ok(created)
    }

    /// Gives the plan the unnamed volumes of the predecessor, even if that was removed, and records them for the successor.
    /// `declared` are the paths of the volumes that the image declares.
    fn give_earlier_volumes(&self, plan: &mut ContainerPlan, declared: &[String]) -> std::io::Result<()> {
        if self.kept.one_off.is_some() {
            return Ok(());
        }
        let records = InheritedVolumes::new(
            &self.task.shared.config.owner.directory,
            self.task.spec.framework_id.as_str(),
            &self.service.own.project,
        );
        let service = self.service.own.service.clone();
        let number = self.service.number;
        let generation = self.kept.volumes_generation;
        let earlier = match self.predecessor_with_volumes() {
            Some(predecessor) => predecessor.volumes.clone(),
            None => records.find(&service, number, generation)?,
        };
        kept_plan::inherit_volumes(&mut plan.host, &earlier, declared);
        let mounts = plan.host.mounts.iter().flatten();
        let volumes =
            mounts.filter_map(|mount| Some((mount.target.clone()?, mount.source.clone()?))).collect();
        records.store(VolumeRecord { service, number, generation, volumes })
    }

    /// The image of the new container: that of the earlier release for a rollback, and otherwise the one with the name.
    async fn choose_image(&self, plan: &mut ContainerPlan) -> Result<ImageInspect, LaunchFailure> {
        let TaskContext { shared, client, spec } = self.task;
        let name = plan.body.image.clone().unwrap_or_default();
        let mut image = find_image(client, &name).await?.unwrap_or_default();
        if let Some(restored) = &self.kept.restored_image {
            match release_images::find_restored(client, &self.service.own.project, restored).await? {
                Some(earlier) if earlier.id == image.id => return Ok(image),
                Some(earlier) => {
                    plan.body.image.clone_from(&earlier.id);
                    image = earlier;
                }
                // This engine has pulled its own image under the name, with another id than the client's.
                None if shared.name_stands_in(restored) => return Ok(image),
                None => return Err(LaunchFailure::Image(release_images::gone(&name, restored))),
            }
        }
        if let Some(id) = &image.id {
            shared.keep_image_of(client, spec, &name, id).await;
        }
        Ok(image)
    }

    fn is_own(&self, other: &ProjectContainer) -> bool {
        other.is_of_framework(self.task.spec.framework_id.as_str())
    }

    /// Whether another container goes when this one is created.
    fn replaces(&self, other: &ProjectContainer) -> bool {
        if self.kept.one_off.is_some() || other.is_one_off || other.service != self.service.own.service {
            return false;
        }
        if other.role == Role::Placeholder {
            return self.is_own(other);
        }
        let is_taken_over = other.is_taken_over(self.kept.takes_over_before);
        let is_surplus = other.number().zip(self.service.count).is_some_and(|(number, count)| number > count);
        // A cluster that ends with its command leaves the stopped containers of others alone, unless they share data.
        let is_left = other.role == Role::Stopped && !self.task.shared.config.owner.is_temporary;
        self.is_in_place(other) && (self.is_own(other) || is_taken_over || is_left)
            || is_taken_over && is_surplus && self.service.number == 1
    }

    /// The container whose unnamed volumes the new one gets.
    fn predecessor_with_volumes(&self) -> Option<&ProjectContainer> {
        let earlier = self.others.iter().filter(|other| self.is_in_place(other) && self.replaces(other));
        let newest = earlier.max_by_key(|other| (!is_set_aside(&other.name, &other.id), other.created))?;
        let keeps_volumes =
            match newest.labels.get(labels::VOLUMES_GENERATION).filter(|_| self.is_own(newest)) {
                Some(generation) => *generation == self.kept.volumes_generation.to_string(),
                None => !self.kept.renews_volumes,
            };
        keeps_volumes.then_some(newest)
    }

    /// Creates the container with all its networks, unless another owner has just created one for the same data.
    async fn create(
        &self,
        mut name: String,
        plan: ContainerPlan,
    ) -> Result<ContainerInspectResponse, RunError> {
        let Self { task: TaskContext { shared, client, spec }, service, .. } = *self;
        let mut attempts = 0;
        let more_networks = loop {
            attempts += 1;
            let problem = match start::create(shared, client, &name, plan.clone()).await {
                Ok(networks) => break networks,
                Err(problem)
                    if problem.refusal() == Some(Refusal::NameTaken) && attempts < MAX_NAME_ATTEMPTS =>
                {
                    problem
                }
                Err(problem) => return Err(problem),
            };
            match self.resolve_conflict(&name).await? {
                NameConflict::Retry => tokio::time::sleep(NAME_INTERVAL).await,
                NameConflict::Evade => {
                    name = format!("{name}-{}", &engine_networks::digest(spec.framework_id.as_str())[..8])
                }
                NameConflict::Fail => {
                    // If the holder is another owner of the service, this names it and the remedy.
                    self.task.containers_beside(service, &binds::data_of(&plan.host)).await?;
                    return Err(problem);
                }
            }
        };
        let completing = async {
            start::connect(client, &name, more_networks).await?;
            let data = binds::data_of(&plan.host);
            if data.iter().any(|data| data.is_written) {
                // Of two owners that race, at least one sees the container of the other.
                self.task.containers_beside(service, &data).await?;
            }
            client.read_container(&name).await.map_err(RunError::from)
        };
        let completed = Box::pin(completing).await;
        if completed.is_err() {
            shared.end(&name).await;
        }
        completed
    }

    async fn resolve_conflict(&self, name: &str) -> Result<NameConflict, EngineError> {
        let Some(holder) = if_present(self.task.client.read_container(name).await)? else {
            return Ok(NameConflict::Retry);
        };
        let id = holder.id.as_deref().unwrap_or_default();
        let label = |name: &str| holder.config.as_ref()?.labels.as_ref()?.get(name).map(String::as_str);
        let is_own = label(labels::FRAMEWORK) == Some(self.task.spec.framework_id.as_str());
        let is_of_project = label(compose_labels::PROJECT) == Some(self.service.own.project.as_str());
        let is_stopped = !is_running(&holder) && !self.task.shared.is_held(id);
        // The name has moved to this service from one that is gone. Two services with one name remain an error.
        let is_of_instance = label(labels::ONE_OFF).is_none() && self.kept.one_off.is_none();
        if is_own && (label(labels::PLACEHOLDER).is_some() || is_of_project && is_stopped && is_of_instance) {
            remove(self.task.client, id, false).await?;
            return Ok(NameConflict::Retry);
        }
        // Tests start one project many times at once, each in a temporary cluster.
        let is_apart = label(labels::TEMPORARY) == Some("") || is_of_project && is_stopped;
        let evades = self.task.shared.config.owner.is_temporary && !is_own && is_apart;
        Ok(if evades { NameConflict::Evade } else { NameConflict::Fail })
    }

    async fn remove_replaced(&self, other: &ProjectContainer) -> Result<(), OwnershipError> {
        let client = self.task.client;
        let failed = |error| OwnershipError::Replace { name: other.name.clone(), error };
        if other.is_taken_over(self.kept.takes_over_before) {
            return stop_and_remove(client, &other.id).await.map_err(failed);
        }
        let is_of_other_agent = matches!(&other.owner, ContainerOwner::Mesita { agent, .. } if agent != self.task.spec.agent_id.as_str());
        if self.task.shared.is_held(&other.id) || self.is_own(other) && is_of_other_agent && other.is_running
        {
            // Its task goes on. The new name tells its agent to remove it afterwards.
            let is_renamed = other.name == kept_plan::name(self.service, self.kept)
                || is_set_aside(&other.name, &other.id);
            if !is_renamed {
                rename(client, &other.id, &name_aside(&other.name, &other.id)).await.map_err(failed)?;
            }
            return Ok(());
        }
        // Without force, the engine refuses if another owner has started the container in the meantime.
        match remove(client, &other.id, self.is_own(other)).await {
            // Its dependents are replaced only after this start. The next replacement or `down` removes it.
            Err(error) if error.refusal() == Some(Refusal::HasDependents) && !other.is_running => Ok(()),
            removed => removed.map_err(failed),
        }
    }
}

/// Renames a container. One that is gone is no error.
pub(super) async fn rename(client: &Docker, id: &str, name: &str) -> Result<(), EngineError> {
    if_present(client.rename_container(id, RenameContainerOptionsBuilder::new().name(name).build()).await)?;
    Ok(())
}

/// Stops a container with its own signal and timeout. One that is gone is no error.
pub(super) async fn stop(client: &Docker, id: &str) -> Result<(), EngineError> {
    if_present(client.clone().with_timeout(STOP_TIMEOUT).stop_container(id, None).await)?;
    Ok(())
}

/// Does the same, and then removes the container without its volumes.
pub(super) async fn stop_and_remove(client: &Docker, id: &str) -> Result<(), EngineError> {
    stop(client, id).await?;
    remove(client, id, true).await
}

/// Removes a container without its volumes, and returns when it is gone.
pub(super) async fn remove(client: &Docker, id: &str, is_forced: bool) -> Result<(), EngineError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let options = RemoveContainerOptionsBuilder::new().force(is_forced).build();
        match if_present(client.remove_container(id, Some(options)).await) {
            Err(error) if error.refusal() == Some(Refusal::InProgress) && attempts < MAX_NAME_ATTEMPTS => {
                tokio::time::sleep(NAME_INTERVAL).await;
            }
            removed => return removed.map(drop),
        }
    }
}
