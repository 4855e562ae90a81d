//! The parsed form of a pod.

use std::ops::Range;

use mesita_api::marathon::{App, Pod};
use mesita_api::resources::Resources;
use mesita_api::service::AppVersion;
use serde::Deserialize;
use serde_json::{Value, json};

use super::as_app;
use crate::spec::amounts;
use crate::{AppSpec, CheckedPort, HealthCheckSpec, HealthProbe, StatusCheckSpec, StatusProbe};

/// What a pod has beyond an app.
#[derive(Clone, Debug)]
pub struct PodSpec {
    /// The definition as `/v2/pods` shows it.
    pub definition: Pod,
    /// Its containers, in the order of the definition.
    pub containers: Vec<ContainerSpec>,
}

/// A container of a pod.
#[derive(Clone, Debug)]
pub struct ContainerSpec {
    /// Its resources without ports.
    pub resources: Resources,
    /// The positions of its endpoints among the ports of the pod.
    pub ports: Range<usize>,
    /// Its health check, which its agent runs.
    pub health_check: Option<HealthCheckSpec>,
    /// Its check whose result is only shown.
    pub status_check: Option<StatusCheckSpec>,
}

/// Whether a definition is that of a pod. Apps have no list of containers.
#[must_use]
pub fn is_pod_document(document: &Value) -> bool {
    document.get("containers").is_some_and(Value::is_array)
}

impl AppSpec {
    /// Parses the definition of a pod. Its resources, ports and health checks are those of all containers, and its
    /// resources include those of the executor.
    ///
    /// # Errors
    /// The definition is not valid. [`check_pod`](super::check_pod) refuses such definitions before they are stored.
    pub fn of_pod(pod: Pod) -> Result<Self, serde_json::Error> {
        let mut spec = Self::new(as_app::settings(&pod)?);
        let executor = pod.executor_resources;
        spec.resources = amounts(executor.cpus, executor.mem, executor.disk, 0);
        let (mut containers, mut first_port) = (Vec::new(), 0);
        for container in &pod.containers {
            let part = Self::new(as_app::container(&pod, container)?);
            let ports = first_port..first_port + container.endpoints.len();
            first_port = ports.end;
            let mut health_check = part.health_checks.into_iter().next();
            if let Some(check) = &mut health_check {
                if let CheckedPort::Index(index) = &mut check.port {
                    *index += ports.start;
                }
                let exec = container.health_check.as_ref().and_then(|check| check.exec.as_ref());
                if let Some(program) = exec.filter(|exec| exec.command.shell.is_none()) {
                    check.probe = HealthProbe::AgentProgram(program.command.argv.clone());
                }
            }
            let mut status_check = part.status_check;
            if let Some(
                StatusProbe::Http(CheckedPort::Index(index), _) | StatusProbe::Tcp(CheckedPort::Index(index)),
            ) = status_check.as_mut().map(|check| &mut check.probe)
            {
                *index += ports.start;
            }
            spec.resources.add(&part.resources);
            spec.health_checks.extend(health_check.clone());
            containers.push(ContainerSpec { resources: part.resources, ports, health_check, status_check });
        }
        spec.pod = Some(Box::new(PodSpec { definition: pod, containers }));
        Ok(spec)
    }

    /// Reads a stored version of an app or a pod.
    ///
    /// # Errors
    /// The data is damaged, or a later version of mesita wrote it.
    pub fn of_version(version: &AppVersion) -> Result<Self, serde_json::Error> {
        if version.is_pod() {
            serde_json::from_slice(&version.definition).and_then(Self::of_pod)
        } else {
            Self::decode(&version.definition)
        }
    }

    /// Parses the definition of an app or a pod in canonical form, as files and `/v2` have it.
    ///
    /// # Errors
    /// The definition is not valid.
    pub fn of_document(document: &Value) -> Result<Self, serde_json::Error> {
        if is_pod_document(document) {
            Pod::deserialize(document).and_then(Self::of_pod)
        } else {
            App::deserialize(document).map(Self::new)
        }
    }

    /// The definition as `/v2/apps` or `/v2/pods` takes it.
    #[must_use]
    pub fn document(&self) -> Value {
        self.pod.as_ref().map_or_else(|| json!(self.definition), |pod| json!(pod.definition))
    }

    /// The images of its containers.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let of_app = self.definition.container.iter().filter_map(|container| container.docker.as_ref());
        let containers = self.pod.iter().flat_map(|pod| &pod.definition.containers);
        let of_pod = containers.filter_map(|container| container.image.as_ref());
        of_app.map(|docker| docker.image.as_str()).chain(of_pod.map(|image| image.id.as_str()))
    }

    /// The names of its containers. An app has none.
    pub fn containers(&self) -> impl Iterator<Item = &str> {
        let pod = self.pod.iter();
        pod.flat_map(|pod| &pod.definition.containers).map(|container| container.name.as_str())
    }
}
