//! Why the master refuses an operation on reservations or volumes.

use mesita_api::resources::{ConversionError, NotContained};
use mesita_base::id::Role;

/// A scheduler gets the text in the status OPERATION_ERROR, and an operator in the response.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum OperationError {
    #[error("the framework or the agent is gone")]
    Gone,
    #[error("The agent runs an earlier version, which has neither reservations nor volumes; upgrade it")]
    OldAgent,
    #[error("The operation has {bytes} bytes, more than {limit}; use several operations")]
    TooLarge { bytes: usize, limit: usize },
    #[error("'allocation_info' is only for frameworks; leave it out")]
    AllocationByOperator,
    #[error(
        "The agent would have {count} separate resources, more than {limit}; \
         use fewer volumes and fewer different reservations"
    )]
    TooManyResources { count: usize, limit: usize },
    #[error("The operation needs {missing}, but the offers have only {available}")]
    NotOffered { missing: String, available: String },
    #[error(transparent)]
    Conversion(#[from] ConversionError),
    #[error(transparent)]
    NotAllocated(#[from] NotContained),
    #[error("{limit} operations on the agent await an acknowledgement; acknowledge them first")]
    TooManyUnacknowledged { limit: usize },
    #[error(
        "{limit} operations of the framework on the agent await an acknowledgement; acknowledge them first"
    )]
    TooManyUnacknowledgedOfFramework { limit: usize },
    #[error("Operations of {bytes} bytes on the agent await an acknowledgement; acknowledge them first")]
    TooManyUnacknowledgedBytes { bytes: usize },
    #[error("RESERVE names several roles; use an operation for each role")]
    SeveralRoles,
    #[error("Only operators can use 'reserve.source'")]
    SourceByFramework,
    #[error("RESERVE names the role {other}, but the offers are for {offered_to}")]
    ForeignRole { other: Role, offered_to: Role },
    #[error("A refined reservation needs the capability RESERVATION_REFINEMENT")]
    NoRefinementCapability,
    #[error("Each new reservation must name the principal {principal:?} of the caller")]
    WrongReservationPrincipal { principal: String },
    #[error(
        "The role {role} has a persistent volume with the ID {id:?} on this agent already; choose another ID"
    )]
    DuplicateVolume { role: Role, id: String },
    #[error("A shared volume needs the capability SHARED_RESOURCES")]
    NoSharingCapability,
    #[error("'disk.persistence.principal' of each volume must be the principal {principal:?} of the caller")]
    WrongVolumePrincipal { principal: String },
    #[error("The persistent volume {id:?} of the role {role} is in use; end its tasks first")]
    VolumeInUse { role: Role, id: String },
    #[error("The agent does not have the persistent volumes {missing}")]
    MissingVolumes { missing: String },
}
