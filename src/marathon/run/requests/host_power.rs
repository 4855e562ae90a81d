//! Restricts callers in a container, and callers with a project token, to changing services that run ordinary
//! containers both before and after the change.
//!
//! The check examines the outcome of a request, so it also covers partial updates, groups, earlier versions,
//! rolled-back deployments, and services that restart because they follow a changed service.

use mesita_api::host_power::{check_app, check_pod};
use mesita_api::kept_container::KEPT_CONTAINER;
use mesita_api::marathon::MarathonError;
use mesita_definitions::{AppSpec, ids};
use mesita_state::{AppVersion, Command, ProjectAccess, ReservationChange, State};

use super::answer::Answer;
use crate::core::Input;

/// The services that a caller may change.
#[derive(Clone, Copy, Debug)]
pub(in crate::run) enum Confinement<'a> {
    /// All that run ordinary containers.
    Container,
    /// Those of a project. `check_request` has checked what the request names.
    Project(&'a ProjectAccess),
}

/// Replaces an answer that has not taken effect yet by a refusal, if it concerns more than the caller may change.
pub(in crate::run) fn confine(
    answer: Answer,
    confinement: Confinement<'_>,
    state: &State,
) -> Result<Answer, MarathonError> {
    let check = ChangeCheck { confinement, state };
    let checked = match &answer {
        Answer::Now(_) => Ok(()),
        Answer::Input(Input::Kill { tasks }, _) => check.tasks(tasks),
        Answer::Input(Input::ResetDelay { app_id } | Input::RenewLease { app_id }, _) => check.stored(app_id),
        Answer::Input(..) => Err(check.refusal()),
        Answer::Propose(proposal) => {
            check.command(&proposal.command).and_then(|()| check.tasks(&proposal.kill))
        }
    };
    checked.map(|()| answer)
}

/// Checks the parts of a change. Each error is [`MarathonError::Forbidden`].
#[derive(Clone, Copy)]
struct ChangeCheck<'a> {
    confinement: Confinement<'a>,
    state: &'a State,
}

impl ChangeCheck<'_> {
    fn command(self, command: &Command) -> Result<(), MarathonError> {
        match command {
            Command::Put(plan) => {
                plan.apps.iter().try_for_each(|version| self.version(version))?;
                plan.apps.iter().try_for_each(|version| self.kept_container(version))?;
                plan.apps.iter().try_for_each(|version| self.backups(version))?;
                if let Confinement::Project(access) = self.confinement {
                    access.check_preview_policy(plan).map_err(forbidden)?;
                }
                let acted_on = plan.steps.iter().flatten().map(|action| &action.app_id);
                let changed = plan.apps.iter().map(|version| &version.id).chain(&plan.removed);
                changed.chain(acted_on).try_for_each(|id| self.stored(id))
            }
            Command::Finish { deployment_id } => {
                let deployment = self.state.deployments().get(deployment_id).ok_or_else(|| self.refusal())?;
                deployment.removed.iter().try_for_each(|entry| self.version(&entry.current))?;
                deployment.affected().into_iter().try_for_each(|id| self.stored(id))
            }
            Command::Reservations(ReservationChange::Release { instance_ids }) => {
                instance_ids.iter().try_for_each(|id| {
                    self.owner(&self.state.reservations().get(id).ok_or_else(|| self.refusal())?.app_id)
                })
            }
            Command::Job(_) | Command::Secrets(_) | Command::ForgetVolume { .. }
                if matches!(self.confinement, Confinement::Project(_)) =>
            {
                Ok(())
            }
            _ => Err(self.refusal()),
        }
    }

    fn tasks(self, task_ids: &[String]) -> Result<(), MarathonError> {
        task_ids.iter().try_for_each(|task_id| {
            let instance_id = ids::instance_of(task_id).map_err(forbidden)?;
            let instance = self.state.instances().get(instance_id);
            self.owner(&instance.ok_or_else(|| self.refusal())?.app_id)
        })
    }

    /// Checks the service of a task or a volume. Nothing shows that a removed one was ordinary.
    fn owner(self, id: &str) -> Result<(), MarathonError> {
        self.version(&self.state.apps().get(id).ok_or_else(|| self.refusal())?.current)
    }

    /// Checks the stored definition of a service, if it has one.
    fn stored(self, id: &str) -> Result<(), MarathonError> {
        self.state.apps().get(id).map_or(Ok(()), |entry| self.version(&entry.current))
    }

    fn version(self, version: &AppVersion) -> Result<(), MarathonError> {
        let spec = AppSpec::of_version(version).map_err(|_| self.refusal())?;
        let checked = match (self.confinement, &spec.pod) {
            (Confinement::Project(access), _) => {
                return access.check_app(&spec).map_err(forbidden);
            }
            (Confinement::Container, None) => check_app(&spec.definition),
            (Confinement::Container, Some(pod)) => check_pod(&pod.definition),
        };
        checked.map_err(|power| forbidden(format!("{} requires a token because it has {power}", version.id)))
    }

    /// Checks that a caller in a container does not set or change the label with which a container can take the place of
    /// another one.
    fn kept_container(self, version: &AppVersion) -> Result<(), MarathonError> {
        let kept = |version: &AppVersion| AppSpec::of_version(version).ok().and_then(|spec| spec.kept);
        let (new, stored) = (kept(version), self.state.apps().get(&version.id));
        let is_unchanged = new.is_none() || new == stored.and_then(|entry| kept(&entry.current));
        if is_unchanged || matches!(self.confinement, Confinement::Project(_)) {
            return Ok(());
        }
        Err(forbidden(format!("{} requires a token because it has a new {KEPT_CONTAINER} label", version.id)))
    }

    /// Checks that a project adds or changes no backup. Nodes write those with their own rights and logins, and remove old ones.
    /// It may not end the backups of a volume either, because it could not declare them again.
    fn backups(self, version: &AppVersion) -> Result<(), MarathonError> {
        let Confinement::Project(access) = self.confinement else { return Ok(()) };
        let refuse = |what: String| Err(forbidden(access.scope().refusal(&what)));
        let new = AppSpec::of_version(version).map_err(|_| self.refusal())?;
        let stored =
            self.state.apps().get(&version.id).and_then(|entry| AppSpec::of_version(&entry.current).ok());
        let declared = stored.as_ref().map_or(&[][..], |stored| &stored.policies.backups);
        if let Some(policy) = new.policies.backups.iter().find(|policy| !declared.contains(policy)) {
            return refuse(format!("adding or changing a backup of {}", policy.volume));
        }
        match stored.as_ref().and_then(|stored| new.ended_backups(stored).next()) {
            Some(policy) => refuse(format!("removing the declared backup of {}", policy.volume)),
            None => Ok(()),
        }
    }

    fn refusal(self) -> MarathonError {
        match self.confinement {
            Confinement::Container => forbidden("this change requires a token"),
            Confinement::Project(access) => forbidden(access.scope().refusal("this change")),
        }
    }
}

fn forbidden(reason: impl std::fmt::Display) -> MarathonError {
    MarathonError::Forbidden(reason.to_string())
}
