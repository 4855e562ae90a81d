//! The options that a test can set for its project, and the loading of the project's Compose files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesita_client::local::folder::{self, DiskFiles};
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_compose::reader::{FILE_NAMES, FileError, Files, Loaded, OVERRIDE_NAMES, Request};
use mesita_project::selection::select;
use serde_json::{Value, json};

use super::error::ProjectError;

/// How long an operation may take unless the test says otherwise. A database may need a minute on a busy machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// A project's Compose files, and the changes that a test makes to them. A path can be converted into `ProjectOptions`.
#[derive(Clone, Debug)]
#[must_use]
pub struct ProjectOptions {
    pub(super) files: Vec<PathBuf>,
    overrides: Vec<String>,
    pub(super) profiles: Vec<String>,
    pub(super) services: Vec<String>,
    variables: BTreeMap<String, String>,
    pub(super) env_files: Vec<PathBuf>,
    pub(super) project_directory: Option<PathBuf>,
    pub(super) published: Vec<(String, u16)>,
    /// As in [`Request::replica_counts`].
    pub(super) replica_counts: BTreeMap<String, u32>,
    pub(super) timeout: Duration,
}

impl ProjectOptions {
    /// Creates options from a Compose file, or from a directory that contains one.
    ///
    /// For a directory, `compose.override.yaml` is also loaded. Relative paths are resolved against the current
    /// directory, which `cargo test` sets to the package root.
    pub fn new(path: impl AsRef<Path>) -> Self {
        Self {
            files: vec![path.as_ref().to_owned()],
            overrides: Vec::new(),
            profiles: Vec::new(),
            services: Vec::new(),
            variables: BTreeMap::new(),
            env_files: Vec::new(),
            project_directory: None,
            published: Vec::new(),
            replica_counts: BTreeMap::new(),
            timeout: DEFAULT_TIMEOUT,
        }
    }

    /// Creates options for a single-service project without a Compose file. The service runs `image` and publishes
    /// these TCP ports.
    ///
    /// Use [`Self::service_env`] and [`Self::override_yaml`] to add settings.
    pub fn container(service: &str, image: &str, ports: impl IntoIterator<Item = u16>) -> Self {
        let ports = Vec::from_iter(ports.into_iter().map(|port| port.to_string()));
        let project =
            json!({ "name": "container", "services": { service: { "image": image, "ports": ports } } });
        Self { files: Vec::new(), ..Self::new("") }.override_yaml(literal(&project))
    }

    /// Sets an environment variable in a service's containers.
    pub fn service_env(self, service: &str, name: &str, value: &str) -> Self {
        self.override_yaml(literal(&json!({ "services": { service: { "environment": { name: value } } } })))
    }

    /// Overrides a service's command.
    pub fn service_command(self, service: &str, words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let words = Vec::from_iter(words.into_iter().map(Into::<String>::into));
        self.override_yaml(literal(&json!({ "services": { service: { "command": words } } })))
    }

    /// The files as absolute paths, without the overrides.
    pub(super) fn paths(&self) -> Result<Vec<PathBuf>, ProjectError> {
        let current_directory = folder::request()?.current_directory;
        let mut files = Vec::new();
        for path in &self.files {
            files.extend(compose_files(&current_directory.join(path))?);
        }
        Ok(files)
    }

    /// The first option that makes the services differ from those of the files.
    pub(super) fn first_change(&self) -> Option<&'static str> {
        let changes = [
            (self.overrides.is_empty(), "an override"),
            (self.variables.is_empty(), "variables"),
            (self.env_files.is_empty(), "an env file"),
            (self.published.is_empty(), "additional published ports"),
        ];
        changes.into_iter().find(|(is_unchanged, _)| !is_unchanged).map(|(_, name)| name)
    }

    /// The project that the command line names, or else that of the current folder.
    pub(super) fn of_command_line() -> Result<Self, ProjectError> {
        let Request { files, profiles, env_files, project_directory, .. } = folder::request()?;
        Ok(Self { files, profiles, env_files, project_directory, ..Self::new("") })
    }

    /// Merges another Compose file into the previous ones, like an additional `-f` flag.
    pub fn file(mut self, path: impl AsRef<Path>) -> Self {
        self.files.push(path.as_ref().to_owned());
        self
    }

    /// Merges this YAML into the Compose files, as if it were the last file.
    pub fn override_yaml(mut self, text: impl Into<String>) -> Self {
        self.overrides.push(text.into());
        self
    }

    /// Enables a profile, so that its services are also started.
    pub fn profile(mut self, name: impl Into<String>) -> Self {
        self.profiles.push(name.into());
        self
    }

    /// Starts only these services and their dependencies.
    pub fn services(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.services.extend(names.into_iter().map(Into::into));
        self
    }

    /// Sets a variable for `${NAME}` interpolation in the Compose files. It takes precedence over the process
    /// environment, which is not modified.
    pub fn var(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Reads variables from this file instead of `.env`.
    pub fn env_file(mut self, path: impl AsRef<Path>) -> Self {
        self.env_files.push(path.as_ref().to_owned());
        self
    }

    /// Publishes a TCP port that is not listed in `ports` or `expose`, so that the test can reach it.
    pub fn publish(mut self, service: impl Into<String>, port: u16) -> Self {
        self.published.push((service.into(), port));
        self
    }

    /// Sets the timeout for startup, and for each later operation that does not have its own.
    ///
    /// The default is two minutes. Time spent building and pulling images is not counted.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Reads the project, with only the chosen services enabled.
    pub(super) fn load(&self) -> Result<Loaded, ProjectError> {
        let Request { current_directory, mut environment, .. } = folder::request()?;
        environment.extend(self.variables.clone());
        let mut files = self.paths()?;
        let names = (1..).map(|number| current_directory.join(format!("(override {number})")));
        let texts = WithOverrides(names.zip(&self.overrides).collect());
        files.extend(texts.0.iter().map(|(path, _)| path.clone()));
        let request = Request {
            current_directory,
            files,
            environment,
            profiles: self.profiles.clone(),
            services: self.services.clone(),
            replica_counts: self.replica_counts.clone(),
            env_files: self.env_files.clone(),
            project_directory: self.project_directory.clone(),
            ..Request::default()
        };
        let mut loaded = folder::load_from(&request, &texts)?;
        select(&mut loaded.project, &self.services, true);
        let services = &loaded.project.services;
        let named = self.services.iter().chain(self.published.iter().map(|(service, _)| service));
        let named = ReplicaSets::of_files(&loaded.project).expand(&Vec::from_iter(named.cloned()));
        if let Some(name) = named.iter().find(|name| !services.contains_key(*name)) {
            return Err(ProjectError::NoSuchService {
                name: name.clone(),
                known: services.keys().cloned().collect(),
            });
        }
        if services.is_empty() {
            return Err(ProjectError::Definition(
                "the project has no enabled services; select a profile".to_owned(),
            ));
        }
        Ok(loaded)
    }
}

impl<P: AsRef<Path>> From<P> for ProjectOptions {
    fn from(path: P) -> Self {
        Self::new(path)
    }
}

/// A compose file in which no `$` begins a variable.
fn literal(document: &Value) -> String {
    document.to_string().replace('$', "$$")
}

/// The file itself, or those of a folder. The folders above it do not count: a test must not start another project.
fn compose_files(path: &Path) -> Result<Vec<PathBuf>, ProjectError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let find = |names: &[&str]| names.iter().map(|name| path.join(name)).find(|file| file.exists());
    let Some(main) = find(&FILE_NAMES) else {
        return Err(ProjectError::Definition(format!(
            "no compose.yaml found in {}; pass the path of a Compose file or its directory",
            path.display()
        )));
    };
    let mut files = vec![main];
    files.extend(find(&OVERRIDE_NAMES));
    Ok(files)
}

/// The files on this machine, and texts that stand in for further ones.
struct WithOverrides<'a>(Vec<(PathBuf, &'a String)>);

impl Files for WithOverrides<'_> {
    fn read_text(&self, path: &Path) -> Result<String, FileError> {
        match self.0.iter().find(|(name, _)| name == path) {
            Some((_, text)) => Ok((*text).clone()),
            None => DiskFiles.read_text(path),
        }
    }

    fn is_pipe(&self, path: &Path) -> bool {
        DiskFiles.is_pipe(path)
    }

    fn names(&self, folder: &Path) -> Vec<String> {
        DiskFiles.names(folder)
    }
}

/// The project of a compose file with this text.
#[cfg(test)]
pub(super) fn project_of(text: &str) -> mesita_compose::reader::Project {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("compose.yaml"), format!("name: shop\n{text}")).expect("written");
    ProjectOptions::new(folder.path()).load().expect("valid").project
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_changes_the_files_of_a_folder_in_code() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect("written");
        let options = ProjectOptions::new(folder.path());
        assert!(options.load().expect_err("it is empty").to_string().contains("no compose.yaml found"));
        write("compose.yaml", "name: shop\nservices: {web: {image: 'web:${TAG}'}, db: {image: db}}");
        write("compose.override.yaml", "services: {web: {user: a, hostname: a}}");
        write(".env", "TAG=file");
        let options = options.var("TAG", "code").override_yaml("services: {web: {user: b}}");
        let services = options.clone().services(["web"]).load().expect("valid").project.services;
        assert_eq!(Vec::from_iter(services.keys()), ["web"]);
        let web = &services["web"];
        let found = [&web.image, &web.process.user, &web.networking.hostname].map(Option::as_deref);
        assert_eq!(found, [Some("web:code"), Some("b"), Some("a")]);
        let problem = |options: ProjectOptions| options.load().expect_err("a mistake").to_string();
        assert!(problem(options.clone().publish("wbe", 80)).ends_with("did you mean \"web\"?"));
        assert!(problem(options.override_yaml("services: {web: {imgae: a}}")).contains("(override 2):1"));
    }
}
