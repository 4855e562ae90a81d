//! Requests to `/mesita/v1/projects`.

use mesita_api::marathon::{Done, MarathonError, Response};
use mesita_api::projects::{ProjectChange, ProjectRequest};
use mesita_definitions::Command;
use mesita_registry::core::RECORDS_PROJECTS;
use serde_json::json;

use super::answer::{Answer, Proposal, RequestContext};
use super::change::{Draft, bad_shape};
use crate::core::{Input, PlannedRelease};

pub(super) fn answer(request: ProjectRequest, context: RequestContext<'_>) -> Result<Answer, MarathonError> {
    let (view, now) = (context.core.view(), context.now.mono);
    if context.registry.version() < RECORDS_PROJECTS {
        let problem = "not every master knows projects yet; upgrade all masters first";
        return Err(MarathonError::NotImplemented(problem.to_owned()));
    }
    let document = match request {
        ProjectRequest::List => {
            let projects = view.project_names().into_iter().filter_map(|name| view.project_status(name, now));
            json!({ "projects": projects.collect::<Vec<_>>() })
        }
        ProjectRequest::Status { name } => {
            let absent = || MarathonError::NotFound(format!("the cluster has no project {name}"));
            json!(view.project_status(&name, now).ok_or_else(absent)?)
        }
        ProjectRequest::Verdict { name, number } => {
            let release = context.state.projects().release(&name, number).ok_or_else(|| {
                MarathonError::NotFound(format!("the cluster does not know the release {number} of {name}"))
            })?;
            json!(mesita_definitions::shown_release(release))
        }
        ProjectRequest::Renew { name, one_off } => {
            let absent = || MarathonError::NotFound(format!("{name} has no one-off task {one_off}"));
            let app_id = view.one_off_app(&name, &one_off).ok_or_else(absent)?.to_owned();
            return Ok(Answer::Input(Input::RenewLease { app_id }, Response::empty(Done::Nothing)));
        }
        ProjectRequest::Change { name, change, is_dry_run, author } => {
            let PlannedRelease { plan, receipt } = plan(&name, *change, &author, context)?;
            if !is_dry_run {
                let (deployment_id, version) = (plan.deployment_id.clone(), plan.version);
                let proposal = Proposal::new(Command::Put(Box::new(plan)), Response::ok(json!(receipt)));
                return Ok(Proposal { deployment_id, version, ..proposal }.into());
            }
            json!(receipt)
        }
    };
    Ok(Answer::Now(Response::ok(document)))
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
