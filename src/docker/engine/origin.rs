//! Finds out whether other machines can pull an image of this engine, or whether the user built or loaded it.
//!
//! Docker's classic image store gives an image a digest only when it pulls or pushes it. The containerd image store and
//! Podman give every image a digest, so there only the registry can tell.

use std::time::Duration;

use mesita_api::docker::{registry, repository, with_tag};

use super::EngineError;
use super::connection::{find_image, is_podman};
use super::credentials::RegistryLogins;
use super::messages::is_unknown_to_registry;
use super::pull::{credentials_for, pull};
use super::whole_images::is_same_repository;

/// How long a registry may take to say whether it has an image.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Where other machines get an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageOrigin {
    /// From its registry: the engine has the registry's image, or none with this name.
    Registry,
    /// Only from this engine.
    Local,
    /// The engine has the image, and the registry does not say whether it has it, too. The text is the reason.
    Unknown(String),
}

/// Finds out where other machines get an image.
///
/// # Errors
/// The engine does not answer.
pub async fn origin_of(
    client: &bollard::Docker,
    image: &str,
    logins: &RegistryLogins,
) -> Result<ImageOrigin, EngineError> {
    let Some(found) = find_image(client, image).await? else { return Ok(ImageOrigin::Registry) };
    // After `docker tag`, an image keeps the digests that it has in other repositories.
    let names = found.repo_digests.iter().flatten().filter(|name| is_same_repository(name, image));
    let digests: Vec<&str> = names.filter_map(|name| Some(name.split_once('@')?.1)).collect();
    if digests.is_empty() {
        return Ok(ImageOrigin::Local);
    }
    let is_podman = is_podman().await?;
    // Only the containerd image store uses the digest as the id.
    if !is_podman && !found.id.as_deref().is_some_and(|id| digests.contains(&id)) {
        return Ok(ImageOrigin::Registry);
    }
    let asking = async {
        if is_podman {
            ask_podman(client, image, &digests, logins).await
        } else {
            ask_docker(client, image, &digests, logins).await
        }
    };
    Ok(match tokio::time::timeout(REGISTRY_TIMEOUT, Box::pin(asking)).await {
        Ok(Ok(())) => ImageOrigin::Registry,
        Ok(Err(problem)) => origin_after(problem.to_string()),
        Err(_) => ImageOrigin::Unknown(format!("no answer within {} s", REGISTRY_TIMEOUT.as_secs())),
    })
}

/// The digest that an image has in its registry now.
///
/// # Errors
/// The registry does not answer or does not have the image, or the engine is Podman, which cannot ask it.
pub async fn digest_in_registry(
    client: &bollard::Docker,
    image: &str,
    logins: &RegistryLogins,
) -> Result<String, EngineError> {
    let (credentials, _) = credentials_for(registry(image), logins).await;
    let found = client.inspect_registry_image(&with_tag(image), credentials).await?;
    found.descriptor.digest.ok_or_else(|| EngineError::Request("the registry names no digest".to_owned()))
}

/// Checks that the registry has the tag, and the content that this engine has. The tag may have moved on since the pull.
async fn ask_docker(
    client: &bollard::Docker,
    image: &str,
    digests: &[&str],
    logins: &RegistryLogins,
) -> Result<(), EngineError> {
    let (credentials, _) = credentials_for(registry(image), logins).await;
    let current = client.inspect_registry_image(&with_tag(image), credentials.clone()).await;
    let current = current?.descriptor.digest;
    for digest in digests.iter().filter(|digest| current.as_deref() != Some(digest)) {
        let name = format!("{}@{digest}", repository(image));
        client.inspect_registry_image(&name, credentials.clone()).await?;
    }
    Ok(())
}

/// Podman has no request that asks a registry. But a pull by digest loads nothing new, and moves no tag.
async fn ask_podman(
    client: &bollard::Docker,
    image: &str,
    digests: &[&str],
    logins: &RegistryLogins,
) -> Result<(), EngineError> {
    let mut problem = String::new();
    for digest in digests {
        match pull(client, &format!("{}@{digest}", repository(image)), logins, |_| {}).await {
            Ok(()) => return Ok(()),
            Err(error) => problem = error.problem,
        }
    }
    Err(EngineError::Request(problem))
}

/// What follows from a failed question. Docker Hub answers alike for a private image and for one that does not exist.
fn origin_after(problem: String) -> ImageOrigin {
    if is_unknown_to_registry(&problem) { ImageOrigin::Local } else { ImageOrigin::Unknown(problem) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_registry_that_answers_proves_that_it_lacks_an_image() {
        assert_eq!(origin_after("manifest unknown: manifest unknown".to_owned()), ImageOrigin::Local);
        for problem in ["toomanyrequests", "connection refused", "requested access to the resource is denied"]
        {
            assert_eq!(origin_after(problem.to_owned()), ImageOrigin::Unknown(problem.to_owned()));
        }
    }
}
