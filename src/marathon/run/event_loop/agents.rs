//! Executes the effects that involve agents and their nodes, each in the background. The core retries any effect that
//! it has not seen complete.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use mesita_api::agent_names::machine_name;
use mesita_api::autoscaling::LoadSample;
use mesita_api::discovery::TaskPort;
use mesita_api::interfaces::OperatorApi;
use mesita_api::interfaces::cluster::DEFAULT_DRAIN_DEADLINE_SECONDS;
use mesita_api::projects::{Prune, Pruned};
use mesita_api::task_labels::PROJECT;
use mesita_api::transfers::BackupStore;
use mesita_api::v1::{self, agent, master};
use mesita_api::volume_orders::{OrderState, TransferError, VolumeOrder};
use mesita_base::time::Clock as _;
use mesita_registry::core::{Change, DeactivationChange, Standing};

use super::{LoopEvent, ServiceLoop, Term};
use crate::core::{ImageLoad, ImageLoadOutcome, Input, ProbeTarget, RollbackInputs};
use crate::run::registry_logins::RegistryLogins;
use crate::run::{other_tasks, release_inputs, secrets};

/// How long a node may take to tell its load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the framework waits for the answer to a ping before it sends another one.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

impl Term {
    /// Gives the core the input that some work finds, if the term lasts until then.
    pub(super) fn await_input(&self, work: impl Future<Output = Option<Input>> + Send + 'static) {
        let events = self.events.clone();
        tokio::spawn(async move {
            work.await.map(|input| events.send(LoopEvent::Input(Box::new(input))).is_ok())
        });
    }
}

impl ServiceLoop {
    pub(super) fn list_other_tasks(&self, term: &Term, round: u64) {
        let operator = Arc::clone(&self.master.operator);
        let state = self.registry.view();
        term.await_input(async move {
            let usage = other_tasks::look_up(operator.as_ref(), &state).await;
            Some(Input::OtherTasksListed { round, usage: usage.map_err(|error| error.to_string()) })
        });
    }

    pub(super) fn prune(&self, term: &Term, round: u64, agent_id: String, request: Prune) {
        let (operator, view) = (Arc::clone(&self.master.operator), self.registry.view());
        let agent = view.agent(&agent_id.clone().into());
        let standing = agent.map(|agent| (agent.standing, machine_name(&agent.info).to_owned()));
        term.await_input(async move {
            let result = match standing {
                Some((Standing::Admitted, _)) => operator.prune(agent_id.clone().into(), request).await,
                // The user need not wait for a machine that is known to be down.
                Some((Standing::Unreachable, host)) => {
                    let problem = format!(
                        "containers and volumes of {} may remain on {host}, which is down",
                        request.project
                    );
                    Ok(Pruned { problems: vec![problem], ..Pruned::default() })
                }
                // The agent has left the cluster, and cannot return.
                Some((Standing::Gone, _)) | None => Ok(Pruned::default()),
            };
            Some(Input::Pruned { round, agent_id, result })
        });
    }

    pub(super) fn check_rollback(&self, term: &Term, inputs: RollbackInputs) {
        let operator = Arc::clone(&self.master.operator);
        let registry = self.registry.clone();
        let keys = self.secret_keys.clone();
        term.await_input(async move {
            let RollbackInputs { project, release, services } = inputs;
            let check = || async {
                release_inputs::check_services(
                    operator.as_ref(),
                    &registry.view(),
                    &keys,
                    &project,
                    &services,
                )
                .await
            };
            let verdict = release_inputs::until_answered(release_inputs::RETRY_PERIOD, check).await;
            Some(Input::RollbackChecked { project, release, verdict })
        });
    }

    pub(super) fn load_images(&self, term: &Term, load: ImageLoad) {
        let operator = Arc::clone(&self.master.operator);
        let state = self.registry.view();
        let stored = RegistryLogins { secrets: state.service().secrets(), keys: &self.secret_keys };
        let app = term.core.view().app(&load.app_id);
        let project = app.and_then(|app| app.definition.labels.get(PROJECT));
        let request = release_inputs::load_request(&load, project.map(String::as_str), stored);
        term.await_input(async move {
            let outcome = match request {
                Ok(request) => release_inputs::load_images(operator.as_ref(), &load, request).await,
                Err(problem) => ImageLoadOutcome::Failed(problem.to_string()),
            };
            Some(Input::ImagesLoaded { load, outcome })
        });
    }

    /// Connects to a port of a container.
    pub(super) fn check_route(
        &self,
        term: &Term,
        task_id: String,
        address: String,
        port: TaskPort,
        timeout: Duration,
    ) {
        let prober = self.prober.clone();
        let target = ProbeTarget::Tcp { address, container: None };
        term.await_input(async move {
            // Only a check over HTTP can end without a result.
            let result = prober.run(&target, Some(&port), timeout).await.unwrap_or(Ok(()));
            Some(Input::RouteChecked { task_id, result })
        });
    }

    /// Calls GET_HEALTH of an agent.
    pub(super) fn ping_agent(&self, term: &Term, app_id: String, agent_id: String) {
        let operator = Arc::clone(&self.master.operator);
        let kind = Some(agent::call::Type::GetHealth.into());
        let call = agent::Call { r#type: kind, ..Default::default() };
        term.await_input(async move {
            let asking = operator.ask_agent(agent_id.as_str().into(), call, None);
            let has_answered = matches!(tokio::time::timeout(PING_TIMEOUT, asking).await, Ok(Ok(_)));
            Some(Input::AgentPinged { app_id, agent_id, has_answered })
        });
    }

    /// Calls DRAIN_AGENT.
    pub(super) fn drain_agent(&self, agent_id: String) {
        let operator = Arc::clone(&self.master.operator);
        let drain = master::call::DrainAgent {
            agent_id: v1::AgentId { value: agent_id.clone() },
            ..Default::default()
        };
        let kind = Some(master::call::Type::DrainAgent.into());
        let call = master::Call { r#type: kind, drain_agent: Some(drain), ..Default::default() };
        tokio::spawn(async move {
            if let Err(error) = operator.call(call, None).await {
                tracing::warn!(agent = %agent_id, %error, "all services have left the agent, but its drain cannot continue");
            }
        });
    }

    /// Does what `mesita cluster drain` or `reactivate` does.
    pub(super) fn set_availability(&self, agent: String, drains: bool) {
        let (operator, registry, now) =
            (Arc::clone(&self.master.operator), self.registry.clone(), self.clock.now().wall);
        let (agent_id, mut call) = (v1::AgentId { value: agent.clone() }, master::Call::default());
        if drains {
            call.set_type(master::call::Type::DeactivateAgent);
            call.deactivate_agent = Some(master::call::DeactivateAgent { agent_id });
        } else {
            call.set_type(master::call::Type::ReactivateAgent);
            call.reactivate_agent = Some(master::call::ReactivateAgent { agent_id });
        }
        let change = DeactivationChange::MoveServices {
            until: now.after(Duration::from_secs(DEFAULT_DRAIN_DEADLINE_SECONDS)),
        };
        let change = Change::Deactivation { agent_id: agent.as_str().into(), change };
        tokio::spawn(async move {
            let outcome = match operator.call(call, None).await {
                Ok(_) if drains => registry.record(change, now).await.map_err(|error| error.to_string()),
                called => called.map(drop).map_err(|error| error.to_string()),
            };
            if let Err(error) = outcome {
                tracing::warn!(%agent, %error, drains, "the migration cannot change whether the agent accepts tasks");
            }
        });
    }

    /// The old masters may be switched off afterwards, so this one must also have the images and files of the apps.
    pub(super) fn check_votes(&self, term: &Term, revision: u64) {
        let (registry, workers) = (self.registry.clone(), self.master.workers.clone());
        term.await_input(async move {
            // Without an answer, this master no longer leads.
            let (status, view) = (registry.status().await.ok()?, registry.view());
            let votes = |node: u64| status.members.iter().any(|member| member.id == node && member.is_voter);
            if view.standby_nodes().any(|node| votes(node.get())) {
                return None;
            }
            for (workers, archive) in
                view.service().needed_archives().into_iter().filter_map(|one| Some((workers.as_ref()?, one)))
            {
                let kept = workers.keep_archive(archive).await;
                kept.inspect_err(
                    |error| tracing::debug!(%archive, %error, "the migration is waiting for an archive"),
                )
                .ok()?;
            }
            Some(Input::HandedOver { revision })
        });
    }

    pub(super) fn order_volumes(&self, term: &Term, round: u64, order: VolumeOrder) {
        let state = self.registry.view();
        let stored = state.service().secrets();
        let workers = self.master.workers.clone().ok_or("this binary was built without the `tls` feature");
        let failure = |problem: String| OrderState::Failed(TransferError::lasting(problem));
        let mut load_settings = term.core.load_settings(&order);
        for task in load_settings.iter_mut().flat_map(|settings| &mut settings.tasks) {
            secrets::add_task_values(task, stored, &self.secret_keys);
        }
        if let Some(file) = term.core.repository_file(&order) {
            let opened = secrets::backup_secrets(stored, &self.secret_keys, &file.store);
            return term.await_input(async move {
                let answer = match (workers, opened) {
                    (Ok(workers), Ok(opened)) => {
                        workers.order_in_repository(order, file.clone(), opened, load_settings).await
                    }
                    (Err(problem), _) => failure(problem.to_owned()).into(),
                    (_, Err(error)) => failure(error.to_string()).into(),
                };
                Some(Input::RepositoryAnswered { round, file: Box::new(file), answer: Box::new(answer) })
            });
        }
        let open = |name: &str| secrets::open(stored, &self.secret_keys, name);
        let login = order.file().and_then(|file| match &file.store {
            BackupStore::S3(bucket) => Some(open(&bucket.secret)),
            BackupStore::Node { .. } => None,
        });
        // After `cluster restore` without its keys, only the recovery key can be read. The node names the remedy if none fits.
        let keys = order.key_secrets().iter().filter(|name| stored.get(name).is_some());
        let keys =
            keys.filter_map(|name| open(name).inspect_err(|error| tracing::debug!(%error)).ok()).collect();
        term.await_input(async move {
            let state = match (workers, login.transpose()) {
                (Ok(workers), Ok(login)) => match load_settings {
                    Some(settings) => workers.order_with_load_settings(order, login, keys, settings).await,
                    None if order.key_secrets().is_empty() => workers.order(order, login).await,
                    None => workers.order_with_keys(order, login, keys).await,
                },
                (Err(problem), _) => failure(problem.to_owned()),
                (_, Err(error)) => failure(error.to_string()),
            };
            Some(Input::OrderAnswered { round, state })
        });
    }

    pub(super) fn inspect_folders(&self, term: &Term, agent_id: String, paths: Vec<std::path::PathBuf>) {
        let workers = self.master.workers.clone();
        term.await_input(async move {
            let answer = workers?.inspect_folders(&agent_id, paths).await;
            let answer = answer.inspect_err(
                |error| tracing::debug!(agent = %agent_id, %error, "the node did not report its bind-mounted directories"),
            );
            Some(Input::FoldersInspected { contents: answer.ok(), agent_id })
        });
    }

    /// A node that does not answer is missing in the sample, and the core then removes no instance.
    pub(super) fn measure_load(
        &self,
        term: &Term,
        cpu_agents: BTreeSet<String>,
        ingress_agents: BTreeSet<String>,
    ) {
        let (operator, workers) = (Arc::clone(&self.master.operator), self.master.workers.clone());
        term.await_input(async move {
            let cpus = cpu_agents
                .iter()
                .map(|id| tokio::time::timeout(LOAD_TIMEOUT, cpu_micros(operator.as_ref(), id)));
            let requests = ingress_agents.iter().map(|id| async {
                tokio::time::timeout(LOAD_TIMEOUT, workers.as_ref()?.ingress_requests(id)).await.ok()?.ok()
            });
            let (cpus, requests) = tokio::join!(join_all(cpus), join_all(requests));
            Some(Input::Load(LoadSample {
                cpu_micros: cpus.into_iter().flatten().flatten().collect(),
                lacks_requests: requests.contains(&None),
                requests: requests.into_iter().flatten().collect(),
            }))
        });
    }
}

/// The CPU time of the tasks on an agent. The container of a command task has the id of its task as that of its executor.
async fn cpu_micros(operator: &dyn OperatorApi, agent_id: &str) -> Vec<(String, u64)> {
    let call = agent::Call { r#type: Some(agent::call::Type::GetContainers.into()), ..Default::default() };
    let answer = operator.ask_agent(agent_id.into(), call, None).await;
    let answer =
        answer.inspect_err(|error| tracing::debug!(agent = %agent_id, %error, "cannot get the agent's load"));
    let containers = answer.ok().and_then(|answer| answer.get_containers).unwrap_or_default().containers;
    let used = containers.into_iter().filter_map(|container| {
        let statistics = container.resource_statistics?;
        let seconds = statistics.cpus_user_time_secs? + statistics.cpus_system_time_secs.unwrap_or(0.0);
        Some((
            container.executor_id?.value,
            u64::try_from(Duration::try_from_secs_f64(seconds).ok()?.as_micros()).ok()?,
        ))
    });
    used.collect()
}
