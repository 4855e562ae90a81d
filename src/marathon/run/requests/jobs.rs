//! Requests to `/mesita/v1/jobs`.

use mesita_api::jobs::JobRequest;
use mesita_api::marathon::{MarathonError, Response};
use mesita_definitions::Command;
use mesita_registry::core::RECORDS_PROJECTS;
use serde_json::json;

use super::answer::{Answer, ChangeReply, Proposal, RequestContext};

pub(super) fn answer(request: JobRequest, context: RequestContext<'_>) -> Answer {
    let (core, now) = (context.core, context.now);
    if context.registry.version() < RECORDS_PROJECTS {
        let problem = "not every master knows jobs yet; upgrade all masters first";
        return Answer::Now(Err(MarathonError::NotImplemented(problem.to_owned())));
    }
    match request {
        JobRequest::List => {
            Answer::Now(Ok(Response::ok(json!({ "jobs": core.jobs.job_summaries(core, now) }))))
        }
        JobRequest::Status { id } => {
            Answer::Now(core.jobs.job_status(core, &id, now).map(|job| Response::ok(json!(job))))
        }
        JobRequest::Run { id, author } => {
            let planned =
                core.jobs.plan_run(core, context.state, &id, &author, now.wall).map(|(update, run)| {
                    Proposal::new(Command::Job(Box::new(update)), ChangeReply::Document(json!(run)))
                });
            planned.map(Box::new).into()
        }
    }
}
