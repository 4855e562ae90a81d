//! `mesita volume`: lists the volumes that bind services to machines, and removes them with their data. Its other subcommands
//! are in `transfers`, `backups` and `copies`.

mod backups;
mod copies;
mod recovery;
mod replace;
pub(crate) mod transfers;

use clap::Subcommand;
use mesita_api::copies::KnownCopy;
use mesita_client::Result;
use mesita_client::cluster::target::Target;
use mesita_client::services::agent_names::NamesOfAgents;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::names::with_short_names;
use mesita_client::services::operations::OperationClient;
use mesita_client::services::volumes::{self, ListedVolume, UnusedVolume, give_up};
use mesita_messages::listed::readable_part;
use serde_json::json;

use self::backups::{BackupArgs, BackupsArgs, RestoreArgs, VerifyArgs};
use self::copies::UseArgs;
use self::transfers::MoveArgs;
use crate::interaction::data_loss;
use crate::output::{Printer, Report, Table};

/// Subcommands of `volume`.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the volumes with their machines, the tasks that use them, and their old copies.
    Ls,
    /// Move a volume to another node, and its services with it.
    ///
    /// The data is copied while the services run. They stop only for the rest, and start on the new node. Other volumes of
    /// the same instances move, too. The old copy stays until `mesita volume rm NAME --node NODE`. The cluster carries the
    /// move through even if this command ends.
    Move(MoveArgs),
    /// Make a backup of a volume, now or on a schedule.
    ///
    /// The backup has all volumes to which the same services write, at one moment. The services stop for the last part of a local copy,
    /// unless they `--pause`, or `--before` names a command that makes their data consistent.
    Backup(Box<BackupArgs>),
    /// List the backups and their schedules, or remove a backup.
    Backups(BackupsArgs),
    /// Create the recovery key, and let the cluster compress and encrypt its backups from now on.
    ///
    /// Keep the file outside of the cluster and of the store. The cluster restores with a key of its own, but if the cluster is
    /// lost, only this file opens the backups.
    BackupKey {
        /// The new file for the recovery key.
        file: std::path::PathBuf,
    },
    /// Prove that a service works on a backup, without touching the service or its volume.
    ///
    /// The node of the volume unpacks the backup, starts a copy of the service's container on it without any network, waits for
    /// its health check, and removes both again.
    Verify(VerifyArgs),
    /// Replace the data of a volume by that of a backup.
    ///
    /// If the node of the volume is down, the service starts on another one. The backup is unpacked and checked before
    /// anything is replaced, and the replaced data stays as an old copy. Other volumes to which the same services write go
    /// back in time, too. The name of a service with a primary restores all its replicas together.
    Restore(Box<RestoreArgs>),
    /// List the current and the old copies of volumes, with their nodes, sizes and times.
    Copies {
        /// List only the copies of this volume.
        name: Option<String>,
    },
    /// Make a copy of a volume the current one, and start its services on it.
    ///
    /// The copy that was current stays as an old one. If you name the current copy, nothing stops: the cluster only ends its
    /// warnings and its wait for a decision.
    Use(UseArgs),
    /// Give up the volumes of a replica whose machine is lost, so that it starts empty on another one.
    ///
    /// The replica then gets the data from the others, by its own protocol. The command refuses unless another replica is healthy, and
    /// is the primary if the service has one. If the machine returns, its data stays there as an old copy.
    Replace {
        /// Name of the replica, such as db-2.
        replica: String,
    },
    /// List the last moves, backups and restores, or wait for one of them.
    Transfers {
        /// Number of the transfer to wait for.
        number: Option<u64>,
    },
    /// Cancel a move, a backup or a restore. The services go on with the data that they had.
    Cancel {
        /// Number of the transfer, as shown by `mesita volume transfers`.
        number: u64,
    },
    /// Remove volumes with their data, so that their services can start on another machine.
    ///
    /// The machine of a compose project's volume removes it at once. If that machine does not answer, the volume stays
    /// there, as do other volumes of the Docker engine. Old copies and backups stay, too. On a terminal, you confirm each volume by typing its name.
    Rm {
        /// Names of the volumes, or the path of a host folder that a service waits for. The folder's files stay.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Remove only the old copy on this node.
        #[arg(long)]
        node: Option<String>,
        /// Remove only the old copy with this id, as shown by `mesita volume copies`.
        #[arg(long, value_name = "ID", conflicts_with = "node")]
        copy: Option<String>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand of `mesita volume`.
pub(crate) async fn volume(command: VolumeCommand, target: &Target, printer: Printer) -> Result<Report> {
    let (services, operations) = (MarathonClient::new(target)?, OperationClient::new(target)?);
    Ok(match command {
        VolumeCommand::Move(arguments) => transfers::move_volume(arguments, &operations, printer).await?,
        VolumeCommand::Backup(arguments) => Box::pin(backups::backup(*arguments, target, printer)).await?,
        VolumeCommand::Backups(arguments) => backups::list(arguments, &operations, printer).await?,
        VolumeCommand::BackupKey { file } => Box::pin(backups::create_key(&file, target)).await?,
        VolumeCommand::Verify(arguments) => backups::verify(arguments, &operations, printer).await?,
        VolumeCommand::Restore(arguments) => Box::pin(backups::restore(*arguments, target, printer)).await?,
        VolumeCommand::Transfers { number: None } => transfers::list(&operations.transfers().await?),
        VolumeCommand::Transfers { number: Some(number) } => {
            transfers::report(&transfers::follow(number, &operations, printer).await?)
        }
        VolumeCommand::Cancel { number } => transfers::cancel(number, &operations).await?,
        VolumeCommand::Replace { replica } => Box::pin(replace::replace(&replica, &services)).await?,
        VolumeCommand::Copies { name } => copies::list(name, &operations).await?,
        VolumeCommand::Use(arguments) => copies::choose(arguments, &operations, printer).await?,
        VolumeCommand::Rm { names, node: Some(copy), yes, .. }
        | VolumeCommand::Rm { names, copy: Some(copy), yes, .. } => {
            copies::remove(names, &copy, yes, &operations, printer).await?
        }
        VolumeCommand::Ls => {
            let listed = volumes::list(&services).await?;
            let mut report = list(&listed, services.project(), &NamesOfAgents::read(target).await);
            let removed = operations.copies().await?.into_iter().map(|volume| volume.name);
            let removed: Vec<String> = removed.filter(|name| !report.ids.contains(name)).collect();
            if !removed.is_empty() {
                report.lines.extend(operations.staying_copies(&removed).await?);
            }
            report
        }
        VolumeCommand::Rm { names, yes, .. } => {
            if !yes && data_loss::can_ask() {
                confirm(&names, &volumes::list(&services).await?, printer)?;
            }
            let listed = operations
                .volumes_after_backups(&names.iter().map(String::as_str).collect(), &printer)
                .await?;
            for name in &names {
                remove(&services, &listed, name, printer).await?;
            }
            operations.staying_copies(&names).await?.iter().for_each(|warning| printer.warning(warning));
            let lines = names.iter().map(|name| format!("gave up the data in {name}")).collect();
            Report::new(json!({ "schema": 1, "removed": names }), lines, names)
        }
    })
}

/// Asks for all volumes before the first one is removed. The cluster refuses those that it does not list.
fn confirm(names: &[String], listed: &[ListedVolume], printer: Printer) -> Result<()> {
    for name in names {
        let Some(ListedVolume { host, .. }) = listed.iter().find(|one| one.name == *name) else { continue };
        data_loss::ask(&format!("removing the volume {name} destroys its data on {host}"), name, printer)?;
    }
    Ok(())
}

/// Removes a volume, or at least gives up its data. Warns if the volume stays on its machine.
async fn remove(
    services: &MarathonClient,
    listed: &[ListedVolume],
    name: &str,
    printer: Printer,
) -> Result<()> {
    let in_engine = UnusedVolume::all(listed).find(|volume| volume.name == name);
    let problem = match in_engine {
        Some(volume) => volume.remove(services.target()).await.err().map(|problem| (volume.host, problem)),
        None => None,
    };
    give_up(services, name).await?;
    if let Some((host, problem)) = problem {
        printer.warning(&format!(
            "the volume {name} stays on {host}: {problem}; no service starts on that copy, and `mesita volume rm {name} --node {host}` removes it"
        ));
    }
    Ok(())
}

fn list(volumes: &[ListedVolume], project: Option<&str>, agents: &NamesOfAgents) -> Report {
    let shown = |KnownCopy { machine, state, .. }: &KnownCopy| {
        if state.is_undecided() { format!("{} ({state})", machine.name) } else { machine.name.clone() }
    };
    let has_copies = volumes.iter().flat_map(|volume| &volume.copies).any(|copies| !copies.is_empty());
    let columns = if has_copies { 4 } else { 3 };
    let mut table = Table::new(&["NAME", "HOST", "USED BY", "OLD COPIES"][..columns]);
    let mut rows = Vec::new();
    for ListedVolume { name, host, slave_id, task_id, copies, .. } in volumes {
        let known: Vec<KnownCopy> = copies.iter().flatten().map(readable_part).collect();
        let node = agents.node(slave_id).unwrap_or(host).to_owned();
        let user = with_short_names(task_id.as_deref().unwrap_or_default(), project);
        let row = [name.clone(), node, user, Vec::from_iter(known.iter().map(shown)).join(", ")];
        table.row(row[..columns].to_vec());
        rows.push(json!({
            "name": name, "host": host, "agent": slave_id, "task": task_id,
            "copies": Vec::from_iter(known.iter().map(|copy| &copy.machine.name)), "oldCopies": copies,
        }));
    }
    Report::table("volumes", rows, &table, volumes.iter().map(|volume| volume.name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use mesita_client::services::volumes::path;

    use super::*;

    #[test]
    fn volumes_are_listed_with_their_users() {
        let name = "notes_db#data#0b6fa3f8";
        let volume = json!({ "name": name, "host": "one", "slaveId": "S1", "taskId": null });
        let report = list(&[readable_part(&volume)], None, &NamesOfAgents::default());
        assert_eq!(report.ids, [name]);
        assert_eq!(report.json["volumes"][0]["agent"], "S1");
        assert!(report.lines[1].contains(name) && report.lines[1].contains("one"), "{:?}", report.lines);
        assert_eq!(path(name), "/v2/volumes/notes_db%23data%230b6fa3f8");
    }

    #[test]
    fn copies_of_earlier_and_later_versions_are_passed_on() {
        let copies = json!([
            { "agentId": "S1", "host": "a", "name": "one" },
            { "agentId": "S2", "host": "b", "name": "two", "state": "diverged" },
            { "agentId": "S3", "host": "c", "name": "three", "state": "of a later version" },
        ]);
        let volumes = [json!({ "name": "db", "copies": copies }), json!({ "name": "old" })];
        let report = list(&volumes.each_ref().map(readable_part), None, &NamesOfAgents::default());
        assert!(report.lines[1].ends_with("one, two (diverged), three"), "{:?}", report.lines);
        assert_eq!(report.json["volumes"][0]["oldCopies"].to_string(), copies.to_string());
        assert!(report.json["volumes"][1]["oldCopies"].is_null());
    }
}
