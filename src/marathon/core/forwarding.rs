//! Decides which services on a node are reached through its proxy, which makes their instances interchangeable.
//!
//! In a multi-node cluster, all names and published ports route to the proxy. A single node leaves both to Docker where
//! it can: that is faster, does not require root, and preserves the client's address. But the old instance must then
//! stop before its replacement can get its address and ports. So the proxy takes over
//!
//! - the names and ports of a service with `order: start-first` or with several replicas,
//! - the names of a service that has an ingress route but no data or ports, and
//! - the ports of a service that expects the PROXY protocol.
//!
//! `mesita_definitions::replacement` uses this to decide whether an old instance stops first.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::agent_names::machine_name;
use mesita_api::forwarding::{Forwarding, ProxyAbility};
use mesita_api::service_names::network_names;
use mesita_api::task_labels::{LOCAL_PORT, NetworkSettings, SERVICE};
use mesita_base::id::NodeId;
use mesita_definitions::routes::RequestedRoutes;
use mesita_definitions::{AppSpec, Apps, HostPort, Protocols};
use mesita_messages::release_plan::{DirectAddress, PortConflict};

use super::service_names::{MAX_COMPARED_AGENTS, names_of};
use super::state::Services;

/// Only root may listen on lower ports.
const FIRST_UNPRIVILEGED_PORT: u32 = 1_024;

impl Services {
    /// Tells the framework the nodes and the host names of the agents.
    pub(super) fn set_hosts<'a>(&mut self, agents: impl Iterator<Item = (Option<NodeId>, &'a str)>) {
        let mut nodes = BTreeMap::new();
        let mut agents = agents.take(MAX_COMPARED_AGENTS);
        self.nodes_share_machine = agents.any(|(node, host)| *nodes.entry(host).or_insert(node) != node);
    }

    /// What the proxies of all nodes can do. A cluster on a developer's machine leaves everything to the engine.
    pub(super) fn proxy_ability(&self) -> ProxyAbility {
        if !self.nodes.have_names() || self.nodes_share_machine {
            return ProxyAbility::Nothing;
        }
        let agents = self.nodes.agents().take(MAX_COMPARED_AGENTS);
        agents.map(|agent| ProxyAbility::of(&agent.info.attributes)).min().unwrap_or(ProxyAbility::Nothing)
    }

    /// A warning for the releases of a cluster of several nodes, if the proxy of one does not reach the networks of its engine.
    #[must_use]
    pub fn isolated_nodes_warning(&self) -> Option<String> {
        if self.has_one_node || !self.nodes.have_names() {
            return None;
        }
        let agents = self.nodes.agents().take(MAX_COMPARED_AGENTS);
        let isolated =
            agents.filter(|agent| ProxyAbility::of(&agent.info.attributes) == ProxyAbility::Nothing);
        let names: BTreeSet<&str> = isolated.map(|agent| machine_name(&agent.info)).collect();
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "containers on {} cannot reach services on other nodes by name because the container engine \
             there is Podman, rootless Docker or Docker Desktop; run Docker Engine as root on every node, \
             or use a placement constraint to keep the project on one node",
            Vec::from_iter(names).join(", ")
        ))
    }

    /// What the proxy forwards for a new task of an app.
    pub(super) fn forwarding(&self, app: &AppSpec) -> Forwarding {
        let forwarded = self.known_apps.apps.neighbors(app).filter(|other| self.forwards_names(other));
        Forwarding {
            own_names: self.forwards_names(app),
            published_ports: self.shares_ports(app)
                || expects_proxy_protocol(app) && self.can_forward_ports(app),
            other_services: forwarded
                .filter_map(|other| other.definition.labels.get(SERVICE).cloned())
                .collect(),
        }
    }

    /// Whether the names of a service lead to the proxy of the only node.
    pub(super) fn forwards_names(&self, app: &AppSpec) -> bool {
        self.has_one_node
            && (app.asks_for_overlap() || app.is_stateless_web_service())
            && self.proxy_ability() == ProxyAbility::Full
            && has_only_plain_networks(app)
    }

    /// Whether the instances of a service share its published ports on one machine, because the proxy listens there.
    pub fn shares_ports(&self, app: &AppSpec) -> bool {
        app.asks_for_overlap() && self.can_forward_ports(app)
    }

    fn can_forward_ports(&self, app: &AppSpec) -> bool {
        if !has_forwardable_ports(app) || self.offered_port(app).is_some() {
            return false;
        }
        match self.proxy_ability() {
            ProxyAbility::Nothing => false,
            ProxyAbility::Ports => app.fixed_ports().all(|port| port.number >= FIRST_UNPRIVILEGED_PORT),
            ProxyAbility::Full => true,
        }
    }

    /// A fixed port of an app that an agent offers to tasks. It belongs to one task at a time.
    fn offered_port(&self, app: &AppSpec) -> Option<u32> {
        let agents = || self.nodes.agents().take(MAX_COMPARED_AGENTS);
        let is_offered = |port: &u32| agents().any(|agent| self.offered_ports.has(agent.id(), *port));
        app.fixed_ports().map(|port| port.number).find(is_offered)
    }

    /// Why two instances of an app on one node cannot both have its fixed ports. `None` if they can.
    pub(super) fn port_conflict(&self, app: &AppSpec) -> Option<PortConflict> {
        if self.shares_ports(app) {
            return None;
        }
        Some(if !self.has_one_node || !app.is_service() {
            PortConflict::OnSameNode
        } else if self.offered_port(app).is_some() {
            PortConflict::Offered
        } else if !has_forwardable_ports(app) {
            PortConflict::NotForwardable
        } else if self.proxy_ability() == ProxyAbility::Nothing || app.asks_for_overlap() {
            PortConflict::NeedsRoot
        } else {
            PortConflict::BoundByEngine
        })
    }

    /// Why other containers may know the addresses of an app's containers. `None` if they know the proxy's, or none.
    /// `apps` has the other services of its project.
    pub(super) fn direct_address(&self, app: &AppSpec, apps: &Apps) -> Option<DirectAddress> {
        if !self.has_one_node || !app.is_service() || self.forwards_names(app) {
            return None;
        }
        if is_named_in_external_network(app) {
            return Some(DirectAddress::ForeignNetwork);
        }
        if names_of(app, apps.neighbors(app)).is_empty() {
            return None;
        }
        if !has_only_plain_networks(app) {
            return Some(DirectAddress::ForeignNetwork);
        }
        if self.proxy_ability() == ProxyAbility::Full {
            return Some(DirectAddress::ByDefault);
        }
        // The user has asked for the overlap, and no service says that it is a client.
        let is_dependency = |other: &AppSpec| other.depends_on.iter().any(|one| one.app_id == app.id());
        if self.nodes.have_names() && app.starts_first() && !apps.neighbors(app).any(is_dependency) {
            return None;
        }
        Some(DirectAddress::NoProxy)
    }
}

/// Whether connections to a service begin with a header that only the proxy sends.
fn expects_proxy_protocol(app: &AppSpec) -> bool {
    app.is_service()
        && RequestedRoutes::of(app).backends.iter().any(|backend| backend.proxy_protocol.is_some())
}

/// Whether a service has fixed ports, and the proxy can listen on all of them in the place of the engine.
pub(crate) fn has_forwardable_ports(app: &AppSpec) -> bool {
    let for_tcp =
        app.ports.iter().filter(|port| port.protocols == Protocols::Tcp && port.container.is_some());
    let numbers: BTreeSet<u32> = for_tcp
        .filter_map(|port| match port.host {
            HostPort::Fixed(number) => Some(number),
            HostPort::None | HostPort::Any => None,
        })
        .collect();
    let mut mappings =
        app.definition.container.iter().flat_map(|container| container.port_mappings.iter().flatten());
    let has_local_port = mappings.any(|mapping| mapping.labels.contains_key(LOCAL_PORT));
    !numbers.is_empty()
        && numbers.len() == app.fixed_ports().count()
        && !has_local_port
        && has_only_bridges(app)
}

/// Whether an app joins a network, and the project has given none of them another driver.
fn has_only_bridges(app: &AppSpec) -> bool {
    let is_bridge =
        |settings: &NetworkSettings| settings.driver.as_deref().is_none_or(|driver| driver == "bridge");
    !network_names(app.parameters()).is_empty() && app.own_networks().values().all(is_bridge)
}

/// Whether an app has names only in bridges of its project whose addresses the agent chooses.
fn has_only_plain_networks(app: &AppSpec) -> bool {
    let own = app.own_networks();
    let is_plain = |network: &String| own.get(network).is_some_and(NetworkSettings::is_plain_bridge);
    let joined = network_names(app.parameters());
    !joined.is_empty() && joined.iter().all(|(network, names)| names.is_empty() || is_plain(network))
}

/// Whether containers outside of its project, such as a common proxy, can find an app by name.
fn is_named_in_external_network(app: &AppSpec) -> bool {
    let own = app.own_networks();
    network_names(app.parameters())
        .iter()
        .any(|(network, names)| !names.is_empty() && !own.contains_key(network))
}
