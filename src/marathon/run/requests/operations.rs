//! Requests about transfers, migrations and rebalancing.

use mesita_api::marathon::{MarathonError, Response};
use mesita_api::transfers::OperationRequest;
use mesita_definitions::Command;
use mesita_registry::core::RECORDS_PROJECTS;

use super::answer::{Answer, ChangeReply, Proposal, RequestContext};

pub(super) fn answer(request: &OperationRequest, context: RequestContext<'_>) -> Answer {
    if context.registry.version() < RECORDS_PROJECTS {
        let problem = "not every master can move volumes and services yet; upgrade all masters first";
        return Answer::Now(Err(MarathonError::NotImplemented(problem.to_owned())));
    }
    match context.core.answer_operation(request, context.now) {
        Ok((document, Some(update))) => Answer::Propose(Box::new(Proposal::new(
            Command::Operations(Box::new(update)),
            ChangeReply::Document(document),
        ))),
        answered => Answer::Now(answered.map(|(document, _)| Response::ok(document))),
    }
}
