//! What every command of `mesita compose` gets: the global flags, the project that they mean, and the output.

use mesita_compose::reader::{Loaded, Request};
use mesita_deploy::ClientError;
use mesita_deploy::containers::ProjectContainers;
use mesita_deploy::local::folder;
use mesita_node::settings::Settings;

use super::args::ComposeFlags;
use super::progress::Progress;
use crate::options::global::Global;
use crate::output::Printer;

/// The surroundings of a command.
pub(super) struct Context {
    pub(super) flags: ComposeFlags,
    /// mesita's own options, from its variables and configuration files.
    pub(super) global: Global,
    /// The settings for a new cluster.
    pub(super) settings: Settings,
    pub(super) printer: Printer,
    pub(super) progress: Progress,
}

/// A project for a command that also works without its files.
pub(super) struct NamedProject {
    pub(super) name: String,
    /// What its files say. `None` if the user gave only its name.
    pub(super) loaded: Option<Loaded>,
}

impl Context {
    /// The request for the project's files. The profiles of `services` are enabled.
    pub(super) fn request(&self, services: &[String]) -> Result<Request, ClientError> {
        let flags = self.flags.clone();
        Ok(Request {
            files: flags.files,
            project_name: flags.project_name,
            project_directory: flags.project_directory,
            profiles: flags.profiles,
            env_files: flags.env_files,
            services: services.to_vec(),
            ..folder::request()?
        })
    }

    /// Reads the project with all its enabled services.
    pub(super) fn load(&self, services: &[String]) -> Result<Loaded, ClientError> {
        folder::load(&self.request(services)?)
    }

    /// Reads the project, unless the user gives a name and no file. A name in the environment is enough if the files cannot
    /// be read.
    pub(super) fn project_or_name(&self, services: &[String]) -> Result<NamedProject, ClientError> {
        if let Some(name) = self.flags.project_name.clone().filter(|_| self.flags.files.is_empty()) {
            return Ok(NamedProject { name, loaded: None });
        }
        match (self.load(services), folder::chosen_name()) {
            (Ok(loaded), _) => Ok(NamedProject { name: loaded.project.name.clone(), loaded: Some(loaded) }),
            (Err(_), Some(name)) => Ok(NamedProject { name, loaded: None }),
            (Err(error), None) => Err(error),
        }
    }
}

impl NamedProject {
    /// The way to its containers on this engine.
    pub(super) async fn containers(&self) -> Result<ProjectContainers, ClientError> {
        ProjectContainers::connect(&self.name).await
    }
}
