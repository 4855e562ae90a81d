//! The operator API of a master (Mesos v1).

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::routing::any;
use futures_util::StreamExt as _;
use mesita_api::documents::{Document, StateCall};
use mesita_api::interfaces::OperatorApi;
use mesita_api::v1::master;
use mesita_api::v1::master::call::Type;
use mesita_api::{ApiError, validate};

use super::access::Caller;
use super::error::{Answer, Refusal, post_only, text};
use super::events::of_call;
use super::messages::{accepted, encoded, read_call};
use super::{prefix, project_scope};

/// The routes.
pub(super) fn router(api: Arc<dyn OperatorApi>) -> Router {
    let paths = ["/api/v1", "/master/api/v1"];
    paths.into_iter().fold(Router::new(), |router, path| prefix(router, path, &any(handle))).with_state(api)
}

async fn handle(State(api): State<Arc<dyn OperatorApi>>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let refused = Refusal::at(parts.uri.path_and_query().map_or("", |path| path.as_str()));
    api.leads().map_err(refused)?;
    post_only(&parts.method)?;
    let call = read_call::<master::Call>(&parts.headers, body).await?;
    let caller = Caller::of(&parts.extensions);
    let kind = check(&call, &caller).map_err(refused)?;
    // Check this before the call has an effect: a caller that cannot read the response is refused.
    let encoding = accepted(&parts.headers)?;
    if kind == Type::Subscribe {
        // The stream has no length and must not be compressed: each event must reach the client at once.
        let records = api.subscribe(encoding, caller.principal).await.map_err(refused)?;
        return Ok(encoded(Body::from_stream(records.map(Ok::<_, Infallible>)), encoding));
    }
    if let Some(call) = StateCall::of(kind).filter(|_| caller.permissions.project().is_none()) {
        let response =
            api.read(Document::Response(call, encoding), caller.principal).await.map_err(refused)?;
        return Ok(encoded(super::body::document_body(response), encoding));
    }
    let Some(mut response) = api.call(call, caller.principal.clone()).await.map_err(refused)? else {
        return Ok(of_call(text(status_without_response(kind), ""), kind.as_str_name()));
    };
    project_scope::hide_other_tasks(&mut response, &caller);
    Ok(encoded(encoding.encode(&response), encoding))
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
