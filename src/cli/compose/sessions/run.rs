//! `mesita compose run`: runs a single task of a service, after the services that it depends on.
//!
//! [`prepare`] changes the service as the flags say, and puts it into one request with its dependencies. [`follow`] attaches
//! to the container that the cluster has created, and only then lets the cluster start it.

use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use mesita_agent::containerizer::Session;
use mesita_api::projects::{FailureCause, OneOff, Verdict};
use mesita_client::local::folder::{self, DiskFiles};
use mesita_client::services::projects::ProjectClient;
use mesita_client::{ClientError, Exit};
use mesita_compose::reader::{self, OneOffChanges};
use mesita_docker::containerizer::AttachRequest;
use mesita_project::containers::ProjectContainers;
use mesita_project::one_off::{OneOffTask, await_removal};
use mesita_project::operations::{ApplyOptions, PreparedApply, described};

use super::target::Streams;
use crate::compose::context::Context;
use crate::compose::images::{ImageFlags, PullFlag};
use crate::compose::usage::truth;
use crate::interaction::attach::{OnSignal, attach};
use crate::interaction::signals::EndSignals;
use crate::interaction::terminal::InputKind;
use crate::options::one_off::ServiceChanges;

/// The exit code that shells expect after Ctrl-C.
const INTERRUPTED: Exit = Exit::Command(130);

/// Arguments of `run`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Run {
    /// The service, and a command instead of its own. Flags must come before the service.
    #[arg(required = true, num_args = 1.., trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"])]
    words: Vec<String>,
    #[command(flatten)]
    changes: ServiceChanges,
    /// Leave the container running in the background, and print its id.
    #[arg(short, long)]
    detach: bool,
    /// Remove the container when it has ended.
    #[arg(long)]
    rm: bool,
    /// Set a variable. `NAME` alone takes the value from this shell or from `.env`. Can be repeated.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Set the variables of this file. Can be repeated.
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Give the container a Linux capability. Can be repeated.
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Take a Linux capability from the container. Can be repeated.
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Let other containers find this one under the names of its service.
    #[arg(long)]
    use_aliases: bool,
    /// Do not start the services that the service depends on.
    #[arg(long)]
    no_deps: bool,
    /// Remove the containers of services that the files no longer have, and those of ended runs.
    #[arg(long)]
    remove_orphans: bool,
    /// When images are pulled.
    #[arg(long, value_name = "WHEN")]
    pull: Option<PullFlag>,
    /// Show no progress.
    #[arg(short, long)]
    pub(super) quiet: bool,
    /// Do not show the output of builds.
    #[arg(long)]
    quiet_build: bool,
    /// Do not show the progress of pulls.
    #[arg(long)]
    quiet_pull: bool,
    /// Do not give the container a terminal. This is the default if the input or the output is not one.
    #[arg(short = 'T', long, alias = "no-TTY", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    no_tty: Option<bool>,
    /// Pass the input on [default: true].
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    interactive: Option<bool>,
    /// Give the container a terminal.
    #[arg(short, long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tty: Option<bool>,
}

/// Runs the task, and returns its exit code.
pub(super) async fn run(arguments: Run, context: &Context) -> Result<Exit, ClientError> {
    if arguments.tty.is_some() && arguments.no_tty.is_some() {
        return Err(ClientError::new("--tty and --no-tty can't be used together"));
    }
    let streams =
        Streams::of_flags(arguments.no_tty.or_else(|| arguments.tty.map(|tty| !tty)), arguments.interactive);
    let input = streams.input()?;
    let (prepared, task) = Box::pin(prepare(&arguments, streams, context)).await?;
    let (connection, lock) = Box::pin(prepared.connect()).await?;
    let engine = &prepared.engine;
    if task.container_id(engine).await?.is_some() {
        let problem = format!("the container name {:?} is already in use", task.name());
        return Err(ClientError::new(problem).hint("remove that container, or choose another --name"));
    }
    if !arguments.detach && !connection.is_here() {
        return Err(ClientError::new("run cannot attach to a container of a cluster on other machines")
            .hint("add --detach, or use `mesita run`"));
    }
    let mut signals = EndSignals::install()?;
    let release = Box::pin(prepared.send(&connection, lock)).await?;
    let Some(client) = connection.client().filter(|_| !context.flags.dry_run) else {
        return release.await.map(|()| Exit::Ok);
    };
    let session = async {
        let created = tokio::select! {
            created = release => created.map(|()| None),
            _ = signals.next() => Ok(Some(INTERRUPTED)),
        };
        match created.transpose() {
            None if arguments.detach => {
                let id = task.container_id(engine).await?;
                context.printer.data(&[id.unwrap_or_else(|| task.name().to_owned())]).map(|()| Exit::Ok)
            }
            None => Box::pin(follow(&task, client, engine, (streams, input), &mut signals, context)).await,
            Some(outcome) => give_up(outcome, &task, client, engine, &mut signals).await,
        }
    };
    tokio::select! {
        exit = Box::pin(session) => exit,
        never = task.hold(client) => match never {},
    }
}

/// Gets the images, and writes the request for the task and its dependencies.
async fn prepare<'a>(
    arguments: &Run,
    streams: Streams,
    context: &'a Context,
) -> Result<(PreparedApply<'a>, OneOffTask), ClientError> {
    let (named, command) = arguments.words.split_at(1);
    let mut loaded = context.load(named)?;
    let one_off = OneOff {
        name: arguments.changes.name.clone().unwrap_or_default(),
        ends_with_client: !arguments.detach,
        removes_container: arguments.rm,
    };
    let task = OneOffTask::new(&loaded.project, &named[0], one_off);
    let changes = OneOffChanges {
        command: command.to_vec(),
        environment: arguments.env.clone(),
        env_files: arguments.env_from_file.clone(),
        cap_add: arguments.cap_add.clone(),
        cap_drop: arguments.cap_drop.clone(),
        has_aliases: arguments.use_aliases,
        has_terminal: streams.has_terminal,
        has_stdin: streams.has_input,
        ..arguments.changes.read()?
    };
    let service = loaded.project.services.get_mut(&named[0]);
    let service = service.ok_or_else(|| ClientError::new(format!("no such service: {}", named[0])))?;
    let warnings = reader::make_one_off(service, &changes, &context.request(named)?, &DiskFiles);
    loaded.warnings.extend(warnings.map_err(|problems| folder::problems(&problems))?);
    let mut options = ApplyOptions {
        skips_dependencies: arguments.no_deps,
        ignores_orphans: std::env::var("COMPOSE_IGNORE_ORPHANS").is_ok_and(|text| truth(&text) == Some(true)),
        ..ApplyOptions::default()
    };
    let images = ImageFlags {
        build: arguments.changes.build,
        pull: arguments.pull,
        quiet_build: arguments.quiet_build || arguments.quiet_pull,
        quiet_pull: arguments.quiet_pull,
        ..ImageFlags::default()
    };
    (options.release.named, options.release.removes_orphans) = (named.to_vec(), arguments.remove_orphans);
    let mut prepared = Box::pin(context.prepare(loaded, options, images)).await?;
    task.mark(&mut prepared.apply);
    Ok((prepared, task))
}

/// Attaches to the created container, lets it start, and passes streams and signals on until it has ended.
async fn follow(
    task: &OneOffTask,
    client: &ProjectClient,
    engine: &ProjectContainers,
    (streams, input): (Streams, InputKind),
    signals: &mut EndSignals,
    context: &Context,
) -> Result<Exit, ClientError> {
    let id = task.container_id(engine).await?;
    let id = id.ok_or_else(|| {
        ClientError::new(format!("the container {} was removed before its start", task.name()))
    })?;
    let request =
        AttachRequest { has_terminal: streams.has_terminal, has_input: streams.has_input, detach_keys: None };
    let mut session = engine.enter(&id).attach(request).await.map_err(ClientError::new)?;
    let mut start = pin!(task.start(client));
    // Until the start, Ctrl-C must reach this program, so the terminal stays as it is.
    let mut is_started = false;
    tokio::select! {
        verdict = &mut start => match failure(verdict, task) {
            Some((error, true)) => return Err(error),
            Some((error, false)) => return give_up(Err(error), task, client, engine, signals).await,
            None => is_started = true,
        },
        Some(first) = session.output.next() => {
            session = Session { output: stream::iter([first]).chain(session.output).boxed(), ..session };
        }
        _ = signals.next() => return give_up(Ok(INTERRUPTED), task, client, engine, signals).await,
    }
    // A hook can fail after the first output.
    let late_failure = async { failure(start.await, task).filter(|(_, is_own)| *is_own) };
    let exit = tokio::select! {
        exit = attach(session, input, OnSignal::PassAll, context.printer) => exit?,
        Some((error, _)) = late_failure, if !is_started => return Err(error),
    };
    if task.definition.removes_container {
        await_removal(engine, &id).await;
    }
    Ok(exit)
}

/// Why the task has not started, and whether its own container is to blame. `None` if it has.
fn failure(verdict: Result<Verdict, ClientError>, task: &OneOffTask) -> Option<(ClientError, bool)> {
    match verdict {
        Ok(Verdict::Succeeded) => None,
        Ok(Verdict::Superseded) => {
            Some((ClientError::new(format!("another command has ended {}", task.name())), false))
        }
        Ok(Verdict::Failed(failure))
            if failure.cause == FailureCause::NotStarted && !failure.is_dependency =>
        {
            Some((ClientError::new(failure.message), true))
        }
        Ok(Verdict::Failed(failure)) => {
            let must_complete = task.awaits_completion_of(&failure.service);
            Some((described(&failure, failure.container.as_deref(), must_complete), false))
        }
        Err(error) => Some((error, false)),
    }
}

/// Removes a task that will not run, and returns `outcome`. A further signal leaves that to the cluster.
async fn give_up(
    outcome: Result<Exit, ClientError>,
    task: &OneOffTask,
    client: &ProjectClient,
    engine: &ProjectContainers,
    signals: &mut EndSignals,
) -> Result<Exit, ClientError> {
    tokio::select! {
        removed = Box::pin(task.discard(client, engine)) => if let Err(error) = removed {
            tracing::warn!("{} was not removed: {error}", task.name());
        },
        _ = signals.next() => {}
    }
    outcome
}
