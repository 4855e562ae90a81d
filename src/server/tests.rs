//! Routes, limits and the order of checks, without sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Request, Response, StatusCode, header};
use futures_util::stream;
use mesita_api::access::Permissions;
use mesita_api::documents::Document;
use mesita_api::interfaces::{OperatorApi, Principal, RecordStream, SchedulerApi, SubscriptionStream};
use mesita_api::negotiate::Encoding;
use mesita_api::pieces::Pieces;
use mesita_api::v1::{agent, master, scheduler as scheduler_api};
use mesita_api::{ApiError, v1};
use mesita_base::id::AgentId;
use serde_json::json;
use tower::ServiceExt;

use super::{Caller, agents, legacy, legacy_forms, operator, scheduler};

/// A master that counts the calls that reach it.
#[derive(Default)]
struct Fake {
    follows: AtomicBool,
    calls: AtomicUsize,
}

impl Fake {
    fn leading(&self) -> Result<(), ApiError> {
        if self.follows.load(Ordering::Relaxed) {
            return Err(ApiError::NotLeader { leader: Some("other:5050".to_owned()) });
        }
        Ok(())
    }
}

#[async_trait]
impl SchedulerApi for Fake {
    fn leads(&self) -> Result<(), ApiError> {
        self.leading()
    }

    async fn subscribe(
        &self,
        _call: scheduler_api::Call,
        _principal: Principal,
    ) -> Result<SubscriptionStream<scheduler_api::Event>, ApiError> {
        Err(ApiError::Unavailable("no streams here".to_owned()))
    }

    async fn call(
        &self,
        _call: scheduler_api::Call,
        _stream_id: Option<String>,
        _principal: Principal,
    ) -> Result<(), ApiError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

#[async_trait]
impl OperatorApi for Fake {
    fn leads(&self) -> Result<(), ApiError> {
        self.leading()
    }

    /// Two records, each in a piece of its own.
    async fn subscribe(&self, encoding: Encoding, _principal: Principal) -> Result<RecordStream, ApiError> {
        let records = ["SUBSCRIBED", "HEARTBEAT"].map(|kind| format!("{kind} {}\n", encoding.media_type()));
        Ok(Box::pin(stream::iter(records.map(Bytes::from))))
    }

    async fn call(
        &self,
        call: master::Call,
        _principal: Principal,
    ) -> Result<Option<master::Response>, ApiError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let info = v1::MasterInfo { hostname: Some("me".to_owned()), port: 5050, ..Default::default() };
        let get_master = (call.r#type() == master::call::Type::GetMaster)
            .then(|| master::response::GetMaster { master_info: Some(info), ..Default::default() });
        self.leading()
            .map(|()| get_master.map(|one| master::Response { get_master: Some(one), ..Default::default() }))
    }

    async fn ask_agent(
        &self,
        _agent_id: AgentId,
        _call: agent::Call,
        _principal: Principal,
    ) -> Result<agent::Response, ApiError> {
        Err(ApiError::Unavailable("no agents here".to_owned()))
    }

    /// All volumes but one are in use.
    async fn remove_volume(&self, agent_id: AgentId, name: String) -> Result<(), ApiError> {
        let is_unused = (agent_id.as_str(), name.as_str()) == ("S1", "shop_db");
        if is_unused { Ok(()) } else { Err(ApiError::Conflict(format!("{name} is in use"))) }
    }

    async fn read(&self, document: Document, _principal: Principal) -> Result<Pieces, ApiError> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        // Show which document the server asked for.
        let text = match document {
            Document::Legacy(document) => format!("{:?}", document.path()),
            Document::Response(call, encoding) => format!("{call:?} {encoding:?}"),
            Document::Page(document) => format!("{document:?}"),
        };
        Ok(Bytes::from(text).into())
    }
}

fn router(fake: &Arc<Fake>) -> Router {
    let operator_api: Arc<dyn OperatorApi> = Arc::clone(fake) as _;
    scheduler::router(Arc::clone(fake) as _)
        .merge(operator::router(Arc::clone(&operator_api)))
        .merge(agents::router(Arc::clone(&operator_api)))
        .merge(legacy_forms::router(Arc::clone(&operator_api)))
        .merge(legacy::router(operator_api))
        .layer(axum::Extension(Caller::anybody()))
}

async fn ask(fake: &Arc<Fake>, request: Request<Body>) -> Response<Body> {
    router(fake).oneshot(request).await.expect("an answer")
}

async fn post(fake: &Arc<Fake>, path: &str, accept: &str, body: impl Into<Body>) -> StatusCode {
    let request = Request::post(path)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, accept)
        .body(body.into())
        .expect("a request");
    ask(fake, request).await.status()
}

const TEARDOWN: &str = r#"{"type":"TEARDOWN","teardown":{"framework_id":{"value":"f"}}}"#;
const SCHEDULER_TEARDOWN: &str = r#"{"type":"TEARDOWN","framework_id":{"value":"f"}}"#;

#[tokio::test]
async fn a_body_may_have_four_mebibytes() {
    let fake = Arc::new(Fake::default());
    let padded =
        |bytes: usize| format!("{SCHEDULER_TEARDOWN}{}", " ".repeat(bytes - SCHEDULER_TEARDOWN.len()));
    let limit = 4 * 1024 * 1024;
    assert_eq!(post(&fake, "/api/v1/scheduler", "*/*", padded(limit)).await, StatusCode::ACCEPTED);
    assert_eq!(
        post(&fake, "/api/v1/scheduler", "*/*", padded(limit + 1)).await,
        StatusCode::PAYLOAD_TOO_LARGE
    );
}

#[tokio::test]
async fn nothing_is_done_when_the_answer_cannot_be_read() {
    let fake = Arc::new(Fake::default());
    assert_eq!(post(&fake, "/api/v1", "text/html", TEARDOWN).await, StatusCode::NOT_ACCEPTABLE);
    assert_eq!(fake.calls.load(Ordering::Relaxed), 0);
    assert_eq!(post(&fake, "/api/v1", "text/html", "{}").await, StatusCode::BAD_REQUEST, "form goes first");
    assert_eq!(post(&fake, "/api/v1", "*/*", TEARDOWN).await, StatusCode::OK);
    assert_eq!(post(&fake, "/api/v1/scheduler", "text/html", SCHEDULER_TEARDOWN).await, StatusCode::ACCEPTED);
}

#[tokio::test]
async fn operations_of_operators_are_accepted_for_later() {
    let fake = Arc::new(Fake::default());
    let reserve = r#"{"type":"RESERVE_RESOURCES","reserve_resources":{"agent_id":{"value":"S"}}}"#;
    assert_eq!(post(&fake, "/api/v1", "*/*", reserve).await, StatusCode::ACCEPTED);
    for (path, form, status) in [
        ("/reserve", "slaveId=S&resources=%5B%5D", StatusCode::ACCEPTED),
        ("/master/destroy-volumes", "slaveId=S&volumes=%5B%5D", StatusCode::ACCEPTED),
        ("/master/teardown/", "frameworkId=f", StatusCode::OK),
        ("/teardown", "", StatusCode::BAD_REQUEST),
    ] {
        assert_eq!(post(&fake, path, "*/*", form).await, status, "{path}");
    }
    assert_eq!(fake.calls.load(Ordering::Relaxed), 4);
    let get = Request::get("/teardown").body(Body::empty()).expect("a request");
    assert_eq!(ask(&fake, get).await.status(), StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test]
async fn operators_get_a_stream_in_the_encoding_that_they_accept() {
    let fake = Arc::new(Fake::default());
    for media_type in ["application/json", "application/x-protobuf"] {
        let request = Request::post("/api/v1")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, media_type)
            .body(r#"{"type":"SUBSCRIBE"}"#.into())
            .expect("a request");
        let response = ask(&fake, request).await;
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()[header::CONTENT_TYPE], media_type);
        assert!(!response.headers().contains_key(header::CONTENT_LENGTH));
        let body = axum::body::to_bytes(response.into_body(), 1_000).await.expect("a body");
        assert_eq!(body, format!("SUBSCRIBED {media_type}\nHEARTBEAT {media_type}\n"));
    }
    let refused = post(&fake, "/api/v1", "application/recordio", r#"{"type":"SUBSCRIBE"}"#).await;
    assert_eq!(refused, StatusCode::NOT_ACCEPTABLE);
}

#[tokio::test]
async fn a_framework_with_a_forbidden_role_gets_an_error_event() {
    let permissions = Permissions::Limited { reads: false, roles: ["batch".to_owned()].into() };
    let caller =
        Caller { principal: Some("ci".to_owned()), permissions, service_framework: None, ownership: None };
    let router = scheduler::router(Arc::new(Fake::default())).layer(axum::Extension(caller));
    let ask = async |mut call: serde_json::Value, member: &str| {
        call[member]["framework_info"] =
            json!({ "user": "", "name": "x", "role": "web", "id": { "value": "f" } });
        call["framework_id"] = json!({ "value": "f" });
        let request = Request::post("/api/v1/scheduler").header(header::CONTENT_TYPE, "application/json");
        let request = request.body(Body::from(call.to_string())).expect("a request");
        router.clone().oneshot(request).await.expect("an answer")
    };
    let response = ask(json!({ "type": "SUBSCRIBE" }), "subscribe").await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.headers().contains_key("mesos-stream-id"));
    let stream = axum::body::to_bytes(response.into_body(), 1_000).await.expect("it ends");
    let stream = String::from_utf8_lossy(&stream);
    let (_, event) = stream.split_once('\n').expect("a record");
    let event: serde_json::Value = serde_json::from_str(event).expect("a single event");
    let message = event["error"]["message"].as_str().unwrap_or_default();
    assert!(
        event["type"] == "ERROR" && message.contains("register framework f with roles { web }"),
        "{event}"
    );
    // Other calls are refused as a whole.
    let response = ask(json!({ "type": "UPDATE_FRAMEWORK" }), "update_framework").await;
    assert_eq!(response.status(), StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_follower_redirects_before_it_looks_at_anything() {
    let fake = Arc::new(Fake::default());
    fake.follows.store(true, Ordering::Relaxed);
    for path in ["/api/v1/scheduler?x=1", "/master/api/v1?x=1"] {
        let request = Request::get(path).body(Body::empty()).expect("a request");
        let answer = ask(&fake, request).await;
        assert_eq!(answer.status(), StatusCode::TEMPORARY_REDIRECT, "{path}");
        assert_eq!(answer.headers()[header::LOCATION], format!("//other:5050{path}"));
    }
    assert_eq!(fake.calls.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn paths_are_prefixes() {
    let fake = Arc::new(Fake::default());
    for path in ["/api/v1/scheduler/", "/master/api/v1/scheduler/x"] {
        assert_eq!(post(&fake, path, "*/*", SCHEDULER_TEARDOWN).await, StatusCode::ACCEPTED, "{path}");
    }
    for path in ["/api/v1/", "/api/v1/x", "/health/", "/state/x", "/master/version/x"] {
        assert_eq!(post(&fake, path, "*/*", TEARDOWN).await, StatusCode::OK, "{path}");
    }
    for path in ["/state.json", "/redirect/x", "/api", "/"] {
        assert_eq!(post(&fake, path, "*/*", TEARDOWN).await, StatusCode::NOT_FOUND, "{path}");
    }
}

#[tokio::test]
async fn redirect_names_the_leader_without_a_path() {
    let fake = Arc::new(Fake::default());
    for (path, follows) in [("/redirect", false), ("/master/redirect?x=1", true)] {
        fake.follows.store(follows, Ordering::Relaxed);
        let request = Request::get(path).body(Body::empty()).expect("a request");
        let answer = ask(&fake, request).await;
        assert_eq!(answer.status(), StatusCode::TEMPORARY_REDIRECT);
        let leader = if follows { "//other:5050" } else { "//me:5050" };
        assert_eq!(answer.headers()[header::LOCATION], leader);
    }
}

/// Makes a request without a body. Returns the status, the content type and the body.
async fn request(fake: &Arc<Fake>, method: &str, path: &str) -> (StatusCode, String, String) {
    let request = Request::builder().method(method).uri(path).body(Body::empty()).expect("a request");
    let answer = ask(fake, request).await;
    let kind = answer.headers().get(header::CONTENT_TYPE).map(|kind| kind.to_str().expect("text").to_owned());
    let status = answer.status();
    let body = axum::body::to_bytes(answer.into_body(), 10_000).await.expect("a body");
    (status, kind.unwrap_or_default(), String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn legacy_endpoints_read_their_parameters() {
    let fake = Arc::new(Fake::default());
    for (path, document) in [
        ("/state", "/state"),
        ("/master/state-summary", "/state-summary"),
        ("/slaves?slave_id=a&x=y", "/slaves?slave_id=a"),
        ("/master/frameworks/", "/frameworks"),
        ("/frameworks?framework_id=f", "/frameworks?framework_id=f"),
        ("/tasks?limit=-1&order=asc", "/tasks?limit=-1&offset=0&order=asc"),
        ("/master/tasks/x?task_id=t", "/tasks?task_id=t&limit=100&offset=0&order=desc"),
        ("/roles", "/roles"),
        ("/quota", "/quota"),
        ("/weights", "/weights"),
        ("/maintenance/status", "/maintenance/status"),
        ("/master/maintenance/schedule", "/maintenance/schedule"),
    ] {
        let answer = request(&fake, "GET", path).await;
        assert_eq!(
            answer,
            (StatusCode::OK, "application/json".to_owned(), format!("{document:?}")),
            "{path}"
        );
    }
}

#[tokio::test]
async fn what_cannot_be_changed_says_why() {
    let fake = Arc::new(Fake::default());
    for (method, path, status) in [
        ("POST", "/quota", StatusCode::BAD_REQUEST),
        ("PUT", "/master/weights", StatusCode::BAD_REQUEST),
        ("GET", "/machine/down", StatusCode::METHOD_NOT_ALLOWED),
        ("PUT", "/quota", StatusCode::METHOD_NOT_ALLOWED),
        ("POST", "/maintenance/status", StatusCode::METHOD_NOT_ALLOWED),
        ("POST", "/slaves", StatusCode::OK),
    ] {
        assert_eq!(request(&fake, method, path).await.0, status, "{method} {path}");
    }
    assert!(request(&fake, "POST", "/quota").await.2.contains("JSON"));
    assert_eq!(request(&fake, "PUT", "/quota").await.2, "Expecting one of { 'GET', 'POST', 'DELETE' }");
}

#[tokio::test]
async fn volumes_of_agents_are_removed_by_name() {
    let fake = Arc::new(Fake::default());
    for (volume, status) in [("shop_db", StatusCode::OK), ("shop_logs", StatusCode::CONFLICT)] {
        let path = format!("/mesita/v1/agents/S1/volumes/{volume}");
        assert_eq!(request(&fake, "DELETE", &path).await.0, status, "{volume}");
    }
}

#[tokio::test]
async fn documents_can_be_scripts() {
    let fake = Arc::new(Fake::default());
    let (status, kind, body) = request(&fake, "GET", "/roles?jsonp=page.show").await;
    assert_eq!((status, kind.as_str()), (StatusCode::OK, "text/javascript"));
    assert_eq!(body, "page.show(\"/roles\")");
    let (_, kind, body) = request(&fake, "GET", "/version?jsonp=f").await;
    assert!(kind == "text/javascript" && body.starts_with("f({\"version\":"), "{kind} {body}");
    let calls = fake.calls.load(Ordering::Relaxed);
    for path in ["/roles?jsonp=alert(1)", "/version?jsonp="] {
        assert_eq!(request(&fake, "GET", path).await.0, StatusCode::BAD_REQUEST, "{path}");
    }
    for (site, status) in [("cross-site", StatusCode::FORBIDDEN), ("same-origin", StatusCode::OK)] {
        let request = Request::get("/version?jsonp=f").header("sec-fetch-site", site);
        let answer = ask(&fake, request.body(Body::empty()).expect("a request")).await;
        assert_eq!(answer.status(), status, "{site}");
    }
    assert_eq!(fake.calls.load(Ordering::Relaxed), calls, "refused before anything is rendered");
}

#[tokio::test]
async fn large_responses_are_rendered_in_their_encoding() {
    let fake = Arc::new(Fake::default());
    for (accept, document) in [("*/*", "State Json"), ("application/x-protobuf", "State Protobuf")] {
        let request = Request::post("/api/v1")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, accept)
            .body(Body::from(r#"{"type":"GET_STATE"}"#))
            .expect("a request");
        let answer = ask(&fake, request).await;
        let body = axum::body::to_bytes(answer.into_body(), 10_000).await.expect("a body");
        assert_eq!(String::from_utf8_lossy(&body), document);
    }
}
