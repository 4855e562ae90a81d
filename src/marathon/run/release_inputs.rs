//! Has the agents of a project keep the images of its restorable releases, and asks them before a rollback what they lack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_api::interfaces::OperatorApi;
use mesita_api::marathon::MarathonError;
use mesita_api::projects::Receipt;
use mesita_api::release_inputs::{MissingInputs, ReleaseInputs};
use mesita_controllers::{RestoredService, kept_images, restored_services};
use mesita_registry::core::{Standing, State};

/// Time in which an agent must answer. It may have to pull an image, and clients give up after 30 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The answer of an agent, or why there is none.
type Answer = Result<MissingInputs, String>;

/// The agents of a project that are not known to be down.
fn reachable_agents(state: &State, project: &str) -> BTreeSet<String> {
    let all = state.service().projects().get(project).into_iter().flat_map(|record| &record.agent_ids);
    let is_reachable = |id: &&String| {
        state.agent(&id.as_str().into()).is_some_and(|agent| agent.standing == Standing::Admitted)
    };
    all.filter(is_reachable).cloned().collect()
}

async fn ask(operator: &dyn OperatorApi, agent_id: &str, inputs: ReleaseInputs) -> Answer {
    match tokio::time::timeout(ANSWER_TIMEOUT, operator.keep_inputs(agent_id.into(), inputs)).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())),
    }
}

/// Lets agents free the images that no restorable release has any more, in the background. The next release repeats that.
pub(super) fn free_images(operator: &Arc<dyn OperatorApi>, state: Arc<State>, project: String) {
    if state.service().projects().restorable(&project).nth(1).is_none() {
        return;
    }
    let operator = Arc::clone(operator);
    tokio::spawn(async move {
        let kept_images = kept_images(state.service(), &project);
        let inputs = ReleaseInputs { project: project.clone(), kept_images, needed: BTreeMap::new() };
        let asking = reachable_agents(&state, &project).into_iter().map(async |agent| {
            if let Err(problem) = ask(operator.as_ref(), &agent, inputs.clone()).await {
                tracing::debug!(%problem, %agent, %project, "images of forgotten releases stay for now");
            }
        });
        join_all(asking).await;
    });
}

/// Checks that the machines can start the services of the rollback that a dry run has described.
///
/// # Errors
/// An image or a file is gone, or no machine that could have it answers.
pub(super) async fn check_rollback(
    operator: &dyn OperatorApi,
    state: &State,
    project: &str,
    dry_run: &Receipt,
) -> Result<(), MarathonError> {
    let services = restored_services(state.service(), project, dry_run);
    let kept_images = kept_images(state.service(), project);
    let mut asking = Vec::new();
    for agent in reachable_agents(state, project) {
        let own = services.iter().filter(|(_, service)| service.agent_ids.contains(&agent));
        let needed: BTreeMap<_, _> =
            own.map(|(name, service)| (name.clone(), service.inputs.clone())).collect();
        if !needed.is_empty() {
            let inputs =
                ReleaseInputs { project: project.to_owned(), kept_images: kept_images.clone(), needed };
            asking.push(async move {
                let answer = ask(operator, &agent, inputs).await;
                (agent, answer)
            });
        }
    }
    let answers: BTreeMap<String, Answer> = join_all(asking).await.into_iter().collect();
    let problems: Vec<String> =
        services.iter().filter_map(|(name, one)| problem(name, one, &answers)).collect();
    if problems.is_empty() {
        return Ok(());
    }
    let release = dry_run.restores.unwrap_or_default();
    let problems = problems.join("; ");
    Err(MarathonError::Exists(format!(
        "nothing was changed, because release {release} of {project} cannot run: {problems}"
    )))
}

/// Why no agent can start a service. `None` if one can, or if all are known to be down: then no instance is left to stop.
fn problem(name: &str, service: &RestoredService, answers: &BTreeMap<String, Answer>) -> Option<String> {
    let mut found = None;
    for answer in service.agent_ids.iter().filter_map(|id| answers.get(id)) {
        match answer {
            Ok(missing) => found = Some(format!("{name}: {}", missing.by_service.get(name)?)),
            Err(problem) => {
                found.get_or_insert_with(|| {
                    format!(
                        "{name}: its machine does not say whether it has the image ({problem}); try again"
                    )
                });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_needs_one_agent_that_confirms_its_inputs() {
        let lacks = |service: &str| {
            Ok(MissingInputs { by_service: [(service.to_owned(), "gone".to_owned())].into() })
        };
        let answers: BTreeMap<String, Answer> = [
            ("lacks".to_owned(), lacks("web")),
            ("has".to_owned(), lacks("db")),
            ("silent".to_owned(), Err("no answer".to_owned())),
        ]
        .into();
        let judged = |agents: &[&str]| {
            let agent_ids = agents.iter().map(ToString::to_string).collect();
            problem("web", &RestoredService { inputs: Default::default(), agent_ids }, &answers)
        };
        assert_eq!(judged(&["has", "lacks", "silent"]), None);
        assert_eq!(judged(&["lacks", "silent"]).as_deref(), Some("web: gone"));
        assert!(judged(&["silent"]).is_some_and(|text| text.contains("(no answer); try again")));
        assert_eq!(judged(&["down"]), None);
    }
}
