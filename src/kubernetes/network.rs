//! Converts a service's networking: its ports, and a Service for each of its names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;

use mesita_api::discovery::{VIP_PREFIX, Vip};
use mesita_api::docker::{NetworkEndpoint, Parameter};
use mesita_api::service_names::network_names;
use mesita_definitions::{AppSpec, HostPort, NetworkMode};
use serde_json::{Value, json};

use crate::draft::{Draft, label, push};
use crate::ports::port_number;
use crate::syntax::dns_name;

/// The most domains that the API server takes in `dnsConfig`.
const MAX_SEARCH_DOMAINS: usize = 32;
/// Their greatest total length, with a space between them.
const MAX_SEARCH_BYTES: usize = 2_048;

/// Marathon's variables for ports. They name the ports of the pod, because that is where `$HOST` is reached.
pub(crate) fn port_variables(spec: &AppSpec) -> BTreeMap<String, String> {
    let numbers: Vec<String> =
        (0..spec.ports.len()).map(|index| port_number(spec, index).to_string()).collect();
    let mut variables = BTreeMap::new();
    for (index, (port, number)) in spec.ports.iter().zip(&numbers).enumerate() {
        let name = port.name.as_ref().map(|name| name.to_uppercase());
        let names: Vec<String> = if spec.pod.is_some() {
            let name = name.unwrap_or_default().replace('-', "_");
            ["ENDPOINT", "EP_HOST", "EP_CONTAINER"].map(|prefix| format!("{prefix}_{name}")).into()
        } else {
            [format!("PORT{index}"), format!("PORT_{number}")]
                .into_iter()
                .chain(name.map(|name| format!("PORT_{name}")))
                .collect()
        };
        variables.extend(names.into_iter().map(|name| (name, number.clone())));
    }
    if let Some(first) = numbers.first().filter(|_| spec.pod.is_none()) {
        variables.extend([("PORT".to_owned(), first.clone()), ("PORTS".to_owned(), numbers.join(","))]);
    }
    variables
}

/// The numbers and protocols of the ports at these positions, and of those that only flags or the image name.
fn listening(draft: &Draft<'_>, positions: Range<usize>) -> BTreeSet<(u32, String)> {
    let spec = draft.spec;
    let mut ports = BTreeSet::new();
    for index in positions {
        let protocols = spec.ports[index].protocols.names().iter();
        ports.extend(protocols.map(|protocol| (port_number(spec, index), protocol.to_uppercase())));
    }
    let exposed = draft.input.exposed_ports.get(spec.id()).into_iter().flatten();
    ports.extend(exposed.map(|(number, protocol)| (u32::from(*number), protocol.to_uppercase())));
    if spec.pod.is_none() {
        ports.extend(published(spec).into_iter().map(|(_, target, protocol, _)| (target, protocol)));
    }
    ports
}

/// The ports that clients outside reach: their number there and in the pod, their protocol and their address.
fn published(spec: &AppSpec) -> Vec<(u32, u32, String, Option<IpAddr>)> {
    let mut ports = Vec::new();
    for (index, port) in spec.ports.iter().enumerate() {
        let HostPort::Fixed(host) = port.host else { continue };
        let protocols = port.protocols.names().iter();
        ports.extend(
            protocols.map(|protocol| (host, port_number(spec, index), protocol.to_uppercase(), port.address)),
        );
    }
    for parameter in spec.parameters() {
        if let Parameter::Publish(port) | Parameter::PublishInRange(port, _) = parameter {
            ports.push((port.host.into(), port.container.into(), port.protocol.to_uppercase(), port.address));
        }
    }
    ports
}

pub(crate) fn container_ports(draft: &Draft<'_>, positions: Range<usize>) -> Value {
    let mut ports = Value::Null;
    for (number, protocol) in listening(draft, positions) {
        push(&mut ports, json!({ "containerPort": number, "protocol": protocol }));
    }
    ports
}

/// Applies a flag about the network. Returns false for all others.
pub(crate) fn apply(draft: &mut Draft<'_>, parameter: &Parameter) -> bool {
    let pod = &mut draft.pod;
    match parameter {
        Parameter::Publish(_) | Parameter::PublishInRange(..) => {}
        Parameter::Network(NetworkEndpoint { name, aliases, .. }) => {
            let plain = NetworkEndpoint {
                name: name.clone(),
                aliases: aliases.clone(),
                ..NetworkEndpoint::default()
            };
            if *parameter != Parameter::Network(plain) {
                draft.omit(format!("addresses and options for network {name}"));
            }
            if !name.ends_with("_default") {
                draft.omit(format!("isolation of network {name}; use a NetworkPolicy"));
            }
        }
        Parameter::Hostname(name) if label(name) == *name => pod["hostname"] = json!(name),
        Parameter::AddHost(entry) => {
            let parts = entry
                .split_once(':')
                .and_then(|(name, address)| Some((dns_name(name)?, address.parse::<IpAddr>().ok()?)));
            let Some((name, address)) = parts else {
                return false;
            };
            // The address is the key by which `kubectl apply` merges this list.
            let (aliases, ip) = (&mut pod["hostAliases"], address.to_canonical().to_string());
            match aliases.as_array_mut().into_iter().flatten().find(|alias| alias["ip"] == ip) {
                Some(alias) => push(&mut alias["hostnames"], json!(name)),
                None => push(aliases, json!({ "ip": ip, "hostnames": [name] })),
            }
        }
        Parameter::DnsSearch(domain) => {
            let earlier = pod["dnsConfig"]["searches"].as_array().map_or(&[][..], Vec::as_slice);
            let bytes: usize = earlier.iter().filter_map(Value::as_str).map(|one| one.len() + 1).sum();
            let domain = dns_name(domain)
                .filter(|name| earlier.len() < MAX_SEARCH_DOMAINS && bytes + name.len() <= MAX_SEARCH_BYTES);
            let Some(domain) = domain else { return false };
            push(&mut pod["dnsConfig"]["searches"], json!(domain));
        }
        _ => return false,
    }
    true
}

/// Whether the command of a health check seems to connect to this host. The same word may be the name of a user or a program.
fn is_probed_host(pod: &Value, host: &str) -> bool {
    let commands = pod["containers"].as_array().into_iter().flatten();
    let words = commands.filter_map(|one| one["readinessProbe"]["exec"]["command"].as_array()).flatten();
    let line =
        Vec::from_iter(words.filter_map(Value::as_str)).join(" ").to_lowercase().replace(['"', '\''], "");
    let is_in_name = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
    line.match_indices(host).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + host.len()..]);
        let has_port = after
            .strip_prefix([':', ' '])
            .is_some_and(|port| port.starts_with(|digit: char| digit.is_ascii_digit()));
        let has_mark =
            ["//", "@", " -h", " -h ", "host ", "host=", "/tcp/"].iter().any(|mark| before.ends_with(mark));
        !after.starts_with(is_in_name) && (has_mark || has_port && !before.ends_with(is_in_name))
    })
}

/// Adds a headless Service. It resolves to the pods, so its name also leads to the ports that no file declares. But it has only
/// ready pods, so a health check that asks for this name needs another way to its pod.
fn add_name(draft: &mut Draft<'_>, name: &str, ports: &Value) {
    let mut spec = json!({ "clusterIP": "None", "selector": draft.selector(), "ports": ports });
    if draft.spec.replica.is_some() {
        spec["publishNotReadyAddresses"] = json!(true);
    } else if is_probed_host(&draft.pod, name) {
        // A StatefulSet names its pods itself.
        let can_name = draft.claim_templates.is_null() && draft.pod["hostNetwork"] != true;
        if can_name && draft.pod.get("hostname").is_none_or(|own| own == name) {
            draft.pod["hostname"] = json!(name);
        } else {
            spec["publishNotReadyAddresses"] = json!(true);
            draft.note(format!(
                "the health check connects to {name}, so this name also resolves to pods that are not \
                 ready; connect to localhost instead"
            ));
        }
    }
    draft.add_service(name, &spec);
}

pub(crate) fn add_port(ports: &mut Value, number: u32, target: u32, protocol: &str) {
    let name = format!("{}-{number}", protocol.to_lowercase());
    if ports.as_array().into_iter().flatten().all(|port| port["name"] != name) {
        push(ports, json!({ "name": name, "port": number, "targetPort": target, "protocol": protocol }));
    }
}

pub(crate) fn add(draft: &mut Draft<'_>) {
    let (spec, name) = (draft.spec, draft.name.clone());
    // The host's network is only Marathon's default, but a choice in a compose file.
    if spec.network == NetworkMode::Host && draft.is_compose() {
        draft.pod["hostNetwork"] = json!(true);
        draft.pod["dnsPolicy"] = json!("ClusterFirstWithHostNet");
    } else if spec.network == NetworkMode::Named {
        draft.omit("named networks; the service uses the shared pod network");
    }
    let mut ports = Value::Null;
    let routed = crate::ingress::add(draft).into_iter().map(|number| (number, "TCP".to_owned()));
    for (number, protocol) in listening(draft, 0..spec.ports.len()).into_iter().chain(routed) {
        add_port(&mut ports, number, number, &protocol);
    }
    add_name(draft, &name, &ports);
    let own = spec.definition.labels.get(mesita_api::task_labels::SERVICE);
    let mut aliases: BTreeSet<String> = network_names(spec.parameters()).into_values().flatten().collect();
    aliases.retain(|alias| spec.replica.as_ref().is_none_or(|replica| !replica.names.contains(alias)));
    crate::replicas::add(draft, &ports);
    for alias in aliases.iter().filter(|alias| Some(*alias) != own && alias.to_lowercase() != name) {
        let wanted = alias.to_lowercase();
        if label(alias) == wanted
            && draft.output.name("service", &format!("{name} as {wanted}"), &wanted) == wanted
        {
            add_name(draft, &wanted, &ports);
        } else {
            draft.omit(format!(
                "alias {alias}, which is already in use or is not a valid DNS label; clients must use {name}"
            ));
        }
    }
    add_published(draft);
}

/// Adds Services for the fixed ports of the host and for virtual addresses.
fn add_published(draft: &mut Draft<'_>) {
    let (spec, name) = (draft.spec, draft.name.clone());
    let mut services: BTreeMap<(String, &str), Value> = BTreeMap::new();
    for (host, target, protocol, address) in published(spec) {
        if address.is_some_and(|address| !address.is_unspecified()) {
            draft.note(format!(
                "port {host} was bound to a single address, so it is not published; to reach it, run \
                 `kubectl port-forward service/{name} {host}:{target}`"
            ));
        } else {
            let ports = services.entry((format!("{name}-public"), "LoadBalancer")).or_default();
            add_port(ports, host, target, &protocol);
        }
    }
    for (index, port) in spec.ports.iter().enumerate() {
        let target = port_number(spec, index);
        if port.host == HostPort::Any {
            draft.note(format!(
                "port {target} is no longer mapped to a host port; clients can reach it at {name}:{target}"
            ));
        }
        for (key, value) in port.labels.iter().filter(|(key, _)| !key.starts_with("mesita/")) {
            match Vip::parse(value).filter(|_| key.starts_with(VIP_PREFIX)) {
                Some(Vip::Named(_, number)) => {
                    let ports = services.entry((format!("{name}-vip"), "ClusterIP")).or_default();
                    port.protocols
                        .names()
                        .iter()
                        .for_each(|one| add_port(ports, number.into(), target, &one.to_uppercase()));
                    draft.note(format!("virtual address {value} becomes {name}-vip:{number}"));
                }
                _ => draft.omit(format!("label {key} on port {target}")),
            }
        }
    }
    for ((wanted, kind), ports) in services {
        let name = draft.output.name("service", &wanted, &wanted);
        draft.add_service(&name, &json!({ "type": kind, "selector": draft.selector(), "ports": ports }));
    }
}
