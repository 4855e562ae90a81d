//! The labels with which a service says what the cluster does about a release that fails (`update_config` in compose files).

use std::collections::BTreeMap;
use std::time::Duration;

/// Label of an app: `rollback`, or `pause` or `continue`, which both leave a failed release in place.
pub const FAILURE_ACTION: &str = "mesita/failure-action";

/// Label of an app: the milliseconds for which its new instances must stay healthy before their release succeeds.
pub const MONITOR: &str = "mesita/monitor";

/// The time for [`MONITOR`] if a release rolls back and names none. It covers several restarts of a program that fails at once.
pub const DEFAULT_MONITOR_PERIOD: Duration = Duration::from_secs(10);

/// Whether the labels of an app ask for a rollback. `None` if they do not say.
#[must_use]
pub fn wants_rollback(labels: &BTreeMap<String, String>) -> Option<bool> {
    labels.get(FAILURE_ACTION).map(|action| action == "rollback")
}

/// The time that [`MONITOR`] names, in milliseconds.
#[must_use]
pub fn monitor_ms(labels: &BTreeMap<String, String>) -> Option<u64> {
    labels.get(MONITOR)?.parse().ok()
}

/// What is wrong with the value of one of these labels. `None` for a valid value, and for other labels.
#[must_use]
pub fn check_label(name: &str, value: &str) -> Option<String> {
    match name {
        FAILURE_ACTION if !["rollback", "pause", "continue"].contains(&value) => {
            Some(format!("{value:?} is none of rollback, pause, continue"))
        }
        MONITOR if value.parse::<u64>().is_err() => {
            Some(format!("{value:?} is not a number of milliseconds"))
        }
        _ => None,
    }
}
