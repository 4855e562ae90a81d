//! The messages for one receiver: what it was told, what waits, and when the next attempt is due.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mesita_base::backoff::Backoff;
use mesita_base::time::{Mono, Timestamp};
use serde::{Deserialize, Serialize};

use super::incidents::{Incident, Incidents, Kind};
use super::receiver::{Format, Receiver};

/// Maximum number of open incidents of one kind with messages of their own. One with the name [`OTHERS`] stands for the rest.
pub(super) const MAX_NAMED_INCIDENTS: usize = 15;
const OTHERS: &str = "(and more)";
/// Maximum number of messages that wait. Further beginnings and ends are announced once there is room, if they still hold.
pub(super) const MAX_QUEUED_MESSAGES: usize = 50;
/// Number of [`Failure::counts`] after which a message is given up, about an hour after the first. The next one says so.
pub(super) const MAX_ATTEMPTS: u32 = 20;
/// Pauses after failures: the first, its factor, and the longest.
const RETRY_DELAYS: (Duration, f64, Duration) = (Duration::from_secs(1), 2.0, Duration::from_secs(300));
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// What a leader stores about a receiver, for later leaders and for `mesita alert`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The messages that wait, the oldest first.
    pub queue: VecDeque<String>,
    /// Why the last request has failed, if it has.
    pub failure: Option<String>,
    /// The number of [`Receiver::tests`] that are done.
    pub tests: u64,
    /// The incidents whose beginning was queued, and whose end was not.
    open: BTreeSet<Incident>,
    /// The failures that count against the first message.
    attempts: u32,
    /// The number of messages that were given up since one arrived.
    given_up: u64,
}

/// Why a receiver has not confirmed a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// Whether the receiver got the message, and has not asked for it later. It may have shown the message, or may never take it,
    /// so such attempts must end.
    pub(crate) counts: bool,
}

/// Sends the messages of a [`Record`] in their order, one at a time.
pub(crate) struct Outbox {
    record: Record,
    sending: Option<Sending>,
    due: Mono,
    delays: Backoff,
}

enum Sending {
    Message,
    Heartbeat,
    Test(u64),
}

impl Record {
    fn is_crowded(&self, kind: Kind) -> bool {
        self.open.iter().filter(|one| one.0 == kind && one.1 != OTHERS).count() >= MAX_NAMED_INCIDENTS
    }

    fn begin(&mut self, incident: &Incident, detail: &str, time: Timestamp) {
        if self.queue.len() < MAX_QUEUED_MESSAGES && self.open.insert(incident.clone()) {
            self.queue.push_back(format!("PROBLEM: {}: {detail} ({time})", incident.headline()));
        }
    }

    fn end(&mut self, time: Timestamp, is_over: impl Fn(&Self, &Incident) -> bool) {
        for incident in self.open.clone() {
            if self.queue.len() < MAX_QUEUED_MESSAGES && is_over(self, &incident) {
                self.open.remove(&incident);
                self.queue.push_back(format!("RESOLVED: {} ({time})", incident.headline()));
            }
        }
    }
}

impl Outbox {
    pub(crate) fn new(record: Record) -> Self {
        let delays = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1, RETRY_DELAYS.2);
        Self { record, sending: None, due: Mono::default(), delays }
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// Queues a message for each incident that has begun or ended.
    pub(crate) fn announce(&mut self, incidents: &Incidents, time: Timestamp) {
        let record = &mut self.record;
        record.end(time, |_, one| one.1 != OTHERS && incidents.is_over(one));
        for (incident, detail) in incidents.begun() {
            if !record.is_crowded(incident.0) {
                record.begin(incident, detail, time);
            } else if !record.open.contains(incident) {
                record.begin(&Incident(incident.0, OTHERS.to_owned()), "there are too many to name", time);
            }
        }
        record.end(time, |record, one| one.1 == OTHERS && !record.is_crowded(one.0));
    }

    /// The text of the request that is due. No other follows before [`Outbox::finish`].
    pub(crate) fn next_request(&mut self, receiver: &Receiver, now: Mono) -> Option<String> {
        let Record { queue, tests, given_up, .. } = &self.record;
        let (sending, text) = match queue.front() {
            _ if self.sending.is_some() => return None,
            _ if receiver.tests > *tests => (Sending::Test(receiver.tests), "TEST: alerts arrive".to_owned()),
            _ if now < self.due => return None,
            _ if receiver.format == Format::Heartbeat => (Sending::Heartbeat, String::new()),
            text if *given_up == 0 => (Sending::Message, text?.clone()),
            text => (Sending::Message, format!("{}; {given_up} earlier message(s) may be missing", text?)),
        };
        self.sending = Some(sending);
        Some(text)
    }

    /// Takes the outcome of that request.
    pub(crate) fn finish(&mut self, failure: Option<Failure>, now: Mono) {
        let record = &mut self.record;
        if failure.is_none() {
            self.delays.reset();
        }
        self.due = if failure.is_some() { now.after(self.delays.next_delay()) } else { now };
        match self.sending.take() {
            Some(Sending::Test(number)) => record.tests = number,
            Some(Sending::Heartbeat) => self.due = now.after(HEARTBEAT_INTERVAL),
            Some(Sending::Message) => {
                record.attempts += u32::from(failure.as_ref().is_some_and(|failure| failure.counts));
                if failure.is_none() || record.attempts >= MAX_ATTEMPTS {
                    record.queue.pop_front();
                    record.attempts = 0;
                    record.given_up = if failure.is_some() { record.given_up + 1 } else { 0 };
                }
            }
            None => {}
        }
        record.failure = failure.map(|failure| failure.reason);
    }
}
