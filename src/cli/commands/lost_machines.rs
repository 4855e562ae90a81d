//! The events of `mesita events` about machines.

use mesita_api::interfaces::cluster::{ClusterStatus, LostMachine, PATH};
use mesita_base::time::Timestamp;
use mesita_client::ClientError;
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use serde_json::json;

use crate::output::plain;

/// The machines that a cluster has lost. Marathon itself does not tell them.
pub(super) async fn read_all(target: &Target) -> Result<Vec<LostMachine>, ClientError> {
    let reply = target.client()?.get(&format!("{PATH}?limit=0")).await?;
    if reply.status() == 404 {
        return Ok(Vec::new());
    }
    Ok(read::<ClusterStatus>(&checked(reply)?)?.lost_machines)
}

/// A line for each machine that is lost in only one of two states.
pub(super) fn changes(
    before: &[LostMachine],
    after: &[LostMachine],
    now: Timestamp,
    is_json: bool,
) -> Vec<String> {
    let only_in = |one: &'_ [LostMachine], other: &[LostMachine], event: &str, text: &str| {
        let machines = one.iter().filter(|lost| other.iter().all(|other| other.agent_id != lost.agent_id));
        let line = |LostMachine { name, agent_id, .. }: &LostMachine| {
            if !is_json {
                return plain(&format!("{now} machine {name} {text}"));
            }
            let time = now.rfc3339_millis();
            json!({ "schema": 1, "event": event, "time": time, "services": [], "node": name, "agent_id": agent_id }).to_string()
        };
        machines.map(line).collect::<Vec<_>>()
    };
    let lost = only_in(after, before, "machine_lost", "is lost");
    [lost, only_in(before, after, "machine_loss_ended", "is back, or was removed")].concat()
}
