//! mesita's own API for faults that a test injects, below `/mesita/v1/faults`.
//!
//! Only the temporary clusters of `dev`, `up`, `with` and `Cluster` have it. Faults are not replicated or stored: they end
//! with the process.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ApiError;

/// The path of the API.
pub const PATH: &str = "/mesita/v1/faults";

/// The longest delay, in milliseconds. TCP gives up on a connection whose packets take much longer.
pub const MAX_DELAY_MS: u64 = 60_000;
/// The lowest bandwidth, in bytes per second. A full packet then takes 1.5 s.
pub const MIN_BYTES_PER_SECOND: u64 = 1_000;

/// An agent with the number that [`Fault::LostAgent`] needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NumberedAgent {
    /// Its number, from 0.
    pub number: usize,
    /// Its id in Mesos, which `/v2` shows as the `slaveId` of tasks. `None` until the agent has registered.
    pub id: Option<String>,
    /// Whether the agent runs. One that is lost does not.
    pub is_running: bool,
}

/// Something that a test breaks on purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Fault {
    /// The network between two services.
    Link(LinkFault),
    /// The agent with this number, from 0, ends with all its containers, as if its machine had lost power.
    LostAgent(usize),
}

/// A fault of the network between two services of a project. It applies to all their containers, also to later ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LinkFault {
    /// The project.
    pub project: String,
    /// One service.
    pub from: String,
    /// The other service. It may be the same, for the network among its replicas.
    pub to: String,
    /// Whether only the packets that `from` sends to `to` are affected. Otherwise those of both directions are.
    #[serde(default)]
    pub one_way: bool,
    /// What happens to the packets.
    pub effect: LinkEffect,
}

/// What a [`LinkFault`] does, to open connections and to new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum LinkEffect {
    /// No packet arrives, as with a pulled cable.
    Cut,
    /// New connections are accepted, but no data arrives.
    Hang,
    /// Open connections end with "connection reset by peer", and so does each new one.
    Reset,
    /// Each round trip takes longer. Packets keep their order.
    Delay {
        /// The additional time of a round trip, in milliseconds.
        ms: u64,
        /// The most that a round trip differs from that, up or down, in milliseconds.
        #[serde(default)]
        jitter_ms: u64,
    },
    /// All connections share this bandwidth, in each direction.
    Limit {
        /// The bandwidth, with the headers of the packets.
        bytes_per_second: u64,
    },
}

/// A fault that is in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveFault {
    /// Its number in the cluster, from 1.
    pub id: u64,
    /// What is broken.
    pub fault: Fault,
    /// When it was injected (RFC 3339).
    pub since: String,
    /// The same as `fault`, in words.
    pub description: String,
}

/// The faults that [`crate::interfaces::FaultApi::heal`] ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultSelection {
    /// The one with this id. It is an error if there is none.
    One(u64),
    /// Those between the services of this project.
    Project(String),
    /// All of the cluster.
    All,
}

impl FaultSelection {
    /// Whether a fault is one of them.
    #[must_use]
    pub fn includes(&self, active: &ActiveFault) -> bool {
        match (self, &active.fault) {
            (Self::One(id), _) => *id == active.id,
            (Self::Project(name), Fault::Link(link)) => link.project == *name,
            (Self::Project(_), Fault::LostAgent(_)) => false,
            (Self::All, _) => true,
        }
    }
}

impl LinkEffect {
    /// Checks the numbers against their limits.
    ///
    /// # Errors
    /// [`ApiError::Invalid`] names the limit.
    pub fn check(self) -> Result<(), ApiError> {
        let problem = match self {
            Self::Delay { ms, .. } if !(1..=MAX_DELAY_MS).contains(&ms) => {
                format!("a delay must be from 1 ms to {} s, not {ms} ms", MAX_DELAY_MS / 1_000)
            }
            Self::Delay { ms, jitter_ms } if jitter_ms > ms => {
                format!("the jitter ({jitter_ms} ms) must not be larger than the delay ({ms} ms)")
            }
            Self::Limit { bytes_per_second } if bytes_per_second < MIN_BYTES_PER_SECOND => format!(
                "a limit must be at least {MIN_BYTES_PER_SECOND} bytes per second, not {bytes_per_second}; cut the link instead"
            ),
            _ => return Ok(()),
        };
        Err(ApiError::Invalid(problem))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LinkFault { from, to, one_way, effect, .. } = match self {
            Self::Link(link) => link,
            Self::LostAgent(number) => return write!(formatter, "agent {number} is lost"),
        };
        match one_way {
            true => write!(formatter, "the link from {from} to {to} ")?,
            false => write!(formatter, "the link between {from} and {to} ")?,
        }
        match effect {
            LinkEffect::Cut => write!(formatter, "is cut"),
            LinkEffect::Hang => write!(formatter, "hangs"),
            LinkEffect::Reset => write!(formatter, "resets connections"),
            LinkEffect::Delay { ms, jitter_ms: 0 } => write!(formatter, "is delayed by {ms} ms"),
            LinkEffect::Delay { ms, jitter_ms } => write!(formatter, "is delayed by {ms} ± {jitter_ms} ms"),
            LinkEffect::Limit { bytes_per_second } => {
                write!(formatter, "is limited to {bytes_per_second} bytes per second")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_fault_is_read_from_json_and_described() {
        let described = |fault| serde_json::from_value::<Fault>(fault).expect("a fault").to_string();
        let link = json!({ "project": "shop", "from": "web", "to": "db", "effect": "cut" });
        assert_eq!(described(json!({ "link": link })), "the link between web and db is cut");
        let effect = json!({ "delay": { "ms": 200, "jitterMs": 50 } });
        let link = json!({ "project": "shop", "from": "web", "to": "db", "oneWay": true, "effect": effect });
        assert_eq!(described(json!({ "link": link })), "the link from web to db is delayed by 200 ± 50 ms");
        assert_eq!(described(json!({ "lostAgent": 1 })), "agent 1 is lost");
    }

    #[test]
    fn numbers_beyond_their_limits_are_refused() {
        let delay = |ms, jitter_ms| LinkEffect::Delay { ms, jitter_ms }.check().is_ok();
        assert_eq!(
            [delay(0, 0), delay(1, 1), delay(1, 2), delay(MAX_DELAY_MS + 1, 0)],
            [false, true, false, false]
        );
        let limit = |bytes_per_second| LinkEffect::Limit { bytes_per_second }.check().is_ok();
        assert_eq!([limit(999), limit(1_000)], [false, true]);
    }
}
