//! Chooses the agents that resolve and pull a project's images, and calls them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use mesita_api::ApiError;
use mesita_api::agent_names::machine_name;
use mesita_messages::architectures::Processor;
use mesita_messages::release_image::ImageReport;
use mesita_messages::tag_resolution::{AgentImages, FailureKind, ImageCall, ImageReply, RegistryFailure};
use mesita_registry::core::{AgentEntry, Standing, State};

/// Number of agents that a call to all of them reaches. In a larger cluster, the others pull an image when a task needs it.
const MAX_AGENTS: usize = 16;
/// Number of agents that are tried for a call that needs only one. Each silent one costs some seconds.
const MAX_ATTEMPTS: usize = 3;

/// The agents that are reachable and have no condition. Those that have run the project come first.
pub(super) struct ProjectAgents<'a> {
    calls: &'a dyn AgentImages,
    all: Vec<Candidate<'a>>,
}

struct Candidate<'a> {
    id: &'a str,
    machine: &'a str,
    architecture: Option<String>,
}

/// What several agents have said about their images.
#[derive(Default)]
pub(super) struct CollectedReports {
    pub(super) reports: Vec<ImageReport>,
    /// The IDs of the agents that have answered.
    pub(super) answered: Vec<String>,
}

impl<'a> ProjectAgents<'a> {
    pub(super) fn new(calls: &'a dyn AgentImages, state: &'a State, project: &str) -> Self {
        let admitted = || state.agents().filter(|(_, agent)| agent.standing == Standing::Admitted);
        // If every agent has a condition, their errors tell the user so.
        let works = |agent: &AgentEntry| agent.conditions.is_empty() && !agent.conditions.lacks_engine;
        let are_all_faulty = !admitted().any(|(_, agent)| works(agent));
        let usable = admitted().filter(|(_, agent)| are_all_faulty || works(agent));
        let candidates = usable.map(|(id, agent)| Candidate {
            id: id.as_str(),
            machine: machine_name(&agent.info),
            architecture: Processor::of_agent(&agent.info).map(|processor| processor.native),
        });
        let mut all: Vec<Candidate<'a>> = candidates.collect();
        let own = state.service().projects().get(project).map(|record| &record.agent_ids);
        all.sort_by_key(|agent| !own.is_some_and(|ids| ids.iter().any(|id| id == agent.id)));
        Self { calls, all }
    }

    /// The IDs of the agents that keep the images of the project in advance.
    pub(super) fn nearby(&self) -> impl Iterator<Item = &'a str> + use<'a, '_> {
        self.all.iter().take(MAX_AGENTS).map(|agent| agent.id)
    }

    /// The reply of the first agent that answers.
    pub(super) async fn ask_any(&self, call: &ImageCall) -> ImageReply {
        self.first_reply(self.all.iter().collect(), call).await.unwrap_or_else(no_reply)
    }

    /// One reply for each architecture whose agents answer. At least one.
    pub(super) async fn ask_each_architecture(&self, call: &ImageCall) -> Vec<ImageReply> {
        let mut groups = BTreeMap::<_, Vec<&Candidate<'_>>>::new();
        for agent in &self.all {
            groups.entry(&agent.architecture).or_default().push(agent);
        }
        let outcomes = join_all(groups.into_values().map(|group| self.first_reply(group, call))).await;
        let mut replies = Vec::new();
        let mut problem = None;
        for outcome in outcomes {
            match outcome {
                Ok(reply) => replies.push(reply),
                Err(error) => problem = error,
            }
        }
        if replies.is_empty() {
            replies.push(no_reply(problem));
        }
        replies
    }

    /// The error is that of the last agent, if there was one.
    async fn first_reply(
        &self,
        agents: Vec<&Candidate<'_>>,
        call: &ImageCall,
    ) -> Result<ImageReply, Option<String>> {
        let mut problem = None;
        let mut agents = agents.into_iter().take(MAX_ATTEMPTS);
        while let Some(agent) = agents.next() {
            match self.calls.call_images(agent.id, call.clone()).await {
                Ok(ImageReply::Pending) => return Ok(self.result_of_others(agents.collect(), call).await),
                Ok(reply) => return Ok(reply),
                Err(error) => problem = Some(format!("{}: {error}", agent.machine)),
            }
        }
        Err(problem)
    }

    /// Lets other agents overtake one that takes long, because its engine may hang. Their failures do not count, because it
    /// may still succeed.
    async fn result_of_others(&self, agents: Vec<&Candidate<'_>>, call: &ImageCall) -> ImageReply {
        let replies =
            join_all(agents.iter().map(|agent| self.calls.call_images(agent.id, call.clone()))).await;
        let is_result = |reply: &ImageReply| matches!(reply, ImageReply::Digest(_) | ImageReply::Images(_));
        replies.into_iter().flatten().find(is_result).unwrap_or(ImageReply::Pending)
    }

    /// Collects the images that the nearby agents report.
    pub(super) async fn ask_all(&self, call: &ImageCall) -> CollectedReports {
        self.ask_these(self.nearby().collect(), call).await
    }

    /// Collects the images that these agents report.
    pub(super) async fn ask_these(&self, ids: Vec<&str>, call: &ImageCall) -> CollectedReports {
        let replies = join_all(ids.iter().map(|id| self.calls.call_images(id, call.clone()))).await;
        let mut collected = CollectedReports::default();
        for (id, reply) in ids.into_iter().zip(replies) {
            match reply {
                Ok(ImageReply::Images(reports)) => {
                    collected.reports.extend(reports);
                    collected.answered.push(id.to_owned());
                }
                other => tracing::debug!(agent = id, reply = ?other, "the agent did not report its images"),
            }
        }
        collected
    }

    /// Warns about nodes of an earlier version. They ignore the recorded digest, and run whatever the tag means there.
    pub(super) async fn outdated_warning(&self) -> Option<String> {
        let nearby = &self.all[..self.all.len().min(MAX_AGENTS)];
        let replies =
            join_all(nearby.iter().map(|agent| self.calls.call_images(agent.id, ImageCall::Ping))).await;
        let is_outdated =
            |reply: &Result<ImageReply, ApiError>| matches!(reply, Err(ApiError::NotImplemented(_)));
        let outdated = nearby.iter().zip(&replies).filter(|(_, reply)| is_outdated(reply));
        let machines: Vec<&str> = outdated.map(|(agent, _)| agent.machine).collect();
        if machines.is_empty() {
            return None;
        }
        Some(format!(
            "these nodes run an older version of mesita and may start a different image than the one \
             recorded in the release: {}; upgrade them",
            machines.join(", ")
        ))
    }
}

fn no_reply(problem: Option<String>) -> ImageReply {
    let problem = match problem {
        Some(problem) => format!("no node can query the image registry ({problem})"),
        None => "the cluster has no node that can run tasks".to_owned(),
    };
    ImageReply::Failed(RegistryFailure { kind: FailureKind::Other, problem })
}
