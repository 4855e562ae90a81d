//! Finds the cluster that a command connects to, and the token to use.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::http::uri::Authority;
use mesita_api::config::MASTER_PORT;
use mesita_api::interfaces::OperatorApi;
use mesita_api::v1::master;
use mesita_base::text::url_without_password;
use mesita_os::connection_owner;

use super::local_node::LocalNode;
use super::replies;
use super::route::{PinnedTls, Route, parse_authority};
use super::ssh::Ssh;
use crate::http::{AGENTS_PATH, HttpClient, HttpOperator, HttpScheduler, OWN_TOKEN, Token};
use crate::local::clusters::{self, RunningCluster, list, nodes};
use crate::local::folder;
use crate::local::project::Project;
use crate::{ClientError, Dialer, HttpAgent, Result};

/// Timeout of an API call. The cluster answers reads and writes at once, unless something is wrong.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The port of an `https://` address that names none.
const HTTPS_PORT: u16 = 443;

/// The address of a cluster. Every API port serves all APIs, so one address is enough.
#[derive(Clone, Debug)]
pub struct Target {
    base: String,
    route: Route,
    token: Token,
    /// The compose project whose services have short names.
    project: Option<String>,
}

impl RunningCluster {
    /// The cluster as the target of a command, without a token.
    pub fn target(&self) -> Target {
        Target::at(self.base())
    }
}

impl Target {
    /// Chooses the cluster: the address in `named`, else the one that was started for the project of the current folder,
    /// else the node of this machine, else the only one that runs here, else the default port. No cluster is asked for its
    /// services; `project::cluster_search` does that.
    ///
    /// # Errors
    /// The address is malformed, or several clusters run and none belongs to the current folder.
    pub fn find(named: Option<&str>) -> Result<Self> {
        if let Some(text) = named {
            return Self::parse(text);
        }
        // Without a current directory, only the other rules apply.
        if let Some(own) = folder::meant().ok().and_then(|project| clusters::of_project(&project)) {
            return Ok(own.target());
        }
        match LocalNode::find() {
            Some(LocalNode::Master(base)) => return Ok(Self::at(base)),
            // The port may be a tunnel to a master.
            Some(LocalNode::AgentOnly) => return Ok(Self::at_default_port()),
            None => {}
        }
        let lasting = clusters::list().into_iter().filter(|cluster| !cluster.is_temporary);
        let cluster = clusters::choose(lasting.collect(), &std::env::current_dir().unwrap_or_default())?;
        Ok(cluster.map_or_else(Self::at_default_port, |cluster| cluster.target()))
    }

    /// The cluster at the default port of this machine.
    pub fn at_default_port() -> Self {
        Self::at(format!("http://127.0.0.1:{MASTER_PORT}"))
    }

    /// Whether both addresses lead to the same server. A server on all addresses of this machine also has its loopback
    /// address.
    pub fn is_at(&self, other: &Self) -> bool {
        let place = |target: &Self| {
            let port = target.address().rsplit(':').next().unwrap_or_default().to_owned();
            let is_local = ["localhost", "0.0.0.0", "::"].contains(&target.host());
            (if is_local { "127.0.0.1" } else { target.host() }.to_owned(), port)
        };
        place(self) == place(other)
    }

    /// Lets commands call the services of the current folder's compose project by their short names.
    pub fn with_current_project(self) -> Self {
        Self { project: folder::meant().ok().and_then(|project| project.name), ..self }
    }

    /// Lets commands call the services of a project by their short names.
    pub fn with_project(self, project: &Project) -> Self {
        Self { project: project.name.clone(), ..self }
    }

    /// The same cluster, for the project with this name.
    #[must_use]
    pub fn for_project(self, name: &str) -> Self {
        Self { project: Some(name.to_owned()), ..self }
    }

    /// The compose project whose services have short names.
    pub fn project(&self) -> Option<&str> {
        self.project.as_deref()
    }

    /// Adds an API token. Without one, the client uses the admin token of the contacted node, if that node runs on
    /// this machine or at the other end of an SSH connection.
    pub fn with_token(self, given: Option<String>) -> Self {
        let token = match (given, self.route.clone()) {
            (Some(token), _) => Token::given(token),
            (None, Route::Plain) => Token::found_by(Arc::new(read_own_token)),
            (None, Route::Ssh(ssh)) => Token::found_by(Arc::new(move |_, file| ssh.own_token(file))),
            (None, Route::Tls | Route::PinnedTls(_) | Route::ChosenMaster(_)) => Token::default(),
        };
        Self { token, ..self }
    }

    /// The cluster with this base URL.
    pub fn at(base: impl Into<String>) -> Self {
        Self { base: base.into(), route: Route::Plain, token: Token::default(), project: None }
    }

    /// The same cluster, at the master that `dialer` chooses for each connection.
    #[must_use]
    pub fn through(self, dialer: Arc<dyn Dialer>) -> Self {
        Self { route: Route::ChosenMaster(dialer), ..self }
    }

    /// A Marathon, whose URL can begin with `https://`, contain a login, and end with a path.
    ///
    /// # Errors
    /// The URL is malformed. The message does not repeat it, because it can contain a password.
    pub fn of_marathon(url: &str) -> Result<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = match authority.rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            None => (None, authority),
        };
        let is_valid = |address: &str| address.parse::<Authority>().is_ok_and(|one| !one.host().is_empty());
        if !["http", "https"].contains(&scheme) || !is_valid(address) {
            return Err(ClientError::usage("invalid Marathon URL")
                .hint("use http://HOST:PORT or https://USER:PASSWORD@HOST:PORT"));
        }
        let token = match login.map(|login| login.split_once(':').unwrap_or((login, ""))) {
            Some((user, password)) => Token::login(&decoded(user), &decoded(password)),
            None => Token::found_by(Arc::new(read_own_token)),
        };
        let base = format!("{scheme}://{address}/{path}").trim_end_matches('/').to_owned();
        Ok(Self { token, ..Self::at(base) })
    }

    /// The same cluster at the address of another master. An encrypted target stays as it is, because that address takes
    /// plain HTTP.
    pub(crate) fn at_master(&self, address: &str) -> Self {
        if self.is_encrypted() {
            return self.clone();
        }
        let base = format!("http://{address}");
        Self { base, token: self.token.for_other_server(), ..self.clone() }
    }

    /// Whether requests travel through TLS or SSH.
    pub const fn is_encrypted(&self) -> bool {
        !matches!(self.route, Route::Plain | Route::ChosenMaster(_))
    }

    /// `host:port` of the cluster, or the URL of an encrypted one.
    pub fn address(&self) -> &str {
        self.base.trim_start_matches("http://")
    }

    /// The URL at which other programs reach the cluster. `None` if only this one knows the way.
    pub fn url(&self) -> Option<&str> {
        self.route.dialer().is_none().then_some(&self.base)
    }

    /// The host of the cluster, without its port.
    pub fn host(&self) -> &str {
        if let Route::Ssh(ssh) = &self.route {
            return ssh.host.trim_matches(['[', ']']);
        }
        let address = self.address().trim_start_matches("https://");
        address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
    }

    fn parse(text: &str) -> Result<Self> {
        Self::read(text).map_err(|problem| {
            ClientError::usage(format!("the address {:?} {problem}", url_without_password(text)))
                .hint("use HOST:PORT (such as 127.0.0.1:5050), https://HOST:PORT or ssh://USER@HOST")
        })
    }

    /// The error completes "the address".
    fn read(text: &str) -> Result<Self, &'static str> {
        if let Some(rest) = text.strip_prefix("ssh://") {
            let route = Route::Ssh(Arc::new(Ssh::parse(rest)?));
            return Ok(Self { route, ..Self::at(text.trim_end_matches('/')) });
        }
        let (text, digest) = text.split_once('#').map_or((text, None), |(text, digest)| (text, Some(digest)));
        let Some(rest) = text.strip_prefix("https://") else {
            if digest.is_some() {
                return Err("has a CA fingerprint after `#`, which requires https://");
            }
            let address = host_and_port(text.strip_prefix("http://").unwrap_or(text), MASTER_PORT)?;
            return Ok(Self::at(format!("http://{address}")));
        };
        let address = host_and_port(rest, HTTPS_PORT)?;
        let target = Self::at(format!("https://{address}"));
        let Some(digest) = digest else { return Ok(Self { route: Route::Tls, ..target }) };
        let authority = parse_authority(digest)
            .ok_or("has an invalid CA fingerprint: expected 64 hexadecimal digits after `#`")?;
        Ok(Self { route: Route::PinnedTls(Arc::new(PinnedTls { address, authority })), ..target })
    }

    /// An HTTP client for all paths of the cluster.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn client(&self) -> Result<HttpClient> {
        self.client_below("")
    }

    fn client_below(&self, path: &str) -> Result<HttpClient> {
        let client = match self.route.dialer() {
            Some(dialer) => HttpClient::through(dialer, &self.base, path, CALL_TIMEOUT),
            None => HttpClient::new(&format!("{}{path}", self.base), CALL_TIMEOUT),
        };
        Ok(client?.with_token(self.token.clone()).for_project(self.project.as_deref()))
    }

    /// A client of the scheduler API.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn scheduler(&self) -> Result<HttpScheduler> {
        Ok(HttpScheduler::new(self.client()?))
    }

    /// A client of the operator API.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn operator(&self) -> Result<HttpOperator> {
        Ok(HttpOperator::new(self.client()?))
    }

    /// A client of an agent's API. A master forwards the calls to the agent.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn agent(&self, id: &str) -> Result<HttpAgent> {
        Ok(HttpAgent::new(self.client_below(&format!("{AGENTS_PATH}/{id}"))?))
    }

    /// Gets a JSON document from the master.
    ///
    /// # Errors
    /// The master does not answer, refuses, or sends another document.
    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T> {
        replies::read(&replies::checked(self.client()?.get(path).await?)?)
    }

    /// Makes a call of the operator API that has no arguments.
    ///
    /// # Errors
    /// The master does not answer, or refuses.
    pub async fn ask(&self, kind: master::call::Type) -> Result<master::Response> {
        let call = master::Call { r#type: Some(kind.into()), ..Default::default() };
        Ok(self.operator()?.call(call, None).await?.unwrap_or_default())
    }
}

/// Completes an address to `host:port`. The error completes "the address".
fn host_and_port(text: &str, default_port: u16) -> Result<String, &'static str> {
    let address = text.trim_end_matches('/');
    let authority =
        address.parse::<Authority>().ok().filter(|one| !one.host().is_empty() && !address.contains('@'));
    let authority = authority.ok_or("is not valid")?;
    match authority.port_u16() {
        Some(port) => Ok(format!("{}:{port}", authority.host())),
        None if address == authority.host() => Ok(format!("{address}:{default_port}")),
        None => Err("has an invalid port: expected a number from 0 to 65535 after the colon"),
    }
}

/// Decodes the percent encoding in a URL.
fn decoded(text: &str) -> String {
    // In the query of a URL, these characters have another meaning.
    let text = text.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(text.as_bytes()).map(|(text, _)| text.into_owned()).collect()
}

/// Reads the admin token from the file that the node at `base` named. Only the owner of that file may receive the
/// token: if a node has stopped, another user's program could listen on its port and ask for the token.
///
/// # Errors
/// Why the token was not read, and what the user can do.
pub fn own_token(base: &str, file: &Path) -> Result<String> {
    read_own_token(base, file).map_err(ClientError::new)
}

/// [`own_token`] in the form that [`Token::found_by`] takes.
fn read_own_token(base: &str, file: &Path) -> Result<String, String> {
    let give = "set MESITA_TOKEN";
    let unreadable = |error: std::io::Error| {
        format!(
            "this API requires a token, and the node's admin token in {} cannot be read ({error}); use \
             sudo, or {give}",
            file.display()
        )
    };
    if file.file_name().is_none_or(|name| name != OWN_TOKEN) {
        return Err(format!("this API requires a token; {give}"));
    }
    let owner = std::fs::metadata(file).map_err(unreadable)?.uid();
    let address = base.trim_start_matches("http://").split('/').next().unwrap_or_default();
    let addresses = address.to_socket_addrs().map_err(|error| format!("{address}: {error}"))?;
    let mut is_owners = false;
    for address in addresses {
        let anywhere = match address.ip() {
            IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        };
        let listener = connection_owner::owner_of(address, SocketAddr::new(anywhere, 0));
        let listener = listener
            .map_err(|error| format!("cannot determine which user is listening on {address}: {error}"))?;
        is_owners |= listener.is_some_and(|listener| listener == owner || listener == 0);
    }
    if !is_owners {
        return Err(format!(
            "{address} requires a token. The admin token in {} was not sent, because the process listening \
             on that address may belong to another user; {give}",
            file.display()
        ));
    }
    std::fs::read_to_string(file).map(|token| token.trim().to_owned()).map_err(unreadable)
}

/// A host in URL syntax: IPv6 addresses get brackets.
pub(crate) fn url_host(host: &str) -> String {
    if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() }
}

/// The cluster or node at an address.
pub fn running_at(target: &Target) -> Option<RunningCluster> {
    list().into_iter().chain(nodes()).find(|cluster| cluster.target().is_at(target))
}

#[cfg(test)]
mod tests {
    use mesita_testing::inherited_files::InheritedFiles;

    use super::*;
    use crate::Exit;

    #[test]
    fn the_token_of_a_node_goes_to_its_owner_only() {
        let inherited = InheritedFiles::watch();
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join(OWN_TOKEN);
        std::fs::write(&file, "secret\n").expect("written");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
        let base = format!("http://{}/mesita/v1/agents/x", listener.local_addr().expect("bound"));
        assert_eq!(own_token(&base, &file), Ok("secret".to_owned()));
        let other = folder.path().join("shadow");
        std::fs::write(&other, "secret").expect("written");
        assert!(own_token(&base, &other).is_err(), "no other file is read");
        drop(listener);
        inherited.wait_until_closed();
        assert!(own_token(&base, &file).is_err(), "no listener is known at this address");
    }

    #[test]
    fn hosts_in_urls() {
        assert_eq!((url_host("::1"), url_host("10.0.0.1")), ("[::1]".to_owned(), "10.0.0.1".to_owned()));
    }

    #[test]
    fn the_url_of_marathon_can_contain_a_login() {
        assert_eq!(decoded("p%40ss+w=%C3%BC&"), "p@ss+w=ü&");
        for (url, base) in [
            ("marathon:8080", "http://marathon:8080"),
            ("http://[::1]:8080/", "http://[::1]:8080"),
            ("https://me:p%40ss@example.org/service/marathon/", "https://example.org/service/marathon"),
        ] {
            assert_eq!(Target::of_marathon(url).map(|target| target.base), Ok(base.to_owned()), "{url}");
        }
        for url in ["", "ftp://me:secret@host", "http://me:secret@", "http://a b"] {
            let error = Target::of_marathon(url).expect_err(url);
            assert!(error.exit == Exit::Usage && !error.message.contains("secret"), "{url}");
        }
    }

    #[test]
    fn addresses_as_people_type_them() {
        for (text, base) in [
            ("127.0.0.1:8080", "http://127.0.0.1:8080"),
            ("http://localhost:5050/", "http://localhost:5050"),
            ("https://shop.example/", "https://shop.example:443"),
            ("node-1", "http://node-1:5050"),
            ("[::1]:5050", "http://[::1]:5050"),
        ] {
            assert_eq!(Target::find(Some(text)).map(|target| target.base), Ok(base.to_owned()), "{text}");
        }
        assert_eq!((Target::at("http://[::1]:5050").host(), Target::at("http://a:1").host()), ("::1", "a"));
        for text in ["", "http://", "a b", "https://x#ab", "x#ab", "ssh://-x", "user@host:1", "host:99999"] {
            let error = Target::find(Some(text)).expect_err(text);
            assert!(error.exit == Exit::Usage && error.hint.is_some(), "{text}");
        }
    }
}
