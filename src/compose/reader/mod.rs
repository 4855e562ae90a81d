//! Reads compose files: the Compose Specification, as docker compose reads it.
//!
//! [`load`] turns a [`Request`] into a [`Project`], which is merged, complete and checked:
//!
//! 1. `discover::find` finds the files, the project's folder and its variables (the shell's win over `.env`).
//! 2. `assemble::Assembler::assemble_project` makes one document of all files. For each, `yaml::parse` builds a tree of nodes
//!    that know their place, `interpolate::interpolate` replaces variables, and `merge::merge` joins it with what
//!    `include`, `extends` and earlier files have.
//! 3. `typed::project` reads the document as types, through cursors that know their path. It reports unknown keys,
//!    invalid values and missing references, all of them at once.
//!
//! Each value keeps its place, its folder and its variables when documents are merged. So a relative path in an
//! included file means the same there as here, and a problem names the line that the user wrote.
//!
//! Keys that the specification has and mesita cannot honour are in the table of `not_honoured`; each use is a
//! [`Warning`].
//!
//! This module does not turn services into apps, and it uses no disk: the caller passes [`Files`].

mod assemble;
mod cursor;
mod discover;
mod document;
mod env_file;
mod interpolate;
mod merge;
pub mod model;
mod node;
mod not_honoured;
mod problem;
mod spacing;
mod substitute;
mod summary;
#[cfg(test)]
pub(crate) mod tests;
mod texts;
mod typed;
mod units;
mod variables;
mod yaml;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

pub use document::read_document;
pub use model::Project;
pub use problem::{Definition, Position, Problem, ProblemKind, Warning, WarningKind};
pub use summary::summaries;
pub use texts::{FileError, Files};
pub use typed::one_off::OneOffChanges;

use self::assemble::Assembler;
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
    /// Environment files, instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The environment of the shell.
    pub environment: BTreeMap<String, String>,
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
    let texts = Texts::new(files, &request.current_directory);
    let project = load_project(request, &texts, &diagnostics);
    let warnings = diagnostics.finish()?;
    // Without a project there is a problem.
    let project = project.ok_or_else(Vec::new)?;
    Ok(Loaded { project, warnings, files: texts.into_paths() })
}

/// Turns a service of the project of `request` into a single task of it.
///
/// # Errors
/// A change is not valid, or one of its files cannot be read.
pub fn make_one_off(
    service: &mut model::Service,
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

fn load_project(request: &Request, texts: &Texts<'_>, diagnostics: &Diagnostics) -> Option<Project> {
    let assembler = Assembler::new(texts, diagnostics);
    let mut part = discover::find(request, &assembler)?;
    let name = discover::project_name(request, &part, &assembler);
    // Files can use the name as a variable.
    Arc::make_mut(&mut part.variables).set("COMPOSE_PROJECT_NAME", &name);
    let document = assembler.assemble_project(&part)?;
    let choices = typed::Choices {
        name: &name,
        folder: &part.folder,
        profiles: &discover::profiles(request, &part.variables),
        services: &request.services,
    };
    let mut project = typed::project(&document, &choices, texts, diagnostics)?;
    let platform = part.variables.get("DOCKER_DEFAULT_PLATFORM").filter(|text| !text.is_empty());
    for service in project.services.values_mut().filter(|service| service.platform.is_none()) {
        service.platform = platform.map(str::to_owned);
    }
    Some(project)
}
