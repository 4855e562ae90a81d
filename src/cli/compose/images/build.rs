//! `mesita compose build`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use mesita_api::docker::parse_bytes;
use mesita_client::local::folder::DiskFiles;
use mesita_client::{ClientError, Result};
use mesita_compose::reader::first_variables;
use mesita_docker::engine::RegistryLogins;
use mesita_images::{BuildOverrides, BuildPurpose, ImageOptions, ImageRequest, bake_file, provide};

use super::display::ImageDisplay;
use super::selection;
use crate::compose::context::Context;
use crate::compose::progress::Progress;

/// The arguments of `build`.
#[derive(Debug, Args)]
pub(in crate::compose) struct BuildArgs {
    /// The services [default: all].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Set a build argument. Without a value, it gets that of the variable with its name. Can be repeated.
    #[arg(long = "build-arg", value_name = "NAME[=VALUE]")]
    build_args: Vec<String>,
    /// Build with this builder of `docker buildx`.
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Check the Dockerfiles, and build nothing. Needs `docker buildx`.
    #[arg(long)]
    check: bool,
    /// Has no effect, because BuildKit cannot limit the memory of a build.
    #[arg(short, long, value_name = "BYTES", value_parser = bytes)]
    memory: Option<u64>,
    /// Run all steps again.
    #[arg(long)]
    no_cache: bool,
    /// Print the builds as a file for `docker buildx bake`, and build nothing.
    #[arg(long)]
    print: bool,
    /// Attach a provenance attestation: true, false or its options. Needs `docker buildx`.
    #[arg(long, value_name = "OPTIONS")]
    provenance: Option<String>,
    /// Look for newer base images.
    #[arg(long)]
    pull: bool,
    /// Push each image that has a name in the compose file.
    #[arg(long)]
    push: bool,
    /// Show neither progress nor the output of builds.
    #[arg(short, long)]
    quiet: bool,
    /// Attach an SBOM attestation: true, false or its options. Needs `docker buildx`.
    #[arg(long, value_name = "OPTIONS")]
    sbom: Option<String>,
    /// Let the steps use an SSH agent: `default` for yours, or ID=PATH for a socket or a private key.
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Option<String>,
    /// Also build the services that these depend on.
    #[arg(long)]
    with_dependencies: bool,
    /// The same as the global `--progress`.
    #[arg(long, hide = true, value_name = "FORM", value_parser = ["auto", "tty", "plain", "json", "quiet", "none"])]
    progress: Option<String>,
    /// Flags of Compose v1, which Compose v5 accepts and ignores too.
    #[arg(long = "parallel", hide = true, aliases = ["compress", "force-rm", "no-rm"], action = clap::ArgAction::Count)]
    _obsolete: u8,
}

pub(super) async fn run(args: BuildArgs, context: &Context) -> Result<()> {
    let mut project = selection::load(context, &args.services, args.with_dependencies)?;
    project.services.retain(|_, service| service.build.is_some());
    let purpose = match (args.check, args.push) {
        (true, _) => BuildPurpose::Check,
        (false, true) => BuildPurpose::Push,
        (false, false) => BuildPurpose::Store,
    };
    let overrides = overrides(&args, context)?;
    let options = ImageOptions { purpose, overrides, ..selection::options(context, args.builder) };
    if project.services.is_empty() {
        context.printer.warning("No services to build");
        return Ok(());
    }
    if args.memory.is_some() {
        context
            .printer
            .warning("`--memory` has no effect, because BuildKit cannot limit the memory of a build");
    }
    let logins = RegistryLogins::of_user();
    let request = ImageRequest { project: &project.name, services: &project.services, rebuild: true, logins };
    if args.print {
        let file = bake_file(&request, &options).map_err(|error| error.for_client(false))?;
        return context.printer.file(&file, Vec::new());
    }
    let form = if args.quiet { Some("quiet") } else { args.progress.as_deref() };
    let progress = if form.is_some() {
        Progress::new(form).with_dry_run(context.flags.dry_run)
    } else {
        context.progress
    };
    let display = ImageDisplay::new(context.printer, progress, true, true);
    display.finish(provide(&request, &options, &|event| display.show(event)).await)
}

fn overrides(args: &BuildArgs, context: &Context) -> Result<BuildOverrides> {
    let request = context.request(&[])?;
    let variables = first_variables(&request, &DiskFiles);
    let argument = |text: &String| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.clone(), variables.get(text).cloned()),
    };
    let ssh = args.ssh.as_deref().map(|text| ssh(text, &request.current_directory)).transpose()?;
    Ok(BuildOverrides {
        args: args.build_args.iter().map(argument).collect(),
        no_cache: args.no_cache,
        pull: args.pull,
        ssh: BTreeMap::from_iter(ssh),
        provenance: args.provenance.clone().filter(|text| !text.is_empty()),
        sbom: args.sbom.clone().filter(|text| !text.is_empty()),
    })
}

/// Reads the value of `--ssh`.
fn ssh(text: &str, folder: &Path) -> Result<(String, Option<PathBuf>)> {
    match text.split_once('=') {
        Some((id, path)) => Ok((id.to_owned(), (!path.is_empty()).then(|| folder.join(path)))),
        None if ["", "default"].contains(&text) => Ok(("default".to_owned(), None)),
        None => Err(ClientError::new(format!("invalid ssh key {text:?}")).hint("write `default` or ID=PATH")),
    }
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    parse_bytes(text).ok_or("expected a size such as 512m")
}
