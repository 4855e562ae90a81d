//! Determines which project `down` stops. `down` needs only the project name, so a missing or invalid compose file only
//! limits what is known about the project.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::local::project_state::{DeploymentRecord, ProjectState};
use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::local::folder;
use mesita_client::local::pipes;
use mesita_client::local::project::Project;
use mesita_client::local::record::{EngineChoice, ProjectRecord};
use mesita_client::{ClientError, Result};
use mesita_compose::reader::{self, Request};

/// The project to stop.
pub(super) struct ProjectToStop {
    /// Its name decides whose volumes are removed, so it is the name under which the services run. Its folder is empty if
    /// the command runs in an unrelated one.
    pub(super) project: Project,
    /// What its compose file says, if that can be read.
    pub(super) definition: Option<reader::Project>,
    /// Why its compose file cannot be read, if it has one.
    pub(super) file_error: Option<ClientError>,
}

impl ProjectToStop {
    /// Finds the project with the name that the user gives, else that of the files, else that of the current folder.
    /// `has_address` says that the user names a cluster, so that killed clusters of this machine play no part.
    ///
    /// # Errors
    /// The name is not valid, or the files give none.
    pub(super) fn find(name: Option<String>, files: &[PathBuf], has_address: bool) -> Result<Self> {
        let request = Request { files: files.to_vec(), ..folder::request()? };
        let mut records: Vec<ProjectRecord> = clusters::list().iter().map(RunningCluster::record).collect();
        if !has_address {
            records.extend(ProjectState::list().into_iter().filter_map(|state| state.started));
        }
        let project = match name.or_else(folder::chosen_name) {
            Some(name) => with_name(name, &request, records)?,
            None if files.is_empty() => of_current_folder(&request, records)?,
            None => of_files(&request)?,
        };
        let request = Request { project_name: project.name.clone(), creates_no_containers: true, ..request };
        // The file of another project would name the wrong volumes.
        let is_own_file = folder::locate(&request).is_some_and(|found| found.folder == project.folder);
        let mut found = Self { project, definition: None, file_error: None };
        if is_own_file {
            match folder::load(&request) {
                Ok(mut loaded) => {
                    crate::running_test::confine(&mut loaded.project);
                    found.definition = Some(loaded.project);
                }
                Err(error) => found.file_error = Some(error),
            }
        }
        Ok(found)
    }

    /// Names of the volumes that the compose file creates.
    pub(super) fn own_volumes(&self) -> BTreeSet<String> {
        self.volumes().filter(|volume| !volume.is_external).map(|volume| volume.name.clone()).collect()
    }

    /// Names of the volumes that the compose file declares as external.
    pub(super) fn external_volumes(&self) -> BTreeSet<String> {
        self.volumes().filter(|volume| volume.is_external).map(|volume| volume.name.clone()).collect()
    }

    fn volumes(&self) -> impl Iterator<Item = &reader::model::Volume> {
        self.definition.iter().flat_map(|definition| definition.volumes.values())
    }
}

/// The project with the name that the user gives. It gets the current folder only if the files there, or the `records` of
/// clusters and deployments, show that the folder belongs to it.
fn with_name(name: String, request: &Request, records: Vec<ProjectRecord>) -> Result<Project> {
    let is_valid =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-_".contains(letter);
    if !name.starts_with(|letter: char| letter.is_ascii_alphanumeric()) || !name.chars().all(is_valid) {
        return Err(ClientError::usage(format!("the project name {name:?} is not valid")).hint(
            "a name can contain only lowercase letters, digits, `-` and `_`; run `mesita projects` to list \
             the running projects",
        ));
    }
    let name = Some(name);
    let of_file = folder::locate(request);
    let here = match &of_file {
        Some(found) => found.folder.clone(),
        None => folder::current()?.folder,
    };
    let deployed = DeploymentRecord::list().into_iter().map(|deployed| deployed.record);
    let is_of_folder = !request.files.is_empty()
        || of_file.is_some_and(|found| found.name == name)
        || records
            .into_iter()
            .chain(deployed)
            .any(|record| record.project.name == name && record.project.folder == here);
    Ok(Project { name, folder: if is_of_folder { here } else { PathBuf::new() } })
}

/// The project of the files that the user names.
fn of_files(request: &Request) -> Result<Project> {
    let use_name = "use --project-name to stop a project without its files";
    if let Some(missing) = request.files.iter().find(|file| !file.is_file() && !pipes::is_pipe(file)) {
        return Err(ClientError::usage(format!("{} is not a file", missing.display())).hint(use_name));
    }
    folder::locate(request)
        .ok_or_else(|| ClientError::usage("cannot determine the project name from the files").hint(use_name))
}

/// The project of the current folder: under the name with which it was started, else the only one that was deployed from here.
fn of_current_folder(request: &Request, records: Vec<ProjectRecord>) -> Result<Project> {
    let here = folder::as_started(records.into_iter())?;
    if here.name.is_some() {
        return Ok(here);
    }
    let engine = EngineChoice::current();
    let deployed = DeploymentRecord::list().into_iter().map(|deployed| deployed.record);
    let mut deployed = deployed.filter(|record| record.is(&here, &engine));
    if let (Some(only), None) = (deployed.next(), deployed.next()) {
        return Ok(only.project);
    }
    if folder::has_compose_file(request) && clusters::of_project(&here).is_none() {
        return Err(ClientError::usage(
            "cannot determine the project name from the compose file or its directory",
        )
        .hint(
            "specify the project with `mesita down --project-name NAME`; run `mesita projects` to list the \
             running projects",
        ));
    }
    folder::meant()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mistake_of_a_compose_file_is_kept_for_a_warning() {
        let folder = tempfile::tempdir().expect("a directory");
        let files = [folder.path().join("compose.yaml")];
        let find = |key: &str| {
            let volumes = "volumes: {data: {}, kept: {external: true}}";
            let text = format!(
                "name: shop\nservices: {{db: {{{key}: a, volumes: ['data:/a', 'kept:/b']}}}}\n{volumes}"
            );
            std::fs::write(&files[0], text).expect("written");
            ProjectToStop::find(None, &files, true).expect("the name is enough")
        };
        let valid = find("image");
        assert_eq!(Vec::from_iter(valid.own_volumes()), ["shop_data"]);
        assert_eq!(Vec::from_iter(valid.external_volumes()), ["kept"]);
        assert_eq!(valid.file_error, None);
        assert!(find("imgae").file_error.is_some_and(|error| error.message.contains("imgae")));
    }
}
