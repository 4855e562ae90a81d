//! Converts errors to HTTP responses.

use axum::body::Body;
use axum::http::{HeaderValue, Method, Response, StatusCode, header};
use axum::response::IntoResponse;
use mesita_api::ApiError;

/// What a handler returns. Both sides are responses, so that a check can end the handler with `?`.
pub(super) type Answer = Result<Response<Body>, Refusal>;

/// The response to a request that has failed.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) Box<Response<Body>>);

impl Refusal {
    /// A refusal in plain text.
    pub(super) fn new(status: StatusCode, problem: impl Into<String>) -> Self {
        Self(Box::new(text(status, problem)))
    }

    /// Converts the errors of a request for `path`, as [`refusal`] does.
    pub(super) fn at(path: &str) -> impl Fn(ApiError) -> Self + Copy {
        move |error| Self(Box::new(refusal(&error, path)))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response<Body> {
        *self.0
    }
}

/// A response in plain text.
pub(super) fn text(status: StatusCode, text: impl Into<String>) -> Response<Body> {
    respond(status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text.into())
}

/// A response with constant headers.
pub(super) fn respond(
    status: StatusCode,
    headers: impl IntoIterator<Item = (header::HeaderName, &'static str)>,
    body: impl Into<Body>,
) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The answer to a refused request for `path` (with its query).
pub(super) fn refusal(error: &ApiError, path: &str) -> Response<Body> {
    let status = match error {
        ApiError::Invalid(_) => StatusCode::BAD_REQUEST,
        ApiError::Forbidden(_) => StatusCode::FORBIDDEN,
        ApiError::NotFound(_) => StatusCode::NOT_FOUND,
        ApiError::Conflict(_) => StatusCode::CONFLICT,
        ApiError::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
        ApiError::NotLeader { leader: Some(leader) } => return redirect(leader, path),
        ApiError::NotLeader { leader: None } => {
            return text(StatusCode::SERVICE_UNAVAILABLE, "No leader elected");
        }
        ApiError::Unavailable(_) | ApiError::Unreachable(_) => StatusCode::SERVICE_UNAVAILABLE,
        ApiError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    text(status, error.to_string())
}

/// Redirects to the leader, with a protocol-relative address like Mesos.
fn redirect(leader: &str, path: &str) -> Response<Body> {
    let mut response = text(StatusCode::TEMPORARY_REDIRECT, "");
    match HeaderValue::from_str(&format!("//{leader}{path}")) {
        Ok(location) => {
            response.headers_mut().insert(header::LOCATION, location);
            response
        }
        Err(_) => text(StatusCode::SERVICE_UNAVAILABLE, "No leader elected"),
    }
}

/// Refuses all methods but POST.
pub(super) fn post_only(method: &Method) -> Result<(), Refusal> {
    if method == Method::POST { Ok(()) } else { Err(allow_only(&["POST"])) }
}

/// Refuses all methods but these.
pub(super) fn allow_only(methods: &[&str]) -> Refusal {
    let quoted: Vec<String> = methods.iter().map(|method| format!("'{method}'")).collect();
    let problem = format!("Expecting one of {{ {} }}", quoted.join(", "));
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, problem);
    if let Ok(allowed) = HeaderValue::from_str(&methods.join(", ")) {
        response.headers_mut().insert(header::ALLOW, allowed);
    }
    Refusal(Box::new(response))
}
