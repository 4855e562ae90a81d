//! Ends the process of a cluster on this machine.

use std::time::Duration;

use mesita_client::local::clusters::RunningCluster;
use mesita_client::{ClientError, Result};
use nix::sys::signal::Signal;

/// Maximum time that a cluster without services needs to stop.
const CLUSTER_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time that a cluster needs to stop after it was asked to kill its tasks.
const CLUSTER_KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two signals, so that the process notices both.
const SIGNAL_PAUSE: Duration = Duration::from_millis(200);

/// Ends the process of a cluster. Unless the caller `is_patient`, tasks that still run are killed at once.
///
/// # Errors
/// The process does not end.
pub async fn end_process(cluster: &RunningCluster, is_patient: bool) -> Result<()> {
    // The first signal stops the cluster. The second one also kills the tasks that still run.
    for (signal, patience) in [
        (Signal::SIGTERM, if is_patient { CLUSTER_STOP_TIMEOUT } else { SIGNAL_PAUSE }),
        (Signal::SIGTERM, CLUSTER_KILL_TIMEOUT),
        (Signal::SIGKILL, CLUSTER_KILL_TIMEOUT),
    ] {
        if !cluster.process.signal(signal) || cluster.has_ended(patience).await {
            return Ok(());
        }
    }
    Err(ClientError::new(format!("the process {} of the cluster does not end", cluster.process.pid)))
}
