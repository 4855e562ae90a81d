//! Encodes and decodes the service framework's state for snapshots.

use std::sync::Arc;

use mesita_api::service as wire;
use mesita_base::time::Timestamp;
use prost::Message as _;

use super::capacity::CapacityHolds;
use super::extensions::StateExtension;
use super::groups::GroupRecords;
use super::images::Images;
use super::jobs::Jobs;
use super::operations::Operations;
use super::owners::Owners;
use super::projects::Projects;
use super::replicated::{Action, AppEntry, Deployment, State};
use super::reservations::Reservations;
use super::secrets::Secrets;
use crate::DecodeError;

impl State {
    /// Protobuf bytes of the whole state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let apps = self.apps.values().map(|entry| entry.to_wire());
        let deployments = self.deployments.values().map(|deployment| wire::Deployment {
            id: deployment.id.clone(),
            version_ns: deployment.version.nanos(),
            steps: steps_to_wire(&deployment.steps),
            current_step: u32::try_from(deployment.current).unwrap_or(u32::MAX),
            affected: Vec::new(),
            removed: deployment.removed.iter().map(|entry| entry.to_wire()).collect(),
            replaced_groups: deployment.replaced_groups.clone(),
        });
        let (secrets, secret_key_id) = self.secrets.to_wire();
        let (groups, past_changes) = self.groups.to_wire();
        let state = wire::State {
            framework_id: self.framework_id.clone(),
            apps: apps.collect(),
            deployments: deployments.collect(),
            instances: self.instances.values().map(|instance| (**instance).clone()).collect(),
            volumes: self.volumes.values().cloned().collect(),
            secrets,
            secret_key_id,
            images: self.images.to_wire(),
            groups,
            past_changes,
            reservations: self.reservations.to_wire(),
            projects: self.projects.to_wire(),
            jobs: self.jobs.to_wire(),
            operations: self.operations.to_wire(),
            owners: self.owners.since(&Owners::default()),
        };
        let capacity_holds = self.capacity.iter().map(|hold| (**hold).clone()).collect();
        let mut bytes = state.encode_to_vec();
        bytes.extend(StateExtension { capacity_holds, previews: self.previews.to_json() }.encode_to_vec());
        bytes
    }

    /// Reads what [`State::encode`] wrote.
    ///
    /// # Errors
    /// This version cannot read the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let state = wire::State::decode(bytes)?;
        let mut capacity = CapacityHolds::default();
        let extension = StateExtension::decode(bytes)?;
        capacity.apply(extension.capacity_holds);
        let apps = state.apps.into_iter().map(AppEntry::from_wire);
        let apps = apps.map(|entry| (entry.current.id.clone(), Arc::new(entry)));
        let deployments = state.deployments.into_iter().map(|deployment| {
            let id = deployment.id.clone();
            let deployment = Deployment {
                id: deployment.id,
                version: Timestamp::from_nanos(deployment.version_ns),
                steps: steps_from_wire(deployment.steps),
                current: usize::try_from(deployment.current_step).unwrap_or(usize::MAX),
                removed: deployment.removed.into_iter().map(AppEntry::from_wire).map(Arc::new).collect(),
                replaced_groups: deployment.replaced_groups,
            };
            (id, Arc::new(deployment))
        });
        let instances =
            state.instances.into_iter().map(|instance| (instance.instance_id.clone(), Arc::new(instance)));
        let volumes = state.volumes.into_iter().map(|location| (location.name.clone(), location));
        Ok(Self {
            groups: Arc::new(GroupRecords::from_wire(state.groups, state.past_changes)),
            volumes: volumes.collect(),
            secrets: Arc::new(Secrets::from_wire(state.secrets, state.secret_key_id)),
            images: Arc::new(Images::from_wire(state.images)),
            reservations: Arc::new(Reservations::from_wire(state.reservations)),
            projects: Projects::from_wire(state.projects),
            jobs: Jobs::from_wire(state.jobs),
            operations: Operations::from_wire(state.operations),
            owners: Owners::default().with(state.owners),
            capacity,
            previews: crate::Previews::from_json(&extension.previews).map_err(DecodeError::of_previews)?,
            framework_id: state.framework_id,
            apps: apps.collect(),
            deployments: deployments.collect(),
            instances: instances.collect(),
        })
    }
}

pub(super) fn steps_to_wire(steps: &[Vec<Action>]) -> Vec<wire::Step> {
    steps.iter().map(|actions| wire::Step { actions: actions.clone() }).collect()
}

pub(super) fn steps_from_wire(steps: Vec<wire::Step>) -> Vec<Vec<Action>> {
    steps.into_iter().map(|step| step.actions).collect()
}
