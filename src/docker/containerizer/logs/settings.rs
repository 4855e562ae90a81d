//! Chooses the driver and the size of a container's log in Docker, which keeps the output until the agent has copied it.

use bollard::models::HostConfigLogConfig;
use mesita_api::docker::{ENGINE_LOG_DRIVERS, parse_bytes};

use super::CHECKPOINT_INTERVAL_BYTES;

/// The log driver of new containers.
pub(super) const DRIVER: &str = "local";
/// The size of each of the two files that Docker keeps. An agent that is more than one file behind loses output.
const DEFAULT_FILE_BYTES: u64 = 512 << 20;
/// A restarted agent reads from its last checkpoint, so Docker must still have that.
const MIN_FILE_BYTES: u64 = 2 * CHECKPOINT_INTERVAL_BYTES;
const SIZE_OPTION: &str = "max-size";

/// Completes what a task's `log-driver` and `log-opt` parameters request.
pub(in crate::containerizer) fn choose(requested: Option<HostConfigLogConfig>) -> HostConfigLogConfig {
    let requested = requested.unwrap_or_default();
    let driver = requested.typ.as_deref();
    let mut options = requested.config.unwrap_or_default();
    let wanted_bytes = options.get(SIZE_OPTION).and_then(|size| parse_bytes(size));
    let file_bytes = wanted_bytes.map_or(DEFAULT_FILE_BYTES, |bytes| bytes.max(MIN_FILE_BYTES));
    let limits = [
        (SIZE_OPTION, file_bytes.to_string()),
        ("max-file", "2".to_owned()),
        ("compress", "false".to_owned()),
    ];
    let driver = match driver.filter(|driver| !ENGINE_LOG_DRIVERS.contains(driver)) {
        // With a driver such as `syslog`, Docker keeps a copy (dual logging), from which the agent reads.
        Some(driver) => {
            options.retain(|name, _| !name.starts_with("cache-"));
            options.extend(limits.map(|(name, value)| (format!("cache-{name}"), value)));
            options.insert("cache-disabled".to_owned(), "false".to_owned());
            driver
        }
        None => {
            let count = limits.len();
            options.extend(limits.map(|(name, value)| (name.to_owned(), value)));
            // The other options are for programs that read Docker's `json-file` logs directly.
            if options.len() > count { "json-file" } else { DRIVER }
        }
    };
    HostConfigLogConfig { typ: Some(driver.to_owned()), config: Some(options) }
}

/// How much of a container's log Docker keeps at least. Docker's units are decimal.
pub(super) fn file_bytes(config: &HostConfigLogConfig) -> u64 {
    let size = config.config.as_ref().and_then(|options| options.get(SIZE_OPTION));
    let bytes = size.and_then(|size| match size.strip_suffix('m') {
        Some(megabytes) => megabytes.parse::<u64>().ok()?.checked_mul(1_000_000),
        None => size.parse().ok(),
    });
    bytes.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(driver: Option<&str>, options: &[(&str, &str)]) -> HostConfigLogConfig {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        choose(Some(HostConfigLogConfig { typ: driver.map(str::to_owned), config: Some(options.collect()) }))
    }

    #[test]
    fn max_size_limits_the_log_but_never_below_what_a_restart_needs() {
        for (size, bytes) in [("100m", 100 << 20), ("10k", 32 << 20), ("-1", 512 << 20)] {
            let config = chosen(Some("json-file"), &[("max-size", size), ("max-file", "9")]);
            assert_eq!((config.typ.as_deref(), file_bytes(&config)), (Some(DRIVER), bytes), "{size}");
            assert_eq!(config.config.unwrap()["max-file"], "2");
        }
    }

    #[test]
    fn every_driver_has_a_bounded_log() {
        let tagged = chosen(None, &[("tag", "web")]);
        assert_eq!((tagged.typ.as_deref(), file_bytes(&tagged)), (Some("json-file"), 512 << 20));
        let forwarded = chosen(Some("syslog"), &[("tag", "web"), ("cache-disabled", "true")]).config.unwrap();
        assert_eq!(
            [&forwarded["tag"], &forwarded["cache-disabled"], &forwarded["cache-max-file"]],
            ["web", "false", "2"]
        );
        assert!(!forwarded.contains_key("max-size"));
    }
}
