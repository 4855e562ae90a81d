//! The orders that nodes get in each phase of a transfer.

use mesita_api::copies::Expected;
use mesita_api::docker::Parameter;
use mesita_api::transfers::{Machine, Phase, Purpose, Transfer, Volume};
use mesita_api::volume_orders::{Step, VolumeOrder};
use mesita_definitions::AppSpec;

use super::copies::{claim_for, current_copy, enforces_copies};
use super::dumps::single_load_command;
use super::holds::instances_using;
use super::transfers::is_in_place;
use crate::ClusterView;

/// The orders of the present phase.
pub(super) fn phase_orders(view: &dyn ClusterView, transfer: &Transfer) -> Vec<VolumeOrder> {
    let Transfer { from, to, .. } = transfer;
    let (is_final, volumes) = (transfer.phase == Phase::Finishing, ordered_volumes(view, transfer));
    let replaces = replaced_volumes(view, transfer);
    let images =
        Step::Pull(transfer.services.iter().filter_map(|id| view.app(id)).flat_map(plain_images).collect());
    let load = single_load_command(view, transfer);
    let steps: Vec<(&Machine, Step)> = match (&transfer.purpose, is_final) {
        (Purpose::Move, false) => {
            vec![(to, images), (from, Step::Send { to: to.agent_id.clone(), replaces, is_final })]
        }
        (Purpose::Move, true) => vec![(from, Step::Send { to: to.agent_id.clone(), replaces, is_final })],
        (Purpose::Backup { file, .. }, _) if transfer.phase == Phase::Storing => {
            vec![(from, Step::Store(file.clone()))]
        }
        (Purpose::Backup { dump: Some(dump), .. }, _) => {
            Vec::from_iter(is_final.then(|| (from, Step::Dump(dump.clone()))))
        }
        (Purpose::Backup { pauses: true, .. }, true) => vec![(from, Step::PausedSnapshot)],
        (Purpose::Verify { file, command, .. }, _) => {
            vec![(from, Step::Verify { file: file.clone(), command: command.clone(), load })]
        }
        (Purpose::Backup { hooks, .. }, _) => {
            let (task, has_hooks) = (hook_task(view, transfer).unwrap_or_default(), hooks.is_some());
            let hooks = hooks.clone().filter(|_| is_final && transfer.stopped.is_none());
            let hooks =
                hooks.map(|hooks| (hooks, view.state().framework_id().unwrap_or_default().to_owned(), task));
            let snapshot = (from, Step::Snapshot { is_final, hooks });
            // Only a node that stamps its copies knows that step.
            let stamps = volumes.iter().all(|volume| volume.source.is_some());
            match !is_final && !has_hooks && stamps && volumes.iter().any(|volume| volume.role.is_none()) {
                true => vec![(from, Step::CheckUsers), snapshot],
                false => vec![snapshot],
            }
        }
        (Purpose::Restore { file, refuses_other_volume }, false) => {
            let fetch = Step::Fetch {
                file: file.clone(),
                replaces,
                // The archive may be that of another replica. `Operations::advance_together` checks that.
                refuses_other_volume: *refuses_other_volume
                    && view.records().joint_numbers(transfer.number).is_none(),
                load,
            };
            (!is_in_place(transfer)).then_some((to, images)).into_iter().chain([(to, fetch)]).collect()
        }
        (Purpose::Restore { .. }, true) => vec![(to, Step::Install)],
        (Purpose::UseCopy, false) => (!is_in_place(transfer))
            .then_some((to, images))
            .into_iter()
            .chain([(to, Step::CheckUsers)])
            .collect(),
        (Purpose::UseCopy, true) => vec![(to, Step::Activate)],
        // The agent of a persistent volume removes it with its reservation, and a node that has left keeps what it has.
        (Purpose::RemoveCopy, _)
            if transfer.volumes.iter().any(|volume| volume.role.is_some() && volume.source.is_none())
                || view.nodes().has_left(to) =>
        {
            Vec::new()
        }
        (Purpose::RemoveCopy, _) => vec![(to, Step::RemoveCopy)],
    };
    let with_sources =
        |(machine, step)| VolumeOrder { volumes: volumes.clone(), ..order(transfer, machine, step) };
    steps.into_iter().map(with_sources).collect()
}

/// The volumes of a transfer as its orders name them.
fn ordered_volumes(view: &dyn ClusterView, transfer: &Transfer) -> Vec<Volume> {
    let mut volumes = with_sources(view, transfer);
    // Without records of copies, every volume looks new. An empty backup would push out one with data.
    if transfer.purpose == Purpose::Move && enforces_copies(view) {
        for volume in &mut volumes {
            volume.is_new = claim_for(view, &volume.name, &transfer.from).expected == Expected::New;
        }
    }
    volumes
}

/// The volumes of a transfer that the cluster knows on its target.
fn replaced_volumes(view: &dyn ClusterView, transfer: &Transfer) -> Vec<String> {
    let to = &transfer.to;
    let may_replace = |name: &str| view.records().copies(name).iter().any(|one| one.machine.host == to.host);
    let is_home =
        |name: &str| view.state().volumes().get(name).is_some_and(|location| location.host == to.host);
    // The name of a persistent volume is unique, so whatever has it is a copy.
    let replaced = transfer
        .volumes
        .iter()
        .filter(|volume| volume.role.is_some() || is_home(&volume.name) || may_replace(&volume.name));
    replaced.map(|volume| volume.name.clone()).collect()
}

/// The volumes of a transfer. Unless it names their sources, these are their current copies.
pub(super) fn with_sources(view: &dyn ClusterView, transfer: &Transfer) -> Vec<Volume> {
    let with_source = |volume: &Volume| match volume.is_old_copy || volume.source.is_some() {
        true => volume.clone(),
        false => Volume {
            source: current_copy(view, &volume.name).and_then(|current| current.stamp),
            ..volume.clone()
        },
    };
    transfer.volumes.iter().map(with_source).collect()
}

/// The task in which the hooks of a backup run.
pub(super) fn hook_task(view: &dyn ClusterView, transfer: &Transfer) -> Option<String> {
    let mut running =
        instances_using(view, transfer).filter(|status| status.is_probed && !status.is_one_off());
    running.next().map(|status| status.instance.task_id.clone())
}

pub(super) fn order(transfer: &Transfer, machine: &Machine, step: Step) -> VolumeOrder {
    VolumeOrder {
        epoch: transfer.epoch,
        agent_id: machine.agent_id.clone(),
        volumes: transfer.volumes.clone(),
        step,
    }
}

/// The images of an app that a node can get without a task: they need no login of the task, and no other platform.
fn plain_images(app: &AppSpec) -> Vec<String> {
    let needs_task = app.pod.is_some()
        || app.instances() == 0
        || !app.definition.fetch.is_empty()
        || app
            .definition
            .container
            .iter()
            .flat_map(|container| &container.docker)
            .any(|docker| docker.pull_config.is_some())
        || app.parameters().any(|parameter| matches!(parameter, Parameter::Platform(_)));
    app.images().filter(|_| !needs_task).map(str::to_owned).collect()
}
