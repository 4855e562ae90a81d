//! The APIs of an agent: the Mesos v1 operator API (`agent_operator`), legacy endpoints, and the executor API.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::middleware::from_fn;
use axum::routing::any;
use mesita_api::interfaces::{AgentApi, AgentDocument, ContainerApi, ExecutorApi};

use super::access::authorize;
use super::body::allow_streams;
use super::error::{Answer, Refusal};
use super::jsonp::allow_scripts;
use super::legacy::{health, version};
use super::messages::document;
use super::{agent_operator, executor, prefix, unbuilt};

/// The routes. The executor API authenticates its callers itself, so they need no permissions.
pub fn router(
    api: Arc<dyn AgentApi>,
    containers: Arc<dyn ContainerApi>,
    executors: Arc<dyn ExecutorApi>,
) -> Router {
    let mut router = Router::new();
    for prefix_of_agent in ["", "/slave(1)"] {
        let routes = [
            ("health", any(health)),
            ("version", any(version)),
            ("state", any(state)),
            ("containers", any(list_containers)),
            ("monitor/statistics", any(statistics)),
        ];
        for (name, route) in routes {
            router = prefix(router, &format!("{prefix_of_agent}/{name}"), &route);
        }
    }
    router
        .with_state(Arc::clone(&api))
        .merge(agent_operator::router(api, containers))
        .fallback(unbuilt::at_agent)
        .layer(from_fn(allow_scripts))
        // Clients send the input of a container as an endless body.
        .layer(from_fn(allow_streams))
        .layer(from_fn(authorize))
        .merge(executor::router(executors))
}

type Api = State<Arc<dyn AgentApi>>;
type Parameters = Query<BTreeMap<String, String>>;

async fn state(State(api): Api) -> Answer {
    legacy_document(api.as_ref(), AgentDocument::State).await
}

/// `/containers?show_nested=&show_standalone=`: as in Mesos, anything but `true` counts as false.
async fn list_containers(State(api): Api, Query(parameters): Parameters) -> Answer {
    let is_set = |name: &str| parameters.get(name).is_some_and(|value| value == "true");
    let (show_nested, show_standalone) = (is_set("show_nested"), is_set("show_standalone"));
    let document = AgentDocument::Containers { show_nested, show_standalone };
    legacy_document(api.as_ref(), document).await
}

async fn statistics(State(api): Api) -> Answer {
    legacy_document(api.as_ref(), AgentDocument::Statistics).await
}

async fn legacy_document(api: &dyn AgentApi, which: AgentDocument) -> Answer {
    let json = api.legacy_document(which).await.map_err(Refusal::at(""))?;
    Ok(document(json))
}
