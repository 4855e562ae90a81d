//! mesita's own API for scheduled jobs, below `/mesita/v1/jobs`. The service framework answers it.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{MethodRouter, get};
use mesita_api::interfaces::MarathonApi;
use mesita_api::jobs::{JobRequest, PATH};
use mesita_api::marathon::Request;

use super::Api;
use super::call::{Answer, Call};

pub(super) fn routes() -> [(&'static str, MethodRouter<Arc<dyn MarathonApi>>); 2] {
    [(PATH, get(list)), ("/mesita/v1/jobs/{*id}", get(show).post(run))]
}

async fn list(State(api): Api, call: Call) -> Answer {
    call.answer(&api, Request::Jobs(JobRequest::List)).await
}

async fn show(State(api): Api, Path(path): Path<String>, call: Call) -> Answer {
    call.answer(&api, Request::Jobs(JobRequest::Status { id: app_id(&path) })).await
}

async fn run(State(api): Api, Path(path): Path<String>, call: Call) -> Answer {
    // A page of another site can send a POST without a body, but not one with JSON.
    call.json()?;
    let request = JobRequest::Run { id: app_id(&path), author: call.author() };
    call.answer(&api, Request::Jobs(request)).await
}

fn app_id(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}
