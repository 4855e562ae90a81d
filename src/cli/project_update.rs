//! Deploys a project to an already running cluster, for `up` and `dev`.

use std::convert::Infallible;
use std::time::Duration;

use mesita_client::cluster::target::{self, Target};
use mesita_client::local::project::Project;
use mesita_client::services::client::MarathonClient;
use mesita_client::{Exit, Result};
use mesita_project::apply::{self, DeploymentPlan, UpError};
use mesita_project::cluster_search::ProjectCluster;
use mesita_project::local::project_lock::ProjectLock;
use mesita_project::sources::Definitions;
use mesita_project::start;
use mesita_project::watch::Watch;
use serde_json::{Value, json};

use crate::interaction::signals::Interrupt;
use crate::options::global::Global;
use crate::output::{Printer, Report};
use crate::own_cluster::foreground;
use crate::service_logs;

/// What a command does after it has deployed to a cluster that goes on without it.
pub(crate) enum AfterUpdate {
    /// It reports what runs, and ends.
    Report,
    /// It shows the output of the services.
    Follow,
    /// It also prints the ready line of `dev`, and deploys changes of the files if it has a watch.
    Develop(Option<Box<Watch>>),
}

/// Deploys the project to a cluster that runs already.
///
/// # Errors
/// An image cannot be had, another owner runs one of the services, or the deployment fails.
pub(crate) async fn update(
    cluster: &ProjectCluster,
    definitions: Definitions,
    mut afterwards: AfterUpdate,
    timeout: Duration,
    global: &Global,
) -> Result<Exit> {
    let printer = global.printer();
    let (project, target) = (definitions.project()?, &cluster.target);
    let services = MarathonClient::new(target)?;
    Box::pin(start::take_over(cluster, &definitions, &global.cluster, &printer)).await?;
    let mut interrupt = Interrupt::install()?;
    let mut plan = tokio::select! {
        plan = DeploymentPlan::new(definitions.clone(), Some(target), &printer) => plan?,
        () = interrupt.wait() => return Ok(Exit::Command(130)),
    };
    let sending = Box::pin(async {
        let lock = ProjectLock::take(&project, timeout, &printer).await?;
        apply::begin_up(&mut plan, &services, lock, timeout, &printer).await
    });
    let sent = tokio::select! {
        sent = sending => sent?,
        () = interrupt.wait() => return Ok(interrupted(printer)),
    };
    let watch = if let AfterUpdate::Develop(watch) = &mut afterwards { watch.take() } else { None };
    // A program that reads JSON gets either the ready line or a failure.
    let outlasts_failure = watch.is_some() && !printer.is_json();
    // This starts before the services are healthy, because the next edit may be what fixes them.
    let mut watching = Box::pin(async {
        if let Some(watch) = watch {
            watch.run(plan.apps.clone(), &services, &printer).await;
        }
        std::future::pending::<Infallible>().await
    });
    if let Some(sent) = sent {
        tokio::select! {
            settled = Box::pin(sent.settled(timeout)) => match settled {
                Err(UpError::Deployment(error)) if outlasts_failure => printer.error(&error),
                settled => settled?,
            },
            never = &mut watching => match never {},
            () = interrupt.wait() => return Ok(interrupted(printer)),
        }
    }
    match afterwards {
        AfterUpdate::Report => {
            return printer.report(&started(&project, &services).await?).map(|()| Exit::Ok);
        }
        AfterUpdate::Develop(_) if printer.is_json() => printer.data(&[ready_line(target)])?,
        AfterUpdate::Develop(_) | AfterUpdate::Follow => {}
    }
    printer.note(&format!(
        "the project is already running at {}; Ctrl-C stops only this output",
        target.address()
    ));
    tokio::select! {
        followed = Box::pin(service_logs::follow_all(&services, definitions.unattached(), global)) => followed?,
        never = watching => match never {},
        () = interrupt.wait() => printer.note("the project is still running; run `mesita down` to stop it"),
    }
    Ok(Exit::Ok)
}

pub(crate) fn interrupted(printer: Printer) -> Exit {
    printer.note(
        "the deployment continues in the background; run `mesita ps` to check on it, or `mesita down` to \
         stop it",
    );
    Exit::Command(130)
}

/// The ready line of `dev` for a cluster of another process. Its `pid` is this process, which the caller may end.
fn ready_line(target: &Target) -> String {
    let base = target.url().unwrap_or_else(|| target.address());
    let mut line = target::running_at(target).map_or_else(
        || json!({ "schema": 1, "event": "ready", "masters": [base], "agents": [], "marathon": base }),
        |cluster| Value::Object(cluster.ready),
    );
    line["pid"] = std::process::id().into();
    line.to_string()
}

/// What runs now, and where.
pub(crate) async fn started(project: &Project, services: &MarathonClient) -> Result<Report> {
    let target = services.target();
    let ids: Vec<String> = services.list().await?.into_iter().map(|service| service.id).collect();
    let mut lines = foreground::addresses(services).await?;
    lines.push(format!(
        "{} is running at {}; run `mesita down` to stop it",
        project.title(),
        target.address()
    ));
    let json = json!({
        "schema": 1,
        "project": project.name,
        "folder": project.folder,
        "address": target.address(),
        "services": ids,
    });
    Ok(Report::new(json, lines, ids))
}
