//! Kills tasks. The framework replaces them, unless the same request scales their app down.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::{MarathonError, Mode};
use mesita_definitions::ids;
use mesita_messages::{Document, TypedResponse};
use mesita_state::{Command, ReservationChange};
use serde_json::json;

use super::answer::{Answer, Proposal, RequestContext, not_found};
use super::{change, show};
use crate::core::{Input, TaskView};

/// The criteria that select the tasks of a request.
pub(super) struct TaskSelector<'a> {
    pub(super) id: Option<&'a str>,
    pub(super) host: Option<&'a str>,
    /// Task ids or instance ids. `None` selects all tasks.
    pub(super) tasks: Option<Vec<String>>,
}

/// What happens to the apps of killed tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KillMode {
    /// The apps keep their number of instances, so the framework replaces the tasks.
    KillOnly,
    /// The same, but the persistent volumes of the tasks are destroyed.
    Wipe,
    /// The apps lose as many instances as tasks are killed.
    ScaleDown {
        /// Whether the change cancels deployments that lock these apps.
        force: bool,
    },
}

/// Kills the selected tasks.
pub(super) fn kill(
    context: RequestContext<'_>,
    selector: &TaskSelector<'_>,
    path_names_task: bool,
    mode: KillMode,
) -> Result<Answer, MarathonError> {
    let tasks = find(context, selector)?;
    let reservations =
        if mode == KillMode::Wipe { find_reservations(context, selector)? } else { Vec::new() };
    let is_nothing = tasks.is_empty() && reservations.is_empty();
    if let (true, true, Some(ids)) = (path_names_task, is_nothing, &selector.tasks) {
        return Err(MarathonError::NotFound(format!("Task '{}' does not exist", ids.join(","))));
    }
    let ids: Vec<String> = tasks.iter().map(|task| task.instance.task_id.clone()).collect();
    if let KillMode::ScaleDown { force } = mode {
        let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
        for task in &tasks {
            *counts.entry(&task.instance.app_id).or_default() += 1;
        }
        let bodies = counts.into_iter().filter_map(|(id, count)| {
            let instances = context.core.app(id)?.definition.instances.saturating_sub(count);
            Some(json!({ "id": id, "instances": instances }))
        });
        let proposal = change::put(context, bodies.collect(), Mode::Update, false, force, &[])?;
        return Ok(Proposal { kill: ids, ..proposal }.into());
    }
    let body = match tasks.first() {
        Some(task) if path_names_task => Document::Task { task: Box::new(show::task(task)) },
        _ => Document::Tasks { tasks: show::tasks(&tasks) },
    };
    Ok(end(ids, reservations, body))
}

/// Kills these tasks, and gives up the reservations of these instances. The answer has this body.
pub(super) fn end(tasks: Vec<String>, reservations: Vec<String>, body: Document) -> Answer {
    if reservations.is_empty() {
        return Answer::Input(Input::Kill { tasks }, TypedResponse::ok(body));
    }
    let command = Command::Reservations(ReservationChange::Release { instance_ids: reservations });
    Proposal { kill: tasks, ..Proposal::new(command, TypedResponse::ok(body)) }.into()
}

/// Returns the selected tasks. An instance id, or the task id of an earlier launch, selects the instance's current
/// task.
pub(super) fn find<'a>(
    context: RequestContext<'a>,
    selector: &TaskSelector<'a>,
) -> Result<Vec<TaskView<'a>>, MarathonError> {
    if let Some(id) = selector.id.filter(|id| !context.state.apps().contains_key(*id)) {
        return Err(not_found(id));
    }
    let instances = selected_instances(selector)?;
    let is_meant = |task: &TaskView<'_>| {
        let id = task.instance.instance_id.as_str();
        instances.as_ref().is_none_or(|wanted| wanted.contains(&id))
            && selector.host.is_none_or(|host| task.instance.host == host)
    };
    let tasks: Vec<TaskView<'a>> = match &instances {
        Some(instances) if selector.id.is_none() => {
            let recorded = instances.iter().filter_map(|id| context.state.instances().get(*id));
            let apps: BTreeSet<&'a str> = recorded.map(|instance| instance.app_id.as_str()).collect();
            apps.into_iter().flat_map(|app| context.core.tasks(Some(app))).collect()
        }
        _ => context.core.tasks(selector.id),
    };
    Ok(tasks.into_iter().filter(is_meant).collect())
}

/// The ids of the instances that a request names. `None` selects all.
fn selected_instances<'a>(selector: &'a TaskSelector<'_>) -> Result<Option<Vec<&'a str>>, MarathonError> {
    let instance_of =
        |id: &'a String| ids::instance_of(id).map_err(|error| MarathonError::BadRequest(error.to_string()));
    selector.tasks.as_ref().map(|ids| ids.iter().map(instance_of).collect()).transpose()
}

/// The ids of the selected instances with persistent volumes, whether their tasks run or have ended.
pub(super) fn find_reservations(
    context: RequestContext<'_>,
    selector: &TaskSelector<'_>,
) -> Result<Vec<String>, MarathonError> {
    let instances = selected_instances(selector)?;
    let all = context.state.reservations().iter().filter(|reservation| !reservation.is_released);
    let selected = all.filter(|reservation| {
        selector.id.is_none_or(|id| reservation.app_id == id)
            && selector.host.is_none_or(|host| reservation.host == host)
            && instances.as_ref().is_none_or(|ids| ids.contains(&reservation.instance_id.as_str()))
    });
    Ok(selected.map(|reservation| reservation.instance_id.clone()).collect())
}
