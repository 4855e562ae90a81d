//! The health checks of an app.

use std::time::Duration;

use mesita_api::marathon::HealthCheck;
use mesita_api::task_labels::HealthSettings;
use mesita_base::time::seconds_capped;

/// Upper limit of intervals, timeouts, delays and grace periods.
pub(super) const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Interval of checks with the label `mesita/health` until the first success, in milliseconds, unless the label says
/// otherwise.
pub const DEFAULT_START_INTERVAL_MS: u64 = 500;

/// A health check.
#[derive(Clone, Debug, PartialEq)]
pub struct HealthCheckSpec {
    /// What runs it, and how.
    pub probe: HealthProbe,
    /// The port that it contacts.
    pub port: CheckedPort,
    /// Whether an HTTP request goes over TLS. The certificate does not matter.
    pub uses_tls: bool,
    /// Whether the agent contacts the task over IPv6.
    pub uses_ipv6: bool,
    /// Whether a response with a 1xx status counts neither as success nor as failure.
    pub ignores_informational: bool,
    /// Time after the start of a task during which failures do not count, until the first success.
    pub grace: Duration,
    /// Interval between two checks.
    pub interval: Duration,
    /// Timeout of a check.
    pub timeout: Duration,
    /// Time before the first check, if the agent runs it.
    pub delay: Duration,
    /// Number of consecutive failures that a task survives. The next failure kills it. 0 means that failures never
    /// kill a task.
    pub survived_failures: u32,
    /// The settings in the label `mesita/health`, if the agent runs the check. The agent needs them.
    pub settings: Option<HealthSettings>,
}

/// What a health check does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthProbe {
    /// The service framework sends an HTTP request for this path (Marathon's `HTTP` and `HTTPS`).
    FrameworkHttp(String),
    /// The service framework opens a connection (Marathon's `TCP`).
    FrameworkTcp,
    /// The agent sends an HTTP request for this path (`MESOS_HTTP` and `MESOS_HTTPS`).
    AgentHttp(Option<String>),
    /// The agent opens a connection (`MESOS_TCP`).
    AgentTcp,
    /// The agent runs a shell command (`COMMAND`).
    AgentCommand(Option<String>),
    /// The agent runs a program with these arguments, without a shell (`COMMAND` with the label `mesita/health`).
    AgentProgram(Vec<String>),
}

/// The port that a check contacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedPort {
    /// The one at this position among the ports of the task.
    Index(usize),
    /// The one with this number.
    Number(u32),
}

impl CheckedPort {
    /// The port with this number, or at this position. The default is the first one.
    pub(super) fn new(number: Option<u32>, index: Option<usize>) -> Self {
        match number {
            Some(number) => Self::Number(number),
            None => Self::Index(index.unwrap_or(0)),
        }
    }
}

/// Gives `portIndex: 0` to each network check that specifies no port, as Marathon does. Load balancers find the check of a
/// port by this field. Definitions that earlier versions stored do not have it, so parsing adds it, too.
pub fn add_default_port_indexes(checks: &mut [HealthCheck]) {
    for check in checks.iter_mut().filter(|check| check.protocol != "COMMAND" && check.port.is_none()) {
        check.port_index.get_or_insert(0);
    }
}

impl HealthCheckSpec {
    pub(super) fn new(check: &HealthCheck, settings: Option<&HealthSettings>) -> Self {
        let path = || check.path.clone();
        let seconds = |seconds| seconds_capped(seconds, MAX_DURATION);
        let settings = settings.filter(|_| !check.is_marathon_level()).map(|settings| {
            let default_seconds = Duration::from_millis(DEFAULT_START_INTERVAL_MS).as_secs_f64();
            let start_interval = settings.start_interval.or(Some(default_seconds));
            HealthSettings { start_interval, ..settings.clone() }
        });
        let argv = settings.as_ref().map(|settings| settings.argv.as_slice()).unwrap_or_default();
        let start_interval = settings.as_ref().and_then(|settings| settings.start_interval).map(seconds);
        // The label replaces the default delay, but not another one.
        let has_default_delay = check.delay_seconds == HealthCheck::DEFAULT_DELAY_SECONDS;
        Self {
            probe: match check.protocol.as_str() {
                "HTTP" | "HTTPS" => HealthProbe::FrameworkHttp(path().unwrap_or_else(|| "/".to_owned())),
                "TCP" => HealthProbe::FrameworkTcp,
                "COMMAND" if !argv.is_empty() => HealthProbe::AgentProgram(argv.to_vec()),
                "COMMAND" => {
                    HealthProbe::AgentCommand(check.command.as_ref().map(|command| command.value.clone()))
                }
                "MESOS_TCP" => HealthProbe::AgentTcp,
                _ => HealthProbe::AgentHttp(path()),
            },
            port: CheckedPort::new(check.port, check.port_index),
            uses_tls: matches!(check.protocol.as_str(), "HTTPS" | "MESOS_HTTPS"),
            uses_ipv6: check.ip_protocol == "IPv6",
            ignores_informational: check.ignore_http1xx,
            grace: seconds(check.grace_period_seconds),
            interval: seconds(check.interval_seconds),
            timeout: seconds(check.timeout_seconds),
            delay: start_interval
                .filter(|_| has_default_delay)
                .unwrap_or_else(|| seconds(check.delay_seconds)),
            survived_failures: check.max_consecutive_failures,
            settings,
        }
    }

    /// Whether the service framework runs this check. Agents run all others.
    #[must_use]
    pub fn is_run_by_framework(&self) -> bool {
        matches!(self.probe, HealthProbe::FrameworkHttp(_) | HealthProbe::FrameworkTcp)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::AppSpec;

    #[test]
    fn the_health_label_lets_checks_begin_early_and_without_a_shell() {
        let check = |label: &str, protocol: &str| {
            let check = json!({ "protocol": protocol, "command": { "value": "true" } });
            let app = json!({ "id": "/db", "labels": { (label): r#"{"argv":["pg_isready","-q"]}"# },
                "healthChecks": [check] });
            AppSpec::new(serde_json::from_value(app).expect("an app")).health_checks.remove(0)
        };
        let labelled = check("mesita/health", "COMMAND");
        assert_eq!(labelled.probe, HealthProbe::AgentProgram(vec!["pg_isready".into(), "-q".into()]));
        assert_eq!(labelled.delay, Duration::from_millis(500));
        let plain = check("other", "COMMAND");
        assert_eq!(plain.probe, HealthProbe::AgentCommand(Some("true".into())));
        assert_eq!((plain.delay, plain.settings), (Duration::from_secs(15), None));
        assert_eq!(check("mesita/health", "HTTP").settings, None, "the framework runs this one itself");
    }
}
