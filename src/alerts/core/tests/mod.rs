mod delivery;
mod observation;
mod simulation;

use std::time::Duration;

use mesita_base::time::{Mono, Timestamp};

use super::incidents::{Incidents, Observation};
use super::outbox::{Failure, Outbox, Record};
use super::receiver::{Format, Receiver};

fn failure(counts: bool) -> Option<Failure> {
    Some(Failure { reason: "no".to_owned(), counts_as_attempt: counts })
}

/// One term of a leader with one receiver.
struct Leader {
    incidents: Incidents,
    outbox: Outbox,
    receiver: Receiver,
    now: Mono,
}

impl Leader {
    fn new(record: &Record) -> Self {
        let stored = serde_json::from_str(&serde_json::to_string(record).unwrap()).unwrap();
        let receiver = Receiver { id: 1, url: String::new(), format: Format::Text, tests: 0 };
        Self { incidents: Incidents::default(), outbox: Outbox::new(stored), receiver, now: Mono::default() }
    }

    fn first() -> Self {
        Self::new(&Record::default())
    }

    /// Lets a second pass, and returns the request that is due.
    fn check(&mut self, time: Timestamp, observe: impl Fn(&mut Observation)) -> Option<String> {
        let mut observation = Observation::default();
        observe(&mut observation);
        self.now = self.now.after(Duration::from_secs(1));
        self.incidents.update(observation, self.now);
        self.outbox.announce(&self.incidents, time);
        self.outbox.next_request(&self.receiver, self.now)
    }

    /// The requests of some seconds, without their times. `counts` makes them fail.
    fn run_with(
        &mut self,
        seconds: u32,
        counts: Option<bool>,
        observe: impl Fn(&mut Observation),
    ) -> Vec<String> {
        let (mut sent, time) = (Vec::new(), Timestamp::default());
        for _ in 0..seconds {
            if let Some(text) = self.check(time, &observe) {
                sent.push(text.replace(&format!(" ({time})"), ""));
                self.outbox.finish(counts.and_then(failure).map_or(Ok(()), Err), self.now);
            }
        }
        sent
    }

    fn run(&mut self, seconds: u32, observe: impl Fn(&mut Observation)) -> Vec<String> {
        self.run_with(seconds, None, observe)
    }
}
