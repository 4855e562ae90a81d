//! Checks that a link of a project can have faults, which need containers.

use mesita_api::ApiError;
use mesita_api::faults::{Fault, LinkEffect, LinkFault, LinkPeer};
use mesita_api::interfaces::MarathonApi;
use mesita_api::marathon::{Embed, Request};
use mesita_api::projects::{ProjectRequest, ProjectStatus};
use mesita_api::replicas::{REPLICA, Replica};
use mesita_base::nearest::similar;
use serde_json::Value;

#[cfg(feature = "docker")]
pub use crate::links::LinkFaults;

/// A build without Docker has no value of this type.
#[cfg(not(feature = "docker"))]
pub enum LinkFaults {}

#[cfg(not(feature = "docker"))]
#[expect(clippy::unused_async, reason = "the signatures are those of a build with Docker")]
impl LinkFaults {
    pub(super) async fn add(&self, _id: u64, _fault: Fault) -> Result<(), ApiError> {
        match *self {}
    }

    pub(super) async fn remove(&self, _id: u64) -> Result<(), ApiError> {
        match *self {}
    }

    pub(super) fn hits(&self, _id: u64) -> Vec<mesita_api::faults::LinkPackets> {
        match *self {}
    }

    pub(super) async fn stop(&self) {
        match *self {}
    }
}

/// The projects of the cluster.
pub(super) async fn projects(services: &dyn MarathonApi) -> Result<Vec<ProjectStatus>, ApiError> {
    let listed = ask(services, Request::Projects(ProjectRequest::List)).await?["projects"].take();
    serde_json::from_value(listed).map_err(|error| ApiError::Internal(error.to_string()))
}

/// Checks a fault of a project. Returns the number of that project's last release.
pub(super) async fn check(services: &dyn MarathonApi, fault: &Fault) -> Result<u64, ApiError> {
    if let Fault::Link(link) = fault {
        link.effect.check()?;
    }
    let (projects, name) = (projects(services).await?, fault.project().unwrap_or_default());
    let Some(project) = projects.iter().find(|project| project.name == name) else {
        let known = projects.iter().map(|project| project.name.as_str());
        return Err(absent("the cluster has no project", name, known.collect()));
    };
    if let Fault::Link(link) = fault {
        check_ends(services, project, link).await?;
    }
    Ok(project.releases.last().map_or(0, |release| release.number))
}

/// Checks that the services at the ends of a link run in containers, and reach each other directly.
async fn check_ends(
    services: &dyn MarathonApi,
    project: &ProjectStatus,
    link: &LinkFault,
) -> Result<(), ApiError> {
    let lasting = || project.services.iter().filter(|(_, service)| !service.is_one_off);
    let names = || lasting().map(|(name, _)| name.as_str());
    let mut named = Vec::new();
    for end in link.ends()? {
        match end.peer {
            LinkPeer::Service(name, number) => named.push((name, number)),
            LinkPeer::All if link.effect != LinkEffect::Count => {
                named.extend(names().map(|name| (name, None)))
            }
            _ => {}
        }
    }
    let mut replicas = Vec::new();
    for &(name, number) in &named {
        let Some((_, service)) = lasting().find(|(own, _)| *own == name) else {
            return Err(absent(
                &format!("the project {} has no service", project.name),
                name,
                names().collect(),
            ));
        };
        if let Some(number) = number.filter(|number| !(1..=service.scale).contains(number)) {
            let count = service.scale;
            return Err(ApiError::NotFound(format!(
                "{name} has no replica {number}: it has {count}, numbered from 1"
            )));
        }
        let app =
            ask(services, Request::GetApp { id: service.app_id.clone(), embed: Embed::default() }).await?;
        if app["app"]["container"]["docker"].is_null() {
            return Err(ApiError::Invalid(format!(
                "faults of links need containers, but {name} runs as a process"
            )));
        }
        replicas.extend(app["app"]["labels"][REPLICA].as_str().and_then(Replica::parse));
    }
    match replicas.iter().find(|replica| replica.has_primary && replicas.len() < named.len()) {
        Some(Replica { service, .. }) => Err(ApiError::Invalid(format!(
            "clients reach {service} through mesita's proxy, so this fault would miss them; pause or kill the replica, or break its links to other replicas"
        ))),
        None => Ok(()),
    }
}

async fn ask(services: &dyn MarathonApi, request: Request) -> Result<Value, ApiError> {
    let answer = services.call(request, None).await;
    answer.map(|response| response.body).map_err(|error| ApiError::Unavailable(error.to_string()))
}

/// The error for a name that is not among the known ones.
pub(super) fn absent(problem: &str, typed: &str, known: Vec<&str>) -> ApiError {
    ApiError::NotFound(match similar(typed, known.iter().copied()) {
        Some(name) => format!("{problem} {typed:?}; did you mean {name}?"),
        None if known.is_empty() => format!("{problem} {typed:?}"),
        None => format!("{problem} {typed:?}; it has {}", known.join(", ")),
    })
}
