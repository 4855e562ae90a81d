//! The state of the service framework, and the functions that the run loop calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mesita_api::v1;
use mesita_api::v1::scheduler::{self, call};
use mesita_base::deadlines::Deadlines;
use mesita_base::rng::Rng;
use mesita_base::time::{Mono, Now, Timestamp};
use mesita_controllers::{Eviction, Jobs, Nodes, Operations, Records, Releases};
use mesita_state::{Command, Reply, State};

use super::app_state::AppState;
use super::capacity::HoldProposals;
use super::default_load::DefaultLoad;
use super::definitions::AppDefinitions;
use super::demand::OfferDemand;
use super::departures::Drains;
use super::directory_reports::DirectoryReports;
use super::events::EventOutbox;
use super::host_ports::{OfferedPorts, PortIndex};
use super::instance_status::InstanceStatus;
use super::io::{Effect, Input};
use super::known_apps::KnownApps;
use super::link::MasterLink;
use super::maintenance::MaintenanceWindows;
use super::pending_launches::PendingLaunches;
use super::references::References;
use super::releases::ReleasedReservations;
use super::roles::RolesInUse;
use super::steps::DeploymentProgress;

/// An offer that no app could use.
#[derive(Clone, Debug)]
pub struct UnusedOffer {
    /// The offer.
    pub offer: v1::Offer,
    /// When the framework declined it.
    pub time: Timestamp,
}

/// The service framework.
#[derive(Debug)]
pub struct Services {
    pub(super) rng: Rng,
    pub(super) state: Arc<State>,
    /// The apps by id, also removed ones that still have instances.
    pub(super) apps: BTreeMap<String, AppState>,
    pub(super) known_apps: KnownApps,
    /// Apps with a damaged definition that the run loop has not reported to the operator yet.
    pub(super) unreported_damage: BTreeSet<String>,
    /// Instance ids by task id.
    pub(super) by_task: BTreeMap<String, String>,
    /// Apps that the next [`Services::settle`] compares with their desired state.
    pub(super) dirty_apps: BTreeSet<String>,
    /// When the framework looks at each app again if no event arrives.
    pub(super) timers: Deadlines<String>,
    pub(super) link: MasterLink,
    pub(super) nodes: Nodes,
    pub(super) drains: Drains,
    pub(super) windows: MaintenanceWindows,
    /// The quota of the roles.
    pub(super) sharing: Arc<mesita_registry::core::Sharing>,
    pub(super) demand: OfferDemand,
    pub(super) roles_in_use: RolesInUse,
    pub(super) progress: DeploymentProgress,
    pub(super) projects: Releases,
    pub(crate) jobs: Jobs,
    pub(crate) operations: Operations,
    /// The records of operations in `state`, parsed.
    pub(super) records: Records,
    /// The instances that a migration or a rebalancing replaces now.
    pub(super) eviction: Option<Eviction>,
    pub(super) launches: PendingLaunches,
    /// Tasks of this framework that run although the registry has no record of them, with their agent ids. The
    /// framework kills them.
    pub(super) unknown_tasks: BTreeMap<String, String>,
    pub(super) references: References,
    pub(super) offered_ports: OfferedPorts,
    pub(super) port_index: PortIndex,
    pub(super) default_load: DefaultLoad,
    pub(super) hold_proposals: HoldProposals,
    /// See [`Services::set_min_run`].
    pub(super) min_run: Duration,
    pub(super) releases: ReleasedReservations,
    /// The last unused offer of each host, while an app waits.
    pub(super) unused_offers: BTreeMap<String, UnusedOffer>,
    pub(super) directory_reports: DirectoryReports,
    pub(super) events: EventOutbox,
    /// Whether every master understands the ends and the volumes of instances.
    pub(super) has_extended_records: bool,
    /// Whether every master understands groups, pods, secrets and reserved resources.
    pub(super) has_complete_records: bool,
    /// Whether every master understands the records of copies.
    pub(super) has_copy_records: bool,
    /// Whether every master can continue a backup to a restic repository.
    pub(super) knows_repositories: bool,
    /// Whether all agents belong to one node. Then containers may reach each other by their own addresses (`forwarding`).
    pub(super) has_one_node: bool,
    /// Whether two nodes run on one machine. Their proxies could not agree on which one listens on a port.
    pub(super) nodes_share_machine: bool,
    /// The cluster stops, so all tasks end.
    pub(super) ends_all: bool,
    next_seq: u64,
    /// The number of the last proposal that the registry has answered.
    pub(super) committed_seq: u64,
}

impl Services {
    /// Creates the framework from the replicated state.
    #[must_use]
    pub fn new(state: Arc<State>, seed: u64) -> Self {
        let mut services = Self {
            rng: Rng::new(seed),
            state: Arc::new(State::default()),
            apps: BTreeMap::new(),
            known_apps: KnownApps::default(),
            unreported_damage: BTreeSet::new(),
            by_task: BTreeMap::new(),
            dirty_apps: BTreeSet::new(),
            timers: Deadlines::default(),
            link: MasterLink::new(state.framework_id()),
            nodes: Nodes::default(),
            drains: Drains::default(),
            windows: MaintenanceWindows::default(),
            sharing: Arc::default(),
            demand: OfferDemand::default(),
            roles_in_use: RolesInUse::default(),
            progress: DeploymentProgress::default(),
            projects: Releases::default(),
            jobs: Jobs::default(),
            operations: Operations::default(),
            records: Records::default(),
            eviction: None,
            launches: PendingLaunches::default(),
            unknown_tasks: BTreeMap::new(),
            references: References::default(),
            offered_ports: OfferedPorts::default(),
            port_index: PortIndex::default(),
            default_load: DefaultLoad::default(),
            hold_proposals: HoldProposals::default(),
            min_run: Duration::ZERO,
            releases: ReleasedReservations::default(),
            unused_offers: BTreeMap::new(),
            directory_reports: DirectoryReports::default(),
            events: EventOutbox::default(),
            has_extended_records: false,
            has_complete_records: false,
            has_copy_records: false,
            knows_repositories: false,
            has_one_node: false,
            nodes_share_machine: false,
            ends_all: false,
            next_seq: 0,
            committed_seq: 0,
        };
        services.on_state(state);
        services
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Now, effects: &mut Vec<Effect>) {
        let before = self.before_input(&input);
        match input {
            Input::State(state) => self.on_state(state),
            Input::Event(event) => self.on_event(*event, now, effects),
            Input::Disconnected => self.on_disconnected(now),
            Input::Committed { seq, reply } => self.on_committed(seq, &reply, now, effects),
            Input::Probed { task_id, index, result } => {
                self.on_probed(&task_id, index, Some(result), now, effects);
            }
            Input::ProbeIgnored { task_id, index } => self.on_probed(&task_id, index, None, now, effects),
            Input::ReadinessChecked { task_id, response } => {
                self.on_readiness_checked(&task_id, response, now);
            }
            Input::Kill { tasks } => self.kill_tasks(&tasks, now, effects),
            Input::ResetDelay { app_id } => self.end_delay(&app_id),
            Input::RenewLease { app_id } => self.projects.renew_lease(&app_id, now.mono),
            Input::Pruned { round, agent_id, result } => {
                self.run_controller(
                    |all| &mut all.projects,
                    |releases, view, context| releases.on_pruned(view, context, round, &agent_id, result),
                    now,
                    effects,
                );
            }
            Input::RollbackChecked { project, release, verdict } => {
                self.projects.on_rollback_checked(&project, release, verdict);
            }
            Input::ImagesLoaded { load, outcome } => self.on_images_loaded(load, outcome, now.mono),
            Input::RouteChecked { task_id, result } => self.on_route_checked(&task_id, result, now.mono),
            Input::AgentPinged { app_id, agent_id, has_answered } => {
                self.on_agent_pinged(&app_id, &agent_id, has_answered, now.mono)
            }
            Input::OrderAnswered { round, state } => self.operations.on_order_answered(round, state, now),
            Input::RepositoryAnswered { round, file, answer } => {
                self.operations.on_repository_answered(round, *file, *answer, now);
            }
            Input::OtherTasksListed { round, usage } => {
                let outcome = usage.map(|usage| self.set_other_tasks(usage));
                self.operations.on_other_tasks_listed(round, outcome, now.mono);
            }
            Input::FoldersInspected { agent_id, contents } => self.on_folders_inspected(agent_id, contents),
            Input::HandedOver { revision } => self.operations.on_handed_over(&self.state, revision),
            Input::Load(sample) => self.run_controller(
                |all| &mut all.operations,
                |operations, view, context| operations.on_load(view, context, sample),
                now,
                effects,
            ),
            Input::EndAll => {
                self.ends_all = true;
                self.mark_all_dirty();
            }
            Input::Tick => {}
        }
        self.after_input(before, effects);
    }

    /// Removes the differences between desired and actual state. The run loop calls this after each group of inputs.
    pub fn settle(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.report_damage(effects);
        self.follow_maintenance(now);
        self.subscribe(now, effects);
        if self.link.is_subscribed() {
            self.confirm_tasks(now, effects);
            self.reconcile_all(now, effects);
            self.reconcile_returned(now, effects);
            for app_id in self.timers.take_passed(now.mono) {
                self.mark_dirty(&app_id);
            }
            self.settle_dirty_apps(now, effects);
            self.update_roles(effects);
            self.ask_for_offers(now.mono, effects);
        } else {
            self.advance_drains(now, effects);
            self.advance_operations(now, effects);
        }
        if self.progress.take_check() {
            self.advance_deployments(effects);
        }
        self.advance_projects(now, effects);
        self.run_controller(
            |all| &mut all.jobs,
            |jobs, view, context| jobs.advance(view, context),
            now,
            effects,
        );
        self.release_events(effects);
    }

    /// A kill marks its app dirty again, because each ending instance changes how many others may end.
    fn settle_dirty_apps(&mut self, now: Now, effects: &mut Vec<Effect>) {
        loop {
            while let Some(app_id) = self.dirty_apps.pop_first() {
                self.settle_app(&app_id, now, effects);
                self.directory_reports.note(&app_id);
            }
            self.advance_drains(now, effects);
            self.advance_operations(now, effects);
            if self.dirty_apps.is_empty() {
                return;
            }
        }
    }

    /// When the run loop must call [`Services::settle`] again even if no input arrives. Always later than the last
    /// call.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let of_apps = [self.timers.first(), self.demand.next_deadline()];
        let others = [
            self.projects.next_deadline(),
            self.jobs.next_deadline(),
            self.operations.next_deadline(),
            self.drains.next_deadline(),
            self.windows.next_deadline(),
            self.link.next_deadline(self.is_needed()),
        ];
        of_apps.into_iter().filter(|_| self.link.is_subscribed()).chain(others).flatten().min()
    }

    pub(super) fn propose(&mut self, command: Command, effects: &mut Vec<Effect>) -> u64 {
        self.next_seq += 1;
        effects.push(Effect::Propose { seq: self.next_seq, command: Box::new(command) });
        self.next_seq
    }

    pub(super) fn call(
        &self,
        kind: call::Type,
        fill: impl FnOnce(&mut scheduler::Call),
        effects: &mut Vec<Effect>,
    ) {
        let mut call = scheduler::Call {
            framework_id: self.link.framework_id.clone(),
            r#type: Some(kind.into()),
            ..Default::default()
        };
        fill(&mut call);
        effects.push(Effect::Call(Box::new(call)));
    }

    /// Whether a proposal waits for the registry.
    pub(super) const fn has_open_proposal(&self) -> bool {
        self.committed_seq < self.next_seq
    }

    fn on_committed(&mut self, seq: u64, reply: &Reply, now: Now, effects: &mut Vec<Effect>) {
        self.committed_seq = self.committed_seq.max(seq);
        self.on_holds_committed(seq);
        let Some(number) = self.launches.on_committed(seq) else { return };
        if let Reply::Missing(app_id) = reply {
            // A user removed the app before the registry recorded the instance.
            self.launches.remove_app(number, app_id);
            self.mark_dirty(app_id);
        }
        let Some(launch) = self.launches.take_recorded(number) else { return };
        let apps: BTreeSet<String> =
            launch.tasks.iter().map(|(instance, _)| instance.app_id.clone()).collect();
        if launch.offer_invalid {
            self.cancel_launch(launch, effects);
        } else {
            self.accept(launch, now, effects);
        }
        for app_id in apps {
            self.mark_dirty(&app_id);
        }
    }

    /// Asserts the invariants that hold between inputs.
    ///
    /// # Panics
    /// An invariant does not hold, which is a bug.
    pub fn sanity_check(&self) {
        let statuses: Vec<&InstanceStatus> = self.all_statuses().collect();
        assert!(!self.apps.values().any(AppState::is_over), "nothing is kept of an app that is over");
        assert_eq!(statuses.len(), self.state.instances().len(), "one status for each instance");
        let tasks: usize = statuses.iter().map(|status| status.instance.task_ids().len()).sum();
        assert_eq!(self.by_task.len(), tasks, "the index of tasks");
        let recorded = |status: &InstanceStatus| {
            self.state.instances().get(&status.instance.instance_id) == Some(&status.instance)
        };
        assert!(statuses.into_iter().all(recorded), "each status belongs to a recorded instance");
        let is_known = |id: &String| self.app(id).is_some() != self.damage(id).is_some();
        assert!(self.state.apps().keys().all(is_known), "the definition of each app is read or damaged");
        let mut tasks = BTreeSet::new();
        for instance in self.state.instances().values() {
            assert!(tasks.insert(&instance.task_id), "two instances have the task {}", instance.task_id);
        }
        self.check_indexes();
    }

    /// Asserts that each index has what a search through all apps and instances would find.
    fn check_indexes(&self) {
        self.launches.sanity_check();
        self.check_port_index();
        self.check_default_load();
        let definitions = || self.apps.values().filter_map(AppState::definitions);
        let mut versions = definitions().flat_map(AppDefinitions::versions);
        assert!(versions.all(|version| self.references.has(&version.app)), "the index of what apps need");
        let known = &self.known_apps.apps;
        let is_known = |app: &AppDefinitions| {
            let own = &app.current.stored;
            known.get(own.id()).is_some_and(|known| Arc::ptr_eq(known, own))
        };
        assert!(definitions().all(is_known), "requests know the definition of each app");
        assert_eq!(known.ids().count(), definitions().count(), "requests know no other apps");
        known.sanity_check();
    }
}
