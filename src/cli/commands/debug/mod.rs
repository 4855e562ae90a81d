//! `mesita debug bundle`: saves what helps to find a fault in one archive, without secrets.
//!
//! `collect` asks the machine and the cluster. Every text and every document passes through [`redact::Redactor`] before
//! it reaches the archive, which `archive` writes.

use std::path::PathBuf;

use clap::Subcommand;
use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, Result};
use mesita_node::settings::{Layers, NodeCommand};
use serde_json::json;

use self::archive::{Entry, pack};
use crate::output::{Report, now, private_file};

mod archive;
mod collect;
mod redact;

/// What the file about the archive says.
const INTRODUCTION: &str = "\
This archive describes a mesita cluster, for somebody who looks for a fault.

Left out: environment variables, commands, labels, secrets, tokens, passwords and keys, and the paths and logins of
URLs. `(removed)` stands in their place. Names of services, hosts and images, addresses, and messages of tasks are
still there. Look through the files before you give them to others.
";

/// Subcommands of `debug`.
#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Save the state, the log, the metrics and the settings of a cluster in an archive, without secrets.
    ///
    /// The archive also has the findings of `mesita doctor`. Only its owner can read it. It is complete only if this
    /// command finds a running cluster.
    Bundle {
        /// File to write [default: mesita-debug-TIME.tar.gz].
        file: Option<PathBuf>,
    },
}

/// Saves the archive.
pub(crate) async fn debug(command: DebugCommand, layers: &Layers, target: Result<Target>) -> Result<Report> {
    let DebugCommand::Bundle { file } = command;
    let now = now();
    let path = file.unwrap_or_else(|| {
        let time =
            now.rfc3339_millis().replace(':', "").chars().take("2024-01-31T235959".len()).collect::<String>();
        PathBuf::from(format!("mesita-debug-{time}.tar.gz"))
    });
    let collected = collect::collect(&layers.effective(NodeCommand::Node), target.as_ref()).await?;
    let mut about = INTRODUCTION.to_owned();
    about.push_str("\nFiles:\n");
    for entry in &collected.entries {
        about.push_str(&format!("  {}: {}\n", entry.name, entry.meaning));
    }
    if !collected.missing.is_empty() {
        about.push_str("\nMissing:\n");
        collected.missing.iter().for_each(|missing| about.push_str(&format!("  {missing}\n")));
    }
    let mut entries = vec![Entry { name: "README.txt".to_owned(), meaning: "this text", content: about }];
    entries.extend(collected.entries);
    let packed =
        pack(&entries, now).map_err(|error| ClientError::new(format!("the archive failed: {error}")))?;
    private_file::write(&path, &packed)?;
    let names: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
    let mut lines = vec![
        format!("saved {} ({} bytes) with {}", path.display(), packed.len(), names.join(", ")),
        "left out: environment variables, commands, labels, secrets, tokens, passwords and keys".to_owned(),
    ];
    lines.extend(collected.missing.iter().map(|missing| format!("missing: {missing}")));
    let file = path.display().to_string();
    let json = json!({ "schema": 1, "file": file, "contents": names, "missing": collected.missing });
    Ok(Report::new(json, lines, vec![file]))
}
