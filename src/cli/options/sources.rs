//! The arguments with which `dev`, `up`, `deploy` and `plan` choose their files.

use std::path::PathBuf;

use clap::Args;
use mesita_client::local::folder::ProjectChoice;
use mesita_project::sources::Sources;

/// Arguments that choose the definitions.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct SourceArgs {
    /// Compose files, Marathon definitions (JSON or YAML), or names of services in the compose file. Without any, all
    /// services of the compose file in this folder.
    #[arg(value_name = "FILE|SERVICE")]
    names: Vec<PathBuf>,
    /// Compose file or Marathon definition. Can be repeated; later compose files are merged into the first.
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the compose project [default: the one in the file, or that of the folder].
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Folder of the compose project, at which relative paths start [default: that of the first file].
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Also start the services of this profile. Can be repeated; `*` means all profiles.
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Read the variables for the compose file from this file instead of `.env`. Can be repeated.
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Build images again, even if the engine has them.
    #[arg(long)]
    build: bool,
    /// Remove services of the compose project that its file no longer has.
    #[arg(long)]
    remove_orphans: bool,
}

impl SourceArgs {
    /// The same choice for the client library.
    pub(crate) fn to_sources(&self) -> Sources {
        let Self { names, files, project_name, project_directory, profiles, env_files, .. } = self.clone();
        let project =
            ProjectChoice { files, name: project_name, folder: project_directory, profiles, env_files };
        Sources { names, project, build: self.build, remove_orphans: self.remove_orphans }
    }
}
