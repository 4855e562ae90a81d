//! Tests of transfers, backups, migrations and rebalancing on three nodes: `a` and `b` in zone `x`, and `c` in zone
//! `y`. The masters issue no stamps here, as during an upgrade; `copies` covers stamps.

use mesita_api::marathon::MarathonError;
use mesita_api::migration::{MachineSet, MigrationRequest, RebalanceRequest, Route};
use mesita_api::transfers::{BackupStore, OperationRequest, ScheduleRequest, TransferRequest};
use mesita_api::v1::TaskState::{TaskRunning, TaskUnreachable};
use mesita_api::volume_orders::{DataSize, OrderState, Step, TransferError, VolumeOrder};
use mesita_controllers::{OtherTasks, OtherUsage, all_backups, old_copies};
use mesita_state::Command;
use serde_json::{Value, json};

use crate::core::departures_tests::{Nodes, database};
use crate::core::script_tests::{app, seconds};
use crate::core::{AgentAvailability, Effect, Input};

pub(super) const DONE: OrderState =
    OrderState::Done(DataSize { bytes: 7, active_bytes: 0, files: 1, is_of_other_volume: false });

pub(super) fn cluster(apps: &[Value]) -> Nodes {
    let mut nodes = Nodes::running(apps);
    nodes.script.core.set_job_records(true);
    nodes.script.settle();
    nodes
}

/// A cluster whose database runs on `a`.
fn with_database() -> Nodes {
    let nodes = cluster(&[database(&json!({}))]);
    assert_eq!(nodes.hosts("/db"), "a");
    nodes
}

pub(super) fn move_to(node: &str) -> TransferRequest {
    TransferRequest::Move { volume: "data".to_owned(), to: node.to_owned(), leaves_host_paths: false }
}

pub(super) fn store() -> BackupStore {
    BackupStore::Node { node: "node-c".to_owned(), agent_id: String::new(), directory: None }
}

fn east_to_west() -> Route {
    let zone = |name: &str| MachineSet::Zone(name.to_owned());
    Route { from: zone("x"), to: zone("y"), leaves_host_paths: false }
}

impl Nodes {
    pub(super) fn ask(&mut self, request: &OperationRequest) -> Result<Value, MarathonError> {
        let (document, update) = self.script.core.answer_operation(request, self.script.now)?;
        update.into_iter().for_each(|update| self.script.apply(Command::Operations(Box::new(update))));
        self.script.commit();
        Ok(json!(document))
    }

    pub(super) fn begin(&mut self, request: TransferRequest) -> Result<Value, MarathonError> {
        self.ask(&OperationRequest::Begin { request: Box::new(request), is_dry_run: false })
    }

    pub(super) fn transfer(&mut self, number: u64) -> Value {
        self.ask(&OperationRequest::Transfer(number)).expect("a transfer")
    }

    /// Answers the open orders, and returns them.
    fn answer(&mut self, state: &OrderState) -> Vec<VolumeOrder> {
        let is_order = |effect: &mut Effect| matches!(effect, Effect::OrderVolumes { .. });
        let mut orders = Vec::new();
        for effect in self.script.effects.extract_if(.., is_order).collect::<Vec<_>>() {
            let Effect::OrderVolumes { round, order } = effect else { continue };
            self.script.handle(Input::OrderAnswered { round, state: state.clone() });
            self.script.commit();
            orders.push(*order);
        }
        orders
    }

    /// Lets the nodes do all that the framework asks for, for so many seconds. Returns the orders.
    fn obey(&mut self, duration: u64) -> Vec<VolumeOrder> {
        let mut orders = Vec::new();
        for _ in 0..duration {
            orders.extend(self.answer(&DONE));
            self.end_killed();
            self.start_all();
            for effect in std::mem::take(&mut self.script.effects) {
                let Effect::SetAvailability { agent_id, drains } = effect else {
                    self.script.effects.push(effect);
                    continue;
                };
                let new = if drains { AgentAvailability::Drained } else { AgentAvailability::Active };
                self.change(agent_id.trim_start_matches("agent-"), |agent| agent.availability = new);
            }
            self.script.run_for(seconds(1));
        }
        orders
    }

    /// Begins a move to `b`, and lets it come as far as the stop of the database.
    fn stop_for_move(&mut self) {
        self.begin(move_to("node-b")).expect("begun");
        self.answer(&DONE);
        assert_eq!(self.script.take_kills(), Vec::<String>::new(), "it runs during the first copy");
        self.answer(&DONE);
        assert_eq!(self.answer(&DONE), [], "the last copy waits for its end");
        assert_eq!(self.end_killed(), ["/db on a"]);
        assert_eq!(self.start_all(), Vec::<String>::new(), "it starts nowhere");
    }
}

#[test]
fn a_service_stops_only_for_the_last_copy_and_starts_on_the_target() {
    let mut nodes = with_database();
    nodes.stop_for_move();
    let reasons = nodes.script.core.reasons("/db", nodes.script.now.mono).join("; ");
    assert!(reasons.contains("stopped for the move of data to node-b"), "{reasons}");
    let orders = nodes.answer(&DONE);
    assert!(
        matches!(&orders[0].step, Step::Send { to, is_final: true, .. } if to == "agent-b"),
        "{orders:?}"
    );
    assert_eq!(nodes.transfer(1)["phase"], "starting");
    nodes.start_all();
    assert_eq!((nodes.hosts("/db"), &nodes.transfer(1)["phase"]), ("b".to_owned(), &json!("done")));
    let copies: Vec<String> =
        old_copies(&nodes.script.core, "data").into_iter().map(|one| one.machine.name).collect();
    assert_eq!(copies, ["node-a"]);
}

#[test]
fn a_new_leader_keeps_the_service_stopped_and_finishes_the_move() {
    let mut nodes = with_database();
    nodes.stop_for_move();
    nodes.script.new_term();
    nodes.script.core.set_job_records(true);
    nodes.tell_agents();
    nodes.script.subscribe();
    assert_eq!(nodes.start_all(), Vec::<String>::new());
    nodes.obey(5);
    assert_eq!((nodes.hosts("/db"), &nodes.transfer(1)["phase"]), ("b".to_owned(), &json!("done")));
}

#[test]
fn a_move_and_a_restore_hold_the_room_of_the_stopped_service() {
    let held =
        |nodes: &Nodes| String::from_iter(nodes.script.state.capacity().iter().map(|hold| &*hold.host));
    let mut nodes = with_database();
    nodes.script.core.set_hold_records(true);
    nodes.stop_for_move();
    assert_eq!(held(&nodes), "ab", "the service returns to the source if the last copy fails");
    nodes.obey(5);
    assert_eq!([nodes.hosts("/db"), held(&nodes)], ["b", "b"]);

    let volume = || "data".to_owned();
    let backup = TransferRequest::Backup {
        volume: volume(),
        store: Some(store()),
        hooks: None,
        copy: None,
        pauses: false,
    };
    nodes.begin(backup).expect("begun");
    nodes.obey(8);
    let restore = TransferRequest::Restore {
        volume: volume(),
        backup: None,
        file: None,
        to: None,
        only: false,
        refuses_other_volume: false,
    };
    nodes.begin(restore).expect("begun");
    while nodes.end_killed().is_empty() {
        assert_ne!(nodes.answer(&DONE), []);
    }
    assert_eq!(held(&nodes), "b");
    nodes.obey(5);
    assert_eq!([nodes.hosts("/db"), held(&nodes)], ["b", "b"]);
}

#[test]
fn a_service_goes_on_with_its_old_data_if_the_last_copy_fails() {
    let mut nodes = with_database();
    nodes.stop_for_move();
    nodes.answer(&OrderState::Failed(TransferError::lasting("the disk is full")));
    nodes.start_all();
    let transfer = nodes.transfer(1);
    assert_eq!((&transfer["phase"], &transfer["problem"]), (&json!("failed"), &json!("the disk is full")));
    assert_eq!(nodes.hosts("/db"), "a");
}

#[test]
fn a_service_does_not_wait_for_a_target_that_is_down() {
    let mut nodes = with_database();
    nodes.stop_for_move();
    let epoch = nodes.transfer(1)["epoch"].as_u64();
    nodes.change("b", |agent| agent.is_reachable = false);
    nodes.script.commit();
    nodes.start_all();
    let transfer = nodes.transfer(1);
    assert_eq!((nodes.hosts("/db"), &transfer["problem"]), ("a".to_owned(), &json!("node-b is down")));
    assert!(transfer["epoch"].as_u64() > epoch, "late orders of the first attempt count no more");
    nodes.change("b", |agent| agent.is_reachable = true);
    nodes.obey(10);
    assert_eq!(nodes.hosts("/db"), "b");
}

#[test]
fn a_move_that_cannot_succeed_is_refused_before_anything_stops() {
    let mut nodes = cluster(&[database(&json!({ "constraints": ["node.labels.zone == x"] }))]);
    let unknown =
        TransferRequest::Move { volume: "dta".to_owned(), to: "b".to_owned(), leaves_host_paths: false };
    nodes.change("b", |agent| agent.availability = AgentAvailability::Drained);
    for (request, words) in [
        (move_to("node-a"), "already on node-a"),
        (move_to("node-b"), "node-b is not accepting tasks"),
        (move_to("node-c"), "/db cannot run there"),
        (move_to("node-d"), "no agent node named node-d"),
        (unknown, "did you mean data?"),
    ] {
        let refusal = nodes.begin(request).expect_err(words).to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
    assert_eq!((nodes.answer(&DONE), nodes.script.take_kills()), (vec![], vec![]));
}

#[test]
fn a_schedule_keeps_its_last_backups_and_those_of_users() {
    let mut nodes = with_database();
    nodes
        .begin(TransferRequest::Backup {
            volume: "data".to_owned(),
            store: None,
            hooks: None,
            copy: None,
            pauses: false,
        })
        .expect("begun");
    nodes.obey(5);
    let (cron, time_zone) = ("* * * * *".to_owned(), "UTC".to_owned());
    let schedule = ScheduleRequest { cron, time_zone, keep: 2, store: store(), hooks: None };
    nodes.ask(&OperationRequest::Schedule("data".to_owned(), Box::new(schedule))).expect("set");
    let mut orders = Vec::new();
    while nodes.ask(&OperationRequest::Transfer(5)).is_err() && orders.len() < 100 {
        orders.extend(nodes.obey(61));
    }
    orders.extend(nodes.obey(10));
    let numbers: Vec<u64> = all_backups(&nodes.script.core).iter().map(|backup| backup.number).collect();
    assert_eq!(numbers, [1, 4, 5]);
    let deleted = orders.iter().filter(|order| matches!(order.step, Step::Delete(_)));
    assert_eq!(deleted.map(|order| order.agent_id.as_str()).collect::<Vec<_>>(), ["agent-c", "agent-c"]);
}

#[test]
fn a_service_of_a_lost_machine_starts_from_its_last_backup() {
    let mut nodes = with_database();
    let backup = TransferRequest::Backup {
        volume: "data".to_owned(),
        store: Some(store()),
        hooks: None,
        copy: None,
        pauses: false,
    };
    nodes.begin(backup).expect("begun");
    nodes.obey(8);
    let lost = nodes.script.tasks_of("/db");
    let restore = TransferRequest::Restore {
        volume: "data".to_owned(),
        backup: None,
        file: None,
        to: None,
        only: false,
        refuses_other_volume: false,
    };
    nodes.begin(restore.clone()).expect("begun before the loss is known");
    nodes.change("a", |agent| agent.is_reachable = false);
    nodes.report(&lost, TaskUnreachable);
    assert_eq!(
        nodes.transfer(2)["problem"],
        "node-a is down; run the restore again to place the data on another node"
    );
    nodes.begin(restore).expect("begun");
    let orders: Vec<VolumeOrder> = (0..3).flat_map(|_| nodes.answer(&DONE)).collect();
    assert_eq!(nodes.transfer(3)["phase"], "starting");
    nodes.obey(10);
    assert!(
        orders.iter().any(|order| order.step == Step::Install && order.agent_id == "agent-b"),
        "{orders:?}"
    );
    assert_eq!((nodes.hosts("/db"), &nodes.transfer(3)["phase"]), ("b".to_owned(), &json!("done")));
}

#[test]
fn a_migration_can_be_paused_continued_and_reversed() {
    let mut nodes = cluster(&[database(&json!({})), app("/web", 3, json!({}))]);
    let migrate =
        |nodes: &mut Nodes, request| nodes.ask(&OperationRequest::Migrate(request)).expect("accepted");
    let plan = migrate(&mut nodes, MigrationRequest::Plan(east_to_west()));
    let actions: Vec<&Value> =
        plan["steps"].as_array().expect("steps").iter().map(|step| &step["action"]).collect();
    assert_eq!(actions, ["replace", "move", "drain"]);

    migrate(&mut nodes, MigrationRequest::Begin(east_to_west()));
    assert_eq!(nodes.script.take_kills(), Vec::<String>::new(), "no instance ends before its successor runs");
    migrate(&mut nodes, MigrationRequest::Pause);
    nodes.obey(20);
    assert_eq!((nodes.hosts("/web"), nodes.hosts("/db")), ("ccc".to_owned(), "a".to_owned()));

    migrate(&mut nodes, MigrationRequest::Continue);
    nodes.obey(20);
    assert_eq!(nodes.hosts("/db"), "c");
    assert_eq!(nodes.ask(&OperationRequest::Migration).expect("one")["state"], "done");

    migrate(&mut nodes, MigrationRequest::Reverse);
    nodes.obey(30);
    assert!(
        !nodes.hosts("/web").contains('c') && nodes.hosts("/web").len() == 3 && nodes.hosts("/db") != "c"
    );
    assert_eq!(nodes.ask(&OperationRequest::Migration).expect("one")["state"], "done");
}

#[test]
fn a_reversal_that_a_client_repeats_happens_once() {
    let mut nodes = cluster(&[app("/web", 3, json!({}))]);
    let reverse = |route| OperationRequest::Migrate(MigrationRequest::ReverseOf(route));
    nodes.ask(&OperationRequest::Migrate(MigrationRequest::Begin(east_to_west()))).expect("begun");
    nodes.obey(20);
    assert_eq!(nodes.hosts("/web"), "ccc");

    for _ in 0..2 {
        nodes.ask(&reverse(east_to_west())).expect("accepted");
    }
    nodes.obey(30);
    assert!(!nodes.hosts("/web").contains('c'), "{}", nodes.hosts("/web"));

    let other = Route { to: MachineSet::Zone("north".to_owned()), ..east_to_west() };
    let refusal = nodes.ask(&reverse(other)).expect_err("no such migration");
    assert!(refusal.to_string().contains("nothing was reversed"), "{refusal}");
}

#[test]
fn a_migration_without_room_moves_nothing() {
    let mut nodes = cluster(&[app("/big", 3, json!({ "cpus": 5 })), app("/a", 3, json!({}))]);
    let refusal =
        nodes.ask(&OperationRequest::Migrate(MigrationRequest::Begin(east_to_west()))).expect_err("no room");
    assert!(refusal.to_string().contains("/big cannot be placed"), "{refusal}");
    nodes.obey(5);
    assert_eq!(nodes.hosts("/a"), "abc");
}

/// A cluster to which `c` has just returned, empty.
fn uneven() -> Nodes {
    let mut nodes = cluster(&[]);
    nodes.change("c", |agent| agent.is_reachable = false);
    nodes.script.put(&[app("/web", 6, json!({})), database(&json!({}))]);
    nodes.obey(3);
    nodes.change("c", |agent| agent.is_reachable = true);
    assert_eq!(nodes.hosts("/web"), "aaabbb");
    nodes
}

#[test]
fn a_rebalancing_ends_an_instance_only_when_its_successor_runs() {
    let mut nodes = uneven();
    let (plan, data) = (nodes.ask(&OperationRequest::Rebalancing).expect("a plan"), nodes.hosts("/db"));
    assert_eq!(plan["moves"].as_array().map(Vec::len), Some(2), "{plan}");
    nodes.ask(&OperationRequest::Rebalance(RebalanceRequest::Begin)).expect("begun");
    let launched = nodes.launch();
    nodes.script.run_for(seconds(10));
    assert_eq!((launched.len(), nodes.script.take_kills()), (1, vec![]));
    nodes.report(&launched, TaskRunning);
    nodes.obey(10);
    assert_eq!((nodes.hosts("/web"), nodes.hosts("/db")), ("aabbcc".to_owned(), data));
    assert_eq!(nodes.ask(&OperationRequest::Rebalancing).expect("a state")["isRunning"], false);
}

#[test]
fn the_automatic_rebalancing_moves_one_instance_in_each_interval() {
    let mut nodes = uneven();
    nodes.obey(100);
    assert_eq!(nodes.hosts("/web"), "aaabbb", "it is off by default");
    nodes.ask(&OperationRequest::Rebalance(RebalanceRequest::Automatic(Some(60)))).expect("set");
    let on_c = |nodes: &mut Nodes, duration| {
        nodes.obey(duration);
        nodes.hosts("/web").matches('c').count()
    };
    assert_eq!([55, 20, 60, 200].map(|duration| on_c(&mut nodes, duration)), [0, 1, 2, 2]);
}

#[test]
fn a_move_whose_service_cannot_start_can_be_canceled_and_reversed() {
    let mut nodes = with_database();
    nodes.stop_for_move();
    nodes.answer(&DONE);
    assert_eq!(nodes.transfer(1)["phase"], "starting");
    let refusal = nodes.begin(move_to("node-a")).expect_err("locked").to_string();
    assert!(refusal.contains("`mesita volume cancel 1`"), "{refusal}");

    nodes.ask(&OperationRequest::Cancel(1)).expect("canceled");
    let ended = nodes.transfer(1);
    assert_eq!(ended["phase"], "failed", "`cancelled` would say that the data has not moved");
    assert_eq!(ended["problem"], "the data is now on node-b, but the wait for its services was canceled");
    assert!(nodes.ask(&OperationRequest::Cancel(1)).is_err());
    nodes.begin(move_to("node-a")).expect("begun");
    nodes.obey(10);
    assert_eq!((nodes.hosts("/db").as_str(), &nodes.transfer(2)["phase"]), ("a", &json!("done")));
}

#[test]
fn a_volume_does_not_move_to_a_node_without_docker() {
    let mut nodes = with_database();
    nodes.change("b", |agent| agent.conditions.lacks_engine = true);
    let refusal = nodes.begin(move_to("node-b")).expect_err("rejected").to_string();
    assert!(refusal.contains("node-b does not run Docker"), "{refusal}");
}

impl Nodes {
    /// Begins a move to `b` in a cluster with another framework, and completes its first copy.
    fn copy_next_to_another_framework(&mut self) {
        self.script.core.nodes.has_other_frameworks = true;
        self.begin(move_to("node-b")).expect("begun");
        self.obey(5);
    }

    /// Answers the one open lookup of other frameworks' tasks.
    fn list_other_tasks(&mut self, usage: Result<OtherTasks, String>) {
        let open = self.script.effects.extract_if(.., |one| matches!(one, Effect::ListOtherTasks { .. }));
        let [Effect::ListOtherTasks { round }] = open.collect::<Vec<_>>()[..] else { panic!("one lookup") };
        self.script.handle(Input::OtherTasksListed { round, usage });
        self.script.commit();
    }
}

#[test]
fn a_move_fails_before_it_stops_the_service_if_another_framework_has_filled_its_target() {
    let mut nodes = with_database();
    let tasks = nodes.script.tasks();
    nodes.copy_next_to_another_framework();
    let usage = OtherUsage { milli_cpus: 1_000_000, milli_mem: 0 };
    nodes.list_other_tasks(Ok([("agent-b".to_owned(), usage)].into()));
    nodes.obey(5);
    let ended = nodes.transfer(1);
    assert_eq!(ended["phase"], "failed");
    let problem = ended["problem"].as_str().expect("a problem");
    assert!(
        problem.ends_with("node-b does not have enough free CPUs; the data stays on node-a"),
        "{problem}"
    );
    assert_eq!(nodes.script.tasks(), tasks);
}

#[test]
fn a_move_keeps_its_service_running_until_the_tasks_of_other_frameworks_are_known() {
    let mut nodes = with_database();
    let tasks = nodes.script.tasks();
    nodes.copy_next_to_another_framework();
    nodes.list_other_tasks(Err("timed out".to_owned()));
    nodes.obey(5);
    assert_eq!(nodes.transfer(1)["problem"], "cannot list the tasks of other frameworks: timed out");
    assert_eq!(nodes.script.tasks(), tasks);
    nodes.list_other_tasks(Ok(OtherTasks::new()));
    nodes.obey(10);
    assert_eq!(nodes.transfer(1)["phase"], "done");
    assert_eq!(nodes.hosts("/db"), "b");
}

#[test]
fn the_move_of_a_persistent_volume_holds_room_only_on_its_target() {
    let mut nodes = cluster(&[crate::core::reservations_tests::database(1, json!({}))]);
    nodes.script.core.set_hold_records(true);
    let role = nodes.script.core.app("/db").expect("an app").role.to_string();
    nodes.script.offer_in(&role, "a", "cpus:8;mem:1024;disk:1000;ports:[31000-31999]");
    nodes.script.commit();
    let launched = nodes.script.take_launches();
    nodes.report(&launched, TaskRunning);
    nodes.change("b", |agent| {
        let resources =
            mesita_api::resources::Resources::parse("cpus:8;mem:1024;disk:1000;ports:[31000-31999]");
        let wire = resources.expect("resources").to_wire(mesita_api::resources::Format::PostRefinement);
        std::sync::Arc::make_mut(&mut agent.info).resources = wire;
    });
    let held = |nodes: &Nodes| {
        let holds = nodes.script.state.capacity().iter();
        Vec::from_iter(holds.map(|hold| (hold.host.clone(), hold.amounts["cpus"])))
    };
    assert_eq!(held(&nodes), []);
    let instance = nodes.script.instance(&launched[0]).expect("an instance");
    let volume = instance.local_volumes.as_ref().expect("volumes").volumes[0].persistence_id.clone();
    let request = TransferRequest::Move { volume, to: "node-b".to_owned(), leaves_host_paths: false };
    nodes.begin(request).expect("begun");
    nodes.script.commit();
    assert_eq!(held(&nodes), [("b".to_owned(), 1_000)]);
    nodes.ask(&OperationRequest::Cancel(1)).expect("canceled");
    nodes.obey(3);
    assert_eq!(held(&nodes), []);
}

#[test]
fn a_backup_does_not_stop_a_service_on_a_node_with_a_full_disk() {
    use mesita_messages::node_conditions::{Condition, Conditions};

    for condition in [Condition::EngineDiskFull, Condition::DataDiskFull] {
        let mut nodes = with_database();
        let tasks = nodes.script.tasks();
        let volume = "data".to_owned();
        let backup =
            TransferRequest::Backup { volume, store: Some(store()), hooks: None, copy: None, pauses: false };
        nodes.begin(backup).expect("begun");
        nodes.change("a", |agent| agent.conditions = Conditions::only(condition, "details"));
        nodes.obey(8);
        let ended = nodes.transfer(1);
        assert_eq!(ended["phase"], "failed", "{ended}");
        assert!(ended["problem"].to_string().contains("full on node-a, so /db was not stopped"), "{ended}");
        assert_eq!(nodes.script.tasks(), tasks);
    }
}
