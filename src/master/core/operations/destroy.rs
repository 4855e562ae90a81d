//! DESTROY: destroys persistent volumes and their data.

use mesita_api::resources::{Conversion, PersistentVolume, Resources};
use mesita_base::id::OfferId;

use super::convert::Requester;
use super::operation_error::OperationError;
use crate::core::agents::Agent;
use crate::core::offers::Offer;
use crate::core::state::Master;

pub(super) fn check(requester: &Requester<'_>, conversion: &Conversion) -> Result<(), OperationError> {
    let used = requester.master.volumes_in_use(requester.agent);
    if let Some(volume) = conversion.consumed.persistent_volumes().iter().find(|one| has_one(&used, one)) {
        let (role, id) = volume.key();
        return Err(OperationError::VolumeInUse { role: role.clone(), id: id.to_owned() });
    }
    if !requester.agent.total.contains(&conversion.consumed.unallocated()) {
        let missing = conversion.consumed.describe();
        return Err(OperationError::MissingVolumes { missing });
    }
    Ok(())
}

fn has_one(volumes: &[PersistentVolume], wanted: &PersistentVolume) -> bool {
    volumes.iter().any(|volume| volume.key() == wanted.key())
}

impl Master {
    /// The persistent volumes that tasks and executors use on an agent.
    fn volumes_in_use(&self, agent: &Agent) -> Vec<PersistentVolume> {
        let tasks = agent
            .tasks
            .iter()
            .filter_map(|(framework_id, task_id)| self.frameworks.get(framework_id)?.tasks.get(task_id));
        let tasks = tasks.filter(|task| task.charged).map(|task| &task.resources);
        let duplicates = agent.duplicates.values().map(|duplicate| &duplicate.charged);
        let executors = agent.executors.iter().map(|(_, executor)| &executor.resources);
        tasks.chain(duplicates).chain(executors).flat_map(Resources::persistent_volumes).collect()
    }

    /// The offers that contain one of these volumes.
    pub(super) fn offers_with_volumes(&self, agent: &Agent, volumes: &Resources) -> Vec<OfferId> {
        let volumes = volumes.persistent_volumes();
        let has_volume = |offer: &Offer| {
            offer.resources.persistent_volumes().iter().any(|volume| has_one(&volumes, volume))
        };
        let offers = agent.offers.iter();
        offers.filter(|offer_id| self.offers.get(offer_id).is_some_and(has_volume)).cloned().collect()
    }
}
