//! CREATE: creates persistent volumes on reserved disk space.

use mesita_api::resources::Conversion;

use super::convert::Requester;
use super::operation_error::OperationError;

pub(super) fn check(requester: &Requester<'_>, conversion: &Conversion) -> Result<(), OperationError> {
    let created = &conversion.yielded;
    let mut all = requester.agent.total.clone();
    all.add(&created.unallocated());
    if let Some(volume) = all.repeated_volume() {
        let (role, id) = volume.key();
        return Err(OperationError::DuplicateVolume { role: role.clone(), id: id.to_owned() });
    }
    let accepts_shared = requester.framework.is_none_or(|(framework, _)| framework.capabilities.shared);
    if !accepts_shared && !created.shared().is_empty() {
        return Err(OperationError::NoSharingCapability);
    }
    if !created.can_be_created_by(requester.principal) {
        let principal = requester.principal.unwrap_or_default();
        return Err(OperationError::WrongVolumePrincipal { principal: principal.to_owned() });
    }
    Ok(())
}
