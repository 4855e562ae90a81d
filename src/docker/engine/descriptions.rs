//! Describes images for clients that deploy from another machine, so that these need no engine and pull nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bollard::models::{ImageConfig, ImageInspect};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use mesita_api::ApiError;
use mesita_api::interfaces::archives::{DescribeImageRequest, ImageDescription, Pull};
use tokio::sync::Mutex;

use super::{Engine, RegistryLogins, find_image_for, pull_for};

/// Maximum time for which one request waits for a pull. Clients give up on a request that takes much longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of pulls that may run at the same time. Further requests wait, as if their pulls had begun.
const MAX_PULLS: usize = 8;

type RunningPull = Shared<BoxFuture<'static, Result<(), String>>>;

/// The pulls that clients wait for.
#[derive(Default)]
pub struct ImageDescriptions {
    engine: Engine,
    pulls: Mutex<BTreeMap<DescribeImageRequest, RunningPull>>,
}

impl ImageDescriptions {
    /// Describes an image, after a pull if the request asks for one.
    ///
    /// # Errors
    /// `NotFound`: the engine does not answer, or cannot have the image.
    pub async fn describe(&self, request: DescribeImageRequest) -> Result<ImageDescription, ApiError> {
        let client = self.engine.client().await.map_err(|error| ApiError::NotFound(error.to_string()))?;
        let find = async || {
            let found = find_image_for(client, &request.name, request.platform.as_deref()).await;
            found.map_err(|error| ApiError::NotFound(error.to_string()))
        };
        if request.pull == Pull::Always || request.pull == Pull::Missing && find().await?.is_none() {
            let Some(pull) = self.begin(client, &request).await else {
                tokio::time::sleep(ANSWER_TIMEOUT).await;
                return Ok(ImageDescription::Pulling);
            };
            let Ok(pulled) = tokio::time::timeout(ANSWER_TIMEOUT, pull).await else {
                return Ok(ImageDescription::Pulling);
            };
            self.pulls.lock().await.remove(&request);
            pulled.map_err(ApiError::NotFound)?;
        }
        let missing = || ApiError::NotFound(format!("its engine has no image {}", request.name));
        Ok(ImageDescription::Present {
            image: serde_json::json!(inherited_part(find().await?.ok_or_else(missing)?)),
        })
    }

    /// The pull for a request. `None` if too many others run.
    async fn begin(&self, client: &bollard::Docker, request: &DescribeImageRequest) -> Option<RunningPull> {
        let mut pulls = self.pulls.lock().await;
        // Another request may have to pull the same image anew, long after the client of an earlier one has gone.
        pulls.retain(|_, pull| pull.peek().is_none());
        if let Some(pull) = pulls.get(request) {
            return Some(pull.clone());
        }
        if pulls.len() >= MAX_PULLS {
            return None;
        }
        let (client, DescribeImageRequest { name, platform, .. }) = (client.clone(), request.clone());
        let pulling = async move {
            let pulled =
                pull_for(&client, &name, platform.as_deref(), &RegistryLogins::of_user(), |_| {}).await;
            pulled.map_err(|error| format!("{error}. {}", error.remedy))
        };
        let pull = pulling.boxed().shared();
        // The pull goes on between two requests.
        tokio::spawn(pull.clone());
        pulls.insert(request.clone(), pull.clone());
        Some(pull)
    }
}

/// What a service inherits from its image, and the id. The variables of an image may have passwords.
fn inherited_part(image: ImageInspect) -> ImageInspect {
    let ImageConfig { healthcheck, exposed_ports, volumes, stop_signal, .. } =
        image.config.unwrap_or_default();
    let config = ImageConfig { healthcheck, exposed_ports, volumes, stop_signal, ..ImageConfig::default() };
    ImageInspect { id: image.id, config: Some(config), ..ImageInspect::default() }
}
