//! mesita's own API for sessions in running tasks ([`mesita_api::interfaces::sessions`]). Every master answers it.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::middleware::from_fn;
use axum::routing::post;
use futures_util::{StreamExt as _, TryStreamExt as _};
use mesita_api::interfaces::sessions::{PATH, SessionTask, SessionsApi};
use mesita_api::negotiate::{RECORDIO, has_records};

use super::access::{Caller, authorize};
use super::body::allow_streams;
use super::error::{refusal, text};
use super::messages::text_of;

/// The route.
pub fn sessions_router(api: Arc<dyn SessionsApi>) -> Router {
    Router::new()
        .route(PATH, post(open))
        .layer(from_fn(allow_streams))
        .layer(from_fn(authorize))
        .with_state(api)
}

async fn open(
    State(api): State<Arc<dyn SessionsApi>>,
    Query(task): Query<SessionTask>,
    request: Request,
) -> Response<Body> {
    let (parts, body) = request.into_parts();
    // Only such a body ends when its token is revoked.
    if !has_records(text_of(&parts.headers, header::CONTENT_TYPE.as_str())) {
        return text(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("a session needs 'Content-Type: {RECORDIO}'"),
        );
    }
    let input = body.into_data_stream().map_err(std::io::Error::other).boxed();
    match api.open(task, &Caller::of(&parts.extensions).permissions, input).await {
        Ok(output) => {
            let mut response = Response::new(Body::from_stream(output));
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(RECORDIO));
            response
        }
        Err(error) => refusal(&error, PATH),
    }
}
