//! A client that manages services through the `/v2` API. `state` parses the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mesita_api::http_names::CLUSTER_PATH;
use mesita_api::marathon::{Detail, Explanation};
use mesita_api::secrets::SECRETS_PATH;
use mesita_definitions::{AppSpec, StoppingTasks};
use mesita_messages::deployments::{DeploymentId, StartedDeployment};
use mesita_messages::listed::readable_part;
use mesita_messages::queue::QueueItem;
use mesita_messages::release_image::RELEASE_IMAGE;
use mesita_messages::services::DetailedExplanation;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::definitions::{drop_container_state, without_default_role};
use super::names::{container_of, with_short_names};
use super::state::{Deployment, Instance, Service};
use crate::cluster::target::Target;
use crate::http::{HttpClient, Reply};
use crate::{ClientError, Exit, Reporter, Result};

pub mod changed_inputs;
mod definitions;

const WRONG_SERVER_HINT: &str = "check that this is the address of a mesita cluster or a Marathon server";

/// A change that the cluster accepted: its deployment, and the state that each service should reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The ID of its deployment.
    pub deployment: String,
    /// The services by ID, each with the state that the change asks for.
    pub wanted: Vec<(String, Wanted)>,
    /// The services among them that had completed their work before. They will probably do so again.
    pub completed_before: Vec<String>,
    /// The services among them that a release leaves as they are, although it may record another digest for the same image.
    pub untouched: Vec<String>,
    /// Time for which changed services without a health check must run.
    pub min_run: Duration,
    /// Set if the change is a release whose verdict counts.
    pub release: Option<AwaitedRelease>,
}

/// A release whose verdict a command waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedRelease {
    /// Its project.
    pub project: String,
    /// Its number there.
    pub number: u64,
    /// Set if the cluster monitors it: the longest time for which one of its services must stay healthy.
    pub monitor: Option<Duration>,
}

/// The state that a service should have after a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The service has one of these versions: the new one, or the previous one if its definition did not change.
    Versions(Vec<String>),
    /// The service is removed.
    Absent,
}

impl Change {
    fn new(body: &Value, ids: Vec<(String, Option<String>)>) -> Result<Self> {
        let StartedDeployment { deployment_id: deployment, version } = readable_part(body);
        if deployment.is_empty() {
            return Err(
                ClientError::new("the cluster's response contains no deployment ID").hint(WRONG_SERVER_HINT)
            );
        }
        let versions = |before| Wanted::Versions([version.clone()].into_iter().chain(before).collect());
        let wanted = ids.into_iter().map(|(id, before)| (id, versions(before))).collect();
        Ok(Self { deployment, wanted, ..Self::default() })
    }

    /// Reads the cluster's response to a deployment of `apps`. `list` has the services of the cluster before it.
    ///
    /// # Errors
    /// The response has no deployment ID.
    pub fn of_apps(response: &Value, apps: &[Value], list: &[Service]) -> Result<Self> {
        let before = |id: &str| list.iter().find(|service| service.id == id);
        let ids = ids_of(apps).map(|id| (id.to_owned(), before(id).map(|service| service.version.clone())));
        let completed = ids_of(apps).filter(|id| before(id).is_some_and(Service::has_completed));
        Ok(Self {
            completed_before: completed.map(str::to_owned).collect(),
            ..Self::new(response, ids.collect())?
        })
    }
}

fn ids_of(apps: &[Value]) -> impl Iterator<Item = &str> {
    apps.iter().filter_map(|app| app["id"].as_str())
}

/// A client of Marathon's API.
#[derive(Clone, Debug)]
pub struct MarathonClient {
    client: HttpClient,
    target: Target,
    retries_reads: bool,
}

impl MarathonClient {
    /// Creates a client for a cluster.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn new(target: &Target) -> Result<Self> {
        Ok(Self { client: target.client()?, target: target.clone(), retries_reads: false })
    }

    /// A client whose reads survive a leader change or a restart of the master. Use it to follow a change that the cluster
    /// has accepted, because that change continues regardless.
    #[must_use]
    pub fn through_outages(&self) -> Self {
        Self { retries_reads: true, ..self.clone() }
    }

    /// The compose project of the current folder.
    pub fn project(&self) -> Option<&str> {
        self.target.project()
    }

    /// The cluster that this client talks to.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Lists the apps that a query of `/v2/apps` selects, each as `read` returns it.
    pub async fn apps<T>(&self, query: &str, read: fn(&Value) -> T) -> Result<Vec<T>> {
        let body = self.get_document(&format!("/v2/apps?{query}")).await?;
        Ok(body["apps"].as_array().into_iter().flatten().map(read).collect())
    }

    /// Lists all services.
    pub async fn list(&self) -> Result<Vec<Service>> {
        let query = "embed=apps.counts&embed=apps.deployments&embed=podsAsApps";
        let mut list = self.apps(query, Service::from_json).await?;
        for service in &mut list {
            self.add_details(service).await?;
        }
        Ok(list)
    }

    /// Adds the tasks that ended and are not started again, and the launches of instances that were no restarts.
    async fn add_details(&self, service: &mut Service) -> Result<()> {
        let may_have_ended = service.may_end && service.running < service.instances;
        if !may_have_ended && !service.has_persistent_volumes {
            return Ok(());
        }
        // The service may have been removed meanwhile.
        let explanation = if_found(self.explanation(&service.id).await)?.unwrap_or_default();
        (service.ended, service.earlier_launches) = (explanation.ended, explanation.earlier_launches);
        Ok(())
    }

    /// Finds a service by its ID.
    pub async fn find(&self, id: &str) -> Result<Option<Service>> {
        let Some(body) = if_found(self.get(&format!("/v2/apps{id}?embed=podsAsApps")).await)? else {
            return Ok(None);
        };
        let mut service = Service::from_json(&body["app"]);
        self.add_details(&mut service).await?;
        Ok(Some(service))
    }

    /// The definition of a service, in Marathon's JSON.
    pub async fn definition(&self, id: &str) -> Result<Value> {
        let mut app = member(self.get(&format!("/v2/apps{id}")).await?, "app")?;
        drop_container_state(&mut app);
        Ok(app)
    }

    /// The definition of a pod. `None` if there is none with this ID.
    pub async fn pod(&self, id: &str) -> Result<Option<Value>> {
        if_found(self.get(&format!("/v2/pods{id}")).await)
    }

    /// Lists all services with their instances.
    pub async fn with_instances(&self) -> Result<Vec<(Service, Vec<Instance>)>> {
        let mut list = self.with_live_instances().await?;
        for (service, _) in &mut list {
            self.add_details(service).await?;
        }
        Ok(list)
    }

    /// Like [`Self::with_instances`], but without the ended tasks of the services. This always takes one request, so
    /// commands that follow a cluster use it.
    pub async fn with_live_instances(&self) -> Result<Vec<(Service, Vec<Instance>)>> {
        let embed = "embed=apps.tasks&embed=apps.counts&embed=apps.deployments&embed=apps.lastTaskFailure";
        self.apps(&format!("{embed}&embed=podsAsApps"), Instance::of_app).await
    }

    /// Lists the instances of a service. A service that does not exist has none.
    pub async fn instances(&self, id: &str) -> Result<Vec<Instance>> {
        let body = if_found(self.get(&format!("/v2/apps{id}?embed=podsAsApps")).await)?;
        Ok(body.map(|body| Instance::of_app(&body["app"]).1).unwrap_or_default())
    }

    /// Stops single instances as one deployment, and lowers the numbers of instances of their services.
    pub async fn end_instances(&self, ended: &[(Service, Instance)]) -> Result<Change> {
        let ids: Vec<&str> = ended.iter().map(|(_, instance)| instance.task_id.as_str()).collect();
        let reply =
            self.client.post("/v2/tasks/delete?scale=true&force=true", &json!({ "ids": ids })).await?;
        let changed = ended.iter().map(|(service, _)| (service.id.clone(), Some(service.version.clone())));
        let mut changed: Vec<_> = changed.collect();
        changed.sort_unstable();
        changed.dedup();
        Change::new(&self.check(reply)?, changed)
    }

    /// Creates or replaces services as one deployment.
    pub async fn deploy(&self, apps: &[Value], force: bool, reporter: &dyn Reporter) -> Result<Change> {
        let list = self.list().await?;
        let body = apps.iter().map(changed_inputs::without_change_time).map(without_default_role).collect();
        let mut path = format!("/v2/apps?partialUpdate=false&force={force}");
        let mut restart = self.apps_with_rebuilt_images(apps, &list).await?;
        restart.extend(self.apps_with_ended_tasks(apps, &list).await?);
        restart.extend(self.apps_with_changed_files(apps, &list).await?);
        restart.extend(self.apps_with_changed_secrets(apps, &list).await?);
        restart.sort_unstable();
        restart.dedup();
        if !restart.is_empty() {
            path.push_str(&format!("&restart={}", restart.join(",")));
        }
        let warnings = self.unapplied_changes(apps, &list).await?;
        let reply = self.client.put(&path, &body).await?;
        let answer =
            self.check_unlocked(reply, &Vec::from_iter(ids_of(apps)), "mesita deploy --force FILE").await?;
        warnings.iter().for_each(|warning| reporter.warning(warning));
        Change::of_apps(&answer, apps, &list)
    }

    /// The services of a change that have kept their version: the deployment does nothing with them.
    pub async fn unchanged(&self, change: &Change) -> Result<Vec<String>> {
        let list = self.list().await?;
        let is_unchanged = |(id, wanted): &&(String, Wanted)| {
            if change.untouched.contains(id) {
                return true;
            }
            let Wanted::Versions(versions) = wanted else { return false };
            let [_, before] = versions.as_slice() else { return false };
            list.iter().any(|service| service.id == *id && service.version == *before)
        };
        Ok(change.wanted.iter().filter(is_unchanged).map(|(id, _)| id.clone()).collect())
    }

    /// Lets apps whose tasks failed start again at once. The user may have removed the cause without changing a
    /// definition, for example in a mounted file.
    pub async fn end_launch_delays(&self, apps: &[Value]) -> Result<()> {
        let body = self.get("/v2/queue").await?;
        for item in body["queue"].as_array().into_iter().flatten() {
            let QueueItem { app: Some(queued), delay: Some(delay), .. } = readable_part(item) else {
                continue;
            };
            let Some(id) = queued.definition.id() else { continue };
            if delay.overdue || !apps.iter().any(|app| app["id"] == id) {
                continue;
            }
            let reply = self.client.delete(&format!("/v2/queue{id}/delay")).await?;
            // An app that has started meanwhile is no longer in the queue.
            if_found(self.check(reply))?;
        }
        Ok(())
    }

    /// The apps with a task that ended and is not started again by itself. The next deployment starts it again, as
    /// `docker compose up` does, even if the definition of the app is unchanged.
    pub async fn apps_with_ended_tasks(&self, apps: &[Value], list: &[Service]) -> Result<Vec<String>> {
        let is_wanted = |id: &String| apps.iter().any(|app| app["id"] == *id);
        if !list.iter().any(|service| service.may_end && is_wanted(&service.id)) {
            return Ok(Vec::new());
        }
        let ended = self.explanations().await?.into_iter().filter(|app| !app.ended.is_empty());
        Ok(ended.map(|app| app.id).filter(is_wanted).collect())
    }

    /// Reads the reply to a change of services. `changed` has the ID and the previous version of each service.
    async fn changed(
        &self,
        reply: Reply,
        changed: Vec<(String, Option<String>)>,
        command: &str,
    ) -> Result<Change> {
        let ids: Vec<&str> = changed.iter().map(|(id, _)| id.as_str()).collect();
        let answer = self.check_unlocked(reply, &ids, command).await?;
        Change::new(&answer, changed)
    }

    /// Returns the body of a successful reply. If running deployments prevent the change of these services, the error names
    /// them, and `command`, which replaces them.
    pub(crate) async fn check_unlocked(&self, reply: Reply, ids: &[&str], command: &str) -> Result<Value> {
        let holders: Option<Vec<DeploymentId>> = readable_part(&reply.json()["deployments"]);
        let (409, Some(holders)) = (reply.status(), holders) else { return self.check(reply) };
        let mut deployments = self.deployments().await?;
        deployments.retain(|deployment| holders.iter().any(|holder| holder.id == deployment.id));
        let error = locked_by(&deployments, ids.iter().copied(), command);
        let message = with_short_names(&error.message, self.project());
        let hint = error.hint.map(|hint| with_short_names(&hint, self.project()));
        Err(ClientError { message, hint, is_locked: true, ..error })
    }

    /// The apps that must restart although their definition is unchanged: their containers run on this machine, and
    /// their image was rebuilt under the same name.
    pub async fn apps_with_rebuilt_images(&self, apps: &[Value], list: &[Service]) -> Result<Vec<String>> {
        let (mut images, mut owners) = (BTreeMap::new(), BTreeMap::new());
        for app in apps {
            let has_image = AppSpec::of_document(app).is_ok_and(|app| app.images().next().is_some());
            // On nodes, the record says which image a service runs, whatever its tag means here.
            let has_image = has_image && app["labels"].get(RELEASE_IMAGE).is_none();
            let Some(id) = app["id"].as_str().filter(|_| has_image) else { continue };
            if list.iter().any(|service| service.id == id && service.running > 0) {
                for instance in self.instances(id).await? {
                    let Some(image) = image_of_task(app, &instance.task_id) else { continue };
                    owners.insert(instance.task_id.clone(), id.to_owned());
                    images.insert(instance.task_id, image.to_owned());
                }
            }
        }
        if images.is_empty() {
            return Ok(Vec::new());
        }
        let tasks = mesita_docker::containerizer::rebuilt(&images).await;
        let ids: BTreeSet<String> = tasks.iter().filter_map(|task| owners.get(task).cloned()).collect();
        Ok(ids.into_iter().collect())
    }

    /// Sets the number of instances.
    pub async fn scale(&self, service: &Service, instances: u32, force: bool) -> Result<Change> {
        let path = format!("/v2/apps{}?force={force}", service.id);
        let reply = self.client.put(&path, &json!({ "instances": instances })).await?;
        let changed = vec![(service.id.clone(), Some(service.version.clone()))];
        self.changed(reply, changed, &format!("mesita scale --force {} {instances}", service.id)).await
    }

    /// Ends all instances of several services as one deployment. Each service ends before those that it depends on.
    pub async fn suspend(&self, list: &[Service]) -> Result<Change> {
        let apps = list.iter().map(|service| json!({ "id": service.id, "instances": 0 })).collect();
        let body = self.check(self.client.put("/v2/apps?force=true", &Value::Array(apps)).await?)?;
        let versions = list.iter().map(|service| (service.id.clone(), Some(service.version.clone())));
        Change::new(&body, versions.collect())
    }

    /// Replaces all instances of one or more services as one deployment, as an upgrade does.
    pub async fn restart(&self, ids: &[String], force: bool) -> Result<Change> {
        let reply = match ids {
            [id] => self.client.post(&format!("/v2/apps{id}/restart?force={force}"), &json!({})).await?,
            _ => {
                let path = format!("/v2/apps?force={force}&restart={}", ids.join(","));
                self.client.put(&path, &json!([])).await?
            }
        };
        let changed = ids.iter().map(|id| (id.clone(), None)).collect();
        self.changed(reply, changed, &format!("mesita restart --force {}", ids.join(" "))).await
    }

    /// The version of replicated commands that all masters know, which the token of a project may read, too. 0 for Marathon.
    pub async fn command_version(&self) -> Result<u32> {
        member(if_found(self.get(CLUSTER_PATH).await)?.unwrap_or_default(), "command_version")
    }

    /// Removes a service: an app or a pod.
    pub async fn remove(&self, id: &str) -> Result<Change> {
        let wanted = vec![(id.to_owned(), Wanted::Absent)];
        let reply = self.client.delete(&format!("/v2/apps{id}?force=true")).await?;
        if reply.status() == 404 {
            let of_pod = self.client.delete(&format!("/v2/pods{id}?force=true")).await?;
            // After these statuses, the error for the app stands: there is no such pod, or this caller cannot have pods.
            if !matches!(of_pod.status(), 400..=499 | 501) {
                self.check(of_pod)?;
                let deployment = self.deployment_of(id).await?;
                return Ok(Change { deployment, wanted, ..Change::default() });
            }
        }
        let change = Change::new(&self.check(reply)?, Vec::new())?;
        Ok(Change { wanted, ..change })
    }

    /// Creates or replaces a pod.
    pub async fn put_pod(&self, pod: &Value) -> Result<Change> {
        let id = pod["id"].as_str().unwrap_or_default().to_owned();
        let before = self.find(&id).await?.map(|service| service.version);
        let changed = self.check(self.client.put(&format!("/v2/pods{id}"), pod).await?)?;
        let version = changed["version"].as_str().map(str::to_owned);
        let deployment = self.deployment_of(&id).await?;
        let wanted = Wanted::Versions(version.into_iter().chain(before).collect());
        Ok(Change { deployment, wanted: vec![(id, wanted)], ..Change::default() })
    }

    /// The ID of the deployment that changes a pod: only a header of the reply names it. Empty if it has ended already.
    async fn deployment_of(&self, pod: &str) -> Result<String> {
        let mut running = self.deployments().await?.into_iter();
        let found = running.find(|deployment| deployment.services.iter().any(|service| service == pod));
        Ok(found.map(|deployment| deployment.id).unwrap_or_default())
    }

    /// Returns all groups with the definitions of their apps and pods, and the tasks of the apps if `has_tasks`.
    pub async fn groups(&self, has_tasks: bool) -> Result<Value> {
        let tasks = if has_tasks { "&embed=group.apps.tasks" } else { "" };
        let mut root = self
            .get(&format!("/v2/groups?embed=group.groups&embed=group.apps&embed=group.pods{tasks}"))
            .await?;
        drop_container_state(&mut root);
        Ok(root)
    }

    /// Creates a group, or changes its settings. Its apps and groups stay the same.
    pub async fn put_group(&self, path: &str, settings: &Value) -> Result<()> {
        let reply = self.client.put(&format!("/v2/groups{path}"), settings).await?;
        self.check(reply).map(drop)
    }

    /// Lists the secrets by name.
    pub async fn secret_names(&self) -> Result<Vec<String>> {
        member(self.get(&format!("{SECRETS_PATH}?list=true")).await?, "array")
    }

    /// Returns the version and the settings of the server.
    pub async fn info(&self) -> Result<Value> {
        self.get("/v2/info").await
    }

    /// Lists the running deployments.
    pub async fn deployments(&self) -> Result<Vec<Deployment>> {
        let body = self.get_document("/v2/deployments").await?;
        Ok(body.as_array().map(Vec::as_slice).unwrap_or_default().iter().map(Deployment::from_json).collect())
    }

    /// Asks the cluster why a service is not running as it should. Returns the answer as its version writes it, for `--json`.
    pub async fn explain(&self, id: &str) -> Result<Value> {
        self.get(&format!("/v2/explain{id}")).await
    }

    /// The same as a type.
    pub async fn explanation(&self, id: &str) -> Result<Explanation> {
        typed(self.explain(id).await?)
    }

    /// The tasks that the release or the deployment of a service is ending.
    pub async fn stopping_tasks(&self, id: &str) -> Result<StoppingTasks> {
        Ok(typed::<DetailedExplanation>(self.explain(id).await?)?.stopping_tasks)
    }

    /// The explanations of all services. Marathon has none.
    async fn explanations(&self) -> Result<Vec<Explanation>> {
        member(if_found(self.get("/v2/explain").await)?.unwrap_or_default(), "apps")
    }

    /// The services that cannot start a new instance until the user acts: their IDs, with the reason and the remedy.
    pub async fn remedies(&self) -> Result<Vec<(String, String)>> {
        let remedy = |app: Explanation| {
            Some((app.id, with_short_names(&format!("{}: {}", app.blocked?, app.remedy?), self.project())))
        };
        Ok(self.explanations().await?.into_iter().filter_map(remedy).collect())
    }

    /// ID of the framework that runs the services, once it has registered.
    pub async fn framework_id(&self) -> Result<Option<String>> {
        member(self.info().await?, "frameworkId")
    }

    /// Sends a request that only reads.
    ///
    /// # Errors
    /// The cluster does not answer, or refuses.
    pub async fn get(&self, path: &str) -> Result<Value> {
        let ask = || async { self.check(self.client.get(path).await?) };
        if self.retries_reads { Box::pin(super::outage::through_outage(ask)).await } else { ask().await }
    }

    /// Like [`Self::get`], but refuses an answer without JSON, such as the login page of a proxy. It would pass for an empty
    /// list, and so for a deployment that has ended or a service that is removed.
    async fn get_document(&self, path: &str) -> Result<Value> {
        match self.get(path).await? {
            Value::Null => {
                Err(ClientError::new("the cluster's response is not JSON").hint(WRONG_SERVER_HINT))
            }
            document => Ok(document),
        }
    }

    /// Returns the body of a successful reply. Turns any other reply into an error with the message of the API.
    pub fn check(&self, reply: Reply) -> Result<Value> {
        if reply.is_success() {
            return Ok(reply.json());
        }
        let body = reply.json();
        let mut message = body["message"].as_str().map_or_else(|| reply.problem(), str::to_owned);
        for Detail { path, errors } in readable_part::<Vec<Detail>>(&body["details"]) {
            message.push_str(&format!("\n  {path}: {}", errors.join("; ")));
        }
        if let Some(text) = body["details"].as_str() {
            message.push_str(&format!(": {text}"));
        }
        Err(match reply.status() {
            401 | 403 => ClientError::with(Exit::NotAuthorized, message),
            404 => ClientError::not_found(message),
            501 => ClientError::unsupported(Exit::Error, message),
            502 | 503 => ClientError::no_leader(message),
            _ => ClientError::new(message),
        })
    }
}

/// Reads an answer of the cluster.
pub fn typed<T: DeserializeOwned>(answer: Value) -> Result<T> {
    serde_json::from_value(answer)
        .map_err(|error| ClientError::new(format!("cannot parse the cluster's response: {error}")))
}

/// Reads the member in which an answer wraps its content. The default stands for one that is absent or `null`.
pub fn member<T: DeserializeOwned + Default>(mut answer: Value, name: &str) -> Result<T> {
    typed(answer.get_mut(name).map(Value::take).unwrap_or_default()).map(Option::unwrap_or_default)
}

/// `None` if the cluster does not have the thing, or does not know the request.
pub fn if_found<T>(answer: Result<T>) -> Result<Option<T>> {
    match answer {
        Err(error) if error.exit == Exit::NotFound => Ok(None),
        answer => answer.map(Some),
    }
}

/// Does what [`if_found`] does, also if the leader refuses the request because another master has an earlier version.
pub(super) fn if_served<T>(answer: Result<T>) -> Result<Option<T>> {
    if answer.as_ref().is_err_and(|error| error.is_unsupported) { Ok(None) } else { if_found(answer) }
}

/// The error for a change of services that these deployments are still changing. `command` replaces the deployments.
fn locked_by<'a>(
    deployments: &[Deployment],
    changed: impl Iterator<Item = &'a str> + Clone,
    command: &str,
) -> ClientError {
    let lines = deployments.iter().map(|deployment| {
        let is_held = |id: &&str| deployment.services.iter().any(|held| held == id);
        let held: Vec<&str> = changed.clone().filter(is_held).collect();
        // A deployment also holds the services that depend on those that it changes.
        let held = if held.is_empty() { deployment.services.join(", ") } else { held.join(", ") };
        format!("deployment {} is still updating {held}", deployment.id)
    });
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() {
        return ClientError::new(
            "another deployment was updating the same services, but it has since finished",
        )
        .hint("try again");
    }
    let them = if lines.len() == 1 { "it" } else { "them" };
    ClientError::new(lines.join("\n")).hint(format!("to override {them}, run `{command}`"))
}

/// Adds the leading slash, which users may omit.
pub fn absolute(name: &str) -> String {
    format!("/{}", name.trim_matches('/'))
}

/// The error for an unknown name. Its hint names a service with this prefix, or the one with the most similar name.
pub fn unknown<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> ClientError {
    let error = ClientError::not_found(format!("no service or instance named {typed}"));
    let plain = |name: &str| name.trim_matches('/').to_owned();
    let typed = plain(typed);
    let distance = |known: &&str| {
        let id = plain(known);
        // Users may leave out the groups: `web` for `/shop/web`.
        let name = id.rsplit('/').next().unwrap_or_default();
        let distance = |name: &str| strsim::damerau_levenshtein(name, &typed);
        let nearest = distance(&id).min(distance(name));
        // Among equal ones, services of the project come first: their names have no slash.
        (!id.starts_with(&typed), nearest, known.starts_with('/'))
    };
    match known.min_by_key(distance) {
        Some(known) => error.hint(format!("did you mean {known}? Run `mesita ps` to list all services")),
        None => error
            .hint("no services are deployed, or your token does not cover them; run `mesita ps` to check"),
    }
}

/// The image in the definition of an app, or of the container of a pod, that this task runs.
fn image_of_task<'a>(definition: &'a Value, task_id: &str) -> Option<&'a str> {
    let Some(name) = container_of(task_id) else {
        return definition["container"]["docker"]["image"].as_str();
    };
    let mut containers = definition["containers"].as_array().into_iter().flatten();
    containers.find(|container| container["name"] == name)?["image"]["id"].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_may_be_in_a_group() {
        let hint = |typed: &str| {
            let known = ["/dep/x", "/shop/db/store", "/web"].into_iter();
            unknown(typed, known).hint.unwrap_or_default()
        };
        assert!(hint("/store").contains("did you mean /shop/db/store?"), "{}", hint("/store"));
        assert!(hint("wbe").contains("did you mean /web?"), "{}", hint("wbe"));
    }

    #[test]
    fn a_locked_service_is_named_with_its_deployment() {
        let list = json!([{ "id": "d1", "affectedApps": ["/a", "/b"], "currentActions": [{ "app": "/b" }] }]);
        let deployments: Vec<Deployment> =
            list.as_array().into_iter().flatten().map(Deployment::from_json).collect();
        assert_eq!(deployments[0].current, ["/b"]);
        let error = locked_by(&deployments, ["/b", "/c"].into_iter(), "mesita deploy --force FILE");
        assert_eq!(error.message, "deployment d1 is still updating /b");
        assert_eq!(error.hint.as_deref(), Some("to override it, run `mesita deploy --force FILE`"));
        assert!(locked_by(&[], ["/b"].into_iter(), "").message.contains("has since finished"));
    }

    #[test]
    fn an_absent_member_is_empty_and_a_malformed_one_is_an_error() {
        let read = |answer| member::<Vec<u64>>(answer, "removals");
        assert_eq!(read(json!({ "removals": [3], "later": true })), Ok(vec![3]));
        for answer in [json!({}), json!({ "removals": null }), json!([1])] {
            assert_eq!(read(answer), Ok(Vec::new()));
        }
        assert!(read(json!({ "removals": "3" })).is_err_and(|error| error.message.contains("cannot parse")));
    }
}
