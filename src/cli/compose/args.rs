//! The global flags of `mesita compose`, and the groups of its commands.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::{config, images, inspect, lifecycle, sessions};

/// Define and run multi-container applications, as Docker Compose does.
#[derive(Debug, Parser)]
#[command(name = "compose", max_term_width = 110, args_override_self = true)]
pub(crate) struct ComposeCli {
    #[command(flatten)]
    pub(super) global: ComposeFlags,
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

/// The flags before the command.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ComposeFlags {
    /// Compose file. Can be repeated; later files are merged into the first.
    #[arg(short, long = "file", value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// Name of the project.
    #[arg(short, long, value_name = "NAME")]
    pub(super) project_name: Option<String>,
    /// Folder at which relative paths start [default: that of the first file].
    #[arg(long, alias = "workdir", value_name = "DIR")]
    pub(super) project_directory: Option<PathBuf>,
    /// Enable the services of a profile. Can be repeated.
    #[arg(long = "profile", value_name = "NAME")]
    pub(super) profiles: Vec<String>,
    /// Read variables from this file instead of `.env`. Can be repeated.
    #[arg(long = "env-file", value_name = "FILE")]
    pub(super) env_files: Vec<PathBuf>,
    /// When to print colours: never, always or auto.
    #[arg(long, value_name = "WHEN")]
    pub(super) ansi: Option<String>,
    /// The form of progress output: auto, tty, plain, json or quiet.
    #[arg(long, value_name = "FORM")]
    pub(super) progress: Option<String>,
    /// Say what would happen, and change nothing.
    #[arg(long, global = true)]
    pub(super) dry_run: bool,
    /// Maximum number of images that are built or pulled at the same time; -1 for the default.
    #[arg(long, allow_negative_numbers = true, value_name = "N")]
    pub(super) parallel: Option<i64>,
    /// Include networks, volumes, secrets and configs that no service uses.
    #[arg(long)]
    pub(super) all_resources: bool,
    /// Name containers as Compose v1 did.
    #[arg(long)]
    pub(super) compatibility: bool,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Lifecycle(lifecycle::Command),
    #[command(flatten)]
    Inspect(inspect::Command),
    #[command(flatten)]
    Sessions(sessions::Command),
    #[command(flatten)]
    Images(images::Command),
    #[command(flatten)]
    Config(config::Command),
}
