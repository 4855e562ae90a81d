//! The rules by which the number of a service's instances follows its load.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Time from a change of the number until it may rise, in milliseconds, unless the policy names one.
pub const DEFAULT_UP_COOLDOWN_MS: u64 = 30_000;
/// Time for which the load must have been low before the number falls, in milliseconds, unless the policy names one.
pub const DEFAULT_DOWN_COOLDOWN_MS: u64 = 300_000;
/// The highest `max`.
pub const MAX_AUTOSCALED_INSTANCES: u32 = mesita_base::limits::AUTOSCALED_INSTANCES.max_u32();

/// The limits and targets of a service. With both targets, the one that needs more instances counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AutoscalePolicy {
    /// Fewest instances.
    pub min: u32,
    /// Most instances.
    pub max: u32,
    /// Thousandths of a CPU that each instance should use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milli_cpus: Option<u32>,
    /// Requests per second that each instance should get from the ingress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
    /// See [`DEFAULT_UP_COOLDOWN_MS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_cooldown_ms: Option<u64>,
    /// See [`DEFAULT_DOWN_COOLDOWN_MS`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_cooldown_ms: Option<u64>,
}

/// The counters from which the load follows, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadSample {
    /// Microseconds of CPU time that each task has used, by task id. The tasks of agents that did not answer are missing.
    pub cpu_micros: BTreeMap<String, u64>,
    /// The counters of each node that has answered, by node.
    pub requests: BTreeMap<String, RequestCounts>,
    /// Whether a node has not told its requests.
    pub lacks_requests: bool,
}

/// The numbers of requests that an ingress has answered, by app id.
pub type RequestCounts = BTreeMap<String, u64>;

impl AutoscalePolicy {
    /// What the policy should have instead, if it is not valid.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        if self.min == 0 || self.min > self.max || self.max > MAX_AUTOSCALED_INSTANCES {
            return Some(format!("min of at least 1, and max from min to {MAX_AUTOSCALED_INSTANCES}"));
        }
        let targets = [self.milli_cpus, self.requests];
        (targets == [None, None] || targets.contains(&Some(0)))
            .then(|| "a target above 0 for the CPUs or the requests of an instance".to_owned())
    }

    /// The nearest number of instances within the limits.
    #[must_use]
    pub fn limit(&self, instances: u32) -> u32 {
        instances.min(self.max).max(self.min)
    }
}
