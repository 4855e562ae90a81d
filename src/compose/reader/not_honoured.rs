//! The keys of the Compose Specification that have no effect in mesita, each with the reason.

use super::node::Node;

/// A key without effect.
struct Key {
    /// Path of the key, with `*` for names that the user chose and nothing for places in lists. Keys below it are
    /// not read.
    path: &'static str,
    /// Why it has no effect. Users read this.
    reason: &'static str,
    /// Values that say what mesita does anyway. They need no warning.
    harmless: &'static [&'static str],
}

const fn key(path: &'static str, reason: &'static str) -> Key {
    Key { path, reason, harmless: &[] }
}

const fn unless(path: &'static str, harmless: &'static [&'static str], reason: &'static str) -> Key {
    Key { path, reason, harmless }
}

const WINDOWS: &str = "it is for containers on Windows";
const NO_MODELS: &str = "mesita does not run language models";
const NO_HOOKS: &str = "mesita runs no hooks; use a service that others depend on, or the entry point";
const SWARM: &str = "it is for Docker Swarm, and docker compose ignores it too";
const UPDATES: &str =
    "mesita decides how a service is updated: without downtime wherever two instances can coexist";
const NO_FLAG: &str = "mesita does not pass it to the engine";
const ENGINE_CHOOSES: &str = "the engine chooses it";
const ONLY_CONTENT: &str = "mesita uses only the content of secrets and configs";

/// Drivers whose log stays with the engine, where mesita reads it.
pub(super) const ENGINE_LOG_DRIVERS: &[&str] = &["json-file", "local"];
/// For a `pull_policy` such as `daily`.
pub(super) const PULL_INTERVAL: &str =
    "mesita does not record when it pulled an image, and pulls it for each deployment";
/// For `uid`, `gid` and `mode` of a secret or config that is a file.
pub(super) const FILE_OWNER: &str = "a file that is mounted keeps its owner and its permissions";
/// For keys of an external network.
pub(super) const EXTERNAL: &str = "the network is external, so mesita does not create it";
/// For a second range of the same kind of addresses.
pub(super) const SECOND_SUBNET: &str = "mesita uses the first subnet for IPv4, and the first one for IPv6";
/// For the gateway and the part of a subnet that the file does not name.
pub(super) const NO_SUBNET: &str = "the engine chooses the addresses of a network without a subnet";
/// For `volumes_from: [container:…]`.
pub(super) const FOREIGN_VOLUMES: &str = "mesita does not know that container; name its volumes instead";
/// For volumes without a name that `volumes_from` would share.
pub(super) const ANONYMOUS_VOLUMES: &str = "volumes without a name are not shared; give them one";

/// The table. An entry must not be a key that the readers ask for.
const KEYS: &[Key] = &[
    key("models", NO_MODELS),
    key("services.*.annotations", NO_FLAG),
    key("services.*.blkio_config.device_read_bps", NO_FLAG),
    key("services.*.blkio_config.device_read_iops", NO_FLAG),
    key("services.*.blkio_config.device_write_bps", NO_FLAG),
    key("services.*.blkio_config.device_write_iops", NO_FLAG),
    key("services.*.blkio_config.weight_device", NO_FLAG),
    unless("services.*.build.isolation", &["default"], WINDOWS),
    unless("services.*.cgroup", &["private"], NO_FLAG),
    key("services.*.cpu_count", WINDOWS),
    key("services.*.cpu_percent", WINDOWS),
    key("services.*.cpu_rt_period", NO_FLAG),
    key("services.*.cpu_rt_runtime", NO_FLAG),
    key("services.*.credential_spec", WINDOWS),
    unless("services.*.deploy.endpoint_mode", &["dnsrr"], SWARM),
    key("services.*.deploy.labels", "they belong to a Swarm service; `labels` are those of the containers"),
    unless("services.*.deploy.mode", &["replicated"], "set the number of instances with `scale`"),
    key("services.*.deploy.placement", SWARM),
    key("services.*.deploy.resources.reservations.devices.options", NO_FLAG),
    key("services.*.deploy.resources.reservations.generic_resources", SWARM),
    key("services.*.deploy.restart_policy.delay", "the time between two attempts grows by itself"),
    key("services.*.deploy.restart_policy.window", "an attempt counts as soon as the container exits"),
    key("services.*.deploy.rollback_config", UPDATES),
    key("services.*.deploy.update_config", UPDATES),
    key("services.*.external_links", "use an external network to reach containers of other projects"),
    key("services.*.gpus.options", NO_FLAG),
    unless("services.*.isolation", &["default"], WINDOWS),
    unless("services.*.logging.driver", ENGINE_LOG_DRIVERS, "mesita reads the output itself"),
    key("services.*.mem_swappiness", NO_FLAG),
    key("services.*.models", NO_MODELS),
    unless("services.*.oom_kill_disable", &["false"], NO_FLAG),
    key("services.*.ports.app_protocol", "nothing in mesita needs to know it"),
    key("services.*.post_start", NO_HOOKS),
    key("services.*.pre_start", NO_HOOKS),
    key("services.*.pre_stop", NO_HOOKS),
    key("services.*.provider", "mesita starts only containers"),
    key("services.*.pull_refresh_after", "with `refresh` the image is pulled for each deployment"),
    key("services.*.storage_opt", NO_FLAG),
    unless("services.*.use_api_socket", &["false"], "mount /var/run/docker.sock instead"),
    key("services.*.uts", NO_FLAG),
    unless("services.*.volumes.bind.recursive", &["enabled"], NO_FLAG),
    key("services.*.volumes.volume.labels", "set labels in the top-level `volumes`"),
    unless("networks.*.enable_ipv4", &["true"], ENGINE_CHOOSES),
    unless("networks.*.ipam.driver", &["default"], NO_FLAG),
    key("networks.*.ipam.options", NO_FLAG),
    key("networks.*.ipam.config.aux_addresses", ENGINE_CHOOSES),
    key("secrets.*.driver", ONLY_CONTENT),
    key("secrets.*.driver_opts", ONLY_CONTENT),
    key("secrets.*.labels", ONLY_CONTENT),
    key("secrets.*.template_driver", ONLY_CONTENT),
    key("configs.*.labels", ONLY_CONTENT),
    key("configs.*.template_driver", ONLY_CONTENT),
];

/// What the table says about a key.
pub(super) enum Entry {
    /// The key is not in the table.
    Missing,
    /// The value is empty, or says what mesita does anyway.
    Harmless,
    /// The key has no effect, for this reason.
    NoEffect(&'static str),
}

/// Looks up a key by its path, with `*` for names that the user chose.
pub(super) fn find(path: &str, value: &Node) -> Entry {
    let Some(key) = KEYS.iter().find(|key| key.path == path) else { return Entry::Missing };
    let is_harmless = value.scalar().is_some_and(|scalar| {
        scalar.text.is_empty() || key.harmless.contains(&scalar.text.to_ascii_lowercase().as_str())
    });
    if value.is_null() || is_harmless { Entry::Harmless } else { Entry::NoEffect(key.reason) }
}

/// The keys of the table that belong to the mapping at `path`.
pub(super) fn keys_below(path: &str) -> impl Iterator<Item = &'static str> {
    let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
    KEYS.iter()
        .filter_map(move |key| key.path.strip_prefix(prefix.as_str()).filter(|rest| !rest.contains('.')))
}

/// The paths of all keys in the table.
#[cfg(test)]
pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|key| key.path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_listed_once() {
        for (index, key) in KEYS.iter().enumerate() {
            assert!(!KEYS[index + 1..].iter().any(|other| other.path == key.path), "{}", key.path);
        }
    }
}
