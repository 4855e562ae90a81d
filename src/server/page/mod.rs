//! The web page of a master, at `/`.
//!
//! A request walks like this: [`Page::router`] serves the page and its files from the binary. The page opens
//! `/ui/events`, where [`publisher`] sends the state of the cluster and then its changes, once for all open pages
//! ([`feed`]). Details and changes use the same APIs as other clients (`/v2`, `/mesita/v1`). [`login`] gives a browser
//! access to a cluster that requires tokens.

mod assets;
mod feed;
#[cfg(feature = "tls")]
mod login;
mod publisher;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::middleware::from_fn;
use axum::routing::get;
use futures_util::StreamExt as _;
use mesita_api::ApiError;
use mesita_api::documents::Document;
use mesita_api::interfaces::cluster::ClusterApi;
use mesita_api::interfaces::{FaultApi, MarathonApi, OperatorApi};
use mesita_api::page::{AgentSelection, PageDocument};
use mesita_base::id::FrameworkId;

#[cfg(feature = "tls")]
pub use self::login::PageLogins;
use self::publisher::Publisher;
use super::access::authorize;
use super::cluster::answer;
use super::error::{Answer, Refusal, refusal, text};
use super::messages::document;
use super::revocation::{ACCESS_ENDED, LastMessage};

/// A stream of events ends after this time. The page then connects again, which fails if its session has expired. (A
/// revoked token ends the stream at once.)
const STREAM_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The web page of a master.
#[derive(Clone)]
pub struct Page {
    operator: Arc<dyn OperatorApi>,
    publisher: Publisher,
}

impl Page {
    /// Creates the page. It shows what these interfaces say of the cluster.
    pub fn new(
        operator: Arc<dyn OperatorApi>,
        marathon: Arc<dyn MarathonApi>,
        cluster: Arc<dyn ClusterApi>,
    ) -> Self {
        let publisher = Publisher::new(Arc::clone(&operator), marathon, cluster);
        Self { operator, publisher }
    }

    /// Also shows the faults of a cluster that takes them.
    #[must_use]
    pub fn with_faults(mut self, faults: Option<Arc<dyn FaultApi>>) -> Self {
        self.publisher.faults = faults;
        self
    }

    /// Sends the state of the cluster to the open pages until the shutdown.
    pub async fn run(self, shutdown: mesita_base::spawn::Shutdown) {
        self.publisher.run(shutdown).await;
    }

    /// The routes. The page and its files need no permission, because they reveal nothing of the cluster.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/ui/events", get(events))
            .route("/ui/agents", get(agents))
            .route("/ui/tasks/{id}", get(task))
            .route("/ui/frameworks/{id}/refusals", get(refusals))
            .with_state(self.clone())
            .merge(assets::router())
            .layer(from_fn(authorize))
    }

    async fn read(&self, wanted: PageDocument, path: &str) -> Response<Body> {
        match self.operator.read(Document::Page(wanted), None).await {
            Ok(json) => document(crate::body::document_body(json)),
            // A redirect would lead to another origin, which the browser refuses.
            Err(error @ ApiError::NotLeader { .. }) => {
                text(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
            Err(error) => refusal(&error, path),
        }
    }
}

/// The state of the cluster and then its changes, as one JSON object per line.
async fn events(State(page): State<Page>) -> Answer {
    let lines = page.publisher.subscribe().map_err(Refusal::at("/ui/events"))?;
    let lines = lines.take_until(tokio::time::sleep(STREAM_LIFETIME));
    // The stream has no length, so it is not compressed, and each line reaches the page at once.
    let mut response = Response::new(Body::from_stream(lines.map(Ok::<_, Infallible>)));
    for (name, value) in [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")]
    {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response.extensions_mut().insert(LastMessage(feed::problem_line(ACCESS_ENDED)));
    Ok(response)
}

async fn agents(State(page): State<Page>, request: Request) -> Response<Body> {
    let selection = AgentSelection::of_query(request.uri().query().unwrap_or_default());
    page.read(PageDocument::Agents(selection), "/ui/agents").await
}

async fn task(State(page): State<Page>, Path(task_id): Path<String>) -> Response<Body> {
    page.read(PageDocument::Task { task_id }, "/ui/tasks").await
}

async fn refusals(State(page): State<Page>, Path(id): Path<String>) -> Answer {
    answer(page.operator.explain_offers(FrameworkId::from(id)).await, "/ui/frameworks")
}
