//! Builds a project's images once for all tests.
//!
//! Each image is tagged only as `test-SETTINGS-FILES`, using digests of the settings and of the files of all the
//! project's builds. As a result, a test skips the build if Docker already has the tag, tests with different build
//! arguments get different images, and the developer's image is left unchanged.

use std::collections::{BTreeMap, HashMap};

use bollard::Docker;
use bollard::query_parameters::{ListImagesOptionsBuilder, RemoveImageOptions};
use mesita_client::Reporter;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::Service;
use mesita_docker::engine::{RegistryLogins, find_image};
use mesita_images::{ImageEvent, ImageRequest};
use mesita_project::containers::engine_error;
use mesita_project::test_images::{DIGEST_DIGITS, TestImages};

use super::error::ProjectError;
use super::record;

/// The builds of a project.
pub(super) struct ImageBuilds {
    /// The services that have a build.
    services: BTreeMap<String, Service>,
    pub(super) images: TestImages,
}

impl ImageBuilds {
    /// Takes the builds out of a project, whose services then name the results. Reads the build contexts, and so blocks.
    pub(super) fn take_from(project: &mut Project) -> Self {
        let mut services = project.services.clone();
        services.retain(|_, service| service.build.is_some());
        let files =
            mesita_images::digest_of_files(services.values().filter_map(|service| service.build.as_ref()));
        // Without a digest, only the builder can tell what has changed.
        let files = files.unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()));
        let mut images = TestImages { project: project.name.clone(), ..TestImages::default() };
        images.rename_builds(&mut services, &files);
        images.use_in(&mut project.services);
        Self { services, images }
    }

    /// Builds the images unless the engine has them.
    pub(super) async fn provide(&self, client: &Docker, reporter: &dyn Reporter) -> Result<(), ProjectError> {
        if self.images.names.is_empty() {
            return Ok(());
        }
        // The lock also keeps another process from removing an image between this check and its use.
        let _lock = record::lock_builds().await?;
        let mut has_all = true;
        for name in self.images.names.values() {
            has_all &= find_image(client, name).await.map_err(ProjectError::of_request)?.is_some();
        }
        if has_all {
            return Ok(());
        }
        let logins = RegistryLogins::of_user();
        let request =
            ImageRequest { project: &self.images.project, services: &self.services, rebuild: true, logins };
        let show = |event| match event {
            ImageEvent::BuildStarted { services, .. } => {
                reporter.note(&format!("building the image for {services}"))
            }
            ImageEvent::BuildOutput { services, line } => tracing::debug!("{services}: {line}"),
            ImageEvent::Warning { text } => reporter.warning(&text),
            // The other events are progress, or failures that the result repeats.
            _ => {}
        };
        let built =
            Box::pin(mesita_images::prepare(&request, &mesita_images::ImageOptions::default(), &show)).await;
        built.map_err(|error| ProjectError::Image(ProjectError::from(error.for_client(true)).to_string()))?;
        for name in self.images.names.values() {
            if let Err(error) = remove_earlier(client, name).await {
                tracing::debug!(%error, "cannot remove an earlier version of {name}");
            }
        }
        Ok(())
    }
}

/// Removes the tags for the same settings and earlier files, unless a test uses them. Otherwise each edit would leave an image.
async fn remove_earlier(client: &Docker, name: &str) -> Result<(), ProjectError> {
    let beginning = &name[..name.len() - DIGEST_DIGITS];
    let filters = HashMap::from([("reference", vec![format!("{beginning}*")])]);
    let images = client
        .list_images(Some(ListImagesOptionsBuilder::new().filters(&filters).build()))
        .await
        .map_err(engine_error)?;
    let used = record::used_images()?;
    let tags: Vec<String> = images.into_iter().flat_map(|image| image.repo_tags).collect();
    for tag in tags {
        if tag.starts_with(beginning) && !used.contains(&tag) {
            client.remove_image(&tag, None::<RemoveImageOptions>, None).await.map_err(engine_error)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::options::ProjectOptions;
    use super::*;

    #[test]
    fn the_name_of_an_image_follows_the_inputs_of_its_build() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect("written");
        let web = "{build: {context: ., args: {A: '${A}'}}}";
        write("compose.yaml", &format!("name: shop\nservices: {{web: {web}, job: {{image: shop-web}}}}"));
        write("Dockerfile", "FROM scratch");
        write(".dockerignore", "*.log");
        let image = |argument: &str| {
            let mut project =
                ProjectOptions::new(folder.path()).var("A", argument).load().expect("valid").project;
            let builds = ImageBuilds::take_from(&mut project);
            assert_eq!(builds.services["web"].image, project.services["web"].image);
            assert_eq!(project.services["web"].image, project.services["job"].image);
            project.services["web"].image.clone().expect("a name")
        };
        let first = image("1");
        assert!(first.starts_with("shop-web:test-"), "{first}");
        write("ignored.log", "");
        assert_eq!(image("1"), first);
        assert_ne!(image("2"), first);
        write("main.py", "");
        assert_ne!(image("1"), first);
    }
}
