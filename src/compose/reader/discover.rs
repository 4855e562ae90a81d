//! Finds a project's files, directory, variables and name, using the same search order as Docker Compose.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::assemble::{Assembler, Part};
use super::node::{Node, ScalarKind};
use super::problem::{Diagnostics, ProblemKind, WarningKind};
use super::substitute::substitute;
use super::variables::Variables;
use super::{Request, yaml};

/// Names of compose files. The first one that exists is used.
pub const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Names of files that are merged into the compose file beside them. The first one that exists is used.
pub const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Finds the files, the folder and the variables of a project. None if there is no file; the problem is reported.
pub(super) fn find(request: &Request, assembler: &Assembler<'_>) -> Option<Part> {
    let texts = assembler.texts;
    let given: Vec<PathBuf> = request.files.iter().map(|file| texts.absolute(file)).collect();
    let chosen_folder = request.project_directory.as_ref().map(|folder| texts.absolute(folder));
    let (first_folder, mut variables) = first_variables(request, assembler);
    let listed = variables.get("COMPOSE_FILE").unwrap_or_default();
    let separator = variables.non_empty("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    let listed =
        listed.split(separator).filter(|file| !file.is_empty()).map(|file| texts.absolute(Path::new(file)));
    let mut files = if given.is_empty() { listed.collect() } else { given };
    if files.is_empty() {
        files = search(&first_folder, assembler)?;
    }
    let folder = chosen_folder.or_else(|| folder_of(&files)).unwrap_or_else(|| texts.current.to_owned());
    if folder != first_folder {
        read_env_files(request, &folder, assembler, &mut variables);
    }
    Some(Part { files, folder, variables: Arc::new(variables) })
}

/// The folder at which the search begins, and its variables. They can name the compose files, so they are read first.
pub(super) fn first_variables(request: &Request, assembler: &Assembler<'_>) -> (PathBuf, Variables) {
    let texts = assembler.texts;
    let given: Vec<PathBuf> = request.files.iter().map(|file| texts.absolute(file)).collect();
    let chosen = request.project_directory.as_ref().map(|folder| texts.absolute(folder));
    let folder = chosen.or_else(|| folder_of(&given)).unwrap_or_else(|| texts.current.to_owned());
    let mut variables = Variables::new(request.environment.clone());
    read_env_files(request, &folder, assembler, &mut variables);
    (folder, variables)
}

fn folder_of(files: &[PathBuf]) -> Option<PathBuf> {
    files.iter().find(|file| *file != Path::new("-"))?.parent().map(Path::to_owned)
}

/// Adds the variables of the chosen environment files, or of `.env` in `folder`. Existing variables win.
fn read_env_files(request: &Request, folder: &Path, assembler: &Assembler<'_>, variables: &mut Variables) {
    let texts = assembler.texts;
    let mut values = BTreeMap::new();
    let named = variables.non_empty("COMPOSE_ENV_FILES").unwrap_or_default();
    let named = named.split(',').filter(|file| !file.is_empty()).map(PathBuf::from);
    let chosen: Vec<PathBuf> =
        if request.env_files.is_empty() { named.collect() } else { request.env_files.clone() };
    for file in chosen.iter().map(|file| texts.absolute(file)) {
        if let Err(error) = texts.read(&file) {
            assembler.diagnostics.problem_outside(texts.unreadable(&file, &error));
        }
        assembler.read_env_file(&file, variables, &mut values);
    }
    let is_disabled =
        variables.get("COMPOSE_DISABLE_ENV_FILE").is_some_and(|value| ["1", "true"].contains(&value));
    if chosen.is_empty() && !is_disabled {
        assembler.read_default_env_file(folder, variables, &mut values);
    }
    variables.add_missing(values);
}

/// Looks for a compose file in a folder and those above it.
fn search(start: &Path, assembler: &Assembler<'_>) -> Option<Vec<PathBuf>> {
    let files = assembler.texts.files;
    for folder in start.ancestors() {
        let names = files.names(folder);
        let Some(main) = first_of(&FILE_NAMES, &names, folder, assembler) else { continue };
        let other = first_of(&OVERRIDE_NAMES, &names, folder, assembler);
        return Some([Some(main), other].into_iter().flatten().collect());
    }
    let is_yaml = |name: &String| {
        let extension = Path::new(name).extension().unwrap_or_default();
        extension == "yaml" || extension == "yml"
    };
    let mut found: Vec<String> = files.names(start).into_iter().filter(is_yaml).collect();
    found.sort();
    found.truncate(5);
    assembler.diagnostics.problem_outside(ProblemKind::NoComposeFile { folder: start.to_owned(), found });
    None
}

/// The first known name that exists. Others are ignored, with a warning.
fn first_of(known: &[&str], names: &[String], folder: &Path, assembler: &Assembler<'_>) -> Option<PathBuf> {
    let mut existing = known.iter().filter(|name| names.iter().any(|other| other == *name));
    let used = folder.join(existing.next()?);
    for ignored in existing {
        let name = |path: &Path| assembler.texts.name(path).to_path_buf();
        let kind = WarningKind::IgnoredFile { ignored: name(&folder.join(ignored)), used: name(&used) };
        assembler.diagnostics.warning(None, "", kind);
    }
    Some(used)
}

/// The project's name: the chosen one, `COMPOSE_PROJECT_NAME`, `name` in the last file that has it, or the folder's.
pub(super) fn project_name(request: &Request, part: &Part, assembler: &Assembler<'_>) -> String {
    let chosen = request.project_name.as_deref().or_else(|| part.variables.non_empty("COMPOSE_PROJECT_NAME"));
    if let Some(name) = chosen {
        if normalized(name) != name || name.is_empty() {
            let expected =
                "lowercase letters, digits, `-` and `_`, starting with a letter or digit".to_owned();
            let found = format!("the project name {name:?}");
            assembler.diagnostics.problem_outside(ProblemKind::Invalid { found, expected });
        }
        return name.to_owned();
    }
    let written = match name_in_files(part, assembler) {
        Some(Ok(name)) => normalized(&name),
        // The name of the folder would mean another project. Reading the files reports the variable.
        Some(Err(UnknownName)) => return String::new(),
        None => String::new(),
    };
    let folder = part.folder.file_name().unwrap_or_default().to_string_lossy();
    let name = if written.is_empty() { normalized(&folder) } else { written };
    if name.is_empty() {
        let found = format!("the directory name {folder:?} as the project name");
        let expected = "Latin letters or digits; add `name: NAME` to the compose file, or set --project-name or \
             COMPOSE_PROJECT_NAME";
        assembler.diagnostics.problem_outside(ProblemKind::Invalid { found, expected: expected.to_owned() });
    }
    name
}

/// The name in a file needs a variable that is not set.
struct UnknownName;

/// `name` of the last file that has it. Its problems are not reported, because the files are read again.
fn name_in_files(part: &Part, assembler: &Assembler<'_>) -> Option<Result<String, UnknownName>> {
    let unreported = Diagnostics::default();
    let reader = Assembler::new(assembler.texts, &unreported);
    let documents = part.files.iter().filter_map(|file| {
        reader.documents(file, &part.folder, &part.variables).or_else(|| line_with_name(file, part, &reader))
    });
    let names = documents.flatten().filter_map(|document| {
        let name = document.get("name")?.scalar()?;
        if name.kind != ScalarKind::Text {
            return Some(Ok(name.text.clone()));
        }
        Some(
            substitute(&name.text, &|variable| part.variables.get(variable), &mut |_| {})
                .map_err(|_| UnknownName),
        )
    });
    names.last()
}

/// Parses only the line with `name` of a file that has a syntax error. Such a project can still be found and stopped.
fn line_with_name(file: &Path, part: &Part, reader: &Assembler<'_>) -> Option<Vec<Node>> {
    let text = reader.texts.read(file).ok()?;
    let line = text.lines().find(|line| line.starts_with("name:"))?;
    yaml::parse(line, &reader.source(file, &part.folder, &part.variables), reader.diagnostics)
}

/// The name in lower case, without characters that a project's name cannot have.
fn normalized(name: &str) -> String {
    let is_valid =
        |letter: &char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-_".contains(*letter);
    let valid: String = name.to_lowercase().chars().filter(is_valid).collect();
    valid.trim_start_matches(['-', '_']).to_owned()
}

/// The active profiles: the chosen ones, or those in `COMPOSE_PROFILES`.
pub(super) fn profiles(request: &Request, variables: &Variables) -> Vec<String> {
    if !request.profiles.is_empty() {
        return request.profiles.clone();
    }
    let list = variables.get("COMPOSE_PROFILES").unwrap_or_default();
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
