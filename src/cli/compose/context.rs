//! The context passed to every `mesita compose` command: the global flags, the project that they select, and the
//! output.

use std::sync::atomic::{AtomicBool, Ordering};

use mesita_api::projects::ProjectStatus;
use mesita_client::local::clusters;
use mesita_client::local::folder::{self, DiskFiles};
use mesita_client::local::project::Project;
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_client::{ClientError, Result};
use mesita_compose::reader::{self, Loaded, Request, Warning};
use mesita_node::settings::Settings;
use mesita_project::cluster_search::{self, ProjectCluster, Search};
use mesita_project::containers::{ProjectContainers, ServiceContainer, cluster_view, service_names};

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
        self.load_request(&self.request(services)?)
    }

    /// The same for a request that the command has changed.
    pub(super) fn load_request(&self, request: &Request) -> Result<Loaded> {
        let mut loaded =
            reader::load(request, &DiskFiles).map_err(|problems| phrases::error(&problems, request))?;
        self.print_general_warnings(&mut loaded.warnings);
        mesita_project::running_test::confine(&mut loaded.project);
        Ok(loaded)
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
            (Err(_), Some(name)) => Ok(NamedProject { name, loaded: None }),
            (Err(error), None) => Err(error),
        }
    }

    /// Refuses the name of a service without containers, if the compose files lack it. [`Context::project_or_name`] leaves
    /// names unchecked if it does without the files.
    pub(super) fn check_defined(&self, name: &str) -> Result<()> {
        let request = self.request(&[name.to_owned()])?;
        if reader::load(&request, &DiskFiles).is_ok() {
            return Ok(());
        }
        if reader::load(&self.request(&[])?, &DiskFiles).is_ok() {
            return Err(ClientError::new(format!("no such service: {name}")));
        }
        // Without files, a misspelt name looks like that of a service which a script has removed before.
        self.printer.warning(&format!("the project has no containers for service {name}"));
        Ok(())
    }

    /// What the name of a service means among the `listed` containers, with the present roles of its replicas.
    pub(super) async fn replicas(&self, name: &str, listed: &[ServiceContainer]) -> Result<ReplicaSets> {
        if !ReplicaSets::of_names(service_names(listed)).contains(name) {
            return Ok(ReplicaSets::default());
        }
        Ok(self.project_or_name(&[])?.replicas_with_roles(listed, self).await)
    }
}

impl NamedProject {
    /// What the `named` services mean among the `listed` containers. Only without files does this need the cluster.
    pub(super) async fn replicas(
        &self,
        named: &[String],
        listed: &[ServiceContainer],
        context: &Context,
    ) -> ReplicaSets {
        let known = self.replicas_without_cluster(listed);
        if self.loaded.is_none() && named.iter().any(|name| known.contains(name)) {
            return self.replicas_with_roles(listed, context).await;
        }
        known
    }

    /// Asks the cluster. Containers must stay within reach while that is down, so this falls back on their names.
    async fn replicas_with_roles(&self, listed: &[ServiceContainer], context: &Context) -> ReplicaSets {
        let deployed = self.deployed_replicas(context).await.unwrap_or_else(|error| {
            context.printer.warning(&format!("cannot determine the replica roles: {error}"));
            None
        });
        deployed.unwrap_or_else(|| self.replicas_without_cluster(listed))
    }

    fn replicas_without_cluster(&self, listed: &[ServiceContainer]) -> ReplicaSets {
        match &self.loaded {
            Some(loaded) => ReplicaSets::of_files_and_names(&loaded.project, service_names(listed)),
            None => ReplicaSets::of_names(service_names(listed)),
        }
    }

    /// The replicas in its cluster. `None` if no cluster runs it.
    pub(super) async fn deployed_replicas(&self, context: &Context) -> Result<Option<ReplicaSets>> {
        let Some(cluster) = Box::pin(self.cluster(context)).await? else { return Ok(None) };
        ReplicaSets::of_cluster(cluster.services(), &self.name).await.map(Some)
    }

    /// Its name and its folder.
    pub(super) fn place(&self) -> Result<Project> {
        let folder = match &self.loaded {
            Some(loaded) => loaded.project.folder.clone(),
            None => folder::current_directory()?,
        };
        Ok(Project { name: Some(self.name.clone()), folder })
    }

    /// The state of the project, if it may have containers on other machines than the one with the `listed` ones.
    pub(super) async fn status_if_spread(
        &self,
        listed: &[ServiceContainer],
        context: &Context,
    ) -> Result<Option<ProjectStatus>> {
        // A cluster that was started for the project has only this machine. Without a node, an address or a container
        // of an agent, nothing points to any other cluster.
        let may_be_spread = context.global.cluster.addr.is_some()
            || clusters::of_project(&self.place()?).is_none()
                && (listed.iter().any(|one| one.is_managed) || !clusters::nodes().is_empty());
        if !may_be_spread {
            return Ok(None);
        }
        match self.cluster(context).await? {
            Some(cluster) => cluster.status().await,
            None => Ok(None),
        }
    }

    /// The cluster that runs the project, if there is one.
    pub(super) async fn cluster(&self, context: &Context) -> Result<Option<ProjectClient>> {
        let (place, options) = (self.place()?, &context.global.cluster);
        let cluster = match &options.addr {
            Some(address) => ProjectCluster::named(address, &place, options)?,
            None => match Box::pin(cluster_search::search(&place, options)).await? {
                Search::Found(cluster) => *cluster,
                Search::Undecided(error) => return Err(error),
                Search::OtherEngine(_) | Search::Absent => return Ok(None),
            },
        };
        ProjectClient::new(&cluster.target, &self.name).map(Some)
    }

    /// The way to its containers on this engine.
    pub(super) async fn containers(&self) -> Result<ProjectContainers> {
        ProjectContainers::connect(&self.name).await
    }
}

/// Refuses a command that would leave out containers of other machines than the one with the `listed` ones. No `services` mean all.
pub(super) fn refuse_other_machines(
    command: &str,
    status: Option<ProjectStatus>,
    services: &[String],
    listed: &[ServiceContainer],
) -> Result<()> {
    let mut status = status.unwrap_or_default();
    status
        .services
        .retain(|name, service| !service.is_one_off && (services.is_empty() || services.contains(name)));
    let found = Vec::from_iter(cluster_view::elsewhere(&status, listed));
    if found.is_empty() {
        return Ok(());
    }
    let problem =
        format!("`{command}` only reaches this Docker daemon, so it would miss {}", found.join(", "));
    Err(ClientError::new(problem).hint(
        "run `docker` on each of those hosts, or use `mesita wait` or `mesita stop`, which cover all nodes",
    ))
}
