//! Asks the master how much the tasks of other frameworks use on each agent. Offers cannot show that a machine is full.

use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::interfaces::OperatorApi;
use mesita_api::resources::Resources;
use mesita_api::tasks::is_terminal;
use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_api::v1::master;
use mesita_controllers::OtherTasks;
use mesita_registry::core::State;

/// The pause between two lookups during a move.
pub(super) const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a request may place a volume on another node.
pub(super) fn are_needed_for(request: &OperationRequest) -> bool {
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
    if state.frameworks().all(|(id, _)| Some(id.as_str()) == own) {
        return Ok(usage);
    }
    let mut call = master::Call::default();
    call.set_type(master::call::Type::GetTasks);
    let tasks =
        operator.call(call, None).await?.and_then(|response| response.get_tasks).unwrap_or_default().tasks;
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
