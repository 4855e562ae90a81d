//! `mesita compose config --resolve-image-digests` and `--lock-image-digests`.

use std::collections::BTreeMap;
use std::fmt::Display;

use mesita_api::docker::{registry, with_tag};
use mesita_client::{ClientError, Result};
use mesita_compose::reader::Canonical;
use mesita_docker::engine::{Engine, RegistryLogins, digest_in_registry};
use serde_json::{Value, json};

/// Adds to each image the digest that it has in its registry.
///
/// # Errors
/// The engine or a registry does not answer, or does not have an image.
pub(super) async fn resolve(project: &mut Canonical) -> Result<()> {
    let services = project.names("services");
    let (engine, logins) = (Engine::default(), RegistryLogins::of_user());
    let mut known: BTreeMap<String, String> = BTreeMap::new();
    for place in all_services(project).flat_map(|service| images_of(service, &services)) {
        let Value::String(image) = place else { continue };
        if !image.contains('@') && !known.contains_key(image) {
            let failed = |error: &dyn Display| {
                ClientError::new(format!("failed to resolve digest for {image}: {error}"))
            };
            let client = engine.client().await.map_err(|error| failed(&error))?;
            let digest =
                digest_in_registry(client, image, &logins).await.map_err(|error| failed(&error.problem))?;
            known.insert(image.clone(), format!("{}@{digest}", full_name(image)));
        }
        if let Some(pinned) = known.get(image) {
            image.clone_from(pinned);
        }
    }
    Ok(())
}

/// Leaves only the images of services and of their mounts, so that the result can be merged into the project's files.
pub(super) fn keep_only_images(project: &mut Canonical) {
    for service in all_services(project) {
        let mounts =
            service["volumes"].as_array().into_iter().flatten().filter(|mount| mount["type"] == "image");
        let mut kept = json!({ "image": service["image"], "volumes": mounts.collect::<Vec<_>>() });
        if let Some(keys) = kept.as_object_mut() {
            keys.retain(|_, value| value.is_string() || value.get(0).is_some());
        }
        *service = kept;
    }
    project.document = json!({ "services": project.document["services"] });
    project.name.clear();
}

fn all_services(project: &mut Canonical) -> impl Iterator<Item = &mut Value> {
    project
        .document
        .get_mut("services")
        .and_then(Value::as_object_mut)
        .into_iter()
        .flat_map(|all| all.values_mut())
}

/// The values of a service that name an image. A mount can also name one of the `services`.
fn images_of<'a>(service: &'a mut Value, services: &[String]) -> Vec<&'a mut Value> {
    let is_image = |mount: &&mut Value| {
        mount["type"] == "image" && !services.iter().any(|name| mount["source"] == *name)
    };
    let mut images = Vec::new();
    for (key, value) in service.as_object_mut().into_iter().flatten() {
        match (key.as_str(), value) {
            ("image", image) => images.push(image),
            ("pre_start", Value::Array(hooks)) => {
                images.extend(hooks.iter_mut().filter_map(|hook| hook.get_mut("image")))
            }
            ("volumes", Value::Array(mounts)) => {
                images.extend(mounts.iter_mut().filter(is_image).filter_map(|mount| mount.get_mut("source")));
            }
            _ => {}
        }
    }
    images
}

/// A reference with its registry and its tag.
fn full_name(image: &str) -> String {
    let host = registry(image);
    let path = image.strip_prefix(&format!("{host}/")).unwrap_or(image);
    let owner = if host == "docker.io" && !path.contains('/') { "library/" } else { "" };
    with_tag(&format!("{host}/{owner}{path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_image_names_its_registry_and_its_tag() {
        assert_eq!(full_name("redis"), "docker.io/library/redis:latest");
        assert_eq!(full_name("team/web:2"), "docker.io/team/web:2");
        assert_eq!(full_name("localhost:5000/web"), "localhost:5000/web:latest");
    }
}
