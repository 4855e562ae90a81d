//! Waits for the result of a release, and reports progress while waiting.
//!
//! A *release* is one change to a project in the cluster. Its *receipt* lists what will happen to each service.
//! [`Follower`] prints Compose's progress lines as Docker events confirm them, and prints the remaining lines when the
//! release has succeeded.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bollard::models::{EventMessage, EventMessageTypeEnum};
use bollard::query_parameters::EventsOptions;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use mesita_api::projects::{FailureCause, Receipt, ReleaseFailure, Verdict};
use mesita_base::clock::SystemClock;
use mesita_base::time::Clock as _;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Result};
use mesita_compose::reader::model::Condition;
use mesita_docker::engine::is_podman;

use super::steps::{Line, Steps};
use super::{Event, Session};
use crate::containers::{ProjectContainers, ResourceKind, ServiceGraph};
use crate::following::{self, Followed};

/// Time after which the command says why a service has not started, and the interval at which it asks again.
const REASONS_INTERVAL: Duration = Duration::from_secs(15);

/// Time that the last events of a failed release get to arrive.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_millis(200);

/// The events of the engine that progress lines follow from.
const ACTIONS: [&str; 6] = ["create", "rename", "start", "kill", "die", "destroy"];

/// Displays the progress of a release as Docker Compose does.
pub(super) struct Follower<'a> {
    session: Session<'a>,
    client: &'a ProjectClient,
    engine: &'a ProjectContainers,
    graph: &'a ServiceGraph,
    /// When the command sent its request, in the engine's notation.
    since: String,
    pub(super) receipt: Receipt,
    pub(super) steps: Steps,
}

impl<'a> Follower<'a> {
    /// Call this before sending the request, so that no event of the engine is missed. Then set the receipt, and the steps that
    /// follow from it.
    pub(super) fn new(
        session: Session<'a>,
        client: &'a ProjectClient,
        engine: &'a ProjectContainers,
        graph: &'a ServiceGraph,
    ) -> Self {
        Self {
            session,
            client,
            engine,
            graph,
            since: engine_time(),
            receipt: Receipt::default(),
            steps: Steps::default(),
        }
    }

    /// Reports lines until the cluster has reached a verdict.
    pub(super) async fn verdict(&mut self) -> Result<Verdict> {
        if self.session.is_dry_run {
            return Ok(Verdict::Succeeded);
        }
        report(self.session, self.steps.begin());
        let client = self.client;
        let session = self.session;
        let engine = self.engine;
        let events = show_events(session, engine, &mut self.steps, &self.since, None);
        let renderer = async { tokio::join!(events, explain_delays(client, session)).1 };
        let verdict = match following::follow(client, self.receipt.release, renderer).await? {
            Followed::Finished(release) => release.verdict.unwrap_or(Verdict::Superseded),
            Followed::Rendered(never) => match never {},
        };
        if verdict != Verdict::Succeeded {
            let rest = show_events(session, engine, &mut self.steps, &self.since, Some(engine_time()));
            // Without these events, only progress lines are missing.
            let _ = tokio::time::timeout(LAST_EVENTS_TIMEOUT, rest).await;
        }
        Ok(verdict)
    }

    /// Turns the verdict into lines or an error. With `asks_engine`, containers only count as healthy once the engine agrees,
    /// because scripts ask it next.
    pub(super) async fn conclude(mut self, verdict: Verdict, asks_engine: bool) -> Result<()> {
        match verdict {
            Verdict::Succeeded => {}
            Verdict::Superseded => {
                return Err(ClientError::new(format!(
                    "another command changed {} in the meantime",
                    self.engine.project
                )));
            }
            Verdict::Failed(failure) => return Err(self.error(&failure)),
        }
        // Podman runs its own health checks only under systemd, so it may never agree.
        if asks_engine && !self.session.is_dry_run && !is_podman().await.map_err(ClientError::of)? {
            report(self.session, self.steps.advance_to("Started"));
            let here: BTreeSet<String> =
                self.engine.list().await?.into_iter().map(|container| container.name).collect();
            let mut names = self.steps.before("Healthy");
            names.retain(|name| here.contains(name));
            try_join_all(names.iter().map(|name| self.engine.await_condition(name, Condition::Healthy)))
                .await?;
        }
        report(self.session, self.steps.finish());
        Ok(())
    }

    /// Reports the container that is to blame for a failure, and returns the error of the command.
    fn error(&self, failure: &ReleaseFailure) -> ClientError {
        let containers = self.steps.containers_of(&failure.service);
        let container = failure.container.as_ref().or_else(|| containers.first());
        let mut needs = self.graph.services().into_iter().flat_map(|service| self.graph.needs(&service));
        let must_complete =
            needs.any(|need| need.service == failure.service && need.condition == Condition::Completed);
        let error = described(failure, container.map(String::as_str), must_complete);
        if let Some(name) = container {
            self.session.observer.event(Event::Failed(name, &failure.message));
        }
        error
    }
}

/// Reports steps that have become true.
pub(super) fn report(session: Session<'_>, lines: Vec<Line>) {
    for Line { kind, name, text } in lines {
        session.observer.event(Event::Step(kind, &name, text));
    }
}

/// Waits for `work`, but no longer than `--wait-timeout` allows. 0 means no limit.
///
/// # Errors
/// The work fails, or takes too long.
pub async fn within(seconds: u32, work: impl Future<Output = Result<()>>) -> Result<()> {
    if seconds == 0 {
        return work.await;
    }
    let late = |_| ClientError::new(format!("application not healthy after {seconds}s"));
    tokio::time::timeout(Duration::from_secs(seconds.into()), work).await.map_err(late)?
}

/// The failure in Compose's words, which scripts match.
pub fn described(failure: &ReleaseFailure, container: Option<&str>, must_complete: bool) -> ClientError {
    let ReleaseFailure { service, message, .. } = failure;
    let container = container.unwrap_or(service);
    let problem = match failure.cause {
        FailureCause::Exited(code) if must_complete && code != 0 => {
            return ClientError::new(format!(
                "service {service:?} didn't complete successfully: exit {code}"
            ));
        }
        FailureCause::Exited(code) => format!("container {container} exited ({code})"),
        FailureCause::Unhealthy => format!("container {container} is unhealthy"),
        FailureCause::NotRemoved => message.clone(),
        // The roles of its replicas are to blame, and no single container.
        FailureCause::TimedOut if failure.container.is_none() => failure.to_string(),
        FailureCause::NotStarted
        | FailureCause::NotPlaceable
        | FailureCause::CrashLoop
        | FailureCause::TimedOut => {
            format!("container {container} cannot start: {message}")
        }
    };
    let prefix = if failure.is_dependency { "dependency failed to start: " } else { "" };
    ClientError::new(format!("{prefix}{problem}"))
}

/// The present time of this machine, in the engine's notation.
fn engine_time() -> String {
    mesita_docker::engine::time_parameter(SystemClock::new().now().wall)
}

/// Reports the lines that the engine's events make true. If the engine sends none, the verdict decides alone.
async fn show_events(
    session: Session<'_>,
    engine: &ProjectContainers,
    steps: &mut Steps,
    since: &str,
    until: Option<String>,
) {
    let texts = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    let filters = HashMap::from([
        ("type".to_owned(), texts(&["container", "network", "volume"])),
        ("event".to_owned(), texts(&ACTIONS)),
    ]);
    let options = EventsOptions { since: Some(since.to_owned()), until, filters: Some(filters) };
    let mut events = Box::pin(engine.client.events(Some(options)));
    while let Some(Ok(EventMessage { typ, action, actor, .. })) = events.next().await {
        let kind = match typ {
            Some(EventMessageTypeEnum::CONTAINER) => ResourceKind::Container,
            Some(EventMessageTypeEnum::NETWORK) => ResourceKind::Network,
            _ => ResourceKind::Volume,
        };
        let (Some(actor), Some(action)) = (actor, action) else { continue };
        // The name of a volume is its id.
        let name = actor.attributes.and_then(|mut attributes| attributes.remove("name")).or(actor.id);
        if let Some(name) = name {
            report(session, steps.observe(kind, &name, &action));
        }
    }
}

/// Says once for each service why it has not started after a while.
async fn explain_delays(client: &ProjectClient, session: Session<'_>) -> std::convert::Infallible {
    let mut told = BTreeSet::new();
    loop {
        tokio::time::sleep(REASONS_INTERVAL).await;
        // The request for the verdict reports a cluster that does not answer.
        let Ok(Some(status)) = client.status().await else { continue };
        for (name, service) in status.services.into_iter().filter(|(_, service)| service.will_start) {
            if let Some(reason) = service.reasons.first()
                && told.insert(name.clone())
            {
                session.observer.event(Event::Delayed(&name, reason));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_have_the_phrases_that_scripts_match() {
        let text = |cause, is_dependency, must_complete| {
            let service = "db".to_owned();
            let message = "no such file".to_owned();
            let failure = ReleaseFailure { service, container: None, is_dependency, cause, message };
            described(&failure, Some("shop-db-1"), must_complete).message
        };
        assert_eq!(
            text(FailureCause::Unhealthy, true, false),
            "dependency failed to start: container shop-db-1 is unhealthy"
        );
        assert_eq!(text(FailureCause::Exited(3), false, false), "container shop-db-1 exited (3)");
        assert_eq!(
            text(FailureCause::Exited(3), true, true),
            r#"service "db" didn't complete successfully: exit 3"#
        );
        assert_eq!(
            text(FailureCause::NotStarted, false, false),
            "container shop-db-1 cannot start: no such file"
        );
    }
}
