//! Waits for the verdict on a monitored release. The cluster decides whether it has failed, and rolls it back.

use mesita_api::projects::{Release, ReleaseFailure, Verdict};
use mesita_client::services::client::{Change, MarathonClient, MonitoredRelease};
use mesita_client::services::outage::through_outage;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Exit, Reporter};

use super::{EndCounter, Progress, poll};
use crate::deployments::explanation;

/// Shows the progress of a release until it has a verdict, and then waits for its rollback, if there is one.
pub(super) async fn follow(
    services: &MarathonClient,
    change: &Change,
    release: &MonitoredRelease,
    reporter: &dyn Reporter,
) -> Result<(), ClientError> {
    let client = ProjectClient::new(services.target(), &release.project)?;
    let mut ending = Box::pin(ended_release(&client, release.number));
    let mut display = reporter.progress();
    let showing =
        Box::pin(poll(services, change, Progress::Lines(&mut *display), EndCounter::default(), reporter));
    // Whatever ends the progress lines, only the cluster says what it means for the release.
    let (ended, is_healthy) = tokio::select! {
        ended = &mut ending => (Some(ended), false),
        shown = showing => (None, shown.is_ok()),
    };
    display.finish();
    if is_healthy && !release.period.is_zero() {
        let period = mesita_api::config::duration::text(release.period);
        reporter
            .note(&format!("release {} succeeds if its services stay healthy for {period}", release.number));
    }
    let ended = match ended {
        Some(ended) => ended?,
        None => ending.await?,
    };
    match &ended.verdict {
        Some(Verdict::Succeeded) => Ok(()),
        Some(Verdict::Failed(failure)) => {
            Err(Box::pin(failure_error(&client, &release.project, &ended, failure, reporter)).await)
        }
        _ => {
            let message = format!("a later change has taken the place of release {}", release.number);
            Err(ClientError::with(Exit::DeploymentFailed, message).hint("`mesita releases` shows it"))
        }
    }
}

/// Waits for the verdict on a release, also through a change of leader.
async fn ended_release(client: &ProjectClient, number: u64) -> Result<Release, ClientError> {
    loop {
        let release = through_outage(|| client.release(number)).await?;
        if release.verdict.is_some() {
            return Ok(release);
        }
    }
}

/// Describes a failed release with the last output of the service to blame, after its rollback has ended.
async fn failure_error(
    client: &ProjectClient,
    project: &str,
    release: &Release,
    failure: &ReleaseFailure,
    reporter: &dyn Reporter,
) -> ClientError {
    let mut message = format!("release {} has failed: {failure}", release.number);
    if !failure.service.is_empty() {
        let id = mesita_compose::apps::app_id(project, &failure.service);
        let output = explanation::output_of_last_task(client.services(), &id).await;
        let output = output.unwrap_or_else(|error| vec![format!("- its output cannot be read: {error}")]);
        message.extend(output.iter().map(|line| format!("\n{line}")));
    }
    let error = ClientError::with(Exit::DeploymentFailed, message);
    let Some(number) = release.rolled_back_by else {
        return error.hint(
            "it stays deployed; `mesita releases` shows to which release `mesita rollback` can return",
        );
    };
    reporter.note(&format!("release {} has failed; the cluster rolls it back", release.number));
    let hint = match ended_release(client, number).await {
        Ok(Release { verdict: Some(Verdict::Succeeded), restores: Some(earlier), .. }) => {
            format!("{project} was rolled back, and runs as after release {earlier}")
        }
        Ok(Release { verdict: Some(Verdict::Failed(failure)), .. }) => {
            format!("the rollback has failed, too: {failure}")
        }
        Ok(_) => "a later change has taken the place of the rollback; `mesita releases` shows it".to_owned(),
        Err(problem) => format!("the result of the rollback is not known: {}", problem.message),
    };
    error.hint(hint)
}
