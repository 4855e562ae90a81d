//! Authenticates API callers and checks their permissions.
//!
//! `serve` identifies the client once per connection ([`Connection::of`]) and attaches the result to each request.
//! [`check`] authenticates the request: it either attaches a [`Caller`] or rejects the request. Every router then
//! checks that caller's permissions with [`authorize`], as does the leader for requests that another master forwarded.
//! A request without a caller has no permissions. If the token is later revoked or expires, `revocation` closes the
//! streams that it opened.
//!
//! A single-user cluster requires a token only from callers in containers (`container_callers`).
//!
//! Custom executors have tokens that only their agent knows. [`check`] lets their requests through without permissions,
//! and [`executor_caller`] determines which credentials they present.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderValue, Response, StatusCode, Uri, header};
use axum::middleware::Next;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesita_api::access::{ExecutorCaller, Permissions, is_executor_api, is_open_to_all, roles_of};
use mesita_api::http_names::{PROJECT_HEADER, TOKEN_FILE};
use mesita_api::project_scope::ProjectOwnership;
use mesita_api::v1::scheduler;
use mesita_base::exhaustion::Exhaustion;
use mesita_os::connection_owner::{self, OpenSocket};
use mesita_os::users;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::container_callers::{self, ClientSocket};
use super::error::Refusal;
use super::guard::refuse;
use super::own_cluster::OwnCluster;
use super::revocation::{end_input_with_access, end_with_access};

/// Who may use the APIs of a listener.
#[derive(Clone)]
pub enum Access {
    /// Every client that can connect.
    Open,
    /// The user of this process and root. For a listener on loopback, to which every local user can connect. In a
    /// container they need the cluster's token for power over the host.
    OwnCluster(Arc<OwnCluster>),
    /// Callers with a token.
    Tokens(Arc<dyn TokenCheck>),
}

impl Access {
    /// The rule for the listener at an address. If other machines can connect to a cluster of one user, that user
    /// wanted an open listener.
    #[must_use]
    pub fn at(self, listener: std::net::SocketAddr) -> Self {
        let knows_users = listener.ip().is_loopback();
        if matches!(self, Self::OwnCluster(_)) && !knows_users { Self::Open } else { self }
    }
}

/// Finds the callers to whom tokens belong.
pub trait TokenCheck: Send + Sync {
    /// Whether callers without a token are refused.
    fn is_required(&self) -> bool;

    /// Returns the caller to whom a token belongs. `name` is the user name, if the request has basic authentication.
    fn find(&self, name: Option<&str>, token: &str) -> Option<Caller>;

    /// Returns the caller for a request that acts on this project. A preview token has access to one preview at a time.
    fn for_project(&self, caller: Caller, project: &str) -> Caller;

    /// Changes when callers may have lost their access: a token was revoked or has expired, or the APIs begin to
    /// require tokens.
    fn changes(&self) -> watch::Receiver<()>;

    /// The file with the admin token of this node.
    fn own_file(&self) -> &Path;
}

/// The caller of an API.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The name of the caller's token. `None` if the caller needs no token.
    pub principal: Option<String>,
    /// What the caller may do.
    pub permissions: Permissions,
    /// The id of the built-in service framework. Callers with a token may not subscribe as this framework.
    pub service_framework: Option<String>,
    /// What the project of the token owns. Without this, such a token reaches nothing on agents.
    pub ownership: Option<Arc<dyn ProjectOwnership>>,
}

impl Caller {
    /// A caller without a name who may do everything, for listeners that require no token.
    #[must_use]
    pub fn anybody() -> Self {
        Self { principal: None, permissions: Permissions::Admin, service_framework: None, ownership: None }
    }

    /// A caller without any permission.
    #[must_use]
    pub fn nobody() -> Self {
        Self { permissions: Permissions::NONE, ..Self::anybody() }
    }

    /// The caller of a request. If the request has none, a caller without permissions.
    pub(super) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_else(Self::nobody)
    }

    /// Whether this caller may make a call of the scheduler API.
    ///
    /// # Errors
    /// The permission that the caller lacks.
    pub(super) fn check_scheduler(&self, call: &scheduler::Call) -> Result<(), String> {
        let subscribe = call.subscribe.as_ref().map(|subscribe| &subscribe.framework_info);
        let update = call.update_framework.as_ref().map(|update| &update.framework_info);
        for info in subscribe.into_iter().chain(update) {
            self.permissions.check_roles(roles_of(info))?;
            let id = info.id.as_ref().map(|id| &id.value);
            if id.is_some() && id == self.service_framework.as_ref() {
                return Err(
                    "this framework ID is reserved for the cluster's own services; subscribe without it"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }
}

/// What the server knows about the client of a connection. Every request carries this in its extensions.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    /// The client is on this machine, in the same network namespace.
    pub(super) is_local: bool,
    /// Address of the client.
    client: IpAddr,
    /// The client's socket, or why its user may not use the listener. Only for the rules that admit one user.
    socket: Option<Result<Arc<ClientSocket>, Denial>>,
}

/// Why a connection to a user's own cluster is not served.
#[derive(Clone, Debug, thiserror::Error)]
enum Denial {
    #[error("{0}")]
    Forbidden(String),
    /// The process could not look up the user of the connection.
    #[error("the mesita node {0}")]
    Exhausted(Exhaustion),
}

impl Connection {
    /// Identifies the client of an accepted connection.
    pub(super) async fn of(stream: &TcpStream, access: &Access) -> Self {
        let (Ok(remote), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
            let socket = Some(Err(Denial::Forbidden("the connection was closed".to_owned())));
            return Self { is_local: false, client: IpAddr::V4(Ipv4Addr::UNSPECIFIED), socket };
        };
        let is_local = remote.ip().to_canonical().is_loopback() || remote.ip() == local.ip();
        let mut socket = None;
        if matches!(access, Access::OwnCluster(_)) {
            let found = admitted(connection_owner::find_async(remote, local).await, users::own().uid);
            socket = Some(found.map(|found| Arc::new(ClientSocket::new(found.inode))));
        }
        Self { is_local, client: remote.ip().to_canonical(), socket }
    }
}

/// The header in which a master names the client of a request that it forwards to the leader.
pub(super) const FORWARDED_FOR: &str = "x-forwarded-for";

/// The address of a client. Only requests that another master forwards have no connection here, so no client can
/// pretend to have another address.
pub(super) fn address_of(request: &Parts) -> IpAddr {
    let named = || request.headers.get(FORWARDED_FOR)?.to_str().ok()?.parse().ok();
    match request.extensions.get::<Connection>() {
        Some(connection) => connection.client,
        None => named().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)),
    }
}

/// Returns the socket of a client, or why a cluster of the user `own` refuses it.
fn admitted(socket: std::io::Result<Option<OpenSocket>>, own: u32) -> Result<OpenSocket, Denial> {
    let whose = match socket {
        Ok(Some(socket)) if socket.user == own || socket.user == 0 => return Ok(socket),
        Ok(Some(socket)) => format!("this connection comes from {}", users::name_of(socket.user)),
        Ok(None) => "this connection does not come from a process in the same network namespace".to_owned(),
        Err(error) => match Exhaustion::of(&error) {
            Some(exhaustion) => return Err(Denial::Exhausted(exhaustion)),
            None => format!("the user of this connection cannot be determined ({error})"),
        },
    };
    Err(Denial::Forbidden(format!(
        "this cluster belongs to {}, but {whose}: `mesita dev`, `mesita with` and test clusters serve only \
         their own user and root. To serve multiple users, run `mesita node`, which uses tokens",
        users::name_of(own)
    )))
}

/// Authenticates a request, or refuses it if the sender may not use the listener.
pub(super) async fn check(State(access): State<Access>, mut request: Request, next: Next) -> Response<Body> {
    let authorization = request.headers().get(header::AUTHORIZATION).cloned();
    let path = request.uri().path();
    let connection = request.extensions().get::<Connection>();
    let found = match &access {
        Access::Open => Ok(Caller::anybody()),
        Access::OwnCluster(cluster) => match connection.and_then(|connection| connection.socket.clone()) {
            Some(Ok(socket)) => return container_callers::serve(cluster, &socket, request, next).await,
            _ if needs_no_caller(path) => Ok(Caller::nobody()),
            Some(Err(Denial::Forbidden(reason))) => Err(refuse(path, StatusCode::FORBIDDEN, reason)),
            Some(Err(denial @ Denial::Exhausted(_))) => {
                let mut response = refuse(path, StatusCode::INTERNAL_SERVER_ERROR, denial.to_string());
                // The next connection is checked again.
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                Err(response)
            }
            None => Err(refuse(
                path,
                StatusCode::FORBIDDEN,
                "cannot determine the user of this connection".to_owned(),
            )),
        },
        Access::Tokens(tokens) => {
            let is_local = connection.is_some_and(|connection| connection.is_local);
            let project = request.headers().get(PROJECT_HEADER).and_then(|name| name.to_str().ok());
            caller_with_token(tokens.as_ref(), authorization.as_ref(), path)
                .map(|caller| tokens.for_project(caller, project.unwrap_or_default()))
                .map_err(|problem| ask_for_token(path, problem, is_local.then(|| tokens.own_file())))
        }
    };
    let caller = match found {
        Ok(caller) => caller,
        Err(refusal) => return refusal,
    };
    request.extensions_mut().insert(caller);
    let Access::Tokens(tokens) = access else { return next.run(request).await };
    let uri = request.uri().clone();
    let request = end_input_with_access(
        request,
        end_of_access(Arc::clone(&tokens), authorization.clone(), uri.clone()),
    );
    let response = next.run(request).await;
    end_with_access(response, end_of_access(tokens, authorization, uri))
}

/// Completes when the node would refuse a request that it has admitted before.
async fn end_of_access(tokens: Arc<dyn TokenCheck>, authorization: Option<HeaderValue>, uri: Uri) {
    let mut changes = tokens.changes();
    while caller_with_token(tokens.as_ref(), authorization.as_ref(), uri.path()).is_ok() {
        if changes.changed().await.is_err() {
            // The node stops, which ends all streams.
            return std::future::pending().await;
        }
    }
}

/// Whether requests for this path may come from an unknown caller, who then has no permissions.
fn needs_no_caller(path: &str) -> bool {
    is_open_to_all(path) || is_executor_api(path)
}

/// Finds out how the sender of a request to the executor API proves who it is: as a caller who may do everything, or
/// with the token of an executor, which the agent checks.
pub(super) fn executor_caller(request: &Parts) -> Result<ExecutorCaller, Refusal> {
    if Caller::of(&request.extensions).permissions == Permissions::Admin {
        return Ok(ExecutorCaller::Admin);
    }
    match request.headers.get(header::AUTHORIZATION).and_then(credentials) {
        Some((None, token)) => Ok(ExecutorCaller::Token(token)),
        _ => {
            let problem = "executors must send the token from MESOS_EXECUTOR_AUTHENTICATION_TOKEN";
            Err(Refusal(Box::new(ask_for_token(request.uri.path(), problem, None))))
        }
    }
}

/// Finds the caller by the token of a request. A valid token counts even while the APIs do not require one, so that
/// operators can switch clients to tokens first.
fn caller_with_token(
    tokens: &dyn TokenCheck,
    authorization: Option<&HeaderValue>,
    path: &str,
) -> Result<Caller, &'static str> {
    let shown = authorization.map(credentials);
    let found = shown
        .as_ref()
        .and_then(|shown| shown.as_ref())
        .and_then(|(name, token)| tokens.find(name.as_deref(), token));
    match (found, shown) {
        (Some(caller), _) => Ok(caller),
        _ if !tokens.is_required() => Ok(Caller::anybody()),
        _ if needs_no_caller(path) => Ok(Caller::nobody()),
        (None, None) => Err("this API requires a token"),
        (None, Some(None)) => {
            Err("the Authorization header must be `Bearer TOKEN`, or `Basic` with a name and a token")
        }
        (None, Some(Some(_))) => {
            Err("the token is not valid (it was revoked, has expired, or belongs to another name or cluster)")
        }
    }
}

/// User name, if there is one, and token of an `Authorization` header.
pub(super) fn credentials(value: &HeaderValue) -> Option<(Option<String>, String)> {
    let (scheme, rest) = value.to_str().ok()?.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((None, rest.trim().to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?;
    let (name, token) = decoded.split_once(':')?;
    Some((Some(name.to_owned()), token.to_owned()))
}

/// A 401 response that says how to authenticate. Callers on this machine also learn the path of the node's own token
/// file, whose mode decides who can read it.
fn ask_for_token(path: &str, problem: &str, own_file: Option<&Path>) -> Response<Body> {
    let remedy = "send `Authorization: Bearer TOKEN`, or use basic authentication with the token's name and the \
         token; the mesita CLI reads the token from MESITA_TOKEN";
    unauthorized(path, format!("{problem}: {remedy}"), own_file)
}

/// A 401 response with this message.
pub(super) fn unauthorized(path: &str, message: String, own_file: Option<&Path>) -> Response<Body> {
    let mut response = refuse(path, StatusCode::UNAUTHORIZED, message);
    let headers = response.headers_mut();
    for scheme in ["Bearer realm=\"mesita\"", "Basic realm=\"mesita\", charset=\"UTF-8\""] {
        headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
    }
    if let Some(file) = own_file.and_then(|file| HeaderValue::from_str(&file.display().to_string()).ok()) {
        headers.insert(TOKEN_FILE, file);
    }
    response
}

/// Refuses a request if its caller lacks the permission for it.
pub(super) async fn authorize(request: Request, next: Next) -> Response<Body> {
    let caller = Caller::of(request.extensions());
    let path = request.uri().path();
    match caller.permissions.check_path(request.method().as_str(), path) {
        Ok(()) => next.run(request).await,
        Err(missing) => refuse(path, StatusCode::FORBIDDEN, missing),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_user_and_root_are_admitted() {
        let refusal_of = |user: std::io::Result<Option<u32>>, own| {
            admitted(user.map(|user| user.map(|user| OpenSocket { user, inode: 1 })), own)
                .err()
                .map(|denial| denial.to_string())
        };
        assert_eq!(refusal_of(Ok(Some(1_000)), 1_000), None);
        assert_eq!(refusal_of(Ok(Some(0)), 1_000), None);
        let other = refusal_of(Ok(Some(65_534)), 1_000).expect("refused");
        assert!(
            other.contains("65534") && other.contains("1000") && other.contains("mesita node"),
            "{other}"
        );
        assert!(refusal_of(Ok(Some(1_000)), 0).is_some(), "root's cluster is not everybody's");
        assert!(refusal_of(Ok(None), 0).expect("refused").contains("network namespace"));
        assert!(refusal_of(Err(std::io::Error::other("no table")), 0).expect("refused").contains("no table"));
        let exhausted = refusal_of(Err(std::io::Error::from_raw_os_error(24)), 0).expect("refused");
        assert!(exhausted.contains("file descriptors") && !exhausted.contains("belongs to"), "{exhausted}");
    }

    #[test]
    fn a_listener_for_other_machines_is_open_on_purpose() {
        let own = Access::OwnCluster(Arc::new(OwnCluster::new(Path::new("/data"))));
        let access = |address: &str| own.clone().at(address.parse().expect("an address"));
        for loopback in ["127.0.0.1:1", "[::1]:1"] {
            assert!(matches!(access(loopback), Access::OwnCluster(_)), "{loopback}");
        }
        for open in ["0.0.0.0:1", "10.0.0.1:1"] {
            assert!(matches!(access(open), Access::Open), "{open}");
        }
    }

    /// Knows one token until it is revoked: `secret` of the caller `ci`, who may only read.
    struct SingleToken {
        is_required: bool,
        is_revoked: watch::Sender<bool>,
        changes: watch::Sender<()>,
    }

    impl SingleToken {
        fn new(is_required: bool) -> Arc<Self> {
            let (is_revoked, changes) = (watch::channel(false).0, watch::channel(()).0);
            Arc::new(Self { is_required, is_revoked, changes })
        }
    }

    impl TokenCheck for SingleToken {
        fn is_required(&self) -> bool {
            self.is_required
        }

        fn find(&self, name: Option<&str>, token: &str) -> Option<Caller> {
            let permissions = Permissions::Limited { reads: true, roles: std::collections::BTreeSet::new() };
            let caller = Caller {
                principal: Some("ci".to_owned()),
                permissions,
                service_framework: None,
                ownership: None,
            };
            let is_valid = token == "secret" && !*self.is_revoked.borrow();
            (name.is_none_or(|name| name == "ci") && is_valid).then_some(caller)
        }

        fn for_project(&self, caller: Caller, _: &str) -> Caller {
            caller
        }

        fn changes(&self) -> watch::Receiver<()> {
            self.changes.subscribe()
        }

        fn own_file(&self) -> &Path {
            Path::new("/data/api-token")
        }
    }

    async fn ask(is_required: bool, method: &str, path: &str, authorization: Option<&str>) -> Response<Body> {
        use tower::ServiceExt as _;

        let access = Access::Tokens(SingleToken::new(is_required));
        let router = axum::Router::new()
            .fallback(|request: Request| async move {
                Caller::of(request.extensions()).principal.unwrap_or_default()
            })
            .layer(axum::middleware::from_fn(authorize))
            .layer(axum::middleware::from_fn_with_state(access, check));
        let mut request = Request::builder().method(method).uri(path);
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }
        router.oneshot(request.body(Body::empty()).expect("a request")).await.expect("an answer")
    }

    #[tokio::test]
    async fn requests_need_a_token_that_is_good_for_them() {
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        for good in ["Bearer secret".to_owned(), "bearer  secret ".to_owned(), basic("ci:secret")] {
            assert_eq!(ask(true, "GET", "/v2/apps", Some(&good)).await.status(), 200, "{good}");
            assert_eq!(ask(true, "POST", "/v2/apps", Some(&good)).await.status(), 403, "{good} only reads");
        }
        let bad =
            ["Bearer", "Bearer secre", "Bearer secrets", "Digest x", "Basic !", "secret"].map(str::to_owned);
        let bad = bad.into_iter().chain([basic("other:secret"), basic("secret"), basic("ci:")]);
        for authorization in bad.map(Some).chain([None]) {
            let answer = ask(true, "GET", "/v2/apps", authorization.as_deref()).await;
            assert_eq!(answer.status(), 401, "{authorization:?}");
            let schemes: Vec<_> = answer.headers().get_all("www-authenticate").iter().collect();
            assert_eq!(schemes.len(), 2, "{schemes:?}");
            assert!(!answer.headers().contains_key(TOKEN_FILE), "only this machine is told of files");
        }
        for path in ["/api/v1/executor", "/slave(1)/api/v1/executor/"] {
            // The token may be that of an executor, but only the handler of that API accepts such a caller.
            assert_eq!(ask(true, "POST", path, Some("Bearer of-an-executor")).await.status(), 403, "{path}");
        }
        for path in ["/ping", "/health"] {
            assert_eq!(ask(true, "GET", path, None).await.status(), 200, "load balancers ask {path}");
        }
        // While the APIs do not require tokens, a valid token still counts.
        assert_eq!(ask(false, "POST", "/v2/apps", None).await.status(), 200);
        assert_eq!(ask(false, "POST", "/v2/apps", Some("Basic old")).await.status(), 200);
        assert_eq!(ask(false, "POST", "/v2/apps", Some("Bearer secret")).await.status(), 403);
    }

    #[tokio::test]
    async fn a_stream_ends_with_its_token() {
        use futures_util::{FutureExt as _, StreamExt as _};
        use tower::ServiceExt as _;

        let tokens = SingleToken::new(true);
        let stream = || async {
            let events = futures_util::stream::pending::<Result<String, std::convert::Infallible>>();
            ([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(events))
        };
        let access = Access::Tokens(Arc::clone(&tokens) as _);
        let router = axum::Router::new()
            .route("/v2/events", axum::routing::get(stream))
            .layer(axum::middleware::from_fn_with_state(access, check));
        let request = Request::get("/v2/events").header("Authorization", "Bearer secret");
        let response = router.oneshot(request.body(Body::empty()).expect("a request")).await;
        let mut body = response.expect("an answer").into_body().into_data_stream();
        assert!(body.next().now_or_never().is_none());
        tokens.changes.send_replace(());
        assert!(body.next().now_or_never().is_none(), "the change concerns another token");
        tokens.is_revoked.send_replace(true);
        tokens.changes.send_replace(());
        assert!(matches!(body.next().now_or_never(), Some(None)), "the stream has ended");
    }
}
