//! Requests to `/mesita/v1/projects`.

use mesita_api::marathon::{Done, MarathonError, Response};
use mesita_api::projects::{ProjectChange, ProjectRequest};
use mesita_definitions::Command;
use mesita_registry::core::RECORDS_PROJECTS;
use serde_json::json;

use super::answer::{Answer, ChangeReply, Proposal, RequestContext};
use super::change::{Draft, bad_shape};
use crate::core::{Input, PlannedRelease};

pub(super) fn answer(request: ProjectRequest, context: RequestContext<'_>) -> Answer {
    let (core, now) = (context.core, context.now.mono);
    if context.registry.version() < RECORDS_PROJECTS {
        let problem = "not every master knows projects yet; upgrade all masters first";
        return Answer::Now(Err(MarathonError::NotImplemented(problem.to_owned())));
    }
    match request {
        ProjectRequest::List => {
            let projects = core
                .view()
                .project_names()
                .into_iter()
                .filter_map(|name| core.view().project_status(name, now));
            Answer::Now(Ok(Response::ok(json!({ "projects": projects.collect::<Vec<_>>() }))))
        }
        ProjectRequest::Status { name } => {
            let absent = || MarathonError::NotFound(format!("the cluster has no project {name}"));
            Answer::Now(
                core.view()
                    .project_status(&name, now)
                    .map(|status| Response::ok(json!(status)))
                    .ok_or_else(absent),
            )
        }
        ProjectRequest::Verdict { name, number } => {
            let release =
                context.state.projects().release(&name, number).map(mesita_definitions::shown_release);
            let absent = || {
                MarathonError::NotFound(format!("the cluster does not know the release {number} of {name}"))
            };
            Answer::Now(release.map(|release| Response::ok(json!(release))).ok_or_else(absent))
        }
        ProjectRequest::Renew { name, one_off } => match core.view().one_off_app(&name, &one_off) {
            Some(id) => {
                Answer::Input(Input::RenewLease { app_id: id.to_owned() }, Ok(Response::empty(Done::Nothing)))
            }
            None => {
                Answer::Now(Err(MarathonError::NotFound(format!("{name} has no one-off task {one_off}"))))
            }
        },
        ProjectRequest::Change { name, change, is_dry_run, author } => {
            match plan(&name, *change, &author, context) {
                Ok(PlannedRelease { receipt, .. }) if is_dry_run => {
                    Answer::Now(Ok(Response::ok(json!(receipt))))
                }
                Ok(PlannedRelease { plan, receipt }) => Answer::Propose(Box::new(Proposal {
                    deployment_id: plan.deployment_id.clone(),
                    version: plan.version,
                    command: Command::Put(Box::new(plan)),
                    kill: Vec::new(),
                    reply: ChangeReply::Document(json!(receipt)),
                })),
                Err(refusal) => Answer::Now(Err(refusal)),
            }
        }
    }
}

fn plan(
    name: &str,
    mut change: ProjectChange,
    author: &str,
    context: RequestContext<'_>,
) -> Result<PlannedRelease, MarathonError> {
    if let ProjectChange::Apply(apply) = &mut change {
        let draft = Draft::new(context);
        for (index, service) in apply.services.iter_mut().enumerate() {
            let malformed = || bad_shape(&format!("/services({index})/app"), "an app must be an object");
            service.app = json!(draft.read(service.app.as_object().ok_or_else(malformed)?)?);
            if service.app["labels"].get(mesita_api::replicas::TEMPLATES).is_some()
                && !context.core.view().has_copy_records()
            {
                return Err(MarathonError::NotImplemented(
                    "not every master knows x-mesita.templates yet; upgrade all nodes first".to_owned(),
                ));
            }
        }
    }
    let deployment_id = mesita_base::rng::Rng::new(rand::random()).uuid().to_string();
    context.core.view().plan_release(context.state, name, &change, author, deployment_id, context.now.wall)
}
