//! What every command of `mesita compose` gets: the global flags, the project that they mean, and the output.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use mesita_client::Result;
use mesita_client::local::folder::{self, DiskFiles};
use mesita_compose::reader::{self, Loaded, Request, Warning};
use mesita_node::settings::Settings;
use mesita_project::containers::{ProjectContainers, ServiceContainer};

use super::flags::ComposeFlags;
use super::phrases;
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
    /// Whether the command gives containers their environment, so that their `env_file` must exist.
    pub(super) creates_containers: bool,
    /// Whether the warnings about the files were printed, or are not wanted.
    pub(super) has_warned: AtomicBool,
}

/// A project for a command that also works without its files.
pub(super) struct NamedProject {
    pub(super) name: String,
    /// What its files say. `None` if the user gave only its name.
    pub(super) loaded: Option<Loaded>,
}

impl Context {
    /// The request for the project's files. The profiles of `services` are enabled.
    pub(super) fn request(&self, services: &[String]) -> Result<Request> {
        Ok(Request {
            services: services.to_vec(),
            creates_no_containers: !self.creates_containers,
            needs_no_services: self.flags.all_resources || !self.creates_containers,
            ..self.flags.request()?
        })
    }

    /// Reads the project with all its enabled services. The warnings that are left in the result matter only to commands
    /// that create containers.
    pub(super) fn load(&self, services: &[String]) -> Result<Loaded> {
        let request = self.request(services)?;
        let mut loaded =
            reader::load(&request, &DiskFiles).map_err(|problems| phrases::error(&problems, &request))?;
        services.iter().try_for_each(|name| folder::refuse_replica_set(&loaded.project, name))?;
        self.print_general_warnings(&mut loaded.warnings);
        Ok(loaded)
    }

    /// These names, with those of the replicas in the place of a service with templates. Unchanged if the files cannot be read.
    pub(super) fn with_replicas(&self, services: &[String]) -> Vec<String> {
        let loaded = self.request(services).ok().and_then(|request| reader::load(&request, &DiskFiles).ok());
        let Some(all) = loaded.map(|loaded| loaded.project.services) else { return services.to_vec() };
        let meant = |typed: &String| {
            all.iter()
                .filter(|(name, one)| *name == typed || one.is_replica_of(typed))
                .map(|(name, _)| name.clone())
                .collect::<Vec<_>>()
        };
        services.iter().flat_map(meant).collect()
    }

    /// Removes the warnings that matter to every command, and prints them unless the files were read before.
    pub(super) fn print_general_warnings(&self, warnings: &mut Vec<Warning>) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warnings.iter().filter_map(phrases::general_warning).for_each(|text| self.printer.warning(&text));
        }
        warnings.retain(|warning| phrases::general_warning(warning).is_none());
    }

    /// Reads the project, unless the user gives a name and no file. A name in the environment is enough if the files cannot
    /// be read.
    pub(super) fn project_or_name(&self, services: &[String]) -> Result<NamedProject> {
        if let Some(name) = self.flags.project_name.clone().filter(|_| self.flags.files.is_empty()) {
            return Ok(NamedProject { name, loaded: None });
        }
        match (self.load(services), folder::chosen_name()) {
            (Ok(loaded), _) => Ok(NamedProject { name: loaded.project.name.clone(), loaded: Some(loaded) }),
            (Err(error), _) if self.with_replicas(services) != services => Err(error),
            (Err(_), Some(name)) => Ok(NamedProject { name, loaded: None }),
            (Err(error), None) => Err(error),
        }
    }
}

impl NamedProject {
    /// Warns of names that select no container, but seem to stand for replicas. With files, such a name is refused.
    pub(super) fn warn_of_replica_sets(
        &self,
        named: &[String],
        listed: &[ServiceContainer],
        printer: Printer,
    ) {
        let known: BTreeSet<&str> = listed.iter().map(|one| one.service.as_str()).collect();
        for name in named.iter().filter(|name| self.loaded.is_none() && !known.contains(name.as_str())) {
            let is_replica = |(set, slot): (&str, &str)| set == name && slot.parse::<u32>().is_ok();
            let replicas = known.iter().copied().filter(|one| one.rsplit_once('-').is_some_and(is_replica));
            if let Err(error) = folder::refuse_replicas(name, replicas.collect()) {
                printer.warning(&error.message);
            }
        }
    }

    /// The way to its containers on this engine.
    pub(super) async fn containers(&self) -> Result<ProjectContainers> {
        ProjectContainers::connect(&self.name).await
    }
}
