//! Checks whether Docker can create a network, before anything is stopped or disconnected for it.
//!
//! The check creates the network under a temporary name and removes it again. It fails only if the real network would
//! certainly fail too: a conflict with the network that it replaces, or with another check, does not count.

use bollard::Docker;
use bollard::models::{Network, NetworkCreateRequest};
use ipnet::IpNet;
use mesita_api::task_labels::NetworkSettings;

use super::engine_networks::{BRIDGE_NAME, remove};
use super::labels;
use super::network_errors::{CreationError, NetworkError};
use super::subnets::{PROBE_PREFIX, overlap, probe_name, subnets_of};
use crate::engine::{EngineError, Refusal};

/// The driver options that name an interface of the host. A trial with one could disturb the host's own network.
const HOST_INTERFACE_OPTIONS: [&str; 2] = [BRIDGE_NAME, "parent"];

/// Tries to create the network that `request` describes.
///
/// # Errors
/// Docker rejects the settings, has no address range left, or does not respond.
pub(super) async fn check(
    client: &Docker,
    mut request: NetworkCreateRequest,
    settings: &NetworkSettings,
) -> Result<(), NetworkError> {
    if HOST_INTERFACE_OPTIONS.iter().any(|option| settings.options.contains_key(*option)) {
        return Ok(());
    }
    let name = std::mem::replace(&mut request.name, probe_name());
    let subnets = subnets_of(request.ipam.as_ref());
    request.options.get_or_insert_default().remove(BRIDGE_NAME);
    let probe_client = client.clone();
    // A separate task removes the network even if the caller is cancelled.
    let probing = tokio::spawn(async move {
        let id = probe_client.create_network(request).await.map_err(EngineError::from)?.id;
        Ok::<_, EngineError>(remove(&probe_client, &id).await)
    });
    let problem = match probing.await? {
        Ok(removal) => return Ok(removal?),
        Err(problem) => problem,
    };
    let networks = client.list_networks(None).await.map_err(EngineError::from)?;
    let cause = match diagnose(&name, &subnets, problem.refusal(), &networks) {
        Diagnosis::Undecided => return Ok(()),
        Diagnosis::NoSubnetLeft => CreationError::NoSubnetLeft,
        Diagnosis::Overlap(names) => {
            CreationError::OverlapWithNetworks { subnet: settings.subnet.clone().unwrap_or_default(), names }
        }
        Diagnosis::Refused => CreationError::Refused { problem: problem.into() },
    };
    Err(NetworkError::Creation { name, cause: Box::new(cause) })
}

/// What Docker's refusal of the temporary network means for the real one.
#[derive(Debug, PartialEq, Eq)]
enum Diagnosis {
    /// The obstacle may be gone when the real network is created.
    Undecided,
    NoSubnetLeft,
    /// Its subnet overlaps with these networks.
    Overlap(Vec<String>),
    Refused,
}

fn diagnose(name: &str, subnets: &[IpNet], refusal: Option<Refusal>, networks: &[Network]) -> Diagnosis {
    let gives_way = |network: &&Network| {
        let defined_name = network.labels.as_ref().and_then(|labels| labels.get(labels::NETWORK));
        let is_probe = network.name.as_ref().is_some_and(|own| own.starts_with(PROBE_PREFIX));
        is_probe || defined_name.or(network.name.as_ref()).is_some_and(|own| own == name)
    };
    let (leaving, staying): (Vec<&Network>, Vec<&Network>) = networks.iter().partition(gives_way);
    let has_overlap = |network: &&Network| overlap(subnets, &subnets_of(network.ipam.as_ref()));
    let in_the_way =
        Vec::from_iter(staying.into_iter().filter(has_overlap).filter_map(|one| one.name.clone()));
    match refusal {
        Some(Refusal::SubnetOverlap) if !in_the_way.is_empty() => Diagnosis::Overlap(in_the_way),
        Some(Refusal::NoSubnetLeft) if leaving.is_empty() => Diagnosis::NoSubnetLeft,
        Some(Refusal::NoSubnetLeft | Refusal::SubnetOverlap | Refusal::AlreadyExists) => Diagnosis::Undecided,
        _ if leaving.iter().any(has_overlap) => Diagnosis::Undecided,
        _ => Diagnosis::Refused,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn network(name: &str, subnet: &str) -> Network {
        serde_json::from_value(json!({ "Name": name, "IPAM": { "Config": [{ "Subnet": subnet }] } }))
            .expect("a network")
    }

    fn diagnosis(refusal: Option<Refusal>, networks: &[Network]) -> Diagnosis {
        diagnose("shop", &["10.1.0.0/16".parse().expect("a subnet")], refusal, networks)
    }

    #[test]
    fn only_an_overlap_with_a_network_that_stays_counts() {
        let mut networks = vec![
            network("shop", "10.1.0.0/24"),
            network(&probe_name(), "10.1.1.0/24"),
            network("unrelated", "10.2.0.0/24"),
        ];
        assert_eq!(diagnosis(Some(Refusal::SubnetOverlap), &networks), Diagnosis::Undecided);
        assert_eq!(diagnosis(None, &networks), Diagnosis::Undecided, "engines word this error differently");
        networks.push(network("vpn", "10.1.2.0/24"));
        let overlap = Diagnosis::Overlap(vec!["vpn".to_owned()]);
        assert_eq!(diagnosis(Some(Refusal::SubnetOverlap), &networks), overlap);
    }

    #[test]
    fn a_replaced_network_frees_its_address_range_but_excuses_no_other_error() {
        let replaced = [network("shop", "10.9.0.0/24")];
        assert_eq!(diagnosis(Some(Refusal::NoSubnetLeft), &[]), Diagnosis::NoSubnetLeft);
        assert_eq!(diagnosis(Some(Refusal::NoSubnetLeft), &replaced), Diagnosis::Undecided);
        assert_eq!(diagnosis(None, &replaced), Diagnosis::Refused);
    }
}
