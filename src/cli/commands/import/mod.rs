//! `mesita import marathon`: moves the services of a running Marathon to this cluster.
//!
//! 1. `mesita_client::services::groups` reads the groups of both sides, and [`destination`] what else this cluster has: agents, secrets.
//! 2. [`compare`] decides which services can move, in which order, and [`problems`] what keeps the others. With Docker,
//!    `images` also looks for their images.
//! 3. [`report`] shows the result for `--dry-run`. Otherwise, [`moving`] creates the services here, and stops the old ones
//!    if the user asks for that.
//!
//! The import copies neither data nor the values of secrets.

use std::time::Duration;

use clap::{Args, Subcommand};
use mesita_client::cluster::target::Target;
use mesita_client::services::client::{MarathonClient, absolute};
use mesita_client::services::groups::ListedGroup;
use mesita_client::{ClientError, Exit, Result};
use serde_json::{Value, json};

use self::compare::{MovePlan, Options, PlannedMove};
use self::destination::Destination;
use self::moving::Migration;
use self::problems::Problem;
use crate::interaction::signals;
use crate::output::{Printer, Report};

mod compare;
mod destination;
mod images;
mod moving;
mod problems;
mod report;
#[cfg(test)]
mod tests;

/// Subcommands of `import`.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Move the services of a running Marathon to this cluster, one group after another.
    ///
    /// Their definitions, groups and numbers of instances stay the same. The import copies neither data in volumes nor
    /// the values of secrets; --dry-run says which ones are necessary. After an interruption, the same command continues.
    Marathon(MarathonImport),
}

/// Arguments of `import marathon`.
#[derive(Debug, Args)]
pub(crate) struct MarathonImport {
    /// URL of Marathon, such as `http://marathon:8080` or `https://USER:PASSWORD@marathon.example.org`. Other users of
    /// this machine can see arguments, but not the variable.
    #[arg(env = "MARATHON_URL", hide_env_values = true)]
    url: String,
    /// Show what would move, and what keeps the other services from it, without changing anything.
    #[arg(long, alias = "plan", visible_alias = "dry-run")]
    dry_run: bool,
    /// Move only this group or app.
    #[arg(long, value_name = "GROUP", default_value = "/")]
    group: String,
    /// Start at most N instances of each service. With 0, the services are created, but do not start.
    #[arg(long, value_name = "N")]
    instances: Option<u32>,
    /// Move the other services if some cannot move.
    #[arg(long)]
    skip: bool,
    /// Start services with data in volumes, because their data is here already.
    #[arg(long)]
    data_ready: bool,
    /// Replace services of this cluster that have the same ID but another definition.
    #[arg(long)]
    replace: bool,
    /// Scale the old services to 0 instances once all new ones are healthy.
    #[arg(long, conflicts_with_all = ["dry_run", "instances"])]
    stop_old: bool,
    /// Maximum time to wait for the services of each group.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    timeout: Duration,
}

/// A Marathon from which services move.
struct Source {
    /// Its version and its address.
    name: String,
    /// ID of its framework, once it has registered.
    framework_id: Option<String>,
    /// Its role, if it has one.
    role: Option<String>,
    groups: Vec<ListedGroup>,
}

/// Runs a subcommand of `mesita import`.
pub(crate) async fn import(command: ImportCommand, target: &Target, printer: Printer) -> Result<Exit> {
    let ImportCommand::Marathon(arguments) = command;
    let marathon = MarathonClient::new(&Target::of_marathon(&arguments.url)?)?;
    let source = Source::read(&marathon).await?;
    let cluster = MarathonClient::new(target)?;
    if source.framework_id.is_some() && source.framework_id == cluster.framework_id().await? {
        let message = format!("{} is this cluster itself", source.name);
        return Err(ClientError::usage(message).hint("check the URL of Marathon, and --addr"));
    }
    let here = Destination::read(target, &cluster, printer).await?;
    let options = Options {
        group: absolute(&arguments.group),
        most_instances: arguments.instances,
        data_is_ready: arguments.data_ready,
        replaces: arguments.replace,
        role: source.role,
    };
    let plan = MovePlan::new(&source.groups, &here, &options);
    if plan.services().next().is_none() {
        let message = format!("{} has no service in {}", source.name, options.group);
        return Err(ClientError::not_found(message).hint("check --group and the URL"));
    }
    if arguments.dry_run {
        let plan = Box::pin(plan.with_checked_images(&here, target)).await;
        return printer.report(&plan.report(&source.name)).map(|()| Exit::Ok);
    }
    plan.check(arguments.skip)?;
    let migration = Migration { marathon, cluster, timeout: arguments.timeout, printer };
    let mut interrupt = signals::Interrupt::install()?;
    let moving = async {
        migration.create(&plan).await?;
        if arguments.stop_old { migration.stop_old(&plan).await } else { Ok(Vec::new()) }
    };
    let stopped = tokio::select! {
        stopped = Box::pin(moving) => stopped?,
        () = interrupt.wait() => {
            printer.note("the last deployment goes on; the same command continues the import");
            return Ok(Exit::Command(130));
        }
    };
    printer.report(&result(&plan, &stopped)).map(|()| Exit::Ok)
}

fn result(plan: &MovePlan, stopped: &[String]) -> Report {
    let (moved, left): (Vec<_>, Vec<_>) = plan.services().partition(|service| service.can_move());
    let ids = |services: &[&PlannedMove]| -> Vec<String> {
        services.iter().map(|service| service.source.id.clone()).collect()
    };
    let mut lines: Vec<String> = moved.iter().map(|one| format!("moved {}", one.source.id)).collect();
    lines.extend(left.iter().map(|one| format!("left {} in Marathon", one.source.id)));
    // What remains to be done for services that moved, such as copying their data.
    for service in &moved {
        for Problem { text, remedy, .. } in &service.problems {
            let remedy = remedy.as_ref().map(|remedy| format!(": {remedy}")).unwrap_or_default();
            lines.push(format!("{}: {text}{remedy}", service.source.id));
        }
    }
    let json = json!({ "schema": 1, "services": ids(&moved), "left": ids(&left), "stopped": stopped });
    Report::new(json, lines, ids(&moved))
}

impl Source {
    /// Reads the groups of a Marathon.
    ///
    /// # Errors
    /// Nothing answers at the URL, or it is no Marathon, or it asks for a login.
    async fn read(marathon: &MarathonClient) -> Result<Self> {
        let failed = |error: ClientError| {
            let hint = match error.exit {
                Exit::NotAuthorized => "put the login into the URL: https://USER:PASSWORD@HOST:PORT",
                _ => "check the URL of Marathon; its default port is 8080",
            };
            let message = format!("Marathon cannot be read: {}", error.message);
            ClientError { message, ..error }.hint(hint)
        };
        let info = marathon.info().await.map_err(failed)?;
        let address = marathon.target().address();
        let Some(version) = info["version"].as_str() else {
            return Err(failed(ClientError::new(format!("what answers at {address} is no Marathon"))));
        };
        let role = info["marathon_config"]["mesos_role"].as_str().filter(|role| *role != "*");
        let groups: Value = marathon.groups(true).await.map_err(failed)?;
        Ok(Self {
            name: format!("Marathon {version} at {address}"),
            framework_id: info["frameworkId"].as_str().map(str::to_owned),
            role: role.map(str::to_owned),
            groups: ListedGroup::all(&groups),
        })
    }
}
