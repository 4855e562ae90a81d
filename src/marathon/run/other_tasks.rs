//! Asks the master how much the tasks of other frameworks use on each agent. Offers cannot show that a machine is full.

use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::interfaces::OperatorApi;
use mesita_api::marathon::Request;
use mesita_api::projects::{ProjectChange, ProjectRequest};
use mesita_api::resources::Resources;
use mesita_api::tasks::is_terminal;
use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_api::v1::master;
use mesita_controllers::OtherTasks;
use mesita_registry::core::State;

use crate::core::has_other_frameworks;

/// How long the master may take to list all tasks.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a request may stop a service that can then start on only one node.
pub(super) fn are_needed_for(request: &Request) -> bool {
    match request {
        Request::Operations(request) => may_place_volume(request),
        // A removed service may hand its data to a larger one.
        Request::Projects(ProjectRequest::Change { change, .. }) => {
            matches!(&**change, ProjectChange::Apply(apply) if apply.remove_all_but.is_some())
        }
        _ => false,
    }
}

fn may_place_volume(request: &OperationRequest) -> bool {
    match request {
        OperationRequest::Begin { request, .. } => {
            !matches!(**request, TransferRequest::Backup { .. } | TransferRequest::Verify { .. })
        }
        // The list of backups includes the plan of `volume restore --lost`.
        OperationRequest::Backups | OperationRequest::Migrate(_) | OperationRequest::Rebalance(_) => true,
        _ => false,
    }
}

pub(super) async fn look_up(operator: &dyn OperatorApi, state: &State) -> Result<OtherTasks, ApiError> {
    let own = state.service().framework_id();
    let mut usage = OtherTasks::new();
    if !has_other_frameworks(state) {
        return Ok(usage);
    }
    let mut call = master::Call::default();
    call.set_type(master::call::Type::GetTasks);
    let Ok(response) = tokio::time::timeout(LOOKUP_TIMEOUT, operator.call(call, None)).await else {
        return Err(ApiError::Unavailable("the master did not list its tasks in time".to_owned()));
    };
    let tasks = response?.and_then(|response| response.get_tasks).unwrap_or_default().tasks;
    for task in tasks
        .iter()
        .filter(|task| Some(task.framework_id.value.as_str()) != own && !is_terminal(task.state()))
    {
        // The master has validated these.
        let resources = Resources::from_wire(&task.resources).unwrap_or_default();
        let used = usage.entry(task.agent_id.value.clone()).or_default();
        used.milli_cpus += resources.milli("cpus");
        used.milli_mem += resources.milli("mem");
    }
    Ok(usage)
}
