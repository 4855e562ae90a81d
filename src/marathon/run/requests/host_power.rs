//! Lets a caller in a container change only services that run ordinary containers, before and after the change.
//!
//! The check looks at the outcome of a request, so it also covers partial updates, groups, earlier versions, undone
//! deployments, and services that restart because they follow a changed one.

use mesita_api::host_power::{check_app, check_pod};
use mesita_api::kept_container::KEPT_CONTAINER;
use mesita_api::marathon::MarathonError;
use mesita_definitions::{AppSpec, AppVersion, Command, ReservationChange, State, ids};

use super::answer::{Answer, RequestContext};
use crate::core::Input;

/// Replaces an answer that has not taken effect yet by a refusal, if it concerns more than ordinary containers.
pub(in crate::run) fn confine(answer: Answer, context: RequestContext<'_>) -> Answer {
    let state = context.state;
    let checked = match &answer {
        Answer::Now(_) => Ok(()),
        Answer::Input(Input::Kill { tasks }, _) => check_tasks(tasks, state),
        Answer::Input(Input::ResetDelay { app_id }, _) => check_stored(app_id, state),
        Answer::Input(..) => Err(needs_token()),
        Answer::Propose(proposal) => {
            check_command(&proposal.command, state).and_then(|()| check_tasks(&proposal.kill, state))
        }
    };
    checked.map_or_else(|problem| Answer::Now(Err(MarathonError::Forbidden(problem))), |()| answer)
}

fn check_command(command: &Command, state: &State) -> Result<(), String> {
    match command {
        Command::Put(plan) => {
            plan.apps.iter().try_for_each(check_version)?;
            plan.apps.iter().try_for_each(|version| check_kept_container(version, state))?;
            let acted_on = plan.steps.iter().flatten().map(|action| &action.app_id);
            let changed = plan.apps.iter().map(|version| &version.id).chain(&plan.removed);
            changed.chain(acted_on).try_for_each(|id| check_stored(id, state))
        }
        Command::Finish { deployment_id } => {
            let deployment = state.deployments().get(deployment_id).ok_or_else(needs_token)?;
            deployment.removed.iter().try_for_each(|entry| check_version(&entry.current))?;
            deployment.affected().into_iter().try_for_each(|id| check_stored(id, state))
        }
        Command::Reservations(ReservationChange::Release { instance_ids }) => {
            instance_ids.iter().try_for_each(|id| {
                let reservation = state.reservations().get(id).ok_or_else(needs_token)?;
                check_owner(&reservation.app_id, state)
            })
        }
        _ => Err(needs_token()),
    }
}

fn check_tasks(task_ids: &[String], state: &State) -> Result<(), String> {
    task_ids.iter().try_for_each(|task_id| {
        let instance = state.instances().get(ids::instance_of(task_id)?).ok_or_else(needs_token)?;
        check_owner(&instance.app_id, state)
    })
}

/// Checks the service of a task or a volume. Nothing shows that a removed one was ordinary.
fn check_owner(id: &str, state: &State) -> Result<(), String> {
    check_version(&state.apps().get(id).ok_or_else(needs_token)?.current)
}

/// Checks the stored definition of a service, if it has one.
fn check_stored(id: &str, state: &State) -> Result<(), String> {
    state.apps().get(id).map_or(Ok(()), |entry| check_version(&entry.current))
}

fn check_version(version: &AppVersion) -> Result<(), String> {
    let spec = AppSpec::of_version(version).map_err(|_| needs_token())?;
    let checked =
        spec.pod.as_ref().map_or_else(|| check_app(&spec.definition), |pod| check_pod(&pod.definition));
    checked.map_err(|power| format!("{} needs a token, because it has {power}", version.id))
}

/// Checks that a version does not set or change the label with which a container can take the place of another one.
fn check_kept_container(version: &AppVersion, state: &State) -> Result<(), String> {
    let kept = |version: &AppVersion| AppSpec::of_version(version).ok().and_then(|spec| spec.kept);
    let new = kept(version);
    if new.is_none() || new == state.apps().get(&version.id).and_then(|entry| kept(&entry.current)) {
        return Ok(());
    }
    Err(format!("{} needs a token, because it has a new label {KEPT_CONTAINER}", version.id))
}

fn needs_token() -> String {
    "this change needs a token".to_owned()
}
