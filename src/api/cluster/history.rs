//! The use of a cluster over the last hour, as plots show it (`GET /cluster/history`).

use serde::{Deserialize, Serialize};

/// The path at every master.
pub const PATH: &str = "/cluster/history";

/// The use of the cluster since the election of its leader, but at most during the last hour.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterHistory {
    /// Seconds between two samples. The last sample is newer: it describes the moment of the request.
    pub interval_seconds: u64,
    /// The samples, the oldest first.
    pub samples: Vec<HistorySample>,
}

/// The resources and tasks of the cluster at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HistorySample {
    /// Milliseconds since the Unix epoch.
    pub time: i64,
    /// Processors that were allocated for tasks and executors, whether they used them or not.
    pub cpus_allocated: f64,
    /// Processors of all agents.
    pub cpus_total: f64,
    /// Memory that was allocated for tasks and executors, in MiB.
    pub mem_allocated_mib: f64,
    /// Memory of all agents, in MiB.
    pub mem_total_mib: f64,
    /// Number of tasks that have not ended.
    pub tasks: u64,
    /// Average time in which the masters committed a change since the sample before. `None` if there was no change.
    pub commit_latency_ms: Option<f64>,
}
