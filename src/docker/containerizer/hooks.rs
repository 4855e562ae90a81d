//! Runs a service's lifecycle hooks in the order given in its compose file.
//!
//! - `pre_start` hooks run in separate containers, with the service's mounts and networks, before its first container
//!   on this agent starts.
//! - `post_start` hooks run in each container before its task is considered running.
//! - `pre_stop` hooks run in each container before it receives the stop signal. The grace period starts after they
//!   finish.
//!
//! A failed `pre_start` or `post_start` hook fails the launch. A failed `pre_stop` hook does not prevent the container
//! from stopping; the failure is reported the next time its service is removed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::LogsOptionsBuilder;
use futures_util::StreamExt as _;
use mesita_agent::containerizer::{ExecCommand, ExecError, Output};
use mesita_agent::core::container::{Exit, LaunchFailure, LaunchSpec};
use mesita_api::discovery::ProjectService;
use mesita_api::docker::{DROPPED_CAPABILITIES, check_image, with_tag};
use mesita_api::kept_container::Hook;
use mesita_api::projects::Prune;
use mesita_base::time::Clock as _;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::OwnedMutexGuard;

use super::commands::ContainerCommands;
use super::container_plan::{ContainerPlan, name_of};
use super::containers::{Running, Shared, TaskContext};
use super::policy::PolicyError;
use super::run_error::RunError;
use super::start_permit::StartPermit;
use super::{labels, logs, start};
use crate::engine::{EngineError, PullError, RegistryLogins, find_image, pull_for};
use crate::lock_table::LockTable;

/// How much of the end of the output of a command the message about its failure has, in bytes.
pub(super) const MAX_OUTPUT_BYTES: usize = 500;
/// How long SIGKILL waits for `pre_stop` hooks that are still running when the grace period is over.
const PRE_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// What an agent remembers about the hooks of its services.
#[derive(Default)]
pub(super) struct HookState {
    pre_start_locks: LockTable<ProjectService, tokio::sync::Mutex<()>>,
    /// The last failure of a `pre_stop` hook of each service, until the service starts again or is removed.
    failures: Mutex<BTreeMap<ProjectService, String>>,
}

/// How long the `pre_stop` hooks of a container took. Locked while they run.
pub(super) type PreStop = Arc<tokio::sync::Mutex<Option<Duration>>>;

/// Why a hook in the container of a service has failed.
#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{service} hook exited with status 127: {text}")]
    NotFound { service: String, text: String },
    #[error("{service} hook exited with status 126: {text}")]
    NotExecutable { service: String, text: String },
    #[error("{service} hook did not run: {error}")]
    NotRun { service: String, error: ExecError },
    #[error("{service} hook exited with status {code}{}", output_suffix(.output))]
    Exited { service: String, code: u8, output: Vec<u8> },
}

/// Why a `pre_start` hook has failed. Each text continues the name of the hook.
#[derive(Debug, thiserror::Error)]
enum PreStartError {
    /// `check_image` has refused the name, with this text.
    #[error("did not start: {0}")]
    InvalidImage(String),
    #[error("did not start: {}", .0.with_remedy())]
    Pull(PullError),
    #[error("did not start: {0}")]
    Run(#[from] RunError),
    #[error("exited with code {code}{}", output_suffix(.output))]
    Exited { code: i32, output: Vec<u8> },
    #[error("was stopped externally")]
    Killed,
}

impl HookState {
    /// Makes the containers of a service with `pre_start` hooks start one by one, so that only the first runs them.
    pub(super) async fn lock_pre_start(
        &self,
        spec: &LaunchSpec,
        permit: &mut StartPermit<'_>,
    ) -> Result<Option<OwnedMutexGuard<()>>, LaunchFailure> {
        let Some(service) = spec.service.as_ref().filter(|service| !service.is_one_off) else {
            return Ok(None);
        };
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).remove(&service.own);
        if service.hooks.pre_start.is_empty() {
            return Ok(None);
        }
        permit.wait_for(self.pre_start_locks.get(service.own.clone()).lock_owned()).await.map(Some)
    }

    /// The failures of the `pre_stop` hooks of services that are removed.
    pub(super) fn take_failures(&self, request: &Prune) -> Vec<String> {
        let mut taken = Vec::new();
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).retain(|own, failure| {
            let is_removed = own.project == request.project && !request.kept.contains_key(&own.service);
            taken.extend(is_removed.then(|| format!("{failure}; its container was stopped anyway")));
            !is_removed
        });
        taken
    }
}

impl TaskContext<'_> {
    /// Runs the `pre_start` hooks for a created container, unless another one with the same definition runs.
    pub(super) async fn run_pre_start(
        self,
        plan: &ContainerPlan,
        container: &str,
        permit: &mut StartPermit<'_>,
    ) -> Result<(), LaunchFailure> {
        let Self { shared, client, spec } = self;
        let Some(service) = &spec.service else { return Ok(()) };
        let hooks = &service.hooks;
        if !shared.config.allowed.privileged && hooks.has_privileged() {
            return Err(LaunchFailure::start(PolicyError::PrivilegedHook));
        }
        if service.is_one_off || hooks.pre_start.is_empty() || shared.runs_replica_of(spec) {
            return Ok(());
        }
        let name = format!("{}.hook", name_of(spec.container_id.as_str()));
        for (index, hook) in hooks.pre_start.iter().enumerate() {
            let failed = |what: PreStartError| {
                LaunchFailure::Start(format!("service {:?} pre_start[{index}] {what}", service.own.service))
            };

            if let Some(image) = own_image(spec, hook) {
                permit.wait_for(Box::pin(ensure_image(client, image))).await?.map_err(failed)?;
            }
            let starting = async {
                let plan = shared.plan_hook(spec, plan, container, hook);
                let _networks = shared.networks.delay_replacements(&plan).await;
                let networks = start::create(shared, client, &name, plan).await?;
                start::start_created(client, &name, networks).await
            };
            let outcome = match Box::pin(starting).await {
                Ok(_) => permit.wait_for(Box::pin(self.wait_for_hook(&name))).await,
                Err(problem) => Err(failed(problem.into())),
            };
            shared.end(&name).await;
            outcome?.map_err(failed)?;
        }
        Ok(())
    }

    /// Waits for the container of a hook. The error says how it has ended.
    async fn wait_for_hook(self, name: &str) -> Result<(), PreStartError> {
        let code = match self.shared.wait_for_end(&self.spec.container_id, name).await.0 {
            Exit::Code(0) => return Ok(()),
            Exit::Code(code) => code,
            _ => return Err(PreStartError::Killed),
        };
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).tail("10").build();
        let (mut entries, mut output) = (Box::pin(self.client.logs(name, Some(options))), Vec::new());
        while let Some(Ok(entry)) = entries.next().await {
            keep_end(&mut output, entry.as_ref());
        }
        Err(PreStartError::Exited { code, output })
    }
}

impl Shared {
    fn runs_replica_of(&self, spec: &LaunchSpec) -> bool {
        let definition = |spec: &LaunchSpec| {
            let service = spec.service.as_ref().filter(|service| !service.is_one_off)?;
            let hash = spec.kept().map(|kept| kept.hash.clone());
            Some((spec.framework_id.clone(), service.own.clone(), service.hooks.clone(), hash))
        };
        let own = definition(spec);
        self.state().running.values().any(|running| definition(&running.spec) == own)
    }

    fn plan_hook(
        &self,
        spec: &LaunchSpec,
        service: &ContainerPlan,
        container: &str,
        hook: &Hook,
    ) -> ContainerPlan {
        let own = hook.environment.iter().map(|(name, value)| format!("{name}={value}"));
        let is_own = |variable: &&String| {
            variable.split_once('=').is_some_and(|(name, _)| hook.environment.contains_key(name))
        };
        let inherited = service.body.env.iter().flatten().filter(|variable| !is_own(variable)).cloned();
        let body = ContainerCreateBody {
            image: own_image(spec, hook).map(str::to_owned).or_else(|| service.body.image.clone()),
            cmd: Some(hook.command.clone()).filter(|words| !words.is_empty()),
            user: hook.user.clone(),
            working_dir: hook.working_dir.clone(),
            env: Some(inherited.chain(own).collect()),
            labels: Some(labels::of_group(spec, &self.config.owner, self.config.run_id.as_deref())),
            ..ContainerCreateBody::default()
        };
        let host = HostConfig {
            volumes_from: Some(vec![container.to_owned()]),
            network_mode: service.host.network_mode.clone(),
            extra_hosts: service.host.extra_hosts.clone(),
            privileged: Some(hook.privileged),
            security_opt: service.host.security_opt.clone().filter(|_| !hook.privileged),
            log_config: Some(logs::settings::choose(None)),
            ..HostConfig::default()
        };
        // The hook has the capabilities that the node gives a container by default, whatever the service drops.
        let dropped = DROPPED_CAPABILITIES.map(str::to_owned).into_iter();
        let dropped = dropped
            .filter(|name| !hook.privileged && service.host.cap_drop.iter().flatten().any(|own| own == name));
        let host = HostConfig { cap_drop: Some(dropped.collect()), ..host };
        let platform = service.platform.clone().filter(|_| hook.image.is_none());
        ContainerPlan {
            body,
            host,
            endpoints: service.endpoints.clone(),
            platform,
            ..ContainerPlan::default()
        }
    }

    /// Runs the `pre_stop` hooks of a container, once.
    pub(super) async fn run_pre_stop(&self, running: &Running) {
        let Some(service) = running.spec.service.as_ref().filter(|own| !own.hooks.pre_stop.is_empty()) else {
            return;
        };
        let mut took = running.pre_stop.lock().await;
        if took.is_some() {
            return;
        }
        let began = self.clock.now().mono;
        let hooks =
            async { run_inside(&self.commands(running).await?, &service.own, &service.hooks.pre_stop).await };
        if let Err(problem) = Box::pin(hooks).await {
            tracing::warn!(%problem, task = %running.spec.task_id, "a pre_stop hook failed");
            self.hooks
                .failures
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(service.own.clone(), problem.to_string());
        }
        *took = Some(self.clock.now().mono.since(began));
    }

    /// Extends the grace period of a container by the time that its `pre_stop` hooks take.
    pub(super) async fn wait_for_pre_stop(&self, running: &Running) {
        if running.spec.service.as_ref().is_none_or(|own| own.hooks.pre_stop.is_empty()) {
            return;
        }
        let began = self.clock.now().mono;
        let waiting = async {
            // Without a grace period, both signals are due at once.
            self.run_pre_stop(running).await;
            let took = running.pre_stop.lock().await.unwrap_or_default();
            tokio::time::sleep(took.saturating_sub(self.clock.now().mono.since(began))).await;
        };
        if tokio::time::timeout(PRE_STOP_TIMEOUT, Box::pin(waiting)).await.is_err() {
            tracing::warn!(task = %running.spec.task_id, "killing a container whose pre_stop hook is taking too long");
        }
    }
}

/// Runs the `post_start` hooks of a container that has just started.
pub(super) async fn run_post_start(
    container: &ContainerCommands,
    spec: &LaunchSpec,
    permit: &mut StartPermit<'_>,
) -> Result<(), LaunchFailure> {
    let Some(service) = spec.service.as_ref().filter(|own| !own.hooks.post_start.is_empty()) else {
        return Ok(());
    };
    let hooks = Box::pin(run_inside(container, &service.own, &service.hooks.post_start));
    permit.wait_for(hooks).await?.map_err(LaunchFailure::start)
}

/// Runs hooks in a container, until one fails.
async fn run_inside(
    container: &ContainerCommands,
    service: &ProjectService,
    hooks: &[Hook],
) -> Result<(), HookError> {
    let service = &service.service;
    for hook in hooks {
        let command = ExecCommand {
            argv: hook.command.clone(),
            environment: hook.environment.clone().into_iter().collect(),
            user: hook.user.clone(),
            directory: hook.working_dir.clone(),
            is_privileged: hook.privileged,
            terminal: None,
        };
        let mut output = Vec::new();
        let code = match run_command(container, command, &mut output).await {
            Ok(0) => continue,
            Ok(code) => code,
            Err(ExecError::NotFound(text)) => {
                return Err(HookError::NotFound { service: service.clone(), text });
            }
            Err(ExecError::NotExecutable(text)) => {
                return Err(HookError::NotExecutable { service: service.clone(), text });
            }
            Err(error) => return Err(HookError::NotRun { service: service.clone(), error }),
        };
        return Err(HookError::Exited { service: service.clone(), code, output });
    }
    Ok(())
}

async fn run_command(
    container: &ContainerCommands,
    command: ExecCommand,
    output: &mut Vec<u8>,
) -> Result<u8, ExecError> {
    let mut session = container.exec(command).await?;
    // A hook has no input. This fails if it has ended already.
    let _ = session.input.shutdown().await;
    while let Some(part) = session.output.next().await {
        let (Output::Stdout(bytes) | Output::Stderr(bytes)) = part?;
        keep_end(output, &bytes);
    }
    session.control.exit_code().await.map_err(|error| ExecError::Failed(error.to_string()))
}

/// The image of a hook, unless it is that of its service. The release has resolved the tag of the service for both.
fn own_image<'a>(spec: &LaunchSpec, hook: &'a Hook) -> Option<&'a str> {
    let is_of_service =
        |name: &&str| spec.release_image.as_ref().is_some_and(|image| image.name == with_tag(name));
    hook.image.as_deref().filter(|name| !is_of_service(name))
}

async fn ensure_image(client: &Docker, image: &str) -> Result<(), PreStartError> {
    check_image(image).map_err(PreStartError::InvalidImage)?;
    if find_image(client, image).await.map_err(RunError::from)?.is_some() {
        return Ok(());
    }
    let pulled = pull_for(client, image, None, &RegistryLogins::of_user(), |_| {}).await;
    pulled.map_err(PreStartError::Pull)
}

/// Appends to an output, and keeps only its last [`MAX_OUTPUT_BYTES`].
pub(super) fn keep_end(output: &mut Vec<u8>, more: &[u8]) {
    output.extend_from_slice(more);
    output.drain(..output.len().saturating_sub(MAX_OUTPUT_BYTES));
}

/// An output on one line after a colon, for the end of a message. Empty if the output is.
pub(super) fn output_suffix(output: &[u8]) -> String {
    let words = String::from_utf8_lossy(output).split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { words } else { format!(": {words}") }
}
