//! Keeps old instances running until their nodes have loaded the new image and permit the new container.
//!
//! Otherwise, an update that stops an old instance first would cause downtime for the duration of the load, or
//! permanently if the load fails or the node cannot create a new network.
//! [`Services::request_image_loads`] asks each node, and `Services::kill_surplus` waits
//! for [`Services::awaits_images`]. [`preloaded_images`] and [`wanted_permissions`] determine which images and
//! permissions this applies to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::archives::{SnapshotPath, pin_of};
use mesita_api::marathon::{PullConfig, SecretSource};
use mesita_api::release_inputs::{WantedImage, WantedPermission};
use mesita_base::time::Mono;
use mesita_controllers::platform_of;
use mesita_definitions::{AppSpec, writes_to_host};
use mesita_messages::release_image::ReleaseImage;
use serde_json::json;

use super::attempt::Attempt;
use super::conditions::obstacle;
use super::deploy::TargetVersion;
use super::io::Effect;
use super::nodes::violated_constraint;
use super::placement_failure::PlacementFailure;
use super::state::Services;

/// Pause before the framework repeats a request without an answer. The request itself waits much longer.
const UNANSWERED_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Pause before a node tries a load again that has failed.
const FAILED_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Asks a node to load the images of an app, and to check its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageLoad {
    /// The app.
    pub app_id: String,
    /// The first version with the configuration that needs the images.
    pub config_ns: i64,
    /// The agent of the node.
    pub agent_id: String,
    /// The images that its old instances on the node do not have.
    pub images: BTreeSet<WantedImage>,
    /// The permissions that they do not have.
    pub permissions: BTreeSet<WantedPermission>,
}

/// What has become of an [`ImageLoad`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageLoadOutcome {
    /// The engine has the images, or the node runs an earlier version that loads them only for a task.
    Loaded,
    /// The load goes on, or the node or its engine does not answer.
    Unanswered,
    /// The node cannot load or run an image, or refuses a permission, for this reason.
    Failed(String),
}

/// The loads for one configuration of an app.
#[derive(Debug, Default)]
pub(super) struct ImageLoads {
    config_ns: i64,
    by_agent: BTreeMap<String, LoadState>,
}

#[derive(Debug, Default)]
struct LoadState {
    attempt: Attempt,
    /// Why the last attempt has failed, if the node has said so.
    problem: Option<String>,
}

/// An image as the tasks of an app get it.
struct TaskImage {
    wanted: WantedImage,
    /// Whether the task fetches files, among which may be the login for the registry.
    fetches_files: bool,
}

fn task_images(app: &AppSpec) -> Vec<TaskImage> {
    let secret_of = |login: Option<&PullConfig>, secrets: &BTreeMap<String, SecretSource>| {
        login.and_then(|login| secrets.get(&login.secret)).map(|secret| secret.source.clone())
    };
    let mut images = Vec::new();
    let definition = &app.definition;
    if let Some(docker) = definition.container.as_ref().and_then(|container| container.docker.as_ref()) {
        let wanted = WantedImage {
            name: ReleaseImage::of_app(definition)
                .map_or_else(|| docker.image.clone(), |image| image.source()),
            platform: platform_of(app),
            is_forced: docker.force_pull_image,
            login_secret: secret_of(docker.pull_config.as_ref(), &definition.secrets),
        };
        images.push(TaskImage { wanted, fetches_files: !definition.fetch.is_empty() });
    }
    let Some(pod) = &app.pod else { return images };
    for container in &pod.definition.containers {
        let Some(image) = &container.image else { continue };
        let wanted = WantedImage {
            name: image.id.clone(),
            platform: None,
            is_forced: image.force_pull,
            login_secret: secret_of(image.pull_config.as_ref(), &pod.definition.secrets),
        };
        images.push(TaskImage { wanted, fetches_files: !container.artifacts.is_empty() });
    }
    images
}

/// The images of an app that a node gets before an old instance ends: those that the masters keep, and all others if
/// `is_checked_early`.
///
/// Only a launch can pull with a login that it fetches. The image of a rollback may be known by its id alone, and has a check of
/// its own.
fn preloaded_images(app: &AppSpec, is_checked_early: bool) -> Vec<WantedImage> {
    let is_recorded = ReleaseImage::of_app(&app.definition).is_some();
    let is_restored = app
        .kept
        .as_ref()
        .is_some_and(|kept| kept.restored_image.is_some() || kept.is_rollback && is_recorded);
    let is_pulled_early = is_checked_early && !is_restored;
    let mut images = Vec::new();
    for TaskImage { wanted, fetches_files } in task_images(app) {
        let may_fetch_login = fetches_files && wanted.login_secret.is_none();
        if pin_of(&wanted.name).is_some() || (is_pulled_early && !may_fetch_login) {
            images.push(wanted);
        }
    }
    images
}

fn has_data(app: &AppSpec) -> bool {
    writes_to_host(app) || app.has_persistent_volumes()
}

/// What the Docker container of an app needs the permission of its node for.
fn wanted_permissions(app: &AppSpec) -> BTreeSet<WantedPermission> {
    let mut wanted = BTreeSet::new();
    let Some(container) = app.definition.container.as_ref().filter(|_| app.definition.is_docker()) else {
        return wanted;
    };
    if container.docker.as_ref().is_some_and(|docker| docker.privileged) {
        wanted.insert(WantedPermission::Privileged);
    }
    if app.policies.hooks.has_privileged() {
        wanted.insert(WantedPermission::PrivilegedHook);
    }
    for path in container.volumes.iter().filter_map(|volume| volume.host_path.as_ref()) {
        // The other paths lead into the sandbox.
        if path.starts_with('/') && SnapshotPath::parse(path).is_none() {
            wanted.insert(WantedPermission::HostPath(path.clone()));
        }
    }
    for parameter in app.parameters().filter(|parameter| parameter.needed_permission().is_some()) {
        let (key, value) = parameter.to_flag();
        wanted.insert(WantedPermission::Parameter(key.to_owned(), value));
    }
    for (name, settings) in app.own_networks() {
        wanted.insert(WantedPermission::Network(name, json!(settings).to_string()));
    }
    wanted
}

/// Whether a node that runs an instance of `old` needs no pull for this image.
fn is_present(image: &WantedImage, old: &AppSpec) -> bool {
    let is_same = |old: &TaskImage| old.wanted.name == image.name && old.wanted.platform == image.platform;
    !image.is_forced && task_images(old).iter().any(is_same)
}

impl Services {
    /// The loads that must be complete before an old instance of an app ends.
    fn missing_loads(&self, id: &str, target: &TargetVersion) -> Vec<ImageLoad> {
        // The successor of any other Marathon app may start on any node.
        let is_checked_early =
            target.app.kept.is_some() || has_data(&target.app) || self.blocking(id).is_some();
        let images = preloaded_images(&target.app, is_checked_early);
        let permissions = if is_checked_early { wanted_permissions(&target.app) } else { BTreeSet::new() };
        if target.waits || (images.is_empty() && permissions.is_empty()) || self.lacks_secret(&target.app) {
            return Vec::new();
        }
        // The successor starts on a node that fits, unless its data keeps it. The constraints of a Marathon app with an image
        // from a registry lead it away from its data.
        let is_pinned = images.iter().any(|image| pin_of(&image.name).is_some());
        let stays_on_node = writes_to_host(&target.app) && (is_pinned || target.app.kept.is_some());
        let config_ns = target.replace_before_ns;
        let mut by_agent = BTreeMap::<&str, ImageLoad>::new();
        for (instance, status) in self.old_instances(id, config_ns).filter(|(_, status)| !status.killing) {
            let Some(agent) = self.nodes.get(&instance.agent_id).filter(|agent| agent.is_reachable) else {
                continue;
            };
            let attempt = self.load_state(id, config_ns, agent.id()).map(|state| &state.attempt);
            if matches!(attempt, Some(Attempt::Succeeded(_))) {
                continue;
            }
            let is_unfit =
                violated_constraint(agent, &target.app).is_some() || obstacle(agent, &target.app).is_some();
            if !stays_on_node && is_unfit {
                continue;
            }
            let load = by_agent.entry(agent.id()).or_insert_with(|| ImageLoad {
                app_id: id.to_owned(),
                config_ns,
                agent_id: agent.id().to_owned(),
                images: BTreeSet::new(),
                permissions: BTreeSet::new(),
            });
            let is_new = |image: &&WantedImage| status.app.as_ref().is_none_or(|old| !is_present(image, old));
            load.images.extend(images.iter().filter(is_new).cloned());
            let granted = status.app.as_deref().map(wanted_permissions).unwrap_or_default();
            load.permissions.extend(permissions.difference(&granted).cloned());
        }
        by_agent.retain(|_, load| !load.images.is_empty() || !load.permissions.is_empty());
        if by_agent.is_empty() || !self.ends_old_instance_first(target) {
            return Vec::new();
        }
        by_agent.into_values().collect()
    }

    fn load_state(&self, id: &str, config_ns: i64, agent_id: &str) -> Option<&LoadState> {
        let loads = &self.apps.get(id)?.image_loads;
        loads.by_agent.get(agent_id).filter(|_| loads.config_ns == config_ns)
    }

    /// Whether the old instances of an app must stay, because a node of theirs is not ready for the new version.
    pub(super) fn awaits_images(&self, id: &str, target: &TargetVersion) -> bool {
        !self.missing_loads(id, target).is_empty()
    }

    /// Asks the nodes whose turn it is. Returns when the next one's turn comes.
    pub(super) fn request_image_loads(
        &mut self,
        id: &str,
        now: Mono,
        effects: &mut Vec<Effect>,
    ) -> Option<Mono> {
        let target = self.target_version(id)?;
        let missing = self.missing_loads(id, &target);
        let loads = &mut self.apps.get_mut(id)?.image_loads;
        let mut pause_ends = Vec::new();
        for load in missing {
            if loads.config_ns != load.config_ns {
                *loads = ImageLoads { config_ns: load.config_ns, by_agent: BTreeMap::new() };
            }
            let state = loads.by_agent.entry(load.agent_id.clone()).or_default();
            pause_ends.extend(state.attempt.retry_at(now));
            if state.attempt.begin(now) {
                state.problem = None;
                effects.push(Effect::LoadImages(load));
            }
        }
        pause_ends.into_iter().min()
    }

    pub(super) fn on_images_loaded(&mut self, load: ImageLoad, outcome: ImageLoadOutcome, now: Mono) {
        let loads = self.apps.get_mut(&load.app_id).map(|app| &mut app.image_loads);
        let Some(loads) = loads.filter(|loads| loads.config_ns == load.config_ns) else { return };
        let state = match outcome {
            ImageLoadOutcome::Loaded => LoadState { attempt: Attempt::Succeeded(now), problem: None },
            ImageLoadOutcome::Unanswered => {
                LoadState { attempt: Attempt::Failed(now.after(UNANSWERED_RETRY_DELAY)), problem: None }
            }
            ImageLoadOutcome::Failed(problem) => {
                LoadState { attempt: Attempt::Failed(now.after(FAILED_RETRY_DELAY)), problem: Some(problem) }
            }
        };
        loads.by_agent.insert(load.agent_id, state);
        self.mark_dirty(&load.app_id);
    }

    /// Lets nodes repeat their failed loads at once, because the user may have removed the cause.
    pub(super) fn retry_image_loads(&mut self, id: &str) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let before = app.image_loads.by_agent.len();
        app.image_loads.by_agent.retain(|_, state| !matches!(state.attempt, Attempt::Failed(_)));
        if app.image_loads.by_agent.len() < before {
            self.mark_dirty(id);
        }
    }

    /// The nodes for which an app waits, by name, each with the failure of its load.
    fn awaited_nodes(&self, id: &str) -> Vec<(&str, Option<&String>)> {
        let loads = self.target_version(id).map(|target| self.missing_loads(id, &target));
        let mut nodes = Vec::new();
        for load in loads.into_iter().flatten() {
            let Some(agent) = self.nodes.get(&load.agent_id) else { continue };
            let state = self.load_state(id, load.config_ns, &load.agent_id);
            let failure = state.and_then(|state| state.problem.as_ref());
            nodes.push((self.nodes.name_of(agent.id(), &agent.info.hostname), failure));
        }
        nodes
    }

    /// Says for which nodes the update of an app waits.
    pub(super) fn image_load_reasons(&self, id: &str) -> Vec<String> {
        let reason = |(node, failure): (&str, Option<&String>)| match failure {
            None => format!("its old instances keep running while {node} loads the new image"),
            Some(problem) => {
                format!("its old instances keep running because {node} cannot run the new version: {problem}")
            }
        };
        self.awaited_nodes(id).into_iter().map(reason).collect()
    }

    /// Set if the update of an app cannot go on, because a node cannot run the new version.
    pub(super) fn image_load_failure(&self, id: &str) -> Option<PlacementFailure> {
        let (node, problem) =
            self.awaited_nodes(id).into_iter().find_map(|(node, failure)| Some((node, failure?)))?;
        Some(PlacementFailure {
            reason: format!("{node} cannot run the new version ({problem})"),
            remedy: "fix the problem and deploy again; the old instances are still running".to_owned(),
        })
    }
}
