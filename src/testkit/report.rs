//! Describes a project for a failed test: the state of each service, the reasons, the faults, and the last lines.

use std::time::Duration;

use mesita_api::projects::{ServiceStatus, TaskStatus};
use mesita_client::ClientError;
use mesita_client::cluster::target::Target;
use mesita_client::services::faults::affecting;
use mesita_client::services::projects::ProjectClient;
use mesita_project::containers::{Activity, LogLine, LogRange, Monitor, ProjectContainers, ServiceContainer};

/// The number of lines that a report has of each container.
const REPORTED_LINES: usize = 20;
/// How long the cluster and the engine may each take to answer. A report must not hang where its test did.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The report on a project. It says which of its parts are missing, and why.
pub(super) async fn report(target: &Target, engine: &ProjectContainers) -> String {
    let part = |subject: &str, lines: Result<Result<Vec<String>, ClientError>, _>| match lines {
        Ok(Ok(lines)) => lines,
        Ok(Err(error)) => vec![format!("  {subject} cannot be read: {error}")],
        Err(_) => vec![format!("  {subject} did not arrive in time")],
    };
    let (state, output) = tokio::join!(
        tokio::time::timeout(ANSWER_TIMEOUT, state(target, &engine.project)),
        tokio::time::timeout(ANSWER_TIMEOUT, last_lines(engine))
    );
    let title = vec![format!("the project {}:", engine.project)];
    [title, part("its state", state), part("its output", output)].concat().join("\n")
}

async fn state(target: &Target, project: &str) -> Result<Vec<String>, ClientError> {
    let status = ProjectClient::new(target, project)?.status().await?.unwrap_or_default();
    let mut lines = Vec::new();
    for (name, service) in &status.services {
        lines.push(format!("  {name}: {}", service_state(service)));
        // The reasons of a healthy service are about its past, such as the kill before a reset.
        if service.will_start
            || service.tasks.iter().any(|task| task.is_healthy != Some(true) || task.exit_code.is_some())
        {
            lines.extend(service.reasons.iter().map(|reason| format!("    {reason}")));
        }
    }
    let faults = affecting(target, Some(project)).await;
    lines.extend(faults.iter().map(|active| format!("  active fault: {}", active.description)));
    Ok(lines)
}

fn service_state(service: &ServiceStatus) -> String {
    let task_state = |task: &TaskStatus| match (task.exit_code, task.is_healthy) {
        (Some(code), _) => format!("exited with {code}"),
        (None, Some(true)) if super::health::is_running(task) => "healthy".to_owned(),
        (None, Some(false)) if super::health::is_running(task) => "unhealthy".to_owned(),
        _ => task.state.trim_start_matches("TASK_").to_lowercase(),
    };
    match &service.tasks[..] {
        [] if service.is_stopped => "stopped".to_owned(),
        [] => "waiting".to_owned(),
        tasks => Vec::from_iter(tasks.iter().map(task_state)).join(", "),
    }
}

async fn last_lines(engine: &ProjectContainers) -> Result<Vec<String>, ClientError> {
    let mut lines = Vec::new();
    for container in engine.list().await? {
        let range = LogRange { tail: Some(REPORTED_LINES), ..LogRange::default() };
        let written = read_log(engine, vec![container.clone()], range).await?;
        let title = if written.is_empty() { "no output" } else { "the last lines" };
        let state = container.state();
        let name = match container.is_one_off {
            true => container.name.clone(),
            false => format!("{}-{}", container.service, container.number),
        };
        lines.push(format!("{title} of {name} ({state})"));
        lines.extend(written.iter().map(|line| format!("  | {}", String::from_utf8_lossy(&line.text))));
    }
    Ok(lines)
}

/// A part of what containers have written, in the order of time.
pub(super) async fn read_log(
    engine: &ProjectContainers,
    containers: Vec<ServiceContainer>,
    range: LogRange,
) -> Result<Vec<LogLine>, ClientError> {
    let mut monitor = Monitor::read(engine, containers, range);
    let mut lines = Vec::new();
    while let Some((_, activity)) = monitor.next().await? {
        if let Activity::Wrote(written) = activity {
            lines.extend(written);
        }
    }
    lines.sort_by_key(|line| line.time);
    Ok(lines)
}
