//! Gets an image into the engine before a task needs it, so that the old instance can serve meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bollard::Docker;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use mesita_agent::containerizer::KeptArchives;
use mesita_api::release_inputs::WantedImage;

use super::archives::load_kept_image;
use super::node_platform;
use crate::engine::{Engine, EngineError, RegistryLogins, find_image_for, pull_for};

/// Why a task cannot start with the image, if it cannot.
type Outcome = Result<Option<String>, EngineError>;

/// The loads in progress, by image.
#[derive(Default)]
pub(super) struct Preloads(Mutex<BTreeMap<WantedImage, Shared<BoxFuture<'static, Outcome>>>>);

impl Preloads {
    /// Loads an image unless the engine has it. Returns why a task cannot start with it, if it cannot.
    ///
    /// A load can take longer than the leader waits for an answer. It goes on, and the leader's next request joins it.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn load(
        &self,
        engine: &Engine,
        source: &Arc<dyn KeptArchives>,
        image: &WantedImage,
    ) -> Outcome {
        let client = engine.client().await?.clone();
        let loading = {
            let mut loads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            loads.retain(|_, load| load.peek().is_none());
            let begin = || {
                let loading = load(client, Arc::clone(source), image.clone()).boxed().shared();
                tokio::spawn(loading.clone());
                loading
            };
            loads.entry(image.clone()).or_insert_with(begin).clone()
        };
        loading.await
    }
}

/// Takes an image from where a launch would: from the engine, the masters or its registry.
async fn load(client: Docker, source: Arc<dyn KeptArchives>, image: WantedImage) -> Outcome {
    let name = image.name.as_str();
    let platform = image.platform.as_deref();
    if find_image_for(&client, name, platform).await?.is_none() {
        let is_loaded = match load_kept_image(&client, source.as_ref(), name, &|_, _| {}).await {
            Ok(is_loaded) => is_loaded,
            Err(failure) => return Ok(Some(failure.to_string())),
        };
        if !is_loaded
            && let Err(error) = pull_for(&client, name, platform, &RegistryLogins::of_user(), |_| {}).await
        {
            return Ok(Some(error.with_remedy()));
        }
    }
    node_platform::mismatch(&client, name, platform).await
}
