//! An ingress on loopback, with scripted instances and clients.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use mesita_api::config::IngressConfig;
use mesita_api::discovery::{DirectoryChange, Endpoint, TaskPort};
use mesita_api::ingress::{IngressState, Route, TaskIngress, TaskPortNumber, TaskRoute};
use mesita_api::interfaces::{TaskConnection, TaskNetwork};
use mesita_definitions::route_rules::RouteRules;
use mesita_definitions::routes::RequestedRules;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_rustls::client::TlsStream;

use crate::core::published::RulePublisher;
use crate::run::{Ingress, Limits, Listeners, NewListeners};

/// Time limit of every wait.
const DEADLINE: Duration = Duration::from_secs(60);
pub(super) const HOST: &str = "shop.example";
const FRAMEWORK: &str = "marathon-1";

/// Connects to ports on loopback, and notes the listeners of the ingress.
#[derive(Debug, Default)]
pub(super) struct Loopback {
    /// Connections to these ports hang, as those to a lost machine do.
    pub(super) silent: Mutex<Vec<u16>>,
    /// The bound addresses, by those that the ingress has asked for.
    open: Mutex<BTreeMap<SocketAddr, SocketAddr>>,
}

#[async_trait]
impl TaskNetwork for Loopback {
    async fn connect_to_task(&self, port: &TaskPort) -> Option<io::Result<TaskConnection>> {
        if self.silent.lock().unwrap().contains(&port.number) {
            std::future::pending::<()>().await;
        }
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port.number)).await;
        Some(stream.map(|stream| TaskConnection { stream: Box::new(stream), is_own_machine: false }))
    }
}

/// The tests tell the listeners apart by these ports, and bind free ones in their place.
pub(super) const HTTP: u16 = 80;
pub(super) const HTTPS: u16 = 443;

impl Listeners for Loopback {
    fn open(&self, address: SocketAddr) -> io::Result<std::net::TcpListener> {
        let listener = NewListeners.open((Ipv4Addr::LOCALHOST, 0).into())?;
        self.open.lock().unwrap().insert(address, listener.local_addr()?);
        Ok(listener)
    }

    fn close(&self, address: SocketAddr) {
        self.open.lock().unwrap().remove(&address);
    }
}

/// A running ingress.
pub(super) struct TestIngress {
    pub(super) ingress: Ingress,
    pub(super) network: Arc<Loopback>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) running: JoinHandle<()>,
    changes: mpsc::Sender<Vec<DirectoryChange>>,
}

impl TestIngress {
    pub(super) fn start(change: impl FnOnce(&mut IngressConfig, &mut Limits)) -> Self {
        // Only the tests of a timeout may reach it, however busy the machine is.
        let long = DEADLINE * 2;
        let mut limits = Limits {
            head_timeout: long,
            connect_timeout: long,
            check_interval: Duration::from_millis(10),
            ..Limits::default()
        };
        let mut config = IngressConfig::default();
        for (listen, port) in [(&mut config.http, HTTP), (&mut config.https, HTTPS)] {
            listen.as_mut().unwrap().address.set_port(port);
        }
        change(&mut config, &mut limits);
        let (network, (changes, receiver)) = (Arc::new(Loopback::default()), mpsc::channel(4));
        let (ingress, (stop, mut stopped)) =
            (Ingress::with_limits(config, network.clone(), limits), watch::channel(false));
        let (own, listeners) = (ingress.clone(), network.clone());
        let stopped = async move { drop(stopped.wait_for(|is_stopped| *is_stopped).await) };
        let running = tokio::spawn(async move { own.run(receiver, listeners, stopped).await });
        Self { ingress, network, stop, running, changes }
    }

    /// An ingress with one route for [`HOST`], and instances at these ports.
    pub(super) async fn serving(ports: &[u16], change: impl FnOnce(&mut IngressConfig, &mut Limits)) -> Self {
        let (proxy, route) = (Self::start(change), route(""));
        let tasks = ports.iter().map(|port| DirectoryChange::Task(Arc::new(task(&route, *port))));
        proxy.apply(tasks.chain([state(vec![route.clone()], |_| {})]).collect()).await;
        proxy
    }

    /// Applies changes, and waits until requests see them.
    pub(super) async fn apply(&self, changes: Vec<DirectoryChange>) {
        let mut tables = self.ingress.shared.table.subscribe();
        self.changes.send(changes).await.unwrap();
        in_time(tables.changed()).await.unwrap();
    }

    pub(super) fn listener(&self, port: u16) -> Option<SocketAddr> {
        self.network
            .open
            .lock()
            .unwrap()
            .iter()
            .find(|(asked, _)| asked.port() == port)
            .map(|(_, bound)| *bound)
    }

    pub(super) async fn connect(&self, port: u16) -> TcpStream {
        TcpStream::connect(until(|| self.listener(port)).await).await.unwrap()
    }

    /// Opens a connection, and sends a text.
    pub(super) async fn begin(&self, text: impl AsRef<[u8]>) -> TcpStream {
        let mut stream = self.connect(HTTP).await;
        stream.write_all(text.as_ref()).await.unwrap();
        stream
    }

    /// Sends a request for [`HOST`], and returns the whole response. Each of the headers ends with a line break.
    pub(super) async fn send(&self, start: &str, headers: &str, body: &str) -> String {
        let request = format!("{start} HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n{headers}\r\n{body}");
        read_to_end(&mut self.begin(request).await).await
    }

    /// Does a TLS handshake as a client that trusts the certificate in `pem`.
    pub(super) async fn handshake(
        &self,
        host: &str,
        pem: &str,
        protocol: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let mut authorities = rustls::RootCertStore::empty();
        authorities.add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config =
            rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let mut config = config.unwrap().with_root_certificates(authorities).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        connector.connect(host.to_owned().try_into().unwrap(), self.connect(HTTPS).await).await
    }

    pub(super) fn metrics(&self) -> String {
        mesita_api::metrics::to_prometheus(&self.ingress.metrics())
    }
}

pub(super) fn route(path: &str) -> Route {
    let app = if path.is_empty() { "/shop/web".to_owned() } else { format!("/shop{path}") };
    Route { host: HOST.to_owned(), path: path.to_owned(), app, ..Route::default() }
}

pub(super) fn state(routes: Vec<Route>, change: impl FnOnce(&mut IngressState)) -> DirectoryChange {
    let mut state = IngressState { framework_id: FRAMEWORK.to_owned(), routes, ..IngressState::default() };
    change(&mut state);
    DirectoryChange::Ingress(Arc::new(state))
}

/// A ready task of a route's app.
pub(super) fn task(route: &Route, number: u16) -> Endpoint {
    let port = TaskPortNumber { number, is_host_port: true };
    let served = TaskRoute { host: route.host.clone(), path: route.path.clone(), port, is_http2: false };
    Endpoint {
        task_id: format!("{}{number}._app.1", crate::core::plan::task_prefix(&route.app)).into(),
        framework_id: FRAMEWORK.into(),
        framework: "marathon".to_owned(),
        name: "web".to_owned(),
        has_discovery_name: false,
        agent_id: "S0".into(),
        addresses: Vec::new(),
        is_in_bridge: false,
        ports: Vec::new(),
        service: None,
        network_names: BTreeMap::new(),
        is_ready: true,
        is_stopping: false,
        replica: None,
        ingress: TaskIngress { routes: vec![served], ..TaskIngress::default() },
    }
}

/// A port whose connections the test serves itself.
pub(super) async fn scripted() -> (TcpListener, u16) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Accepts a connection, and reads the head of a request.
pub(super) async fn accept(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = in_time(listener.accept()).await.unwrap();
    let head = read_until(&mut stream, "\r\n\r\n").await;
    (stream, head)
}

/// Starts an instance that answers with its port, and with the request as it has arrived.
pub(super) async fn echo() -> u16 {
    let (listener, port) = scripted().await;
    let answer = move |request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let mut text = format!("instance {port}\n{} {}\n", head.method, head.uri);
        text.extend(
            head.headers.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())),
        );
        let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from([text.as_bytes(), b"\n", &body].concat()))))
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)));
        }
    });
    port
}

pub(super) async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("an end in time")
}

pub(super) async fn until<T>(mut condition: impl FnMut() -> Option<T>) -> T {
    let mut checks = tokio::time::interval(Duration::from_millis(2));
    in_time(async {
        loop {
            checks.tick().await;
            if let Some(value) = condition() {
                return value;
            }
        }
    })
    .await
}

pub(super) async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let byte = in_time(stream.read_u8()).await;
        text.push(byte.unwrap_or_else(|error| panic!("{error} before {end:?} after {text:?}")).into());
    }
    text
}

/// Reads until the connection ends or breaks.
pub(super) async fn read_to_end(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    while in_time(stream.read_buf(&mut bytes)).await.is_ok_and(|count| count > 0) {}
    String::from_utf8_lossy(&bytes).into_owned()
}

#[track_caller]
pub(super) fn assert_status(response: &str, status: u16) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "expected {status}: {response}");
}

/// The state with these routes, each with its rules as JSON, or with `null`.
pub(super) fn ruled_state(routes: &[(Route, Value)]) -> DirectoryChange {
    let mut publisher = RulePublisher::default();
    let mut published = Vec::new();
    for (route, rules) in routes {
        let mut route = route.clone();
        if !rules.is_null() {
            let rules = RequestedRules {
                rules: RouteRules::parse(&rules.to_string()).unwrap(),
                password_secret: None,
            };
            publisher.attach(&mut route, &rules, &|_| None).unwrap();
        }
        published.push(route);
    }
    state(published, |state| publisher.finish(state))
}

/// Routes of one app at these paths of [`HOST`].
pub(super) fn routes_of_web(rules: &[(&str, Value)]) -> Vec<(Route, Value)> {
    rules
        .iter()
        .map(|(path, rules)| (Route { path: (*path).to_owned(), ..route("") }, rules.clone()))
        .collect()
}

impl TestIngress {
    /// An ingress with one instance that serves routes with these paths and rules.
    pub(super) async fn with_rules(
        port: u16,
        rules: &[(&str, Value)],
        change: impl FnOnce(&mut IngressConfig, &mut Limits),
    ) -> Self {
        let (proxy, routes) = (Self::start(change), routes_of_web(rules));
        let mut instance = task(&routes[0].0, port);
        instance.ingress.routes =
            routes.iter().flat_map(|(route, _)| task(route, port).ingress.routes).collect();
        proxy.apply(vec![DirectoryChange::Task(Arc::new(instance)), ruled_state(&routes)]).await;
        proxy
    }
}
