//! The master's top-level state: its settings, its components, and its input handling.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::ApiError;
use mesita_base::rng::Rng;
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_registry::core::{Maintenance, Sharing, State as Registry};

use super::agents::Agents;
use super::calls::Answer;
use super::capacity::HoldIndex;
use super::conditions::ReportedConditions;
use super::connections::Connections;
use super::frameworks::Frameworks;
use super::ids::Ids;
use super::inverse_offers::InverseOffers;
use super::io::{Effect, Input, ReplyId};
use super::monitoring::Monitoring;
use super::offer_expiry::OfferExpiry;
use super::offers::Offers;
use super::proposals::Proposals;
use super::silence::Liveness;
use super::subscribe::Subscription;
use super::wire::Registration;
use crate::allocator::{self, Allocator};

/// Settings of the master.
#[derive(Clone, Debug)]
pub struct Config {
    /// Hostname of this master, as clients see it.
    pub hostname: String,
    /// IP address of its API.
    pub ip: IpAddr,
    /// Port of its API.
    pub port: u16,
    /// When this master started, as clients see it. `None`: at its election.
    pub started: Option<Timestamp>,
    /// The master marks an agent as unreachable after this long without a message (Mesos: 75 s).
    pub agent_unreachable_after: Duration,
    /// How long the master waits for agents after a fail-over while most of them are absent.
    pub agent_reregister_timeout: Duration,
    /// The allocator's settings.
    pub allocator: allocator::Config,
    /// The settings of this master that `/state` shows.
    pub flags: Arc<BTreeMap<String, String>>,
}

impl Config {
    /// Defaults for a master whose API is at this address.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self {
            hostname: address.ip().to_string(),
            ip: address.ip(),
            port: address.port(),
            started: None,
            agent_unreachable_after: Duration::from_secs(10),
            agent_reregister_timeout: Duration::from_secs(600),
            allocator: allocator::Config::default(),
            flags: Arc::default(),
        }
    }
}

/// The master during one term of leadership.
#[derive(Debug)]
pub struct Master {
    pub(super) config: Config,
    /// The version of registry commands that every master understands.
    pub(super) command_version: u32,
    pub(super) elected: Timestamp,
    pub(super) ids: Ids,
    pub(super) allocator: Allocator,
    pub(super) connections: Connections,
    pub(super) agents: Agents,
    pub(super) liveness: Liveness,
    pub(super) frameworks: Frameworks,
    pub(super) offers: Offers,
    pub(super) offer_expiry: OfferExpiry,
    pub(super) inverse_offers: InverseOffers,
    pub(super) holds: HoldIndex,
    pub(super) conditions: ReportedConditions,
    /// Copies of the registry's records.
    pub(super) sharing: Arc<Sharing>,
    pub(super) maintenance: Arc<Maintenance>,
    pub(super) proposals: Proposals,
    pub(super) monitoring: Monitoring,
    /// When the master next looks for agents to forget.
    pub(super) next_forget_check: Mono,
    /// Draws the uuids of operations.
    pub(super) rng: Rng,
}

impl Master {
    /// A newly elected master that starts from the state of the registry.
    #[must_use]
    pub fn new(config: Config, registry: &Registry, seed: u64, now: Now) -> Self {
        let mut rng = Rng::new(seed);
        let ids = Ids::new(rng.uuid().to_string());
        let mut allocator = Allocator::new(config.allocator.clone(), rng.bits());
        let frameworks = Frameworks::recover(registry, now);
        for (id, framework) in frameworks.iter() {
            allocator.add_framework(id, framework.spec(BTreeSet::new()), false);
        }
        let sharing = Arc::clone(registry.sharing());
        super::sharing::apply_sharing(&mut allocator, &sharing);
        let agents = Agents::recover(registry);
        Self {
            command_version: registry.version(),
            elected: now.wall,
            ids,
            allocator,
            connections: Connections::default(),
            liveness: Liveness::new(&config, &agents, now.mono),
            agents,
            frameworks,
            offers: Offers::default(),
            offer_expiry: OfferExpiry::default(),
            inverse_offers: InverseOffers::default(),
            holds: HoldIndex::default(),
            conditions: ReportedConditions::recover(registry),
            sharing,
            maintenance: Arc::clone(registry.maintenance()),
            proposals: Proposals::default(),
            monitoring: Monitoring::default(),
            next_forget_check: now.mono,
            rng,
            config,
        }
    }

    /// Tells the master that every member of the registry understands commands of this version.
    pub fn set_command_version(&mut self, version: u32) {
        self.command_version = version;
    }

    /// This master's id.
    #[must_use]
    pub fn id(&self) -> &str {
        self.ids.master()
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Now, effects: &mut Vec<Effect>) {
        let first = effects.len();
        self.count_input(&input);
        match input {
            Input::Subscribe { conn, stream_id, subscribe, principal } => {
                self.connections.open_stream(conn);
                self.subscribe(Subscription { conn, stream_id, subscribe: *subscribe, principal }, effects);
            }
            Input::Disconnected { conn } => self.disconnected(conn, now, effects),
            Input::Call { reply, call, stream_id, principal } => {
                let stream_id = stream_id.as_deref();
                let answer = self.call(reply, *call, stream_id, principal.as_deref(), now, effects);
                Self::answer(reply, answer, effects);
            }
            Input::OperatorCall { reply, call, principal } => {
                let answer = self.operator_call(reply, *call, principal.as_deref(), now, effects);
                Self::answer(reply, answer, effects);
            }
            Input::AgentConnected { link, node } => self.connections.open_link(link, node),
            Input::Agent { link, message } => self.agent_message(link, *message, now, effects),
            Input::AgentReturned { link, message, tasks } => {
                self.note_message(link, now);
                self.reregister(link, Registration { tasks, ..(*message).into() }, now, effects);
            }
            Input::AgentDisconnected { link } => self.agent_disconnected(link, now, effects),
            Input::Committed { seq, reply } => self.committed(seq, &reply, now, effects),
            Input::Tick => {}
        }
        self.count_effects(effects.get(first..).unwrap_or_default());
    }

    fn answer(reply: ReplyId, answer: Result<Answer, ApiError>, effects: &mut Vec<Effect>) {
        if answer != Ok(Answer::WhenRecorded) {
            effects.push(Effect::Reply { reply, result: answer.map(drop) });
        }
    }

    /// Runs after a group of inputs: handles expired deadlines and offers free resources.
    pub fn settle(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let first = effects.len();
        self.heartbeats(now, effects);
        self.expire_frameworks(now, effects);
        self.watch_agents(now, effects);
        self.forget_agents(now, effects);
        self.finish_drains(effects);
        self.record_conditions(effects);
        self.allocator.set_awaits_agents(!self.agents.awaited().is_empty());
        self.expire_offers(now, effects);
        self.update_holds(now, effects);
        self.make_offers(now, effects);
        self.watch_maintenance(now, effects);
        self.count_effects(effects.get(first..).unwrap_or_default());
    }

    /// How often the allocator has looked for new offers.
    #[must_use]
    pub fn allocations(&self) -> u64 {
        self.allocator.allocations()
    }

    /// When [`Master::settle`] must run next, even if no input arrives before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let frameworks = self.frameworks.values().flat_map(|framework| {
            [framework.conn.map(|_| framework.heartbeat), self.removal_deadline(framework)]
        });
        let own = [
            self.watch_deadline(),
            self.forget_deadline(),
            self.allocator.next_wakeup(),
            self.offer_expiry.next_deadline(),
            self.inverse_offers.next_deadline(),
        ];
        frameworks.chain(own).flatten().min()
    }
}
