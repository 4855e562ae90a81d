//! `mesita preview`: manages the copies of a project for branches and pull requests.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use mesita_api::config::duration;
use mesita_api::resources::Scalar;
use mesita_base::time::Timestamp;
use mesita_client::cluster::target::Target;
use mesita_client::local::folder::{self, ProjectChoice};
use mesita_client::services::previews::PreviewClient;
use mesita_client::{ClientError, Result};
use mesita_images::for_nodes::ImagePolicy;
use mesita_messages::previews::{PreviewPolicy, PreviewStatus};
use mesita_project::cluster_search;
use mesita_project::previews::{self, PreviewFiles, PreviewOptions, preview_name};
use serde_json::json;

use super::quota::{mebibytes, number};
use crate::options::global::Global;
use crate::options::images::ImageArgs;
use crate::output::{Report, Table, or_dash};

/// The maximum number of previews in a new policy.
const DEFAULT_MAX_PREVIEWS: u32 = 10;

/// Subcommands of `preview`.
#[derive(Debug, Subcommand)]
pub(crate) enum PreviewCommand {
    /// Create or update a preview, wait until it is healthy, and print its URL.
    Up(Up),
    /// Remove a preview with its volumes and secrets. This also succeeds if the preview does not exist.
    Down(Down),
    /// List the previews of a project.
    Ls(ProjectFlag),
    /// Show or change what preview tokens may do. Changes need an admin token.
    Policy(Policy),
}

#[derive(Debug, Args)]
pub(crate) struct ProjectFlag {
    /// Name of the original project [default: the project in the current directory].
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
}

/// Arguments of `preview up`.
#[derive(Debug, Args)]
pub(crate) struct Up {
    /// Name of the preview, such as pr-12 or a branch name.
    name: String,
    #[command(flatten)]
    project: ProjectFlag,
    /// Compose file. Can be repeated.
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Enable a profile. Can be repeated.
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Read variables from this file instead of .env. Can be repeated.
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Build images again. This is the default.
    #[arg(long, hide = true)]
    build: bool,
    #[command(flatten)]
    images: ImageArgs,
    /// How long to keep the preview after this update [default: x-mesita.preview.ttl, or 7d].
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Do not fill volumes from backups.
    #[arg(long)]
    no_seed: bool,
    /// Maximum time to wait for image registries, for each restore, and for the services.
    #[arg(long, default_value = "10m", value_parser = duration::parse)]
    timeout: Duration,
}

/// Arguments of `preview down`.
#[derive(Debug, Args)]
pub(crate) struct Down {
    /// Name of the preview.
    name: String,
    #[command(flatten)]
    project: ProjectFlag,
    /// Maximum time to wait. The cluster continues the removal afterward.
    #[arg(long, default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
}

/// Arguments of `preview policy`.
#[derive(Debug, Args)]
pub(crate) struct Policy {
    #[command(flatten)]
    project: ProjectFlag,
    /// The domain under which previews get their hostnames, such as preview.example.com.
    #[arg(long)]
    domain: Option<String>,
    /// Maximum number of previews [default: 10].
    #[arg(long, value_name = "COUNT")]
    max: Option<u32>,
    /// CPUs that all previews together may reserve, or 0 for no limit.
    #[arg(long, value_parser = number)]
    cpus: Option<f64>,
    /// Memory that all previews together may reserve, such as 8G, or 0 for no limit.
    #[arg(long, value_name = "SIZE", value_parser = mebibytes)]
    mem: Option<f64>,
    /// Whether previews may be filled from the project's backups. Anyone with a preview token can then read that data.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    allow_seed: Option<bool>,
}

/// Runs a subcommand of `mesita preview`.
pub(crate) async fn preview(command: PreviewCommand, global: &Global) -> Result<Report> {
    match command {
        PreviewCommand::Up(arguments) => Box::pin(up(arguments, global)).await,
        PreviewCommand::Down(arguments) => down(&arguments, global).await,
        PreviewCommand::Ls(project) => Ok(list(&project.client(global)?.list().await?.previews)),
        PreviewCommand::Policy(arguments) => policy(arguments, global).await,
    }
}

impl ProjectFlag {
    fn client(&self, global: &Global) -> Result<PreviewClient> {
        let of = match &self.project_name {
            Some(name) => name.clone(),
            None => folder::meant()?.name.ok_or_else(|| {
                ClientError::usage("no Compose file found in this directory or any parent directory")
                    .hint("specify the project with --project-name")
            })?,
        };
        PreviewClient::new(&target(global)?.for_project(&of), &of)
    }
}

fn target(global: &Global) -> Result<Target> {
    cluster_search::any_cluster(&global.cluster)
}

async fn up(arguments: Up, global: &Global) -> Result<Report> {
    let name = preview_name(&arguments.name)?;
    let Up { project, files, profiles, env_files, timeout, .. } = arguments;
    let choice = ProjectChoice { files, name: project.project_name, folder: None, profiles, env_files };
    let files = PreviewFiles::read(choice, &name)?;
    let mut images = ImagePolicy::default();
    arguments.images.apply(&mut images, timeout);
    images.rebuild = !images.forbids_builds;
    let options = PreviewOptions { ttl: arguments.ttl, skips_seed: arguments.no_seed, images, timeout };
    let status = previews::up(files, options, &target(global)?, &global.printer()).await?;
    let line = status.url.clone().unwrap_or_else(|| status.project.clone());
    Ok(Report::new(json!({ "schema": 1, "preview": status }), vec![line], vec![name]))
}

async fn down(arguments: &Down, global: &Global) -> Result<Report> {
    let name = preview_name(&arguments.name)?;
    let client = arguments.project.client(global)?;
    let existed = client.remove(&name).await?;
    client.wait_for_removal(&name, arguments.timeout).await?;
    let line =
        if existed { format!("removed preview {name}") } else { format!("there is no preview {name}") };
    Ok(Report::new(json!({ "schema": 1, "name": name, "removed": existed }), vec![line], vec![name]))
}

fn list(previews: &[PreviewStatus]) -> Report {
    let mut table = Table::new(&["NAME", "PROJECT", "URL", "EXPIRES", "PROBLEM"]);
    for PreviewStatus { preview, project, url, problem } in previews {
        let expires = match preview.is_removing {
            true => "being removed".to_owned(),
            false => Timestamp::from_nanos(preview.expires_ms / 1000 * 1_000_000_000).to_string(),
        };
        table.row(vec![
            preview.name.clone(),
            project.clone(),
            or_dash(url.as_ref()),
            expires,
            or_dash(problem.as_ref()),
        ]);
    }
    let names = previews.iter().map(|status| status.preview.name.clone()).collect();
    Report::new(json!({ "schema": 1, "previews": previews }), table.lines(), names)
}

async fn policy(arguments: Policy, global: &Global) -> Result<Report> {
    let client = arguments.project.client(global)?;
    let stored = client.list().await?.policy;
    let Some(domain) = arguments.domain.or_else(|| Some(stored.as_ref()?.domain.clone())) else {
        return Err(ClientError::not_found("the project has no preview policy")
            .hint("create one with --domain, such as --domain preview.example.com"));
    };
    let before = stored
        .clone()
        .unwrap_or_else(|| PreviewPolicy { max_previews: DEFAULT_MAX_PREVIEWS, ..PreviewPolicy::default() });
    let mut policy = PreviewPolicy {
        domain,
        max_previews: arguments.max.unwrap_or(before.max_previews),
        milli_cpus: arguments.cpus.map_or(Ok(before.milli_cpus), milli_limit)?,
        memory_mib: match arguments.mem {
            Some(mib) => milli_limit(mib)?.map(|milli| milli / 1000),
            None => before.memory_mib,
        },
        allows_seed: arguments.allow_seed.unwrap_or(before.allows_seed),
    };
    if stored.as_ref() != Some(&policy) {
        policy = client.set_policy(&policy).await?.policy.unwrap_or(policy);
    }
    let limit = |amount: Option<String>| amount.unwrap_or_else(|| "unlimited".to_owned());
    let lines = vec![
        format!("domain:    {}", policy.domain),
        format!("previews:  at most {}", policy.max_previews),
        format!(
            "CPUs:      {}",
            limit(policy.milli_cpus.map(|milli| Scalar::from_milli(milli).to_f64().to_string()))
        ),
        format!("memory:    {}", limit(policy.memory_mib.map(|mib| format!("{mib} MiB")))),
        format!("seeding:   {}", if policy.allows_seed { "allowed" } else { "not allowed" }),
    ];
    Ok(Report::new(json!({ "schema": 1, "policy": policy }), lines, vec![policy.domain]))
}

/// An amount in thousandths. Zero means no limit.
fn milli_limit(amount: f64) -> Result<Option<i64>> {
    let milli = Scalar::from_f64(amount).map_err(ClientError::usage)?.milli();
    Ok(Some(milli).filter(|milli| *milli > 0))
}
