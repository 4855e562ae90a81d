//! `mesita volume`: lists the volumes that pin services to nodes, and removes them along with their data. The other
//! subcommands are in `transfers`, `backups`, `files` and `copies`.

mod backups;
mod copies;
mod files;
mod recovery;
mod replace;
mod stores;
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
use self::files::FilesArgs;
use self::transfers::MoveArgs;
use crate::interaction::data_loss;
use crate::output::{Printer, Report, Table};

/// Subcommands of `volume`.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List volumes with their nodes, the tasks that use them, and their old copies.
    Ls,
    /// Move a volume and its services to another node.
    ///
    /// The data is copied while the services are running. They stop only while the final changes are copied, then start
    /// on the new node. Other volumes of the same instances also move. The old copy is kept until you run
    /// `mesita volume rm NAME --node NODE`. The move continues even if this command exits.
    Move(MoveArgs),
    /// Back up a volume, now or on a schedule.
    ///
    /// The backup is a point-in-time copy of all volumes that the same services write to. The services stop during the
    /// final part of a local copy, unless you use `--pause` or pass `--before` a command that makes their data
    /// consistent.
    Backup(Box<BackupArgs>),
    /// List backups and backup schedules, or delete a backup.
    Backups(BackupsArgs),
    /// List the files in a backup.
    ///
    /// To get one of them back, run `mesita volume restore NAME --path PATH`.
    Files(Box<FilesArgs>),
    /// Create the recovery key, and enable compression and encryption for new backups.
    ///
    /// Store the file outside both the cluster and the backup destination. The cluster uses its own key for restores,
    /// but for disaster recovery after the cluster is lost, only this file can decrypt the backups.
    BackupKey {
        /// File to create for the recovery key.
        file: std::path::PathBuf,
    },
    /// Verify a backup by starting the service on it, without affecting the running service or its volume.
    ///
    /// The volume's node unpacks the backup, starts a verification container on it with no network access, waits for
    /// the health check to pass, and then removes both.
    Verify(VerifyArgs),
    /// Restore a volume from a backup, replacing its data.
    ///
    /// If the volume's node is down, the service starts on another node. The backup is unpacked and checked before
    /// anything is replaced, and the replaced data is kept as an old copy. Other volumes that the same services write
    /// to are restored to the same point in time. Specify a service that has a primary to restore all of its replicas
    /// together. With `--path`, only one file or directory is restored, and nothing else changes.
    Restore(Box<RestoreArgs>),
    /// List the current and old copies of volumes, with their nodes, sizes and timestamps.
    Copies {
        /// List only the copies of this volume.
        name: Option<String>,
    },
    /// Make a copy of a volume the current copy, and start the volume's services on it.
    ///
    /// The previous current copy is kept as an old copy. If you specify the current copy, no services stop: the cluster
    /// only clears its warnings and stops waiting for you to choose a copy.
    Use(UseArgs),
    /// Abandon the volumes of a replica whose node is lost, so that it starts empty on another node.
    ///
    /// The replica then resynchronizes from the other replicas using its own replication protocol. The command fails
    /// unless another replica is healthy and, if the service has a primary, is the primary. If the node returns, its
    /// data is kept there as an old copy.
    Replace {
        /// Replica name, such as db-2.
        replica: String,
    },
    /// List recent transfers (moves, backups and restores), or wait for one to finish.
    Transfers {
        /// Number of the transfer to wait for.
        number: Option<u64>,
    },
    /// Cancel a move, backup or restore.
    ///
    /// The services continue with their previous data. If the transfer is only waiting for them to become healthy, they
    /// keep the new data, and the volume is unlocked.
    Cancel {
        /// Transfer number, as shown by `mesita volume transfers`.
        number: u64,
    },
    /// Remove volumes and their data, so that their services can start on another node.
    ///
    /// A Compose project's volume is deleted from its node immediately. If that node does not respond, the volume is
    /// left there, as are other Docker volumes. Old copies and backups are also kept. In a terminal, you are asked to
    /// confirm each volume by typing its name.
    Rm {
        /// Volume names, or the path of a host directory that a service is waiting for. The directory's files are kept.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Remove only the old copy on this node.
        #[arg(long)]
        node: Option<String>,
        /// Remove only the old copy with this ID, as shown by `mesita volume copies`.
        #[arg(long, value_name = "ID", conflicts_with = "node")]
        copy: Option<String>,
        /// Do not prompt for confirmation.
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
        VolumeCommand::Files(arguments) => Box::pin(files::list(*arguments, target)).await?,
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
                report.lines.extend(operations.remaining_copies(&removed).await?);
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
            operations.remaining_copies(&names).await?.iter().for_each(|warning| printer.warning(warning));
            let lines = names.iter().map(|name| format!("discarded the data in {name}")).collect();
            Report::new(json!({ "schema": 1, "removed": names }), lines, names)
        }
    })
}

/// Asks for all volumes before the first one is removed. The cluster refuses those that it does not list.
fn confirm(names: &[String], listed: &[ListedVolume], printer: Printer) -> Result<()> {
    for name in names {
        let Some(ListedVolume { host, .. }) = listed.iter().find(|one| one.name == *name) else { continue };
        data_loss::ask(
            &format!("removing volume {name} permanently deletes its data on {host}"),
            name,
            printer,
        )?;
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
            "volume {name} is still on {host}: {problem}; no service will start on that copy; run \
             `mesita volume rm {name} --node {host}` to delete it"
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
