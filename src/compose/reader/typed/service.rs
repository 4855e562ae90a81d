//! Reads a service.

use std::collections::BTreeMap;

use mesita_api::docker::ENGINE_LOG_DRIVERS;

use super::references::{References, Target};
use super::{build, ingress, mounts, network, process, resources, schedule};
use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::{
    Condition, Dependency, KeyPositions, Mount, NetworkMode, PullPolicy, Restart, Rollout, Service,
    SharedNamespace, WatchAction, WatchRule,
};
use crate::reader::node::Node;
use crate::reader::not_honoured;
use crate::reader::problem::{Definition, Position, ProblemKind, WarningKind};
use crate::reader::texts::Texts;

/// Reads a service. `texts` has the environment files; None leaves them out.
pub(super) fn service(
    fields: &mut Fields<'_>,
    references: &References<'_>,
    texts: Option<&Texts<'_>>,
) -> Service {
    let deploy = fields.mapping("deploy", resources::deploy).unwrap_or_default();
    let restart = fields.non_empty("restart").and_then(|cursor| restart(&cursor));
    let replicas = resources::replicas(fields, &deploy);
    let is_for_swarm = deploy.replicas.is_some() || deploy.rollout.policy.global;
    let relies_on_swarm_restarts = is_for_swarm && deploy.restart.or(restart).is_none();
    let mounts = all_mounts(fields, references);
    let mut files =
        |key, kind, folder| fields.or_empty(key, |list| mounts::files(list, kind, folder, references));
    let secrets = files("secrets", Definition::Secret, "/run/secrets/");
    let configs = files("configs", Definition::Config, "/");
    let (log_driver, log_options) = logging(fields);
    let mut service = Service {
        position: fields.cursor.place.position(),
        keys: key_positions(fields.cursor.node),
        one_off: None,
        image: fields.text("image"),
        build: fields.read("build", |cursor| build::build(cursor, references)),
        platform: fields.text("platform").filter(|text| !text.is_empty()),
        pull_policy: fields.read("pull_policy", pull_policy).unwrap_or_default(),
        profiles: fields.texts("profiles"),
        container_name: fields.text("container_name"),
        replicas,
        restart: deploy.restart.or(restart).unwrap_or_default(),
        rollout: Rollout { relies_on_swarm_restarts, ..deploy.rollout.clone() },
        depends_on: fields.or_empty("depends_on", |cursor| dependencies(cursor, references)),
        healthcheck: fields.mapping("healthcheck", process::healthcheck),
        labels: process::labels(fields, texts),
        process: process::process(fields, texts),
        hooks: process::hooks(fields),
        networking: network::networking(fields, references),
        mounts,
        volumes_from: Vec::new(),
        secrets,
        configs,
        resources: resources::resources(fields, deploy),
        security: resources::security(fields, references, texts),
        log_driver,
        log_options,
        shows_output: fields.read("attach", Cursor::boolean).unwrap_or(true),
        ingress: Vec::new(),
        schedule: None,
        has_templates: false,
        replica: None,
        primary_check: None,
        folders: Default::default(),
        watch: watch(fields),
    };
    fields.get("extends");
    for (key, _) in not_honoured::REFUSED_SERVICE_KEYS {
        fields.get(key);
    }
    add_implied_dependencies(&mut service);
    fields.mapping("x-mesita", |fields| read_extensions(fields, references, &mut service));
    if references.are_checked {
        check(&service, fields);
    }
    service
}

/// Reads `volumes`, `tmpfs` and `use_api_socket`.
fn all_mounts(fields: &mut Fields<'_>, references: &References<'_>) -> Vec<Mount> {
    let mut mounts = fields.or_empty("volumes", |list| mounts::mounts(list, references));
    for mount in fields.or_empty("tmpfs", mounts::tmpfs) {
        if mounts.iter().any(|other| other.target == mount.target) {
            fields.cursor.problem(ProblemKind::conflict(format!("volumes at {}", mount.target), "tmpfs"));
        }
        mounts.push(mount);
    }
    mounts::add_engine_socket(fields, &mut mounts);
    mounts
}

/// Reads `x-mesita`, which has the keys that the Compose Specification lacks.
fn read_extensions(fields: &mut Fields<'_>, references: &References<'_>, service: &mut Service) {
    service.ingress = fields.or_empty("ingress", |cursor| ingress::rules(cursor, references));
    service.schedule = fields.read("schedule", schedule::schedule);
    service.rollout.policy.autoscale = fields.read("autoscale", super::autoscale::autoscale);
    service.folders =
        fields.mapping("folders", |fields| mounts::folder_rules(fields, &service.mounts)).unwrap_or_default();
    super::replicas::read(fields, service);
}

fn key_positions(service: &Node) -> KeyPositions {
    let entries = service.entries().iter();
    KeyPositions(entries.map(|entry| (entry.key.clone(), entry.at.position())).collect())
}

/// Reports what a service that runs must or must not have.
fn check(service: &Service, fields: &Fields<'_>) {
    // `extends` is still there if it could not be resolved. Then the image may be what is missing.
    let is_complete = fields.cursor.node.get("extends").is_none();
    let is_container = service.position_of("provider").is_none();
    if service.image.is_none() && service.build.is_none() && is_complete && is_container {
        fields.cursor.missing("image or build");
    }
    if service.replicas > 1 && service.container_name.is_some() {
        fields.cursor.problem(ProblemKind::conflict("container_name", "more than one container"));
    }
}

fn restart(cursor: &Cursor<'_>) -> Option<Restart> {
    let expected = "no, always, unless-stopped, on-failure or on-failure:N";
    cursor.parsed(expected, |text| match text {
        // `no` without quotes is false in YAML 1.1.
        "no" | "false" => Some(Restart::No),
        "always" => Some(Restart::Always),
        "unless-stopped" => Some(Restart::UnlessStopped),
        "on-failure" => Some(Restart::OnFailure { max_attempts: None }),
        _ => Some(Restart::OnFailure { max_attempts: Some(text.strip_prefix("on-failure:")?.parse().ok()?) }),
    })
}

fn pull_policy(cursor: &Cursor<'_>) -> Option<PullPolicy> {
    let expected = "always, missing, never, build, refresh, daily, weekly or every_12h";
    let refresh = || {
        cursor.has_no_effect(not_honoured::PULL_INTERVAL);
        PullPolicy::Always
    };
    cursor.parsed(expected, |text| match text {
        "always" => Some(PullPolicy::Always),
        "missing" | "if_not_present" => Some(PullPolicy::Missing),
        "never" => Some(PullPolicy::Never),
        "build" => Some(PullPolicy::Build),
        "refresh" | "daily" | "weekly" => Some(refresh()),
        _ => text.strip_prefix("every_").filter(|period| !period.is_empty()).map(|_| refresh()),
    })
}

/// Reads `depends_on`: a list of services, or a mapping from services to conditions.
fn dependencies(cursor: &Cursor<'_>, references: &References<'_>) -> BTreeMap<String, Dependency> {
    let mut dependencies = BTreeMap::new();
    for (name, entry) in cursor.names() {
        let mut dependency = started(entry.place.position());
        let is_required = entry.fields(|fields| read_dependency(fields, &mut dependency)).unwrap_or(true);
        dependency.is_optional = !is_required;
        if can_wait_for(&entry, name, is_required, references) {
            dependencies.insert(name.to_owned(), dependency);
        }
    }
    dependencies
}

/// A service that must only have started.
pub(super) fn started(position: Position) -> Dependency {
    Dependency { position, condition: Condition::Started, is_followed: false, is_optional: false }
}

/// Reads the condition. Returns whether the other service must exist.
fn read_dependency(fields: &mut Fields<'_>, dependency: &mut Dependency) -> bool {
    let conditions = [
        ("service_started", Condition::Started),
        ("service_healthy", Condition::Healthy),
        ("service_completed_successfully", Condition::Completed),
    ];
    if let Some(condition) = fields.read("condition", |cursor| cursor.choice(&conditions)) {
        dependency.condition = condition;
    }
    dependency.is_followed = fields.flag("restart");
    fields.read("required", Cursor::boolean).unwrap_or(true)
}

/// Whether a service can wait for another one. Reports those that do not exist.
fn can_wait_for(entry: &Cursor<'_>, name: &str, is_required: bool, references: &References<'_>) -> bool {
    match references.definitions.get(Definition::Service, name) {
        // For services that profiles enable, people write `required: false`.
        Some(Target::Unusable(_)) if !is_required => return false,
        None if !is_required => {
            entry.warning(WarningKind::OptionalDependency { service: name.to_owned() });
            return false;
        }
        _ => {}
    }
    references.check(entry, Definition::Service, name);
    true
}

/// Adds the services whose networks or processes this one uses: they must have started.
fn add_implied_dependencies(service: &mut Service) {
    for link in &service.networking.links {
        let dependency = started(service.position.clone());
        service.depends_on.entry(link.service.clone()).or_insert(dependency);
    }
    let namespaces = [service.security.ipc.clone(), service.security.pid.clone()];
    for namespace in namespaces {
        if let Some(SharedNamespace::Service(owner)) = namespace {
            network::follow_owner(service, owner);
        }
    }
    if let NetworkMode::Service(owner) = &service.networking.mode {
        let owner = owner.clone();
        network::follow_owner(service, owner);
    }
}

/// Reads `logging`: the driver, unless the log stays with the engine, and the options.
fn logging(fields: &mut Fields<'_>) -> (Option<String>, BTreeMap<String, String>) {
    let read = |fields: &mut Fields<'_>| {
        let options = fields.text_pairs("options");
        let Some(cursor) = fields.non_empty("driver") else { return (None, options) };
        let driver = cursor.text();
        if driver.as_deref() == Some("none") {
            cursor.has_no_effect(not_honoured::NO_LOG);
            return (None, BTreeMap::new());
        }
        (driver.filter(|driver| !ENGINE_LOG_DRIVERS.contains(&driver.as_str())), options)
    };
    fields.mapping("logging", read).unwrap_or_default()
}

/// Reads `develop.watch`.
fn watch(fields: &mut Fields<'_>) -> Vec<WatchRule> {
    let rules = |list: &Cursor<'_>| list.items().iter().filter_map(|rule| rule.fields(watch_rule)?).collect();
    fields.mapping("develop", |fields| fields.or_empty("watch", rules)).unwrap_or_default()
}

fn watch_rule(fields: &mut Fields<'_>) -> Option<WatchRule> {
    let command = fields.mapping("exec", |fields| process::hook(fields, false));
    let names = ["rebuild", "restart", "sync", "sync+restart", "sync+exec"].map(|name| (name, name));
    let action = fields.required("action").and_then(|cursor| cursor.choice(&names));
    let path = fields.required("path").and_then(|cursor| Some(cursor.node.at.path(&cursor.text()?)));
    let target = fields.text("target");
    let (ignore, include) = (fields.texts("ignore"), fields.texts("include"));
    let has_old_initial_sync = fields.flag("x-initialSync");
    let initial_sync = fields.flag("initial_sync") || has_old_initial_sync;
    let action = match action? {
        "rebuild" => WatchAction::Rebuild,
        "restart" => WatchAction::Restart,
        "sync" => WatchAction::Sync,
        "sync+restart" => WatchAction::SyncAndRestart,
        _ => WatchAction::SyncAndExec(command.unwrap_or_default()),
    };
    if target.is_none() && !matches!(action, WatchAction::Rebuild | WatchAction::Restart) {
        fields.cursor.missing("target");
    }
    if matches!(&action, WatchAction::SyncAndExec(exec) if exec.command.is_empty()) {
        fields.cursor.missing("exec.command");
    }
    Some(WatchRule { path: path?, action, target, ignore, include, initial_sync, has_old_initial_sync })
}
