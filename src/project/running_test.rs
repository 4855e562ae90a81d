//! Keeps the commands that run inside `mesita with --isolate` away from the developer's data.
//!
//! Such a command reads the Compose files again, and they name the developer's volumes, directories and images. So
//! every place that loads a project calls [`confine`], and every deployment passes [`check_folders`].

use mesita_client::{ClientError, Result};
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{Mount, MountSource};

use crate::digest::sha256;
use crate::isolation::{Isolation, Purpose, isolate};
use crate::test_images::TestImages;

/// The environment variable that tells a command the name of the isolated project under test.
pub const ISOLATED_PROJECT_VARIABLE: &str = "MESITA_ISOLATED_PROJECT";

/// The environment variable with the [`TestImages`] of that project, as JSON.
pub const ISOLATED_IMAGES_VARIABLE: &str = "MESITA_ISOLATED_IMAGES";

/// Returns `true` if this process is a command that is testing the isolated project with this name.
///
/// That project's services already exist, and their definitions differ from the Compose files.
#[must_use]
pub fn is_isolated_project(project: &str) -> bool {
    std::env::var(ISOLATED_PROJECT_VARIABLE).is_ok_and(|name| name == project)
}

/// Gives the project under test the names of the test's volumes, networks and images. Other projects are unchanged.
pub fn confine(project: &mut Project) {
    if is_isolated_project(&project.name) {
        let name = project.name.clone();
        // The start of the test has reported the warnings.
        isolate(project, &Isolation { name: &name, published: &[], purpose: Purpose::Test });
        // A program that sets the project's variable itself has built no images.
        let built =
            std::env::var(ISOLATED_IMAGES_VARIABLE).ok().and_then(|text| serde_json::from_str(&text).ok());
        use_test_images(
            project,
            built.unwrap_or_else(|| TestImages { project: name, ..TestImages::default() }),
        );
    }
}

/// Replaces the developer's images with those that the test has built. Any other build, such as that of a service with
/// a profile, runs each time, and has one tag for all tests in this directory.
fn use_test_images(project: &mut Project, mut images: TestImages) {
    images.use_in(&mut project.services);
    images.rename_builds(&mut project.services, &sha256(project.folder.as_os_str().as_encoded_bytes()));
    images.use_in(&mut project.services);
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
