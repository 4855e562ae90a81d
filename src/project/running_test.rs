//! Keeps the commands that run inside `mesita with --isolate` away from the developer's data.
//!
//! Such a command reads the Compose files again, and they name the developer's volumes and directories. So every place
//! that loads a project calls [`confine`], and every deployment passes [`check_folders`].

use mesita_client::{ClientError, Result};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{Mount, MountSource};

use crate::isolation::{Isolation, Purpose, isolate};

/// The environment variable that tells a command the name of the isolated project under test.
pub const ISOLATED_PROJECT_VARIABLE: &str = "MESITA_ISOLATED_PROJECT";

/// Returns `true` if this process is a command that is testing the isolated project with this name.
///
/// That project's services already exist, and their definitions differ from the Compose files.
#[must_use]
pub fn is_isolated_project(project: &str) -> bool {
    std::env::var(ISOLATED_PROJECT_VARIABLE).is_ok_and(|name| name == project)
}

/// Gives the project under test the names of the test's volumes and networks. Other projects are unchanged.
pub fn confine(project: &mut Project) {
    if is_isolated_project(&project.name) {
        let name = project.name.clone();
        // The start of the test has reported the warnings.
        isolate(project, &Isolation { name: &name, published: &[], purpose: Purpose::Test });
    }
}

/// Rejects the project under test if its services would write to directories that the test may have replaced.
pub(crate) fn check_folders(project: &Project) -> Result<()> {
    if project.has_isolated_folders || !is_isolated_project(&project.name) {
        return Ok(());
    }
    let folder = |mount: &Mount| match &mount.source {
        MountSource::Bind(bind) => Some(bind.path.clone()),
        MountSource::Volume { name: Some(key), .. } => {
            Some(project.volumes.get(key)?.bound_folder()?.to_owned())
        }
        _ => None,
    };
    for (name, service) in &project.services {
        let is_shared =
            |mount: &&Mount| mount.is_read_only || service.folders.shared_in_tests.contains(&mount.target);
        if let Some(path) = service.mounts.iter().filter(|mount| !is_shared(mount)).find_map(folder) {
            let problem = format!(
                "this would recreate {name} inside an isolated test with write access to {}",
                path.display()
            );
            return Err(ClientError::usage(problem).hint(
                "the test has already created its services; use `mesita compose start`, `restart` or `run`",
            ));
        }
    }
    Ok(())
}
