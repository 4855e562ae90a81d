//! Explains why Docker failed to create a network.

use bollard::models::Network;
use mesita_api::task_labels::NetworkSettings;
use tokio::task::JoinError;

use super::subnets::{self, subnets_of};
use crate::engine::{EngineError, Refusal};

/// What the status of a task says if the engine cannot create another network. Mesos has no reason code for that.
pub const NO_SUBNET_LEFT: &str = "the Docker engine has no address range left";

/// Why a container does not get a network.
#[derive(Debug, thiserror::Error)]
pub(super) enum NetworkError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Settings(#[from] serde_json::Error),
    #[error(transparent)]
    Aborted(#[from] JoinError),
    #[error("Failed to create the network {name:?}: {cause}")]
    Creation { name: String, cause: Box<CreationError> },
    #[error(
        "its subnet contains {node}, the address of a node, which this host could then no longer reach. Choose a \
         different subnet, or set default-address-pools in /etc/docker/daemon.json"
    )]
    HidesNode { node: std::net::IpAddr },
    #[error("a network with the name {name} already exists")]
    Duplicate { name: String },
    #[error(
        "cannot assign an address to {name}: x-mesita.primary requires a bridge network, with Docker \
         running as root on this Linux host; on a server, mesita must also run as root"
    )]
    NoRoleAddress { name: String },
}

/// Why a network was not created, with the remedy if there is one.
#[derive(Debug, thiserror::Error)]
pub(super) enum CreationError {
    #[error(
        "{NO_SUBNET_LEFT}. Remove unused networks (docker network prune), or add address ranges to default-address-pools in /etc/docker/daemon.json. Docker also skips the ranges that a VPN routes"
    )]
    NoSubnetLeft,
    #[error("{problem}, and the other networks cannot be listed: {error}")]
    OverlapWithUnknown { problem: NetworkError, error: EngineError },
    #[error("{problem}. Choose a subnet other than {subnet}")]
    OverlapWithRoute { problem: NetworkError, subnet: String },
    #[error("its subnet {subnet} overlaps with the subnet of {}. Choose a different subnet", .names.join(", "))]
    OverlapWithNetworks { subnet: String, names: Vec<String> },
    #[error("{problem}")]
    Refused { problem: NetworkError },
}

impl NetworkError {
    fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Engine(error) => error.refusal(),
            Self::Duplicate { .. } => Some(Refusal::AlreadyExists),
            _ => None,
        }
    }

    pub(super) fn is_out_of_addresses(&self) -> bool {
        self.refusal() == Some(Refusal::NoSubnetLeft)
    }

    /// Whether the engine may have refused a network because another agent is creating it. Then the network is there soon.
    pub(super) fn may_be_created_by_another(&self) -> bool {
        matches!(self.refusal(), Some(Refusal::AlreadyExists | Refusal::SubnetOverlap))
    }
}

/// Explains why a network was not created.
pub(super) async fn describe(
    client: &bollard::Docker,
    name: &str,
    settings: &NetworkSettings,
    problem: NetworkError,
) -> NetworkError {
    let cause = find_cause(client, settings, problem).await;
    NetworkError::Creation { name: name.to_owned(), cause: Box::new(cause) }
}

async fn find_cause(
    client: &bollard::Docker,
    settings: &NetworkSettings,
    problem: NetworkError,
) -> CreationError {
    if problem.is_out_of_addresses() {
        return CreationError::NoSubnetLeft;
    }
    let (Some(subnet), Some(Refusal::SubnetOverlap)) = (settings.subnet.clone(), problem.refusal()) else {
        return CreationError::Refused { problem };
    };
    let others = match client.list_networks(None).await {
        Ok(others) => others,
        Err(error) => return CreationError::OverlapWithUnknown { problem, error: error.into() },
    };
    let wanted = Vec::from_iter(subnet.parse());
    let has_overlap = |network: &&Network| subnets::overlap(&wanted, &subnets_of(network.ipam.as_ref()));
    let names: Vec<String> =
        others.iter().filter(has_overlap).filter_map(|network| network.name.clone()).collect();
    if names.is_empty() {
        // It overlaps with a route of the host.
        return CreationError::OverlapWithRoute { problem, subnet };
    }
    CreationError::OverlapWithNetworks { subnet, names }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(message: &str) -> NetworkError {
        let message = message.to_owned();
        EngineError::from(bollard::errors::Error::DockerResponseServerError { status_code: 500, message })
            .into()
    }

    #[test]
    fn errors_of_the_engine() {
        let out = "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network";
        assert!(refused(out).is_out_of_addresses());
        assert!(refused("all predefined address pools have been fully subnetted").is_out_of_addresses());
        let overlaps = "Pool overlaps with other one on this address space";
        assert!(!refused(overlaps).is_out_of_addresses() && refused(overlaps).may_be_created_by_another());
        assert!(NetworkError::Duplicate { name: "shop".to_owned() }.may_be_created_by_another());
    }
}
