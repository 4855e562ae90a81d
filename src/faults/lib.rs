//! Faults of the network between the containers of two services of a compose project.

use mesita_api::ApiError;
use mesita_api::faults::LinkFault;
use mesita_docker::containerizer::DataOwner;

/// The settings of [`LinkFaults`].
#[derive(Clone, Debug)]
pub struct LinkFaultsConfig {
    /// The node to which the relay containers belong.
    pub owner: DataOwner,
    /// The test run that they belong to (`MESITA_RUN_ID`).
    pub run_id: Option<String>,
    /// The seed of the jitter.
    pub seed: u64,
}

/// The faults between services of one cluster. Clones share them.
#[derive(Clone, Debug)]
pub struct LinkFaults {}

impl LinkFaults {
    /// Does not connect to the engine.
    #[must_use]
    pub fn new(_config: LinkFaultsConfig) -> Self {
        Self {}
    }

    /// Returns when the fault is in effect.
    ///
    /// # Errors
    /// The link cannot have faults.
    pub async fn add(&self, _id: u64, _fault: LinkFault) -> Result<(), ApiError> {
        Err(ApiError::call_not_built("of link faults"))
    }

    /// Returns when traffic flows again.
    ///
    /// # Errors
    /// There is no such fault.
    pub async fn remove(&self, _id: u64) -> Result<(), ApiError> {
        Ok(())
    }

    /// Ends all faults, and waits until the relay containers are gone.
    pub async fn stop(&self) {}
}
