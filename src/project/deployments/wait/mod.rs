//! Waits for deployments, and shows their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::projects::Receipt;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::{Change, MarathonClient, MonitoredRelease, Wanted};
use mesita_client::services::names::{short_service, with_short_names};
use mesita_client::services::state::{Deployment, Service};
use mesita_client::{ClientError, Exit, ProgressDisplay, Reporter};
use serde_json::Value;

use self::reruns::Reruns;
pub use self::stability::settled_and_stable;
use super::explanation;

mod reruns;
mod stability;
mod verdict;

/// Interval between two requests for the state of the deployment.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of rounds after which the cluster is asked why a service is not ready yet.
const ROUNDS_PER_EXPLANATION: u32 = 15;
/// What the user does after a failure.
const DEPLOY_AGAIN: &str = "once that is solved, deploy again";
/// Number of times that tasks of a service may end while a command waits for it. Services that only end until their
/// database is ready need fewer.
const MAX_ENDS: u64 = 10;
/// The reason of a failure after so many ends.
const CRASH_LOOP: &str = "its tasks end again and again";

/// Why a deployment did not bring its services into the wanted state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeploymentFailure {
    /// The cluster returned an error.
    Cluster(ClientError),
    /// A service does not run for this reason, until the user acts.
    Blocked {
        /// The ID of the service.
        service: String,
        /// What it waits for.
        reason: String,
    },
    /// A service cannot start a new instance until the user acts: a secret is missing, or no machine can run it. The
    /// remedy says how. Meanwhile, the deployment goes on.
    NotPlaceable {
        /// The ID of the service.
        service: String,
        /// What it waits for.
        reason: String,
        /// What the user can do.
        remedy: String,
    },
    /// The deployment ended, but its services are not in the wanted state. The text says which.
    Undone(String),
    /// The deployment takes longer than the maximum time.
    TimedOut,
}

impl From<ClientError> for DeploymentFailure {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error)
    }
}

/// Waits until a deployment has ended and the services that it changed run as they should. For a monitored release, waits for
/// the verdict of the cluster, which has its own timeout.
///
/// # Errors
/// The deployment ended, but a service is not in the wanted state; or the timeout passed. The message says how far each
/// service is.
pub async fn settled(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    if let Some(release) = &change.monitored {
        return Box::pin(verdict::follow(services, change, release, reporter)).await;
    }
    match show_progress(services, change, timeout, reporter, EndCounter::new(MAX_ENDS)).await {
        Ok(()) => Ok(()),
        Err(failure) => Err(Box::pin(failure.in_running_cluster(services, change, timeout)).await),
    }
}

/// Waits for the verdict on a rollback, and shows the progress of the services that it changes.
///
/// # Errors
/// The rollback has failed, or a later change has taken its place.
pub async fn rolled_back(
    services: &MarathonClient,
    project: &str,
    receipt: &Receipt,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    let ids = receipt.monitoring.iter().flat_map(|monitoring| monitoring.periods_ms.keys());
    let wanted = ids.map(|id| (id.clone(), Wanted::Versions(vec![receipt.version.clone()]))).collect();
    let (deployment, completed_before) = (receipt.deployment_id.clone(), Vec::new());
    let change = Change { deployment, wanted, completed_before, monitored: None };
    let release =
        MonitoredRelease { project: project.to_owned(), number: receipt.release, period: Duration::ZERO };
    verdict::follow(services, &change, &release, reporter).await
}

/// Like [`settled`], without showing progress.
///
/// # Errors
/// The same as those of [`settled`].
pub(crate) async fn settled_silently(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    let polled = poll(services, change, Progress::Hidden, EndCounter::new(MAX_ENDS), reporter);
    let waited = tokio::time::timeout(timeout, polled).await;
    match waited.unwrap_or(Err(DeploymentFailure::TimedOut)) {
        Ok(()) => Ok(()),
        Err(failure) => Err(Box::pin(failure.in_running_cluster(services, change, timeout)).await),
    }
}

/// Like [`settled`], but returns a failure that the caller can explain. It waits until the timeout even if tasks end
/// again and again.
///
/// # Errors
/// The same as those of [`settled`].
pub async fn with_progress(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), DeploymentFailure> {
    show_progress(services, change, timeout, reporter, EndCounter::default()).await
}

async fn show_progress(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
    ends: EndCounter,
) -> Result<(), DeploymentFailure> {
    let mut progress_display = reporter.progress();
    let polled = poll(services, change, Progress::Lines(&mut *progress_display), ends, reporter);
    let waited = tokio::time::timeout(timeout, polled).await;
    progress_display.finish();
    waited.unwrap_or(Err(DeploymentFailure::TimedOut))
}

/// Like [`with_progress`], but prints only what services wait for. The caller shows their output.
///
/// If a service cannot start until the user acts, this prints the reason and goes on: the user can set a missing secret
/// only while the cluster of the command runs.
///
/// # Errors
/// The same as those of [`settled`], except for services that cannot start until the user acts.
pub async fn with_reasons(
    services: &MarathonClient,
    change: &Change,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<(), DeploymentFailure> {
    let mut printed = None;
    loop {
        let progress = Progress::Reasons { reporter, shown: BTreeSet::new() };
        let polled = poll(services, change, progress, EndCounter::default(), reporter);
        let waited = tokio::time::timeout(timeout, polled).await;
        let error = match waited.unwrap_or(Err(DeploymentFailure::TimedOut)) {
            Err(DeploymentFailure::NotPlaceable { service, reason, remedy }) => {
                not_placeable(services, &service, &reason, remedy)
            }
            ended => return ended,
        };
        if printed.as_ref() != Some(&error) {
            reporter.error(&error);
            printed = Some(error);
        }
    }
}

impl DeploymentFailure {
    /// The error of a command that changes a cluster. The cluster keeps running after the command. `timeout` is the time
    /// that the deployment had.
    async fn in_running_cluster(
        self,
        services: &MarathonClient,
        change: &Change,
        timeout: Duration,
    ) -> ClientError {
        match self {
            Self::Cluster(error) => error,
            Self::Blocked { service, reason } => {
                let output = explanation::output_of_last_task(services, &service).await;
                let output =
                    output.unwrap_or_else(|error| vec![format!("- its output cannot be read: {error}")]);
                // If this request fails, the hint is the one for a deployment that has ended.
                let deployments = services.deployments().await.unwrap_or_default();
                let mut error =
                    blocked(services, &service, &reason).hint(next_attempt(&deployments, &change.deployment));
                error.message.extend(output.iter().map(|line| format!("\n{line}")));
                error
            }
            Self::NotPlaceable { service, reason, remedy } => {
                let remedy = format!("{remedy}; the deployment goes on and waits for that");
                not_placeable(services, &service, &reason, remedy)
            }
            Self::Undone(message) => ClientError::with(Exit::DeploymentFailed, message)
                .hint("another change took its place or cancelled it; `mesita ps` shows what runs now"),
            Self::TimedOut => late(services, change, timeout).await,
        }
    }

    /// The error of a command that runs the cluster itself. The cluster may end with the command, so the error does not
    /// refer to other commands, but says what the services wait for. `timeout` is the time that the deployment had.
    pub async fn in_own_cluster(
        self,
        services: &MarathonClient,
        target: &Target,
        change: &Change,
        timeout: Duration,
    ) -> ClientError {
        match self {
            Self::Cluster(error) => error,
            Self::Blocked { service, reason } => blocked(services, &service, &reason).hint(DEPLOY_AGAIN),
            Self::NotPlaceable { service, reason, remedy } => {
                not_placeable(services, &service, &reason, remedy)
            }
            Self::Undone(message) => ClientError::with(Exit::DeploymentFailed, message)
                .hint("another change took its place or cancelled it"),
            Self::TimedOut => {
                let mut message = format!("not everything is healthy after {} s", timeout.as_secs());
                for (id, _) in &change.wanted {
                    let lines = match services.find(id).await {
                        Ok(Some(service)) if !service.is_up_to_date() => {
                            explanation::explanation(services, target, &service).await.map(|(_, lines)| lines)
                        }
                        Ok(_) => continue,
                        Err(error) => Err(error),
                    };
                    let lines =
                        lines.unwrap_or_else(|error| vec![format!("{id} cannot be explained: {error}")]);
                    message.extend(lines.iter().map(|line| format!("\n{line}")));
                }
                ClientError::with(Exit::TimedOut, message)
            }
        }
    }
}

fn blocked(services: &MarathonClient, service: &str, reason: &str) -> ClientError {
    let name = short_service(service, services.project());
    ClientError::with(Exit::DeploymentFailed, format!("{name} does not run: {reason}"))
}

/// How the user deploys again after a failure. The cluster refuses that while the deployment goes on.
fn next_attempt(deployments: &[Deployment], failed: &str) -> &'static str {
    if deployments.iter().any(|deployment| deployment.id == failed) {
        "once that is solved, deploy again with `mesita deploy --force`"
    } else {
        DEPLOY_AGAIN
    }
}

fn not_placeable(services: &MarathonClient, service: &str, reason: &str, remedy: String) -> ClientError {
    let name = short_service(service, services.project());
    let message = format!("{name} cannot start a new instance: {reason}");
    ClientError::with(Exit::DeploymentFailed, message).hint(remedy)
}

/// What a person sees while a deployment is in progress.
enum Progress<'a> {
    /// A line for each service with its state and what it waits for.
    Lines(&'a mut dyn ProgressDisplay),
    /// What services wait for, each reason once. `shown` has the lines that were printed.
    Reasons { reporter: &'a dyn Reporter, shown: BTreeSet<String> },
    /// Nothing.
    Hidden,
}

impl Progress<'_> {
    /// Shows the state of a service. `reason` says what it waits for.
    fn show_state(&mut self, name: &str, service: Option<&Service>, reason: Option<&str>) {
        let Self::Lines(display) = self else { return };
        let mut text = match service {
            Some(service) if service.is_job => "scheduled".to_owned(),
            // The command that stops a service reports its end.
            Some(service) if service.instances == 0 && service.is_settled() => return,
            Some(service) => text_of(service),
            None => "stopping".to_owned(),
        };
        if let Some(reason) = reason {
            text.push_str(&format!("; {reason}"));
        }
        display.set(name, &text);
    }

    /// Prints a reason for which a service has waited for some time.
    fn show_lasting_reason(&mut self, name: &str, reason: &str) {
        if let Self::Reasons { reporter, shown } = self {
            let line = format!("{name}: {reason}");
            if !shown.contains(&line) {
                reporter.note(&line);
                shown.insert(line);
            }
        }
    }
}

/// Counts the ends of tasks while a command waits for their services.
#[derive(Debug, Default)]
struct EndCounter {
    /// Number of ends after which waiting longer is pointless. `None`: the command waits until its timeout.
    limit: Option<u64>,
    /// The recent ends of each service when the command first looked.
    before: BTreeMap<String, u64>,
}

impl EndCounter {
    fn new(limit: u64) -> Self {
        Self { limit: Some(limit), before: BTreeMap::new() }
    }

    /// Reads the ends of a service from its explanation.
    ///
    /// # Errors
    /// They have reached the limit.
    fn check(
        &mut self,
        id: &str,
        explanation: &Value,
        project: Option<&str>,
    ) -> Result<(), DeploymentFailure> {
        let ends = explanation["recentEnds"].as_u64().unwrap_or_default();
        let before = *self.before.entry(id.to_owned()).or_insert(ends);
        if self.limit.is_none_or(|limit| ends.saturating_sub(before) < limit) {
            return Ok(());
        }
        let cause = last_reason(explanation, project).map(|reason| format!("; {reason}"));
        let reason = format!("{CRASH_LOOP}{}", cause.unwrap_or_default());
        Err(DeploymentFailure::Blocked { service: id.to_owned(), reason })
    }
}

/// The most important reason in the explanation of a service.
fn last_reason(explanation: &Value, project: Option<&str>) -> Option<String> {
    let last = explanation["reasons"].as_array()?.last()?.as_str()?;
    Some(with_short_names(last, project))
}

/// What a progress line says about a service that is not ready. If tasks fail in the same way again and again, the line
/// stays the same: unlike the reason of the cluster, the message of a failure has no time.
fn shown_reason(explanation: &Value, service: Option<&Service>, project: Option<&str>) -> Option<String> {
    let failure = service.and_then(Service::failure_message).filter(|_| explanation["recentEnds"] != 0);
    failure
        .map(|message| format!("its last task failed: {message}"))
        .or_else(|| last_reason(explanation, project))
}

/// The name of a service in its progress line. A service that is gone keeps the name that it had.
fn name_of<'a>(
    names: &'a mut BTreeMap<String, String>,
    id: &str,
    service: Option<&Service>,
    project: Option<&str>,
) -> &'a str {
    let name = || service.map_or_else(|| short_service(id, project), |service| service.short_name(project));
    names.entry(id.to_owned()).or_insert_with(|| name().to_owned())
}

async fn poll(
    services: &MarathonClient,
    change: &Change,
    mut progress: Progress<'_>,
    mut ends: EndCounter,
    reporter: &dyn Reporter,
) -> Result<(), DeploymentFailure> {
    // What each service waits for, and its state at that time. In another state, it waits for something else.
    let mut reasons: BTreeMap<String, (String, Option<String>)> = BTreeMap::new();
    let (mut names, mut reruns) = (BTreeMap::new(), Reruns::of(change));
    for round in 1_u32.. {
        let running = services.deployments().await?.iter().any(|running| running.id == change.deployment);
        let mut all_settled = !running;
        let mut failures = Vec::new();
        let mut blocked = None;
        for (id, wanted) in &change.wanted {
            let mut found = services.find(id).await?;
            let name = name_of(&mut names, id, found.as_ref(), services.project());
            found.iter_mut().for_each(|service| reruns.hold(service, name, running, reporter));
            let is_late = found.as_ref().is_some_and(|service| !service.is_settled());
            let state = found.as_ref().map(text_of);
            // If the new instances fail for good, the deployment ends and the old ones run on.
            let is_outdated = !running && found.as_ref().is_some_and(Service::is_outdated);
            if is_outdated || is_late && round.is_multiple_of(ROUNDS_PER_EXPLANATION) {
                let json = services.explain(id).await?;
                if let Some(failure) = start_failure(id, &json, is_outdated, services.project()) {
                    if is_outdated || json["ended"].as_array().is_some_and(|ended| !ended.is_empty()) {
                        return Err(failure);
                    }
                    // This one may only wait for a service that failed. Look for that first.
                    blocked.get_or_insert(failure);
                }
                ends.check(id, &json, services.project())?;
                if let Some(reason) = shown_reason(&json, found.as_ref(), services.project()) {
                    // The output already shows tasks that end again and again.
                    let is_lasting = reasons.get(id).is_some_and(|(earlier, _)| *earlier == reason);
                    if is_lasting && json["recentEnds"] == 0 {
                        progress.show_lasting_reason(name, &reason);
                    }
                    reasons.insert(id.clone(), (reason, state.clone()));
                } else {
                    reasons.remove(id);
                }
            }
            // An earlier failure says nothing about a service that is ready or being stopped.
            let is_missing =
                found.as_ref().is_some_and(|service| service.instances > 0 && !service.is_up_to_date());
            let reason = reasons.get(id).filter(|(_, then)| is_missing && *then == state);
            let reason = reason.map(|(reason, _)| reason.as_str());
            progress.show_state(name, found.as_ref(), reason);
            if !running {
                failures.extend(failure(found.as_ref(), wanted).map(|what| format!("\n  {name}: {what}")));
            }
            all_settled &= found.is_none_or(|service| service.is_settled());
        }
        if let Some(failure) = blocked {
            return Err(failure);
        }
        if !failures.is_empty() {
            let message =
                format!("the deployment {} ended without success{}", change.deployment, failures.concat());
            return Err(DeploymentFailure::Undone(message));
        }
        if all_settled {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The failure of a service, if its explanation says that it cannot start until the user acts.
fn start_failure(
    id: &str,
    explanation: &Value,
    is_outdated: bool,
    project: Option<&str>,
) -> Option<DeploymentFailure> {
    let service = id.to_owned();
    let mut reason = with_short_names(explanation["blocked"].as_str()?, project);
    if let Some(remedy) = explanation["remedy"].as_str() {
        let remedy = with_short_names(remedy, project);
        return Some(DeploymentFailure::NotPlaceable { service, reason, remedy });
    }
    if is_outdated {
        reason.push_str("; its earlier version keeps running");
    }
    Some(DeploymentFailure::Blocked { service, reason })
}

/// Describes what is wrong with a service after its deployment has ended.
fn failure(found: Option<&Service>, wanted: &Wanted) -> Option<String> {
    match (found, wanted) {
        (None, Wanted::Absent) => None,
        (None, Wanted::Versions(_)) => Some("it was removed meanwhile".to_owned()),
        (Some(_), Wanted::Absent) => Some("it still exists, or was created again".to_owned()),
        (Some(service), Wanted::Versions(versions)) => (!versions.contains(&service.version))
            .then(|| format!("its version is {}, not the one that was deployed", service.version)),
    }
}

/// The text of a progress line.
fn text_of(service: &Service) -> String {
    if service.instances == 0 {
        return match service.running {
            0 => "stopped".to_owned(),
            left => format!("stopping, {left} still running"),
        };
    }
    if service.has_completed() && !service.deploying {
        return "completed, done".to_owned();
    }
    let mut text = format!("{}/{} running", service.running, service.instances);
    if service.has_checks {
        text.push_str(&format!(", {} healthy", service.healthy));
    }
    if service.is_settled() {
        text.push_str(", done");
    }
    text
}

async fn late(services: &MarathonClient, change: &Change, timeout: Duration) -> ClientError {
    let mut found = Vec::new();
    for (id, _) in &change.wanted {
        // If this request fails, the message simply omits the service.
        if let Ok(Some(service)) = services.find(id).await {
            found.push(service);
        }
    }
    let unsettled = found.iter().filter(|service| !service.is_settled());
    let unsettled: Vec<_> = unsettled.map(|service| (service.id.as_str(), service.is_up_to_date())).collect();
    // If this request fails, the message may explain a service that waits for another one.
    let deployments = services.deployments().await.unwrap_or_default();
    let deployment = deployments.iter().find(|deployment| deployment.id == change.deployment);
    let stuck = stuck_service(&unsettled, deployment);
    let mut message = format!("not done after {} s; the deployment goes on", timeout.as_secs());
    let mut reasons = Vec::new();
    for service in &found {
        let name = service.short_name(services.project());
        if stuck != Some(service.id.as_str()) {
            message.push_str(&format!("\n{name}: {}", text_of(service)));
            continue;
        }
        reasons = match Box::pin(explanation::explanation(services, services.target(), service)).await {
            Ok((_, lines)) => lines,
            Err(error) => vec![format!("{name} cannot be explained: {error}")],
        };
    }
    message.extend(reasons.iter().map(|line| format!("\n{line}")));
    let name = stuck.map_or("SERVICE", |id| short_service(id, services.project()));
    ClientError::with(Exit::TimedOut, message)
        .hint(format!("`mesita explain {name}` says later what it still waits for"))
}

/// The service that holds a deployment up. `unsettled` has the IDs of its services, and whether each is up to date. A
/// service that is not in the present step of the deployment only waits for the others.
fn stuck_service<'a>(unsettled: &[(&'a str, bool)], deployment: Option<&Deployment>) -> Option<&'a str> {
    let is_current = |id: &str| deployment.is_some_and(|one| one.current.iter().any(|own| own == id));
    let stuck = unsettled.iter().min_by_key(|(id, is_up_to_date)| (*is_up_to_date, !is_current(id)));
    stuck.map(|(id, _)| *id)
}

/// Time that the apps get to become healthy. After that, `dev` reports an error.
pub const DEPLOY_TIMEOUT: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failure_says_whether_the_earlier_version_runs() {
        let explanation = json!({ "blocked": "/notes/db failed (exit status 1)", "remedy": null });
        let failure = |is_outdated| start_failure("/notes/web", &explanation, is_outdated, Some("notes"));
        let blocked = |reason: &str| {
            let (service, reason) = ("/notes/web".to_owned(), reason.to_owned());
            Some(DeploymentFailure::Blocked { service, reason })
        };
        assert_eq!(failure(false), blocked("db failed (exit status 1)"));
        assert_eq!(failure(true), blocked("db failed (exit status 1); its earlier version keeps running"));
        assert_eq!(start_failure("/notes/web", &json!({ "blocked": null }), false, None), None);
    }

    #[test]
    fn a_wait_ends_when_tasks_end_too_often() {
        let explanation = |ends: u64| json!({ "recentEnds": ends, "reasons": ["it is late", "no disk"] });
        let mut counter = EndCounter::new(2);
        let mut check = |ends| counter.check("/notes/web", &explanation(ends), Some("notes"));
        assert_eq!(check(7), Ok(()), "earlier ends do not count");
        assert_eq!(check(8), Ok(()));
        let (service, reason) = ("/notes/web".to_owned(), format!("{CRASH_LOOP}; no disk"));
        assert_eq!(check(9), Err(DeploymentFailure::Blocked { service, reason }));
    }

    #[test]
    fn a_progress_line_stays_the_same_while_tasks_fail_in_the_same_way() {
        let time = "2026-01-02T00:00:00.000Z";
        let service = Service::from_json(&json!({
            "id": "/web", "versionInfo": { "lastConfigChangeAt": time },
            "lastTaskFailure": { "taskId": "web.instance-1._app.1", "message": "no disk", "version": time },
        }));
        let shown = |ends: u64, reason: &str| {
            let explanation = json!({ "recentEnds": ends, "reasons": [reason] });
            shown_reason(&explanation, Some(&service), None)
        };
        assert_eq!(shown(1, "no disk at 12:00").as_deref(), Some("its last task failed: no disk"));
        assert_eq!(shown(0, "it waits").as_deref(), Some("it waits"));
    }

    #[test]
    fn a_service_that_no_machine_can_run_has_a_remedy() {
        let reason = "port 80 on laptop is used by /notes/db";
        let explanation = json!({ "blocked": reason, "remedy": "stop /notes/db, or add a machine" });
        assert_eq!(
            start_failure("/notes/web", &explanation, false, Some("notes")),
            Some(DeploymentFailure::NotPlaceable {
                service: "/notes/web".to_owned(),
                reason: "port 80 on laptop is used by db".to_owned(),
                remedy: "stop db, or add a machine".to_owned(),
            })
        );
    }

    #[test]
    fn a_deployment_that_goes_on_must_be_replaced() {
        let deployment = Deployment { id: "d".to_owned(), services: Vec::new(), current: Vec::new() };
        assert!(next_attempt(std::slice::from_ref(&deployment), "d").contains("--force"));
        assert!(!next_attempt(&[deployment], "ended").contains("--force"));
    }

    #[test]
    fn the_hint_names_the_service_that_is_stuck() {
        let deployment = |current: &str| Deployment {
            id: "d".to_owned(),
            services: vec!["/front".to_owned(), "/store".to_owned()],
            current: vec![current.to_owned()],
        };
        let both = [("/front", false), ("/store", false)];
        assert_eq!(stuck_service(&both, Some(&deployment("/store"))), Some("/store"));
        assert_eq!(stuck_service(&both, None), Some("/front"));
        let store_is_done = [("/store", true), ("/front", false)];
        assert_eq!(stuck_service(&store_is_done, Some(&deployment("/store"))), Some("/front"));
        assert_eq!(stuck_service(&[], None), None);
    }
}
