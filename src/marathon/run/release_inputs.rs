//! Tells a project's agents to retain the images of its restorable releases, and asks them what they are missing before
//! a rollback. Also tells them to load the images for an update.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_api::ApiError;
use mesita_api::interfaces::OperatorApi;
use mesita_api::marathon::MarathonError;
use mesita_api::projects::Receipt;
use mesita_api::release_inputs::{MissingInputs, ReleaseInputs, WantedPermission};
use mesita_controllers::{InputsVerdict, RestoredService, kept_images, restored_services};
use mesita_crypto::secrets::SecretKeys;
use mesita_registry::core::{Standing, State};
use mesita_registry::run::Registry;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Tags;
use super::registry_logins::RegistryLogins;
use super::secrets::open;
use crate::core::{ImageLoad, ImageLoadOutcome};

/// Time in which an agent must answer. It may have to pull an image, and clients give up after 30 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for which an automatic rollback asks silent agents again. It covers a slow pull, and the time until the master gives up
/// a machine that has died.
pub(super) const RETRY_PERIOD: Duration = Duration::from_secs(120);
/// Most repetitions of the question in that time.
const MAX_RETRIES: u32 = 60;

/// The answer of an agent, or why there is none.
type Answer = Result<MissingInputs, ApiError>;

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
        Ok(answer) => answer,
        Err(_) => Err(ApiError::Unavailable(format!("no response within {} s", ANSWER_TIMEOUT.as_secs()))),
    }
}

/// The request for a load. An image that names no secret with credentials gets the stored ones for its registry.
///
/// # Errors
/// A secret cannot be decrypted.
pub(super) fn load_request(
    load: &ImageLoad,
    project: Option<&str>,
    stored: RegistryLogins<'_>,
) -> Result<ReleaseInputs, MarathonError> {
    let mut inputs = ReleaseInputs { permissions: load.permissions.clone(), ..Default::default() };
    for image in &load.images {
        let login = match &image.login_secret {
            Some(name) => Some(open(stored.secrets, stored.keys, name)?),
            None => stored.of(project, &image.name)?,
        };
        let mut image = image.clone();
        if let Some(login) = login {
            inputs.logins.insert(image.login_secret.get_or_insert_with(|| image.name.clone()).clone(), login);
        }
        inputs.preloads.insert(image);
    }
    Ok(inputs)
}

/// Has an agent load images into its engine.
pub(super) async fn load_images(
    operator: &dyn OperatorApi,
    load: &ImageLoad,
    mut inputs: ReleaseInputs,
) -> ImageLoadOutcome {
    let mut answer = ask(operator, &load.agent_id, inputs.clone()).await;
    if matches!(answer, Err(ApiError::Invalid(_))) {
        // An agent of 0.3.0 cannot parse a request with networks.
        inputs.permissions.retain(|wanted| !matches!(wanted, WantedPermission::Network(..)));
        if inputs.permissions.is_empty() && inputs.preloads.is_empty() {
            return ImageLoadOutcome::Loaded;
        }
        answer = ask(operator, &load.agent_id, inputs).await;
    }
    match answer {
        Ok(missing) => {
            missing.by_service.into_values().next().map_or(ImageLoadOutcome::Loaded, ImageLoadOutcome::Failed)
        }
        Err(ApiError::NotImplemented(_)) => ImageLoadOutcome::Loaded,
        Err(problem) => {
            tracing::info!(%problem, agent = %load.agent_id, app = %load.app_id, "an update is still waiting for its image");
            ImageLoadOutcome::Unanswered
        }
    }
}

/// Lets agents free the images that no restorable release has any more, and get those of the present one, in the background.
/// The next release repeats that. Calls wait for each other at `order`, and read the releases only then, so that no list of
/// images overtakes a newer one.
pub(super) fn update_images(
    operator: &Arc<dyn OperatorApi>,
    registry: &Registry,
    tags: Option<Tags>,
    order: &Arc<Mutex<()>>,
    project: String,
) {
    if tags.is_none() && registry.view().service().projects().restorable(&project).nth(1).is_none() {
        return;
    }
    let operator = Arc::clone(operator);
    let registry = registry.clone();
    let order = Arc::clone(order);
    tokio::spawn(async move {
        let turn = order.lock().await;
        let state = registry.view();
        let kept_images = kept_images(state.service(), &project);
        let inputs = ReleaseInputs { project: project.clone(), kept_images, ..Default::default() };
        let mut agents = reachable_agents(&state, &project);
        agents.extend(tags.iter().flat_map(|tags| tags.keeping_agents(&project)));
        let asking = agents.into_iter().map(async |agent| {
            if let Err(problem) = ask(operator.as_ref(), &agent, inputs.clone()).await {
                tracing::debug!(%problem, %agent, %project, "cannot remove the images of expired releases yet");
            }
        });
        join_all(asking).await;
        drop((turn, state));
        if let Some(tags) = tags {
            tags.distribute(&project).await;
        }
    });
}

/// Checks that the machines can start the services of the rollback that a dry run has described. Returns a warning if some
/// cannot tell.
///
/// # Errors
/// An image or a file is gone, or no machine that could have it answers.
pub(super) async fn check_rollback(
    operator: &dyn OperatorApi,
    state: &State,
    keys: &SecretKeys,
    project: &str,
    dry_run: &Receipt,
) -> Result<Option<String>, MarathonError> {
    let services = restored_services(state.service(), project, dry_run);
    let problem = match check_services(operator, state, keys, project, &services).await {
        InputsVerdict::Complete => return Ok(None),
        InputsVerdict::Unchecked(warning) => return Ok(Some(warning)),
        InputsVerdict::Unanswered(problem) => format!("{problem}; try again"),
        InputsVerdict::Missing(problem) => problem,
    };
    let release = dry_run.restores.unwrap_or_default();
    Err(MarathonError::Exists(format!(
        "nothing was changed because release {release} of {project} cannot run: {problem}"
    )))
}

/// Repeats a check while agents are silent, for about this period. No user would try an automatic rollback again.
pub(super) async fn until_answered<F: Future<Output = InputsVerdict>>(
    period: Duration,
    mut check: impl FnMut() -> F,
) -> InputsVerdict {
    let deadline = Instant::now() + period;
    loop {
        match check().await {
            InputsVerdict::Unanswered(_) if Instant::now() < deadline => {
                tokio::time::sleep(period / MAX_RETRIES).await
            }
            verdict => return verdict,
        }
    }
}

/// Asks the agents of a project whether they can start these services.
pub(super) async fn check_services(
    operator: &dyn OperatorApi,
    state: &State,
    keys: &SecretKeys,
    project: &str,
    services: &BTreeMap<String, RestoredService>,
) -> InputsVerdict {
    let stored = RegistryLogins { secrets: state.service().secrets(), keys };
    let mut logins = BTreeMap::new();
    for image in services.values().map(|service| &service.inputs.image) {
        match stored.of(Some(project), image) {
            Ok(login) => logins.extend(login.map(|login| (image.clone(), login))),
            // The node probably has the image. If not, it reports that the registry needs credentials.
            Err(problem) => tracing::warn!(%problem, "cannot pull an image for a rollback"),
        }
    }
    let kept_images = kept_images(state.service(), project);
    let mut asking = Vec::new();
    for agent in reachable_agents(state, project) {
        let own = services.iter().filter(|(_, service)| service.agent_ids.contains(&agent));
        let needed: BTreeMap<_, _> =
            own.map(|(name, service)| (name.clone(), service.inputs.clone())).collect();
        if !needed.is_empty() {
            let inputs = ReleaseInputs {
                project: project.to_owned(),
                kept_images: kept_images.clone(),
                needed,
                logins: logins.clone(),
                ..Default::default()
            };
            asking.push(async move {
                let answer = ask(operator, &agent, inputs).await;
                (agent, answer)
            });
        }
    }
    let answers: BTreeMap<String, Answer> = join_all(asking).await.into_iter().collect();
    judge(services, &answers)
}

/// The worst verdict on a service, with the texts of all services that have it.
fn judge(services: &BTreeMap<String, RestoredService>, answers: &BTreeMap<String, Answer>) -> InputsVerdict {
    let mut missing = Vec::new();
    let mut unanswered = Vec::new();
    let mut unchecked = Vec::new();
    for (name, service) in services {
        match judge_service(name, service, answers) {
            InputsVerdict::Complete => {}
            InputsVerdict::Unchecked(text) => unchecked.push(text),
            InputsVerdict::Unanswered(text) => unanswered.push(text),
            InputsVerdict::Missing(text) => missing.push(text),
        }
    }
    if !missing.is_empty() {
        InputsVerdict::Missing(missing.join("; "))
    } else if !unanswered.is_empty() {
        InputsVerdict::Unanswered(unanswered.join("; "))
    } else if !unchecked.is_empty() {
        InputsVerdict::Unchecked(unchecked.join("; "))
    } else {
        InputsVerdict::Complete
    }
}

/// Whether an agent can start a service. If all are known to be down, no instance is left to stop, so nothing is missing.
fn judge_service(name: &str, service: &RestoredService, answers: &BTreeMap<String, Answer>) -> InputsVerdict {
    let mut missing = None;
    let mut unanswered = None;
    let mut has_earlier_version = false;
    for answer in service.agent_ids.iter().filter_map(|id| answers.get(id)) {
        match answer {
            Ok(inputs) => match inputs.by_service.get(name) {
                Some(problem) => missing = Some(problem),
                None => return InputsVerdict::Complete,
            },
            Err(ApiError::NotImplemented(_)) => has_earlier_version = true,
            Err(problem) => unanswered = Some(problem),
        }
    }
    if has_earlier_version {
        InputsVerdict::Unchecked(format!(
            "cannot check the image and files of {name} before the rollback because its node runs an older \
             version of mesita"
        ))
    } else if let Some(problem) = missing {
        InputsVerdict::Missing(format!("{name}: {problem}"))
    } else if let Some(problem) = unanswered {
        InputsVerdict::Unanswered(format!(
            "{name}: its node did not report whether it has the image ({problem})"
        ))
    } else {
        InputsVerdict::Complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on services, each with the agents that could run it.
    fn judged(services: &[(&str, &[&str])]) -> InputsVerdict {
        let lacks = |service: &str| {
            Ok(MissingInputs { by_service: [(service.to_owned(), "gone".to_owned())].into() })
        };
        let answers: BTreeMap<String, Answer> = [
            ("lacks".to_owned(), lacks("web")),
            ("has".to_owned(), lacks("db")),
            ("silent".to_owned(), Err(ApiError::Unavailable("no answer".to_owned()))),
            ("old".to_owned(), Err(ApiError::NotImplemented(String::new()))),
        ]
        .into();
        let services = services.iter().map(|(name, agents)| {
            let agent_ids = agents.iter().map(ToString::to_string).collect();
            (name.to_string(), RestoredService { inputs: Default::default(), agent_ids })
        });
        judge(&services.collect(), &answers)
    }

    #[test]
    fn a_service_needs_one_agent_that_confirms_its_inputs() {
        assert_eq!(judged(&[("web", &["has", "lacks", "old", "silent"])]), InputsVerdict::Complete);
        assert_eq!(judged(&[("web", &["lacks", "silent"])]), InputsVerdict::Missing("web: gone".to_owned()));
        assert!(
            matches!(judged(&[("web", &["silent"])]), InputsVerdict::Unanswered(text) if text.contains("no answer"))
        );
        assert_eq!(judged(&[("web", &["down"])]), InputsVerdict::Complete);
    }

    #[test]
    fn an_agent_of_an_earlier_version_confirms_nothing_and_hides_no_problem_of_another_service() {
        assert!(
            matches!(judged(&[("web", &["old"])]), InputsVerdict::Unchecked(text) if text.contains("of web"))
        );
        assert!(matches!(judged(&[("db", &["old"]), ("web", &["lacks"])]), InputsVerdict::Missing(_)));
        assert!(matches!(judged(&[("db", &["old"]), ("web", &["silent"])]), InputsVerdict::Unanswered(_)));
    }

    #[tokio::test]
    async fn silent_agents_are_asked_again_for_a_limited_time() {
        let silent = || InputsVerdict::Unanswered(String::new());
        let mut verdicts = vec![InputsVerdict::Complete, silent()];
        let next = || std::future::ready(verdicts.pop().expect("a verdict"));
        assert_eq!(until_answered(Duration::from_secs(6), next).await, InputsVerdict::Complete);
        assert_eq!(until_answered(Duration::ZERO, || std::future::ready(silent())).await, silent());
    }
}
