//! Fetches an image into Docker before a task needs it, so that the old instance can keep serving in the meantime.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use mesita_agent::core::container::LaunchFailure;
use mesita_api::release_inputs::{ReleaseInputs, WantedImage, WantedPermission};
use mesita_api::secrets::SecretValue;

use super::containers::Shared;
use super::image::{ImageError, ImageRequest};
use super::network_errors::NetworkError;
use super::{node_platform, policy};
use crate::engine::EngineError;

/// Why a task cannot start with the image, if it cannot.
type Outcome = Result<Option<String>, EngineError>;

/// The loads in progress, by image.
#[derive(Default)]
pub(super) struct Preloads(Mutex<BTreeMap<WantedImage, future::Shared<BoxFuture<'static, Outcome>>>>);

impl Shared {
    /// Checks the permissions and networks of an update, and gets its images. Returns why its task cannot start, if it cannot.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn prepare_update(self: &Arc<Self>, inputs: &ReleaseInputs) -> Outcome {
        if let Err(refusal) = policy::check_in_advance(&inputs.permissions, &self.config).await {
            return Ok(Some(refusal.to_string()));
        }
        for wanted in &inputs.permissions {
            if let WantedPermission::Network(name, settings) = wanted
                && let Err(problem) = self.check_network(name, settings).await
            {
                return match problem {
                    NetworkError::Engine(error) if self.engine.has_answered() => Err(error),
                    problem => Ok(Some(problem.to_string())),
                };
            }
        }
        for image in &inputs.preloads {
            let login = image.login_secret.as_ref().and_then(|secret| inputs.logins.get(secret));
            if let Some(problem) = self.preload(image, login).await? {
                return Ok(Some(problem));
            }
        }
        Ok(None)
    }

    async fn check_network(&self, name: &str, settings: &str) -> Result<(), NetworkError> {
        let settings = serde_json::from_str(settings)?;
        Box::pin(self.networks.check(self.engine.client().await?, name, &settings)).await
    }

    /// Gets an image as a launch would. Returns why a task cannot start with it, if it cannot.
    ///
    /// A load can take longer than the leader waits for an answer. It goes on, and the leader's next request joins it.
    ///
    /// # Errors
    /// The engine does not answer.
    async fn preload(self: &Arc<Self>, image: &WantedImage, login: Option<&SecretValue>) -> Outcome {
        let loading = {
            let mut loads = self.preloads.0.lock().unwrap_or_else(PoisonError::into_inner);
            loads.retain(|_, load| load.peek().is_none());
            let begin = || {
                let loading = outcome(Arc::clone(self), image.clone(), login.cloned()).boxed().shared();
                tokio::spawn(loading.clone());
                loading
            };
            loads.entry(image.clone()).or_insert_with(begin).clone()
        };
        loading.await
    }
}

async fn outcome(shared: Arc<Shared>, image: WantedImage, login: Option<SecretValue>) -> Outcome {
    match load(&shared, &image, login.as_ref()).await {
        Ok(()) => Ok(None),
        // The update must not wait for ever on a node that has no engine.
        Err(ImageError::Engine(error)) if shared.engine.has_answered() => Err(error),
        Err(problem) => Ok(Some(problem.to_string())),
    }
}

async fn load(shared: &Shared, image: &WantedImage, login: Option<&SecretValue>) -> Result<(), ImageError> {
    let name = image.name.as_str();
    let platform = image.platform.as_deref();
    // In the classic image store, this pull would take the name from the image of the old instance.
    if shared.archives.is_some()
        && let Some(problem) = platform.and_then(|platform| node_platform::foreign_platform(name, platform))
    {
        return Err(LaunchFailure::Image(problem).into());
    }
    let client = shared.engine.client().await?;
    let login = login.map(SecretValue::bytes);
    let request =
        ImageRequest { name, platform, is_forced: image.is_forced, login, ..ImageRequest::default() };
    shared.get_image(client, request, &|_, _| {}).await?;
    shared.check_platform(client, name, platform).await
}
