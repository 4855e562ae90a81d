//! The container in which a command works, and the way in which the terminal of this program is connected to it.

use std::io::IsTerminal as _;

use clap::Args;
use mesita_deploy::ClientError;
use mesita_deploy::containers::{ProjectContainers, ServiceContainer};

use crate::compose::context::Context;
use crate::interaction::terminal::InputKind;

/// Chooses among the containers of a service.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Index {
    /// Number of the container, if the service has several.
    #[arg(long, value_name = "N")]
    pub(super) index: Option<u32>,
}

impl Index {
    /// Finds the running container of a service.
    pub(super) async fn running(
        self,
        service: &str,
        context: &Context,
    ) -> Result<(ProjectContainers, ServiceContainer), ClientError> {
        let containers = containers(context).await?;
        let container = containers.running_one(service, self.index).await?;
        Ok((containers, container))
    }
}

/// The containers of the project. Its files are read only if they have to give its name.
pub(super) async fn containers(context: &Context) -> Result<ProjectContainers, ClientError> {
    match &context.flags.project_name {
        Some(name) => ProjectContainers::connect(&name.to_lowercase()).await,
        None => context.project_or_name(&[])?.containers().await,
    }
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
    pub(super) fn input(self) -> Result<InputKind, ClientError> {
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
