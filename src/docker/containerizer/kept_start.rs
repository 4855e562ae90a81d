//! Starts a task in a container that outlives it.
//!
//! [`KeptStart::run`] searches the project's containers for one with the same number and the same plan
//! (`kept_plan::digest`). If there is none, it creates one to replace the previous container (`replacement`). It then
//! records which container the task uses (`kept_runs`), runs the `pre_start` hooks, and starts the container. If the
//! start fails, the container is kept, as in Docker Compose.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bollard::Docker;
use bollard::models::{ContainerInspectResponse, ContainerUpdateBody, NetworkDisconnectRequest};
use mesita_agent::core::container::{Exit, LaunchFailure, LaunchSpec};
use mesita_api::discovery::ProjectService;
use mesita_api::kept_container::KeptContainer;
use mesita_api::kept_container::compose_labels::CONFIG_HASH;
use mesita_api::task_labels::TaskService;
use mesita_base::time::Timestamp;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::container_plan::ContainerPlan;
use super::containers::{TaskContext, is_running, started_at};
use super::ends::end_of;
use super::kept_runs::{KeptRun, MountLink, finished_at};
use super::logs::earlier_runs;
use super::ownership::ProjectContainer;
use super::replacement::is_set_aside;
use super::run_error::RunError;
use super::shared_engine::{self, RestartOutcome, is_restarting, policy_of};
use super::start::{self, StartedContainer, refused};
use super::start_permit::StartPermit;
use super::volumes::user_access;
use super::{kept_plan, labels, local_ports, logs};
use crate::engine::{ReadContainers as _, Refusal, explain, is_absent, is_podman};
use crate::lock_table::LockTable;

/// One lock for each number of each service.
///
/// A launch holds it from its list of the project's containers until it has recorded its own container. Before that record,
/// the launch of another version would take the container for a leftover, and remove it.
#[derive(Default)]
pub(super) struct PlaceLocks(LockTable<(ProjectService, u32), Mutex<()>>);

impl PlaceLocks {
    /// Waits for the lock of a task. `None` if the task replaces no container.
    ///
    /// # Errors
    /// The launch was cancelled, or the agent is stopping.
    pub(super) async fn lock(
        &self,
        spec: &LaunchSpec,
        permit: &mut StartPermit<'_>,
    ) -> Result<Option<OwnedMutexGuard<()>>, LaunchFailure> {
        let is_instance = spec.kept().is_some_and(|kept| kept.one_off.is_none());
        let Some(service) = spec.service.as_ref().filter(|_| is_instance) else { return Ok(None) };
        let lock = self.0.get((service.own.clone(), service.number));
        match Arc::clone(&lock).try_lock_owned() {
            Ok(guard) => Ok(Some(guard)),
            Err(_) => permit.wait_for(lock.lock_owned()).await.map(Some),
        }
    }
}

/// The start of one task.
pub(super) struct KeptStart<'a> {
    pub(super) task: TaskContext<'a>,
    pub(super) service: &'a TaskService,
    pub(super) kept: &'a KeptContainer,
    /// The containers of the project at the beginning of the start.
    pub(super) others: Vec<ProjectContainer>,
    /// The addresses in the plan that the agent has chosen.
    pub(super) chosen: Vec<Ipv4Addr>,
    /// The digests of the containers that match the plan.
    pub(super) digests: Vec<String>,
}

impl KeptStart<'_> {
    /// Finds or creates the container, and starts it. The inner error is the end of a task that does not start it: the task
    /// only creates it, or a user has stopped it. `place_lock` is from [`PlaceLocks`].
    pub(super) async fn run(
        self,
        plan: ContainerPlan,
        links: Vec<MountLink>,
        place_lock: Option<OwnedMutexGuard<()>>,
        permit: &mut StartPermit<'_>,
    ) -> Result<Result<StartedContainer, Exit>, LaunchFailure> {
        let Self { task: TaskContext { shared, client, spec }, kept, .. } = self;
        // Only a user keeps the engine from restarting a container.
        let should_run =
            shared_engine::place_of(spec).is_some_and(|place| shared.state().restarting.remove(&place));
        if should_run && !self.others.iter().any(|other| self.is_in_place(other)) {
            return Ok(Err(Exit::Stopped(shared_engine::KILLED)));
        }
        shared.place_links(&links).map_err(LaunchFailure::prepare)?;
        let (found, is_new) = match Box::pin(self.find_or_create(&plan, permit)).await {
            Ok(container) => container,
            Err(failure) => {
                if let Err(error) = shared.remove_links(&links) {
                    tracing::warn!(%error, task = %spec.task_id, "cannot remove a task's links");
                }
                return Err(failure);
            }
        };
        let (id, has_links) = (found.id.clone().unwrap_or_default(), !links.is_empty());
        let run = KeptRun {
            engine_id: id.clone(),
            finished_before: finished_at(&found),
            earlier_output_nanos: last_output(client, &id, &found).await.map(Timestamp::nanos),
            removes_container: !kept.is_create_only && kept.one_off.iter().any(|own| own.removes_container),
            links,
            has_ended: false,
        };
        shared.begin_run(&spec.container_id, run).map_err(LaunchFailure::prepare)?;
        drop(place_lock);
        if is_new || has_links {
            Box::pin(user_access::grant(client, &id, spec)).await;
        }
        if kept.is_create_only {
            return Ok(Err(Exit::Code(0)));
        }
        if should_run && !is_new && !is_running(&found) && !shared_engine::has_start_error(&found) {
            return Ok(Err(Exit::Stopped(shared_engine::exit_code(&found))));
        }
        if !is_new {
            update_restart_policy(client, &found, &plan).await.map_err(refused)?;
        }
        let restart = match is_restarting(&found) {
            true => permit.wait_for(self.task.await_restart(&found)).await?.map_err(refused)?,
            false => RestartOutcome::Done,
        };
        if let RestartOutcome::Stopped(code) = restart {
            return Ok(Err(Exit::Stopped(code)));
        }
        // The engine or its user may have started the container. Then the task adopts it.
        let is_stopped = !is_running(&found) || restart == RestartOutcome::Failed;
        if is_stopped {
            Box::pin(self.task.run_pre_start(&plan, &id, permit)).await?;
        }
        let _networks = shared.networks.delay_replacements(&plan).await;
        // Podman does not report the address of a stopped container, so the replacement of a network loses it.
        if is_stopped && has_addresses(&plan) && is_podman().await? {
            Box::pin(reconnect(client, &id, &plan)).await.map_err(refused)?;
        }
        permit.check()?;
        Box::pin(self.start(&id, plan, is_stopped)).await.map(Ok).map_err(refused)
    }

    /// The container of the task, and whether it is new.
    async fn find_or_create(
        &self,
        plan: &ContainerPlan,
        permit: &mut StartPermit<'_>,
    ) -> Result<(ContainerInspectResponse, bool), LaunchFailure> {
        if let Some(earlier) = self.others.iter().find(|other| self.can_start_again(other)) {
            match self.task.client.read_container(&earlier.id).await {
                Ok(found) if !is_running(&found) && local_ports::has_outdated_address(&found, plan) => {}
                Ok(found) => return Ok((found, false)),
                Err(error) if is_absent(&error) => {}
                Err(error) => return Err(refused(error)),
            }
        }
        // A cancelled launch must not replace the container of its successor.
        permit.check()?;
        Ok((Box::pin(self.replace(plan.clone(), permit)).await?, true))
    }

    /// Whether a container has the place that the task needs: its number, or the name of the one-off task.
    pub(super) fn is_in_place(&self, other: &ProjectContainer) -> bool {
        let has_place = match self.kept.one_off {
            Some(_) => other.is_one_off && other.name.starts_with(&kept_plan::name(self.service, self.kept)),
            None => !other.is_one_off && other.number() == Some(self.service.number),
        };
        has_place && other.service == self.service.own.service
    }

    fn can_start_again(&self, other: &ProjectContainer) -> bool {
        let has = |label: &str, value: &str| other.labels.get(label).is_some_and(|own| own == value);
        // The client of a one-off task is attached to this very container.
        let is_awaited = self.kept.one_off.is_some() && has(CONFIG_HASH, &self.kept.hash);
        self.is_in_place(other)
            && (self.digests.iter().any(|digest| has(labels::KEPT, digest)) || is_awaited)
            && has(labels::AGENT, self.task.spec.agent_id.as_str())
            && other.is_of_framework(self.task.spec.framework_id.as_str())
            && !is_set_aside(&other.name, &other.id)
            && !self.task.shared.is_held(&other.id)
    }

    /// Attaches to the container and starts it. Connects it anew if its networks were replaced or its address was taken
    /// while it was stopped.
    async fn start(
        &self,
        id: &str,
        mut plan: ContainerPlan,
        is_stopped: bool,
    ) -> Result<StartedContainer, RunError> {
        let (client, has_terminal) = (self.task.client, plan.body.tty == Some(true));
        let mut gives_up_addresses = [false, true].into_iter();
        loop {
            // Attach before the start, so that no output is missed.
            let attached = logs::attach(client, id, is_stopped, has_terminal).await;
            if !is_stopped {
                // A start would undo a stop that has come since.
                return Ok((client.read_container(id).await?, attached));
            }
            let patient = super::ports::client_for_start(client, &plan);
            let problem = match start::start_created(&patient, id, Vec::new()).await {
                Ok(found) => return Ok((found, attached)),
                Err(problem) => problem,
            };
            let is_of_network = matches!(
                problem.refusal(),
                Some(Refusal::AddressTaken | Refusal::NetworkNotFound | Refusal::NetworkChanged)
            );
            let Some(gives_up) =
                gives_up_addresses.next().filter(|_| is_of_network && !plan.endpoints.is_empty())
            else {
                return Err(problem);
            };
            if gives_up {
                tracing::warn!(%problem, container = %id, "cannot keep a service's IP address; assigning a new one");
                for endpoint in &mut plan.endpoints {
                    endpoint.ipv4.take_if(|address| self.chosen.contains(address));
                }
            }
            reconnect(client, id, &plan).await?;
        }
    }
}

/// Gives an existing container the restart policy of the plan.
async fn update_restart_policy(
    client: &Docker,
    found: &ContainerInspectResponse,
    plan: &ContainerPlan,
) -> Result<(), RunError> {
    if let Some(policy) = plan.host.restart_policy.clone().filter(|policy| policy.name != policy_of(found)) {
        let update = ContainerUpdateBody { restart_policy: Some(policy), ..ContainerUpdateBody::default() };
        client.update_container(found.id.as_deref().unwrap_or_default(), update).await?;
    }
    Ok(())
}

fn has_addresses(plan: &ContainerPlan) -> bool {
    plan.endpoints.iter().any(|one| one.ipv4.is_some() || one.ipv6.is_some() || one.mac_address.is_some())
}

/// Connects a stopped container to its networks anew, with the addresses of the plan.
async fn reconnect(client: &Docker, id: &str, plan: &ContainerPlan) -> Result<(), RunError> {
    for endpoint in &plan.endpoints {
        let request = NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
        // If the container is still connected, the next step fails.
        if let Err(error) = client.disconnect_network(&endpoint.name, request).await {
            tracing::debug!(problem = %explain(&error), container = %id, "cannot disconnect a container");
        }
    }
    start::connect(client, id, plan.endpoints.iter().cloned().map(start::settings).collect()).await
}

/// The time of the last output of the earlier runs of a container.
async fn last_output(client: &Docker, id: &str, found: &ContainerInspectResponse) -> Option<Timestamp> {
    let finished = Timestamp::parse_rfc3339(&finished_at(found)?).ok().filter(|time| time.nanos() > 0)?;
    if end_of(found).is_some() || is_restarting(found) {
        return earlier_runs::last_entry(client, id).await.or(Some(finished));
    }
    // For a container that runs again, only the pause between its runs is known.
    Some(
        started_at(found)
            .map_or(finished, |started| Timestamp::from_nanos(finished.nanos().midpoint(started.nanos()))),
    )
}
