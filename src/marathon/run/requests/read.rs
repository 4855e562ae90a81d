//! Handles read-only requests.

use std::sync::Arc;

use mesita_api::marathon::{Embed, Explanation, MarathonError, Request, Selector, TaskOnAgent, TaskStatus};
use mesita_api::v1::TaskState;
use mesita_messages::apps::AppStatus;
use mesita_messages::services::DetailedExplanation;
use mesita_messages::{Document, TypedResponse};
use mesita_registry::core::Standing;
use mesita_state::Deployment;

use super::answer::{RequestContext, find_service, require_group};
use super::{addresses, change, group_views, info, queue, show, summaries, volumes};
use crate::core::{ClusterAgent, TaskView};

pub(super) fn read(request: Request, context: RequestContext<'_>) -> Result<TypedResponse, MarathonError> {
    let find = |id: &str| find_service(context, id, false);
    let document = match request {
        Request::ListApps { cmd, id, labels, embed } => {
            Document::Apps { apps: filtered_apps(context, embed, id.as_deref(), cmd.as_deref(), &labels) }
        }
        Request::GroupApps { group, embed } => {
            Document::GroupApps { apps: apps(context, embed, below(context, &group)?) }
        }
        Request::ListGroupApps { group, embed } => {
            Document::Apps { apps: apps(context, embed, below(context, &group)?) }
        }
        Request::GetApp { id, embed } => one_app(context, &id, embed)?,
        Request::GetGroup { id, version, embed } => {
            Document::Group(Box::new(group_views::group(context, &id, version.as_deref(), embed)?))
        }
        Request::GroupVersions { id } => Document::Versions(group_views::versions(context, &id)?),
        Request::Versions { id } => Document::AppVersions { versions: show::versions(find(&id)?) },
        Request::Version { id, version } => {
            let found = change::version_of(find(&id)?, &version);
            Document::Definition(show::definition(found.ok_or_else(|| change::no_version(&id, &version))?))
        }
        Request::Tasks { id, status } => tasks(context, id.as_deref(), &status)?,
        Request::TaskAddresses { id, container_networks } => {
            Document::Text(addresses::of_tasks(context, id.as_deref(), &container_networks)?)
        }
        Request::GroupTasks { group } => group_tasks(context, &group)?,
        Request::Deployments => {
            let shown = |one: &Arc<Deployment>| show::deployment(one, context.state, context.core);
            Document::Deployments(context.state.deployments().values().map(shown).collect())
        }
        Request::Queue { last_unused_offers } => {
            Document::Queue { queue: queue::queue(context, last_unused_offers) }
        }
        Request::Info => Document::Info(info::info(context)),
        Request::Volumes => Document::Volumes { volumes: volumes::list(context) },
        Request::Leader => Document::Leader { leader: context.address.to_owned() },
        Request::Explain { id } => explain_one(&id, context)?,
        Request::ExplainAll => {
            let agents = cluster_agents(context.registry);
            let explanations = context.state.apps().keys().map(|id| explanation(id, context, &agents));
            Document::Explanations { apps: explanations.collect() }
        }
        Request::ServiceSummaries => {
            Document::Summaries { services: summaries::of_all(context, &cluster_agents(context.registry)) }
        }
        // `answer::answer` and `Handle` handle these requests themselves. They are listed, so that a new request without
        // an answer does not compile.
        Request::PutApps { .. }
        | Request::DeleteApp { .. }
        | Request::RestartApp { .. }
        | Request::PutGroup { .. }
        | Request::DeleteGroup { .. }
        | Request::CancelDeployment { .. }
        | Request::KillTasks { .. }
        | Request::Pods(_)
        | Request::ForgetVolume { .. }
        | Request::Secrets(_)
        | Request::Projects(_)
        | Request::Operations(_)
        | Request::Jobs(_)
        | Request::ResetDelay { .. }
        | Request::Abdicate
        | Request::EndAll => {
            return Err(MarathonError::NotImplemented("this request is not read-only".to_owned()));
        }
    };
    Ok(TypedResponse::ok(document))
}

fn one_app(context: RequestContext<'_>, id: &str, embed: Embed) -> Result<Document, MarathonError> {
    let entry = find_service(context, id, embed.pods_as_apps)?;
    let embed = Embed { tasks: true, last_failure: true, ..of_apps(embed) };
    let app = show::app(id, entry, context, &show::locks(context.state), embed);
    Ok(Document::App { app: Box::new(app) })
}

/// The explanation of an app, with the tasks whose grace periods its change may wait for.
fn explain_one(id: &str, context: RequestContext<'_>) -> Result<Document, MarathonError> {
    find_service(context, id, true)?;
    let mut explanation = explanation(id, context, &cluster_agents(context.registry));
    // Clients show the last reason as the one to wait for.
    explanation.reasons.splice(0..0, context.core.platform_note(id));
    explanation.reasons.splice(0..0, context.core.view().auth_route_problems(id));
    let stopping_tasks = context.core.view().stopping_tasks(id);
    Ok(Document::Explanation(Box::new(DetailedExplanation { explanation, stopping_tasks })))
}

/// Why an app does not run as it should.
pub(super) fn explanation(id: &str, context: RequestContext<'_>, agents: &[ClusterAgent<'_>]) -> Explanation {
    let (core, now) = (context.core, context.now.mono);
    let (blocked, remedy) = match (core.recovery_failure(id), core.blocked(id, now)) {
        (Some(failure), _) => (Some(failure.reason), Some(failure.remedy)),
        (None, Some(reason)) => (Some(reason), None),
        (None, None) => {
            let failure = core.placement_failure(id, agents, context.now);
            failure.map(|failure| (failure.reason, failure.remedy)).unzip()
        }
    };
    let last_ended = core.last_ended_task(id, now);
    Explanation {
        id: id.to_owned(),
        reasons: core.reasons(id, now),
        autoscaling: core.operations.autoscaling_notes(core, id, context.now),
        blocked,
        remedy,
        changed_secrets: core.changed_secrets(id).into_iter().map(str::to_owned).collect(),
        recent_ends: core.recent_end_count(id, now),
        earlier_launches: core
            .earlier_launches(id)
            .map(|(id, count)| (id.to_owned(), count.into()))
            .collect(),
        ended: core.ended(id).map(|ended| show::ended(&ended)).collect(),
        last_ended: last_ended
            .map(|(task, agent)| TaskOnAgent { task_id: task.into(), slave_id: agent.into() }),
    }
}

/// The agents that belong to the cluster, or may return to it.
pub(in crate::run) fn cluster_agents(registry: &mesita_registry::core::State) -> Vec<ClusterAgent<'_>> {
    let agents = registry.agents().filter(|(_, entry)| entry.standing != Standing::Gone);
    agents.map(|(_, entry)| ClusterAgent { info: &entry.info, since: entry.since }).collect()
}

/// Lists the apps whose ID and command contain these texts, and whose labels match all selectors.
fn filtered_apps(
    context: RequestContext<'_>,
    embed: Embed,
    id: Option<&str>,
    cmd: Option<&str>,
    labels: &[Selector],
) -> Vec<AppStatus> {
    let contains = |text: &str, part: Option<&str>| {
        part.is_none_or(|part| text.to_lowercase().contains(&part.to_lowercase()))
    };
    apps(context, embed, |own| {
        let app = context.core.app(own).map(|app| &app.definition);
        // The core may not know a new app yet. An app whose definition cannot be read has neither a command nor labels.
        (app.is_some() || context.core.damage(own).is_some())
            && contains(own, id)
            && contains(app.and_then(|app| app.cmd.as_deref()).unwrap_or_default(), cmd)
            && labels.iter().all(|selector| app.is_some_and(|app| selector.accepts(&app.labels)))
    })
}

/// Apps outside of groups always have counts and deployments.
fn of_apps(embed: Embed) -> Embed {
    Embed { counts: true, deployments: true, ..embed }
}

fn apps(context: RequestContext<'_>, embed: Embed, is_wanted: impl Fn(&str) -> bool) -> Vec<AppStatus> {
    let embed = of_apps(embed);
    let apps = context.state.apps().iter();
    let apps = apps.filter(|(id, entry)| (embed.pods_as_apps || !entry.current.is_pod()) && is_wanted(id));
    let locks = show::locks(context.state);
    apps.map(|(id, entry)| show::app(id, entry, context, &locks, embed)).collect()
}

/// Returns a test for apps below a group, which must exist.
fn below(context: RequestContext<'_>, group: &str) -> Result<impl Fn(&str) -> bool + use<>, MarathonError> {
    require_group(context, group)?;
    let prefix = format!("{}/", group.trim_end_matches('/'));
    Ok(move |id: &str| id.starts_with(&prefix))
}

/// Lists the tasks of an app, or of all apps, that have one of these states. Without a state, lists all.
fn tasks(
    context: RequestContext<'_>,
    id: Option<&str>,
    status: &[TaskStatus],
) -> Result<Document, MarathonError> {
    if let Some(id) = id {
        find_service(context, id, false)?;
    }
    let mut tasks = context.core.tasks(id);
    tasks.retain(|task| !task.instance.is_pod());
    tasks.retain(|task| status.is_empty() || status.iter().any(|status| is_in(task, *status)));
    Ok(Document::Tasks { tasks: show::tasks(&tasks) })
}

/// Lists the tasks of all apps in a group.
fn group_tasks(context: RequestContext<'_>, group: &str) -> Result<Document, MarathonError> {
    let is_below = below(context, group)?;
    let apps = context.state.apps().iter().filter(|(_, entry)| !entry.current.is_pod());
    let ids = apps.map(|(id, _)| id).filter(|id| is_below(id));
    let tasks: Vec<TaskView<'_>> = ids.flat_map(|id| context.core.tasks(Some(id))).collect();
    Ok(Document::Tasks { tasks: show::tasks(&tasks) })
}

fn is_in(task: &TaskView<'_>, status: TaskStatus) -> bool {
    match status {
        TaskStatus::Running => task.state() == TaskState::TaskRunning,
        TaskStatus::Staging => matches!(task.state(), TaskState::TaskStaging | TaskState::TaskStarting),
    }
}
