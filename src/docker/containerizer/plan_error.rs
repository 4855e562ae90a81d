//! Why the definition of a task cannot become a request to the engine.

/// What is wrong with the container of a task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PlanError {
    /// `mesita_api::docker::check_image` has refused the name, with this text.
    #[error("{0}")]
    InvalidImage(String),
    /// `mesita_api::docker::Parameter::parse` has refused a parameter, with this text.
    #[error("{0}")]
    InvalidParameter(String),
    #[error("the task has no container")]
    NoContainer,
    #[error("the container has no 'docker' part; give it an image")]
    NoDockerInfo,
    #[error("a hostname cannot be set with the host network")]
    HostnameOnHostNetwork,
    #[error("the network has an unknown type")]
    UnknownNetworkType,
    #[error("{name:?} is not a valid name of a network")]
    InvalidNetworkName { name: String },
    #[error("a user network needs exactly one network_infos with a name")]
    UnnamedUserNetwork,
    #[error("the volumes of a task must share one driver")]
    SeveralVolumeDrivers,
    #[error("a shell command needs a value; set 'shell' to false to run what the image runs by itself")]
    EmptyShellCommand,
    #[error("port mappings and published ports need the network BRIDGE or USER")]
    PortsWithoutNetwork,
    #[error("the host port {host} is not among the task's resources")]
    PortNotInResources { host: u32 },
    #[error(
        "the agent offers the host port {host} to all frameworks, so a task needs it among its resources; use a port mapping instead of the parameter publish"
    )]
    PortOfferedToOthers { host: u64 },
    #[error("the protocol {protocol:?} of a port mapping is none of tcp, udp, sctp")]
    UnknownProtocol { protocol: String },
    #[error("{port} is not a valid container port")]
    InvalidContainerPort { port: u32 },
}
