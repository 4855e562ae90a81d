//! Status codes and content negotiation of an agent's operator API, without sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use mesita_api::access::ExecutorCaller;
use mesita_api::interfaces::{
    AgentApi, AgentDocument, ContainerApi, ContainerInput, ContainerOutput, ExecutorApi, FileChunk,
    FileEntry, LaunchOutcome, SubscriptionStream,
};
use mesita_api::v1::agent::call::{LaunchContainer, LaunchNestedContainerSession};
use mesita_api::v1::agent::process_io::{Data, Type, data};
use mesita_api::v1::agent::response::{Type as AnswerType, WaitContainer};
use mesita_api::v1::agent::{Call, ProcessIo, Response as Answer};
use mesita_api::v1::{self, executor};
use mesita_api::{ApiError, recordio};
use mesita_base::id::AgentId;
use tower::ServiceExt;

use super::{Caller, agent_router};

/// An agent with a container `c`, which ended with exit code 3 and has a busy input.
#[derive(Default)]
struct FakeAgent {
    is_recovering: AtomicBool,
}

fn find(id: &v1::ContainerId) -> Result<(), ApiError> {
    if id.value == "c" { Ok(()) } else { Err(ApiError::NotFound("no such container".to_owned())) }
}

fn printed(text: &str) -> ProcessIo {
    let data = Data { r#type: Some(data::Type::Stdout.into()), data: Some(text.as_bytes().to_vec()) };
    ProcessIo { r#type: Some(Type::Data.into()), data: Some(data), control: None }
}

#[async_trait]
impl AgentApi for FakeAgent {
    fn agent_id(&self) -> Option<AgentId> {
        None
    }

    async fn list_files(&self, _path: String) -> Result<Vec<FileEntry>, ApiError> {
        Ok(Vec::new())
    }

    async fn read_file(
        &self,
        _path: String,
        _offset: u64,
        _length: Option<u64>,
    ) -> Result<FileChunk, ApiError> {
        Ok(FileChunk { size: 0, data: Vec::new() })
    }

    async fn read_state(&self, _call: Call) -> Result<Answer, ApiError> {
        Ok(Answer { r#type: Some(AnswerType::GetState.into()), ..Answer::default() })
    }

    async fn legacy_document(&self, document: AgentDocument) -> Result<String, ApiError> {
        Ok(format!("[\"{document:?}\"]"))
    }

    async fn get_metrics(&self) -> Result<Vec<v1::Metric>, ApiError> {
        Ok(Vec::new())
    }
}

#[async_trait]
impl ContainerApi for FakeAgent {
    fn has_recovered(&self) -> Result<(), ApiError> {
        if self.is_recovering.load(Ordering::Relaxed) {
            return Err(ApiError::Unavailable("recovering".to_owned()));
        }
        Ok(())
    }

    async fn launch(&self, launch: LaunchContainer) -> Result<LaunchOutcome, ApiError> {
        let is_known = find(&launch.container_id).is_ok();
        Ok(if is_known { LaunchOutcome::AlreadyRunning } else { LaunchOutcome::Launched })
    }

    async fn wait(&self, id: v1::ContainerId) -> Result<WaitContainer, ApiError> {
        find(&id).map(|()| WaitContainer { exit_status: Some(768), ..WaitContainer::default() })
    }

    async fn kill(&self, id: v1::ContainerId, signal: i32) -> Result<(), ApiError> {
        assert_eq!(signal, 9, "the default");
        find(&id)
    }

    async fn remove(&self, id: v1::ContainerId) -> Result<(), ApiError> {
        find(&id)
    }

    async fn open_session(
        &self,
        launch: LaunchNestedContainerSession,
    ) -> Result<Option<ContainerOutput>, ApiError> {
        let is_known = find(&launch.container_id).is_ok();
        Ok((!is_known).then(|| stream::iter([printed("hello")]).boxed()))
    }

    async fn attach_output(&self, id: v1::ContainerId) -> Result<ContainerOutput, ApiError> {
        find(&id).map(|()| stream::iter([printed("hello")]).boxed())
    }

    async fn attach_input(&self, id: v1::ContainerId, input: ContainerInput) -> Result<(), ApiError> {
        find(&id)?;
        match input.try_collect::<Vec<_>>().await?.len() {
            0 => Ok(()),
            _ => Err(ApiError::Conflict("another client is attached".to_owned())),
        }
    }
}

#[async_trait]
impl ExecutorApi for FakeAgent {
    async fn subscribe(
        &self,
        _call: executor::Call,
        _caller: ExecutorCaller,
    ) -> Result<SubscriptionStream<executor::Event>, ApiError> {
        Err(ApiError::Unavailable("no executors here".to_owned()))
    }

    async fn call(&self, _call: executor::Call, _caller: ExecutorCaller) -> Result<(), ApiError> {
        Ok(())
    }
}

fn router(agent: &Arc<FakeAgent>) -> Router {
    agent_router(Arc::clone(agent) as _, Arc::clone(agent) as _, Arc::clone(agent) as _)
        .layer(axum::Extension(Caller::anybody()))
}

const JSON: (&str, &str) = ("Content-Type", "application/json");
const RECORDIO: &str = "application/recordio";

async fn post(path: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Response<Body> {
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(body.into()).expect("a request");
    router(&Arc::default()).oneshot(request).await.expect("an answer")
}

async fn text(answer: Response<Body>) -> String {
    let body = axum::body::to_bytes(answer.into_body(), 10_000).await.expect("a body");
    String::from_utf8_lossy(&body).into_owned()
}

fn call(kind: &str, member: &str) -> String {
    format!(r#"{{"type":"{kind}","{}":{member}}}"#, kind.to_lowercase())
}

const KNOWN: &str = r#"{"container_id":{"value":"c"}}"#;
const UNKNOWN: &str = r#"{"container_id":{"value":"x"}}"#;
const NESTED: &str = r#"{"container_id":{"value":"c","parent":{"value":"p"}}}"#;
const NEW_NESTED: &str = r#"{"container_id":{"value":"x","parent":{"value":"p"}}}"#;

#[tokio::test]
async fn calls_about_containers_have_the_codes_of_mesos() {
    for (kind, member, wanted) in [
        ("LAUNCH_CONTAINER", UNKNOWN, 200),
        ("LAUNCH_CONTAINER", KNOWN, 202),
        ("LAUNCH_NESTED_CONTAINER", NESTED, 202),
        ("LAUNCH_NESTED_CONTAINER", KNOWN, 400),
        ("LAUNCH_NESTED_CONTAINER_SESSION", NESTED, 202),
        ("WAIT_CONTAINER", KNOWN, 200),
        ("WAIT_CONTAINER", UNKNOWN, 404),
        ("WAIT_NESTED_CONTAINER", KNOWN, 400),
        ("KILL_CONTAINER", KNOWN, 200),
        ("KILL_NESTED_CONTAINER", NEW_NESTED, 404),
        ("REMOVE_CONTAINER", UNKNOWN, 404),
        ("REMOVE_NESTED_CONTAINER", NESTED, 200),
        ("ATTACH_CONTAINER_OUTPUT", UNKNOWN, 404),
        ("ATTACH_CONTAINER_INPUT", KNOWN, 415),
        ("REMOVE_CONTAINER", "{}", 400),
    ] {
        let answer = post("/api/v1", &[JSON], call(kind, member)).await;
        assert_eq!(answer.status(), wanted, "{kind} {member}");
    }
    assert_eq!(
        text(post("/api/v1", &[JSON], call("WAIT_CONTAINER", KNOWN)).await).await,
        r#"{"type":"WAIT_CONTAINER","wait_container":{"exit_status":768}}"#
    );
    assert_eq!(
        text(post("/api/v1", &[JSON], call("WAIT_NESTED_CONTAINER", NESTED)).await).await,
        r#"{"type":"WAIT_NESTED_CONTAINER","wait_nested_container":{"exit_status":768}}"#
    );
}

#[tokio::test]
async fn streams_are_records_in_the_form_that_the_client_accepts() {
    let launch = call("LAUNCH_NESTED_CONTAINER_SESSION", NEW_NESTED);
    let record = r#"{"type":"DATA","data":{"type":"STDOUT","data":"aGVsbG8="}}"#;
    let framed = format!("{}\n{record}", record.len());
    let answer = post("/api/v1", &[JSON, ("Accept", RECORDIO)], launch.clone()).await;
    assert_eq!(answer.status(), StatusCode::OK);
    assert_eq!(answer.headers()[header::CONTENT_TYPE], RECORDIO);
    assert_eq!(answer.headers()["message-content-type"], "application/json");
    assert_eq!(text(answer).await, framed);
    let answer = post("/api/v1", &[JSON], launch.clone()).await;
    assert_eq!(answer.headers()[header::CONTENT_TYPE], "application/json");
    assert!(!answer.headers().contains_key("message-content-type"));
    assert_eq!(text(answer).await, framed);
    let html = ("Message-Accept", "text/html");
    for headers in [&[JSON, ("Accept", RECORDIO), html][..], &[JSON, html], &[JSON, ("Accept", "text/html")]]
    {
        assert_eq!(post("/api/v1", headers, launch.clone()).await.status(), 406, "{headers:?}");
    }
    let single = call("WAIT_CONTAINER", KNOWN);
    assert_eq!(post("/api/v1", &[JSON, ("Accept", RECORDIO)], single.clone()).await.status(), 406);
    let records = ("Message-Content-Type", "application/json");
    assert_eq!(post("/api/v1", &[JSON, records], single).await.status(), 415);
}

#[tokio::test]
async fn input_arrives_as_records() {
    let first = |id: &str| {
        format!(
            r#"{{"type":"ATTACH_CONTAINER_INPUT","attach_container_input":{{"type":"CONTAINER_ID","container_id":{{"value":"{id}"}}}}}}"#
        )
    };
    let input = r#"{"type":"ATTACH_CONTAINER_INPUT","attach_container_input":{"type":"PROCESS_IO","process_io":{"type":"DATA","data":{"type":"STDIN","data":"eA=="}}}}"#;
    let body = |calls: &[&str]| -> Vec<u8> {
        calls.iter().flat_map(|call| recordio::encode(call.as_bytes())).collect()
    };
    let headers = [("Content-Type", RECORDIO), ("Message-Content-Type", "application/json")];
    let known = first("c");
    for (body, wanted) in [
        (body(&[&known]), 200),
        (body(&[&known, input]), 409),
        (body(&[&first("x")]), 404),
        (body(&[&known, &known]), 400),
        (body(&[input]), 400),
        (body(&[&call("WAIT_CONTAINER", KNOWN)]), 415),
        (b"x".to_vec(), 400),
        (Vec::new(), 400),
    ] {
        let shown = String::from_utf8_lossy(&body).into_owned();
        assert_eq!(post("/api/v1", &headers, body).await.status(), wanted, "{shown}");
    }
    for (headers, wanted) in [
        (vec![headers[0]], 400),
        (vec![headers[0], ("Message-Content-Type", "text/plain")], 415),
        (vec![headers[0], headers[1], ("Accept", RECORDIO)], 406),
    ] {
        assert_eq!(post("/api/v1", &headers, body(&[&known])).await.status(), wanted, "{headers:?}");
    }
}

#[tokio::test]
async fn paths_are_prefixes_with_and_without_that_of_the_agent() {
    let get_state = r#"{"type":"GET_STATE"}"#;
    for path in ["/api/v1", "/api/v1/operator", "/api/v1/state", "/slave(1)/api/v1/"] {
        let answer = post(path, &[JSON], get_state).await;
        assert_eq!((answer.status(), text(answer).await.as_str()), (StatusCode::OK, get_state), "{path}");
    }
    for (path, wanted) in [
        ("/api/v1/resource_provider", 501),
        ("/slave(1)/api/v1/resource_provider", 501),
        ("/state/x", 200),
        ("/slave(1)/monitor/statistics", 200),
        ("/state.json", 404),
    ] {
        assert_eq!(post(path, &[JSON], get_state).await.status(), wanted, "{path}");
    }
    let answer = post("/slave(1)/containers?jsonp=app.show&show_nested=true", &[], "").await;
    assert_eq!(answer.headers()[header::CONTENT_TYPE], "text/javascript");
    let wanted = r#"app.show(["Containers { show_nested: true, show_standalone: false }"])"#;
    assert_eq!(text(answer).await, wanted);
    assert_eq!(post("/state?jsonp=a()", &[], "").await.status(), 400);
    let other_site = ("Sec-Fetch-Site", "cross-site");
    assert_eq!(post("/state?jsonp=a", &[other_site], "").await.status(), 403);
}

#[tokio::test]
async fn an_agent_that_recovers_answers_nothing_else() {
    let agent = Arc::new(FakeAgent::default());
    agent.is_recovering.store(true, Ordering::Relaxed);
    let status = |request: Request<Body>| {
        let router = router(&agent);
        async move { router.oneshot(request).await.expect("an answer").status() }
    };
    let get = || Request::get("/api/v1").body(Body::empty()).expect("a request");
    assert_eq!(status(get()).await, StatusCode::SERVICE_UNAVAILABLE);
    agent.is_recovering.store(false, Ordering::Relaxed);
    assert_eq!(status(get()).await, StatusCode::METHOD_NOT_ALLOWED);
}
