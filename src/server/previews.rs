//! The routes under `/mesita/v1/previews` ([`mesita_messages::previews`]). Each responds with the project's previews.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::middleware::from_fn;
use axum::routing::{get, post, put};
use mesita_api::access::Permissions;
use mesita_messages::previews::{PATH, PreviewApi, PreviewRequest};

use super::access::{Caller, authorize};
use super::cluster::{answer, read_json};
use super::error::Answer;

/// The routes. Only a cluster of nodes has them.
pub fn previews_router(api: Arc<dyn PreviewApi>) -> Router {
    Router::new()
        .route(&format!("{PATH}/{{project}}"), get(list).put(set_policy))
        .route(&format!("{PATH}/{{project}}/{{name}}"), put(open).delete(remove))
        .route(&format!("{PATH}/{{project}}/{{name}}/seed"), post(seed))
        .layer(from_fn(authorize))
        .with_state(api)
}

type Api = State<Arc<dyn PreviewApi>>;

async fn list(State(api): Api, Path(of): Path<String>, request: Request) -> Answer {
    let caller = caller(&request);
    answer(api.call(of, PreviewRequest::List, caller).await, PATH)
}

async fn set_policy(State(api): Api, Path(of): Path<String>, request: Request) -> Answer {
    let caller = caller(&request);
    let request = PreviewRequest::SetPolicy(read_json(request).await?);
    answer(api.call(of, request, caller).await, PATH)
}

async fn open(State(api): Api, Path((of, name)): Path<(String, String)>, request: Request) -> Answer {
    let caller = caller(&request);
    let request = PreviewRequest::Open(name, read_json(request).await?);
    answer(api.call(of, request, caller).await, PATH)
}

async fn seed(State(api): Api, Path((of, name)): Path<(String, String)>, request: Request) -> Answer {
    let caller = caller(&request);
    let request = PreviewRequest::Seed(name, read_json(request).await?);
    answer(api.call(of, request, caller).await, PATH)
}

async fn remove(State(api): Api, Path((of, name)): Path<(String, String)>, request: Request) -> Answer {
    let caller = caller(&request);
    answer(api.call(of, PreviewRequest::Remove(name), caller).await, PATH)
}

fn caller(request: &Request) -> Permissions {
    Caller::of(request.extensions()).permissions
}
