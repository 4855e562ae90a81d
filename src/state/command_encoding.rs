//! Encodes and decodes the service framework's commands for the replicated log.

use mesita_api::service as wire;
use mesita_base::time::Timestamp;
use prost::Message as _;

use super::extensions::CommandExtension;
use super::images::ImageChange;
use super::replicated::{Command, Plan};
use super::reservations::ReservationChange;
use super::secrets::SecretChange;
use super::state_encoding::{steps_from_wire, steps_to_wire};
use crate::DecodeError;

impl Command {
    /// Protobuf bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut extension = CommandExtension::default();
        let mut bytes = self.clone().into_wire(&mut extension).encode_to_vec();
        bytes.extend(extension.encode_to_vec());
        bytes
    }

    fn into_wire(self, extension: &mut CommandExtension) -> wire::Command {
        use wire::command::Command as Wire;

        let command = match self {
            Self::WithOwners(owners, command) => {
                return wire::Command { owners, ..command.into_wire(extension) };
            }
            Self::HoldCapacity(holds) => {
                extension.capacity_holds = holds;
                return wire::Command::default();
            }
            Self::Previews(change) => {
                extension.preview_change = serde_json::json!(change).to_string();
                return wire::Command::default();
            }
            Self::Put(plan) => Wire::PutPlan(plan_to_wire(*plan, extension)),
            Self::Step { deployment_id, step } => {
                Wire::DeploymentStep(wire::DeploymentStep { deployment_id, step })
            }
            Self::Finish { deployment_id } => {
                Wire::FinishDeployment(wire::FinishDeployment { deployment_id })
            }
            Self::RecordInstance(instance) => Wire::RecordIntent(wire::RecordIntent { instance: *instance }),
            Self::End { instance_id, task_id, end } => {
                Wire::EndInstance(wire::EndInstance { instance_id, task_id, end: *end })
            }
            Self::Forget { instance_id } => Wire::ForgetInstance(wire::ForgetInstance { instance_id }),
            Self::ForgetVolume { name } => Wire::ForgetVolume(wire::ForgetVolume { name }),
            Self::Failed { app_id, failure } => {
                Wire::RecordFailure(wire::RecordFailure { app_id, failure: *failure })
            }
            Self::EndRelease(end) => Wire::EndRelease(end),
            Self::Job(update) => Wire::UpdateJob(*update),
            Self::Operations(update) => Wire::UpdateOperations(*update),
            Self::Secrets(SecretChange::Put(secret)) => Wire::PutSecret(wire::PutSecret { secret }),
            Self::Secrets(SecretChange::Remove { name }) => Wire::RemoveSecret(wire::RemoveSecret { name }),
            Self::Secrets(SecretChange::SetKey { key_id }) => {
                Wire::SetSecretKey(wire::SetSecretKey { key_id })
            }
            Self::Images(ImageChange::Put(image)) => Wire::PutImage(wire::PutImage { image }),
            Self::Images(ImageChange::Remove { names }) => Wire::RemoveImages(wire::RemoveImages { names }),
            Self::Reservations(ReservationChange::Release { instance_ids }) => {
                Wire::ReleaseReservations(wire::ReleaseReservations { instance_ids })
            }
            Self::Reservations(ReservationChange::Abandon { instance_id }) => {
                Wire::AbandonReservation(wire::AbandonReservation { instance_id })
            }
            Self::Reservations(ReservationChange::Forget { instance_id }) => {
                Wire::ForgetReservation(wire::ForgetReservation { instance_id })
            }
            Self::Framework { id } => Wire::SetFrameworkId(wire::SetFrameworkId { framework_id: id }),
        };
        wire::Command { command: Some(command), owners: Vec::new() }
    }

    /// Reads what [`Command::encode`] wrote.
    ///
    /// # Errors
    /// This version cannot read the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        use wire::command::Command as Wire;

        let (message, extension) = (wire::Command::decode(bytes)?, CommandExtension::decode(bytes)?);
        if !extension.preview_change.is_empty() {
            return Ok(Self::Previews(
                serde_json::from_str(&extension.preview_change).map_err(DecodeError::of_previews)?,
            ));
        }
        if !extension.capacity_holds.is_empty() {
            return Ok(Self::HoldCapacity(extension.capacity_holds));
        }
        let command = match message.command.ok_or(DecodeError::LaterVersion)? {
            Wire::PutPlan(put) => Self::Put(Box::new(plan_from_wire(put, extension))),
            Wire::EndRelease(end) => Self::EndRelease(end),
            Wire::UpdateJob(update) => Self::Job(Box::new(update)),
            Wire::UpdateOperations(update) => Self::Operations(Box::new(update)),
            Wire::DeploymentStep(step) => Self::Step { deployment_id: step.deployment_id, step: step.step },
            Wire::FinishDeployment(finish) => Self::Finish { deployment_id: finish.deployment_id },
            Wire::RecordIntent(record) => Self::RecordInstance(Box::new(record.instance)),
            Wire::EndInstance(ended) => {
                Self::End { instance_id: ended.instance_id, task_id: ended.task_id, end: Box::new(ended.end) }
            }
            Wire::ForgetInstance(forget) => Self::Forget { instance_id: forget.instance_id },
            Wire::ForgetVolume(forget) => Self::ForgetVolume { name: forget.name },
            Wire::RecordFailure(record) => {
                Self::Failed { app_id: record.app_id, failure: Box::new(record.failure) }
            }
            Wire::PutSecret(put) => Self::Secrets(SecretChange::Put(put.secret)),
            Wire::RemoveSecret(remove) => Self::Secrets(SecretChange::Remove { name: remove.name }),
            Wire::SetSecretKey(set) => Self::Secrets(SecretChange::SetKey { key_id: set.key_id }),
            Wire::PutImage(put) => Self::Images(ImageChange::Put(put.image)),
            Wire::RemoveImages(remove) => Self::Images(ImageChange::Remove { names: remove.names }),
            Wire::ReleaseReservations(release) => {
                Self::Reservations(ReservationChange::Release { instance_ids: release.instance_ids })
            }
            Wire::AbandonReservation(abandon) => {
                Self::Reservations(ReservationChange::Abandon { instance_id: abandon.instance_id })
            }
            Wire::ForgetReservation(forget) => {
                Self::Reservations(ReservationChange::Forget { instance_id: forget.instance_id })
            }
            Wire::SetFrameworkId(set) => Self::Framework { id: set.framework_id },
        };
        Ok(if message.owners.is_empty() {
            command
        } else {
            Self::WithOwners(message.owners, Box::new(command))
        })
    }
}

fn plan_to_wire(mut plan: Plan, extension: &mut CommandExtension) -> wire::PutPlan {
    match &mut plan.release {
        Some(release) => release.kept_tasks = plan.kept_tasks,
        None => extension.kept_tasks = plan.kept_tasks,
    }
    wire::PutPlan {
        deployment_id: plan.deployment_id,
        version_ns: plan.version.nanos(),
        apps: plan.apps,
        removed: plan.removed,
        steps: steps_to_wire(&plan.steps),
        force: plan.force,
        create: plan.create,
        group_changes: plan.group_changes,
        release: plan.release,
    }
}

fn plan_from_wire(mut put: wire::PutPlan, extension: CommandExtension) -> Plan {
    Plan {
        kept_tasks: put
            .release
            .as_mut()
            .map_or(extension.kept_tasks, |new| std::mem::take(&mut new.kept_tasks)),
        deployment_id: put.deployment_id,
        version: Timestamp::from_nanos(put.version_ns),
        apps: put.apps,
        removed: put.removed,
        steps: steps_from_wire(put.steps),
        force: put.force,
        create: put.create,
        group_changes: put.group_changes,
        release: put.release,
    }
}
