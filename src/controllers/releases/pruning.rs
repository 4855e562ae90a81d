//! Tells agents to remove the containers, networks and volumes that a project no longer needs.
//!
//! A *round* sends the request to every agent that has run the project, and retries until each agent responds or the
//! round times out. A release (a change to the project) waits for its round, and fails if anything is left behind.
//! Requests to `/v2` also trigger rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::projects::{FailureCause, Leftovers, Prune, Pruned, ReleaseFailure, Verdict};
use mesita_base::time::Mono;
use mesita_definitions::{AppSpec, ids};
use mesita_state::{Operation, project_group};

use super::containers::{is_one_off, name_of, scale_of};
use super::progress::{OpenRelease, Releases};
use crate::command::Proposal;
use crate::operations::{spared_volumes, takes_snapshot_in};
use crate::{AppsView, Command, Context, ReleasesView};

/// Pause before an agent that did not answer is asked again. An agent needs a moment to connect to a new leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time after which the framework stops asking an agent that does not answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The requests to agents that are due or under way.
#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The groups of projects that may have containers without a use.
    requested: BTreeSet<String>,
    rounds: BTreeMap<u64, Round>,
    last_round: u64,
}

/// One request to all agents of a project.
#[derive(Debug)]
struct Round {
    group: String,
    /// The release that waits for it.
    release: Option<u64>,
    /// The apps that it stops.
    stopped: BTreeSet<String>,
    /// Whether the networks of the project go, too.
    networks: bool,
    leftovers: Leftovers,
    /// The agents that have not done it yet, each with the time of the next attempt. `None` while one is under way.
    agents: BTreeMap<String, Option<Mono>>,
    deadline: Mono,
    problems: Vec<String>,
}

impl Pruning {
    /// Requests a round if a change of an app leaves containers unused, which requests to `/v2` can also do.
    pub(super) fn note_definition(&mut self, id: &str, before: Option<&AppSpec>, after: Option<&AppSpec>) {
        let before = before.filter(|app| app.kept.is_some() && !is_one_off(app));
        let kept = after.filter(|app| app.kept.is_some()).map_or(0, scale_of);
        // If a rollback keeps a container, the failed replacement still has its name.
        let is_rollback = after.is_some_and(|app| app.kept.as_ref().is_some_and(|kept| kept.is_rollback));
        if before.is_some_and(|app| is_rollback || kept < scale_of(app)) {
            self.requested.extend(ids::parent(id).map(str::to_owned));
        }
    }

    pub(super) fn forget_release(&mut self, group: &str, number: u64) {
        self.rounds.retain(|_, round| round.group != group || round.release != Some(number));
    }

    /// When an agent is asked again.
    pub(super) fn next_attempt(&self, now: Mono) -> Option<Mono> {
        let attempts = self.rounds.values().flat_map(|round| round.agents.values().flatten());
        attempts.copied().filter(|at| *at > now).min()
    }

    /// Prunes for a release whose tasks are as they should be. Returns its verdict once all agents have answered.
    pub(super) fn prune_for(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        release: &OpenRelease,
    ) -> Option<Verdict> {
        let now = context.now;
        let group = project_group(&release.project);
        let is_own =
            |(_, round): &(&u64, &Round)| round.group == group && round.release == Some(release.number);
        let number = match self.rounds.iter().find(is_own) {
            Some((number, _)) => *number,
            None => self.begin_round(view, &group, Some(release), now.mono),
        };
        self.ask_agents(view, context, number);
        let round = self.rounds.get(&number).filter(|round| round.agents.is_empty())?;
        if round.problems.is_empty() {
            return Some(Verdict::Succeeded);
        }
        let cause = FailureCause::NotRemoved;
        let message = round.problems.join("; ");
        Some(Verdict::Failed(ReleaseFailure {
            service: String::new(),
            container: None,
            is_dependency: false,
            cause,
            message,
        }))
    }

    /// Prunes the projects that have lost containers without a release, once `is_idle` says that no release will do that.
    pub(super) fn prune_requested(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        is_idle: impl Fn(&str) -> bool,
    ) {
        let now = context.now;
        for group in self.requested.clone() {
            let is_ending =
                |id: &str| view.statuses(id).any(|status| status.killing || view.app(id).is_none());
            if is_idle(&group) && !view.apps_in(&group).any(is_ending) {
                self.begin_round(view, &group, None, now.mono);
            }
        }
        let rounds = &mut self.rounds;
        rounds.retain(|_, round| round.release.is_some() || !round.agents.is_empty());
        let own = rounds.iter().filter(|(_, round)| round.release.is_none());
        for number in own.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.ask_agents(view, context, number);
        }
    }

    fn begin_round(
        &mut self,
        view: &dyn ReleasesView,
        group: &str,
        release: Option<&OpenRelease>,
        now: Mono,
    ) -> u64 {
        let agents =
            view.state().projects().by_group().get(group).into_iter().flat_map(|record| &record.agent_ids);
        let round = Round {
            group: group.to_owned(),
            release: release.map(|release| release.number),
            stopped: release.map(|release| release.order.stopped.clone()).unwrap_or_default(),
            networks: release.is_some_and(|release| release.order.operation == Operation::Delete),
            leftovers: release.and_then(|release| release.order.pruned.clone()).unwrap_or_default(),
            agents: agents.map(|id| (id.clone(), Some(now))).collect(),
            deadline: now.after(ANSWER_TIMEOUT),
            problems: Vec::new(),
        };
        self.requested.remove(group);
        self.last_round += 1;
        self.rounds.insert(self.last_round, round);
        self.last_round
    }

    /// Sends the requests of a round that are due. Each says what the project has at this moment.
    fn ask_agents(&mut self, view: &dyn ReleasesView, context: &mut Context, number: u64) {
        let now = context.now.mono;
        let Some(round) = self.rounds.get_mut(&number) else { return };
        let removes_volumes = round.leftovers.all_volumes || !round.leftovers.volumes.is_empty();
        // A backup would store what the removal has left so far.
        if removes_volumes && takes_snapshot_in(view, &round.group) {
            for at in round.agents.values_mut().flatten() {
                *at = now.after(RETRY_INTERVAL);
            }
            round.deadline = now.after(ANSWER_TIMEOUT);
            return;
        }
        let mut due = Vec::new();
        for (agent_id, next_attempt) in &mut round.agents {
            if next_attempt.is_some_and(|at| at <= now) {
                *next_attempt = None;
                due.push(agent_id.clone());
            }
        }
        let stopped = round.stopped.iter().filter_map(|id| view.app(id)).filter(|app| app.instances() == 0);
        let stopped: BTreeSet<String> = stopped.map(|app| name_of(app).to_owned()).collect();
        for agent_id in due {
            // These copies may have writes that no other copy has.
            let spared = spared_volumes(view, &agent_id);
            let mut leftovers = round.leftovers.clone();
            leftovers.volumes.retain(|name| !spared.contains(&name));
            // The request cannot exclude a volume from `all_volumes`. An agent sets such a copy aside soon after it returns.
            if let Some(volume) = spared.first().filter(|_| leftovers.all_volumes) {
                if now < round.deadline {
                    round.agents.insert(agent_id, Some(now.after(RETRY_INTERVAL)));
                    continue;
                }
                leftovers.all_volumes = false;
                round.problems.push(format!(
                    "volumes remain on agent {agent_id}, because its copy of {volume} may have writes that no \
                     other copy has; check `mesita volume copies {volume}`, then run the command again"
                ));
            }
            // The project has a record and the framework an id, because this agent has run its tasks.
            let request = Prune {
                project: view
                    .state()
                    .projects()
                    .by_group()
                    .get(&round.group)
                    .map(|record| record.name.clone())
                    .unwrap_or_default(),
                framework_id: view.state().framework_id().unwrap_or_default().to_owned(),
                kept: kept_containers(view, &round.group),
                stopped: stopped.clone(),
                networks: round.networks,
                leftovers,
            };
            context.commands.push(Command::Prune(number, agent_id, Box::new(request)));
        }
    }
}

impl Releases {
    /// Handles the answer of an agent, or the reason why there is none.
    pub fn on_pruned(
        &mut self,
        view: &dyn ReleasesView,
        context: &mut Context,
        number: u64,
        agent_id: &str,
        result: Result<Pruned, ApiError>,
    ) {
        let now = context.now;
        self.note_change();
        // The next volume of this name may be on any machine.
        for name in result.iter().flat_map(|pruned| &pruned.volumes) {
            if view.state().volumes().get(name).is_some_and(|location| location.agent_id == agent_id) {
                context.propose(Proposal::ForgetVolume { name: name.clone() });
            }
        }
        let Some(round) = self.pruning.rounds.get_mut(&number) else { return };
        round.agents.remove(agent_id);
        match result {
            Ok(pruned) => round.problems.extend(pruned.problems),
            Err(_) if now.mono < round.deadline => {
                round.agents.insert(agent_id.to_owned(), Some(now.mono.after(RETRY_INTERVAL)));
            }
            Err(problem) => round.problems.push(format!(
                "containers and volumes may remain on agent {agent_id}: {problem}; run the command again \
                 when the agent is back"
            )),
        }
        // A release reports the problems of its round in its verdict. Nothing waits for the other rounds.
        if round.release.is_none() {
            for problem in round.problems.drain(..) {
                context.commands.push(Command::WarnOperator(format!(
                    "cleanup of {} is incomplete: {problem}",
                    round.group
                )));
            }
        }
    }
}

/// For each service of a project, the highest number of a container that must stay.
fn kept_containers(view: &dyn AppsView, group: &str) -> BTreeMap<String, u32> {
    let apps = view.apps_in(group).filter_map(|id| view.app(id)).filter(|app| !is_one_off(app));
    let highest = apps.map(|app| {
        let numbers = view.statuses(app.id()).filter(|status| !status.removal_proposed);
        let numbers = numbers.filter_map(|status| status.instance.number);
        let own = if app.kept.is_some() { numbers.fold(scale_of(app), u32::max) } else { 0 };
        (name_of(app).to_owned(), own)
    });
    highest.collect()
}
