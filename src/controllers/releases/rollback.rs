//! Reverts a project to the definitions of an earlier release, either on request or because a release failed.
//!
//! A *release* is one change to a project, and a rollback is itself a new release. [`ReleaseDraft::roll_back`] plans
//! it, and [`roll_back_failure`] proposes it after a failure. *Survivors* are instances that later releases have not
//! replaced; they keep running.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::archives::SnapshotPath;
use mesita_api::kept_container::KeptContainer;
use mesita_api::marathon::{App, MarathonError};
use mesita_api::projects::{
    Apply, Goal, Monitoring, ProjectChange, ReleaseFailure, Rollback, ServiceAction, ServiceDefinition,
    Verdict,
};
use mesita_definitions::{AppSpec, DependencyCondition};
use mesita_state::{EndRelease, Operation, ReleaseRecord, project_group};
use serde_json::json;

use super::containers::{name_of, scale_of};
use super::history::{differences, recorded_services};
use super::inputs::{InputsVerdict, restored_image, restored_services};
use super::planning::{Followers, PlannedRelease, ReleaseDraft, plan_release};
use super::progress::OpenRelease;
use crate::Context;
use crate::ReleasesView;
use crate::command::{Command, Proposal, RollbackInputs};

/// The author of a rollback that the cluster has decided.
const CLUSTER_AUTHOR: &str = "mesita";

/// What happens next to a failed release.
#[derive(Debug)]
pub(super) enum RollbackStep {
    /// The release does not ask for a rollback.
    Unwanted,
    /// The agents have been asked for the images and files of the rollback.
    Checking,
    /// The rollback is proposed with this number.
    Proposed(u64),
}

/// Why a failed release stays, although it asks for a rollback.
#[derive(Debug, thiserror::Error)]
pub(super) enum RollbackError {
    #[error("no release has succeeded yet")]
    NoSuccess,
    #[error(transparent)]
    UnreadableRecord(#[from] serde_json::Error),
    #[error("the services already match release {0}")]
    NothingToUndo(u64),
    #[error("the services already match release {release}, and {warning}")]
    OnlySecretsDiffer { release: u64, warning: String },
    #[error("{0}")]
    PlanRefused(MarathonError),
    #[error("release {release} cannot run: {problem}")]
    InputsUnavailable { release: u64, problem: String },
}

impl<'a> ReleaseDraft<'a> {
    /// Gives each service the definition that it had after a release, and removes the services that came later.
    pub(super) fn roll_back(&mut self, rollback: &Rollback) -> Result<(), MarathonError> {
        let target = self.rollback_target(rollback.release)?;
        let services = recorded_services(target).map_err(|error| {
            let number = target.number;
            let project = self.project;
            MarathonError::BadRequest(format!("cannot read release {number} of {project}: {error}"))
        })?;
        self.order.operation = Operation::Rollback;
        self.order.goal = Goal::Settled;
        self.order.restores = Some(target.number);
        let mut replaced = Vec::new();
        let mut monitoring = Monitoring::default();
        for service in &services {
            let action = self.restore(service, target.number)?;
            if action == ServiceAction::Recreate {
                if self.keep_survivors(service) < scale_of(service).max(1) as usize {
                    replaced.push(service.id().to_owned());
                }
                self.warn_of_mounts(service);
            } else if action == ServiceAction::Restart {
                self.keep_survivors(service);
            }
            if action != ServiceAction::Keep {
                self.check_secrets_exist(service, target.number)?;
                // The service must become healthy, but need not prove that for a period.
                monitoring.periods_ms.insert(service.id().to_owned(), 0);
            }
        }
        self.restart_followers(replaced, Followers::All);
        // A follower has lost its survivors by now. With new containers, it need not stop first.
        services.iter().for_each(|service| self.adopt_containers(service));
        self.warnings.extend(secret_warning(self.view, self.project));
        let restored: BTreeSet<&str> = services.iter().map(AppSpec::id).collect();
        for app in self.selected(None).iter().filter(|app| !restored.contains(app.id())) {
            self.remove(app);
        }
        self.order.monitoring = Some(monitoring);
        Ok(())
    }

    fn rollback_target(&self, number: Option<u64>) -> Result<&'a ReleaseRecord, MarathonError> {
        let project = self.project;
        let projects = self.state.projects();
        let found = match number {
            Some(number) => {
                projects.release(project, number).filter(|release| !release.definitions.is_empty())
            }
            None => projects.previous_release(project),
        };
        found.ok_or_else(|| {
            let kept: Vec<String> = projects.restorable(project).map(|one| one.number.to_string()).collect();
            let problem = match number {
                Some(number) => {
                    format!("the cluster has no stored definitions for release {number} of {project}")
                }
                None => format!("{project} has no earlier successful release"),
            };
            MarathonError::NotFound(if kept.is_empty() {
                problem
            } else {
                format!("{problem}; releases available for rollback: {}", kept.join(", "))
            })
        })
    }

    /// Rejects a definition whose secret has been removed, because its instances could not start.
    fn check_secrets_exist(&self, service: &AppSpec, release: u64) -> Result<(), MarathonError> {
        match self.state.missing_secrets(service).next() {
            None => Ok(()),
            Some(secret) => Err(MarathonError::BadRequest(format!(
                "cannot roll back: in release {release}, {} uses the secret {secret}, which no longer exists; run \
                 `mesita secret set {secret}` first",
                name_of(service)
            ))),
        }
    }

    /// Applies the recorded definition of one service. It runs afterwards, even if it was stopped then.
    fn restore(&mut self, service: &AppSpec, release: u64) -> Result<ServiceAction, MarathonError> {
        let app = App { instances: scale_of(service), ..service.definition.clone() };
        let app = self.apps.assign_service_ports(app).map_err(MarathonError::Invalid)?;
        let recorded = service.kept.as_deref().cloned().unwrap_or_default();
        let mut identity = recorded.identity;
        // An earlier database migration may refuse the schema that a later one has left. That must not keep the services down.
        let awaited = service.depends_on.iter().filter(|one| one.condition == DependencyCondition::Completed);
        identity.extras.optional_dependencies.extend(awaited.map(|one| one.app_id.clone()));
        let image = restored_image(self.state, self.project, release, service);
        let definition =
            ServiceDefinition { identity, stays_completed: true, ..ServiceDefinition::default() };
        let apply = Apply { goal: Goal::Settled, ..Apply::default() };
        self.order.started.insert(service.id().to_owned());
        Ok(self.apply_service(app, &definition, &apply, recorded.inputs_hash, image))
    }

    /// Leaves the healthy instances of a restored service running that later releases have not replaced. Returns their number.
    fn keep_survivors(&mut self, recorded: &AppSpec) -> usize {
        let Some(restored) = self.apps.get(recorded.id()).cloned() else { return 0 };
        let Some(old) = recorded.kept.as_deref() else { return 0 };
        let Some(new) = restored.kept.as_deref() else { return 0 };
        // Masters learned to keep instances in the same version in which they learned the records of copies.
        if !self.view.has_copy_records() || old.volumes_generation != new.volumes_generation {
            return 0;
        }
        let essence = |app: &AppSpec| {
            (app.kept.as_ref().map(|kept| kept.hash.clone()), app.definition.cpus, app.definition.mem)
        };
        let before = self.survivors.len();
        for status in self.view.statuses(recorded.id()) {
            if status.is_working() && status.app.map(essence) == Some(essence(recorded)) {
                self.survivors.push(Arc::clone(status.instance));
            }
        }
        self.survivors.len() - before
    }

    /// Gives a service with survivors their hash, so that later tasks start these containers again.
    fn adopt_containers(&mut self, recorded: &AppSpec) {
        let has_survivors = self.survivors.iter().any(|instance| instance.app_id == recorded.id());
        let Some(restored) = self.apps.get(recorded.id()).cloned().filter(|_| has_survivors) else { return };
        if let (Some(old), Some(new)) = (recorded.kept.as_deref(), restored.kept.as_deref()) {
            let kept = KeptContainer { hash: old.hash.clone(), ..new.clone() };
            self.put(restored.definition.clone(), Some(kept), ServiceAction::Recreate);
        }
    }

    /// Names the files that a service reads in place. The cluster has no earlier content of them.
    fn warn_of_mounts(&mut self, service: &AppSpec) {
        let volumes = service.definition.container.iter().flat_map(|container| &container.volumes);
        let paths = volumes.filter_map(|volume| volume.host_path.as_deref());
        let paths: Vec<&str> = paths.filter(|path| SnapshotPath::parse(path).is_none()).collect();
        if !paths.is_empty() {
            let name = name_of(service);
            let paths = paths.join(", ");
            self.warnings.push(format!(
                "{name} mounts {paths} from its host; a rollback does not restore bind-mounted files"
            ));
        }
    }
}

/// Names the secrets of which running instances have an earlier value. The new one may be why a release has failed, and then
/// the service is down after its next crash or reboot.
fn secret_warning(view: &dyn ReleasesView, project: &str) -> Option<String> {
    let group = project_group(project);
    let names: BTreeSet<&str> = view.apps_in(&group).flat_map(|id| view.changed_secrets(id)).collect();
    if names.is_empty() {
        return None;
    }
    let names = Vec::from_iter(names).join(", ");
    Some(format!(
        "a rollback does not restore the previous value of secret {names}; unless you set that value \
         again, instances will get the new one at their next restart or reboot"
    ))
}

/// Proposes the rollback of a failed release, if that asks for one. One command records the verdict and the rollback, so that
/// no change of leader comes between them. If the rollback needs images or files, the first call only asks the agents for them,
/// and a later one gets their answer as `checked`.
///
/// # Errors
/// Why the release stays, although it asks for a rollback.
pub(super) fn roll_back_failure(
    view: &dyn ReleasesView,
    context: &mut Context,
    release: &OpenRelease,
    failure: &ReleaseFailure,
    checked: Option<&InputsVerdict>,
) -> Result<RollbackStep, RollbackError> {
    let now = context.now;
    let Some(monitoring) = release.order.monitoring.as_ref().filter(|one| one.rolls_back) else {
        return Ok(RollbackStep::Unwanted);
    };
    let group = project_group(&release.project);
    let forbids_rollback = |app: &AppSpec| {
        let is_its_replica = app.replica.as_ref().is_some_and(|replica| replica.service == failure.service);
        (name_of(app) == failure.service || is_its_replica) && app.policies.wants_rollback == Some(false)
    };
    if !monitoring.ignores_labels && view.apps_in(&group).filter_map(|id| view.app(id)).any(forbids_rollback)
    {
        return Ok(RollbackStep::Unwanted);
    }
    let target = view.state().projects().last_success(&release.project).ok_or(RollbackError::NoSuccess)?;
    let services = recorded_services(target)?;
    let is_same =
        |old: &AppSpec| view.stored_apps().get(old.id()).is_some_and(|new| differences(old, new).is_empty());
    if services.iter().all(is_same) && release.order.started.len() <= services.len() {
        return Err(match secret_warning(view, &release.project) {
            Some(warning) => RollbackError::OnlySecretsDiffer { release: target.number, warning },
            None => RollbackError::NothingToUndo(target.number),
        });
    }
    let change = ProjectChange::Rollback(Rollback { release: Some(target.number) });
    let id = context.rng.uuid().to_string();
    let planned = plan_release(view, view.state(), &release.project, &change, CLUSTER_AUTHOR, id, now.wall);
    let PlannedRelease { mut plan, receipt, .. } = planned.map_err(RollbackError::PlanRefused)?;
    let mut failure = failure.clone();
    match checked {
        None => {
            let services = restored_services(view.state(), &release.project, &receipt);
            if !services.is_empty() {
                let inputs =
                    RollbackInputs { project: release.project.clone(), release: release.number, services };
                context.commands.push(Command::CheckRollback(inputs));
                return Ok(RollbackStep::Checking);
            }
        }
        // The agents have all that the rollback needs.
        Some(InputsVerdict::Complete) => {}
        Some(InputsVerdict::Unchecked(warning)) => failure.message.push_str(&format!("; {warning}")),
        Some(InputsVerdict::Unanswered(problem) | InputsVerdict::Missing(problem)) => {
            return Err(RollbackError::InputsUnavailable {
                release: target.number,
                problem: problem.clone(),
            });
        }
    }
    if let Some(warning) = secret_warning(view, &release.project) {
        failure.message.push_str(&format!("; {warning}"));
    }
    if let Some(new) = &mut plan.release {
        let verdict = json!(Verdict::Failed(failure)).to_string();
        new.ends = Some(EndRelease { project: release.project.clone(), number: release.number, verdict });
    }
    context.propose(Proposal::Put(Box::new(plan)));
    Ok(RollbackStep::Proposed(receipt.release))
}
