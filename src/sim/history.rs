//! Compares the committed commands with what happens to the tasks of services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::marathon::App;
use mesita_base::id::{AgentId, TaskId};
use mesita_base::time::Mono;
use mesita_registry::core::{Change, DeactivationChange, MaintenanceChange};
use mesita_state::{Command, Plan};

use super::checker::within;
use super::clients::{HEALTHY_PART, has_data, has_named_volume, has_volumes, runs_once};

/// For this long after an agent was lost, a task that replaces one of its tasks may prove superfluous, because the
/// agent comes back.
const AGENT_LOSS_GRACE: Duration = Duration::from_secs(180);
/// A launch may take this long to pass through the log. If its app is scaled down meanwhile, the task is superfluous.
const LAUNCH_GRACE: Duration = Duration::from_secs(10);
/// The service framework may learn of a task's end this much later.
const TASK_END_GRACE: Duration = Duration::from_secs(60);

/// The service framework knows that a task runs after it has seen this many statuses: that the task starts, and that
/// it runs.
const HEALTHY_STATUSES: usize = 2;

/// Statuses of a task that ran: those two, and its end.
const ALL_STATUSES: usize = 3;

/// What is known of the ends of tasks that run once.
#[derive(Debug, Default)]
struct OneShotTasks {
    /// Tasks whose end the registry has recorded, with their app and configuration.
    recorded: BTreeMap<String, (String, i64)>,
    /// Tasks whose process ended by itself.
    exited: BTreeSet<String>,
}

impl OneShotTasks {
    /// Whether as many tasks of an app's configuration have ended as it wants instances.
    fn is_complete(&self, app: &str, configuration: i64, wanted: u64) -> bool {
        let own = self.recorded.values().filter(|(other, own)| other == app && *own == configuration);
        wanted > 0 && own.count() as u64 >= wanted
    }
}

/// A deployment under way.
#[derive(Debug)]
struct Deployment {
    since: Mono,
    /// Apps of each step.
    steps: Vec<Vec<String>>,
    /// For each app the instances that it should have, and those that ran when the deployment began or had ended just
    /// before.
    wanted: BTreeMap<String, (u64, u64)>,
    /// How many tasks of each app had been started until then.
    started: BTreeMap<String, u64>,
}

/// The commands and tasks that were seen so far.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The app of each recorded task, and when the task was first recorded.
    apps: BTreeMap<String, (String, Mono)>,
    /// The configuration of each recorded task. A task that was given up with its agent is missing here: it may come
    /// back under another leader, which learns of it only when it reconciles all tasks.
    configurations: BTreeMap<String, i64>,
    /// The configuration of each version of an app, and the instances that it wants.
    versions: BTreeMap<(String, i64), (i64, u64)>,
    /// Tasks that run once: what is known of their ends.
    once: OneShotTasks,
    /// Instances that each app should have, by the committed commands.
    wanted: BTreeMap<String, u64>,
    /// When each app was last scaled down.
    scaled_down: BTreeMap<String, Mono>,
    /// When each app was last scaled up, and how many instances it should have until then.
    scaled_up: BTreeMap<String, (Mono, u64)>,
    /// When the configuration of each app last changed.
    upgraded: BTreeMap<String, Mono>,
    /// The statuses of each task that its scheduler has seen, as far as the agents know.
    seen: BTreeMap<TaskId, BTreeSet<Vec<u8>>>,
    /// Tasks of each app that were asked to end and have not ended yet.
    ending: BTreeMap<String, BTreeSet<TaskId>>,
    /// When an agent was last lost, or recorded as lost.
    loss: Option<Mono>,
    /// The agents that are being drained, and when a drain last ended.
    drains: (BTreeSet<AgentId>, Option<Mono>),
    /// When a transfer last took a step.
    transferred: Option<Mono>,
    running: BTreeMap<String, u64>,
    started: BTreeMap<String, u64>,
    ends: Vec<(Mono, String)>,
    deployments: BTreeMap<String, Deployment>,
}

impl History {
    pub(super) fn lost_agent(&mut self, now: Mono) {
        self.loss = Some(now);
    }

    /// A command is committed. Returns a description if it breaks a rule.
    pub(super) fn committed(&mut self, change: &Change, now: Mono) -> Option<String> {
        match change {
            _ if super::projects::is_concerned(change) => {}
            Change::MarkUnreachable { .. } | Change::MarkGone { .. } | Change::RemoveAgent { .. } => {
                self.loss = Some(now);
            }
            Change::Deactivation { agent_id, change: DeactivationChange::Reactivate } => {
                self.drains.0.remove(agent_id);
                self.drains.1 = Some(now);
            }
            // Instances leave the machines in the schedule as in a drain.
            Change::Maintenance(MaintenanceChange::Schedule(schedule)) if schedule.windows.is_empty() => {
                self.drains.0.remove("the schedule");
                self.drains.1 = Some(now);
            }
            Change::Maintenance(_) => drop(self.drains.0.insert(AgentId::new("the schedule"))),
            Change::Deactivation { agent_id, .. } => drop(self.drains.0.insert(agent_id.clone())),
            Change::Service(Command::RecordInstance(instance)) => {
                let version = (instance.app_id.clone(), instance.version_ns);
                if let Some((configuration, wanted)) = self.versions.get(&version) {
                    let is_first = !self.apps.contains_key(&instance.task_id);
                    if is_first && self.once.is_complete(&instance.app_id, *configuration, *wanted) {
                        return Some(format!("{} runs, although all have completed", instance.task_id));
                    }
                    self.configurations.insert(instance.task_id.clone(), *configuration);
                    if is_first {
                        self.delay_change(&instance.app_id, *configuration, *wanted, now);
                    }
                }
                self.apps.entry(instance.task_id.clone()).or_insert_with(|| (instance.app_id.clone(), now));
            }
            Change::Service(Command::End { task_id, .. }) => {
                if let (Some((app, _)), Some(configuration)) =
                    (self.apps.get(task_id), self.configurations.get(task_id))
                {
                    self.once.recorded.insert(task_id.clone(), (app.clone(), *configuration));
                }
            }
            Change::Service(Command::Forget { instance_id }) => {
                let ended = self.once.recorded.keys().find(|task| task.starts_with(instance_id.as_str()));
                if let Some(task) = ended.cloned() {
                    self.once.recorded.remove(&task);
                    if !self.was_changed_since_planned(&task) {
                        return Some(format!("the end of {task} is forgotten, and nothing explains it"));
                    }
                }
                self.configurations.retain(|task, _| !task.starts_with(instance_id.as_str()));
            }
            Change::Service(Command::Operations(_)) => self.transferred = Some(now),
            Change::Service(Command::Put(plan)) => self.put(plan, now),
            Change::Service(Command::Step { deployment_id, step }) => {
                return self.stepped(deployment_id, usize::try_from(*step).unwrap_or(0), now);
            }
            Change::Service(Command::Finish { deployment_id }) => {
                let problem = self.stepped(deployment_id, usize::MAX, now);
                self.deployments.remove(deployment_id);
                return problem;
            }
            _ => {}
        }
        None
    }

    /// A task is planned with this configuration, as one of `wanted` instances. While a change of an app waits for its
    /// dependencies, the earlier version gets its missing instances. So the time of that change becomes `now`.
    fn delay_change(&mut self, app: &str, configuration: i64, wanted: u64, now: Mono) {
        let newest = self.versions.iter().rfind(|((id, _), _)| id == app);
        let Some((_, &(newest_configuration, newest_wanted))) = newest else { return };
        if configuration != newest_configuration {
            self.upgraded.insert(app.to_owned(), now);
        } else if wanted > newest_wanted {
            self.scaled_down.insert(app.to_owned(), now);
        }
    }

    /// Whether the app of a task was scaled down or upgraded after the task was planned, or an agent was lost or drained.
    fn was_changed_since_planned(&self, task: &str) -> bool {
        let Some((app, planned)) = self.apps.get(task) else { return true };
        let is_later =
            |at: Option<&Mono>| at.is_some_and(|at| at >= planned || within(*at, *planned, LAUNCH_GRACE));
        let was_lost = self.loss.is_some_and(|at| at >= *planned || within(at, *planned, AGENT_LOSS_GRACE));
        is_later(self.scaled_down.get(app))
            || is_later(self.upgraded.get(app))
            || was_lost
            || self.was_drained_since(*planned)
    }

    /// Whether an agent was being drained at any time since `planned`.
    pub(super) fn was_drained_since(&self, planned: Mono) -> bool {
        let (draining, ended) = &self.drains;
        !draining.is_empty() || ended.is_some_and(|at| at >= planned || within(at, planned, LAUNCH_GRACE))
    }

    /// Finds a running task that writes to the same directory as `task`, but has another configuration.
    pub(super) fn other_version_of_data<'a>(
        &self,
        task: &TaskId,
        mut running: impl Iterator<Item = &'a TaskId>,
    ) -> Option<&'a TaskId> {
        let known = |task: &TaskId| {
            let (app, _) = self.apps.get(task.as_str())?;
            Some((app, self.configurations.get(task.as_str())?))
        };
        let (app, configuration) = known(task).filter(|(app, _)| has_data(app))?;
        running.find(|other| known(other).is_some_and(|(own, other)| own == app && other != configuration))
    }

    /// Describes a command for the trace.
    pub(super) fn line(change: &Change) -> Option<String> {
        match change {
            Change::MarkUnreachable { agent_id } => Some(format!("{agent_id} is unreachable")),
            Change::MarkReachable { info, .. } => Some(format!("{} is reachable", info.id.as_ref()?.value)),
            Change::MarkGone { agent_id } => Some(format!("{agent_id} is gone")),
            Change::Service(Command::RecordInstance(one)) => {
                Some(format!("{} on {}", one.task_id, one.agent_id))
            }
            Change::Service(Command::Put(plan)) => {
                let wanted = plan.apps.iter().map(|version| {
                    let app = serde_json::from_slice::<App>(&version.definition);
                    format!("{} × {}", version.id, app.map_or(0, |app| app.instances))
                });
                Some(format!("{}: {}", plan.deployment_id, wanted.collect::<Vec<_>>().join(", ")))
            }
            Change::Service(Command::Forget { instance_id }) => Some(format!("{instance_id} is over")),
            Change::Service(Command::Finish { deployment_id }) => Some(format!("{deployment_id} is done")),
            _ => None,
        }
    }

    fn put(&mut self, plan: &Plan, now: Mono) {
        let mut deployment = Deployment {
            since: now,
            steps: Vec::new(),
            wanted: BTreeMap::new(),
            started: self.started.clone(),
        };
        for action in &plan.steps {
            deployment.steps.push(action.iter().map(|action| action.app_id.clone()).collect());
        }
        self.ends.retain(|(at, _)| within(*at, now, TASK_END_GRACE));
        for version in &plan.apps {
            let Ok(app) = serde_json::from_slice::<App>(&version.definition) else { continue };
            let wanted = u64::from(app.instances);
            self.versions
                .insert((version.id.clone(), version.version_ns), (version.last_config_change_ns, wanted));
            if version.last_config_change_ns == version.version_ns {
                self.upgraded.insert(version.id.clone(), now);
            }
            let before = self.wanted.insert(version.id.clone(), wanted).unwrap_or(0);
            if before > wanted {
                self.scaled_down.insert(version.id.clone(), now);
            } else if before < wanted {
                self.scaled_up.insert(version.id.clone(), (now, before));
            }
            let ended = self.ends.iter().filter(|(_, app)| *app == version.id).count() as u64;
            // Instances that completed their work count as present for as long as the registry has them.
            let completed = self.once.recorded.values().filter(|(app, configuration)| {
                *app == version.id && *configuration == version.last_config_change_ns
            });
            let ended = ended.max(completed.count() as u64);
            let running = self.running.get(&version.id).copied().unwrap_or(0);
            deployment.wanted.insert(version.id.clone(), (wanted, running + ended));
        }
        // The new deployment replaces those that change one of its apps. The scale-downs that they had not reached
        // happen now.
        let (wanted, scaled_down) = (&deployment.wanted, &mut self.scaled_down);
        self.deployments.retain(|_, other| {
            let is_replaced = other.wanted.keys().any(|app| wanted.contains_key(app));
            if is_replaced {
                delay_scale_down(scaled_down, other, usize::MAX, now);
            }
            !is_replaced
        });
        self.deployments.insert(plan.deployment_id.clone(), deployment);
    }

    /// A deployment reaches a step. Everything before that step must have been done.
    fn stepped(&mut self, id: &str, step: usize, now: Mono) -> Option<String> {
        let deployment = self.deployments.get(id)?;
        delay_scale_down(&mut self.scaled_down, deployment, step.saturating_add(1), now);
        for app in deployment.steps.iter().take(step).flatten() {
            let Some((wanted, before)) = deployment.wanted.get(app) else { continue };
            let count = |started: &BTreeMap<String, u64>| started.get(app).copied().unwrap_or(0);
            let seen = before + count(&self.started) - count(&deployment.started);
            if seen < *wanted {
                return Some(format!(
                    "{id} continues, but only {seen} of {wanted} instances of {app} ever ran"
                ));
            }
        }
        None
    }

    /// An agent learns that a status was acknowledged. Returns a description if the agent now forgets how a task
    /// ended, and the registry does not know it: then the next leader would run the task again.
    pub(super) fn seen(&mut self, task: TaskId, status: Vec<u8>) -> Option<String> {
        let seen = self.seen.entry(task.clone()).or_default();
        seen.insert(status);
        let id = task.as_str();
        let is_over = seen.len() >= ALL_STATUSES && self.once.exited.contains(id);
        let is_known = !self.configurations.contains_key(id) || self.once.recorded.contains_key(id);
        (is_over && !is_known && !self.was_changed_since_planned(id))
            .then(|| format!("the end of {task} is acknowledged, but not recorded"))
    }

    /// The process of a task ends by itself, unless it was asked to end.
    pub(super) fn exited(&mut self, task: &TaskId, now: Mono) {
        if let Some((app, _)) = self.apps.get(task.as_str()).filter(|(app, _)| runs_once(app))
            && !self.ending.get(app).is_some_and(|ending| ending.contains(task))
        {
            self.once.exited.insert(task.to_string());
        }
        self.ended(task, now);
    }

    /// A machine lost power. Agents may not have recorded the exits of its tasks.
    pub(super) fn lost_power(&mut self) {
        self.once.exited.clear();
    }

    pub(super) fn started(&mut self, task: &TaskId) {
        if let Some((app, _)) = self.apps.get(task.as_str()) {
            *self.running.entry(app.clone()).or_default() += 1;
            *self.started.entry(app.clone()).or_default() += 1;
        }
    }

    pub(super) fn ended(&mut self, task: &TaskId, now: Mono) {
        if let Some((app, _)) = self.apps.get(task.as_str()) {
            let running = self.running.entry(app.clone()).or_default();
            *running = running.saturating_sub(1);
            self.ending.entry(app.clone()).or_default().remove(task);
            self.ends.push((now, app.clone()));
        }
    }

    pub(super) fn is_known_to_run(&self, task: &TaskId) -> bool {
        self.seen.get(task).is_some_and(|seen| seen.len() >= HEALTHY_STATUSES)
    }

    /// An agent asks a task of a service to end. Returns a description if nothing explains that. There are five
    /// explanations: the app was scaled down after the task was planned; an agent was lost, and the task replaced one
    /// that came back; its volumes move; the app was upgraded; or an agent was drained. An upgrade must leave enough other
    /// instances, and a drain all.
    pub(super) fn killed(&mut self, task: &TaskId, was_starting: bool, now: Mono) -> Option<String> {
        let (app, planned) = self.apps.get(task.as_str())?;
        let ending = self.ending.entry(app.clone()).or_default();
        let is_first = ending.insert(task.clone());
        let ending = ending.len() as u64;
        let was_scaled_down =
            self.scaled_down.get(app).is_some_and(|at| at >= planned || within(*at, *planned, LAUNCH_GRACE));
        let was_lost = self.loss.is_some_and(|at| at >= *planned || within(at, *planned, AGENT_LOSS_GRACE));
        let was_moved = (has_volumes(app) || has_named_volume(app))
            && self.transferred.is_some_and(|at| at >= *planned || within(at, *planned, LAUNCH_GRACE));
        if was_scaled_down || was_lost || was_moved {
            return None;
        }
        let was_upgraded =
            self.upgraded.get(app).is_some_and(|at| at >= planned || within(*at, *planned, LAUNCH_GRACE));
        if was_upgraded || self.was_drained_since(*planned) {
            let count = |of: &BTreeMap<String, u64>| of.get(app).copied().unwrap_or(0);
            // The service framework may not know yet that these have ended.
            let ended =
                self.ends.iter().filter(|(at, one)| one == app && within(*at, now, TASK_END_GRACE)).count()
                    as u64;
            let left = (count(&self.running) + ended).saturating_sub(ending);
            let before = self.scaled_up.get(app).filter(|(at, _)| within(*at, now, LAUNCH_GRACE));
            let wanted = count(&self.wanted);
            let wanted = before.map_or(wanted, |(_, before)| *before);
            let (cause, least) =
                if was_upgraded { ("an upgrade", least_healthy(wanted)) } else { ("a drain", wanted) };
            let problem = format!(
                "{task} of {app} is killed by {cause}: {left} instances are left, but {least} must stay"
            );
            // An upgrade may always end a task that is not known to run.
            let was_well = self.is_known_to_run(task) && !was_starting;
            // Tasks that share a directory on their machine all end before their successors start.
            // Tasks that run once end at any time. A task with volumes ends before its successor can use them.
            let is_free = !has_data(app) && !has_volumes(app) && !has_named_volume(app) && !runs_once(app);
            return (is_first && was_well && is_free && left < least).then_some(problem);
        }
        let age = now.since(*planned);
        Some(format!("the task {task} of {app} is killed after {age:?}, and nothing explains it"))
    }
}

/// The number of instances that must stay healthy during an upgrade.
fn least_healthy(wanted: u64) -> u64 {
    wanted.div_ceil(HEALTHY_PART.into())
}

/// A deployment scales an app down only when it reaches the app's step. So the time of the scale-down becomes `now`.
fn delay_scale_down(
    scaled_down: &mut BTreeMap<String, Mono>,
    deployment: &Deployment,
    steps: usize,
    now: Mono,
) {
    for app in deployment.steps.iter().take(steps).flatten() {
        if let Some(at) = scaled_down.get_mut(app).filter(|at| **at >= deployment.since) {
            *at = now;
        }
    }
}
