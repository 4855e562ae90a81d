//! Gets the images of a compose project and shows progress. A laptop uses its own Docker daemon; for nodes, the cluster
//! decides.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use mesita_client::{ProgressDisplay, Reporter, Result};
use mesita_compose::apps::ImageFacts;
use mesita_compose::reader::{Loaded, Project};
use mesita_docker::engine::{PullProgress, RegistryLogins};
use mesita_images::archives::ClusterArchives;
use mesita_images::for_nodes::{ChosenImages, ImageChoice, ImagePolicy, choose};
use mesita_images::{BuildPurpose, ImageEvent, ImageOptions, ImageRequest, prepare};

use super::config_hashes;

/// Builds and pulls the images with this machine's engine. Returns what each service inherits from its image.
pub(super) async fn prepare_here(
    project: &Project,
    policy: &ImagePolicy,
    reporter: &dyn Reporter,
) -> Result<BTreeMap<String, ImageFacts>> {
    let mut services = project.services.clone();
    for service in services.values_mut() {
        service.pull_policy = policy.pull.unwrap_or(service.pull_policy);
    }
    let logins = RegistryLogins::of_user();
    let request =
        ImageRequest { project: &project.name, services: &services, rebuild: policy.rebuild, logins };
    let purpose = if policy.forbids_builds { BuildPurpose::Forbidden } else { BuildPurpose::Run };
    let options = ImageOptions { purpose, pulls_before_building: true, ..ImageOptions::default() };
    let display = ImageDisplay::new(reporter);
    let prepared = Box::pin(prepare(&request, &options, &|event| display.show(event))).await;
    let repeats_output = display.repeats_output;
    display.finish();
    prepared.map_err(|error| error.for_client(repeats_output))
}

/// Chooses the images for a release on nodes. A preview builds nothing.
///
/// # Errors
/// The same as [`choose`].
pub(crate) async fn choose_for_nodes(
    cluster: &ClusterArchives,
    loaded: &Loaded,
    policy: &ImagePolicy,
    is_preview: bool,
    reporter: &dyn Reporter,
) -> Result<ChosenImages> {
    let display = ImageDisplay::new(reporter);
    let choice = ImageChoice {
        cluster,
        project: &loaded.project,
        config_hashes: &config_hashes(loaded),
        policy,
        is_preview,
        repeats_output: display.repeats_output,
        events: &|event| display.show(event),
    };
    let chosen = Box::pin(choose(choice)).await;
    display.finish();
    chosen
}

/// Shows one line for each image.
struct ImageDisplay<'a> {
    reporter: &'a dyn Reporter,
    lines: Mutex<Box<dyn ProgressDisplay>>,
    /// Whether the error of a build must repeat its output. Otherwise, that is still visible above the error.
    repeats_output: bool,
}

impl<'a> ImageDisplay<'a> {
    fn new(reporter: &'a dyn Reporter) -> Self {
        let lines = reporter.progress();
        let repeats_output = reporter.is_for_programs() || lines.replaces_texts();
        Self { reporter, lines: Mutex::new(lines), repeats_output }
    }

    fn show(&self, event: ImageEvent) {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            ImageEvent::Warning { text } => self.reporter.warning(&text),
            ImageEvent::BuildStarted { services, .. } => lines.set(&services, "building the image"),
            ImageEvent::BuildOutput { services, line } => lines.set(&services, &line),
            ImageEvent::Built { services, .. } => lines.set(&services, "image built"),
            ImageEvent::Pulling { image, progress } => lines.set(&image, &pulled(&progress)),
            ImageEvent::Pulled { image } => lines.set(&image, "pulled"),
            ImageEvent::TransferFailed { image, .. } => lines.set(&image, "not pulled"),
            _ => {}
        }
    }

    fn finish(self) {
        self.lines.into_inner().unwrap_or_else(PoisonError::into_inner).finish();
    }
}

/// How much of an image has arrived.
fn pulled(progress: &PullProgress) -> String {
    let megabytes = |bytes: u64| bytes / 1_000_000;
    let layers = progress.layers.len();
    if layers == 0 {
        return "pulling".to_owned();
    }
    let ready = progress.layers.values().filter(|layer| layer.is_ready).count();
    format!(
        "pulling: {} of {} MB, {ready} of {layers} layers unpacked",
        megabytes(progress.downloaded_bytes()),
        megabytes(progress.total_bytes())
    )
}
