//! Why the engine has not created a network.

use bollard::models::Network;
use mesita_api::task_labels::NetworkSettings;

use super::subnets::{self, subnets_of};
use crate::engine::explain;

pub(super) fn is_out_of_addresses(problem: &str) -> bool {
    problem.contains("address pool") && !problem.contains("overlaps")
}

/// Whether the engine may have refused a network because another agent is creating it. Then the network is there soon.
pub(super) fn may_be_created_by_another(problem: &str) -> bool {
    ["same bridge name", "already exists", "overlaps", "already used"]
        .iter()
        .any(|part| problem.contains(part))
}

/// Explains why a network was not created.
pub(super) async fn describe(
    client: &bollard::Docker,
    name: &str,
    settings: &NetworkSettings,
    problem: &str,
) -> String {
    let failed = format!("Failed to create the network {name:?}");
    if is_out_of_addresses(problem) {
        return format!(
            "{failed}: the Docker engine has no address range left. Remove unused networks (docker network prune), or add address ranges to default-address-pools in /etc/docker/daemon.json"
        );
    }
    let Some(subnet) = settings.subnet.as_ref().filter(|_| problem.contains("overlaps")) else {
        return format!("{failed}: {problem}");
    };
    let others = match client.list_networks(None).await {
        Ok(others) => others,
        Err(error) => return format!("{failed}: {problem}, and the others are unknown: {}", explain(&error)),
    };
    let wanted = Vec::from_iter(subnet.parse());
    let has_overlap = |network: &&Network| subnets::overlap(&wanted, &subnets_of(network.ipam.as_ref()));
    let names: Vec<String> =
        others.iter().filter(has_overlap).filter_map(|network| network.name.clone()).collect();
    if names.is_empty() {
        // It overlaps with a route of the host.
        return format!("{failed}: {problem}. Choose another subnet than {subnet}");
    }
    format!("{failed}: its subnet {subnet} overlaps with that of {}. Choose another one", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_engine() {
        let out = "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network";
        assert!(is_out_of_addresses(out));
        assert!(is_out_of_addresses("all predefined address pools have been fully subnetted"));
        let overlaps = "Pool overlaps with other one on this address space";
        assert!(!is_out_of_addresses(overlaps) && may_be_created_by_another(overlaps));
    }
}
