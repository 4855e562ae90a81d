//! `mesita cluster snapshot`, `restore` and `recover`: save and read registry snapshots, and repair a stopped node's
//! data directory.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use mesita_api::backup_policy::{DEFAULT_S3_REGION, DEFAULT_S3_SECRET};
use mesita_api::interfaces::cluster::PATH;
use mesita_api::transfers::{BackupFile, BackupStore};
use mesita_client::cluster::target::Target;
use mesita_client::escape::shell_command;
use mesita_client::{ClientError, Reporter as _, Result};
use mesita_crypto::secrets::KEY_FILE;
use mesita_node::membership::{
    Contents, Recovery, Snapshot, StoredCluster, check_empty, restore as restore_into,
};
use mesita_node::settings::{self, Settings};
use serde_json::{Value, json};

use crate::commands::bucket_progress::show_download;
use crate::output::{Printer, Report, ago, now, private_file};

/// The command cannot tell a drill from a loss, after which backups must go on.
const DRILL_WARNING: &str = "the restored cluster will write its volume backups and cluster backups to the original cluster's \
     buckets, and a later restore uses the newest cluster backup; to test disaster recovery, restore with \
     read-only credentials";

const RETENTION_NOTE: &str = "retention no longer applies to existing backups; remove them manually with \
     `mesita volume backups --rm NUMBER`";

/// A snapshot cannot know of later revocations.
const TOKEN_WARNING: &str = "API tokens and join tokens revoked after this state was saved are valid again in the restored \
     cluster; check `mesita cluster token ls` and run `mesita cluster join-token --rotate`";

/// Subcommands of `cluster snapshot`.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster state. Keep the file secret: it contains the private key of the cluster's CA.
    Save {
        /// Output file.
        file: PathBuf,
    },
    /// Show the contents of a snapshot.
    Inspect {
        /// Snapshot file.
        file: PathBuf,
    },
}

/// Arguments of `cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Snapshot file, or a backup destination in the form `s3://BUCKET/PREFIX`. S3 credentials are read from
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    pub(crate) file: PathBuf,
    /// Recovery key file, required when restoring from a bucket.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Endpoint URL of the S3-compatible object storage [default: Amazon S3 in the given region].
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket.
    #[arg(long, value_name = "REGION", default_value = DEFAULT_S3_REGION)]
    s3_region: String,
    /// Do not restore the projects' images and files. You then need to redeploy the projects.
    #[arg(long, requires = "key_file")]
    no_images: bool,
    /// Data directory to create. It must be empty or not exist.
    #[arg(long, env = "MESITA_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) confirmation: Confirmation,
}

/// Arguments of `cluster recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Use this node's state as the cluster state.
    #[arg(long)]
    pub(crate) from_this_node: bool,
    /// Data directory of the stopped node [default: the one that `mesita node` would use].
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) confirmation: Confirmation,
}

/// Options of commands whose effect cannot be undone.
#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    /// Show what would happen, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Confirm the operation.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
}

/// Saves a snapshot of the running cluster. Only the owner of the file can read it.
pub(crate) async fn save(path: &Path, target: &Target) -> Result<Report> {
    let reply =
        mesita_client::cluster::replies::checked(target.client()?.get(&format!("{PATH}/snapshot")).await?)?;
    let broken = |problem: String| {
        ClientError::new(format!("the snapshot was corrupted in transit: {problem}; try again"))
    };
    let snapshot = Snapshot::decode(reply.body()).map_err(broken)?;
    private_file::write(path, reply.body())?;
    let said = format!("saved {} ({} bytes); keep it secret", path.display(), reply.body().len());
    Ok(report(&snapshot.contents(), described(&snapshot), vec![said]))
}

/// Shows the contents of a snapshot file.
pub(crate) fn inspect(path: &Path) -> Result<Report> {
    let snapshot = read(path)?;
    Ok(report(&snapshot.contents(), described(&snapshot), vec![taken(&snapshot)]))
}

/// Creates the data directory for the first node of a new cluster from a snapshot. Blocks.
pub(crate) fn restore(arguments: &RestoreArgs, printer: Printer) -> Result<Report> {
    let stored = read_bucket(arguments, printer)?;
    let snapshot =
        stored.as_ref().map_or_else(|| read(&arguments.file), |stored| Ok(stored.snapshot().clone()))?;
    let root = &arguments.data_dir;
    check_empty(root).map_err(ClientError::of)?;
    let contents = snapshot.contents();
    let mut lines = vec![taken(&snapshot)];
    let mut json = described(&snapshot);
    json["restored"] = json!(!arguments.confirmation.dry_run);
    let mut later = LaterBackups::default();
    if let Some(stored) = &stored {
        printer.warning(DRILL_WARNING);
        later = find_later_backups(stored, printer);
        json["later_restores"] = json!(later.commands);
        json["unchecked_volumes"] = json!(later.unchecked_volumes);
        lines.push(RETENTION_NOTE.to_owned());
    }
    if arguments.confirmation.dry_run {
        lines.push(format!("nothing was written; {} would contain:", root.display()));
        return Ok(report(&contents, json, lines));
    }
    confirm(
        arguments.confirmation.yes,
        "make sure that the old cluster never starts again, or both clusters will run the same apps",
        &match stored {
            Some(_) => "the same command with --yes".to_owned(),
            None => format!(
                "mesita cluster restore {} --data-dir {} --yes",
                arguments.file.display(),
                root.display()
            ),
        },
    )?;
    printer.warning(TOKEN_WARNING);
    if let Some(stored) = stored {
        let name = arguments.file.to_string_lossy();
        let mut display = printer.progress();
        let restore = || stored.restore(root, !arguments.no_images);
        let restored = show_download(&name, display.as_mut(), || stored.progress(), restore);
        display.finish();
        let token = restored.map_err(ClientError::of)?;
        json["join_token"] = json!(token);
        let mut report = report(&contents, json, lines);
        report.lines.extend(next_steps(root, &token, &later.commands));
        return Ok(report);
    }
    restore_into(&snapshot, root).map_err(ClientError::of)?;
    let (command, others) =
        if contents.masters.is_empty() { ("dev", "") } else { ("node", " --peer-addr IP:PORT") };
    lines.push(format!("restored; start it with: mesita {command} --data-dir {}{others}", root.display()));
    if !contents.masters.is_empty() {
        lines.push(
            "services with volumes will not start until all nodes have rejoined, because their data may \
             have moved; run `mesita explain` to see how to start them sooner"
                .to_owned(),
        );
    }
    if contents.secrets > 0 {
        lines.push(format!(
            "before starting, copy {KEY_FILE} from an old master's data directory to {}; without it, \
             secrets cannot be decrypted and you must set them again",
            root.display()
        ));
    }
    Ok(report(&contents, json, lines))
}

/// The volume backups that are newer than a cluster backup.
#[derive(Default)]
struct LaterBackups {
    /// The commands that restore them.
    commands: Vec<String>,
    /// The volumes for which the search has failed.
    unchecked_volumes: Vec<String>,
}

/// Searches for newer volume backups, and warns about each one.
fn find_later_backups(stored: &StoredCluster, printer: Printer) -> LaterBackups {
    let mut found = LaterBackups::default();
    for (volume, later) in stored.later_backups() {
        match later {
            Ok(file) => {
                printer.warning(&format!(
                    "{file} is newer than this cluster backup, so `mesita volume restore --lost` would restore \
                     older data of {volume}"
                ));
                found.commands.push(restore_command(&volume, &file));
            }
            Err(error) => {
                printer.warning(&format!("cannot check for newer backups of {volume}: {error}"));
                found.unchecked_volumes.push(volume);
            }
        }
    }
    found
}

fn restore_command(volume: &str, file: &BackupFile) -> String {
    let address = file.to_string();
    let mut words = vec!["mesita", "volume", "restore", volume, "--from", &address];
    if let BackupStore::S3(bucket) = &file.store {
        words.extend(["--s3-endpoint", &bucket.endpoint]);
        if bucket.region != DEFAULT_S3_REGION {
            words.extend(["--s3-region", &bucket.region]);
        }
        if bucket.secret != DEFAULT_S3_SECRET {
            words.extend(["--s3-secret", &bucket.secret]);
        }
    }
    shell_command(words)
}

/// The steps that follow a restore from a bucket.
fn next_steps(root: &Path, token: &str, later_restores: &[String]) -> Vec<String> {
    let mut steps = vec![
        "restored; services with named volumes will not start until you complete these steps:".to_owned(),
        format!("  here:           mesita node install --data-dir {} --peer-addr IP:5052", root.display()),
        format!(
            "  other hosts:    MESITA_JOIN_TOKEN={token} mesita node install --join IP:5052 \
                 --peer-addr OWN_IP:5052"
        ),
    ];
    let restores = later_restores.iter().map(String::as_str).chain(["mesita volume restore --lost"]);
    steps.extend(restores.map(|command| format!("  then here:      {command}")));
    steps
}

/// Reads the state in a bucket. `None` if the arguments name a file.
fn read_bucket(arguments: &RestoreArgs, printer: Printer) -> Result<Option<StoredCluster>> {
    let (typed, endpoint) = (arguments.file.to_string_lossy(), arguments.s3_endpoint.as_deref());
    let (bucket, key_file) =
        match (BackupStore::parse(&typed, endpoint, &arguments.s3_region, ""), &arguments.key_file) {
            (Some(BackupStore::S3(bucket)), Some(key_file)) => (bucket, key_file),
            (Some(BackupStore::S3(_)), None) => {
                return Err(ClientError::usage("cluster backups in a bucket are encrypted")
                    .hint("specify the recovery key with --key-file"));
            }
            (_, Some(_)) => {
                return Err(ClientError::usage("--key-file applies only when restoring from a bucket")
                    .hint("specify s3://BUCKET/PREFIX, or omit --key-file to restore from a snapshot file"));
            }
            (_, None) => return Ok(None),
        };
    let variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let [Some(id), Some(secret), token] =
        variables.map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    else {
        return Err(ClientError::usage("no credentials found for the bucket")
            .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
    };
    let login = format!("{}:{}\n{}", id.trim(), secret.trim(), token.unwrap_or_default()).trim().to_owned();
    let keys = std::fs::read_to_string(key_file)
        .map_err(|error| ClientError::new(format!("{}: {error}", key_file.display())))?;
    let mut display = printer.progress();
    display.set(&typed, "downloading the cluster state");
    let stored = StoredCluster::read(bucket, login, keys);
    display.finish();
    stored.map(Some).map_err(ClientError::of)
}

/// Changes the data directory of a stopped master so that the master can continue alone.
pub(crate) fn recover(arguments: &RecoverArgs, node: &Settings) -> Result<Report> {
    if !arguments.from_this_node {
        return Err(ClientError::usage(
            "recovery replaces the cluster state with this node's state and permanently removes all other \
             masters",
        )
        .hint(
            "stop every master, then run `mesita cluster recover --from-this-node --dry-run` on each and \
             recover from the one with the highest last log entry",
        ));
    }
    let set = || node.text(&settings::DATA_DIR).map(PathBuf::from);
    let data_dir = arguments.data_dir.clone().or_else(set).unwrap_or_default();
    let recovery = Recovery::open(&data_dir).map_err(ClientError::of)?;
    let (contents, node) = (recovery.contents(), recovery.node_id());
    let (last, committed) = recovery.indexes();
    let leaving: Vec<&(String, String)> = contents.masters.iter().filter(|(id, _)| *id != node).collect();
    let mut lines = vec![
        format!("node {node} will be the only master; its log ends at entry {last}"),
        match last.saturating_sub(committed) {
            0 => "all of its entries are known to be committed".to_owned(),
            more => format!("the last {more} entries may not have been committed; they will be kept"),
        },
        "changes that reached only other masters will be lost".to_owned(),
    ];
    lines.extend(recovery.changed().map(|at| format!("last change: {}", at.rfc3339_millis())));
    lines.extend(
        leaving.iter().map(|(id, address)| format!("master to remove permanently: {id} ({address})")),
    );
    let mut json = json!({
        "node": node,
        "last": last,
        "committed": committed,
        "leaving": leaving.iter().map(|(id, _)| id).collect::<Vec<_>>(),
        "recovered": !arguments.confirmation.dry_run,
    });
    if arguments.confirmation.dry_run {
        lines.push("nothing was changed; the cluster would keep:".to_owned());
        return Ok(report(&contents, json, lines));
    }
    let command = format!("mesita cluster recover --from-this-node --data-dir {} --yes", data_dir.display());
    confirm(arguments.confirmation.yes, "this permanently removes the other masters", &command)?;
    let old = recovery.perform().map_err(ClientError::of)?;
    json["before"] = json!(old.display().to_string());
    lines.push(format!("recovered; the previous cluster state is kept in {}", old.display()));
    lines.push("start this node, then join new nodes with empty data directories".to_owned());
    lines.push(
        "move the data directories of other surviving nodes aside; do not delete them, because they may contain \
         persistent volumes and backups"
            .to_owned(),
    );
    Ok(report(&contents, json, lines))
}

fn confirm(is_confirmed: bool, what: &str, command: &str) -> Result<()> {
    if is_confirmed {
        return Ok(());
    }
    Err(ClientError::usage(what).hint(format!("check with --dry-run first, then run {command}")))
}

fn read(path: &Path) -> Result<Snapshot> {
    Snapshot::read(path).map_err(ClientError::of)
}

fn taken(snapshot: &Snapshot) -> String {
    let at = snapshot.taken().rfc3339_millis();
    let since = ago(&at, now());
    format!(
        "snapshot taken {at} ({since}) at log entry {} by mesita {}",
        snapshot.index(),
        snapshot.program()
    )
}

fn described(snapshot: &Snapshot) -> Value {
    json!({
        "taken": snapshot.taken().rfc3339_millis(),
        "index": snapshot.index(),
        "program": snapshot.program(),
    })
}

/// Builds the report: the given lines, followed by the contents of the snapshot.
fn report(contents: &Contents, mut json: Value, mut lines: Vec<String>) -> Report {
    lines.push(format!("cluster {}, command version {}", contents.cluster_id, contents.command_version));
    lines.push(format!(
        "{} apps with {} instances, {} deployments, {} frameworks, {} agents, {} masters, {} secrets",
        contents.apps.len(),
        contents.instances,
        contents.deployments,
        contents.frameworks,
        contents.agents,
        contents.masters.len(),
        contents.secrets
    ));
    lines.extend(contents.apps.iter().map(|app| format!("  {app}")));
    json["schema"] = json!(1);
    json["cluster_id"] = json!(contents.cluster_id);
    json["command_version"] = json!(contents.command_version);
    json["apps"] = json!(contents.apps);
    json["instances"] = json!(contents.instances);
    json["deployments"] = json!(contents.deployments);
    json["frameworks"] = json!(contents.frameworks);
    json["agents"] = json!(contents.agents);
    json["secrets"] = json!(contents.secrets);
    json["masters"] =
        contents.masters.iter().map(|(id, address)| json!({ "id": id, "peer_address": address })).collect();
    Report::new(json, lines, contents.apps.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_restore_command_is_complete_and_safe_to_paste() {
        let store = BackupStore::parse("s3://shop/a b;c", Some("https://s3.example"), "eu", "backup/other");
        let file = BackupFile { store: store.expect("a bucket"), name: "data.tar".to_owned() };
        assert_eq!(
            restore_command("data", &file),
            "mesita volume restore data --from 's3://shop/a b;c/data.tar' --s3-endpoint https://s3.example \
             --s3-region eu --s3-secret backup/other"
        );
    }
}
