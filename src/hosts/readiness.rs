//! Waits until replicas are ready. Checks run on a replica's own host, so network faults do not affect them directly.

use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::projects::crash_loop::MIN_RUN;
use mesita_crypto::http_check;
use mesita_os::namespaces::HostNamespaces;
use tokio::net::TcpStream;

use crate::core::addresses;
use crate::error::HostError;
use crate::replica::{Intent, Phase, Replica, Run};
use crate::shared::{Shared, crash_of};

/// The first pause between checks. It doubles up to the maximum, so that slow programs are not flooded with requests.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(2);
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a single check may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The process has been running for [`MIN_RUN`], or has exited with code 0.
    Running,
    Tcp(u16),
    Http {
        port: u16,
        path: String,
    },
    Log(String),
    Command(Vec<OsString>),
}

/// Why a replica is not ready yet.
#[derive(Debug, thiserror::Error)]
enum Pending {
    #[error("it has no readiness check, and has been running for less than one second")]
    TooYoung,
    #[error("it is paused")]
    Paused,
    #[error("it is exiting")]
    Exiting,
    #[error(transparent)]
    Host(HostError),
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, io::Error),
    #[error(
        "it listens on 127.0.0.1:{0} only, which other hosts and the test cannot reach; listen on 0.0.0.0"
    )]
    LoopbackOnly(u16),
    #[error(transparent)]
    Request(mesita_crypto::CheckError),
    #[error("GET {0} returned status {1}")]
    Status(String, u16),
    #[error("it has not logged {0:?}")]
    NotLogged(String),
    #[error("its readiness command cannot be run: {0}")]
    CommandNotRun(io::Error),
    #[error("its readiness command exited with code {0}: {1}")]
    CommandFailed(i32, String),
    #[error("its readiness check has not finished")]
    Unfinished,
}

/// Waits until all replicas are ready, except those that the test has stopped. Restarts those that it has killed. Fails
/// as soon as one exits unexpectedly.
pub(crate) async fn wait_ready(
    shared: &Arc<Shared>,
    replicas: Vec<Arc<Replica>>,
    timeout: Duration,
) -> Result<(), HostError> {
    let own = Arc::clone(shared);
    let waiting = async move {
        let mut awaited = String::new();
        let checking = check_until_ready(&own, &replicas, &mut awaited);
        let outcome = tokio::time::timeout(timeout, checking).await;
        outcome.unwrap_or_else(|_| Err(own.timed_out(awaited, timeout)))
    };
    shared.on_runtime(waiting).await
}

/// Keeps the latest reason for waiting in `awaited`.
async fn check_until_ready(
    shared: &Shared,
    replicas: &[Arc<Replica>],
    awaited: &mut String,
) -> Result<(), HostError> {
    let reason = |replica: &Replica, pending| format!("{} to become ready: {pending}", replica.name());
    let mut interval = FIRST_CHECK_INTERVAL;
    'all: loop {
        let runs = prepare(shared, replicas)?;
        for (replica, run) in replicas.iter().zip(&runs) {
            if !awaited.starts_with(&format!("{} ", replica.name())) {
                *awaited = reason(replica, Pending::Unfinished);
            }
            let checked = tokio::time::timeout(CHECK_TIMEOUT, check(shared, replica, *run)).await;
            if let Err(pending) = checked.unwrap_or(Err(Pending::Unfinished)) {
                *awaited = reason(replica, pending);
                tokio::time::sleep(interval).await;
                interval = MAX_CHECK_INTERVAL.min(interval * 2);
                continue 'all;
            }
        }
        // A replica may have exited while a later one was checked.
        let is_same =
            |now: Run, before: &Run| (now.phase, now.has_exited) == (before.phase, before.has_exited);
        if replicas.iter().zip(&runs).all(|(replica, run)| is_same(replica.run(), run)) {
            return Ok(());
        }
    }
}

/// Restarts killed replicas, and returns the state of each replica.
fn prepare(shared: &Shared, replicas: &[Arc<Replica>]) -> Result<Vec<Run>, HostError> {
    let mut runs = Vec::from_iter(replicas.iter().map(|replica| replica.run()));
    // A crash is recorded before its phase changes, so this sees every crash that `runs` shows.
    shared.report_crashes(replicas)?;
    for (replica, run) in replicas.iter().zip(&mut runs) {
        match (run.phase, run.intent) {
            (Phase::Exited { code: 0 }, Intent::Run) if replica.definition.may_complete => {}
            (Phase::Exited { code }, Intent::Run) => {
                return Err(shared.failed(crash_of(replica, code)));
            }
            (Phase::Exited { .. }, Intent::Killed) | (Phase::NotStarted, _)
                if shared.running_host(replica.definition.host).is_ok() =>
            {
                replica.start(shared)?;
                *run = replica.run();
            }
            _ => {}
        }
    }
    Ok(runs)
}

async fn check(shared: &Shared, replica: &Replica, run: Run) -> Result<(), Pending> {
    let definition = &replica.definition;
    let has_completed = run.phase == Phase::Exited { code: 0 } && definition.may_complete;
    if run.intent == Intent::Stopped || has_completed && run.intent == Intent::Run {
        return Ok(());
    }
    let host = shared.running_host(definition.host).map_err(Pending::Host)?;
    let is_exiting = run.allowed_exit.is_some_and(|allowed| allowed.predicts_exit(shared.history.now()));
    if is_exiting
        || run.has_exited
        || run.intent != Intent::Run
        || !matches!(run.phase, Phase::Running { .. })
    {
        return Err(Pending::Exiting);
    }
    if run.is_paused {
        return Err(Pending::Paused);
    }
    let ip = addresses::of_host(definition.host);
    match &definition.readiness {
        Readiness::Running if shared.history.now().since(run.started) < MIN_RUN => Err(Pending::TooYoung),
        Readiness::Running => Ok(()),
        Readiness::Tcp(port) => connect(&host, ip, *port).await.map(drop),
        Readiness::Http { port, path } => {
            let stream = connect(&host, ip, *port).await?;
            let found = http_check::get(stream, false, &format!("{ip}:{port}"), path).await;
            match found.map_err(Pending::Request)?.response.status().as_u16() {
                200..400 => Ok(()),
                status => Err(Pending::Status(path.clone(), status)),
            }
        }
        Readiness::Log(_) if replica.has_logged_ready_text(run) => Ok(()),
        Readiness::Log(text) => Err(Pending::NotLogged(text.clone())),
        Readiness::Command(words) => {
            let command = definition.invocation.with_words(words.clone());
            let output = command.output(&host).await.map_err(Pending::CommandNotRun)?;
            let text = (output.stdout + &output.stderr).trim().to_owned();
            if output.code == 0 { Ok(()) } else { Err(Pending::CommandFailed(output.code, text)) }
        }
    }
}

async fn connect(host: &HostNamespaces, ip: Ipv4Addr, port: u16) -> Result<TcpStream, Pending> {
    let address = SocketAddr::from((ip, port));
    match host.network.connect(address).await {
        Ok(stream) => Ok(stream),
        Err(_) if host.network.connect((Ipv4Addr::LOCALHOST, port).into()).await.is_ok() => {
            Err(Pending::LoopbackOnly(port))
        }
        Err(error) => Err(Pending::Connect(address, error)),
    }
}
