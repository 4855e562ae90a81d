//! RESERVE: reserves resources for a role.

use std::collections::BTreeSet;

use mesita_api::resources::Conversion;
use mesita_api::v1::offer::Operation;

use super::convert::Requester;

pub(super) fn check(
    requester: &Requester<'_>,
    operation: &Operation,
    conversion: &Conversion,
) -> Result<(), String> {
    let reserved = &conversion.yielded;
    let last = reserved.last_reservations();
    let roles: BTreeSet<_> = last.iter().map(|(role, _)| role).collect();
    if roles.len() > 1 {
        return Err("RESERVE names several roles; use an operation for each role".to_owned());
    }
    if let Some((framework, offered_to)) = requester.framework {
        if operation.reserve.as_ref().is_some_and(|reserve| !reserve.source.is_empty()) {
            return Err("Only operators can use 'reserve.source'".to_owned());
        }
        if let Some(other) = roles.into_iter().find(|role| *role != offered_to) {
            return Err(format!("RESERVE names the role {other}, but the offers are for {offered_to}"));
        }
        if reserved.has_refinement() && !framework.capabilities.reservation_refinement {
            return Err("A refined reservation needs the capability RESERVATION_REFINEMENT".to_owned());
        }
    }
    if !reserved.can_be_reserved_by(requester.principal) {
        let principal = requester.principal.unwrap_or_default();
        return Err(format!("Each new reservation must name the principal {principal:?} of the caller"));
    }
    Ok(())
}
