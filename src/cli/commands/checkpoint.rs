//! `mesita checkpoint`: saves the volumes of a running project, and returns to them.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use mesita_client::cluster::target::Target;
use mesita_client::local::folder;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, Reporter, Result};
use mesita_testkit::checkpoint::{self, SaveOptions};
use mesita_testkit::jobs_in_files;
use serde_json::json;

use super::fault::meant_project;
use crate::interaction::signals::Interrupt;
use crate::options::global::Global;
use crate::output::Report;

/// Subcommands of `checkpoint`.
#[derive(Debug, Subcommand)]
pub(crate) enum CheckpointCommand {
    /// Heal the faults, stop the services, save the volumes, and wait until the services are healthy again.
    Save(Operation),
    /// Heal the faults, replace the content of the volumes by the saved one, and wait until new containers are healthy.
    Restore(Operation),
    /// List the checkpoints of the project.
    Ls,
    /// Remove a checkpoint.
    Rm {
        /// Its name.
        name: String,
    },
}

/// Arguments of `save` and `restore`.
#[derive(Debug, Args)]
pub(crate) struct Operation {
    /// The name of the checkpoint.
    #[arg(default_value = "default")]
    name: String,
    /// Maximum time to wait.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    timeout: Duration,
}

/// Runs a subcommand of `mesita checkpoint`.
pub(crate) async fn run(command: CheckpointCommand, global: &Global, target: &Target) -> Result<Report> {
    let deployed = MarathonClient::new(target)?.with_live_instances().await?;
    let project = meant_project(target, global, &deployed)?.ok_or_else(|| {
        ClientError::usage("a checkpoint belongs to a compose project, and the cluster has none or several")
            .hint("run this command in the folder of the project, or name the project with -p")
    })?;
    let directory = checkpoint::directory_of(&project).await?;
    let names = checkpoint::names(&directory)?;
    let existing = |name: &String| {
        if !names.contains(name) {
            return Err(ClientError::not_found(format!("{project} has no checkpoint {name:?}"))
                .hint("`mesita checkpoint ls` lists them, and `mesita checkpoint save` makes one"));
        }
        Ok(checkpoint::named(&directory, name)?)
    };
    let (verb, name) = match command {
        CheckpointCommand::Ls => return Ok(report(names.clone(), names)),
        CheckpointCommand::Save(Operation { name, timeout }) => {
            let path = checkpoint::named(&directory, &name)?;
            let reporter: &dyn Reporter = &global.printer();
            let jobs = jobs_in_files(&project, &folder::request()?).unwrap_or_else(|error| {
                reporter.warning(&format!(
                    "the checkpoint cannot wait for jobs, and interrupts those that run: {error}"
                ));
                BTreeSet::new()
            });
            let options = SaveOptions { jobs, timeout, reporter };
            let mut interrupt = Interrupt::install()?;
            Box::pin(checkpoint::save(target, &project, &path, &options, interrupt.wait())).await?;
            ("saved", name)
        }
        CheckpointCommand::Restore(Operation { name, timeout }) => {
            let path = existing(&name)?;
            let mut interrupt = Interrupt::install()?;
            let going_on = async {
                interrupt.wait().await;
                global.printer().note("a half restored project has no use, so the restore goes on");
                std::future::pending().await
            };
            tokio::select! {
                restored = Box::pin(checkpoint::restore(target, &project, &path, timeout)) => restored?,
                () = going_on => {}
            }
            ("restored", name)
        }
        CheckpointCommand::Rm { name } => {
            let path = existing(&name)?;
            std::fs::remove_dir_all(&path).map_err(|error| {
                ClientError::new(format!("{} cannot be removed: {error}", path.display()))
            })?;
            ("removed", name)
        }
    };
    Ok(report(vec![format!("{verb} the checkpoint {name} of {project}")], vec![name]))
}

fn report(lines: Vec<String>, names: Vec<String>) -> Report {
    let json = json!({ "schema": 1, "checkpoints": Vec::from_iter(names.iter().map(|name| json!({ "name": name }))) });
    Report { json, items: Some("checkpoints"), lines, ids: names }
}
