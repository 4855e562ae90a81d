//! Decides when a problem becomes an incident, and when that is over.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_base::time::Mono;
use serde::{Deserialize, Serialize};

/// The kinds of incidents. Of those that begin together, receivers hear in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Machine,
    Link,
    Disk,
    Copy,
    Backup,
    Archive,
    Certificate,
    Release,
    Service,
    Job,
    Record,
}

/// Identifies an incident for all leaders: its kind, and the name of what it concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Incident(pub(crate) Kind, pub(crate) String);

/// Something that is wrong at one moment.
pub(crate) struct Problem {
    pub(crate) detail: String,
    /// How long it must last to be an incident.
    pub(crate) delay: Duration,
}

/// All problems of one moment.
#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) problems: BTreeMap<Incident, Problem>,
    /// Whether the service framework has not answered.
    pub(crate) lacks_services: bool,
    /// Whether a record of operations cannot be read. The problems that it has named may go on.
    pub(crate) lacks_records: bool,
}

/// The problems that one leader has seen lately.
#[derive(Default)]
pub(crate) struct Incidents {
    recent: BTreeMap<Incident, RecentProblem>,
    /// Since when the leader observes, and since when it knows the services without a gap.
    observed_since: Option<Mono>,
    services_since: Option<Mono>,
    lacks_records: bool,
    now: Mono,
}

struct RecentProblem {
    problem: Problem,
    first_seen: Mono,
    last_seen: Mono,
}

impl Kind {
    /// How long a leader must see no problem before the incident is over. This makes one incident of a problem that comes and goes,
    /// and exceeds the time in which a new leader learns what the registry does not record.
    fn recovery_period(self) -> Duration {
        Duration::from_secs(match self {
            Self::Copy | Self::Backup | Self::Archive | Self::Release | Self::Job | Self::Record => 0,
            Self::Machine => 10,
            Self::Link | Self::Certificate | Self::Service => 60,
            Self::Disk => 300,
        })
    }
}

impl Incident {
    pub(crate) fn headline(&self) -> String {
        let name = &self.1;
        match self.0 {
            Kind::Machine => format!("the machine {name} is lost"),
            Kind::Link => format!("the link {name} is broken"),
            Kind::Disk => format!("the disk of {name} fills up"),
            Kind::Copy => format!("the copies of the volume {name} need a decision"),
            Kind::Backup => format!("the backup of {name} has failed"),
            Kind::Archive => format!("a backup of {name} may be of no use"),
            Kind::Certificate => format!("the certificate {name} was not renewed"),
            Kind::Release => format!("release {name} has failed"),
            Kind::Service => format!("the service {name} is down"),
            Kind::Record => format!("the record {name} cannot be read"),
            Kind::Job => format!("the job {name} has failed"),
        }
    }
}

impl Incidents {
    pub(crate) fn update(&mut self, observation: Observation, now: Mono) {
        self.now = now;
        self.lacks_records = observation.lacks_records;
        self.observed_since.get_or_insert(now);
        self.services_since = self.services_since.or(Some(now)).filter(|_| !observation.lacks_services);
        self.recent.retain(|incident, recent| now.since(recent.last_seen) < incident.0.recovery_period());
        for (incident, problem) in observation.problems {
            // With another delay, the time counts anew: a service gets its minute after a long backup, too.
            let known = self.recent.get(&incident).filter(|known| known.problem.delay == problem.delay);
            let first_seen = known.map_or(now, |known| known.first_seen);
            self.recent.insert(incident, RecentProblem { problem, first_seen, last_seen: now });
        }
    }

    /// The problems that have lasted long enough, with their details.
    pub(crate) fn begun(&self) -> impl Iterator<Item = (&Incident, &str)> {
        self.recent.iter().filter_map(|(incident, RecentProblem { problem, first_seen, last_seen })| {
            (last_seen.since(*first_seen) >= problem.delay).then_some((incident, problem.detail.as_str()))
        })
    }

    /// Whether an incident is over, which an earlier leader may have announced.
    pub(crate) fn is_over(&self, incident: &Incident) -> bool {
        if self.lacks_records && matches!(incident.0, Kind::Copy | Kind::Backup | Kind::Archive) {
            return false;
        }
        let since = if incident.0 == Kind::Service { self.services_since } else { self.observed_since };
        since.is_some_and(|since| self.now.since(since) >= incident.0.recovery_period())
            && !self.recent.contains_key(incident)
    }
}
