//! Reads compose files, interpreting the Compose Specification as Docker Compose does.
//!
//! [`load`] turns a [`Request`] into a merged, complete and validated [`Project`]:
//!
//! 1. `discover::find` finds the files, the project directory and the variables (shell variables take precedence over
//!    `.env`).
//! 2. `assemble::Assembler::assemble_project` combines all files into one document. For each file, `yaml::parse` builds
//!    a tree of nodes that record their source position, `interpolate::interpolate` substitutes variables,
//!    `normalize::normalize` converts keys to their long form, and `merge::merge` merges the result with the content
//!    from `include`, `extends` and earlier files.
//! 3. `typed::project` reads the document into types, using cursors that track their path. It reports all unknown keys,
//!    invalid values and undefined references together.
//! 4. `replicas::expand` creates a service for each replica that has its own identity.
//!
//! Each value keeps its position, directory and variables when documents are merged. So a relative path in an included
//! file keeps its meaning, and a problem points to the line that the user wrote.
//!
//! Keys in the specification that mesita cannot honor are listed in the `not_honoured` table; each use produces a
//! [`Warning`].
//!
//! [`describe`] reads the same files for `mesita compose config`, and returns their [`Canonical`] form.
//!
//! This module does not turn services into apps, and it does not access the disk: the caller passes [`Files`].

mod assemble;
mod canonical;
mod cursor;
mod discover;
mod document;
mod env_file;
mod interpolate;
mod merge;
pub mod model;
mod node;
mod normalize;
pub(crate) mod not_honoured;
mod pipes;
mod problem;
mod replicas;
mod short_syntax;
mod spacing;
mod substitute;
mod summary;
mod templates;
#[cfg(test)]
pub(crate) mod tests;
mod texts;
mod typed;
mod units;
mod variables;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

pub use canonical::{Canonical, Notation, SkippedSteps, yaml_text};
pub use discover::{FILE_NAMES, OVERRIDE_NAMES};
pub use document::read_document;
pub use model::Project;
pub use not_honoured::{KeyDifference, key_differences};
pub use problem::{Definition, FileError, Position, Problem, ProblemKind, Warning, WarningKind};
pub use substitute::VariableUse;
pub use summary::summaries;
pub use texts::Files;
pub use typed::one_off::OneOffChanges;

use self::assemble::{Assembler, Part};
use self::model::Service;
use self::node::Node;
use self::problem::Diagnostics;
use self::texts::Texts;

/// What the user asks for, as typed.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The current directory, absolute. Relative paths in this request start there.
    pub current_directory: PathBuf,
    /// Compose files; later ones are merged into the first. Empty to look for `compose.yaml`.
    pub files: Vec<PathBuf>,
    /// The project's folder, instead of that of the first file.
    pub project_directory: Option<PathBuf>,
    /// The project's name, instead of the one in the file or that of the folder.
    pub project_name: Option<String>,
    /// Active profiles; `*` for all. Empty to use `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// Services that the user names. Their profiles are active too.
    pub services: Vec<String>,
    /// Numbers of replicas for services with templates, instead of those in the files. Other services are not changed.
    pub replica_counts: BTreeMap<String, u32>,
    /// Environment files, instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The environment of the shell.
    pub environment: BTreeMap<String, String>,
    /// Whether the caller creates no containers. Then what only containers need may be missing: the files in `env_file`, and
    /// the variables of secrets and configs. That always holds for the services that `services` do not need.
    pub creates_no_containers: bool,
    /// Whether files with only networks and volumes are valid.
    pub needs_no_services: bool,
}

/// A project, and what the user should know about it.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The project.
    pub project: Project,
    /// What works differently than the user may expect.
    pub warnings: Vec<Warning>,
    /// All files that were read, to watch them.
    pub files: Vec<PathBuf>,
    /// The files that were given or found, in the order in which they are merged. Those of `extends` and `include` are not among
    /// them.
    pub merged_files: Vec<PathBuf>,
    /// The result of [`Canonical::hashed_texts`] for the enabled services.
    pub hashed_texts: BTreeMap<String, String>,
}

/// What the files of a project say, whether or not mesita can run it.
#[derive(Clone, Debug)]
pub struct Description {
    /// The chosen services, and what they use.
    pub canonical: Canonical,
    /// The names of the enabled services, each after those that it depends on.
    pub start_order: Vec<String>,
    /// The variables that the files can use.
    pub variables: BTreeMap<String, String>,
    /// What works differently than the user may expect.
    pub warnings: Vec<Warning>,
}

/// Where a project is, and what it is called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectPlace {
    /// The project's name.
    pub name: String,
    /// The project's folder, absolute.
    pub folder: PathBuf,
}

/// Finds a project without reading its services, so that mistakes in them do not matter. None if there is no compose
/// file.
pub fn locate(request: &Request, files: &dyn Files) -> Option<ProjectPlace> {
    let unreported = Diagnostics::default();
    let texts = Texts::new(files, &request.current_directory);
    let assembler = Assembler::new(&texts, &unreported);
    let part = discover::find(request, &assembler)?;
    let name = discover::project_name(request, &part, &assembler);
    Some(ProjectPlace { name, folder: part.folder }).filter(|place| !place.name.is_empty())
}

/// Reads a compose project.
///
/// # Errors
/// A file cannot be read or is not valid. The result has all problems, in the order of the files.
pub fn load(request: &Request, files: &dyn Files) -> Result<Loaded, Vec<Problem>> {
    let diagnostics = Diagnostics::default();
    let mut texts = Texts::new(files, &request.current_directory);
    texts.skips_service_pipes = request.creates_no_containers;
    let merged = merge_files(request, &Assembler::new(&texts, &diagnostics));
    let project = merged.as_ref().and_then(|merged| {
        let services =
            request.services.iter().map(|name| replicas::declared_name(&merged.document, name)).collect();
        let request = Request { services, ..request.clone() };
        let mut project = typed_project(&request, merged, &texts, &diagnostics)?;
        pipes::read_mounted(&mut project, &request, &texts, &diagnostics);
        Some(project)
    });
    let Some((merged, mut project)) = merged.zip(project).filter(|_| !diagnostics.has_problems()) else {
        return Err(diagnostics.finish().err().unwrap_or_default());
    };
    let mut canonical =
        Canonical::new(&merged.document, &merged.name, &merged.part.folder, SkippedSteps::default());
    canonical.select(&project, &[], SkippedSteps::default());
    replicas::expand(&mut project, request, &diagnostics);
    let (warnings, files, merged_files) = (diagnostics.finish()?, texts.into_paths(), merged.part.files);
    Ok(Loaded { project, warnings, files, merged_files, hashed_texts: canonical.hashed_texts() })
}

/// Turns a service of the project of `request` into a single task of it.
///
/// # Errors
/// A change is not valid, or one of its files cannot be read.
pub fn make_one_off(
    service: &mut Service,
    changes: &OneOffChanges,
    request: &Request,
    files: &dyn Files,
) -> Result<Vec<Warning>, Vec<Problem>> {
    let diagnostics = Diagnostics::default();
    let texts = Texts::new(files, &request.current_directory);
    let variables = project_variables(request, &texts);
    typed::one_off::change(service, changes, &variables, &Assembler::new(&texts, &diagnostics));
    diagnostics.finish()
}

/// The value of a variable of the shell, or else of the project's environment files.
pub fn variable(name: &str, request: &Request, files: &dyn Files) -> Option<String> {
    project_variables(request, &Texts::new(files, &request.current_directory)).get(name).map(str::to_owned)
}

fn project_variables(request: &Request, texts: &Texts<'_>) -> Arc<variables::Variables> {
    let found = discover::find(request, &Assembler::new(texts, &Diagnostics::default()));
    found.map_or_else(
        || Arc::new(variables::Variables::new(request.environment.clone())),
        |part| part.variables,
    )
}

/// Reads a compose project in order to show it. What only mesita cannot run is no problem here.
///
/// # Errors
/// The same as those of [`load`].
pub fn describe(
    request: &Request,
    files: &dyn Files,
    skipped: SkippedSteps,
) -> Result<Description, Vec<Problem>> {
    let diagnostics = Diagnostics::default();
    let texts = Texts::new(files, &request.current_directory);
    let mut assembler = Assembler::new(&texts, &diagnostics);
    assembler.keeps_variables = skipped.interpolation;
    let merged = merge_files(request, &assembler);
    let mut project = None;
    if let Some(merged) = merged.as_ref().filter(|_| !diagnostics.has_problems()) {
        let request = Request { creates_no_containers: skipped.env_files, ..request.clone() };
        project = typed_project(&request, merged, &texts, &diagnostics);
        diagnostics.forget(|problem| {
            is_limit_of_mesita(problem, &merged.document) || skipped.consistency && is_inconsistency(problem)
        });
    }
    if project.take_if(|_| skipped.interpolation).is_some() {
        // A value with a variable cannot be checked, but its key can.
        diagnostics.forget(|problem| !matches!(problem.kind, ProblemKind::UnknownKey { .. }));
    }
    let warnings = diagnostics.finish()?;
    let merged = merged.ok_or_else(Vec::new)?;
    let mut canonical = Canonical::new(&merged.document, &merged.name, &merged.part.folder, skipped);
    if let Some(project) = &project {
        canonical.select(project, &request.services, skipped);
    }
    let order = project.and_then(|project| typed::start_order(&project.services).ok());
    let start_order = order.unwrap_or_else(|| canonical.names("services"));
    Ok(Description { canonical, start_order, variables: merged.part.variables.own().clone(), warnings })
}

/// The variables of the shell and of the environment files, as far as they are known before any compose file is read. A
/// later [`load`] reports the problems of those files.
pub fn first_variables(request: &Request, files: &dyn Files) -> BTreeMap<String, String> {
    let (texts, unreported) = (Texts::new(files, &request.current_directory), Diagnostics::default());
    discover::first_variables(request, &Assembler::new(&texts, &unreported)).1.own().clone()
}

/// The `chosen` services and those that they depend on, or all services if none is chosen.
#[must_use]
pub fn needed_services(services: &BTreeMap<String, Service>, chosen: &[String]) -> BTreeSet<String> {
    let is_chosen = |(name, service): &(&String, &Service)| {
        chosen.is_empty() || chosen.iter().any(|one| one == *name || service.is_replica_of(one))
    };
    let mut next: Vec<&String> = services.iter().filter(is_chosen).map(|(name, _)| name).collect();
    let mut needed = BTreeSet::new();
    while let Some(name) = next.pop() {
        if let Some(service) = services.get(name)
            && needed.insert(name.clone())
        {
            next.extend(service.depends_on.keys());
        }
    }
    needed
}

/// The files of a project as one document.
struct Merged {
    name: String,
    part: Part,
    document: Node,
}

fn merge_files(request: &Request, assembler: &Assembler<'_>) -> Option<Merged> {
    let mut part = discover::find(request, assembler)?;
    let name = discover::project_name(request, &part, assembler);
    // Files can use the name as a variable.
    Arc::make_mut(&mut part.variables).set("COMPOSE_PROJECT_NAME", &name);
    let document = assembler.assemble_project(&part)?;
    Some(Merged { name, part, document })
}

fn typed_project(
    request: &Request,
    merged: &Merged,
    texts: &Texts<'_>,
    diagnostics: &Diagnostics,
) -> Option<Project> {
    let Merged { name, part, document } = merged;
    let choices = typed::Choices {
        name,
        folder: &part.folder,
        profiles: &discover::profiles(request, &part.variables),
        services: &request.services,
        needs_no_services: request.needs_no_services,
    };
    let mut project = typed::project(document, &choices, texts, diagnostics)?;
    let platform = part.variables.get("DOCKER_DEFAULT_PLATFORM").filter(|text| !text.is_empty());
    for service in project.services.values_mut().filter(|service| service.platform.is_none()) {
        service.platform = platform.map(str::to_owned);
    }
    let needed = needed_services(&project.services, &request.services);
    for name in
        project.services.keys().filter(|name| request.creates_no_containers || !needed.contains(*name))
    {
        let service = format!("services.{name}.");
        diagnostics.forget(|problem| {
            problem.path.strip_prefix(&service).is_some_and(|key| only_stops_container(&problem.kind, key))
        });
    }
    Some(project)
}

/// Whether a problem at `key` of a service matters only when the service gets a container.
fn only_stops_container(problem: &ProblemKind, key: &str) -> bool {
    match problem {
        ProblemKind::Unreadable { .. } => key.starts_with("env_file"),
        ProblemKind::MissingVariable { .. } => key.starts_with("secrets") || key.starts_with("configs"),
        ProblemKind::Unsupported { .. } => !key.starts_with("build"),
        ProblemKind::Invalid { expected, .. } => expected == typed::ABSOLUTE_TARGET,
        _ => false,
    }
}

/// Whether the file is valid, and only mesita cannot run it.
fn is_limit_of_mesita(problem: &Problem, document: &Node) -> bool {
    let service = || document.get("services")?.get(problem.path.strip_prefix("services.")?);
    match problem.kind {
        ProblemKind::Unsupported { .. }
        | ProblemKind::Refused { .. }
        // The interpolation has succeeded, so this is the variable of a secret or a config.
        | ProblemKind::MissingVariable { .. }
        | ProblemKind::Missing { key: "services" } => true,
        ProblemKind::Missing { .. } => service().is_some_and(|service| service.get("provider").is_some()),
        _ => false,
    }
}

/// Whether each value is valid, and only the parts of the project do not fit together.
fn is_inconsistency(problem: &Problem) -> bool {
    match problem.kind {
        ProblemKind::Undefined { .. } => problem.position.is_some(),
        ProblemKind::Missing { key } => key == "image or build",
        ProblemKind::DisabledService { .. } | ProblemKind::Conflict { .. } | ProblemKind::Cycle { .. } => {
            true
        }
        _ => false,
    }
}
