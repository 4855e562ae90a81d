//! The list of commands. Each command's module defines, validates and resolves its own arguments.

use clap::{Parser, Subcommand};

use crate::commands::alert::AlertCommand;
use crate::commands::checkpoint::CheckpointCommand;
use crate::commands::cluster::ClusterCommand;
use crate::commands::completion::Completion;
use crate::commands::config::ConfigCommand;
use crate::commands::context::ContextCommand;
use crate::commands::cp::Cp;
use crate::commands::debug::DebugCommand;
use crate::commands::demo_web::DemoWeb;
use crate::commands::deploy::Deploy;
use crate::commands::dev::Dev;
use crate::commands::down::Down;
use crate::commands::events::Events;
use crate::commands::exec::Exec;
use crate::commands::explain::Explain;
use crate::commands::export::Export;
use crate::commands::fault::FaultCommand;
use crate::commands::image::ImageCommand;
use crate::commands::import::ImportCommand;
use crate::commands::job::JobCommand;
use crate::commands::logs::Logs;
use crate::commands::man::Man;
use crate::commands::node::NodeArgs;
use crate::commands::plan::Plan;
use crate::commands::previews::PreviewCommand;
use crate::commands::ps::Ps;
use crate::commands::quota::QuotaCommand;
use crate::commands::reap::Reap;
use crate::commands::rebalance::Rebalance;
use crate::commands::releases::Releases;
use crate::commands::restart::Restart;
use crate::commands::rollback::Rollback;
use crate::commands::run::Run;
use crate::commands::scale::Scale;
use crate::commands::secret::SecretCommand;
use crate::commands::stop::Stop;
use crate::commands::top::Top;
use crate::commands::ui::Ui;
use crate::commands::up::Up;
use crate::commands::volume::VolumeCommand;
use crate::commands::wait::Wait;
use crate::commands::with::With;
use crate::options::global::GlobalArgs;

/// A single-binary orchestrator for Docker Compose projects.
#[derive(Debug, Parser)]
#[command(name = "mesita", version = env!("CARGO_PKG_VERSION"), max_term_width = 110)]
#[command(
    about = "A single-binary orchestrator for Docker Compose projects, with the Mesos and Marathon APIs"
)]
#[command(infer_subcommands = false, arg_required_else_help = true, disable_help_subcommand = true)]
#[command(
    after_help = "Commands act on the project in the current directory. To select another project, pass -f, -p, \
         --project-directory, --profile or --env-file before or after the command."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the current project, or the given files, in a new foreground cluster. Ctrl-C stops everything.
    ///
    /// If the compose project is already running in a cluster, `dev` deploys to that cluster, and Ctrl-C stops only the
    /// output.
    Dev(Dev),
    /// Start or update the current project. Use -d to run it in the background.
    ///
    /// `mesita up -d` starts a background cluster for the project, deploys the services and waits until they are
    /// healthy. If the cluster is already running, it deploys only what changed. After a crash or a reboot, it resumes
    /// the project.
    ///
    /// If you pass a flag that only Compose's `up` has, such as --wait, --exit-code-from, --abort-on-container-exit,
    /// --force-recreate, --no-deps, --scale, --pull or --no-build, this command runs `mesita compose up`. All flags
    /// then have their Compose meaning: --timeout is the container shutdown timeout, in seconds.
    Up(Up),
    /// Stop the current project and remove all its resources except named volumes.
    ///
    /// Services stop before their dependencies. The project's own cluster stops last. With --project-name, `down` works
    /// in any directory and needs no compose file.
    Down(Down),
    /// List the projects running on this machine.
    ///
    /// A project is `lost` if its cluster was killed or the machine rebooted. To restart it, run `mesita up -d` in its
    /// directory; if its containers are still running, any other command restarts it too. To remove what is left, run
    /// `mesita down`.
    Projects,
    /// Deploy compose files or Marathon definitions to a running cluster, and wait until the services are healthy.
    Deploy(Deploy),
    /// List the project's releases with their times, authors, changes and results, or show one release.
    Releases(Releases),
    /// Roll back the whole project to an earlier release, including its images and files.
    ///
    /// Services added since that release are removed. Volumes and secrets are not rolled back. The rollback is a new
    /// release, which the cluster completes even if this command is interrupted.
    Rollback(Rollback),
    /// Manage previews: protected, temporary copies of a project for branches and pull requests.
    #[command(subcommand)]
    Preview(PreviewCommand),
    /// List, run and inspect scheduled jobs: services with `x-mesita.schedule`, and apps with the label `mesita/schedule`.
    #[command(subcommand)]
    Job(JobCommand),
    /// Show what `deploy` and `up` would change, without changing or building anything.
    ///
    /// For each service, `plan` shows its image, ports, volumes and dependencies, which fields differ from the running
    /// service, and how its instances would be replaced. It also lists the keys in the compose file that have no
    /// effect.
    Plan(Plan),
    /// List the services of the current project, or the instances of a service.
    ///
    /// In a directory without a compose file, `ps` lists all services in the cluster.
    Ps(Ps),
    /// Show service logs.
    ///
    /// Prints the logs of the running instances. If none are running, prints the logs of the instances that exited most
    /// recently.
    Logs(Logs),
    /// Wait for services to exit, and return the exit code of the first service given.
    Wait(Wait),
    /// Stream service events in real time: deployments, starts, exits and health changes.
    ///
    /// With `--since` or `--until`, show the cluster's recorded history instead: releases, task failures, lost nodes,
    /// conditions, alerts and commands.
    Events(Events),
    /// Change the number of instances of a service.
    Scale(Scale),
    /// Restart services by replacing all their instances, as an update does, without changing their definitions.
    Restart(Restart),
    /// Stop and remove services, or stop individual instances.
    ///
    /// To start the services of a compose project again, in new containers, run `mesita start`. To keep the containers,
    /// use `mesita compose stop` instead.
    Stop(Stop),
    /// Run a command in a running instance of a service.
    ///
    /// Your terminal or standard input is attached to the command. The instance can be on any node. `exec` returns the
    /// command's exit code.
    Exec(Exec),
    /// Copy files between this machine and the instances of a service.
    Cp(Cp),
    /// Show cluster usage over the last hour and live usage per service. Press `q` or Ctrl-C to quit.
    ///
    /// The plots go back no further than the election of the current leader. If you specify services, `top` lists their
    /// processes instead.
    Top(Top),
    /// Print the URL of the cluster's web UI, and open it in your browser if it needs no credentials.
    Ui(Ui),
    /// Run a command or a one-off task of a service, and return its exit code.
    ///
    /// `mesita run -- COMMAND` runs a command, in a temporary cluster if no cluster is running. `mesita run SERVICE`
    /// runs a task with the service's image, environment, volumes and networks.
    ///
    /// A service from the compose file in the current directory does not have to be running: `run` builds its image if
    /// necessary, starts its dependencies, and starts a temporary cluster if the project has none. The task does not
    /// publish the service's ports.
    ///
    /// Your terminal or standard input is attached to the task. For a task without an image, this requires an agent on
    /// this machine.
    Run(Run),
    /// Start a temporary cluster, run a command against it and return the command's exit code.
    With(With),
    /// Clean up processes, containers and temporary directories left behind by killed clusters.
    ///
    /// A cluster cleans up when it stops, but not when it is killed with SIGKILL. A node with a data directory can
    /// restart and recover its tasks, so `reap` skips them unless you pass that directory with --data-dir.
    /// Containers are killed without a grace period, and their anonymous volumes are deleted.
    Reap(Reap),
    /// Explain why a service is not running as expected.
    Explain(Explain),
    /// Inject network, volume and agent faults, or explore how a project fails.
    ///
    /// Fault injection works in clusters started by `dev`, `up` and `with`, but not on a `mesita node`. A fault lasts
    /// until you run `mesita fault heal` or the cluster stops.
    #[command(subcommand)]
    Fault(FaultCommand),
    /// Save the volumes of a running project and restore them between tests.
    ///
    /// The project must be running on this machine. Checkpoints are stored in its cluster's data directory and are
    /// deleted along with it.
    #[command(subcommand)]
    Checkpoint(CheckpointCommand),
    /// Check this machine and its cluster for problems, and suggest fixes.
    ///
    /// The exit code is 1 if a check fails, and 0 if there are only warnings.
    Doctor,
    /// Collect diagnostic information.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Run one node of a multi-host cluster: a master, an agent or both.
    ///
    /// SIGINT and SIGTERM stop the node and leave its tasks running. SIGUSR1 drains the node: its services move to
    /// other nodes, its agent leaves the cluster, and the node stops.
    Node(NodeArgs),
    /// Manage the nodes, tokens and snapshots of a cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage resource limits, guarantees and weights for projects and frameworks.
    ///
    /// A project's services run in the role that has the project's name. Quota applies to the resources that tasks
    /// request.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Redistribute service instances across all nodes after a node joins or comes back.
    ///
    /// Instances move one at a time, and each stops only after its replacement is healthy. Instances with data are not
    /// moved; use `mesita volume move` for those.
    Rebalance(Rebalance),
    /// Manage alerts, which notify you when a problem occurs in the cluster and when it is resolved.
    ///
    /// The leader posts to webhooks when a backup, job or release fails, a service stays down, a node or a network link
    /// is lost, a disk fills up, a certificate is not renewed, or a copy of a volume has diverged.
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Manage secrets, which services receive as environment variables or files.
    ///
    /// The cluster stores secrets encrypted. An app refers to a secret by name in `secrets`; a compose file declares it
    /// with `external: true`.
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Import services from another system into this cluster.
    #[command(subcommand)]
    Import(ImportCommand),
    /// Export service definitions as a Marathon group (JSON) or as Kubernetes manifests.
    ///
    /// `mesita deploy FILE` accepts the JSON, and so does Marathon: `mesita export | curl -X PUT -H 'Content-Type:
    /// application/json' -d @- http://MARATHON/v2/groups`. Marathon then removes all other apps in that group. Without
    /// arguments, `export` prints the current project, or all services if the directory has no compose file.
    /// `mesita export /` always prints all services.
    Export(Export),
    /// Manage the images and registry credentials stored in a cluster of nodes.
    #[command(subcommand)]
    Image(ImageCommand),
    /// List, move, back up, restore and remove volumes.
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage contexts: named remote clusters that commands can connect to.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show and explain configuration settings.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Generate a shell completion script.
    Completion(Completion),
    /// Show the versions of mesita and of the APIs that it implements.
    Version,
    /// Write the man pages to a directory.
    #[command(hide = true)]
    Man(Man),
    /// Start process tasks for an agent. Used internally by agents.
    #[command(hide = true, disable_help_flag = true)]
    Launcher {
        /// Launcher arguments.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Forward a node's connections, even while the node restarts. Used internally by nodes.
    #[command(hide = true)]
    DataPlane {
        /// Directory for the socket.
        directory: std::path::PathBuf,
    },
    /// Serve a web page that identifies the instance. Used by the sample apps.
    #[command(hide = true)]
    DemoWeb(DemoWeb),
}

impl Command {
    /// Whether the command talks to the cluster of the user's context. The others start clusters, or manage this machine.
    pub(crate) const fn uses_context(&self) -> bool {
        !matches!(
            self,
            Self::Dev(_)
                | Self::With(_)
                | Self::Fault(FaultCommand::Explore(_))
                | Self::Node(_)
                | Self::Reap(_)
                | Self::Doctor
                | Self::Context(_)
                | Self::Config(_)
                | Self::Completion(_)
                | Self::Version
                | Self::Man(_)
                | Self::DemoWeb(_)
                | Self::DataPlane { .. }
        )
    }
}
