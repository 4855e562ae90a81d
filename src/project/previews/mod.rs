//! Creates and updates previews for `mesita preview up`.
//!
//! 1. [`PreviewFiles::read`] reads the project, and `rewrite` turns it into a copy that shares nothing with production.
//! 2. [`up`] records the preview in the cluster, which removes it when it expires, even if the next steps fail.
//! 3. If volumes must be seeded, it first only creates the containers, so that migrations run on the restored data.
//! 4. It deploys the copy as an ordinary release.

mod mounts;
mod name;
mod rewrite;
mod routes;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mesita_client::cluster::target::Target;
use mesita_client::local::folder::{self, ProjectChoice};
use mesita_client::services::client::MarathonClient;
use mesita_client::services::previews::PreviewClient;
use mesita_client::{ClientError, Reporter, Result};
use mesita_compose::reader::Request;
use mesita_compose::reader::model::PreviewSettings;
use mesita_images::for_nodes::ImagePolicy;
use mesita_messages::previews::{DEFAULT_TTL, OpenPreview, PreviewStatus, Seed, project_name};

pub use self::name::preview_name;
use self::rewrite::{PreviewIdentity, rewrite};
use crate::apply::{DeploymentPlan, MIN_RUN_TIME};
use crate::sources::Definitions;

/// The variable with the name of the preview, for interpolation in Compose files.
const NAME_VARIABLE: &str = "MESITA_PREVIEW";
/// The variable with the main hostname of the preview.
const HOST_VARIABLE: &str = "MESITA_PREVIEW_HOST";

/// A project, rewritten as one of its previews.
pub struct PreviewFiles {
    /// The name of the original project.
    pub of: String,
    name: String,
    definitions: Definitions,
    hosts: Vec<String>,
    ttl: Duration,
    seeds: Vec<Seed>,
    warnings: Vec<String>,
}

/// The flags of `preview up`.
pub struct PreviewOptions {
    /// Replaces the time to live in the files.
    pub ttl: Option<Duration>,
    /// Whether to leave the volumes empty.
    pub skips_seed: bool,
    /// How images are built and pulled.
    pub images: ImagePolicy,
    /// The time limit of each step.
    pub timeout: Duration,
}

impl PreviewFiles {
    /// Reads the project that `choice` selects as the preview `name`.
    ///
    /// # Errors
    /// The files have mistakes, or use something that a preview would share with production.
    pub fn read(choice: ProjectChoice, name: &str) -> Result<Self> {
        Self::read_request(folder::request_for(choice)?, name)
    }

    fn read_request(mut request: Request, name: &str) -> Result<Self> {
        // The domain is not known before the files are read, and they may require both variables.
        request.environment.insert(NAME_VARIABLE.to_owned(), name.to_owned());
        request.environment.insert(HOST_VARIABLE.to_owned(), format!("{name}.invalid"));
        let original = folder::load(&request)?.project;
        let settings = original.preview.clone().unwrap_or_default();
        if let Some(domain) = &settings.domain {
            request.environment.insert(HOST_VARIABLE.to_owned(), format!("{name}.{domain}"));
        }
        request.project_name = Some(project_name(&original.name, name));
        let mut loaded = folder::load(&request)?;
        let rewritten = rewrite(&mut loaded.project, &PreviewIdentity { original: &original, name })?;
        let seed = |key: &String| {
            let volume = loaded.project.volumes.get(key)?.name.clone();
            Some(Seed { volume, source: original.volumes.get(key)?.name.clone() })
        };
        let PreviewSettings { seed: seeded, ttl, .. } = &settings;
        let is_folder =
            |key: &&String| loaded.project.volumes.get(*key).is_some_and(|one| one.bound_folder().is_some());
        if let Some(key) = seeded.iter().find(is_folder) {
            return Err(ClientError::usage(format!(
                "seeding {key} would overwrite a directory of production"
            ))
            .hint("remove the volume from `seed`, or its directory from `inherit.folders`"));
        }
        let seeds = seeded.iter().filter_map(seed).collect();
        Ok(Self {
            name: name.to_owned(),
            hosts: rewritten.hosts,
            ttl: ttl.unwrap_or(DEFAULT_TTL),
            seeds,
            warnings: rewritten.warnings,
            definitions: Definitions::of_compose(loaded).removing_orphans(),
            of: original.name,
        })
    }
}

/// Creates or updates a preview in the cluster at `target`, and waits until its services are healthy.
///
/// # Errors
/// The cluster rejects the preview, a restore fails, or the services do not become healthy.
pub async fn up(
    mut files: PreviewFiles,
    options: PreviewOptions,
    target: &Target,
    reporter: &dyn Reporter,
) -> Result<PreviewStatus> {
    files.warnings.iter().for_each(|warning| reporter.warning(warning));
    if options.skips_seed {
        files.seeds.clear();
    }
    let previews = PreviewClient::new(&target.clone().for_project(&files.of), &files.of)?;
    let ttl = options.ttl.unwrap_or(files.ttl);
    // The preview must not expire while it is being deployed. The time to live starts when it is ready.
    let mut request = OpenPreview {
        hosts: files.hosts.clone(),
        ttl_seconds: ttl.max(MIN_TTL_WHILE_DEPLOYING).as_secs(),
        seeds: files.seeds.clone(),
    };
    let opened = previews.open(&files.name, &request, options.timeout).await?;
    files.seeds.retain(|seed| !opened.preview.seeded.contains(&seed.volume));
    let target = target.clone().for_project(&opened.project);
    Box::pin(deploy(&files, &options, &previews, &target, reporter)).await?;
    request.ttl_seconds = ttl.as_secs().max(1);
    request.seeds.clear();
    let current = previews.list().await?.previews.into_iter().find(|one| one.project == opened.project);
    if current.is_none_or(|current| current.preview.is_removing) {
        return Err(ClientError::new(format!(
            "the preview {} was removed while it was being deployed",
            files.name
        )));
    }
    previews.open(&files.name, &request, options.timeout).await
}

/// The time that a preview is kept at least if its deployment fails or is interrupted.
const MIN_TTL_WHILE_DEPLOYING: Duration = Duration::from_secs(3600);

async fn deploy(
    files: &PreviewFiles,
    options: &PreviewOptions,
    previews: &PreviewClient,
    target: &Target,
    reporter: &dyn Reporter,
) -> Result<()> {
    let services = MarathonClient::new(target)?;
    let definitions = files.definitions.clone().with_images(options.images.clone());
    let mut plan = DeploymentPlan::new(definitions, Some(target), reporter).await?;
    if !files.seeds.is_empty() {
        Box::pin(plan.rollout.create(&services, &plan.apps, options.timeout)).await?;
    }
    for seed in &files.seeds {
        reporter.note(&format!("seeding {} from the latest backup of {}", seed.volume, seed.source));
        previews.seed(&files.name, seed, options.timeout).await?;
    }
    plan.rollout.min_run = MIN_RUN_TIME;
    // A newer commit replaces a deployment that is still in progress.
    let mut sent = plan.send(&services, true, options.timeout, reporter).await?;
    if !files.seeds.is_empty() {
        // A container that was only created looks like a job that has completed.
        sent.change.completed_before.clear();
    }
    Ok(sent.settled(options.timeout).await?)
}
