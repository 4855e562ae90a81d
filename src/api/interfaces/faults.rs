//! The interface behind [`crate::faults::PATH`].

use async_trait::async_trait;

use crate::ApiError;
use crate::faults::{ActiveFault, Fault, FaultSelection, NumberedAgent};

/// Injects faults, and ends them.
#[async_trait]
pub trait FaultApi: Send + Sync {
    /// `POST /`: returns when the fault is in effect. Until its end, it hides those of its kind on the same link.
    async fn inject(&self, fault: Fault) -> Result<ActiveFault, ApiError>;

    /// `GET /`: the faults that are in effect, the oldest first.
    async fn list(&self) -> Result<Vec<ActiveFault>, ApiError>;

    /// `DELETE /ID`, `DELETE /?project=NAME` and `DELETE /`: ends faults, and returns them.
    async fn heal(&self, selection: FaultSelection) -> Result<Vec<ActiveFault>, ApiError>;

    /// `GET /ID`: a fault with its packets, also one that has ended lately.
    async fn get(&self, id: u64) -> Result<ActiveFault, ApiError> {
        Err(ApiError::NotImplemented(format!("the fault {id} cannot be read alone")))
    }

    /// `POST /ID/heal-after-ms`: returns at once, and ends a fault after this many milliseconds.
    async fn heal_after(&self, id: u64, _ms: u64) -> Result<ActiveFault, ApiError> {
        Err(ApiError::NotImplemented(format!("the fault {id} cannot end by itself")))
    }

    /// `GET /agents`: the agents, in the order of their numbers.
    async fn agents(&self) -> Result<Vec<NumberedAgent>, ApiError>;
}
