//! Connects to the Docker daemon on first use, and explains its errors.

use std::collections::BTreeMap;
use std::sync::Arc;

use bollard::errors::Error;
use bollard::models::ImageInspect;
use tokio::sync::OnceCell;

use super::EngineError;
use super::config::{ConfigFile, folder_of_user};
use super::transport::{ConnectError, Transport};
use super::version::ApiVersion;

/// The first version of the API with a hardware address for each network of a container.
const MAC_ADDRESS_VERSION: ApiVersion = ApiVersion(1, 44);
/// The first version of the API that mounts a folder of a volume.
const SUBPATH_VERSION: ApiVersion = ApiVersion(1, 45);

/// A Docker engine, which may not run yet.
#[derive(Debug, Default)]
pub struct Engine {
    client: OnceCell<bollard::Docker>,
}

impl Engine {
    /// Returns the engine's client. The first successful call connects and agrees on a version of the API.
    ///
    /// # Errors
    /// No engine answers, or it is too old; the text says what to do.
    pub async fn client(&self) -> Result<&bollard::Docker, EngineError> {
        self.client.get_or_try_init(connect).await
    }

    /// The architecture of the engine's own processor, such as `arm64`.
    ///
    /// # Errors
    /// The engine does not answer.
    pub async fn architecture(&self) -> Result<String, EngineError> {
        Ok(self.client().await?.version().await?.arch.unwrap_or_default())
    }

    /// The client, if the engine has ever answered.
    pub(super) fn connected_client(&self) -> Option<&bollard::Docker> {
        self.client.get()
    }

    /// Whether the engine has ever answered.
    #[must_use]
    pub fn has_answered(&self) -> bool {
        self.client.initialized()
    }

    /// Finds out whether the engine answers now.
    ///
    /// # Errors
    /// It does not; the text says what to do.
    pub async fn check(&self) -> Result<(), EngineError> {
        if !self.has_answered() {
            return self.client().await.map(drop);
        }
        match self.client().await?.ping().await {
            Ok(_) => Ok(()),
            // The transport has explained it.
            Err(Error::IOError { err }) => Err(match err.downcast::<ConnectError>() {
                Ok(explained) => explained.into(),
                Err(other) => EngineError::Unreachable(other.to_string()),
            }),
            Err(error) => Err(transport()?.absent(&std::io::Error::other(explain(&error))).into()),
        }
    }
}

fn transport() -> Result<Arc<Transport>, EngineError> {
    Transport::of_process().map_err(EngineError::from)
}

async fn connect() -> Result<bollard::Docker, EngineError> {
    let transport = transport()?;
    Box::pin(transport.negotiate()).await?;
    transport.client().map_err(EngineError::from)
}

/// A client that connects only when it is used, for code that also works without an engine.
///
/// # Errors
/// `DOCKER_HOST` is not valid, or the chosen context does not exist.
pub fn unconnected_client() -> Result<bollard::Docker, EngineError> {
    transport()?.client().map_err(EngineError::from)
}

/// The address of the engine that this process uses, such as `unix:///var/run/docker.sock`, `tcp://host:2376` or
/// `ssh://user@host`. It has no password. This function does not connect.
///
/// # Errors
/// `DOCKER_HOST` is not valid, or the chosen context does not exist; the text says what to do.
pub fn address() -> Result<String, EngineError> {
    Ok(transport()?.endpoint.address.clone())
}

/// The variables, such as `http_proxy`, that `proxies` in the user's `config.json` gives to builds and containers.
#[must_use]
pub fn proxy_variables() -> BTreeMap<String, String> {
    // Without an address, no build or container can start.
    let Ok(address) = address() else { return BTreeMap::new() };
    ConfigFile::read_or_warn(folder_of_user().as_deref()).proxy_variables(&address)
}

/// The [`proxy_variables`] that the environment of a container (`NAME=value`) does not set itself, in the same form.
#[must_use]
pub fn missing_proxies(environment: &[String]) -> Vec<String> {
    let is_set = |name: &str| environment.iter().any(|own| own.split('=').next() == Some(name));
    let missing = proxy_variables().into_iter().filter(|(name, _)| !is_set(name));
    missing.map(|(name, value)| format!("{name}={value}")).collect()
}

/// Whether the engine is Podman.
///
/// # Errors
/// The engine does not answer.
pub async fn is_podman() -> Result<bool, EngineError> {
    Ok(transport()?.agreement().await?.is_podman)
}

/// Whether the engine's own Dockerfile frontend knows named contexts and limits for steps, as that of Docker 23 does.
///
/// # Errors
/// The engine does not answer.
pub async fn has_named_contexts() -> Result<bool, EngineError> {
    let newest = transport()?.agreement().await?.newest;
    Ok(newest >= super::version::ApiVersion(1, 42))
}

/// Returns the engine's description of an image. None if the engine does not have the image.
///
/// # Errors
/// The engine does not answer, or refuses the name.
pub async fn find_image(client: &bollard::Docker, name: &str) -> Result<Option<ImageInspect>, EngineError> {
    let Some(mut image) = super::if_present(client.inspect_image(name).await)? else { return Ok(None) };
    if let (Some(id), Some(config)) = (&image.id, &mut image.config)
        && config.healthcheck.is_none()
        && is_podman().await?
    {
        config.healthcheck = super::inspection::podman_health_check(id).await?;
    }
    Ok(Some(image))
}

/// Whether the engine can give a container a hardware address in each of its networks.
///
/// # Errors
/// The engine does not answer.
pub async fn sets_mac_addresses(client: &bollard::Docker) -> Result<bool, EngineError> {
    // The answer reveals an engine that was upgraded since the last request.
    client.ping().await?;
    Ok(transport()?.agreement().await?.version >= MAC_ADDRESS_VERSION)
}

/// Whether the engine can mount a folder of a volume. Older engines silently mount all of the volume.
///
/// # Errors
/// The engine does not answer.
pub async fn mounts_subpaths() -> Result<bool, EngineError> {
    Ok(transport()?.agreement().await?.version >= SUBPATH_VERSION)
}

/// The engine's error message, in one line.
#[must_use]
pub fn explain(error: &Error) -> String {
    let text = match error {
        Error::DockerResponseServerError { message, .. } => message.clone(),
        Error::DockerStreamError { error } => error.clone(),
        Error::RequestTimeoutError => "the request timed out".to_owned(),
        other => other.to_string(),
    };
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Whether the engine does not have the container or image.
#[must_use]
pub fn is_absent(error: &Error) -> bool {
    status(error) == Some(404)
}

/// Whether the container is already in the requested state, or changing to it.
#[must_use]
pub fn is_conflict(error: &Error) -> bool {
    matches!(status(error), Some(304 | 409))
}

fn status(error: &Error) -> Option<u16> {
    match error {
        Error::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}
