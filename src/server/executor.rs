//! The executor API of an agent (Mesos v1), which custom executors use.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::routing::any;
use mesita_api::interfaces::ExecutorApi;
use mesita_api::v1::executor;
use mesita_api::validate;

use super::access::executor_caller;
use super::error::{Answer, Refusal, post_only, text};
use super::messages::{accepted, event_stream, read_call};
use super::prefix;

/// The routes.
pub(super) fn router(api: Arc<dyn ExecutorApi>) -> Router {
    let paths = ["/api/v1/executor", "/slave(1)/api/v1/executor"];
    paths.into_iter().fold(Router::new(), |router, path| prefix(router, path, &any(handle))).with_state(api)
}

async fn handle(State(api): State<Arc<dyn ExecutorApi>>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let caller = executor_caller(&parts)?;
    api.is_ready().map_err(Refusal::at(path))?;
    post_only(&parts.method)?;
    let call = read_call::<executor::Call>(&parts.headers, body).await?;
    let kind = validate::executor_call(&call).map_err(Refusal::at(path))?;
    if kind != executor::call::Type::Subscribe {
        api.call(call, caller).await.map_err(Refusal::at(path))?;
        return Ok(text(StatusCode::ACCEPTED, ""));
    }
    let encoding = accepted(&parts.headers)?;
    let subscription = api.subscribe(call, caller).await.map_err(Refusal::at(path))?;
    Ok(event_stream(subscription, encoding))
}
