//! Tests of volume copy records on the three nodes from `tests`. The simulator's `data` worlds combine these cases with
//! faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::copies::{
    CopyContents, CopyMetadata, Disposal, Expected, ReportedCopy, Stamp, Survey, VOLUME_CLAIMS, VolumeClaim,
};
use mesita_api::marathon::MarathonError;
use mesita_api::projects::{Leftovers, ProjectChange, Pruned, Removal, Verdict};
use mesita_api::repositories::{RepositoryAnswer, RepositoryReport};
use mesita_api::transfers::{OperationRequest, TransferRequest};
use mesita_api::v1;
use mesita_api::v1::TaskState::TaskUnreachable;
use mesita_api::v1::scheduler::call;
use mesita_api::volume_orders::{OrderState, Step, TransferError, VolumeOrder};
use mesita_controllers::{await_reports_after_restore, loss_advice, old_copies, spared_volumes};
use mesita_state::Command;
use serde_json::{Value, json};

use super::operations::{DONE, cluster, move_to, store};
use super::releases::{apply, service};
use crate::core::departures_tests::{Nodes, database};
use crate::core::script_tests::{app, seconds};
use crate::core::{Effect, Input};

/// A cluster that records copies, and nodes that do what it asks for.
pub(super) struct Disks {
    pub(super) nodes: Nodes,
    /// By the hosts' names.
    pub(super) copies: BTreeMap<String, Vec<ReportedCopy>>,
    /// The orders so far, without surveys.
    pub(super) orders: Vec<VolumeOrder>,
    /// Replaces the answers to some orders.
    pub(super) fault: fn(&Step) -> Option<OrderState>,
    /// What the nodes report about a repository when they have stored a backup.
    pub(super) report: RepositoryReport,
    /// The orders for a volume that get no answer.
    pub(super) withheld: Option<(&'static str, StepFilter)>,
}

pub(super) type StepFilter = fn(&Step) -> bool;

/// A service with mounts such as `data:/data:ro`.
pub(super) fn mounting(id: &str, mounts: &[&str]) -> Value {
    let parameters: Vec<Value> =
        mounts.iter().map(|mount| json!({ "key": "volume", "value": mount })).collect();
    app(
        id,
        1,
        json!({ "container": { "type": "DOCKER", "docker": { "image": "x", "parameters": parameters } } }),
    )
}

pub(super) fn backup(volume: &str) -> TransferRequest {
    TransferRequest::Backup {
        volume: volume.to_owned(),
        store: Some(store()),
        hooks: None,
        copy: None,
        pauses: false,
    }
}

pub(super) fn restore(volume: &str, only: bool) -> TransferRequest {
    let volume = volume.to_owned();
    TransferRequest::Restore { volume, backup: None, file: None, to: None, only, refuses_other_volume: true }
}

pub(super) fn choose(copy: &str) -> TransferRequest {
    TransferRequest::UseCopy { volume: "data".to_owned(), copy: copy.to_owned(), only: false }
}

fn stamped(volume: &str, id: &str, generation: u64) -> ReportedCopy {
    let stamp = Stamp { identity: id.to_owned(), generation, id: id.to_owned() };
    let metadata =
        CopyMetadata { volume: volume.to_owned(), stamp, is_used: true, ..CopyMetadata::default() };
    ReportedCopy { metadata, is_set_aside: false }
}

impl Disks {
    /// Apps that ran before the masters recorded copies.
    pub(super) fn running(apps: &[Value]) -> Self {
        let mut disks = Self {
            nodes: cluster(apps),
            copies: BTreeMap::new(),
            orders: Vec::new(),
            fault: |_| None,
            report: RepositoryReport::default(),
            withheld: None,
        };
        disks.nodes.script.core.set_copy_records(true);
        disks.run(3);
        disks
    }

    /// The database runs on `a`.
    pub(super) fn with_database() -> Self {
        Self::running(&[database(&json!({}))])
    }

    /// Does to the records what the restore of a snapshot does.
    pub(super) fn restore_snapshot(&mut self) {
        let script = &mut self.nodes.script;
        let update = await_reports_after_restore(&script.core, script.now.wall).expect("an update");
        script.apply(Command::Operations(Box::new(update)));
    }

    /// Lets nodes register again, after which they report their copies.
    fn reconnect(&mut self, hosts: &[&str]) {
        for host in hosts {
            self.nodes.change(host, |agent| agent.is_reachable = false);
            self.set_reachable(host, true);
        }
    }

    fn survey(copies: &mut Vec<ReportedCopy>, claims: &[VolumeClaim], new_id: &str) -> OrderState {
        for claim in claims {
            for (id, disposal) in &claim.old {
                copies.retain(|copy| copy.metadata.stamp.id != *id || *disposal != Disposal::Remove);
                for copy in copies
                    .iter_mut()
                    .filter(|copy| copy.metadata.stamp.id == *id && copy.metadata.volume == claim.volume)
                {
                    (copy.metadata.is_outdated, copy.metadata.contents) =
                        (true, Some(CopyContents::default()));
                    copy.is_set_aside |= *disposal == Disposal::SetAside;
                }
            }
            let is_mounted = |copy: &ReportedCopy| copy.metadata.volume == claim.volume && !copy.is_set_aside;
            if claim.expected == Expected::New && !copies.iter().any(is_mounted) {
                copies.push(stamped(&claim.volume, &format!("{new_id}-{}", claim.volume), claim.generation));
            }
        }
        OrderState::Surveyed(Survey { copies: copies.clone(), ..Survey::default() })
    }

    fn carry_out(&mut self, order: &VolumeOrder, round: u64) -> OrderState {
        let agent_id = if let Step::Send { to, .. } = &order.step { to } else { &order.agent_id };
        let copies = self.copies.entry(agent_id.trim_start_matches("agent-").to_owned()).or_default();
        if let Step::Survey(claims) = &order.step {
            return Self::survey(copies, claims, &format!("new{round}"));
        }
        for volume in &order.volumes {
            let is_own = |copy: &ReportedCopy| copy.metadata.volume == volume.name;
            if matches!(order.step, Step::Activate | Step::RemoveCopy) {
                copies.retain(|copy| !is_own(copy) || Some(&copy.metadata.stamp) != volume.source.as_ref());
            }
            if matches!(order.step, Step::Activate | Step::Install | Step::Send { is_final: true, .. }) {
                copies.iter_mut().filter(|copy| is_own(copy)).for_each(|copy| copy.is_set_aside = true);
                let mut new = stamped(&volume.name, "", 0);
                new.metadata.stamp = volume.stamp.clone().expect("a stamp");
                copies.push(new);
            }
        }
        DONE
    }

    /// Answers orders until the framework has no more.
    pub(super) fn answer(&mut self) {
        let withheld = self.withheld;
        let is_withheld = |order: &VolumeOrder| {
            withheld.is_some_and(|(name, is_step)| is_step(&order.step) && order.volumes[0].name == name)
        };
        let is_order =
            |effect: &Effect| matches!(effect, Effect::OrderVolumes { order, .. } if !is_withheld(order));
        while let Some(at) = self.nodes.script.effects.iter().position(is_order) {
            let Effect::OrderVolumes { round, order } = self.nodes.script.effects.remove(at) else {
                continue;
            };
            let state = (self.fault)(&order.step).unwrap_or_else(|| self.carry_out(&order, round));
            let input = match self.nodes.script.core.repository_file(&order) {
                Some(file) if matches!(order.step, Step::Store(_)) => {
                    let answer = Box::new(RepositoryAnswer { state, report: self.report.clone() });
                    Input::RepositoryAnswered { round, file: Box::new(file), answer }
                }
                _ => Input::OrderAnswered { round, state },
            };
            self.nodes.script.handle(input);
            self.nodes.script.commit();
            self.orders.extend(Some(*order).filter(|order| !matches!(order.step, Step::Survey(_))));
        }
    }

    pub(super) fn run(&mut self, duration: u64) {
        for _ in 0..duration {
            self.nodes.script.commit();
            self.answer();
            self.nodes.end_killed();
            self.answer();
            self.nodes.start_all();
            self.nodes.script.run_for(seconds(1));
        }
    }

    /// Carries a transfer through, and returns its record.
    pub(super) fn transfer(&mut self, request: TransferRequest) -> Value {
        let number = self.nodes.begin(request).expect("begun")["number"].as_u64().expect("a number");
        self.run(5);
        self.nodes.transfer(number)
    }

    pub(super) fn refusal(&mut self, request: TransferRequest) -> String {
        self.nodes.begin(request).map(drop).as_ref().map_err(MarathonError::to_string).expect_err("refused")
    }

    /// The copies of `data`, such as `b current, a moved`.
    pub(super) fn states(&self) -> String {
        let record = self.nodes.script.core.records.volume("data");
        let states: Vec<String> =
            record.all_copies().map(|copy| format!("{} {}", copy.machine.host, copy.state)).collect();
        states.join(", ")
    }

    pub(super) fn reasons(&self) -> String {
        self.nodes.script.core.reasons("/db", self.nodes.script.now.mono).join("; ")
    }

    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        let warnings =
            self.nodes.script.effects.extract_if(.., |effect| matches!(effect, Effect::WarnOperator { .. }));
        warnings.map(|effect| format!("{effect:?}")).collect()
    }

    pub(super) fn set_reachable(&mut self, host: &str, is_reachable: bool) {
        self.nodes.change(host, |agent| agent.is_reachable = is_reachable);
        let instances =
            self.nodes.script.state.instances().values().filter(|one| one.host == host && !is_reachable);
        let lost: Vec<String> = instances.map(|one| one.task_id.clone()).collect();
        self.nodes.report(&lost, TaskUnreachable);
    }

    pub(super) fn give_up(&mut self, name: &str) {
        self.nodes.script.apply(Command::ForgetVolume { name: name.to_owned() });
    }

    pub(super) fn end_database(&mut self) {
        let tasks = self.nodes.script.tasks_of("/db");
        self.nodes.script.handle(Input::Kill { tasks });
        self.nodes.end_killed();
    }

    /// The claims of the next launch.
    fn next_claims(&mut self) -> Vec<VolumeClaim> {
        self.nodes.script.take_calls(call::Type::Accept);
        self.nodes.script.offer("a");
        self.nodes.script.commit();
        let accepts =
            self.nodes.script.take_calls(call::Type::Accept).into_iter().filter_map(|call| call.accept);
        let tasks = accepts
            .flat_map(|accept| accept.operations)
            .filter_map(|one| one.launch)
            .flat_map(|one| one.task_infos);
        let labels = tasks
            .filter_map(|task| task.labels)
            .flat_map(|all| all.labels)
            .filter(|one| one.key == VOLUME_CLAIMS);
        labels
            .flat_map(|label| {
                serde_json::from_str::<Vec<VolumeClaim>>(&label.value.expect("a value")).expect("claims")
            })
            .collect()
    }
}

#[test]
fn a_volume_of_a_released_version_is_adopted_and_each_launch_names_its_copy() {
    let mut forged = database(&json!({}));
    forged["labels"][VOLUME_CLAIMS] = json!(r#"[{"volume":"of-another-project"}]"#);
    let mut disks = Disks::running(&[forged]);
    assert_eq!((disks.states().as_str(), disks.nodes.script.take_kills()), ("a current", vec![]));
    disks.end_database();
    let (claims, id) = (disks.next_claims(), disks.copies["a"][0].metadata.stamp.id.clone());
    assert_eq!(
        claims.iter().map(|one| (one.volume.as_str(), &one.expected)).collect::<Vec<_>>(),
        [("data", &Expected::Copy(id))]
    );
}

#[test]
fn a_move_raises_the_generation_and_a_move_back_replaces_only_the_copy_that_it_left() {
    let mut disks = Disks::with_database();
    let first = disks.copies["a"][0].metadata.stamp.clone();
    disks.transfer(move_to("node-b"));
    let second = &disks.copies["b"][0].metadata.stamp;
    assert_eq!((&second.identity, second.generation), (&first.identity, 2));
    assert!(disks.copies["a"][0].metadata.is_outdated, "it knows that without the records");
    disks.transfer(move_to("node-a"));
    assert_eq!((disks.states().as_str(), disks.copies["a"].len()), ("a current, b moved", 1));

    // After a restore, the copy on `b` has writes that the current one lacks.
    disks.transfer(backup("data"));
    disks.transfer(restore("data", false));
    disks.transfer(move_to("node-b"));
    assert_eq!(disks.states(), "b current, b replaced, a replaced, a moved");
}

#[test]
fn only_the_move_of_a_volume_that_no_task_has_created_may_begin_with_an_empty_one() {
    let may_be_empty = |disks: &mut Disks, request| {
        disks.orders.clear();
        disks.transfer(request);
        assert!(!disks.orders.is_empty());
        disks.orders.iter().flat_map(|order| &order.volumes).any(|volume| volume.is_new)
    };
    let without_volume = |has_copy_records| {
        let fault = |step: &Step| match step {
            Step::Survey(_) => Some(OrderState::Surveyed(Survey::default())),
            _ => Some(DONE),
        };
        let mut disks = Disks {
            nodes: cluster(&[database(&json!({}))]),
            copies: BTreeMap::new(),
            orders: Vec::new(),
            fault,
            report: RepositoryReport::default(),
            withheld: None,
        };
        disks.nodes.script.core.set_copy_records(has_copy_records);
        disks.run(3);
        disks
    };
    assert!(may_be_empty(&mut without_volume(true), move_to("node-b")));
    assert!(!may_be_empty(&mut without_volume(true), backup("data")));
    assert!(!may_be_empty(&mut without_volume(false), move_to("node-b")), "a mixed cluster cannot tell");
    assert!(!may_be_empty(&mut Disks::with_database(), move_to("node-b")), "it has had data");
}

#[test]
fn a_volume_that_was_given_up_starts_empty_and_its_old_copies_stay_listed() {
    let mut disks = Disks::with_database();
    disks.transfer(move_to("node-b"));
    disks.end_database();
    disks.copies.remove("b");
    disks.give_up("data");
    assert_eq!(disks.next_claims(), [], "nothing starts before the records have followed");
    disks.answer();
    assert_eq!(disks.states(), "a replaced");
    let (claim, old) = (disks.next_claims().remove(0), disks.copies["a"][0].metadata.stamp.id.clone());
    assert_eq!((claim.expected, claim.old), (Expected::New, vec![(old, Disposal::SetAside)]));
}

#[test]
fn a_service_waits_for_a_copy_that_its_machine_has_lost_and_the_advice_fits_the_facts() {
    let mut disks = Disks::with_database();
    disks.copies.remove("a");
    disks.run(61);
    disks.end_database();
    disks.run(3);
    let reasons = disks.reasons();
    assert_eq!((disks.states().as_str(), disks.nodes.hosts("/db").as_str()), ("a missing", ""));
    assert!(
        reasons.contains("no node has a copy; there is no known backup")
            && !reasons.contains("volume restore"),
        "{reasons}"
    );
    assert!(
        disks.nodes.script.core.blocked("/db", disks.nodes.script.now.mono).is_some(),
        "a deployment fails at once"
    );
    assert_eq!(disks.take_warnings().len(), 1);
    for request in [move_to("node-b"), backup("data")] {
        assert!(disks.refusal(request).contains("node-a no longer has the current copy"));
    }
    disks.give_up("data");
    disks.run(3);
    assert_eq!(disks.nodes.hosts("/db").len(), 1);
}

#[test]
fn the_copy_of_a_machine_that_was_cut_off_has_diverged_until_the_operator_decides() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.run(120);
    disks.set_reachable("a", false);
    assert!(
        disks.reasons().contains("`mesita volume restore data` to restore the backup from 2023-"),
        "{}",
        disks.reasons()
    );
    let warnings = disks.transfer(restore("data", false))["warnings"].to_string();
    assert!(warnings.contains("backup 1 is 2m old") && warnings.contains("only disconnected"), "{warnings}");
    assert_eq!(spared_volumes(&disks.nodes.script.core, "agent-a"), ["data"], "`down --volumes` leaves it");
    disks.set_reachable("a", true);
    disks.run(3);
    assert!(disks.take_warnings()[0].contains("the copy of data on node-a has diverged"));
    assert!(
        disks.copies["a"][0].is_set_aside && spared_volumes(&disks.nodes.script.core, "agent-a").is_empty()
    );

    disks.transfer(move_to("node-a"));
    assert_eq!(disks.states(), "a current, a diverged, b moved");
    assert!(disks.refusal(choose("node-a")).contains("multiple copies on that node"));
    let (diverged, current) =
        (disks.copies["a"][0].metadata.stamp.id.clone(), disks.copies["a"][1].metadata.stamp.id.clone());
    let removal = TransferRequest::RemoveCopy { volume: "data".to_owned(), node: current.clone() };
    assert!(disks.refusal(removal).contains("is the current copy"));
    let task = disks.nodes.script.tasks_of("/db");
    assert_eq!(disks.transfer(choose(&current))["phase"], "done");
    assert_eq!(
        (disks.states().as_str(), disks.nodes.script.tasks_of("/db")),
        ("a current, a replaced, b moved", task)
    );

    disks.transfer(choose(&diverged));
    assert_eq!(disks.states(), "a current, b replaced, a replaced");
    assert_eq!(
        disks
            .orders
            .iter()
            .rfind(|order| order.step == Step::Activate)
            .and_then(|order| order.volumes[0].source.clone())
            .map(|stamp| stamp.id),
        Some(diverged)
    );
}

#[test]
fn a_removed_copy_that_returns_with_its_machine_is_an_old_one() {
    let mut disks = Disks::with_database();
    let id = disks.copies["a"][0].metadata.stamp.id.clone();
    disks.set_reachable("a", false);
    disks.give_up("data");
    disks.nodes.remove("a");
    disks.run(3);
    let removal = || TransferRequest::RemoveCopy { volume: "data".to_owned(), node: id.clone() };
    assert_eq!(disks.transfer(removal())["phase"], "done");
    assert_eq!(old_copies(&disks.nodes.script.core, "data"), []);
    let host = disks.nodes.hosts("/db");

    disks.nodes.join("a");
    disks.run(3);
    assert_eq!(disks.states(), format!("{host} current, a replaced"));
    assert!(disks.copies["a"][0].metadata.is_outdated);
    assert_eq!(disks.transfer(removal())["phase"], "done");
    assert_eq!(
        (disks.copies["a"].len(), disks.nodes.script.core.records.volume("data").forgotten),
        (0, vec![])
    );
}

#[test]
fn the_removal_of_a_diverged_copy_names_its_writes_although_its_node_has_left() {
    let mut disks = Disks::with_database();
    let id = disks.copies["a"][0].metadata.stamp.id.clone();
    disks.transfer(backup("data"));
    disks.set_reachable("a", false);
    disks.run(3);
    disks.transfer(restore("data", false));
    disks.nodes.remove("a");
    disks.run(3);

    let removal = disks.transfer(TransferRequest::RemoveCopy { volume: "data".to_owned(), node: id });
    let warnings = removal["warnings"].to_string();
    assert!(warnings.contains("the files remain on its disk"), "{warnings}");
    assert!(warnings.contains("may contain writes that no other copy has"), "{warnings}");
}

#[test]
fn a_launch_sets_a_removed_copy_aside_before_its_machine_has_reported_it() {
    let mut disks = Disks::with_database();
    let id = disks.copies["a"][0].metadata.stamp.id.clone();
    disks.end_database();
    disks.nodes.remove("a");
    disks.give_up("data");
    disks.nodes.script.commit();
    disks
        .nodes
        .begin(TransferRequest::RemoveCopy { volume: "data".to_owned(), node: id.clone() })
        .expect("begun");
    disks.nodes.script.commit();
    assert_eq!(disks.states(), "");

    disks.nodes.join("a");
    let claim = disks.next_claims().remove(0);
    assert_eq!((claim.expected, claim.old), (Expected::New, vec![(id, Disposal::SetAside)]));
}

#[test]
fn the_master_is_asked_about_an_unreachable_task_as_soon_as_its_agent_is_back() {
    let mut disks = Disks::with_database();
    let task = disks.nodes.script.tasks_of("/db");
    let asked = |disks: &mut Disks, seconds| -> Vec<String> {
        disks.run(seconds);
        let calls = disks.nodes.script.take_calls(call::Type::Reconcile).into_iter();
        calls
            .filter_map(|call| call.reconcile)
            .flat_map(|all| all.tasks)
            .map(|one| one.task_id.value)
            .collect()
    };
    disks.set_reachable("a", false);
    asked(&mut disks, 0);
    assert_eq!(asked(&mut disks, 5), [""; 0], "the agent is still away");

    // The agent has never received the task, so it does not report it.
    disks.set_reachable("a", true);
    assert_eq!(asked(&mut disks, 1), task);
    // The master has answered before it knew of the return.
    disks.nodes.report(&task, TaskUnreachable);
    assert_eq!(asked(&mut disks, 3), task);

    disks.nodes.report(&task, v1::TaskState::TaskGone);
    assert_eq!(asked(&mut disks, 5), [""; 0]);
    assert_eq!(disks.nodes.hosts("/db"), "a");
    assert_ne!(disks.nodes.script.tasks_of("/db"), task);
}

#[test]
fn an_unreachable_task_does_not_outlive_one_of_its_volumes() {
    let mut disks = Disks::running(&[mounting("/db", &["data:/data", "wal:/wal"])]);
    disks.set_reachable("a", false);
    disks.run(3);
    assert_eq!(disks.nodes.script.tasks_of("/db").len(), 1, "it waits for its machine");
    disks.give_up("data");
    disks.run(3);
    assert_eq!(disks.nodes.script.tasks_of("/db"), [""; 0], "its successor waits for the other volume");
}

#[test]
fn a_cluster_from_a_snapshot_waits_for_its_nodes_and_then_for_the_choice_of_a_copy() {
    let mut disks = Disks::with_database();
    // A restore took place after the snapshot, while `a` was lost.
    disks.copies.insert("b".to_owned(), vec![stamped("data", "newer", 2)]);
    disks.set_reachable("b", false);
    disks.restore_snapshot();
    disks.end_database();
    disks.reconnect(&["c"]);
    disks.run(5);
    assert!(
        disks.reasons().contains("restored from a snapshot and is waiting for node-b,"),
        "{}",
        disks.reasons()
    );
    disks.set_reachable("b", true);
    disks.run(5);
    let reasons = disks.reasons();
    assert!(
        reasons.contains("newer on node-b (competing, generation 2")
            && reasons.contains("`mesita volume use data COPY`"),
        "{reasons}"
    );
    assert_eq!(disks.nodes.hosts("/db"), "");
    disks.transfer(choose("newer"));
    assert_eq!((disks.states().as_str(), disks.nodes.hosts("/db").as_str()), ("b current, a replaced", "b"));
}

#[test]
fn the_choice_of_a_copy_names_the_machine_that_may_have_a_newer_one() {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    disks.transfer(restore("data", false));
    let old = disks.copies["a"][0].metadata.stamp.id.clone();
    disks.set_reachable("b", false);
    disks.restore_snapshot();
    // The volume has moved to `b` after the snapshot.
    disks.copies.get_mut("a").expect("copies")[1].metadata.is_outdated = true;
    disks.end_database();
    disks.reconnect(&["c"]);
    disks.run(5);

    let wait = "the cluster was restored from a snapshot and is waiting for node-b, which";
    assert!(disks.reasons().contains(&format!("is outdated, and {wait}")), "{}", disks.reasons());
    let advice = loss_advice(&disks.nodes.script.core, "data");
    assert!(
        advice.contains(&format!("to discard the data, run `mesita volume rm data`; note that {wait}")),
        "{advice}"
    );
    let warnings = disks.transfer(choose(&old))["warnings"].to_string();
    assert!(warnings.contains(wait), "{warnings}");
    assert!(!loss_advice(&disks.nodes.script.core, "data").contains("snapshot"));
}

#[test]
fn each_transfer_that_ends_the_wait_after_a_snapshot_names_the_machine_for_all_its_volumes() {
    for request in [choose("node-a"), restore("data", false)] {
        let mut disks = Disks::running(&[mounting("/db", &["data:/data", "wal:/wal"])]);
        disks.transfer(backup("data"));
        disks.set_reachable("b", false);
        disks.restore_snapshot();
        disks.reconnect(&["a", "c"]);
        disks.run(5);

        let warnings = disks.transfer(request)["warnings"].to_string();
        for name in ["data", "wal"] {
            let wait = format!("is waiting for node-b, which may have a newer copy of volume {name}");
            assert!(warnings.contains(&wait), "{warnings}");
        }
        assert_eq!(disks.transfer(restore("data", false))["warnings"].as_array().map_or(0, Vec::len), 0);
    }
}

#[test]
fn a_machine_that_returns_as_a_new_node_keeps_its_data() {
    let mut disks = Disks::with_database();
    disks.set_reachable("a", false);
    disks.run(3);
    assert!(disks.reasons().contains("to discard the data"), "{}", disks.reasons());

    let mut namesake = disks.nodes.agents["a"].clone();
    Arc::make_mut(&mut namesake.info).id = Some(v1::AgentId { value: "agent-new".to_owned() });
    for is_reachable in [false, true] {
        namesake.is_reachable = is_reachable;
        disks.nodes.script.core.set_agents([("agent-new".to_owned(), Some(namesake.clone()))].into_iter());
        let reasons = disks.reasons();
        assert_eq!(reasons.contains("remove the old node"), is_reachable, "{reasons}");
        assert_eq!(reasons.contains("to discard the data"), !is_reachable, "{reasons}");
    }
}

#[test]
fn a_restore_on_a_reinstalled_host_does_not_wait_for_the_instance_of_its_former_node() {
    for is_cluster_restored in [false, true] {
        let mut disks = Disks::with_database();
        disks.transfer(backup("data"));
        disks.set_reachable("a", false);
        if is_cluster_restored {
            disks.restore_snapshot();
            disks.reconnect(&["b", "c"]);
        }
        let mut namesake = disks.nodes.agents["a"].clone();
        Arc::make_mut(&mut namesake.info).id = Some(v1::AgentId { value: "agent-new".to_owned() });
        namesake.is_reachable = true;
        disks.nodes.agents.insert("new", namesake);
        disks.nodes.tell_agents();
        disks.run(5);
        assert_eq!(disks.nodes.hosts("/db"), "", "it must not start without its data");
        let transfer = disks.transfer(restore("data", false));
        assert_eq!(transfer["phase"], "done", "{transfer}");
        assert_eq!(disks.nodes.hosts("/db"), "a");
    }
}

#[test]
fn a_second_restore_of_a_snapshot_still_waits_for_a_machine_that_has_not_returned_since_the_first() {
    let mut disks = Disks::with_database();
    disks.set_reachable("b", false);
    disks.restore_snapshot();
    disks.reconnect(&["a", "c"]);
    disks.run(5);
    // The restored cluster has no agent on `b`, where the volume may have moved before.
    disks.nodes.remove("b");
    disks.restore_snapshot();
    disks.reconnect(&["a", "c"]);
    disks.end_database();
    disks.run(5);
    assert_eq!(disks.nodes.hosts("/db"), "");
    assert!(disks.reasons().contains("is waiting for node-b, which"), "{}", disks.reasons());
}

#[test]
fn a_new_cluster_starts_a_service_where_an_earlier_one_has_left_its_data() {
    let mut disks = Disks::running(&[]);
    disks.copies = [("b", 3), ("c", 1)]
        .map(|(host, generation)| (host.to_owned(), vec![stamped("data", host, generation)]))
        .into();
    disks.reconnect(&["b", "c"]);
    disks.run(1);
    disks.nodes.script.put(&[database(&json!({}))]);
    disks.nodes.script.subscribe();
    disks.run(3);
    assert_eq!((disks.states().as_str(), disks.nodes.hosts("/db").as_str()), ("b current", "b"));
}

#[test]
fn a_restore_that_cannot_mount_its_data_ends_and_the_service_runs_on_what_it_had() {
    let silent = |step: &Step| {
        (*step == Step::Install).then(|| OrderState::Failed(TransferError::passing("no answer")))
    };
    for is_cancelled in [false, true] {
        let mut disks = Disks::with_database();
        disks.transfer(backup("data"));
        disks.fault = silent;
        let epoch = disks.transfer(restore("data", false))["epoch"].as_u64();
        assert_eq!(disks.nodes.hosts("/db"), "");
        match is_cancelled {
            true => drop(disks.nodes.ask(&OperationRequest::Cancel(2)).expect("it is not too late")),
            false => disks.run(60),
        }
        assert_eq!(disks.nodes.transfer(2)["phase"], if is_cancelled { "cancelled" } else { "failed" });
        disks.run(1);
        assert_eq!((disks.states().as_str(), disks.nodes.hosts("/db").as_str()), ("a current", "a"));
        disks.end_database();
        assert_eq!(Some(disks.next_claims()[0].fence), epoch, "the node undoes what it may have done");
    }
}

/// Begins a move to `b` whose last step has no answer. Returns the copy that this step mounts.
fn stall_in_last_step(disks: &mut Disks) -> ReportedCopy {
    disks.fault = |step| {
        let is_held = matches!(step, Step::Send { is_final: true, .. } | Step::Discard);
        is_held.then(|| OrderState::Failed(TransferError::passing("no answer")))
    };
    disks.nodes.begin(move_to("node-b")).expect("begun");
    disks.run(2);
    let stamp = disks.orders.last().and_then(|order| order.volumes[0].stamp.clone()).expect("a stamp");
    let metadata = CopyMetadata { volume: "data".to_owned(), stamp, ..CopyMetadata::default() };
    ReportedCopy { metadata, is_set_aside: false }
}

#[test]
fn the_copy_of_a_cancelled_move_stays_an_old_one_while_its_machine_is_down() {
    for (wait, phase) in [(0, "finishing"), (3, "copying")] {
        let mut disks = Disks::with_database();
        stall_in_last_step(&mut disks);
        disks.fault = |_| Some(OrderState::Failed(TransferError::passing("no answer")));
        if wait > 0 {
            disks.set_reachable("b", false);
            disks.run(wait);
        }
        assert_eq!(disks.nodes.transfer(1)["phase"], phase);
        disks.nodes.ask(&OperationRequest::Cancel(1)).expect("it is not too late");
        disks.set_reachable("b", false);
        disks.run(3);
        assert_eq!(disks.states(), "a current, b replaced");
    }
}

#[test]
fn a_copy_that_arrives_after_its_move_was_cancelled_is_found_and_set_aside() {
    let mut disks = Disks::with_database();
    let copy = stall_in_last_step(&mut disks);
    disks.nodes.ask(&OperationRequest::Cancel(1)).expect("it is not too late");
    disks.run(3);

    disks.copies.insert("b".to_owned(), vec![copy]);
    disks.fault = |_| None;
    disks.run(25);
    assert_eq!(disks.states(), "a current, b replaced");
    assert!(disks.copies["b"][0].is_set_aside);
}

#[test]
fn the_copy_of_a_cancelled_move_is_forgotten_only_when_it_can_no_longer_arrive() {
    let mut disks = Disks::with_database();
    stall_in_last_step(&mut disks);
    disks.nodes.ask(&OperationRequest::Cancel(1)).expect("it is not too late");
    // `b` reports that it has no copy, but does not answer the clean-up.
    disks.run(10);
    assert_eq!(disks.states(), "a current, b replaced");

    disks.fault = |_| None;
    disks.run(25);
    assert_eq!(disks.states(), "a current");
}

#[test]
fn a_survey_from_before_the_end_of_a_clean_up_does_not_show_that_no_copy_has_arrived() {
    let mut disks = Disks::with_database();
    let copy = stall_in_last_step(&mut disks);
    disks.nodes.ask(&OperationRequest::Cancel(1)).expect("it is not too late");
    disks.nodes.script.commit();
    let take_order = |disks: &mut Disks, is_wanted: fn(&Step) -> bool| {
        let effects = &mut disks.nodes.script.effects;
        let found = effects
            .iter()
            .rposition(|one| matches!(one, Effect::OrderVolumes { order, .. } if is_wanted(&order.step)));
        let Some(Effect::OrderVolumes { round, order }) = found.map(|at| effects.remove(at)) else {
            panic!("no such order in {effects:?}")
        };
        Input::OrderAnswered { round, state: disks.carry_out(&order, round) }
    };
    // `b` looks for copies before the late one arrives, but its answer is slower than that to the clean-up.
    let survey = take_order(&mut disks, |step| matches!(step, Step::Survey(_)));
    disks.copies.insert("b".to_owned(), vec![copy]);
    let clean_up = take_order(&mut disks, |step| matches!(step, Step::Discard));
    for answer in [clean_up, survey] {
        disks.nodes.script.handle(answer);
        disks.nodes.script.commit();
    }
    assert_eq!(disks.states(), "a current, b replaced");
}

#[test]
fn a_service_that_does_not_stop_ends_the_transfer() {
    let mut disks = Disks::with_database();
    disks.nodes.begin(move_to("node-b")).expect("begun");
    disks.answer();
    disks.nodes.script.run_for(seconds(61));
    let problem = disks.nodes.transfer(1)["problem"].to_string();
    assert!(problem.contains("has not stopped after 1m"), "{problem}");
}

#[test]
fn a_node_that_cannot_report_its_copies_gets_no_data_but_makes_backups() {
    let mut disks = Disks::with_database();
    disks.fault = |step| {
        matches!(step, Step::Survey(_)).then(|| OrderState::Failed(TransferError::passing("upgrade it")))
    };
    assert_eq!(disks.transfer(backup("data"))["phase"], "done");
    disks.orders.clear();
    assert_eq!(disks.transfer(move_to("node-b"))["problem"], "upgrade it");
    assert_eq!((disks.orders.len(), disks.nodes.hosts("/db").as_str()), (0, "a"));
}

#[test]
fn a_restore_takes_only_the_volumes_along_to_which_one_service_writes() {
    let apps = [
        mounting("/db", &["data:/data", "wal:/wal"]),
        mounting("/web", &["uploads:/uploads"]),
        mounting("/report", &["data:/data:ro", "uploads:/uploads:ro"]),
    ];
    let mut disks = Disks::running(&[apps[2].clone()]);
    disks.nodes.script.put(&apps[..2]);
    disks.run(3);
    let mut concerned = |request| {
        let transfer = disks.transfer(request);
        assert_eq!(transfer["phase"], "done", "{transfer}");
        let names: Vec<&Value> =
            transfer["volumes"].as_array().into_iter().flatten().map(|one| &one["name"]).collect();
        json!([names, transfer["services"]])
    };
    assert_eq!(concerned(backup("uploads")), json!([["uploads"], ["/report", "/web"]]));
    assert_eq!(concerned(restore("uploads", false)), json!([["uploads"], ["/report", "/web"]]));
    assert_eq!(concerned(backup("wal")), json!([["wal", "data"], ["/db", "/report"]]));
    assert_eq!(concerned(restore("wal", true)), json!([["wal"], ["/db"]]));
    assert_eq!(concerned(restore("data", false)), json!([["data", "wal"], ["/db", "/report"]]));
    assert_eq!(concerned(move_to("node-c")), json!([["data", "uploads", "wal"], ["/db", "/report", "/web"]]));

    let copies = old_copies(&disks.nodes.script.core, "data");
    let undone = disks.transfer(choose(copies[0].id().expect("an id")));
    assert_eq!(
        undone["volumes"].as_array().map(Vec::len),
        Some(2),
        "the copy of `wal` of the same restore comes along"
    );
    assert!(
        undone["warnings"][0].as_str().is_some_and(|text| text.contains("/report also needs uploads")),
        "{undone}"
    );
    assert_eq!(undone["phase"], "done");
}

/// The project `shop` has run on `a`, which has an old copy of another volume that it cannot set aside.
fn removal_beside_an_undecided_copy() -> (Disks, u64) {
    let mut disks = Disks::with_database();
    disks.transfer(backup("data"));
    for instances in [1, 0] {
        let mut pinned = service("web", instances, "");
        pinned.app["constraints"] = json!([["hostname", "LIKE", "(node-)?a"]]);
        disks.nodes.script.release(&apply(&[pinned]));
        disks.run(3);
        disks.nodes.script.answer_prunes(&Ok(Pruned::default()));
        assert_eq!(disks.nodes.hosts("/shop/web"), "a".repeat(instances as usize));
    }
    disks.set_reachable("a", false);
    disks.transfer(restore("data", false));
    assert_eq!(spared_volumes(&disks.nodes.script.core, "agent-a"), ["data"]);
    disks.fault = |_| Some(OrderState::Failed(TransferError::passing("the disk hangs")));
    disks.set_reachable("a", true);
    let leftovers = Leftovers { all_volumes: true, ..Leftovers::default() };
    let receipt =
        disks.nodes.script.release(&ProjectChange::Delete(Removal { leftovers, ..Removal::default() }));
    disks.run(3);
    (disks, receipt.release)
}

#[test]
fn the_removal_of_all_volumes_fails_instead_of_skipping_an_agent_with_an_undecided_copy() {
    let (mut disks, release) = removal_beside_an_undecided_copy();
    disks.run(20);
    let requests = disks.nodes.script.answer_prunes(&Ok(Pruned::default()));
    assert!(requests.last().is_some_and(|request| !request.leftovers.all_volumes), "{requests:?}");
    disks.run(1);
    let Some(Verdict::Failed(failure)) = disks.nodes.script.verdict(release) else { panic!("it succeeded") };
    assert!(failure.message.contains("volumes remain on agent agent-a"), "{failure}");
}

#[test]
fn the_removal_of_all_volumes_waits_until_an_undecided_copy_is_set_aside() {
    let (mut disks, release) = removal_beside_an_undecided_copy();
    disks.fault = |_| None;
    disks.reconnect(&["a"]);
    disks.run(3);
    let requests = disks.nodes.script.answer_prunes(&Ok(Pruned::default()));
    assert!(requests.last().is_some_and(|request| request.leftovers.all_volumes), "{requests:?}");
    disks.run(1);
    assert_eq!(disks.nodes.script.verdict(release), Some(Verdict::Succeeded));
}
