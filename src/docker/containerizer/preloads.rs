//! Loads an image of the masters into the engine before a task needs it, so that the old instance can serve meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bollard::Docker;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use mesita_agent::containerizer::KeptArchives;

use super::archives::load_kept_image;
use super::node_platform;
use crate::engine::{Engine, EngineError, find_image};

/// Why a task cannot start with the image, if it cannot.
type Outcome = Result<Option<String>, EngineError>;

/// The loads in progress, by image.
#[derive(Default)]
pub(super) struct Preloads(Mutex<BTreeMap<String, Shared<BoxFuture<'static, Outcome>>>>);

impl Preloads {
    /// Loads an image unless the engine has it. Returns why a task cannot start with it, if it cannot.
    ///
    /// A load can take longer than the leader waits for an answer. It goes on, and the leader's next request joins it.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(super) async fn load(&self, engine: &Engine, source: &Arc<dyn KeptArchives>, name: &str) -> Outcome {
        let client = engine.client().await?.clone();
        let loading = {
            let mut loads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            loads.retain(|_, load| load.peek().is_none());
            let begin = || {
                let loading = load(client, Arc::clone(source), name.to_owned()).boxed().shared();
                tokio::spawn(loading.clone());
                loading
            };
            loads.entry(name.to_owned()).or_insert_with(begin).clone()
        };
        loading.await
    }
}

async fn load(client: Docker, source: Arc<dyn KeptArchives>, name: String) -> Outcome {
    if find_image(&client, &name).await?.is_none()
        && let Err(failure) = load_kept_image(&client, source.as_ref(), &name, &|_, _| {}).await
    {
        return Ok(Some(failure.to_string()));
    }
    node_platform::mismatch(&client, &name, None).await
}
