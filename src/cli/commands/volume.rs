//! `mesita volume`: lists the volumes that bind services to machines, and removes them with their data.

use clap::Subcommand;
use mesita_deploy::cluster::target::Target;
use mesita_deploy::services::agent_names::NamesOfAgents;
use mesita_deploy::services::client::MarathonClient;
use mesita_deploy::services::names::with_short_names;
use mesita_deploy::services::volumes::{UnusedVolume, VOLUMES_PATH, give_up};
use mesita_deploy::{ClientError, Exit};
use serde_json::{Value, json};

use crate::interaction::data_loss;
use crate::output::{Printer, Report, Table};

/// Subcommands of `volume`.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the volumes with their machines, and the tasks that use them.
    Ls,
    /// Remove volumes with their data, so that their services can start on another machine.
    ///
    /// The machine of a compose project's volume removes it at once. If that machine does not answer, the volume stays
    /// there, as do other volumes of the Docker engine. On a terminal, you confirm each volume by typing its name.
    Rm {
        /// Names of the volumes.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand of `mesita volume`.
pub(crate) async fn volume(
    command: VolumeCommand,
    target: &Target,
    printer: Printer,
) -> Result<Exit, ClientError> {
    let services = MarathonClient::new(target)?;
    let report = match command {
        VolumeCommand::Ls => {
            list(&services.get(VOLUMES_PATH).await?, services.project(), &NamesOfAgents::read(target).await)
        }
        VolumeCommand::Rm { names, yes } => {
            if !yes && data_loss::can_ask() {
                confirm(&names, &services.get(VOLUMES_PATH).await?, printer)?;
            }
            let listed = services.get(VOLUMES_PATH).await?;
            for name in &names {
                remove(&services, &listed, name, printer).await?;
            }
            let lines = names.iter().map(|name| format!("gave up the data in {name}")).collect();
            Report { json: json!({ "schema": 1, "removed": names }), items: None, lines, ids: names }
        }
    };
    printer.report(&report).map(|()| Exit::Ok)
}

/// Asks for all volumes before the first one is removed. The cluster refuses those that it does not list.
fn confirm(names: &[String], listed: &Value, printer: Printer) -> Result<(), ClientError> {
    for name in names {
        let mut volumes = listed["volumes"].as_array().into_iter().flatten();
        let Some(volume) = volumes.find(|volume| volume["name"] == **name) else { continue };
        let host = volume["host"].as_str().unwrap_or_default();
        data_loss::ask(&format!("removing the volume {name} destroys its data on {host}"), name, printer)?;
    }
    Ok(())
}

/// Removes a volume, or at least gives up its data. Warns if the volume stays on its machine.
async fn remove(
    services: &MarathonClient,
    listed: &Value,
    name: &str,
    printer: Printer,
) -> Result<(), ClientError> {
    let in_engine = UnusedVolume::all(listed).find(|volume| volume.name == name);
    let problem = match in_engine {
        Some(volume) => volume.remove(services.target()).await.err().map(|problem| (volume.host, problem)),
        None => None,
    };
    give_up(services, name).await?;
    if let Some((host, problem)) = problem {
        printer.warning(&format!(
            "the volume {name} stays on {host}: {problem}; `docker volume rm {name}` removes it there"
        ));
    }
    Ok(())
}

fn list(volumes: &Value, project: Option<&str>, agents: &NamesOfAgents) -> Report {
    let mut table = Table::new(&["NAME", "HOST", "USED BY"]);
    let (mut rows, mut names) = (Vec::new(), Vec::new());
    for volume in volumes["volumes"].as_array().into_iter().flatten() {
        let text = |key: &str| volume[key].as_str().unwrap_or_default();
        table.row(vec![
            text("name").to_owned(),
            agents.node(text("slaveId")).unwrap_or_else(|| text("host")).to_owned(),
            with_short_names(text("taskId"), project),
        ]);
        names.push(text("name").to_owned());
        rows.push(json!({
            "name": volume["name"], "host": volume["host"], "agent": volume["slaveId"],
            "task": volume["taskId"],
        }));
    }
    Report::table("volumes", rows, &table, names)
}

#[cfg(test)]
mod tests {
    use mesita_deploy::services::volumes::path;

    use super::*;

    #[test]
    fn volumes_are_listed_with_their_users() {
        let name = "notes_db#data#0b6fa3f8";
        let volume = json!({ "name": name, "host": "one", "slaveId": "S1", "taskId": null });
        let report = list(&json!({ "volumes": [volume] }), None, &NamesOfAgents::default());
        assert_eq!(report.ids, [name]);
        assert_eq!(report.json["volumes"][0]["agent"], "S1");
        assert!(report.lines[1].contains(name) && report.lines[1].contains("one"), "{:?}", report.lines);
        assert_eq!(path(name), "/v2/volumes/notes_db%23data%230b6fa3f8");
    }
}
