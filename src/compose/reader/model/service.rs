//! Services of a compose project.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use mesita_api::jobs::Schedule;
use mesita_api::kept_container::Hooks;
use mesita_api::marathon::Check;
use mesita_api::replicas::Replica;

use super::{
    Build, FileMount, FolderRules, IngressRule, Mount, NetworkMode, Networking, Resources, Rollout, Security,
    ServiceNetwork, VolumesFrom,
};
use crate::reader::problem::Position;

/// A service: containers that run the same program.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// Where it is defined.
    pub position: Position,
    /// Where its keys are. [`Service::position_of`] reads it.
    pub(in crate::reader) keys: KeyPositions,
    /// Set if `run` has made a single task of it.
    pub one_off: Option<OneOffNames>,
    /// Image to run. None if it is only built; then the image gets a name from the project and the service.
    pub image: Option<String>,
    /// How the image is built.
    pub build: Option<Build>,
    /// The system and the processor of the image, such as `linux/arm64`. None for those of the engine.
    pub platform: Option<String>,
    /// When the image is pulled.
    pub pull_policy: PullPolicy,
    /// Profiles that enable the service; empty if it is always enabled.
    pub profiles: Vec<String>,
    /// Name of the container, instead of a generated one.
    pub container_name: Option<String>,
    /// Number of containers.
    pub replicas: u32,
    /// Whether its values have the templates of Docker Swarm.
    pub has_templates: bool,
    /// Which replica of a service with templates this is.
    pub replica: Option<Replica>,
    /// The check that succeeds in the primary.
    pub primary_check: Option<Check>,
    /// Who else may use the host folders that it writes to.
    pub folders: FolderRules,
    /// What happens when the container exits.
    pub restart: Restart,
    /// Where the containers run, and how they are replaced.
    pub rollout: Rollout,
    /// Services that must reach a condition before this one starts. Also has the services that `links`,
    /// `network_mode: service:…` and their like name.
    pub depends_on: BTreeMap<String, Dependency>,
    /// Changes to the health check of the image. None leaves it as it is.
    pub healthcheck: Option<Healthcheck>,
    /// Labels of the container, with those of label files.
    pub labels: BTreeMap<String, String>,
    /// The program in the container.
    pub process: Process,
    /// Commands that run around that program.
    pub hooks: Option<Hooks>,
    /// Networks, ports and names.
    pub networking: Networking,
    /// Volumes, host paths and temporary file systems.
    pub mounts: Vec<Mount>,
    /// Services and containers whose volumes it also mounts.
    pub volumes_from: Vec<VolumesFrom>,
    /// Secrets that are mounted as files.
    pub secrets: Vec<FileMount>,
    /// Configs that are mounted as files.
    pub configs: Vec<FileMount>,
    /// Limits and reservations.
    pub resources: Resources,
    /// Privileges and isolation.
    pub security: Security,
    /// The driver that gets the log. None if the log stays with the engine.
    pub log_driver: Option<String>,
    /// Options for the log.
    pub log_options: BTreeMap<String, String>,
    /// Whether foreground commands show the service's output.
    pub shows_output: bool,
    /// The hosts and paths at which the ingress serves it.
    pub ingress: Vec<IngressRule>,
    /// When it runs, if it is a job.
    pub schedule: Option<Schedule>,
    /// What happens when files change during development.
    pub watch: Vec<WatchRule>,
}

impl Service {
    /// Whether it is a replica of the service with this name.
    #[must_use]
    pub fn is_replica_of(&self, name: &str) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.service == name)
    }

    /// Where a key such as `network_mode` is. None if the service does not have it.
    #[must_use]
    pub fn position_of(&self, key: &str) -> Option<&Position> {
        self.keys.0.get(key)
    }

    /// The networks of the project that the service joins.
    pub(crate) fn networks(&self) -> &[ServiceNetwork] {
        match &self.networking.mode {
            NetworkMode::Networks(networks) => networks,
            _ => &[],
        }
    }
}

/// The names under which other containers find a one-off task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OneOffNames {
    /// A name of its own.
    pub name: Option<String>,
    /// Whether it also has the names of its service.
    pub has_aliases: bool,
}

/// Where the keys of a mapping are.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::reader) struct KeyPositions(pub(in crate::reader) BTreeMap<String, Position>);

/// Shows nothing: a service is readable without the places of all its keys.
impl fmt::Debug for KeyPositions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("{}")
    }
}

/// The program in the container. None everywhere means that the image decides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Replaces the entry point of the image. An empty list removes it.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the command of the image.
    pub command: Option<Vec<String>>,
    /// Environment, with that of environment files. None removes a variable that the image sets.
    pub environment: BTreeMap<String, Option<String>>,
    /// User, or `user:group`.
    pub user: Option<String>,
    /// Additional groups.
    pub groups: Vec<String>,
    /// Working directory.
    pub working_directory: Option<String>,
    /// Whether it gets a terminal.
    pub has_terminal: bool,
    /// Whether its standard input stays open.
    pub has_stdin: bool,
    /// Whether an init process passes signals on and reaps processes.
    pub has_init: Option<bool>,
    /// Signal that stops it, such as `SIGINT`.
    pub stop_signal: Option<String>,
    /// Time between that signal and SIGKILL, in milliseconds. Compose's default is 10 s.
    pub stop_grace_period_ms: Option<u64>,
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// For each deployment.
    Always,
    /// If the engine does not have it.
    #[default]
    Missing,
    /// Never: it must be there.
    Never,
    /// Never: it is built, even if it is there.
    Build,
}

/// What happens when a container exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Restart {
    /// Nothing.
    #[default]
    No,
    /// It starts again.
    Always,
    /// It starts again, unless the user stopped it.
    UnlessStopped,
    /// It starts again if its exit code is not 0.
    OnFailure {
        /// After this many attempts it does not; None for no limit.
        max_attempts: Option<u32>,
    },
}

/// A service that must reach a condition first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// Where it is named.
    pub position: Position,
    /// What the service waits for.
    pub condition: Condition,
    /// Whether the service restarts with that one.
    pub is_followed: bool,
    /// Whether the service also starts if that one fails (`required: false`).
    pub is_optional: bool,
}

/// What a service waits for before it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The other service has started.
    Started,
    /// The other service is healthy.
    Healthy,
    /// The other service has exited with code 0.
    Completed,
}

/// A health check. None everywhere means that the image decides, and otherwise the engine's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Healthcheck {
    /// The command.
    pub test: Option<HealthTest>,
    /// Time between two checks, in milliseconds.
    pub interval_ms: Option<u64>,
    /// Time after which a check fails, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// Consecutive failures after which the container is unhealthy.
    pub retries: Option<u32>,
    /// Time after the start in which failures do not count, in milliseconds.
    pub start_period_ms: Option<u64>,
    /// Time between two checks in the start period, in milliseconds.
    pub start_interval_ms: Option<u64>,
}

/// The command of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthTest {
    /// There is no health check, even if the image has one.
    Disabled,
    /// A program with its arguments.
    Exec(Vec<String>),
    /// A command line for the shell of the image.
    Shell(String),
}

/// What happens when files change during development.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRule {
    /// File or folder that is watched.
    pub path: PathBuf,
    /// What happens.
    pub action: WatchAction,
    /// Where changed files are copied to in the container.
    pub target: Option<String>,
    /// Patterns of files that are not watched.
    pub ignore: Vec<String>,
    /// Patterns of the only files that are watched; empty for all.
    pub include: Vec<String>,
    /// Whether all files are copied at the start.
    pub initial_sync: bool,
    /// Whether the file says so with the former key `x-initialSync`.
    pub has_old_initial_sync: bool,
}

/// What a changed file leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchAction {
    /// The image is built again and the service updated.
    Rebuild,
    /// The container restarts.
    Restart,
    /// The file is copied into the container.
    Sync,
    /// The file is copied, and the container restarts.
    SyncAndRestart,
    /// The file is copied, and a command runs in the container.
    SyncAndExec(mesita_api::kept_container::Hook),
}
