//! Rejects a release that needs the ingress or the proxy on a port that another program on the leader's host is using.
//!
//! Such a conflict would not make any launch fail: the ingress and the proxy keep trying to listen, and only log the
//! problem.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use mesita_api::marathon::{App, MarathonError};
use mesita_api::projects::Apply;
use mesita_api::replicas::REPLICA;
use mesita_api::task_labels::SERVICE;
use mesita_api::v1;
use mesita_definitions::AppSpec;
use mesita_definitions::routes::RequestedRoutes;
use mesita_state::State;

use crate::core::has_forwardable_ports;

/// Where the node of this master listens for services.
#[derive(Clone, Debug)]
pub struct MachinePorts {
    /// The addresses that the ingress needs for a route, without those for which it has a substitute.
    pub ingress: Vec<SocketAddr>,
    /// The addresses of the node's own APIs, each with the configuration key that moves it.
    pub apis: Vec<(SocketAddr, &'static str)>,
    /// The address of a published port that names none.
    pub default_address: IpAddr,
    /// Whether other nodes can join. The agents of a laptop share one machine.
    pub is_node: bool,
    /// Finds the program that holds a TCP port, unless that is mesita. Blocks.
    pub find_holder: fn(SocketAddr) -> Option<PortHolder>,
}

/// A program that holds a port.
#[derive(Clone, Debug)]
pub struct PortHolder {
    /// Such as `the process apache2 (7)`.
    pub description: String,
    /// Whether it may hold the port for a container.
    pub may_be_engine: bool,
}

/// A port that a release asks for anew.
#[derive(Debug, PartialEq, Eq)]
struct NeededPort {
    address: SocketAddr,
    service: String,
    remedy: &'static str,
}

const INGRESS_REMEDY: &str =
    "stop that program, or change the ingress addresses with ingress.http_addr and ingress.https_addr";
const PUBLISHED_REMEDY: &str = "stop that program, or choose a different port";

impl MachinePorts {
    /// Checks the ports that the stored services do not ask for already. On several nodes, the proxy of each listens on
    /// all published ports that no agent offers. On the only node, the launch fails for a port that is taken.
    ///
    /// # Errors
    /// Another program holds one.
    pub(super) async fn check(
        &self,
        apply: &Apply,
        state: &State,
        agents: &[&v1::AgentInfo],
    ) -> Result<(), MarathonError> {
        for NeededPort { address, service, remedy } in self.needed(apply, state, agents) {
            if let Some((_, key)) = self.apis.iter().find(|(api, _)| overlaps(*api, address)) {
                return Err(MarathonError::Exists(format!(
                    "{service} needs port {address}, but mesita uses it for {key}; choose a different port, or \
                     change {key} on all nodes"
                )));
            }
            let find_holder = self.find_holder;
            let holder = tokio::task::spawn_blocking(move || find_holder(address)).await;
            let holder = holder.map_err(|error| MarathonError::Unavailable(error.to_string()))?;
            let Some(PortHolder { description, may_be_engine }) = holder else { continue };
            // The containers of Docker Compose end when their services are taken over.
            let becomes_free = apply.takes_over && may_be_engine;
            if !becomes_free && !is_port_of_app(state, address.port()) {
                let problem =
                    format!("{service} needs port {address}, but it is in use by {description}; {remedy}");
                return Err(MarathonError::Exists(problem));
            }
        }
        Ok(())
    }

    fn needed(&self, apply: &Apply, state: &State, agents: &[&v1::AgentInfo]) -> Vec<NeededPort> {
        let has_other_nodes = self.is_node && agents.len() > 1;
        let mut needed = Vec::new();
        for service in &apply.services {
            let mut labels = service.app["labels"].as_object().into_iter().flatten();
            if !has_other_nodes && !labels.any(|(name, _)| name == REPLICA || name.starts_with("HAPROXY_")) {
                continue;
            }
            // The planning reports an app that cannot be read.
            let Ok(app) = serde_json::from_value::<App>(service.app.clone()).map(AppSpec::new) else {
                continue;
            };
            let stored =
                state.apps().get(app.id()).and_then(|entry| AppSpec::of_version(&entry.current).ok());
            // Another program may have taken the port of a replica while that was stopped.
            let starts_replica = app.replica.is_some() && app.instances() > 0;
            let stored = stored.filter(|stored| !starts_replica || stored.instances() > 0);
            let ports_of = |app: &AppSpec| self.ports_of(app, has_other_nodes && is_forwarded(app, agents));
            let known: BTreeSet<SocketAddr> =
                stored.iter().flat_map(ports_of).map(|port| port.address).collect();
            needed.extend(ports_of(&app).into_iter().filter(|port| !known.contains(&port.address)));
        }
        needed
    }

    fn ports_of(&self, app: &AppSpec, is_forwarded: bool) -> Vec<NeededPort> {
        let name = app
            .replica
            .as_ref()
            .map(|replica| &replica.service)
            .or_else(|| app.definition.labels.get(SERVICE));
        let service = name.unwrap_or(&app.definition.id);
        let port = |address, remedy| NeededPort { address, service: service.clone(), remedy };
        let mut ports = Vec::new();
        if RequestedRoutes::of(app).routes().next().is_some() {
            ports.extend(self.ingress.iter().map(|address| port(*address, INGRESS_REMEDY)));
        }
        let of_replicas = app.replica.iter().flat_map(|replica| &replica.ports);
        let mut published: Vec<_> = of_replicas.map(|(address, number, _)| (*address, *number)).collect();
        if is_forwarded {
            published.extend(
                app.fixed_ports().filter_map(|one| Some((one.address(), one.number.try_into().ok()?))),
            );
        }
        for (address, number) in published {
            ports.push(port(
                SocketAddr::new(address.unwrap_or(self.default_address), number),
                PUBLISHED_REMEDY,
            ));
        }
        ports
    }
}

/// Whether two listeners cannot have these addresses at the same time.
fn overlaps(one: SocketAddr, other: SocketAddr) -> bool {
    let is_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && (is_wildcard || one.ip() == other.ip())
}

/// Whether the proxies of several nodes listen on the published ports of an app.
fn is_forwarded(app: &AppSpec, agents: &[&v1::AgentInfo]) -> bool {
    let is_offered = |number: u32| {
        let ports =
            agents.iter().flat_map(|agent| &agent.resources).filter(|resource| resource.name == "ports");
        let mut ranges = ports.flat_map(|ports| &ports.ranges).flat_map(|ranges| &ranges.range);
        ranges.any(|range| (range.begin..=range.end).contains(&number.into()))
    };
    app.instances() > 0
        && has_forwardable_ports(app)
        && !app.fixed_ports().any(|port| is_offered(port.number))
}

/// Whether the engine may hold a port for an app. The planning knows whether that app gives it up.
fn is_port_of_app(state: &State, number: u16) -> bool {
    let mut apps = state.apps().values().filter_map(|entry| AppSpec::of_version(&entry.current).ok());
    apps.any(|app| app.fixed_ports().any(|port| port.number == u32::from(number)))
}

#[cfg(test)]
mod tests {
    use mesita_api::projects::ServiceDefinition;
    use mesita_api::resources::{Format, Resources};
    use mesita_base::time::Timestamp;
    use mesita_state::{Command, Plan, new_version};
    use serde_json::{Value, json};

    use super::*;

    /// A container of Docker Compose has this port.
    const PORT_OF_COMPOSE: u16 = 6_379;
    const PORT_OF_API: u16 = 8_088;

    fn web(labels: Value, host_port: u32) -> Value {
        let mappings = json!([{ "containerPort": 80, "hostPort": host_port }]);
        let container = json!({ "type": "DOCKER", "docker": { "image": "x" }, "portMappings": mappings });
        json!({ "id": "/shop/web", "labels": labels, "networks": [{ "mode": "container/bridge" }], "container": container })
    }

    async fn check(stored: Option<Value>, app: Value) -> Result<(), MarathonError> {
        check_on(1, stored, app).await
    }

    async fn check_on(nodes: usize, stored: Option<Value>, app: Value) -> Result<(), MarathonError> {
        let mut state = State::default();
        let apps = Vec::from_iter(
            stored.map(|app| new_version("/shop/web".to_owned(), app.to_string().into_bytes(), 1, 1)),
        );
        state.apply(
            Command::Put(Box::new(Plan { apps, version: Timestamp::from_nanos(1), ..Plan::default() })),
            Timestamp::from_nanos(1),
        );
        let ports = MachinePorts {
            ingress: vec![([0, 0, 0, 0], 80).into()],
            apis: vec![(([127, 0, 0, 1], PORT_OF_API).into(), "marathon.addr")],
            default_address: [0, 0, 0, 0].into(),
            is_node: true,
            find_holder: |address| {
                let description = "the process apache2 (7)".to_owned();
                Some(PortHolder { description, may_be_engine: address.port() == PORT_OF_COMPOSE })
            },
        };
        let services = vec![ServiceDefinition { app, ..ServiceDefinition::default() }];
        let resources =
            Resources::parse("ports:[31000-32000]").expect("resources").to_wire(Format::PostRefinement);
        let agent = v1::AgentInfo { resources, ..Default::default() };
        ports
            .check(&Apply { services, takes_over: true, ..Apply::default() }, &state, &vec![&agent; nodes])
            .await
    }

    #[tokio::test]
    async fn a_stopped_replica_does_not_start_while_another_program_has_its_port() {
        let replica = |instances: u32| {
            let label = json!({ "service": "web", "slot": 1, "ports": [[null, 8080, 80]] }).to_string();
            let mut app = web(json!({ REPLICA: label }), 0);
            app["instances"] = json!(instances);
            app
        };
        let Err(MarathonError::Exists(problem)) = check(Some(replica(0)), replica(1)).await else {
            panic!("accepted")
        };
        assert!(problem.starts_with("web needs port 0.0.0.0:8080"), "{problem}");
        assert_eq!(check(Some(replica(1)), replica(1)).await, Ok(()), "an earlier conflict blocks no update");
    }

    #[tokio::test]
    async fn a_new_route_is_refused_while_another_program_has_the_port_of_the_ingress() {
        let routed = || web(json!({ SERVICE: "web", "HAPROXY_0_VHOST": "shop.test" }), 0);
        let Err(MarathonError::Exists(problem)) = check(None, routed()).await else { panic!("accepted") };
        assert!(
            problem.starts_with("web needs port 0.0.0.0:80, but it is in use by the process apache2 (7)"),
            "{problem}"
        );
        assert!(check(Some(web(json!({}), 0)), routed()).await.is_err());
        assert_eq!(check(None, web(json!({}), 0)).await, Ok(()), "it has no route");
        assert_eq!(check(Some(routed()), routed()).await, Ok(()), "an earlier conflict blocks no update");
        assert_eq!(
            check(Some(web(json!({}), 80)), routed()).await,
            Ok(()),
            "its own container gives the port up"
        );
    }

    #[tokio::test]
    async fn on_several_nodes_a_new_published_port_must_be_free_on_this_machine() {
        let published = || {
            let mut app = web(json!({ SERVICE: "web" }), 5432);
            app["container"]["docker"]["parameters"] =
                json!([{ "key": "network", "value": "name=shop_default" }]);
            app
        };
        let Err(MarathonError::Exists(problem)) = check_on(3, None, published()).await else {
            panic!("accepted")
        };
        assert!(
            problem.starts_with("web needs port 0.0.0.0:5432, but it is in use by the process"),
            "{problem}"
        );
        assert_eq!(
            check_on(3, Some(published()), published()).await,
            Ok(()),
            "an earlier conflict blocks no update"
        );
        assert_eq!(check_on(1, None, published()).await, Ok(()), "the launch names the holder");

        let mut on_api = published();
        on_api["container"]["portMappings"][0]["hostPort"] = json!(PORT_OF_API);
        let problem = check_on(3, None, on_api).await.unwrap_err().to_string();
        assert!(problem.contains("0.0.0.0:8088, but mesita uses it for marathon.addr"), "{problem}");

        let mut offered = published();
        offered["container"]["portMappings"][0]["hostPort"] = json!(31_000);
        assert_eq!(check_on(3, None, offered).await, Ok(()), "only the node of its task needs it");
        let mut taken_over = published();
        taken_over["container"]["portMappings"][0]["hostPort"] = json!(PORT_OF_COMPOSE);
        assert_eq!(check_on(3, None, taken_over).await, Ok(()));
        let mut stopped = published();
        stopped["instances"] = json!(0);
        assert_eq!(check_on(3, None, stopped).await, Ok(()));
    }
}
