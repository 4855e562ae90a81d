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
    /// A volume has no space left. It must be a `tmpfs` with a size, so that no disk fills up.
    FullVolume {
        /// The project.
        project: String,
        /// The name of the volume in the compose file.
        volume: String,
    },
}

/// One end of a [`LinkFault`]. As text it is `web`, `web#2`, `@all`, `@test` or `@example.com`, each with an optional `:PORT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkEnd<'a> {
    /// Who sends and receives there.
    pub peer: LinkPeer<'a>,
    /// The only TCP or UDP port of this end that is affected.
    pub port: Option<u16>,
}

/// The containers or the host at a [`LinkEnd`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPeer<'a> {
    /// A service, or its replica with this number.
    Service(&'a str, Option<u32>),
    /// All other containers of the project.
    All,
    /// The programs of the engine's machine, which use published ports.
    Test,
    /// A host outside the project, by its name or address.
    Host(&'a str),
}

/// A fault of the network between two [ends](LinkEnd). It applies to all their containers, also to later ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LinkFault {
    /// The project.
    pub project: String,
    /// One end, such as a service.
    pub from: String,
    /// The other end. It may be the same service, for the network among its replicas.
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
    /// Packets are lost at random.
    Loss {
        /// The share of the packets in each direction, from 1 to 100.
        percent: u8,
    },
    /// All packets arrive, and those with data are counted.
    Count,
}

/// The packets that a fault has hit in the connections from a client to a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPackets {
    /// The service or host that has opened the connections, judged by the ports.
    pub client: String,
    /// The other one.
    pub server: String,
    /// The packets of both directions.
    pub packets: u64,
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
    /// The packets that it has held, dropped, reset, slowed or counted.
    #[serde(default)]
    pub packets: u64,
    /// The same for each pair of services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkPackets>,
}

/// The faults that [`crate::interfaces::FaultApi::heal`] ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultSelection {
    /// The one with this id. It is an error if there is none.
    One(u64),
    /// Those of the links and volumes of this project.
    Project(String),
    /// All of the cluster.
    All,
}

impl FaultSelection {
    /// Whether a fault is one of them.
    #[must_use]
    pub fn includes(&self, active: &ActiveFault) -> bool {
        match self {
            Self::One(id) => *id == active.id,
            Self::Project(name) => active.fault.project() == Some(name),
            Self::All => true,
        }
    }
}

impl Fault {
    /// The project with which the fault ends. A lost agent has none.
    #[must_use]
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Link(LinkFault { project, .. }) | Self::FullVolume { project, .. } => Some(project),
            Self::LostAgent(_) => None,
        }
    }
}

impl<'a> LinkEnd<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (name, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((name, port)) => (name, Some(port.parse().ok().filter(|port| *port > 0)?)),
            None => (text, None),
        };
        let peer = match (name.strip_prefix('@'), name.split_once('#')) {
            _ if name.contains(':') && !name.starts_with("@[") => return None,
            (Some("all"), _) => LinkPeer::All,
            (Some("test"), _) => LinkPeer::Test,
            (Some(host), _) => LinkPeer::Host(host.trim_matches(['[', ']'])),
            (None, Some((name, number))) => LinkPeer::Service(name, Some(number.parse().ok()?)),
            (None, None) => LinkPeer::Service(name, None),
        };
        Some(Self { peer, port })
    }

    /// Whether the end has no container of the project.
    #[must_use]
    pub fn is_outside(self) -> bool {
        matches!(self.peer, LinkPeer::Test | LinkPeer::Host(_))
    }
}

impl LinkFault {
    /// Reads `from` and `to`.
    ///
    /// # Errors
    /// [`ApiError::Invalid`] if an end is malformed, or if neither has containers.
    pub fn ends(&self) -> Result<[LinkEnd<'_>; 2], ApiError> {
        const FORMS: &str =
            "write SERVICE, SERVICE#REPLICA, @all, @test, @HOST or @[IPV6], with an optional :PORT";
        let malformed = |text| ApiError::Invalid(format!("{text:?} is not an end of a link; {FORMS}"));
        let [from, to] =
            [&self.from, &self.to].map(|text| LinkEnd::parse(text).ok_or_else(|| malformed(text)));
        let ends = [from?, to?];
        if ends.iter().all(|end| end.is_outside()) {
            return Err(ApiError::Invalid("one end of a link must be a service of the project".to_owned()));
        }
        Ok(ends)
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
            Self::Loss { percent } if !(1..=100).contains(&percent) => {
                format!("a loss must be from 1 % to 100 %, not {percent} %")
            }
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
            Self::FullVolume { volume, .. } => return write!(formatter, "the volume {volume} is full"),
        };
        match one_way {
            true => write!(formatter, "the link from {from} to {to} ")?,
            false => write!(formatter, "the link between {from} and {to} ")?,
        }
        match effect {
            LinkEffect::Cut => write!(formatter, "is cut"),
            LinkEffect::Loss { percent } => write!(formatter, "loses {percent} % of its packets"),
            LinkEffect::Count => write!(formatter, "counts its packets"),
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
        let loss = |percent| LinkEffect::Loss { percent }.check().is_ok();
        assert_eq!([0, 1, 100, 101].map(loss), [false, true, true, false]);
    }

    #[test]
    fn each_form_of_an_end_is_read() {
        for (text, peer, port) in [
            ("all", LinkPeer::Service("all", None), None),
            ("db.v2#2:5432", LinkPeer::Service("db.v2", Some(2)), Some(5432)),
            ("@all:53", LinkPeer::All, Some(53)),
            ("@test", LinkPeer::Test, None),
            ("@example.com:443", LinkPeer::Host("example.com"), Some(443)),
            ("@[fd00::1]", LinkPeer::Host("fd00::1"), None),
            ("@[fd00::1]:80", LinkPeer::Host("fd00::1"), Some(80)),
        ] {
            assert_eq!(LinkEnd::parse(text), Some(LinkEnd { peer, port }), "{text}");
        }
    }

    #[test]
    fn a_malformed_end_and_a_link_without_containers_are_refused() {
        let refusal = |from: &str, to: &str| {
            let (project, from, to) = ("shop".into(), from.into(), to.into());
            let link = LinkFault { project, from, to, one_way: false, effect: LinkEffect::Cut };
            link.ends().expect_err("refused").to_string()
        };
        for text in ["db:", "db:0", "db:70000", "db#", "db#two", "db:80#2", "@fd00::1", "@http://example.com"]
        {
            assert!(refusal("web", text).contains(&format!("{text:?} is not an end")), "{text}");
        }
        assert!(refusal("@test", "@example.com").contains("must be a service"));
    }
}
