//! Asks the engine for its containers, and follows their changes.

use std::collections::HashMap;
use std::future::ready;
use std::net::IpAddr;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State, EndpointSettings, EventMessage};
use bollard::query_parameters::{EventsOptionsBuilder, ListContainersOptionsBuilder};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use mesita_api::faults::LinkFault;
use mesita_docker::containerizer::service_of_container;
use mesita_docker::engine::{EngineError, is_absent};

use crate::core::plan::Container;
use crate::relay::{RELAY_LABEL, RelayError};

/// The events of containers and networks that can give an address to another container.
const ACTIONS: [&str; 6] = ["create", "start", "die", "destroy", "connect", "disconnect"];
/// Events that count as one change if they wait together.
const MAX_MERGED_EVENTS: usize = 1024;
/// Pause before the events are requested again from an engine that has stopped sending them.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// All containers, because one of another project can take the address of a stopped service in a shared network.
pub(super) async fn list(client: &Docker, faults: &[LinkFault]) -> Result<Vec<Container>, RelayError> {
    let options = ListContainersOptionsBuilder::new().all(true).build();
    let listed = client.list_containers(Some(options)).await.map_err(EngineError::from)?;
    let mut containers: Vec<_> = listed.into_iter().filter_map(read).collect();
    for container in containers.iter_mut().filter(|one| !one.is_running && one.has_fault(faults)) {
        add_early_addresses(client, container).await?;
    }
    Ok(containers)
}

/// The list has the addresses of a container only after its start, when its program may have connected already. Its
/// networks know them a little earlier.
async fn add_early_addresses(client: &Docker, container: &mut Container) -> Result<(), EngineError> {
    for (name, addresses) in &mut container.networks {
        let members = match client.inspect_network(name, None).await {
            Err(error) if is_absent(&error) => None,
            other => other?.containers,
        };
        if let Some(endpoint) = members.and_then(|mut members| members.remove(&container.id)) {
            *addresses = parse([endpoint.ipv4_address, endpoint.ipv6_address]);
        }
    }
    Ok(())
}

/// Has an item whenever [`list`] may have changed. It ends with the connection to the engine.
pub(super) fn changes(client: &Docker) -> BoxStream<'static, ()> {
    let filters = HashMap::from([("type", vec!["container", "network"]), ("event", ACTIONS.to_vec())]);
    let events = client.events(Some(EventsOptionsBuilder::new().filters(&filters).build()));
    // Otherwise a relay that fails to start would cause its own next attempt.
    let is_of_relay = |event: &EventMessage| {
        let labels = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref());
        labels.is_some_and(|labels| labels.contains_key(RELAY_LABEL))
    };
    let events = events.take_while(|event| ready(event.is_ok()));
    let changes = events.filter(move |event| ready(!event.as_ref().is_ok_and(is_of_relay)));
    let pause = stream::once(async { tokio::time::sleep(RECONNECT_DELAY).await });
    changes.map(drop).ready_chunks(MAX_MERGED_EVENTS).map(drop).chain(pause).boxed()
}

fn read(listed: ContainerSummary) -> Option<Container> {
    let is_running = matches!(listed.state, Some(State::RUNNING | State::PAUSED));
    let networks = listed.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    // The engine also lists the names by which links lead to a container, such as `/web/db`.
    let names = listed.names.iter().flatten().map(|name| name.trim_start_matches('/').to_owned());
    Some(Container {
        id: listed.id?,
        names: names.filter(|name| !name.contains('/')).collect(),
        service: listed.labels.as_ref().and_then(service_of_container),
        is_running,
        network_mode: listed.host_config.and_then(|host| host.network_mode).unwrap_or_default(),
        endpoints: networks.values().filter_map(|endpoint| endpoint.endpoint_id.clone()).collect(),
        networks: networks
            .into_iter()
            .map(|(name, endpoint)| (name, addresses(endpoint, is_running)))
            .collect(),
    })
}

fn addresses(endpoint: EndpointSettings, is_running: bool) -> Vec<IpAddr> {
    if is_running {
        return parse([endpoint.ip_address, endpoint.global_ipv6_address]);
    }
    let fixed = endpoint.ipam_config.unwrap_or_default();
    parse([fixed.ipv4_address, fixed.ipv6_address])
}

/// The engine writes a missing address as an empty text, and some addresses with the length of their prefix.
fn parse(texts: [Option<String>; 2]) -> Vec<IpAddr> {
    texts.into_iter().filter_map(|text| text?.split('/').next()?.parse().ok()).collect()
}
