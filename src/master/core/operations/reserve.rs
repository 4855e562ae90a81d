//! RESERVE: reserves resources for a role.

use std::collections::BTreeSet;

use mesita_api::resources::Conversion;
use mesita_api::v1::offer::Operation;

use super::convert::Requester;
use super::operation_error::OperationError;

pub(super) fn check(
    requester: &Requester<'_>,
    operation: &Operation,
    conversion: &Conversion,
) -> Result<(), OperationError> {
    let reserved = &conversion.yielded;
    let last = reserved.last_reservations();
    let roles: BTreeSet<_> = last.iter().map(|(role, _)| role).collect();
    if roles.len() > 1 {
        return Err(OperationError::SeveralRoles);
    }
    if let Some((framework, offered_to)) = requester.framework {
        if operation.reserve.as_ref().is_some_and(|reserve| !reserve.source.is_empty()) {
            return Err(OperationError::SourceByFramework);
        }
        if let Some(other) = roles.into_iter().find(|role| *role != offered_to) {
            return Err(OperationError::ForeignRole { other: other.clone(), offered_to: offered_to.clone() });
        }
        if reserved.has_refinement() && !framework.capabilities.reservation_refinement {
            return Err(OperationError::NoRefinementCapability);
        }
    }
    if !reserved.can_be_reserved_by(requester.principal) {
        let principal = requester.principal.unwrap_or_default();
        return Err(OperationError::WrongReservationPrincipal { principal: principal.to_owned() });
    }
    Ok(())
}
