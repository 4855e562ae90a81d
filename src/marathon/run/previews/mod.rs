//! Serves the previews API on the leader, and removes previews that are closed or have expired.
//!
//! `checks` validates a request against the replicated state, and `removal` decides the next step of a removal. Both
//! are pure. A preview's services are deployed and deleted as ordinary releases, and its volumes are seeded by ordinary
//! restores.

mod checks;
mod removal;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::access::Permissions;
use mesita_api::ingress::IngressState;
use mesita_api::interfaces::MarathonApi;
use mesita_api::marathon::{MarathonError, Request};
use mesita_api::projects::{Leftovers, ProjectChange, ProjectRequest, Removal};
use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_base::future::BoxFuture;
use mesita_base::time::{Clock, Timestamp};
use mesita_messages::previews::{
    Preview, PreviewApi, PreviewList, PreviewRequest, PreviewStatus, SeedRequest,
};
use mesita_registry::core::{Change, RECORDS_PREVIEWS, Reply};
use mesita_registry::run::Registry;
use mesita_state::{Command, PreviewChange, State};
use tokio::sync::watch;
use tokio::time::Instant;

use self::checks::{Caller, SeedStep};
use self::removal::RemovalStep;

/// Shortest time between two passes over the previews, which bounds their cost in a busy cluster.
const MIN_PASS_INTERVAL: Duration = Duration::from_millis(100);
/// Longest time between two passes while there are previews. Expiry is noticed within this time.
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a step of a removal is repeated if it has had no effect, for example because a node was down.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The last step in the removal of each preview, by project, and when it was taken.
type Attempts = BTreeMap<String, (RemovalStep, Instant)>;

/// The previews of a cluster, as one master manages them while it leads.
#[derive(Clone)]
pub struct Previews {
    /// The replicated state.
    pub registry: Registry,
    /// The service framework of the same master.
    pub services: Arc<dyn MarathonApi>,
    /// The routes that the ingress serves, which tell whether a host has HTTPS.
    pub ingress: watch::Receiver<Arc<IngressState>>,
    /// The master's clock.
    pub clock: Arc<dyn Clock>,
}

impl PreviewApi for Previews {
    fn call(
        &self,
        of: String,
        request: PreviewRequest,
        caller: Permissions,
    ) -> BoxFuture<'_, Result<PreviewList, ApiError>> {
        Box::pin(async move {
            let caller = Caller::of(&caller, &of, &request)?;
            self.registry
                .read()
                .await
                .map_err(|error| ApiError::Unavailable(format!("the cluster has no leader: {error}")))?;
            if self.registry.view().version() < RECORDS_PREVIEWS {
                let problem = "some masters do not support previews yet; upgrade all masters first";
                return Err(ApiError::NotImplemented(problem.to_owned()));
            }
            self.carry_out(&of, request, caller).await?;
            let state = self.state();
            let previews = state.previews().of(&of).map(|preview| self.status(preview, &state)).collect();
            Ok(PreviewList { policy: state.previews().policy(&of).cloned(), previews })
        })
    }
}

impl Previews {
    /// Removes previews for as long as this master leads. Drop the future at the end of the term.
    pub async fn keep_removing(&self) {
        let mut changes = self.registry.watch();
        let mut attempts = Attempts::new();
        loop {
            changes.borrow_and_update();
            let state = self.state();
            attempts.retain(|project, _| state.previews().get(project).is_some());
            for preview in state.previews().iter() {
                self.continue_removal(preview, &mut attempts).await;
            }
            let is_idle = state.previews().iter().next().is_none();
            drop(state);
            tokio::time::sleep(MIN_PASS_INTERVAL).await;
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(MAX_PASS_INTERVAL), if !is_idle => {}
            }
        }
    }

    async fn continue_removal(&self, preview: &Preview, attempts: &mut Attempts) {
        let project = preview.project();
        let now_ms = millis(self.clock.now().wall);
        let step = removal::next_step(preview, &self.state(), now_ms);
        if attempts.get(&project).is_some_and(|(last, time)| *last == step && time.elapsed() < RETRY_DELAY) {
            return;
        }
        let outcome = match step.clone() {
            RemovalStep::None => return,
            RemovalStep::Expire => {
                self.record(PreviewChange::Remove {
                    project: project.clone(),
                    if_expired_at_ms: Some(now_ms),
                })
                .await
            }
            RemovalStep::CancelTransfer(number) => {
                self.ask(Request::Operations(OperationRequest::Cancel(number))).await
            }
            RemovalStep::Delete => self.ask(deletion(&project)).await,
            RemovalStep::AbandonVolume(name) => self.ask(Request::ForgetVolume { name }).await,
            RemovalStep::RemoveCopy { volume, copy } => {
                self.begin(TransferRequest::RemoveCopy { volume, node: copy }).await
            }
            RemovalStep::Forget => self.record(PreviewChange::Forget { project: project.clone() }).await,
        };
        match outcome {
            // The request has lost a race with another change, and the next pass repeats it.
            Err(ApiError::Unavailable(_)) => return,
            Err(error) => tracing::warn!(%error, "cannot remove the preview {project} yet"),
            Ok(()) => {}
        }
        attempts.insert(project, (step, Instant::now()));
    }

    async fn carry_out(&self, of: &str, request: PreviewRequest, caller: Caller) -> Result<(), ApiError> {
        let change = match request {
            PreviewRequest::List => return Ok(()),
            PreviewRequest::Seed(name, request) => return self.seed(of, &name, &request, caller).await,
            PreviewRequest::SetPolicy(policy) => checks::set_policy(of, policy)?,
            PreviewRequest::Open(name, request) => {
                checks::open(of, &name, request, caller, &self.state(), millis(self.clock.now().wall))?
            }
            PreviewRequest::Remove(name) => match checks::find(of, &name, &self.state()) {
                Some(preview) => PreviewChange::Remove { project: preview.project(), if_expired_at_ms: None },
                None => return Ok(()),
            },
        };
        self.record(change).await
    }

    async fn seed(
        &self,
        of: &str,
        name: &str,
        request: &SeedRequest,
        caller: Caller,
    ) -> Result<(), ApiError> {
        let volume = request.seed.volume.clone();
        match checks::seed(of, name, request, caller, &self.state())? {
            SeedStep::None => Ok(()),
            SeedStep::Record { project } => self.record(PreviewChange::Seeded { project, volume }).await,
            SeedStep::Restore { backup } => {
                let backup = Some(backup);
                self.begin(TransferRequest::Restore {
                    volume,
                    backup,
                    file: None,
                    to: None,
                    only: true,
                    refuses_other_volume: false,
                })
                .await
            }
        }
    }

    fn status(&self, preview: &Preview, state: &State) -> PreviewStatus {
        let url = |host: &String| {
            let ingress = self.ingress.borrow();
            let has_https = ingress.routes.iter().any(|route| route.host == *host && route.has_https);
            format!("{}://{host}", if has_https { "https" } else { "http" })
        };
        PreviewStatus {
            project: preview.project(),
            url: preview.hosts.first().map(url),
            problem: removal::last_failure(preview, state),
            preview: preview.clone(),
        }
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(self.registry.view().service())
    }

    async fn record(&self, change: PreviewChange) -> Result<(), ApiError> {
        let change = Change::Service(Command::Previews(Box::new(change)));
        let command = mesita_registry::core::Command { time: self.clock.now().wall, change };
        match self.registry.propose(command).await.map(|committed| committed.reply) {
            Ok(Reply::Service(mesita_state::Reply::Done)) => Ok(()),
            Ok(_) => Err(ApiError::Conflict(
                "another request changed the previews at the same time; try again".to_owned(),
            )),
            Err(error) => Err(ApiError::Unavailable(format!("the change was not recorded: {error}"))),
        }
    }

    async fn begin(&self, transfer: TransferRequest) -> Result<(), ApiError> {
        self.ask(Request::Operations(OperationRequest::Begin {
            request: Box::new(transfer),
            is_dry_run: false,
        }))
        .await
    }

    /// Sends a request to the service framework with an admin's permissions.
    async fn ask(&self, request: Request) -> Result<(), ApiError> {
        match self.services.call(request, None).await {
            Ok(_) => Ok(()),
            Err(MarathonError::Unavailable(problem)) => Err(ApiError::Unavailable(problem)),
            Err(error) => Err(ApiError::Conflict(error.to_string())),
        }
    }
}

fn deletion(project: &str) -> Request {
    let leftovers =
        Leftovers { one_offs: true, unnamed_volumes: true, all_volumes: true, ..Leftovers::default() };
    Request::Projects(ProjectRequest::Change {
        name: project.to_owned(),
        change: Box::new(ProjectChange::Delete(Removal { leftovers, ..Removal::default() })),
        is_dry_run: false,
        author: "preview removal".to_owned(),
    })
}

fn millis(time: Timestamp) -> i64 {
    time.nanos() / 1_000_000
}
