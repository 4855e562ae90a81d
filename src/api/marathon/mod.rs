//! The types of Marathon's `/v2` API: app definitions, requests, responses, errors and events.

mod app;
mod checks;
mod environment;
mod event;
mod explanation;
mod isolation;
mod messages;
mod number;
mod persistent;
mod pod;
mod pod_health;
mod pod_request;
mod secret_requests;
mod selector;
mod service_status;
mod unreachable;

pub use app::{
    App, Container, Docker, FetchUri, HealthCheck, HealthCommand, Network, Parameter, PortDefinition,
    PortMapping, UpgradeStrategy, Volume,
};
pub use checks::{Check, ExecCheck, ExecCommand, HttpCheck, ReadinessCheck, TcpCheck};
pub use environment::{EnvValue, SecretSource};
pub use event::{EncodedEvent, Event, TaskAddress};
pub use explanation::{EndedInstance, Explanation, TaskOnAgent};
pub use isolation::{
    ExecutorResources, ExternalVolume, IpcInfo, LinuxInfo, PullConfig, ResourceLimit, ResourceLimits, Seccomp,
};
pub use messages::{Detail, Done, Embed, GroupEmbed, MarathonError, Mode, Request, Response, TaskStatus};
pub use persistent::{PersistentVolumeInfo, Residency};
pub use pod::{
    Endpoint, Pod, PodBackoff, PodConstraint, PodContainer, PodExec, PodImage, PodLifecycle, PodPlacement,
    PodResources, PodScaling, PodScheduling, PodVolume, VolumeMount,
};
pub use pod_health::{PodCheck, PodHealthCheck, PodHttpCheck, PodTcpCheck};
pub use pod_request::PodRequest;
pub use secret_requests::SecretRequest;
pub use selector::Selector;
pub use service_status::ServiceFacts;
pub use unreachable::UnreachableStrategy;
