//! `mesita compose watch`, and the part of `up --watch` that follows files.

use std::convert::Infallible;

use clap::Args;
use futures_util::future::try_join_all;
use mesita_api::projects::Recreate;
use mesita_client::{ClientError, Exit};
use mesita_compose::reader::Loaded;
use mesita_compose::reader::model::PullPolicy;
use mesita_project::containers::{ContainerChange, ProjectContainers};
use mesita_project::operations::{ApplyOptions, ExistingProject};
use mesita_project::release;
use mesita_project::watch::{ProjectWatch, WatchBatch, images_of, prune, start_command};

use crate::compose::context::Context;
use crate::compose::images::ImageFlags;
use crate::interaction::attach::print;
use crate::interaction::signals::EndSignals;

/// Arguments of `watch`.
#[derive(Debug, Args)]
pub(in crate::compose) struct Watch {
    /// The services, with those that they depend on [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Do not build and start the services first.
    #[arg(long)]
    no_up: bool,
    /// Remove the image that a new build has replaced [default: true].
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    prune: Option<bool>,
    /// Do not show the output of builds.
    #[arg(long)]
    quiet: bool,
}

/// Carries out the rules in `develop.watch`.
pub(super) struct Watcher<'a> {
    context: &'a Context,
    loaded: Loaded,
    files: ProjectWatch,
    engine: ProjectContainers,
    pub(super) prunes: bool,
    pub(super) hides_builds: bool,
}

/// Starts the services, and follows their files until a signal arrives. The services keep running.
pub(super) async fn run(arguments: Watch, context: &Context) -> Result<Exit, ClientError> {
    if context.flags.dry_run {
        return Err(ClientError::new("watch has no dry run").hint("`up --dry-run` shows what it would start"));
    }
    let mut loaded = context.load(&arguments.services)?;
    let mut watcher = Watcher::start(context, &loaded, &arguments.services, true).await?;
    (watcher.prunes, watcher.hides_builds) = (arguments.prune != Some(false), arguments.quiet);
    if !arguments.no_up {
        // The images must have the changes from before this command.
        let developed =
            loaded.project.services.values_mut().filter(|one| one.build.is_some() && !one.watch.is_empty());
        developed.for_each(|service| service.pull_policy = PullPolicy::Build);
        let options = options(arguments.services, Recreate::IfChanged);
        Box::pin(Box::pin(context.prepare(loaded, options, watcher.images())).await?.run()).await?;
    }
    let mut signals = EndSignals::install()?;
    tokio::select! {
        failed = Box::pin(watcher.follow()) => failed.map(|never| match never {}),
        _ = signals.next() => context.printer.data(&["Watch disabled".to_owned()]).map(|()| Exit::Ok),
    }
}

impl<'a> Watcher<'a> {
    /// Begins to note the changes for the `named` services, so that none is lost while they start.
    pub(super) async fn start(
        context: &'a Context,
        loaded: &Loaded,
        named: &[String],
        has_dependencies: bool,
    ) -> Result<Self, ClientError> {
        let mut loaded = Loaded { warnings: Vec::new(), ..loaded.clone() };
        release::select(&mut loaded.project, named, has_dependencies);
        let files = ProjectWatch::start(&loaded.project, &context.printer)?;
        let engine = ProjectContainers::connect(&loaded.project.name).await?;
        Ok(Self { context, loaded, files, engine, prunes: false, hides_builds: false })
    }

    /// Brings changes into the containers, which must exist by now. A change that fails is reported, and the next one may
    /// mend it.
    pub(super) async fn follow(&mut self) -> Result<Infallible, ClientError> {
        for changed in self.files.initial_files() {
            self.files.sync(&changed, &self.engine).await?;
        }
        self.say("Watch enabled".to_owned())?;
        loop {
            let batch = self.files.next().await?;
            // A build that fails must not keep the changes from the other services.
            let rebuilt = Box::pin(self.rebuild(&batch.rebuilt)).await;
            let updated = Box::pin(self.update(&batch)).await;
            for error in [rebuilt, updated].into_iter().filter_map(Result::err) {
                if error.is_quiet() {
                    return Err(error);
                }
                self.context.printer.error(&error);
            }
            tracing::debug!("batch complete");
        }
    }

    /// Copies files, restarts services and runs commands.
    async fn update(&self, batch: &WatchBatch) -> Result<(), ClientError> {
        for changed in &batch.synced {
            let (service, count) = (&changed.service, changed.count());
            self.say(format!("Syncing service {service:?} after {count} changes were detected"))?;
            self.files.sync(changed, &self.engine).await?;
        }
        if !batch.restarted.is_empty() {
            let files = &self.loaded.project;
            let existing = Box::pin(ExistingProject::find(
                self.context.session(),
                files.name.clone(),
                Some(files.clone()),
            ))
            .await?;
            let services = existing
                .graph
                .with_dependents(batch.restarted.iter().cloned().collect(), |need| need.is_followed);
            Box::pin(existing.start(&services, ContainerChange::Restart(None), false)).await?;
            self.say(format!("service(s) {} restarted", listed(&batch.restarted)))?;
        }
        let commands = batch.commands.iter().map(async |(service, command)| {
            let sessions = start_command(service, command, &self.engine).await?;
            let runs = sessions.into_iter().map(async |(output, control)| {
                print(output, self.context.printer).await?;
                match control.exit_code().await.map_err(ClientError::new)? {
                    0 => Ok(()),
                    code => Err(ClientError::new(format!(
                        "{service}: {} failed with exit code {code}",
                        command.command.join(" ")
                    ))),
                }
            });
            try_join_all(runs).await
        });
        try_join_all(commands).await.map(drop)
    }

    /// Builds the images of services, and replaces their containers.
    async fn rebuild(&self, services: &[String]) -> Result<(), ClientError> {
        if services.is_empty() {
            return Ok(());
        }
        self.say(format!("Rebuilding service(s) {} after changes were detected...", listed(services)))?;
        let mut loaded = self.loaded.clone();
        for (name, service) in &mut loaded.project.services {
            service.pull_policy =
                if services.contains(name) { PullPolicy::Build } else { PullPolicy::Missing };
        }
        let earlier = images_of(services, &self.engine).await?;
        let options = ApplyOptions { ignores_orphans: true, ..options(services.to_vec(), Recreate::Always) };
        let mut prepared = Box::pin(self.context.prepare(loaded, options, self.images())).await?;
        self.say(format!("service(s) {} successfully built", listed(services)))?;
        prepared.apply.services.iter_mut().for_each(|service| service.stays_completed = true);
        Box::pin(prepared.run()).await?;
        if self.prunes {
            prune(earlier, &self.engine).await;
        }
        Ok(())
    }

    fn images(&self) -> ImageFlags {
        ImageFlags { quiet_build: self.hides_builds, quiet_pull: self.hides_builds, ..ImageFlags::default() }
    }

    fn say(&self, line: String) -> Result<(), ClientError> {
        self.context.printer.data(&[line])
    }
}

/// The options that start the `named` services, and replace no container of their dependencies.
fn options(named: Vec<String>, recreate: Recreate) -> ApplyOptions {
    let mut options = ApplyOptions::default();
    (options.release.named, options.release.recreate) = (named, recreate);
    options.release.recreate_dependencies = Recreate::Never;
    options
}

/// Names as Compose lists them: `["a" "b"]`.
fn listed(services: &[String]) -> String {
    format!("[{}]", services.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(" "))
}
