//! `mesita compose up`.

use clap::Args;
use mesita_api::projects::{Goal, Recreate};
use mesita_deploy::{ClientError, Exit};

use super::apply::{ApplyOptions, PreparedApply};
use super::create::Create;
use super::stop::StopTimeout;
use crate::compose::context::Context;

/// The flags that only a foreground `up` can honour.
const FOREGROUND_FLAGS: [&str; 6] = [
    "abort_on_container_exit",
    "abort_on_container_failure",
    "exit_code_from",
    "attach",
    "attach_dependencies",
    "watch",
];

/// Arguments of `up`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Up {
    #[command(flatten)]
    create: Create,
    /// Return when the containers have started, and leave them running.
    #[arg(short, long, conflicts_with_all = FOREGROUND_FLAGS)]
    detach: bool,
    /// As --detach, but return only when the services run, and are healthy if they have a health check.
    #[arg(long, conflicts_with_all = FOREGROUND_FLAGS)]
    wait: bool,
    /// Fail if the services are not ready after this time; 0 for no limit.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    wait_timeout: u32,
    /// Only create the containers.
    #[arg(long)]
    no_start: bool,
    /// Leave the services alone that the named ones depend on.
    #[arg(long)]
    no_deps: bool,
    /// Also replace the containers of the services that the named ones depend on.
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Replace the containers, and give them empty volumes where the file gives the volume no name.
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    renew_anon_volumes: bool,
    /// Do not show the output of builds.
    #[arg(long)]
    quiet_build: bool,
    #[command(flatten)]
    timeout: StopTimeout,
    /// Stop all services when a container ends.
    #[arg(long, conflicts_with = "abort_on_container_failure")]
    abort_on_container_exit: bool,
    /// Stop all services when a container fails.
    #[arg(long)]
    abort_on_container_failure: bool,
    /// End with the exit code of this service. Implies --abort-on-container-exit.
    #[arg(long, value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Show only the output of this service. Can be repeated.
    #[arg(long, value_name = "SERVICE", conflicts_with = "attach_dependencies")]
    attach: Vec<String>,
    /// Do not show the output of this service. Can be repeated.
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Also show the output of the services that the named ones depend on.
    #[arg(long)]
    attach_dependencies: bool,
    /// Show the output without colours.
    #[arg(long)]
    no_color: bool,
    /// Show the output without the names of the containers.
    #[arg(long)]
    no_log_prefix: bool,
    /// Show the time of each line of output.
    #[arg(long)]
    timestamps: bool,
    /// Follow the rules in `develop.watch` when files change.
    #[arg(short, long, conflicts_with = "no_build")]
    watch: bool,
    /// Docker Compose's keyboard menu. mesita has none.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    menu: Option<bool>,
}

impl Up {
    fn options(&self) -> Result<ApplyOptions, ClientError> {
        let goal = match (self.no_start, self.wait) {
            (true, _) => Goal::Created,
            (false, true) => Goal::Healthy,
            (false, false) => Goal::Started,
        };
        let mut options = self.create.options(goal)?;
        if self.renew_anon_volumes {
            (options.release.recreate, options.release.renews_volumes) = (Recreate::Always, true);
        }
        if self.always_recreate_deps {
            options.release.recreate_dependencies = Recreate::Always;
        }
        options.release.stop_timeout_seconds = self.timeout.seconds();
        options.skips_dependencies = self.no_deps;
        options.images.quiet_build = self.quiet_build;
        options.wait_timeout_seconds = self.wait_timeout;
        Ok(options)
    }
}

pub(super) async fn run(arguments: Up, context: &Context) -> Result<Exit, ClientError> {
    let (loaded, options) = (arguments.create.load(context)?, arguments.options()?);
    let prepared = Box::pin(PreparedApply::new(context, loaded, options)).await?;
    if arguments.detach || arguments.wait || arguments.no_start || context.flags.dry_run {
        return Box::pin(prepared.run()).await.map(|()| Exit::Ok);
    }
    if arguments.menu == Some(true) {
        context.printer.warning("--menu has no effect: mesita has no keyboard menu");
    }
    Err(ClientError::new("`up` cannot stay in the foreground yet").hint("add --detach"))
}
