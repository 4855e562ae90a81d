//! The parsed form of an app definition.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::backup_policy::BackupPolicy;
use mesita_api::deploy_policy::{DEPLOY_POLICY, DeployPolicy, UpdateOrder, UpdatePolicy};
use mesita_api::docker::Parameter;
use mesita_api::kept_container::KeptContainer;
use mesita_api::marathon::{App, UpgradeStrategy};
use mesita_api::replicas::{REPLICA, Replica};
use mesita_api::resources::{AcceptedReservations, Ranges, Resources, Scalar, Value};
use mesita_api::task_labels::{NETWORKS, NetworkSettings, networks};
use mesita_base::id::Role;

use super::coexist::{self, DataMount, FixedAddress};
use super::constraints::Constraint;
use super::health_checks::HealthCheckSpec;
use super::labels::{self, AppLabels, Dependency, RestartPolicy};
use super::persistent::PersistentVolumeSpec;
use super::pods::PodSpec;
use super::policies::Policies;
use super::ports::{self, HostPort, PortSpec, UsedPort};
use super::task_checks::{ReadinessSpec, StatusCheckSpec};

/// An amount that no agent has. It replaces an invalid amount, which only data of earlier versions can hold.
const IMPOSSIBLE_AMOUNT: Scalar = Scalar::from_milli(1_000_000_000_000_000);

/// The definition of an app or a pod, parsed for the service framework.
///
/// It is made once for each stored version, and shared. The registry keeps the canonical JSON, because `/v2` shows it.
/// An `AppSpec` never fails to parse: the rules of [`super::check`] apply when an app is submitted, and data of
/// earlier versions must stay readable.
#[derive(Clone, Debug)]
pub struct AppSpec {
    /// The definition as `/v2` shows it. Read from it only what needs no interpretation: texts and numbers. That of a
    /// pod has what pods and apps have in common.
    pub definition: App,
    /// The containers, if this is a pod.
    pub pod: Option<Box<PodSpec>>,
    /// The role in which the tasks run.
    pub role: Role,
    /// The network of the tasks.
    pub network: NetworkMode,
    /// The resources of each instance without its ports: those of its tasks, and those of its executor.
    pub resources: Resources,
    /// What the definition has in addition, but an instance does not need ([`super::default_reservation`]).
    pub default_reservation: Resources,
    /// The ports of the tasks, by position.
    pub ports: Vec<PortSpec>,
    /// The flags of `docker run`, by position. None for a malformed one.
    pub(super) parameters: Vec<Option<Parameter>>,
    /// Ports on the host in the parameters `publish`.
    published: Vec<UsedPort>,
    /// Placement constraints.
    pub constraints: Vec<Constraint>,
    /// Where the instances run and how they are replaced. Its constraints count only after [`AppSpec::placed`].
    pub deploy: DeployPolicy,
    /// What its other labels ask of the controllers.
    pub policies: Box<Policies>,
    /// Whether each node runs one instance. Only [`AppSpec::placed`] sets this.
    pub is_global: bool,
    /// Health checks.
    pub health_checks: Vec<HealthCheckSpec>,
    /// The check that tells during a deployment whether a task is ready.
    pub readiness: Option<ReadinessSpec>,
    /// The check whose result is only shown.
    pub status_check: Option<StatusCheckSpec>,
    /// Which instances are killed first.
    pub kill_selection: KillSelection,
    /// Whether ended tasks are started again.
    pub restart: RestartPolicy,
    /// The apps to wait for before the first start.
    pub depends_on: Vec<Dependency>,
    /// Set for a service of a project whose containers outlive their tasks.
    pub kept: Option<Box<KeptContainer>>,
    /// Set if the app is one replica of a service.
    pub replica: Option<Box<Replica>>,
    /// The data on its machine that a task uses.
    pub data: Vec<DataMount>,
    /// The addresses that each instance has in networks of its machine.
    pub(super) fixed_addresses: Vec<FixedAddress>,
    /// The persistent volumes of each instance.
    pub persistent_volumes: Vec<PersistentVolumeSpec>,
}

/// Resources with these amounts: CPUs, MiB of memory and of disk space, and GPUs.
pub(super) fn amounts(cpus: f64, mem: f64, disk: f64, gpus: u32) -> Resources {
    let mut resources = Resources::new();
    for (name, amount) in [("cpus", cpus), ("mem", mem), ("disk", disk), ("gpus", f64::from(gpus))] {
        let amount = Scalar::from_f64(amount).unwrap_or(IMPOSSIBLE_AMOUNT);
        resources.add(&Resources::one(name, Value::Scalar(amount)));
    }
    resources
}

/// The resources of the custom executor of an app. Agents run plain commands without an executor.
fn of_executor(app: &App) -> Resources {
    let given = app.executor_resources.filter(|_| app.custom_executor().is_some());
    given.map_or_else(Resources::new, |executor| amounts(executor.cpus, executor.mem, executor.disk, 0))
}

/// The flags of `docker run` in an app.
pub(super) fn flags(app: &App) -> &[mesita_api::marathon::Parameter] {
    let docker = app.container.as_ref().and_then(|container| container.docker.as_ref());
    docker.map(|docker| docker.parameters.as_slice()).unwrap_or_default()
}

/// The network of an app's tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// They share the network of their host.
    Host,
    /// They have a network of their own, with mapped ports.
    Bridge,
    /// They join the networks that the definition names.
    Named,
}

impl NetworkMode {
    fn of(app: &App) -> Self {
        if app.is_host_mode() {
            Self::Host
        } else if app.networks.iter().any(|network| network.mode == "container/bridge") {
            Self::Bridge
        } else {
            Self::Named
        }
    }
}

/// Which instances of an app are killed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillSelection {
    /// The youngest ones.
    YoungestFirst,
    /// The oldest ones.
    OldestFirst,
}

impl AppSpec {
    /// The dependencies that new tasks wait for.
    pub fn awaited_dependencies(&self) -> impl Iterator<Item = &Dependency> {
        let awaits_all = !self.kept.as_ref().is_some_and(|kept| kept.restarts_in_parallel);
        self.depends_on.iter().filter(move |dependency| awaits_all || dependency.is_followed)
    }

    /// Parses a valid definition.
    #[must_use]
    pub fn new(mut app: App) -> Self {
        super::add_default_port_indexes(&mut app.health_checks);
        let AppLabels { restart, mut depends_on, health, kept } = AppLabels::of(&app);
        let default_reservation = super::default_reservation::of(&app, kept.as_deref());
        let mut resources = amounts(app.cpus, app.mem, app.disk, app.gpus).without(&default_reservation);
        resources.add(&of_executor(&app));
        let parameters: Vec<Option<Parameter>> = flags(&app).iter().map(|flag| flag.parsed()).collect();
        let valid = || parameters.iter().flatten();
        // The engine can create a container before the others, unless it shares something with one of them.
        let is_create_only = kept.as_ref().is_some_and(|kept| kept.is_create_only);
        if is_create_only && valid().all(|parameter| parameter.shared_with_service().is_none()) {
            depends_on.clear();
        }
        let deploy = labels::deploy_policy(&app);
        Self {
            pod: None,
            role: Role::new(mesita_api::project_scope::task_role(&app)),
            network: NetworkMode::of(&app),
            resources,
            default_reservation,
            ports: ports::of_app(&app),
            published: ports::published(valid()),
            constraints: app.constraints.iter().map(|constraint| Constraint::new(constraint)).collect(),
            policies: Box::new(Policies::of(&app, &deploy)),
            deploy,
            is_global: false,
            health_checks: app
                .health_checks
                .iter()
                .map(|check| HealthCheckSpec::new(check, health.as_ref()))
                .collect(),
            readiness: ReadinessSpec::of(&app),
            status_check: StatusCheckSpec::of(&app),
            kill_selection: match app.kill_selection.as_str() {
                "OLDEST_FIRST" => KillSelection::OldestFirst,
                _ => KillSelection::YoungestFirst,
            },
            restart,
            depends_on,
            kept,
            replica: app.labels.get(REPLICA).and_then(|text| Replica::parse(text)).map(Box::new),
            data: coexist::data_of(&app, valid()),
            fixed_addresses: coexist::fixed_addresses_of(valid()),
            parameters,
            persistent_volumes: PersistentVolumeSpec::all(&app),
            definition: app,
        }
    }

    /// Reads the stored definition of an app. [`AppSpec::of_version`] reads those of pods, too.
    ///
    /// # Errors
    /// The data is damaged, or a later version of mesita wrote it.
    pub fn decode(definition: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(definition).map(Self::new)
    }

    /// The definition for a cluster of nodes, in which the placement of its [`DeployPolicy`] counts. A cluster on a
    /// developer's machine ignores that, as Docker Compose does.
    #[must_use]
    pub fn placed(&self) -> Self {
        let mut placed = Self { is_global: self.deploy.global, ..self.clone() };
        placed.constraints.extend(Constraint::of_policy(&self.deploy));
        placed
    }

    /// Whether the definition has constraints from [`AppSpec::placed`].
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.constraints.len() > self.definition.constraints.len()
    }

    /// The pace at which instances of this definition replace others, if the user has chosen one.
    #[must_use]
    pub fn update_policy(&self) -> Option<UpdatePolicy> {
        let is_rollback = self.kept.as_ref().is_some_and(|kept| kept.is_rollback);
        self.deploy.rollback.filter(|_| is_rollback).or(self.deploy.update)
    }

    /// Whether the user wants new instances to start first, even beside old ones that write to the same data.
    #[must_use]
    pub fn overlaps_on_data(&self) -> bool {
        let order = self.update_policy().and_then(|policy| policy.order);
        order == Some(UpdateOrder::StartFirst) && !self.has_exclusive_volume()
    }

    /// The app id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.definition.id
    }

    /// The id that a replica shares with the others of its service: `/shop/db` for `/shop/db-2`.
    #[must_use]
    pub fn replica_set_id(&self) -> Option<&str> {
        self.replica.as_ref().and_then(|_| crate::ids::replica_set(self.id()))
    }

    /// The definition without the number of replicas that its service has, which says nothing about this one.
    #[must_use]
    pub fn without_replica_count(&self) -> App {
        let mut app = self.definition.clone();
        if self.deploy.numbered_replicas.is_some() {
            let policy = DeployPolicy { numbered_replicas: None, ..self.deploy.clone() };
            app.labels.insert(DEPLOY_POLICY.to_owned(), serde_json::json!(policy).to_string());
        }
        app
    }

    /// The options of the app's Docker container.
    pub fn parameters(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().flatten()
    }

    /// The networks that agents create for the app.
    #[must_use]
    pub fn own_networks(&self) -> BTreeMap<String, NetworkSettings> {
        // The label was validated when the app was submitted.
        let label = self.definition.labels.get(NETWORKS);
        label.and_then(|text| networks(text).ok()).unwrap_or_default()
    }

    /// The declared backups of an earlier version that this one lacks, although it still mounts their volumes.
    pub fn ended_backups<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a BackupPolicy> {
        earlier.policies.backups.iter().filter(|old| {
            let is_same = |new: &BackupPolicy| new.volume == old.volume && new.to == old.to;
            self.volumes().any(|volume| volume == old.volume) && !self.policies.backups.iter().any(is_same)
        })
    }

    /// The number of instances that should run.
    #[must_use]
    pub fn instances(&self) -> usize {
        usize::try_from(self.definition.instances).unwrap_or(usize::MAX)
    }

    /// Whether a user has stopped the service or paused the job.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.stopped_scale.is_some())
    }

    /// Whether the framework may choose how to upgrade the app, because the app has Marathon's default
    /// `upgradeStrategy`. A default that the user wrote explicitly looks the same: every GET returns it, and tools
    /// send it back. An external volume that only one instance can use leaves no choice, whatever the strategy is.
    #[must_use]
    pub fn has_default_strategy(&self) -> bool {
        self.definition.upgrade_strategy == UpgradeStrategy::default() || self.has_exclusive_volume()
    }

    /// Whether the tasks use a volume that only one machine can attach at a time.
    #[must_use]
    pub fn has_exclusive_volume(&self) -> bool {
        self.data.iter().any(DataMount::is_exclusive)
    }

    /// The part of the resources of each instance that belongs to the custom executor of an app.
    #[must_use]
    pub fn custom_executor_resources(&self) -> Resources {
        of_executor(&self.definition)
    }

    /// The part of an agent's or an offer's resources that the tasks may use (`acceptedResourceRoles`).
    #[must_use]
    pub fn usable_resources(&self, resources: &Resources) -> Resources {
        resources.open_to(&self.role, self.accepted_reservations())
    }

    /// Which reservations the resources of the tasks may have.
    #[must_use]
    pub fn accepted_reservations(&self) -> AcceptedReservations {
        AcceptedReservations {
            unreserved: self.accepts_unreserved(),
            own_role: self.accepts_role(self.role.as_str()),
        }
    }

    /// Whether the tasks may use resources without a reservation.
    #[must_use]
    pub fn accepts_unreserved(&self) -> bool {
        self.accepts_role("*")
    }

    fn accepts_role(&self, role: &str) -> bool {
        let accepted = &self.definition.accepted_resource_roles;
        accepted.is_empty() || accepted.iter().any(|accepted| accepted == role)
    }

    /// The amount of a resource, in thousandths, that an instance counts against quota and in the load of its node.
    #[must_use]
    pub fn counted_milli(&self, name: &str) -> i64 {
        self.resources.milli(name) + self.default_reservation.milli(name)
    }

    /// The fixed ports of the host that are not port mappings.
    #[must_use]
    pub fn published_ports(&self) -> &[UsedPort] {
        &self.published
    }

    /// The resources of a task with these host ports. Zeros mean no port.
    #[must_use]
    pub fn resources_with(&self, ports: impl IntoIterator<Item = u32>) -> Resources {
        let numbers: BTreeSet<u64> = ports.into_iter().filter(|port| *port > 0).map(u64::from).collect();
        let mut resources = self.resources.clone();
        if let Ok(ranges) = Ranges::new(numbers.into_iter().map(|port| (port, port))) {
            resources.add(&Resources::one("ports", Value::Ranges(ranges)));
        }
        resources
    }

    /// The ports on its host that an instance with these port numbers uses.
    pub fn used_ports<'a>(&'a self, numbers: &'a [u32]) -> impl Iterator<Item = UsedPort> + 'a {
        let used = self.ports.iter().zip(numbers).filter(|(_, number)| **number > 0);
        used.map(|(port, number)| port.used(*number)).chain(self.published.iter().copied())
    }

    /// The ports on the host that every instance uses.
    pub fn fixed_ports(&self) -> impl Iterator<Item = UsedPort> + '_ {
        let fixed = self.ports.iter().filter_map(|port| match port.host {
            HostPort::Fixed(number) => Some(port.used(number)),
            HostPort::None | HostPort::Any => None,
        });
        fixed.chain(self.published.iter().copied())
    }

    /// The names of the volumes that the tasks mount.
    pub fn volumes(&self) -> impl Iterator<Item = &str> {
        self.data.iter().filter_map(DataMount::volume)
    }

    /// Whether a new instance always fits in the place of an instance of `old`, because it needs no more.
    #[must_use]
    pub fn fits_in_place_of(&self, old: &Self) -> bool {
        let host = |spec: &Self| -> Vec<HostPort> { spec.ports.iter().map(|port| port.host).collect() };
        old.resources.contains(&self.resources)
            && self.constraints == old.constraints
            && host(self) == host(old)
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::resources::Format;
    use serde_json::json;

    use super::*;

    #[test]
    fn reserved_resources_are_used_as_the_app_says() {
        let offered = Resources::parse("cpus:4;cpus(eng):1").expect("valid");
        let usable = |accepted: &[&str]| {
            let app = json!({ "id": "/a", "role": "eng", "acceptedResourceRoles": accepted });
            let spec = AppSpec::decode(app.to_string().as_bytes()).expect("an app");
            spec.usable_resources(&offered).to_string()
        };
        assert_eq!(usable(&[]), "cpus:4;cpus(eng):1");
        assert_eq!(usable(&["*"]), "cpus:4");
        assert_eq!(usable(&["eng"]), "cpus(eng):1");
    }

    #[test]
    fn amounts_become_resources() {
        let app = json!({ "id": "/a", "cpus": 0.5, "mem": 32, "constraints": [["rack", "LOVES"]] });
        let spec = AppSpec::decode(app.to_string().as_bytes()).expect("an app");
        let with_ports = spec.resources_with([31_001, 0, 31_000, 31_001]);
        assert_eq!(with_ports, Resources::parse("cpus:0.5;mem:32;ports:[31000-31001]").expect("valid"));
        assert_eq!(spec.resources_with([0]), Resources::parse("cpus:0.5;mem:32").expect("valid"));
        assert_eq!(with_ports.to_wire(Format::PostRefinement).len(), 3);
        assert!(matches!(spec.constraints[0].operator, super::super::Operator::Invalid));
        let absurd = AppSpec::new(App { cpus: f64::NAN, ..spec.definition });
        assert!(absurd.resources.milli("cpus") > 1_000_000_000, "it fits no offer");
    }
}
