//! The operator API of a master (Mesos v1).

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, Response, StatusCode};
use axum::routing::any;
use mesita_api::documents::{Document, StateCall};
use mesita_api::interfaces::OperatorApi;
use mesita_api::v1::master;
use mesita_api::v1::master::call::Type;
use mesita_api::{ApiError, validate};

use super::access::Caller;
use super::error::{post_only, refusal, text};
use super::messages::{accepted, encoded, read_call};
use super::{operator_events, prefix, project_scope};

/// The routes.
pub(super) fn router(api: Arc<dyn OperatorApi>) -> Router {
    let paths = ["/api/v1", "/master/api/v1"];
    paths.into_iter().fold(Router::new(), |router, path| prefix(router, path, &any(handle))).with_state(api)
}

async fn handle(State(api): State<Arc<dyn OperatorApi>>, request: Request) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path_and_query().map_or("", |path| path.as_str()).to_owned();
    if let Err(error) = api.leads() {
        return refusal(&error, &path);
    }
    if parts.method != Method::POST {
        return post_only();
    }
    let call = match read_call::<master::Call>(&parts.headers, body).await {
        Ok(call) => call,
        Err(response) => return *response,
    };
    let caller = Caller::of(&parts.extensions);
    let kind = match check(&call, &caller) {
        Ok(kind) => kind,
        Err(error) => return refusal(&error, &path),
    };
    // Check this before the call has an effect: a caller that cannot read the response is refused.
    let encoding = match accepted(&parts.headers) {
        Ok(encoding) => encoding,
        Err(response) => return *response,
    };
    if kind == Type::Subscribe {
        return operator_events::subscribe(&*api, encoding, caller.principal, &path).await;
    }
    if let Some(call) = StateCall::of(kind).filter(|_| caller.permissions.project().is_none()) {
        return match api.read(Document::Response(call, encoding), caller.principal).await {
            Ok(response) => encoded(super::body::document_body(response), encoding),
            Err(error) => refusal(&error, &path),
        };
    }
    match api.call(call, caller.principal.clone()).await {
        Ok(None) => text(status_without_response(kind), ""),
        Ok(Some(mut response)) => {
            project_scope::hide_other_tasks(&mut response, &caller);
            encoded(encoding.encode(&response), encoding)
        }
        Err(error) => refusal(&error, &path),
    }
}

/// Checks the form of a call and the permissions of its caller. Returns the type of the call.
pub(super) fn check(call: &master::Call, caller: &Caller) -> Result<Type, ApiError> {
    let kind = validate::master_call(call)?;
    caller.permissions.check_call(kind.as_str_name()).map_err(ApiError::Forbidden)?;
    project_scope::check_master_call(kind, caller)?;
    Ok(kind)
}

/// The status of an accepted call that has no response. Calls that agents carry out later have a status of their own.
pub(super) fn status_without_response(kind: Type) -> StatusCode {
    match kind {
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    }
}
