//! Checks that a link of a project can have faults, which need containers.

use mesita_api::ApiError;
use mesita_api::faults::LinkFault;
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
    pub(super) async fn add(&self, _id: u64, _fault: LinkFault) -> Result<(), ApiError> {
        match *self {}
    }

    pub(super) async fn remove(&self, _id: u64) -> Result<(), ApiError> {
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

/// Checks that both ends of a link are services in containers. Returns the number of their project's last release.
pub(super) async fn check(services: &dyn MarathonApi, link: &LinkFault) -> Result<u64, ApiError> {
    link.effect.check()?;
    let projects = projects(services).await?;
    let Some(project) = projects.iter().find(|project| project.name == link.project) else {
        let known = projects.iter().map(|project| project.name.as_str());
        return Err(absent("the cluster has no project", &link.project, known.collect()));
    };
    let lasting = || project.services.iter().filter(|(_, service)| !service.is_one_off);
    let mut replicas = Vec::new();
    for name in [&link.from, &link.to] {
        let Some((_, service)) = lasting().find(|(own, _)| *own == name) else {
            let known = lasting().map(|(name, _)| name.as_str());
            return Err(absent(
                &format!("the project {} has no service", project.name),
                name,
                known.collect(),
            ));
        };
        let app =
            ask(services, Request::GetApp { id: service.app_id.clone(), embed: Embed::default() }).await?;
        if app["app"]["container"]["docker"].is_null() {
            return Err(ApiError::Invalid(format!(
                "faults of links need containers, but {name} runs as a process"
            )));
        }
        replicas.extend(app["app"]["labels"][REPLICA].as_str().and_then(Replica::parse));
    }
    if let [Replica { service, has_primary: true, .. }] = &replicas[..] {
        return Err(ApiError::Invalid(format!(
            "clients reach {service} through mesita's proxy, so this fault would miss them; pause or kill the replica, or break its links to other replicas"
        )));
    }
    Ok(project.releases.last().map_or(0, |release| release.number))
}

async fn ask(services: &dyn MarathonApi, request: Request) -> Result<Value, ApiError> {
    let answer = services.call(request, None).await;
    answer.map(|response| response.body).map_err(|error| ApiError::Unavailable(error.to_string()))
}

fn absent(problem: &str, typed: &str, known: Vec<&str>) -> ApiError {
    ApiError::NotFound(match similar(typed, known.iter().copied()) {
        Some(name) => format!("{problem} {typed:?}; did you mean {name}?"),
        None if known.is_empty() => format!("{problem} {typed:?}"),
        None => format!("{problem} {typed:?}; it has {}", known.join(", ")),
    })
}
