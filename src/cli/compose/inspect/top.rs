//! `mesita compose top`: lists the processes in a project's containers.

use clap::Args;
use futures_util::future::join_all;
use mesita_client::Result;
use mesita_docker::engine::{is_absent, is_conflict};
use mesita_project::containers::engine_error;

use super::scope::Scope;
use crate::compose::context::Context;
use crate::output::Columns;

const COLUMNS: Columns = Columns { min_width: 4, gap: 2 };

/// Arguments of `top`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Top {
    /// List only the processes of these services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Lists processes.
pub(super) async fn run(arguments: Top, context: &Context) -> Result<()> {
    let scope = Scope::open_for_any(context, &arguments.services).await?;
    let mut running = scope.of(&arguments.services);
    running.retain(|container| container.is_running());
    let answers =
        join_all(running.iter().map(|one| scope.containers.client.top_processes(&one.id, None))).await;
    let mut lines = Vec::new();
    for (container, answer) in running.iter().zip(answers) {
        let top = match answer {
            // The container has exited meanwhile.
            Err(error) if is_absent(&error) || is_conflict(&error) => continue,
            answer => answer.map_err(engine_error)?,
        };
        // One engine has the same columns for all containers.
        if lines.is_empty() {
            lines.push(format!("SERVICE\t#\t{}", top.titles.unwrap_or_default().join("\t")));
        }
        let number = if container.is_one_off { String::new() } else { container.number.to_string() };
        let processes = top.processes.iter().flatten();
        lines.extend(processes.map(|cells| format!("{}\t{number}\t{}", container.service, cells.join("\t"))));
    }
    context.printer.data(&COLUMNS.align(&lines))
}
