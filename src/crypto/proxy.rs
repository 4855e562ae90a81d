//! Sends requests to servers outside the cluster, directly or through an HTTP proxy.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response, Uri, header};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
pub use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tower_service::Service;

use crate::http_connection::{Body, HttpConnection};
use crate::tls_client::{Connector, ServerStream, connector, tcp};

/// Time after which [`dial`] also tries a direct connection if the proxy has not responded.
const PROXY_HEAD_START: Duration = Duration::from_secs(2);
/// How long [`dial`] tries a direct connection after the proxy has failed. A firewall may drop it silently.
const DIRECT_FALLBACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The error of a socket, of TLS, of a proxy or of HTTP.
pub type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The proxies in the environment.
#[must_use]
pub fn configured() -> Matcher {
    matcher(|name| std::env::var(name).ok())
}

/// Reads the proxy variables, including the forms that Docker accepts and hyper-util does not.
fn matcher(variable: impl Fn(&str) -> Option<String>) -> Matcher {
    let read = |name: &str| {
        let mut values =
            [name.to_ascii_uppercase(), name.to_owned()].into_iter().filter_map(|name| variable(&name));
        values.find(|value| !value.is_empty()).unwrap_or_default()
    };
    let proxy = |name: &str| match read(name).rsplit_once('@') {
        Some((credentials, address)) => format!("{}@{address}", credentials.replace('@', "%40")),
        None => read(name),
    };
    let exceptions = read("no_proxy");
    let exceptions = Vec::from_iter(exceptions.split(',').map(str::trim).map(host_pattern));
    // In a CGI program, a client's `Proxy` header becomes `HTTP_PROXY`.
    if exceptions.contains(&"*") || variable("REQUEST_METHOD").is_some() {
        return Matcher::builder().build();
    }
    let proxies =
        Matcher::builder().all(proxy("all_proxy")).http(proxy("http_proxy")).https(proxy("https_proxy"));
    proxies.no(exceptions.join(",")).build()
}

/// An entry of `no_proxy` without a leading wildcard or a port.
fn host_pattern(entry: &str) -> &str {
    let is_ipv6 = !entry.starts_with('[') && entry.matches(':').count() > 1;
    let host = match entry.rsplit_once(':') {
        Some((host, port)) if !is_ipv6 && port.parse::<u16>().is_ok() => host,
        _ => entry,
    };
    host.strip_prefix("*.").unwrap_or(host).trim_matches(['[', ']'])
}

/// Sends a request with a whole URL on a new connection. The body of the response needs the returned connection.
///
/// # Errors
/// The server or the proxy does not answer.
pub async fn send(
    request: Request<Body>,
    proxy: Option<&Intercept>,
) -> Result<(Response<Incoming>, HttpConnection), AnyError> {
    let (mut head, body) = request.into_parts();
    let mut connection = HttpConnection::open(connect(&head.uri, proxy).await?).await?;
    head.headers.insert(header::HOST, address_of(&head.uri).try_into()?);
    head.headers.insert(header::USER_AGENT, header::HeaderValue::from_static("mesita"));
    // A proxy reads requests without TLS, and needs their whole URL.
    if let Some(proxy) = proxy.filter(|_| head.uri.scheme_str() != Some("https")) {
        head.headers.extend(proxy.basic_auth().map(|login| (header::PROXY_AUTHORIZATION, login.clone())));
    } else {
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        head.uri = format!("{}{query}", head.uri.path()).parse()?;
    }
    Ok((connection.send(Request::from_parts(head, body)).await?, connection))
}

/// The host of a URL, with the port if it has one.
pub fn address_of(url: &Uri) -> String {
    let host = url.host().unwrap_or_default();
    url.port_u16().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// Names a server and its proxy in a message.
pub fn route(url: &Uri, proxy: Option<&Intercept>) -> String {
    match proxy {
        Some(proxy) => format!("{} through the proxy {}", address_of(url), address_of(proxy.uri())),
        None => address_of(url),
    }
}

/// Opens the connection for a request: to its server, to its proxy, or with TLS through its proxy.
async fn connect(url: &Uri, proxy: Option<&Intercept>) -> Result<Box<dyn ServerStream>, AnyError> {
    let Some(proxy) = proxy else { return open(connector(tcp(), url)?, url).await };
    if url.scheme_str() != Some("https") {
        return open(to_proxy(proxy)?, proxy.uri()).await;
    }
    open(connector(tunnel(proxy)?, url)?, url).await
}

fn to_proxy(proxy: &Intercept) -> Result<Connector<HttpConnector>, AnyError> {
    if !matches!(proxy.uri().scheme_str(), Some("http" | "https")) {
        return Err(
            "SOCKS proxies are not supported; use an HTTP proxy, or add the server to no_proxy".into()
        );
    }
    Ok(connector(tcp(), proxy.uri())?)
}

fn tunnel(proxy: &Intercept) -> Result<Tunnel<Connector<HttpConnector>>, AnyError> {
    let tunnel = Tunnel::new(proxy.uri().clone(), to_proxy(proxy)?);
    Ok(match proxy.basic_auth() {
        Some(authorization) => tunnel.with_auth(authorization.clone()),
        None => tunnel,
    })
}

/// Opens the connection on which a client speaks TLS with the server of an `https` URL. If a proxy applies, it opens a tunnel.
/// It falls back to `direct` if the proxy fails or is slow, because the server may be inside the company's network without
/// being listed in `no_proxy`. Other schemes, and loopback addresses, never use the proxy.
///
/// # Errors
/// The server is unreachable. If a proxy applies, the error is the proxy's.
pub async fn dial<E, F>(
    url: &Uri,
    proxies: &Matcher,
    direct: impl Fn() -> F,
) -> Result<Box<dyn ServerStream>, E>
where
    E: From<io::Error>,
    F: Future<Output = Result<Box<dyn ServerStream>, E>>,
{
    let may_use_proxy = url.scheme_str() == Some("https") && !url.host().is_some_and(is_loopback);
    let proxy = proxies.intercept(url).filter(|_| may_use_proxy);
    let Some(proxy) = proxy else { return direct().await };
    let late_direct = async {
        tokio::time::sleep(PROXY_HEAD_START).await;
        direct().await.ok()
    };
    let tunneled = tokio::select! {
        tunneled = Box::pin(async { open(tunnel(&proxy)?, url).await }) => tunneled,
        Some(stream) = Box::pin(late_direct) => return Ok(stream),
    };
    let problem = match tunneled {
        Ok(stream) => return Ok(stream),
        Err(error) => format!("cannot connect to {}: {error}", route(url, Some(&proxy))),
    };
    match tokio::time::timeout(DIRECT_FALLBACK_TIMEOUT, direct()).await {
        Ok(Ok(stream)) => Ok(stream),
        // Most networks with a proxy block direct connections, so the proxy's error is the useful one.
        Ok(Err(_)) | Err(_) => Err(io::Error::other(problem).into()),
    }
}

/// Whether the host of a URL is this machine. A proxy would connect to its own loopback address instead.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Opens the connections of an HTTP client with [`dial`], using the proxy in the environment.
#[derive(Clone, Debug)]
pub struct Outbound(pub HttpConnector);

impl Service<Uri> for Outbound {
    type Response = TokioIo<Box<dyn ServerStream>>;
    type Error = AnyError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, AnyError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let tcp = self.0.clone();
        Box::pin(async move {
            let direct = || async {
                let stream = tcp.clone().call(url.clone()).await?.into_inner();
                Ok::<Box<dyn ServerStream>, AnyError>(Box::new(stream))
            };
            Ok(TokioIo::new(dial(&url, &configured(), direct).await?))
        })
    }
}

async fn open<C>(mut connector: C, url: &Uri) -> Result<Box<dyn ServerStream>, AnyError>
where
    C: Service<
            Uri,
            Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
            Error: Into<AnyError>,
        >,
{
    std::future::poll_fn(|context| connector.poll_ready(context)).await.map_err(Into::into)?;
    Ok(Box::new(TokioIo::new(connector.call(url.clone()).await.map_err(Into::into)?)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Dials `url` with a proxy that responds with `status`, or never. Returns who was reached.
    async fn reached(url: &str, status: Option<u16>, has_direct_route: bool) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxies = Matcher::builder().all(format!("http://ana:secret@{}", listener.local_addr()?)).build();
        let proxy = tokio::spawn(async move {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
            while stream.read_line(&mut head).await? > 2 {}
            assert!(
                head.starts_with("CONNECT shop.example:443 ") && head.contains("YW5hOnNlY3JldA=="),
                "{head}"
            );
            let Some(status) = status else { return std::future::pending().await };
            stream.write_all(format!("HTTP/1.1 {status} -\r\n\r\n").as_bytes()).await?;
            stream.read_u8().await?;
            stream.write_all(b"proxy").await
        });
        let direct = || async {
            if !has_direct_route {
                return Err(io::ErrorKind::NetworkUnreachable.into());
            }
            let stream = tokio::io::join(&b"direct"[..], tokio::io::sink());
            io::Result::<Box<dyn ServerStream>>::Ok(Box::new(stream))
        };
        let mut stream = dial(&url.parse().expect("a URL"), &proxies, direct).await?;
        stream.write_all(b"?").await?;
        let mut greeting = String::new();
        stream.read_to_string(&mut greeting).await?;
        proxy.abort();
        Ok(greeting)
    }

    #[test]
    fn the_variables_can_be_written_as_for_docker() {
        let proxy_of = |exceptions: &str, url: &str| {
            let variables =
                [("HTTPS_PROXY", ""), ("https_proxy", "http://ana:a@b@proxy:3128"), ("no_proxy", exceptions)];
            let variable = |name: &str| {
                variables.iter().find(|(own, _)| *own == name).map(|(_, text)| (*text).to_owned())
            };
            matcher(variable).intercept(&url.parse().unwrap())
        };
        let proxy = proxy_of("*.corp.example, shop.example:443", "https://other.example").unwrap();
        assert_eq!(address_of(proxy.uri()), "proxy:3128");
        assert_eq!(proxy.basic_auth().unwrap(), "Basic YW5hOmFAYg==");
        for (exceptions, url) in [
            ("*.corp.example", "https://s3.corp.example"),
            ("a.example, shop.example:443", "https://shop.example"),
            ("*", "https://10.0.0.1"),
            ("10.0.0.0/8", "https://10.0.0.1"),
            ("fd00::1", "https://[fd00::1]"),
            ("[fd00::1]:443", "https://[fd00::1]"),
        ] {
            assert!(proxy_of(exceptions, url).is_none(), "{exceptions}");
        }
    }

    #[tokio::test]
    async fn tls_goes_through_the_proxy_unless_only_a_direct_connection_works() {
        let url = "https://shop.example";
        assert_eq!(reached(url, Some(200), false).await.unwrap(), "proxy");
        assert_eq!(reached(url, Some(403), true).await.unwrap(), "direct");
        assert_eq!(reached(url, None, true).await.unwrap(), "direct");
        let error = reached(url, Some(407), false).await.unwrap_err().to_string();
        assert!(error.contains("shop.example through the proxy 127.0.0.1:"), "{error}");
        assert!(error.contains("authorization required") && !error.contains("secret"), "{error}");
    }

    #[tokio::test]
    async fn plain_http_and_loopback_addresses_never_use_the_proxy() {
        for url in ["http://shop.example", "https://localhost:1", "https://127.0.0.2", "https://[::1]:5443"] {
            let error = reached(url, Some(200), false).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NetworkUnreachable, "{url}");
        }
    }
}
