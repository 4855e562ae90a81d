//! The list of commands. The module of each command has its arguments, and checks and resolves them.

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

/// A whole Mesos-style cluster in one binary.
#[derive(Debug, Parser)]
#[command(name = "mesita", version = env!("CARGO_PKG_VERSION"), max_term_width = 110)]
#[command(
    about = "A whole Mesos-style cluster in one binary: Raft-replicated master, local agent and service framework"
)]
#[command(infer_subcommands = false, arg_required_else_help = true, disable_help_subcommand = true)]
#[command(
    after_help = "Commands act on the project of the current folder. -f, -p, --project-directory, --profile and --env-file \
    choose another one, before or after the command."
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
    /// Run the project of this folder, or other files, in a new cluster in the foreground. Ctrl-C stops everything.
    ///
    /// If a cluster runs the compose project already, `dev` deploys to that cluster, and Ctrl-C ends only the output.
    Dev(Dev),
    /// Start the project of this folder, or update it if it runs. With -d, in the background.
    ///
    /// `mesita up -d` starts a cluster for the project in the background, deploys the services and waits until they are
    /// healthy. If the cluster runs already, this only deploys what changed. It continues after a crash or a restart of
    /// the machine.
    ///
    /// With a flag that only Compose's `up` has, such as --wait, --exit-code-from, --abort-on-container-exit,
    /// --force-recreate, --no-deps, --scale, --pull or --no-build, this command is `mesita compose up`. All flags then
    /// mean what they mean there: --timeout is the time that a container gets to stop, in seconds.
    Up(Up),
    /// Stop the project of this folder, and remove everything of it except for named volumes.
    ///
    /// Each service ends before those that it depends on. Then the project's own cluster ends, too. With
    /// --project-name, `down` works in any folder and needs no compose file.
    Down(Down),
    /// List the projects that run on this machine.
    ///
    /// A project is `lost` if its cluster was killed or the machine was restarted. In its folder, `mesita up -d` starts
    /// it again, as does any other command while its containers run, and `mesita down` removes what is left.
    Projects,
    /// Deploy compose files or Marathon definitions to a running cluster, and wait until the services are healthy.
    Deploy(Deploy),
    /// List the releases of the project with their times, authors, changes and results, or show one.
    Releases(Releases),
    /// Return the whole project to an earlier release, with its images and files.
    ///
    /// Services that came later are removed. Volumes and secrets stay as they are. The rollback is a new release, which the
    /// cluster carries through even if this command ends.
    Rollback(Rollback),
    /// List, run and inspect scheduled jobs: services with `x-mesita.schedule`, and apps with the label `mesita/schedule`.
    #[command(subcommand)]
    Job(JobCommand),
    /// Show what `deploy` and `up` would change, without changing or building anything.
    ///
    /// For each service, `plan` shows its image, ports, volumes and dependencies, which fields differ from the service
    /// that runs, and how its instances would be replaced. It also lists the keys of the compose file that have no effect.
    Plan(Plan),
    /// List the services of the project in this folder, or the instances of one service.
    ///
    /// In a folder without a compose file, `ps` lists the services of the whole cluster.
    Ps(Ps),
    /// Print the logs of services.
    ///
    /// These are the logs of the instances that run. If none runs, `logs` prints the output of the instances that ended
    /// last.
    Logs(Logs),
    /// Wait until services end, and exit with the exit code of the first service that you name.
    Wait(Wait),
    /// Print what happens to services, as it happens: deployments, starts, ends and changes of health.
    ///
    /// With `--since` or `--until`, print the history that the cluster has recorded instead: releases, task failures, lost nodes,
    /// conditions, alerts and commands.
    Events(Events),
    /// Change the number of instances of a service.
    Scale(Scale),
    /// Replace all instances of services in the same way as an upgrade, without changing their definition.
    Restart(Restart),
    /// Stop and remove services, or stop single instances.
    ///
    /// `mesita start` brings the services of a compose project back, in new containers. `mesita compose stop` keeps the containers.
    Stop(Stop),
    /// Run a command in a running instance of a service, with the terminal or the input of this command.
    ///
    /// The instance may run on any node. The exit code is that of the command.
    Exec(Exec),
    /// Copy files from an instance of a service to this machine, or from here to its instances.
    Cp(Cp),
    /// Show the last hour of the cluster, and what each service uses now, until `q` or Ctrl-C.
    ///
    /// The plots begin with the election of the current leader. With names of services, `top` lists their processes.
    Top(Top),
    /// Print the address of the cluster's web page, and open it in your browser if it needs no login.
    Ui(Ui),
    /// Run one task and exit with its exit code: a command, or a one-off task of a service.
    ///
    /// `mesita run -- COMMAND` runs a command, and starts a temporary cluster if none is running. `mesita run SERVICE`
    /// runs a task with the image, the environment, the volumes and the networks of a service.
    ///
    /// A service of the compose file in this folder need not run: `run` builds its image if necessary, starts the
    /// services that it depends on, and a temporary cluster if the project has none. The task publishes no ports.
    ///
    /// The task gets the terminal or the input of this command. Without an image, it then needs an agent on this machine.
    Run(Run),
    /// Start a temporary cluster, run a command against it and exit with the command's exit code.
    With(With),
    /// Clean up processes, containers and temporary directories that killed clusters left behind.
    ///
    /// A cluster cleans up when it stops, but it cannot when it is killed with SIGKILL. A node with a data directory
    /// can start again and find its tasks, so `reap` leaves them alone unless you name that directory with
    /// --data-dir.
    Reap(Reap),
    /// Explain why a service is not running as it should.
    Explain(Explain),
    /// Find how a project fails, or break a link, a volume or an agent on purpose.
    ///
    /// This works in the clusters of `dev`, `up` and `with`, and not in a `mesita node`. A fault lasts until `mesita fault
    /// heal`, or until its cluster ends.
    #[command(subcommand)]
    Fault(FaultCommand),
    /// Save the volumes of a running project, and return to them between tests.
    ///
    /// The project must run on this machine. Checkpoints lie in the data directory of its cluster, and end with that.
    #[command(subcommand)]
    Checkpoint(CheckpointCommand),
    /// Check this machine and its cluster, and say how to mend what is wrong.
    ///
    /// The exit code is 1 if something does not work, and 0 if there are only warnings.
    Doctor,
    /// Collect what helps to find a fault.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Run one node of a cluster that spans several machines: a master, an agent or both.
    ///
    /// SIGINT and SIGTERM stop the node and leave its tasks running. SIGUSR1 drains the node: its services move
    /// to other nodes, its agent leaves the cluster, and the node stops.
    Node(NodeArgs),
    /// Manage the nodes, tokens and snapshots of a cluster.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Divide the cluster among projects and frameworks: limits, guarantees and weights.
    ///
    /// The services of a project run in the role with its name. Quota counts the resources that tasks ask for.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Spread the instances of services over all machines again, after one has joined or returned.
    ///
    /// One instance moves at a time, and ends only when its successor is healthy. Instances with data stay; `mesita volume move`
    /// moves those.
    Rebalance(Rebalance),
    /// Get a message when something goes wrong in the cluster, and when that is over.
    ///
    /// The leader posts to webhooks when a backup, a job or a release fails, a service stays down, a machine or a link is lost, a
    /// disk fills up, a certificate is not renewed, or a copy of a volume has diverged.
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Manage the secrets that services get as environment variables or files.
    ///
    /// The cluster keeps them encrypted. An app uses a secret by its name in `secrets`, and a compose file with
    /// `external: true`.
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Move services from another system to this cluster.
    #[command(subcommand)]
    Import(ImportCommand),
    /// Print the definitions of services as a group in Marathon's JSON, or as manifests for Kubernetes.
    ///
    /// `mesita deploy FILE` accepts the JSON, and so does Marathon:
    /// `mesita export | curl -X PUT -H 'Content-Type: application/json' -d @- http://MARATHON/v2/groups`. Marathon then
    /// removes all other apps of that group. Without arguments, `export` prints the project of this folder, or all
    /// services in a folder without a compose file; `mesita export /` always prints all.
    Export(Export),
    /// Manage the images that a cluster of nodes keeps, and its credentials for registries.
    #[command(subcommand)]
    Image(ImageCommand),
    /// List, move, back up, restore and remove the volumes of services.
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Name clusters on other machines, and choose the one that commands talk to.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show and explain configuration settings.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print a completion script for a shell.
    Completion(Completion),
    /// Print the versions of mesita and of the APIs that it implements.
    Version,
    /// Write the manual pages into a directory.
    #[command(hide = true)]
    Man(Man),
    /// Start process tasks for an agent. Agents run this command themselves.
    #[command(hide = true, disable_help_flag = true)]
    Launcher {
        /// Arguments of the launcher.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Forward the connections of a node, also while it restarts. Nodes run this command themselves.
    #[command(hide = true)]
    DataPlane {
        /// Directory of its socket.
        directory: std::path::PathBuf,
    },
    /// Serve a web page that names its own instance. The sample apps run this command.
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
