//! Adapts the plan of a container that outlives its task: adds Docker Compose's labels and a Docker health check, and
//! omits everything specific to a single task.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use bollard::models::{HealthConfig, HostConfig, Mount, MountType};
use mesita_agent::core::container::LaunchSpec;
use mesita_api::docker::is_own_label;
use mesita_api::kept_container::{COMPOSE_VERSION, EngineHealthCheck, KeptContainer, compose_labels};
use mesita_api::task_labels::{SERVICE, TaskService};
use ring::digest::SHA256;

use super::binds::{Bind, bind_mount};
use super::container_plan::{self, ContainerPlan, SANDBOX_PATH};
use super::kept_runs::MountLink;
use super::ownership::is_anonymous;
use super::{engine_networks, labels};

/// Leaves out the sandbox unless the task finds something there, and mounts what belongs to the task through links in
/// `directory`, which it returns. Does nothing for a container that ends with its task.
pub(super) fn adapt_binds(spec: &LaunchSpec, binds: &mut Vec<Bind>, directory: &Path) -> Vec<MountLink> {
    let Some((service, kept)) = spec.service.as_ref().zip(spec.kept()) else { return Vec::new() };
    let is_in_sandbox =
        |bind: &Bind| bind.target != SANDBOX_PATH && Path::new(&bind.target).starts_with(SANDBOX_PATH);
    if spec.command.uris.is_empty() && !binds.iter().any(is_in_sandbox) {
        binds.retain(|bind| bind.target != SANDBOX_PATH);
    }
    let of_task = binds.iter_mut().filter(|bind| bind.source.contains(spec.container_id.as_str()));
    let links = of_task.map(|bind| {
        let key = format!("{} {} {} {}", spec.agent_id, kept.hash, name(service, kept), bind.target);
        let link = directory.join(format!("mount-{}", engine_networks::digest(&key)));
        let target = std::mem::replace(&mut bind.source, link.display().to_string()).into();
        MountLink { link, target }
    });
    links.collect()
}

/// The name that the container should have.
pub(super) fn name(service: &TaskService, kept: &KeptContainer) -> String {
    kept.name(&service.own.project, &service.own.service, service.container_name.as_deref(), service.number)
}

/// Completes the plan of a container that outlives its task, and returns each [`digest`] that an existing container for it
/// may have. `None` for other containers.
pub(super) fn complete(
    spec: &LaunchSpec,
    plan: &mut ContainerPlan,
    chosen: &[Ipv4Addr],
) -> Option<Vec<String>> {
    let (service, kept) = spec.service.as_ref().zip(spec.kept())?;
    // The hash of the service covers the content of its image. The reference to that content may change without it.
    let image = container_plan::docker_info(spec).ok().map(|docker| docker.image.clone());
    // As with Docker, a container keeps the proxies of its creation. Up to mesita 0.3.0, they were part of its digest.
    let earlier_digest =
        (!plan.proxy_variables.is_empty()).then(|| digest(plan, image.clone(), kept, chosen));
    let digest = digest(&without_proxies(plan), image, kept, chosen);
    let own = plan.body.labels.get_or_insert_default();
    own.extend(compose_labels_of(service, kept));
    own.insert(labels::KEPT.to_owned(), digest.clone());
    own.insert(labels::VOLUMES_GENERATION.to_owned(), kept.volumes_generation.to_string());
    let sandboxes = spec.sandbox.ancestors().find(|path| path.ends_with(spec.agent_id.as_str()));
    own.extend(sandboxes.map(|path| (labels::SANDBOXES.to_owned(), path.display().to_string())));
    plan.body.healthcheck = Some(health_config(service.health_check.as_ref()));
    for mount in plan.host.mounts.iter_mut().flatten() {
        complete_volume(mount, service, kept);
    }
    require_mounted_files(&mut plan.host);
    Some([digest].into_iter().chain(earlier_digest).collect())
}

fn without_proxies(plan: &ContainerPlan) -> ContainerPlan {
    let mut stripped = plan.clone();
    if let Some(environment) = &mut stripped.body.env {
        environment.retain(|variable| !plan.proxy_variables.contains(variable));
    }
    stripped
}

/// Gives read-only files, such as secrets and configs, the long form of a mount, as Docker Compose does. With the short form,
/// a later start would create a directory in the place of a file that is gone.
fn require_mounted_files(host: &mut HostConfig) {
    let HostConfig { binds: Some(binds), mounts, .. } = host else { return };
    binds.retain(|bind| {
        let Some((source, target)) = bind.strip_suffix(":ro").and_then(|paths| paths.split_once(':')) else {
            return true;
        };
        let is_file = source.starts_with('/')
            && Path::new(source).symlink_metadata().is_ok_and(|found| found.is_file());
        if is_file {
            mounts.get_or_insert_default().push(bind_mount(source.to_owned(), Some(target.to_owned()), true));
        }
        !is_file
    });
}

/// Stands for everything that makes two containers differ for their programs. The cluster's hash does not cover what only
/// the agent knows, such as the host ports of this task or the container whose network it uses.
fn digest(plan: &ContainerPlan, image: Option<String>, kept: &KeptContainer, chosen: &[Ipv4Addr]) -> String {
    let ContainerPlan { mut body, mut host, mut endpoints, platform, .. } = plan.clone();
    body.image = image;
    body.labels.iter_mut().for_each(|own| own.retain(|name, _| !is_own_label(name)));
    body.exposed_ports.iter_mut().for_each(|ports| ports.sort_unstable());
    if host.network_mode.as_deref() != Some("host") {
        // These change with an upgrade or a new start of the node, and lead nowhere from a network of the container's own.
        let is_of_node =
            |text: &str| text.starts_with("MESITA_EXE=") || text.starts_with("MESITA_ADDR=http://127.");
        body.env.iter_mut().for_each(|variables| variables.retain(|variable| !is_of_node(variable)));
    }
    // These follow from the reservations of the task, which change without a new container.
    (host.cpu_shares, host.memory_reservation, host.console_size) = (None, None, None);
    for endpoint in &mut endpoints {
        endpoint.ipv4.take_if(|address| chosen.contains(address));
    }
    let mut all = serde_json::json!([kept.hash, body, host, format!("{endpoints:?}"), platform]);
    all.sort_all_objects();
    hex_digest(&all.to_string())
}

fn hex_digest(text: &str) -> String {
    mesita_base::text::hex(ring::digest::digest(&SHA256, text.as_bytes()).as_ref())
}

fn compose_labels_of(service: &TaskService, kept: &KeptContainer) -> HashMap<String, String> {
    let own = match kept.one_off {
        Some(_) => {
            let given = kept.identity.labels.get(compose_labels::SLUG).cloned();
            (compose_labels::SLUG, given.unwrap_or_else(|| hex_digest(&kept.hash)))
        }
        None => (compose_labels::CONTAINER_NUMBER, service.number.to_string()),
    };
    // Docker Compose and `config --hash` compare with the hash of the files. The agent finds a one-off container by its own.
    let of_files = kept.identity.labels.get(compose_labels::CONFIG_HASH).filter(|_| kept.one_off.is_none());
    let known = [
        own,
        (compose_labels::PROJECT, service.own.project.clone()),
        (compose_labels::SERVICE, service.own.service.clone()),
        (compose_labels::ONE_OFF, if kept.one_off.is_some() { "True" } else { "False" }.to_owned()),
        (compose_labels::CONFIG_HASH, of_files.unwrap_or(&kept.hash).clone()),
        (compose_labels::VERSION, COMPOSE_VERSION.to_owned()),
    ];
    let given = kept.identity.labels.clone().into_iter().filter(|(name, _)| !is_own_label(name));
    given.chain(known.map(|(name, value)| (name.to_owned(), value))).collect()
}

fn health_config(check: Option<&EngineHealthCheck>) -> HealthConfig {
    let Some(check) = check else {
        return HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() };
    };
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).ok();
    HealthConfig {
        test: Some(check.test.clone()),
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        retries: Some(check.retries.into()),
        start_period: nanos(check.start_period),
        start_interval: check.start_interval.filter(|_| !check.start_period.is_zero()).and_then(nanos),
    }
}

/// Whether the compose file gives no name to the volume of a mount.
fn is_unnamed(mount: &Mount) -> bool {
    mount.volume_options.iter().flat_map(|options| &options.labels).any(|own| own.contains_key(SERVICE))
}

fn complete_volume(mount: &mut Mount, service: &TaskService, kept: &KeptContainer) {
    if is_unnamed(mount) {
        mount.source = match (&kept.one_off, kept.volumes_generation) {
            // The engine chooses a name, and removes the volume with the container.
            (Some(_), _) => None,
            (None, 0) => mount.source.take(),
            (None, generation) => mount.source.as_ref().map(|name| format!("{name}-{generation:x}")),
        };
    } else if let Some(key) = mount.source.as_ref().and_then(|name| kept.identity.volumes.get(name)) {
        let labels = [
            (compose_labels::PROJECT, service.own.project.as_str()),
            (compose_labels::VOLUME, key),
            (compose_labels::VERSION, COMPOSE_VERSION),
        ];
        let own = mount.volume_options.get_or_insert_default().labels.get_or_insert_default();
        own.extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}

/// Gives a new container the volumes of its predecessor, by their paths, where it would otherwise get unnamed ones.
/// `declared` are the paths of the volumes that its image declares.
pub(super) fn inherit_volumes(
    host: &mut HostConfig,
    volumes: &BTreeMap<String, String>,
    declared: &[String],
) {
    let is_same = |one: &str, other: &str| Path::new(one) == Path::new(other);
    for (path, name) in volumes {
        let mut mounts = host.mounts.iter_mut().flatten();
        if let Some(mount) =
            mounts.find(|mount| mount.target.as_deref().is_some_and(|own| is_same(own, path)))
        {
            if is_unnamed(mount) {
                mount.source = Some(name.clone());
            }
            continue;
        }
        let binds = host.binds.iter().flatten().filter_map(|bind| bind.split(':').nth(1));
        let mut taken = binds.chain(host.tmpfs.iter().flat_map(HashMap::keys).map(String::as_str));
        let is_free = !taken.any(|own| is_same(own, path));
        if is_free && is_anonymous(name) && declared.iter().any(|own| is_same(own, path)) {
            let (source, target) = (Some(name.clone()), Some(path.clone()));
            let mount = Mount { typ: Some(MountType::VOLUME), source, target, ..Mount::default() };
            host.mounts.get_or_insert_default().push(mount);
        }
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::docker::Parameter;

    use super::super::parameters;
    use super::*;

    fn planned(pairs: &[(&str, &str)]) -> ContainerPlan {
        let mut plan = ContainerPlan::default();
        for (key, value) in pairs {
            parameters::apply(Parameter::parse(key, value).expect(key), &mut plan);
        }
        plan
    }

    #[test]
    fn only_what_the_program_notices_makes_another_container() {
        let kept = KeptContainer::default();
        let of = |pairs: &[(&str, &str)]| digest(&planned(pairs), None, &kept, &[Ipv4Addr::new(10, 0, 0, 2)]);
        let plain = of(&[("network", "back")]);
        assert_eq!(plain, of(&[("network", "name=back,ip=10.0.0.2"), ("cpu-shares", "7")]));
        assert_ne!(plain, of(&[("network", "name=back,ip=10.0.0.3")]), "the user has chosen this address");
        assert_ne!(plain, of(&[("network", "back"), ("env", "A=1")]));
        let other = KeptContainer { hash: "2".to_owned(), ..KeptContainer::default() };
        assert_ne!(plain, digest(&planned(&[("network", "back")]), None, &other, &[]));
    }

    #[test]
    fn a_successor_gets_the_volumes_that_have_no_name() {
        let unnamed = "type=volume,source=shop_db_1,target=/data,volume-label=mesita/service=db";
        let mut host = planned(&[("mount", unnamed), ("mount", "type=volume,source=logs,target=/logs")]).host;
        let volumes = ["/data", "/logs", "/declared", "/gone"].into_iter().zip(["a", "b", "c", "d"]);
        let volumes = volumes.map(|(path, name)| (path.to_owned(), name.repeat(64))).collect();
        inherit_volumes(&mut host, &volumes, &["/declared/".to_owned()]);
        let sources: Vec<String> =
            host.mounts.into_iter().flatten().filter_map(|mount| mount.source).collect();
        assert_eq!(sources, ["a".repeat(64), "logs".to_owned(), "c".repeat(64)]);
    }
}
