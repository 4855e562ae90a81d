//! CREATE: creates persistent volumes on reserved disk space.

use mesita_api::resources::Conversion;

use super::convert::Requester;

pub(super) fn check(requester: &Requester<'_>, conversion: &Conversion) -> Result<(), String> {
    let created = &conversion.yielded;
    let mut all = requester.agent.total.clone();
    all.add(&created.unallocated());
    if let Some(volume) = all.repeated_volume() {
        let (role, id) = volume.key();
        return Err(format!(
            "The role {role} has a persistent volume with the ID {id:?} on this agent already; choose another ID"
        ));
    }
    let accepts_shared = requester.framework.is_none_or(|(framework, _)| framework.capabilities.shared);
    if !accepts_shared && !created.shared().is_empty() {
        return Err("A shared volume needs the capability SHARED_RESOURCES".to_owned());
    }
    if !created.can_be_created_by(requester.principal) {
        let principal = requester.principal.unwrap_or_default();
        return Err(format!(
            "'disk.persistence.principal' of each volume must be the principal {principal:?} of the caller"
        ));
    }
    Ok(())
}
