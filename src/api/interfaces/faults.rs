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

    /// `GET /agents`: the agents, in the order of their numbers.
    async fn agents(&self) -> Result<Vec<NumberedAgent>, ApiError>;
}
