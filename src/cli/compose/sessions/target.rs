//! The container in which a command works, and the way in which the terminal of this program is connected to it.

use std::io::IsTerminal as _;

use clap::Args;
use mesita_agent::containerizer::RunningTask;
use mesita_client::cluster::target::Target;
use mesita_client::services::instances;
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Result};
use mesita_project::cluster_search;
use mesita_project::containers::{ProjectContainers, ServiceContainer};

use crate::compose::context::Context;
use crate::interaction::terminal::InputKind;

/// Chooses among the containers of a service.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Index {
    /// Number of the container, if the service has several.
    #[arg(long, value_name = "N")]
    pub(super) index: Option<u32>,
}

/// A running container, on any node.
pub(super) struct EnteredContainer {
    pub(super) name: String,
    pub(super) task: Box<dyn RunningTask>,
}

impl Index {
    /// Finds the running container of a service.
    pub(super) async fn running(
        self,
        service: &str,
        context: &Context,
    ) -> Result<(ProjectContainers, ServiceContainer)> {
        let containers = containers(context).await?;
        let container = containers.running_one(service, self.index).await?;
        Ok((containers, container))
    }

    /// Enters the containers of a service that `here` finds in the engine of this command. If it finds none, or if the user's
    /// cluster has other engines, enters the running ones through their nodes.
    pub(super) async fn enter(
        self,
        service: &str,
        context: &Context,
        here: impl Future<Output = Result<Vec<EnteredContainer>>>,
    ) -> Result<Vec<EnteredContainer>> {
        let named =
            context.global.cluster.addr.as_deref().map(|address| Target::find(Some(address))).transpose()?;
        if named.is_some_and(|target| cluster_search::is_remote(&target)) {
            return Box::pin(self.enter_through_nodes(service, context)).await;
        }
        match here.await {
            // Without a cluster, the engine has said all that there is to say.
            Err(error) => Box::pin(self.enter_through_nodes(service, context)).await.map_err(|_| error),
            found => found,
        }
    }

    async fn enter_through_nodes(self, service: &str, context: &Context) -> Result<Vec<EnteredContainer>> {
        let target = cluster_search::of_current_folder(&context.global.cluster, &context.printer).await?;
        let status =
            ProjectClient::new(&target, &project_name(context)?)?.status().await?.unwrap_or_default();
        let (known, mut entered) = (instances::tasks(&target).await?, Vec::new());
        let number = self.index.filter(|number| *number > 0).map(|number| number.to_string());
        for own in status.services.get(service).iter().flat_map(|service| &service.tasks) {
            let name = own.container.clone().unwrap_or_else(|| own.task_id.clone());
            let is_chosen = number.is_none() || name.rsplit(['-', '_']).next() == number.as_deref();
            if is_chosen && own.state == "TASK_RUNNING" {
                entered.push(EnteredContainer {
                    name,
                    task: instances::enter(&target, &known, &own.task_id).await?,
                });
            }
        }
        entered.sort_by(|one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
        if entered.is_empty() {
            if !cluster_search::is_remote(&target)
                && let Some(warning) = containers(context).await?.unlabeled_warning().await?
            {
                context.printer.warning(warning);
            }
            return Err(ClientError::not_found(format!("service {service:?} is not running")));
        }
        Ok(entered)
    }
}

/// The name of the project. Its files are read only if they have to give it.
fn project_name(context: &Context) -> Result<String> {
    match &context.flags.project_name {
        Some(name) => Ok(name.to_lowercase()),
        None => Ok(context.project_or_name(&[])?.name),
    }
}

/// The containers of the project in the engine of this command.
pub(super) async fn containers(context: &Context) -> Result<ProjectContainers> {
    ProjectContainers::connect(&project_name(context)?).await
}

/// The streams of a program in a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Streams {
    pub(super) has_terminal: bool,
    pub(super) has_input: bool,
}

impl Streams {
    /// Follows the flags `--no-tty` and `--interactive`. Without the first, the program gets a terminal if this one has one.
    pub(super) fn of_flags(no_tty: Option<bool>, interactive: Option<bool>) -> Self {
        let has_input = interactive.unwrap_or(true);
        let has_own = std::io::stdout().is_terminal() && (!has_input || std::io::stdin().is_terminal());
        Self { has_terminal: no_tty.map_or(has_own, |no_tty| !no_tty), has_input }
    }

    /// What this program passes on.
    ///
    /// # Errors
    /// The program reads a terminal, and this one has none.
    pub(super) fn input(self) -> Result<InputKind> {
        match (self.has_input, self.has_terminal) {
            (false, _) => Ok(InputKind::Nothing),
            (true, false) => Ok(InputKind::detect(true)),
            (true, true) if std::io::stdin().is_terminal() => Ok(InputKind::Terminal),
            (true, true) => Err(ClientError::new(
                "cannot attach stdin to a TTY-enabled container because stdin is not a terminal",
            )),
        }
    }
}
