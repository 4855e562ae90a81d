//! `mesita ps`: lists services or their instances.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use mesita_api::replicas::Role;
use mesita_base::clock::SystemClock;
use mesita_base::time::{Clock, Timestamp};
use mesita_client::cluster::target::Target;
use mesita_client::services::agent_names::{NamesOfAgents, is_loopback};
use mesita_client::services::client::MarathonClient;
use mesita_client::services::faults;
use mesita_client::services::lookup::{self, Purpose};
use mesita_client::services::names::{short_id, shown_id};
use mesita_client::services::projects::ProjectClient;
use mesita_client::services::state::{EndedInstance, Health, Instance, Service};
use mesita_client::{Exit, Result};
use mesita_messages::services::ServiceStatus;
use serde_json::{Value, json};

use super::outages::read_conditions;
use crate::interaction::live_view;
use crate::interaction::signals::Interrupt;
use crate::options::global::Global;
use crate::output::formats::Format;
use crate::output::{Paint, Printer, Report, Table, Tint, ago};

/// Interval between two updates with `--watch`.
const WATCH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);

/// Maximum number of addresses that the line of a service lists. Of more, it shows the first one and the number of the
/// others, so that the table need not cut them.
const MAX_SHOWN_ADDRESSES: usize = 2;

/// The column with the agents in the table of instances.
const AGENT_COLUMN: usize = 6;
/// Maximum width of the table of instances with that column, in characters. Addresses would be cut at the usual width.
const WIDTH_WITH_AGENTS: usize = 96;

/// Arguments of `ps`.
#[derive(Debug, Args)]
pub(crate) struct Ps {
    /// Services whose instances to show. Use `/` to list the services of all projects.
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    /// Show every instance of every service.
    #[arg(short, long)]
    all: bool,
    /// Refresh the list every two seconds until you press Ctrl-C.
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Alias for --output. For Docker Compose's columns, JSON and Go templates, use `mesita compose ps`.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Print only service names.
    #[arg(long)]
    services: bool,
    /// Filter by state. Can be repeated.
    #[arg(long, value_enum, value_name = "STATE")]
    status: Vec<State>,
    /// Filter by state, like --status STATE.
    #[arg(long, value_name = "status=STATE", value_parser = parse_filter)]
    filter: Vec<State>,
    /// Do not truncate output.
    #[arg(long)]
    no_trunc: bool,
}

/// The states that `--status` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum State {
    /// An instance is starting.
    Created,
    /// An instance is running.
    Running,
    /// An instance has exited, or the service is stopped.
    Exited,
}

#[derive(Debug, thiserror::Error)]
#[error("expected status=created, status=running or status=exited")]
struct UnknownFilter;

fn parse_filter(text: &str) -> Result<State, UnknownFilter> {
    let state = text.strip_prefix("status=").and_then(|state| State::from_str(state, false).ok());
    state.ok_or(UnknownFilter)
}

impl Ps {
    /// The options with the format that `--format` chooses.
    pub(crate) fn options(&self, global: &Global) -> Global {
        Global { output: self.format.unwrap_or(global.output), ..global.clone() }
    }

    fn is_for_people(&self, global: &Global) -> bool {
        global.output == Format::Table && !global.quiet && !self.services
    }

    fn shows(&self, state: State) -> bool {
        let mut wanted = self.status.iter().chain(&self.filter).peekable();
        wanted.peek().is_none() || wanted.any(|wanted| *wanted == state)
    }

    fn shows_instance(&self, instance: &Instance) -> bool {
        self.shows(if instance.is_running() { State::Running } else { State::Created })
    }

    /// Lists the services that have something in the wanted states, or with `has_instances` those instances themselves.
    async fn report(
        &self,
        mut list: Vec<(Service, Vec<Instance>)>,
        has_instances: bool,
        target: &Target,
        paint: Paint,
    ) -> Report {
        list.retain(|(service, instances)| {
            let has_exited = !service.ended.is_empty() || instances.is_empty();
            let is_pending = service.running + (service.ended.len() as u64) < service.instances;
            instances.iter().any(|one| self.shows_instance(one))
                || if is_pending {
                    self.shows(State::Created)
                } else {
                    has_exited && self.shows(State::Exited)
                }
        });
        let (project, fits) = (target.project(), !self.no_trunc);
        if self.services {
            let names: Vec<String> =
                list.iter().map(|(service, _)| service.short_name(project).to_owned()).collect();
            let json = json!({ "schema": 1, "services": names });
            return Report { json, items: Some("services"), lines: names.clone(), ids: names };
        }
        if !has_instances {
            // Services without ports show their machines.
            let shown = list.iter().flat_map(|(_, instances)| instances);
            let shown = shown.filter(|one| one.addresses().is_empty() && !is_loopback(&one.host));
            let agents = NamesOfAgents::for_table(target, shown).await;
            return overview(&list, project, paint, agents.as_ref(), fits);
        }
        for (service, instances) in &mut list {
            instances.retain(|instance| self.shows_instance(instance));
            service.ended.retain(|_| self.shows(State::Exited));
        }
        let agents = NamesOfAgents::for_table(target, list.iter().flat_map(|(_, instances)| instances)).await;
        instances(&list, project, paint, agents.as_ref(), fits)
    }
}

/// The named services with their instances, or with only the named instance.
async fn find_named(services: &MarathonClient, names: &[String]) -> Result<Vec<(Service, Vec<Instance>)>> {
    let mut list = Vec::new();
    for named in lookup::find_all(services, names, Purpose::Show).await? {
        let mut service = named.service;
        let instances = match named.instance {
            Some(instance) => {
                service.ended.clear();
                vec![instance]
            }
            None => services.instances(&service.id).await?,
        };
        list.push((service, instances));
    }
    Ok(list)
}

/// Lists services, the instances of some, or all instances.
pub(crate) async fn ps(arguments: &Ps, global: &Global, target: &Target) -> Result<Report> {
    let report = Box::pin(list(arguments, global, target)).await?;
    if arguments.is_for_people(global) {
        for fault in faults::affecting(target, target.project()).await {
            global.printer().note(&faults::reminder(&fault));
        }
    }
    Ok(report)
}

async fn list(arguments: &Ps, global: &Global, target: &Target) -> Result<Report> {
    let services = MarathonClient::new(target)?;
    let project = services.project();
    let paint = Paint::stdout(global.color);
    let is_for_people = arguments.is_for_people(global);
    let lists_all = arguments.all || arguments.names.iter().any(|name| name == "/");
    if !arguments.names.is_empty() && !lists_all {
        let mut list = find_named(&services, &arguments.names).await?;
        apply_conditions(&mut list, target, is_for_people.then(|| global.printer())).await?;
        if is_for_people {
            note_remedies(&services, &list, global.printer()).await?;
        }
        return Ok(arguments.report(list, true, target, paint).await);
    }
    let mut list = services.with_instances().await?;
    apply_conditions(&mut list, target, is_for_people.then(|| global.printer())).await?;
    if let Some(name) = project.filter(|_| list.is_empty() && !lists_all) {
        ProjectClient::new(target, name)?.check_access().await?;
    }
    if list.is_empty() && is_for_people {
        global.printer().note("no services are deployed; run `mesita deploy FILE` to deploy one");
    }
    if arguments.all {
        return Ok(arguments.report(list, true, target, paint).await);
    }
    if let Some(name) = project.filter(|_| !lists_all && !list.is_empty()) {
        let total = list.len();
        let has_own = list.iter().any(|(service, _)| service.is_in(project));
        // Services of app files belong to no project. They are shown if nothing of the project runs.
        list.retain(|(service, _)| service.is_in(project) || !has_own && service.project.is_none());
        let others = total - list.len();
        if list.is_empty() && is_for_people {
            let text =
                format!("no services of project {name} are deployed; run `mesita up -d` to start them");
            global.printer().note(&text);
        }
        if others > 0 && is_for_people {
            let run = if others == 1 { "service is running" } else { "services are running" };
            global.printer().note(&format!("{others} other {run}; use `mesita ps /` to list all services"));
        }
    }
    if is_for_people {
        note_remedies(&services, &list, global.printer()).await?;
    }
    Ok(arguments.report(list, false, target, paint).await)
}

/// Marks the instances that their nodes cannot observe, and warns about node conditions.
async fn apply_conditions(
    list: &mut [(Service, Vec<Instance>)],
    target: &Target,
    printer: Option<Printer>,
) -> Result<()> {
    let all = Box::pin(read_conditions(target)).await?;
    let hiding = all.conditions.iter().filter(|one| one.hides_containers);
    let hiding = Vec::from_iter(hiding.map(|one| one.agent_id.as_str()));
    list.iter_mut().for_each(|(service, instances)| service.mark_unobserved(instances, &hiding));
    if let Some(printer) = printer {
        all.warnings().iter().for_each(|warning| printer.warning(warning));
    }
    Ok(())
}

/// Says what the user must do so that services can start.
async fn note_remedies(
    services: &MarathonClient,
    shown: &[(Service, Vec<Instance>)],
    printer: Printer,
) -> Result<()> {
    if shown.iter().all(|(service, _)| service.is_settled()) {
        return Ok(());
    }
    for (id, remedy) in services.remedies().await? {
        if let Some((service, _)) = shown.iter().find(|(service, _)| service.id == id) {
            let name = service.short_name(services.project());
            printer.note(&format!("{name} cannot start a new instance: {remedy}"));
        }
    }
    Ok(())
}

/// Repeats the list until an interrupt.
pub(crate) async fn watch(arguments: &Ps, global: &Global, target: &Target) -> Result<Exit> {
    let printer = global.printer();
    let mut interrupt = Interrupt::install()?;
    let paint = Paint::stdout(global.color);
    let refreshed = live_view::refresh(
        MarathonClient::new(target)?,
        WATCH_INTERVAL,
        async |services: &MarathonClient| ps(arguments, global, services.target()).await,
        |report, problem| live_view::draw(printer, paint, report, problem),
    );
    tokio::select! {
        () = interrupt.wait() => Ok(Exit::Ok),
        ended = Box::pin(refreshed) => ended,
    }
}

/// The addresses of a service's running instances ([`MAX_SHOWN_ADDRESSES`]). A host that follows itself is not
/// repeated: `127.0.0.1:31047,31072`. Without ports, these are the machines.
fn places(instances: &[Instance], agents: Option<&NamesOfAgents>) -> String {
    let running = instances.iter().filter(|instance| instance.is_running());
    let all: Vec<String> = running.flat_map(Instance::addresses).collect();
    if all.is_empty() {
        return machines(instances, agents);
    }
    let mut places = String::new();
    let mut last_host = "";
    let shown = if all.len() > MAX_SHOWN_ADDRESSES { 1 } else { all.len() };
    for address in all.iter().take(shown).map(String::as_str) {
        let (host, port) = address.rsplit_once(':').unwrap_or(("", address));
        if !places.is_empty() {
            places.push(',');
        }
        places.push_str(if host == last_host { port } else { address });
        last_host = host;
    }
    match all.len() - shown {
        0 => places,
        rest => format!("{places},+{rest}"),
    }
}

/// The machines of a service's running instances. `-` if there is only this one.
fn machines(instances: &[Instance], agents: Option<&NamesOfAgents>) -> String {
    let running = instances.iter().filter(|instance| instance.is_running());
    let remote = running.filter(|instance| !is_loopback(&instance.host));
    let hosts: BTreeSet<&str> =
        remote.map(|one| agents.and_then(|agents| agents.node(&one.agent_id)).unwrap_or(&one.host)).collect();
    let hosts: Vec<&str> = hosts.into_iter().collect();
    match hosts.as_slice() {
        [] => "-".to_owned(),
        [first, rest @ ..] if hosts.len() > MAX_SHOWN_ADDRESSES => format!("{first},+{}", rest.len()),
        all => all.join(","),
    }
}

fn overview(
    list: &[(Service, Vec<Instance>)],
    project: Option<&str>,
    paint: Paint,
    agents: Option<&NamesOfAgents>,
    fits: bool,
) -> Report {
    let mut table = Table::new(&["SERVICE", "INSTANCES", "HEALTHY", "RESTARTS", "STATUS", "ADDRESS"]);
    let mut rows = Vec::new();
    for (service, instances) in list {
        let tint = match service.state() {
            ServiceStatus::Failed | ServiceStatus::Outdated => Tint::Red,
            _ if service.is_settled() => Tint::Green,
            _ => Tint::Yellow,
        };
        let healthy = if service.has_checks { service.healthy.to_string() } else { "-".to_owned() };
        let role = instances.iter().find_map(|instance| instance.role);
        let state = if instances.iter().any(Instance::is_unobserved) { "unknown" } else { service.status() };
        let status = match role {
            Some(role) if service.state() == ServiceStatus::Running => Role::name(role),
            _ => state,
        };
        table.row(vec![
            service.short_name(project).to_owned(),
            format!("{}/{}", service.running, service.instances),
            healthy,
            service.restarts(instances).to_string(),
            paint.text(tint, status),
            places(instances, agents),
        ]);
        let row = json!({
            "id": service.id,
            "project": service.project,
            "name": service.name,
            "instances": service.instances,
            "running": service.running,
            "staged": service.staged,
            "healthy": service.has_checks.then_some(service.healthy),
            "unhealthy": service.has_checks.then_some(service.unhealthy),
            "restarts": service.restarts(instances),
            "status": state,
            "service_ports": service.ports,
        });
        rows.push(with_role(row, role));
    }
    let ids = list.iter().map(|(service, _)| service.id.clone()).collect();
    Report::table("services", rows, &if fits { table.fitted() } else { table }, ids)
}

/// Lists the instances of services, and the tasks that ended and are not started again. `agents` is `None` if the table
/// needs no column for agents.
fn instances(
    list: &[(Service, Vec<Instance>)],
    project: Option<&str>,
    paint: Paint,
    agents: Option<&NamesOfAgents>,
    fits: bool,
) -> Report {
    let now = SystemClock::new().now().wall;
    let mut headings = vec!["INSTANCE", "SERVICE", "STATE", "HEALTH", "RESTARTS", "ADDRESS", "SINCE"];
    if let Some(agents) = agents {
        headings.insert(AGENT_COLUMN, agents.heading());
    }
    let mut table = Table::new(&headings);
    let (mut rows, mut ids) = (Vec::new(), Vec::new());
    for (service, instances) in list {
        let name = service.short_name(project);
        for instance in instances {
            let (mut cells, mut row) = running(instance, service, name, paint, now);
            if let Some(agents) = agents {
                cells.insert(AGENT_COLUMN, agents.of(instance).to_owned());
            }
            if let Some(node) = agents.and_then(|agents| agents.node(&instance.agent_id)) {
                row["node"] = json!(node);
            }
            table.row(cells);
            rows.push(row);
            ids.push(instance.task_id.clone());
        }
        for task in &service.ended {
            let (mut cells, row) = ended(task, service, name, paint, now);
            if agents.is_some() {
                cells.insert(AGENT_COLUMN, "-".to_owned());
            }
            table.row(cells);
            rows.push(row);
            ids.push(task.task_id.clone());
        }
    }
    let table = match agents {
        _ if !fits => table,
        Some(_) => table.fitted_to(WIDTH_WITH_AGENTS),
        None => table.fitted(),
    };
    Report::table("instances", rows, &table, ids)
}

fn running(
    instance: &Instance,
    service: &Service,
    name: &str,
    paint: Paint,
    now: Timestamp,
) -> (Vec<String>, Value) {
    let restarts = service.restarts_of(&instance.task_id);
    let tint = if instance.is_running() { Tint::Green } else { Tint::Yellow };
    let health_tint = match instance.health {
        Health::Healthy => Tint::Green,
        Health::Unhealthy => Tint::Red,
        Health::Unknown | Health::Unchecked => Tint::Dim,
    };
    let cells = vec![
        shown_id(&instance.task_id),
        name.to_owned(),
        paint.text(tint, instance.role.map_or_else(|| instance.state_name(), |role| role.name())),
        paint.text(health_tint, instance.health.name()),
        restarts.to_string(),
        places(std::slice::from_ref(instance), None),
        ago(instance.since(), now),
    ];
    let row = json!({
        "id": instance.task_id,
        "service": instance.service,
        "state": instance.state,
        "health": instance.health.name(),
        "restarts": restarts,
        "host": instance.host,
        "agent_id": instance.agent_id,
        "ports": instance.ports,
        "staged_at": instance.staged_at,
        "started_at": instance.started_at,
    });
    (cells, with_role(row, instance.role))
}

fn with_role(mut row: Value, role: Option<Role>) -> Value {
    role.into_iter().for_each(|role| row["role"] = json!(role));
    row
}

fn ended(
    task: &EndedInstance,
    service: &Service,
    name: &str,
    paint: Paint,
    now: Timestamp,
) -> (Vec<String>, Value) {
    let tint = if task.succeeded { Tint::Green } else { Tint::Red };
    let cells = vec![
        short_id(&task.task_id).to_owned(),
        name.to_owned(),
        paint.text(tint, &task.state_name()),
        "-".to_owned(),
        service.restarts_of(&task.task_id).to_string(),
        "-".to_owned(),
        ago(&task.ended_at, now),
    ];
    let row = json!({
        "id": task.task_id,
        "service": service.id,
        "state": if task.succeeded { "TASK_FINISHED" } else { "TASK_FAILED" },
        "health": Health::Unchecked.name(),
        "restarts": service.restarts_of(&task.task_id),
        "exit_code": task.exit_code,
        "signal": task.signal,
        "ended_at": task.ended_at,
    });
    (cells, row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_short() {
        let task = |ports: &[u64]| json!({ "id": "t", "host": "127.0.0.1", "ports": ports, "state": "TASK_RUNNING" });
        let shown = |tasks: Value| places(&Instance::of_app(&json!({ "id": "/a", "tasks": tasks })).1, None);
        assert_eq!(shown(json!([])), "-");
        assert_eq!(shown(json!([task(&[1, 2])])), "127.0.0.1:1,2");
        assert_eq!(shown(json!([task(&[1]), task(&[2, 3, 4])])), "127.0.0.1:1,+3");
        assert_eq!(shown(json!([task(&[])])), "-");
        let remote = |host: &str| json!({ "id": "t", "host": host, "ports": [], "state": "TASK_RUNNING" });
        assert_eq!(shown(json!([remote("10.0.0.2")])), "10.0.0.2");
        assert_eq!(shown(json!([remote("one"), remote("two")])), "one,two");
    }

    #[test]
    fn tables_fit_into_a_terminal_with_long_names() {
        let id = "shop_recommendations.instance-0b6fa3f8-22b5-4d46-a2b8-4a4c6f4f7c35._app.1";
        let tasks: Vec<Value> = (0..4)
            .map(|port| {
                let results = json!([{ "alive": false }]);
                json!({ "id": id, "host": "127.0.0.1", "ports": [31_000 + port], "state": "TASK_UNREACHABLE",
                        "healthCheckResults": results, "startedAt": "2020-01-01T00:00:00.000Z" })
            })
            .collect();
        let name = "recommendations-for-returning-customers";
        let labels = json!({ "mesita/project": "shop", "mesita/service": name });
        let app = json!({ "id": format!("/shop/{name}"), "labels": labels, "instances": 4, "tasks": tasks,
                          "deployments": [{}], "healthChecks": [{}] });
        let list = [Instance::of_app(&app)];
        let paint = Paint::new(crate::output::formats::Color::Never, false);
        let named = instances(&list, None, paint, Some(&NamesOfAgents::default()), true).lines;
        assert!(
            named[0].contains("AGENT") && named.iter().all(|line| line.chars().count() <= 96),
            "{named:#?}"
        );
        for project in [None, Some("shop")] {
            for report in
                [overview(&list, project, paint, None, true), instances(&list, project, paint, None, true)]
            {
                for line in report.lines {
                    assert!(line.chars().count() <= 80, "{line}");
                }
            }
        }
    }
}
