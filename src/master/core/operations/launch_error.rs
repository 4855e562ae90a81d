//! Why the master refuses a LAUNCH or a LAUNCH_GROUP. The scheduler gets the text in the status TASK_ERROR.

use mesita_api::resources::{ResourceError, Resources};
use mesita_base::id::{AgentId, FrameworkId, Role};

use crate::core::framework_check::IdError;

/// Why a task or a group of tasks does not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum LaunchError {
    #[error("an operation id has no meaning for LAUNCH_GROUP")]
    OperationIdOnGroup,
    #[error("an operation id has no meaning for LAUNCH")]
    OperationIdOnTask,
    #[error("the framework or the agent is gone")]
    Gone,
    #[error(transparent)]
    Task(#[from] TaskError),
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    #[error("Task should have at least one (but not both) of CommandInfo or ExecutorInfo present")]
    NeedsCommandOrExecutor,
    #[error("Task and its executor have a port or item in common")]
    OverlapsWithExecutor,
    #[error("'share_cgroups' can be false only for tasks of a group; use LAUNCH_GROUP")]
    OwnCgroupsWithoutGroup,
    #[error("The group has two tasks with the ID {id:?}")]
    DuplicateIdInGroup { id: String },
    #[error("The task {id:?} of the group is invalid: {problem}")]
    TaskOfGroup { id: String, problem: TaskError },
    #[error("'share_cgroups' must be equal for all tasks of an executor")]
    MixedCgroups,
    #[error("The tasks of the group and their executor use invalid resources: {error}")]
    ResourcesOfGroup { error: ResourceError },
    #[error("Total resources {needed} required by task is more than available {available}")]
    NotOffered { needed: String, available: String },
}

/// A task breaks a rule.
#[derive(Debug, thiserror::Error)]
pub(super) enum TaskError {
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error("the task id {problem}")]
    InvalidId { problem: IdError },
    #[error("Task has duplicate ID: {task_id}")]
    DuplicateId { task_id: String },
    #[error("Task uses invalid agent {named} while agent {expected} is expected")]
    WrongAgent { named: String, expected: AgentId },
    #[error("Task uses no resources")]
    NoResources,
    #[error("Limits may only be set for cpus and mem, not {name}")]
    UnknownLimit { name: String },
    #[error("A limit of {name} needs a request of {name}")]
    LimitWithoutRequest { name: String },
    #[error("The limit {limit} of {name} is less than the request {request}")]
    LimitBelowRequest { name: String, limit: f64, request: f64 },
    #[error("Task has another executor than its group; leave it out")]
    OtherExecutorThanGroup,
    #[error("Docker ContainerInfo is not supported in a group; use MESOS with an image")]
    DockerInGroup,
    #[error(
        "HTTP and TCP health checks need the network of the executor; leave out \
         'network_infos', or use a COMMAND check"
    )]
    HealthCheckInOwnNetwork,
    #[error("Limits of a task in a group need 'share_cgroups' to be false")]
    LimitsWithSharedCgroups,
    #[error("Task has secrets, which a custom executor cannot get; use a command instead")]
    SecretsWithCustomExecutor,
    #[error("The agent {agent_id} runs an earlier version, which does not protect secrets; upgrade it")]
    SecretsOnOldAgent { agent_id: AgentId },
    #[error("Volume '{path}' {problem}")]
    SecretVolume { path: String, problem: SecretWithoutValue },
    #[error("The login for the registry {problem}")]
    RegistryLogin { problem: SecretWithoutValue },
}

/// An executor breaks a rule.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExecutorError {
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error("'ExecutorInfo.type' must be CUSTOM; the default executor needs LAUNCH_GROUP")]
    NotCustom,
    #[error("'ExecutorInfo.type' must be DEFAULT or CUSTOM for a task group")]
    UnknownType,
    #[error("'ExecutorInfo.command' must not be set for the type DEFAULT")]
    DefaultWithCommand,
    #[error("The default executor has no image; set the images of its tasks")]
    DefaultWithImage,
    #[error("'ExecutorInfo.command' must be set for the type CUSTOM")]
    CustomWithoutCommand,
    #[error("Docker ContainerInfo is not supported on the executor of a group; use MESOS")]
    DockerInGroup,
    #[error("Executor {id:?} has {resources}, but needs at least cpus:0.01;mem:32")]
    TooSmall { id: String, resources: Resources },
    #[error("Executor {id:?} uses no disk, but an executor of a group needs some")]
    NoDisk { id: String },
    #[error("the executor id {problem}")]
    InvalidId { problem: IdError },
    #[error("ExecutorInfo has the framework_id {framework_id:?}, not that of its framework {expected}")]
    WrongFramework { framework_id: String, expected: FrameworkId },
    #[error("Executor uses shared resources; only tasks can")]
    SharedResources,
    #[error("'share_cgroups' must not be true on an executor")]
    SharedCgroups,
    #[error("Executor has a volume with a secret; only tasks can have these")]
    SecretVolume,
    #[error("ExecutorInfo differs from that of the running executor {id:?}")]
    DiffersFromRunning { id: String },
    #[error(
        "The agent {agent_id} runs an earlier version, which has neither executors nor task groups; upgrade it"
    )]
    OldAgent { agent_id: AgentId },
}

/// A field that both tasks and executors have breaks a rule. `user` is "Task" or "Executor".
#[derive(Debug, thiserror::Error)]
pub(super) enum FieldError {
    #[error("'{name}' must be non-negative")]
    NegativeDuration { name: &'static str },
    #[error(
        "{user} has {count} resources with {parts} ranges and items; \
         at most {max_count} with {max_parts} are taken"
    )]
    TooManyResources { user: &'static str, count: usize, parts: usize, max_count: usize, max_parts: usize },
    #[error("{user} uses invalid resources: {error}")]
    InvalidResources { user: &'static str, error: ResourceError },
    #[error("{user} uses invalid resources: 'gpus' must be a whole number")]
    FractionalGpus { user: &'static str },
    #[error("{user} uses resources that are not allocated to the offers' role {role}")]
    ForeignRole { user: &'static str, role: Role },
    #[error("{user} mixes revocable and non-revocable {name}")]
    MixedRevocable { user: &'static str, name: String },
    #[error("Environment variable '{name}' {problem}")]
    Variable { name: String, problem: VariableError },
    #[error("Only one of 'host_path', 'image' and 'source' of a volume must be set")]
    AmbiguousVolume,
    #[error("DockerInfo 'docker' is not set for DOCKER typed ContainerInfo")]
    MissingDockerInfo,
    #[error("Parameter in DockerInfo must not be 'name'")]
    NameParameter,
    #[error("ContainerInfo has no known 'type'")]
    UnknownContainerType,
}

/// A check of a task breaks a rule. `what` is "CheckInfo" or "HealthCheck".
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error(transparent)]
    Environment(#[from] FieldError),
    #[error("'{name}' must be non-negative, not {value}")]
    NegativeSeconds { name: &'static str, value: f64 },
    #[error("CheckInfo lacks the member of its type")]
    MissingMember,
    #[error("CheckInfo must specify a known 'type'")]
    UnknownType,
    #[error("HealthCheck must specify a known 'type'")]
    UnknownHealthCheckType,
    #[error("HealthCheck lacks 'command', as its type says")]
    MissingCommand,
    #[error("HealthCheck lacks 'http', as its type says")]
    MissingHttp,
    #[error("HealthCheck lacks 'tcp', as its type says")]
    MissingTcp,
    #[error("HealthCheck: 'http.scheme' must be http or https")]
    UnknownScheme,
    #[error("{what}: the command lacks a 'value'")]
    CommandWithoutValue { what: &'static str },
    #[error("{what}: 'http.path' must start with a slash, not be {path:?}")]
    RelativePath { what: &'static str, path: String },
    #[error("{what}: {port} is not a port")]
    InvalidPort { what: &'static str, port: u32 },
}

/// An environment variable breaks a rule. The text is the end of a sentence about the variable.
#[derive(Debug, thiserror::Error)]
pub(super) enum VariableError {
    #[error("has an invalid name")]
    InvalidName,
    #[error("has an unknown type")]
    UnknownType,
    #[error("of type VALUE must not have a secret")]
    UnexpectedSecret,
    #[error("of type VALUE must have a value")]
    MissingValue,
    #[error("has a NUL in its value")]
    NulInValue,
    #[error("is a secret; only tasks can have these, not executors and health checks")]
    SecretOutsideTask,
    #[error("of type SECRET must have a secret, and no value")]
    NeedsOnlySecret,
    #[error("needs a secret that is a text without NUL; use a file for other data")]
    BinarySecret,
    #[error(transparent)]
    Secret(#[from] SecretWithoutValue),
}

/// A task only refers to a secret. The text is the end of a sentence about what uses the secret.
#[derive(Debug, thiserror::Error)]
#[error("lacks the value of the secret '{name}'; frameworks must send values, not references")]
pub(super) struct SecretWithoutValue {
    pub(super) name: String,
}
