//! Passes the core's drains to the master.

use std::sync::Arc;

use mesita_api::v1::{self, master};

use super::ServiceLoop;

impl ServiceLoop {
    /// Calls DRAIN_AGENT. The core repeats its request until the registry has recorded the drain.
    pub(super) fn drain_agent(&self, agent_id: String) {
        let operator = Arc::clone(&self.master.operator);
        let drain = master::call::DrainAgent {
            agent_id: v1::AgentId { value: agent_id.clone() },
            ..Default::default()
        };
        let kind = Some(master::call::Type::DrainAgent.into());
        let call = master::Call { r#type: kind, drain_agent: Some(drain), ..Default::default() };
        tokio::spawn(async move {
            if let Err(error) = operator.call(call, None).await {
                tracing::warn!(agent = %agent_id, %error, "the services have left an agent, but its drain cannot go on");
            }
        });
    }
}
