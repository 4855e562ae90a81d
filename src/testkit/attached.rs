//! Attaches a test to the isolated project that `mesita fault explore` injects faults into. If the test started its own
//! project, no fault would reach it.
//!
//! The exploration describes its project in an environment variable. The test reads the same files, and gets a
//! [`Project`] that it does not own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use mesita_client::cluster::target::Target;
use mesita_compose::reader::model::PullPolicy;
use mesita_project::test_images::TestImages;
use serde::{Deserialize, Serialize};

use super::addresses::PublishedPorts;
use super::definitions::{TestDefinitions, isolate_as};
use super::deployment::Deployment;
use super::error::ProjectError;
use super::folders::isolate_folders;
use super::options::ProjectOptions;
use super::ownership::OwnedProject;
use super::project::Project;
use super::remote::RemoteProject;
use super::test_cluster::TestCluster;

/// Has an [`ExploredProject`] as JSON.
pub(super) const EXPLORATION_VARIABLE: &str = "MESITA_EXPLORATION";

/// What the command of an exploration needs to know about the copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ExploredProject {
    /// The address of its cluster.
    cluster: String,
    name: String,
    /// The name in the files.
    original_name: String,
    /// The folder of the project.
    folder: PathBuf,
    /// The options of the exploration. Its files are empty if it has found them in the folder.
    files: Vec<PathBuf>,
    env_files: Vec<PathBuf>,
    profiles: Vec<String>,
    /// The image of each service that the copy has.
    images: BTreeMap<String, Option<String>>,
    ports: Option<PublishedPorts>,
    /// The addresses at which the exploration observes requests, each with its service and port.
    addresses: Vec<(String, u16, SocketAddr)>,
}

impl ExploredProject {
    pub(super) fn new(
        cluster: &TestCluster,
        project: &Project,
        original_name: &str,
        addresses: Vec<(String, u16, SocketAddr)>,
    ) -> Result<Self, ProjectError> {
        let definitions = project.definitions();
        let options = &definitions.options;
        let absolute = |path: &PathBuf| std::path::absolute(path).map_err(ProjectError::of_file(path));
        let services = definitions.loaded.project.services.iter();
        Ok(Self {
            cluster: cluster.target.address().to_owned(),
            name: project.name().to_owned(),
            original_name: original_name.to_owned(),
            folder: definitions.loaded.project.folder.clone(),
            files: options.paths()?,
            env_files: options.env_files.iter().map(absolute).collect::<Result<_, _>>()?,
            profiles: options.profiles.clone(),
            images: services.map(|(name, service)| (name.clone(), service.image.clone())).collect(),
            ports: definitions.ports.clone(),
            addresses,
        })
    }

    /// The copy that this process should test with these options. `None` outside of an exploration, and for another project.
    pub(super) fn for_test(options: &ProjectOptions) -> Result<Option<Self>, ProjectError> {
        let Ok(text) = std::env::var(EXPLORATION_VARIABLE) else { return Ok(None) };
        let copy: Self = serde_json::from_str(&text).map_err(|error| {
            ProjectError::Invalid(format!(
                "use the same version of mesita for the exploration and its tests ({error})"
            ))
        })?;
        Ok(copy.is_meant_by(options)?.then_some(copy))
    }

    /// The options with which the exploration has read the project.
    fn options(&self) -> ProjectOptions {
        let mut options = ProjectOptions::new(&self.folder).var("COMPOSE_PROJECT_NAME", &self.original_name);
        if !self.files.is_empty() {
            options.files.clone_from(&self.files);
        }
        options.env_files.clone_from(&self.env_files);
        options.profiles.clone_from(&self.profiles);
        options.project_directory = Some(self.folder.clone());
        options
    }

    fn is_meant_by(&self, options: &ProjectOptions) -> Result<bool, ProjectError> {
        let real = |paths: Vec<PathBuf>| {
            Vec::from_iter(paths.into_iter().map(|path| path.canonicalize().unwrap_or(path)))
        };
        let explored = real(self.options().paths()?);
        let wanted = real(options.paths()?);
        if wanted.iter().all(|file| !explored.contains(file)) {
            return Ok(false);
        }
        let has_other_profile = options.profiles.iter().any(|profile| !self.profiles.contains(profile));
        let difference = match options.first_change() {
            Some(change) => change,
            None if wanted != explored => "different files",
            None if has_other_profile => "a different profile",
            None => return Ok(true),
        };
        Err(ProjectError::Invalid(format!(
            "this test starts {} with {difference}, so it cannot use the project being explored; exclude \
             it from the command that `mesita fault explore` runs",
            self.original_name
        )))
    }

    /// A handle for the copy. Dropping it removes nothing.
    pub(super) async fn attach(
        self,
        cluster: &TestCluster,
        asked: &ProjectOptions,
    ) -> Result<Project, ProjectError> {
        let reporter = &*cluster.reporter;
        let options = self.options().services(self.images.keys()).timeout(asked.timeout);
        let read_options = options.clone();
        let reading = tokio::task::spawn_blocking(move || read_options.load());
        let mut loaded = reading.await.map_err(ProjectError::of_request)??;
        for (name, service) in loaded.project.services.iter_mut() {
            service.image = self.images.get(name).cloned().flatten();
            service.build = None;
            service.pull_policy = PullPolicy::Never;
        }
        // The exploration has reported the warnings.
        isolate_as(&self.name, &mut loaded, &options);
        isolate_folders(&mut loaded.project, &BTreeMap::new(), reporter).await?;
        let definitions = TestDefinitions::new(loaded, options, self.ports, reporter).await?;
        let remote = RemoteProject::connect(&Target::at(&self.cluster), &self.name).await?;
        let ownership = OwnedProject::borrow(remote.clone(), Arc::clone(&cluster.reporter))?;
        let observed = self.addresses.into_iter().map(|(service, port, address)| ((service, port), address));
        let mut deployment = Deployment::new(remote, definitions, Arc::clone(&cluster.reporter), &ownership);
        deployment.observed = observed.collect();
        Ok(Project::new(deployment, ownership, TestImages::default(), Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_gets_the_copy_only_if_it_asks_for_the_same_services() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in ["compose.yaml", "other.yaml"] {
            std::fs::write(path(name), "").unwrap();
        }
        let copy = ExploredProject {
            cluster: String::new(),
            name: "shop-1".to_owned(),
            original_name: "shop".to_owned(),
            folder: folder.path().to_owned(),
            files: Vec::new(),
            env_files: Vec::new(),
            profiles: vec!["jobs".to_owned()],
            images: BTreeMap::new(),
            ports: None,
            addresses: Vec::new(),
        };
        let same = || ProjectOptions::new(folder.path());
        for options in
            [same(), ProjectOptions::new(path("./compose.yaml")), same().profile("jobs").services(["db"])]
        {
            assert!(copy.is_meant_by(&options).unwrap());
        }
        for options in [ProjectOptions::new(path("other.yaml")), ProjectOptions::container("db", "db", [])] {
            assert!(!copy.is_meant_by(&options).unwrap());
        }
        for (options, expected) in [
            (same().file(path("other.yaml")), "different files"),
            (same().var("A", "1"), "variables"),
            (same().service_env("db", "A", "1"), "an override"),
            (same().profile("debug"), "a different profile"),
        ] {
            let refusal = copy.is_meant_by(&options).unwrap_err().to_string();
            assert!(refusal.contains(&format!("starts shop with {expected}")), "{refusal}");
        }
    }
}
