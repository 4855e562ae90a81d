//! The agent's connection to the leading master.

use std::time::Duration;

use mesita_base::id::AgentId;
use mesita_base::time::Mono;

/// How long the agent ignores masters with an outdated term. A deposed leader learns of its successor much earlier,
/// so a master that still uses a lower term then leads a cluster that was restored from a snapshot.
const OUTDATED_LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the agent waits for the answer to its first registration before it tries another connection.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection to the master, and what the agent knows of the master.
#[derive(Debug, Default)]
pub(super) struct MasterLink {
    /// The agent's id, once a master has admitted the agent.
    id: Option<AgentId>,
    is_connected: bool,
    /// Number of connections so far.
    connections: u64,
    is_registered: bool,
    /// How long the master may be silent before the agent reconnects, and when the master's last message came.
    timeout: Option<Duration>,
    last_heard: Mono,
    /// The highest term of a master that sent a message, and since when all messages have had lower terms.
    term: u64,
    lower_term_since: Option<Mono>,
    /// Host name of the last master that admitted the agent. Masters of earlier versions do not send it.
    pub(super) master_hostname: String,
}

impl MasterLink {
    pub(super) fn id(&self) -> Option<&AgentId> {
        self.id.as_ref()
    }

    /// Restores the id from the checkpoint.
    pub(super) fn restore(&mut self, id: AgentId) {
        self.id = Some(id);
    }

    /// Whether a master has admitted the agent over the current connection.
    pub(super) fn is_registered(&self) -> bool {
        self.is_registered
    }

    /// The number of the current connection; none while the agent is disconnected.
    pub(super) fn connection(&self) -> Option<u64> {
        self.is_connected.then_some(self.connections)
    }

    pub(super) fn connect(&mut self, now: Mono) {
        self.is_connected = true;
        self.connections += 1;
        self.is_registered = false;
        self.last_heard = now;
    }

    pub(super) fn disconnect(&mut self) {
        self.is_connected = false;
        self.is_registered = false;
    }

    /// Notes that the master sent a message.
    pub(super) fn hear(&mut self, now: Mono) {
        self.last_heard = now;
    }

    /// Notes that the master admitted the agent. Returns whether the agent has a new id.
    pub(super) fn register(&mut self, id: &AgentId, timeout: Option<Duration>) -> bool {
        self.is_registered = true;
        self.timeout = timeout;
        let is_new = self.id.as_ref() != Some(id);
        self.id = Some(id.clone());
        is_new
    }

    /// Whether the agent accepts messages from a master of this term (see `Agent::accepts_term`).
    pub(super) fn accepts_term(&mut self, term: u64, now: Mono) -> bool {
        let since = *self.lower_term_since.get_or_insert(now);
        if term < self.term && now.since(since) < OUTDATED_LEADER_TIMEOUT {
            return false;
        }
        (self.term, self.lower_term_since) = (term, None);
        true
    }

    /// When the agent gives up on a silent master.
    pub(super) fn silence_deadline(&self) -> Option<Mono> {
        let unanswered = (!self.is_registered).then_some(REGISTRATION_TIMEOUT);
        let timeout = self.timeout.or(unanswered).filter(|_| self.is_connected)?;
        Some(self.last_heard.after(timeout))
    }
}
