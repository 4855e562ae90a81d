//! The run loop, which keeps relays and routes in sync with the faults and the Docker containers.

mod containers;
mod relays;
mod targets;

use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use mesita_api::ApiError;
use mesita_api::faults::Fault;
use mesita_api::replicas::Replica;
use mesita_docker::containerizer::owner_labels;
use mesita_docker::engine::{Engine, is_podman};
use tokio::sync::{mpsc, oneshot};

use crate::LinkFaultsConfig;
use crate::core::plan::{self, BrokenLink, Container};
use crate::relay::{RelayError, RelayLauncher};
use crate::traffic::Traffic;
use relays::Relays;

/// Interval between looks at the containers without an event. They replace relays that have ended or did not start.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts to bring the faults into effect before a failure is reported. One fails if a container ends while it gets
/// its relay.
const MAX_ATTEMPTS: u32 = 3;

pub(crate) type Reply = oneshot::Sender<Result<(), ApiError>>;

#[derive(Debug)]
pub(crate) enum Command {
    Add(u64, Fault, Vec<Replica>, Reply),
    Remove(u64, Reply),
    Refresh(Reply),
    Stop,
}

/// Carries out commands, one at a time, until [`Command::Stop`] or until all senders are gone. The channel closes when
/// the containers of all relays are gone.
pub(crate) async fn run(
    config: LinkFaultsConfig,
    traffic: Arc<Traffic>,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let engine = Engine::default();
    let mut supervisor: Option<Supervisor> = None;
    loop {
        let command = match &mut supervisor {
            Some(supervisor) => supervisor.follow_engine_until_command(&mut commands).await,
            None => commands.recv().await,
        };
        match command {
            Some(Command::Add(id, fault, replicas, reply)) => match engine.client().await {
                Ok(client) => {
                    let supervisor =
                        supervisor.get_or_insert_with(|| Supervisor::new(client, &config, &traffic));
                    // A caller that has gone away does not know of the fault, and would never heal it.
                    if let Err(Ok(())) = reply.send(supervisor.add(id, fault, replicas).await) {
                        supervisor.remove(id).await;
                    }
                }
                // Here and below, a caller that has gone away needs no answer.
                Err(problem) => drop(reply.send(Err(RelayError::from(problem).into()))),
            },
            Some(Command::Remove(id, reply)) => {
                let was_active = match &mut supervisor {
                    Some(supervisor) => supervisor.remove(id).await,
                    None => false,
                };
                drop(reply.send(if was_active {
                    Ok(())
                } else {
                    Err(ApiError::NotFound(format!("there is no fault {id}")))
                }));
            }
            Some(Command::Refresh(reply)) => {
                let refreshed = match &mut supervisor {
                    Some(supervisor) => supervisor.refresh_until_applied(MAX_ATTEMPTS).await,
                    None => Ok(()),
                };
                drop(reply.send(refreshed.map_err(ApiError::from)));
            }
            Some(Command::Stop) | None => break,
        }
    }
    if let Some(supervisor) = supervisor {
        supervisor.relays.stop(&supervisor.containers).await;
    }
}

struct Supervisor {
    client: Docker,
    faults: Vec<BrokenLink>,
    /// The containers of the engine at the last look.
    containers: Vec<Container>,
    relays: Relays,
    changes: Option<BoxStream<'static, ()>>,
    /// Failures in a row. A lasting problem is logged once.
    failed_refreshes: u32,
}

impl Supervisor {
    fn new(client: &Docker, config: &LinkFaultsConfig, traffic: &Arc<Traffic>) -> Self {
        let labels = owner_labels(&config.owner, config.run_id.as_deref());
        Self {
            client: client.clone(),
            faults: Vec::new(),
            containers: Vec::new(),
            relays: Relays::new(RelayLauncher::new(client.clone(), labels), Arc::clone(traffic)),
            changes: None,
            failed_refreshes: 0,
        }
    }

    async fn add(&mut self, id: u64, fault: Fault, replicas: Vec<Replica>) -> Result<(), ApiError> {
        self.relays.ensure_image().await?;
        let link = match fault {
            // Podman lists a container that shares a network with the addresses of its owner, so no packet would match.
            Fault::Link(_) if is_podman().await.map_err(RelayError::from)? => {
                let problem =
                    "network faults are not supported on Podman; use Docker Engine, which can be rootless";
                return Err(ApiError::Invalid(problem.to_owned()));
            }
            Fault::Link(fault) => {
                BrokenLink { id, host: targets::host_addresses(&fault).await?, fault, replicas }
            }
            Fault::FullVolume { project, volume } => {
                let name = targets::small_volume(&self.client, &project, &volume).await?;
                return Ok(self.relays.fill(id, &name).await?);
            }
            Fault::LostAgent(_) => {
                return Err(ApiError::Internal("a relay cannot simulate a lost agent".to_owned()));
            }
        };
        self.containers = containers::list(&self.client, &self.faults).await?;
        plan::check(&link, &self.containers).map_err(|reason| ApiError::Invalid(reason.to_string()))?;
        containers::add_hosts(&self.client, &mut self.containers, std::slice::from_ref(&link)).await?;
        self.faults.push(link);
        let mut result = self.start_and_apply().await;
        if result.is_err() {
            result = self.refresh_until_applied(MAX_ATTEMPTS - 1).await;
        }
        if result.is_err() {
            self.remove(id).await;
        }
        Ok(result?)
    }

    /// Returns whether there was such a fault. This cannot fail: a relay that does not obey is ended, with its routes.
    async fn remove(&mut self, id: u64) -> bool {
        // The engine may not have reported the end of a container yet, whose packets must not arrive.
        match containers::list(&self.client, &self.faults).await {
            Ok(containers) => self.containers = containers,
            Err(problem) => {
                tracing::debug!(%problem, "cannot list containers; healing with the last known list")
            }
        }
        let was_active = self.faults.extract_if(.., |link| link.id == id).count() > 0;
        if let Err(problem) = self.relays.apply(&self.faults, &self.containers).await {
            tracing::debug!(%problem, "stopped a relay to heal its link");
            self.relays.wait_for_removals().await;
        }
        was_active || self.relays.free(id).await
    }

    async fn start_and_apply(&mut self) -> Result<(), RelayError> {
        let started = self.relays.start_missing(&self.faults, &self.containers).await;
        let applied = self.relays.apply(&self.faults, &self.containers).await;
        started.and(applied)
    }

    async fn refresh(&mut self) -> Result<(), RelayError> {
        self.containers = containers::list(&self.client, &self.faults).await?;
        // The peers of a new container get their routes first, because its relay takes a while to start.
        let applied = self.relays.apply(&self.faults, &self.containers).await;
        applied.and(self.start_and_apply().await)
    }

    /// Refreshes until that succeeds, at most `attempts` times.
    async fn refresh_until_applied(&mut self, attempts: u32) -> Result<(), RelayError> {
        for _ in 1..attempts {
            if self.refresh().await.is_ok() {
                return Ok(());
            }
        }
        self.refresh().await
    }

    async fn follow_engine_until_command(
        &mut self,
        commands: &mut mpsc::UnboundedReceiver<Command>,
    ) -> Option<Command> {
        while !self.faults.is_empty() || !self.relays.is_empty() {
            let changes = self.changes.get_or_insert_with(|| containers::changes(&self.client));
            tokio::select! {
                biased;
                command = commands.recv() => return command,
                change = changes.next() => if change.is_none() {
                    self.changes = None;
                },
                () = tokio::time::sleep(REFRESH_INTERVAL) => {}
            }
            let refreshed = self.refresh().await;
            let Err(problem) = refreshed else {
                self.failed_refreshes = 0;
                continue;
            };
            self.failed_refreshes = self.failed_refreshes.saturating_add(1);
            if self.failed_refreshes == MAX_ATTEMPTS {
                tracing::warn!(%problem, "faults between services may not apply to all their containers");
            }
        }
        self.changes = None;
        commands.recv().await
    }
}

impl From<RelayError> for ApiError {
    fn from(error: RelayError) -> Self {
        match error {
            RelayError::UnsupportedBuild | RelayError::OtherArchitecture { .. } => {
                Self::NotImplemented(error.to_string())
            }
            _ => Self::Unavailable(error.to_string()),
        }
    }
}
