//! Serves the APIs of agents on every master, for clients that cannot reach the agents themselves.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{Response, StatusCode};
use axum::routing::{delete, post};
use mesita_api::ApiError;
use mesita_api::http_names::AGENTS_PATH;
use mesita_api::interfaces::OperatorApi;
use mesita_api::v1::agent::Call;
use mesita_base::id::AgentId;

use super::access::Caller;
use super::error::{refusal, text};
use super::messages::{message, read_call};
use super::project_scope::{check_agent_call, check_volume, hide_other_files};

/// The routes.
pub(super) fn router(api: Arc<dyn OperatorApi>) -> Router {
    Router::new()
        .route(&format!("{AGENTS_PATH}/{{id}}/api/v1"), post(handle))
        .route(&format!("{AGENTS_PATH}/{{id}}/volumes/{{name}}"), delete(remove_volume))
        .with_state(api)
}

async fn handle(
    State(api): State<Arc<dyn OperatorApi>>,
    Path(id): Path<String>,
    request: Request,
) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let call = match read_call::<Call>(&parts.headers, body).await {
        Ok(call) => call,
        Err(response) => return *response,
    };
    let caller = Caller::of(&parts.extensions);
    let allowed = caller.permissions.check_call(call.r#type().as_str_name()).map_err(ApiError::Forbidden);
    if let Err(error) = allowed.and_then(|()| check_agent_call(&call, &caller)) {
        return refusal(&error, parts.uri.path());
    }
    match api.ask_agent(AgentId::from(id), call, caller.principal.clone()).await {
        Ok(response) if response.r#type.is_none() => text(StatusCode::OK, ""),
        Ok(mut response) => {
            hide_other_files(&mut response, &caller);
            message(&response, &parts.headers)
        }
        Err(error) => refusal(&error, parts.uri.path()),
    }
}

/// Removes a volume of an agent's Docker engine. Mesos has no call for this.
async fn remove_volume(
    State(api): State<Arc<dyn OperatorApi>>,
    Path((id, name)): Path<(String, String)>,
    request: Request,
) -> Response<Body> {
    if let Err(error) = check_volume(&name, &Caller::of(request.extensions())) {
        return refusal(&error, request.uri().path());
    }
    match api.remove_volume(AgentId::from(id), name).await {
        Ok(()) => text(StatusCode::OK, ""),
        Err(error) => refusal(&error, request.uri().path()),
    }
}
