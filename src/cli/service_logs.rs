//! Prints and follows the output of services, for `logs`, `dev` and `up`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesita_api::tasks::instance_of;
use mesita_api::v1::FrameworkInfo;
use mesita_base::time::Timestamp;
use mesita_client::escape::plain;
use mesita_client::logs::reader::{EndedTask, Line, LineTimes, LogReader, NewOutput, Source, Stream};
use mesita_client::logs::stream_merger::StreamMerger;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::followed_cluster::FollowedCluster;
use mesita_client::services::names::{display_name, shown_id};
use mesita_client::services::state::{Instance, Service};
use mesita_client::{ClientError, Result};
use serde_json::json;

use crate::options::global::Global;
use crate::output::{LogText, Paint, Printer, Tint};

/// Interval between two reads with `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Interval between two attempts with `--follow` while no service has run yet, while the cluster does not answer, or
/// if each needs the list of all tasks.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Number of rounds between two requests for the list of ended tasks.
const ROUNDS_PER_ENDED_CHECK: u32 = 5;

/// The instances whose output is printed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Selection {
    /// Another framework, all of whose tasks are printed.
    pub(crate) framework: Option<FrameworkInfo>,
    /// IDs of the services all of whose instances are printed.
    pub(crate) services: BTreeSet<String>,
    /// Task IDs of single instances, with the IDs of their services.
    pub(crate) instances: BTreeMap<String, String>,
}

impl Selection {
    /// All instances of these services.
    pub(crate) fn of_services(ids: impl IntoIterator<Item = String>) -> Self {
        Self { services: ids.into_iter().collect(), ..Self::default() }
    }

    fn includes(&self, service: &str, task_id: &str) -> bool {
        self.services.contains(service) || self.instances.contains_key(task_id)
    }

    fn all_services(&self) -> BTreeSet<&String> {
        self.services.iter().chain(self.instances.values()).collect()
    }
}

/// The services that [`follow`] adds to its selection when they are deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NewServices {
    None,
    /// Those of the current folder's project, or all without a project.
    OfProject,
    All,
}

impl NewServices {
    fn includes(self, service: &Service, project: Option<&str>) -> bool {
        match self {
            Self::None => false,
            Self::OfProject => project.is_none() || service.is_in(project),
            Self::All => true,
        }
    }
}

/// Prints the output of the project's services, or of all services without a project, until it is cancelled. Leaves out
/// the services in `unattached`.
pub(crate) async fn follow_all(
    services: &MarathonClient,
    unattached: BTreeSet<String>,
    global: &Global,
) -> Result<()> {
    let framework_id = services.framework_id().await?;
    let reader = LogReader::new(services.target(), framework_id.unwrap_or_default());
    let selection = every_service(services).await?;
    let hidden = hidden_tasks(services, &reader, &selection.services).await?;
    let mut log_printer =
        LogPrinter::new(reader, services.project(), Paint::stdout(global.color), global.printer());
    log_printer.skip_tasks(hidden);
    log_printer.unattached = unattached;
    log_printer.report_failures();
    let cluster = FollowedCluster::connect(services.clone()).await;
    follow(cluster, log_printer, selection, NewServices::OfProject).await
}

/// Prints output as it arrives, until stdout cannot be written or `cluster` gives up.
pub(crate) async fn follow(
    mut cluster: FollowedCluster,
    mut log_printer: LogPrinter,
    mut selection: Selection,
    new_services: NewServices,
) -> Result<()> {
    loop {
        match log_printer.next_round(cluster.services(), &mut selection, new_services).await {
            Ok(()) => cluster.on_answer().await,
            Err(LogError::Output(error)) => return Err(error),
            Err(LogError::Cluster(error)) => {
                cluster.on_error(error)?;
                log_printer.reader.reconnect(cluster.services().target());
            }
        }
        let is_idle = log_printer.reader.framework_id.is_empty() || selection.framework.is_some();
        tokio::time::sleep(if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// The services of the current folder's project, or all services without a project.
pub(crate) async fn every_service(services: &MarathonClient) -> Result<Selection> {
    let project = services.project();
    let list = services.list().await?.into_iter();
    let wanted = list.filter(|service| project.is_none() || service.is_in(project));
    Ok(Selection::of_services(wanted.map(|service| service.id)))
}

/// The ended tasks of services whose output is not printed without `--all`. While an instance of a service runs, these
/// are all of that service.
pub(crate) async fn hidden_tasks(
    services: &MarathonClient,
    reader: &LogReader,
    ids: &BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let ended = reader.ended().await?;
    let mut hidden = BTreeSet::new();
    for id in ids {
        let ended: Vec<EndedTask> = ended.iter().filter(|task| task.source.service == *id).cloned().collect();
        if ended.is_empty() {
            continue;
        }
        let shown = match services.find(id).await? {
            Some(service) if service.running == 0 => last_runs(&ended, &service),
            _ => BTreeSet::new(),
        };
        hidden.extend(ended.into_iter().map(|task| task.source.task_id).filter(|id| !shown.contains(id)));
    }
    Ok(hidden)
}

/// The tasks that ended last: one for each instance of the service, and only of its present configuration. `ended`
/// begins with the oldest task.
pub(crate) fn last_runs(ended: &[EndedTask], service: &Service) -> BTreeSet<String> {
    let configured_at = service.configured_at.map(Timestamp::seconds);
    let count = usize::try_from(service.instances.max(1)).unwrap_or(usize::MAX);
    let mut instances = BTreeSet::new();
    let is_wanted = |task: &&EndedTask| {
        // The agent and the master use their own clocks, which the nodes of a cluster keep in step.
        task.started_at >= configured_at && instances.insert(instance_of(&task.source.task_id).to_owned())
    };
    ended.iter().rev().filter(is_wanted).take(count).map(|task| task.source.task_id.clone()).collect()
}

/// Why a round of log output failed.
#[derive(Debug)]
pub(crate) enum LogError {
    /// The cluster returned an error. The next round may succeed.
    Cluster(ClientError),
    /// The output cannot be written.
    Output(ClientError),
}

impl From<LogError> for ClientError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Cluster(error) | LogError::Output(error) => error,
        }
    }
}

/// Prints the output of instances. Each line has a prefix with its instance, in the colour of its service.
pub(crate) struct LogPrinter {
    pub(crate) reader: LogReader,
    /// The compose project whose services have short names.
    project: Option<String>,
    paint: Paint,
    printer: Printer,
    text: LogText,
    colours: BTreeMap<String, usize>,
    /// Length of the longest name of a service, to align the lines.
    name_width: usize,
    /// Instances that ran in the previous round, by task ID.
    live: BTreeMap<String, Source>,
    /// Ended tasks whose output was printed completely.
    done: BTreeSet<String>,
    /// Services whose output is not printed. Their failures are reported all the same.
    pub(crate) unattached: BTreeSet<String>,
    /// Tasks whose failure was reported. `None` if failures are not reported.
    reported: Option<BTreeSet<String>>,
    rounds: u32,
    pub(crate) prefix: bool,
    pub(crate) timestamps: bool,
    pub(crate) tail: Option<usize>,
    pub(crate) only: Option<String>,
    pub(crate) since: Option<Timestamp>,
    pub(crate) until: Option<Timestamp>,
}

impl LogPrinter {
    pub(crate) fn new(reader: LogReader, project: Option<&str>, paint: Paint, printer: Printer) -> Self {
        Self {
            reader,
            project: project.map(str::to_owned),
            paint,
            printer,
            text: LogText::new(),
            colours: BTreeMap::new(),
            name_width: 0,
            live: BTreeMap::new(),
            done: BTreeSet::new(),
            unattached: BTreeSet::new(),
            reported: None,
            rounds: 0,
            prefix: true,
            timestamps: false,
            tail: None,
            only: None,
            since: None,
            until: None,
        }
    }

    /// Skips these ended tasks.
    pub(crate) fn skip_tasks(&mut self, task_ids: BTreeSet<String>) {
        self.done.extend(task_ids);
    }

    /// Also says on stderr how tasks failed, except for those that were skipped before this call.
    pub(crate) fn report_failures(&mut self) {
        self.reported = Some(self.done.clone()).filter(|_| !self.printer.is_json());
    }

    /// Says how a task failed, once.
    fn report_failure(&mut self, task: &EndedTask) {
        let (Some(reported), Some(failure)) = (&mut self.reported, &task.failure) else { return };
        if reported.insert(task.source.task_id.clone()) {
            let name = display_name(&task.source.service, self.project.as_deref());
            self.printer.note(&format!("{name} {} failed: {failure}", shown_id(&task.source.task_id)));
        }
    }

    /// Adds the new services to the selection, and prints what was written since the previous round.
    async fn next_round(
        &mut self,
        services: &MarathonClient,
        selection: &mut Selection,
        new_services: NewServices,
    ) -> Result<(), LogError> {
        if self.reader.framework_id.is_empty() && selection.framework.is_none() {
            let registered = services.framework_id().await.map_err(LogError::Cluster)?;
            let Some(framework_id) = registered else { return Ok(()) };
            self.reader.framework_id = framework_id;
        }
        let list = match selection.framework {
            Some(_) => Vec::new(),
            None => services.with_live_instances().await.map_err(LogError::Cluster)?,
        };
        // Keep the removed services: their last output may not be printed yet.
        let is_new = |service: &&Service| new_services.includes(service, services.project());
        let added = list.iter().map(|(service, _)| service).filter(is_new);
        selection.services.extend(added.map(|service| service.id.clone()));
        self.round(&list, selection, false).await?;
        // `--tail` applies to the first round only.
        self.tail = None;
        Ok(())
    }

    /// Prints the output since the previous round of all selected instances, including those that have ended meanwhile.
    /// `list` has the instances that exist now. `last` also prints unfinished lines.
    pub(crate) async fn round(
        &mut self,
        list: &[(Service, Vec<Instance>)],
        selection: &Selection,
        last: bool,
    ) -> Result<(), LogError> {
        if let Some(framework) = &selection.framework {
            let sources = self.reader.sources_of(framework, &mut self.done).await;
            for (source, is_complete) in sources.map_err(LogError::Cluster)? {
                if is_complete { self.ended(&source).await? } else { self.instance(&source, last).await? }
            }
            return Ok(());
        }
        let ids = selection.all_services().into_iter().filter(|id| !self.unattached.contains(*id));
        let widths = ids.map(|id| display_name(id, self.project.as_deref()).len());
        self.name_width = widths.max().unwrap_or(0);
        if self.rounds.is_multiple_of(ROUNDS_PER_ENDED_CHECK) {
            for task in self.reader.ended().await.map_err(LogError::Cluster)? {
                if selection.includes(&task.source.service, &task.source.task_id) {
                    self.ended(&task.source).await?;
                    self.report_failure(&task);
                }
            }
        }
        self.rounds = self.rounds.wrapping_add(1);
        let mut live = BTreeMap::new();
        for instance in list.iter().flat_map(|(_, instances)| instances) {
            let is_wanted = selection.includes(&instance.service, &instance.task_id);
            if is_wanted && !self.done.contains(&instance.task_id) {
                let source = Source::from(instance);
                self.instance(&source, last).await?;
                live.insert(instance.task_id.clone(), source);
            }
        }
        // Print the last output of instances that have disappeared. After an error, the next round does so.
        let gone = self.live.iter().filter(|(task_id, _)| !live.contains_key(*task_id));
        let gone: Vec<Source> = gone.map(|(_, source)| source.clone()).collect();
        for source in &gone {
            self.ended(source).await?;
        }
        self.live = live;
        Ok(())
    }

    /// Prints the rest of an ended instance's output, once.
    async fn ended(&mut self, source: &Source) -> Result<(), LogError> {
        if !self.done.contains(&source.task_id) {
            self.instance(source, true).await?;
            self.reader.forget(&source.task_id);
            self.done.insert(source.task_id.clone());
        }
        Ok(())
    }

    /// Prints the new output of an instance, in the order in which it was written.
    async fn instance(&mut self, source: &Source, last: bool) -> Result<(), LogError> {
        if self.unattached.contains(&source.service) {
            return Ok(());
        }
        let is_selected = |stream: &Stream| self.only.as_deref().is_none_or(|only| only == stream.name());
        let streams: Vec<Stream> = [Stream::Stdout, Stream::Stderr].into_iter().filter(is_selected).collect();
        // Without `last`, continue with the other instances, and print the rest of a long output in the next round.
        let mut merger = StreamMerger::new(&streams, last);
        // A round that failed half-way has already printed the last lines of some instances.
        if let Some(tail) = self.tail.filter(|_| !self.reader.has_begun(&source.task_id)) {
            let mut found = 0;
            for stream in streams {
                found += self.reader.skip_to_tail(source, stream, tail).await.map_err(LogError::Cluster)?;
            }
            merger.skip(found.saturating_sub(tail));
        }
        let has_times = self.timestamps || self.since.is_some() || self.until.is_some();
        while let Some(stream) = merger.next_read() {
            self.reader.times = if has_times { LineTimes::Always } else { merger.times_for(stream) };
            // After an error, still print what was read from the other stream.
            let (output, failure) = match self.reader.lines(source, stream, last).await {
                Ok(output) => (output, None),
                Err(error) => (NewOutput::default(), Some(error)),
            };
            merger.add(stream, output);
            let mut lines: Vec<(Stream, Line)> = std::iter::from_fn(|| merger.next_line()).collect();
            lines.retain(|(_, line)| is_within(line, self.since, self.until));
            self.print(source, &lines).await.map_err(LogError::Output)?;
            if let Some(error) = failure {
                return Err(LogError::Cluster(error));
            }
        }
        Ok(())
    }

    /// Prints lines of an instance.
    async fn print(&mut self, source: &Source, lines: &[(Stream, Line)]) -> Result<()> {
        let timestamps = self.timestamps;
        let time = |line: &Line| line.time.filter(|_| timestamps).map(Timestamp::rfc3339_millis);
        if self.printer.is_json() {
            let events = lines.iter().map(|(stream, line)| log_event(source, *stream, line, time(line)));
            return self.printer.write_lines(&events.collect::<Vec<_>>()).await;
        }
        for (stream, line) in lines {
            let time =
                if timestamps { time(line).unwrap_or_else(|| "-".to_owned()) + " " } else { String::new() };
            let prefix = self.prefix_of(source) + &time;
            self.text.add((&source.task_id, stream.name()), &prefix, &line.bytes);
        }
        self.printer.write_log(self.text.take()).await
    }

    /// The service and the short ID of the instance: `hello 1f2e3d4c | `.
    fn prefix_of(&mut self, source: &Source) -> String {
        if !self.prefix {
            return String::new();
        }
        let next = self.colours.len();
        let colour = *self.colours.entry(source.service.clone()).or_insert(next);
        let name = display_name(&source.service, self.project.as_deref());
        // The task IDs of other frameworks have no short form.
        let id = Some(shown_id(&source.task_id)).filter(|id| !id.is_empty());
        let text = plain(&format!(
            "{name:<width$} {} | ",
            id.as_ref().unwrap_or(&source.task_id),
            width = self.name_width
        ));
        self.paint.text(Tint::Service(colour), &text)
    }
}

/// Whether a line is from this period. A line without a time may be.
pub(crate) fn is_within(line: &Line, since: Option<Timestamp>, until: Option<Timestamp>) -> bool {
    let Some(time) = line.time else { return true };
    since.is_none_or(|since| time >= since) && until.is_none_or(|until| time <= until)
}

/// An event with one line of a log, for programs. JSON has only text, so other bytes come in base64, too.
fn log_event(source: &Source, stream: Stream, line: &Line, time: Option<String>) -> String {
    let mut event = json!({
        "schema": 1, "event": "log", "service": source.service, "task": source.task_id, "stream": stream.name(),
        "line": line.text(),
    });
    if str::from_utf8(&line.bytes).is_err() {
        event["line_base64"] = json!(STANDARD.encode(line.bytes.strip_suffix(b"\n").unwrap_or(&line.bytes)));
    }
    if let Some(time) = time {
        event["time"] = json!(time);
    }
    event.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_chosen_by_time() {
        let line = |nanos: Option<i64>| Line { bytes: Vec::new(), time: nanos.map(Timestamp::from_nanos) };
        let is_shown =
            |nanos| is_within(&line(nanos), Some(Timestamp::from_nanos(5)), Some(Timestamp::from_nanos(7)));
        assert_eq!(
            [Some(4), Some(5), Some(7), Some(8), None].map(is_shown),
            [false, true, true, false, true]
        );
        assert!(is_within(&line(Some(1)), None, None));
    }

    #[test]
    fn the_last_run_of_each_instance_is_shown_while_none_runs() {
        let task = |id: &str, started_at: Option<f64>| EndedTask {
            source: Source { task_id: id.to_owned(), agent_id: "S".to_owned(), service: "/a".to_owned() },
            started_at,
            exit: None,
            failure: None,
        };
        let ended = [
            task("a.instance-old._app.9", Some(1_767_225_000.0)),
            task("a.instance-1._app.1", Some(1_767_225_601.0)),
            task("a.instance-2._app.1", Some(1_767_225_602.0)),
            task("a.instance-1._app.2", Some(1_767_225_603.0)),
            task("a.instance-3._app.1", None),
        ];
        let shown = |instances: u64| {
            let changed = json!({ "lastConfigChangeAt": "2026-01-01T00:00:00.000Z" });
            let app = json!({ "id": "/a", "instances": instances, "versionInfo": changed });
            last_runs(&ended, &Instance::of_app(&app).0).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(shown(3), ["a.instance-1._app.2", "a.instance-2._app.1"]);
        assert_eq!(shown(1), ["a.instance-1._app.2"]);
        assert_eq!(shown(0), ["a.instance-1._app.2"], "a suspended service");
    }
}
