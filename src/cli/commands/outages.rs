//! Lost machines and broken links, for `mesita events` and `mesita explain`.

use mesita_api::interfaces::cluster::{BrokenLink, LostMachine, PATH};
use mesita_base::time::Timestamp;
use mesita_client::Result;
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::output::plain;

/// That part of the status of a cluster.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Outages {
    lost_machines: Vec<LostMachine>,
    pub(super) broken_links: Vec<BrokenLink>,
}

impl Outages {
    /// Asks a cluster. Marathon itself tells none.
    pub(super) async fn read(target: &Target) -> Result<Self> {
        let reply = target.client()?.get(&format!("{PATH}?limit=0")).await?;
        if reply.status() == 404 {
            return Ok(Self::default());
        }
        read(&checked(reply)?)
    }

    /// A line for each outage that has begun or ended between this state and a later one.
    pub(super) fn changes(&self, after: &Self, now: Timestamp, is_json: bool) -> Vec<String> {
        let mut lines = Vec::new();
        let mut add = |text: String, event: &str, details: &[(&str, &String)]| {
            let mut json =
                json!({ "schema": 1, "event": event, "time": now.rfc3339_millis(), "services": [] });
            details.iter().for_each(|(key, value)| json[key] = Value::from(value.as_str()));
            lines.push(if is_json { json.to_string() } else { plain(&format!("{now} {text}")) });
        };
        for (one, other, of_machine, of_link) in [
            (after, self, ("machine_lost", "is lost"), ("link_broken", "is broken")),
            (
                self,
                after,
                ("machine_loss_ended", "is back, or was removed"),
                ("link_break_ended", "no longer counts as broken"),
            ),
        ] {
            for LostMachine { name, agent_id, .. } in &one.lost_machines {
                if other.lost_machines.iter().all(|other| other.agent_id != *agent_id) {
                    add(
                        format!("machine {name} {}", of_machine.1),
                        of_machine.0,
                        &[("node", name), ("agent_id", agent_id)],
                    );
                }
            }
            for BrokenLink { from, to, address } in
                one.broken_links.iter().filter(|link| !other.broken_links.contains(link))
            {
                let text = format!("the link from {from} to {to} at {address} {}", of_link.1);
                add(text, of_link.0, &[("from", from), ("to", to), ("address", address)]);
            }
        }
        lines
    }
}
