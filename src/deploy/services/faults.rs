//! A client for the faults of a temporary cluster, through `/mesita/v1/faults`.

use mesita_api::faults::{ActiveFault, Fault, FaultSelection, PATH};
use mesita_client::http::{HttpClient, Reply};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::ClientError;
use crate::cluster::target::Target;
use crate::services::client::MarathonClient;

/// Injects faults into a cluster, and ends them.
#[derive(Clone, Debug)]
pub struct FaultClient {
    services: MarathonClient,
    client: HttpClient,
}

impl FaultClient {
    /// A client for this cluster.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn new(target: &Target) -> Result<Self, ClientError> {
        Ok(Self { services: MarathonClient::new(target)?, client: target.client()? })
    }

    /// Returns when the fault is in effect.
    ///
    /// # Errors
    /// The cluster refuses, or does not answer.
    pub async fn inject(&self, fault: &Fault) -> Result<ActiveFault, ClientError> {
        self.read(self.client.post(PATH, &json!(fault)).await?, "")
    }

    /// The faults that are in effect, the oldest first.
    ///
    /// # Errors
    /// The cluster has no such API, or does not answer.
    pub async fn list(&self) -> Result<Vec<ActiveFault>, ClientError> {
        self.read(self.client.get(PATH).await?, "/faults")
    }

    /// Ends faults, and returns them.
    ///
    /// # Errors
    /// There is no fault with the id, or the cluster does not answer.
    pub async fn heal(&self, selection: &FaultSelection) -> Result<Vec<ActiveFault>, ClientError> {
        let path = match selection {
            FaultSelection::One(id) => format!("{PATH}/{id}"),
            FaultSelection::Project(name) => format!("{PATH}?project={name}"),
            FaultSelection::All => PATH.to_owned(),
        };
        self.read(self.client.delete(&path).await?, "/faults")
    }

    /// Reads the part of an answer that a JSON pointer names.
    fn read<T: DeserializeOwned>(&self, reply: Reply, pointer: &str) -> Result<T, ClientError> {
        let part = self.services.check(reply)?.pointer(pointer).cloned().unwrap_or_default();
        serde_json::from_value(part)
            .map_err(|error| ClientError::new(format!("the answer of the cluster cannot be read: {error}")))
    }
}
