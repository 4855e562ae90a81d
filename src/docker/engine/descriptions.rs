//! Describes images for clients that deploy from another machine, so that these need no engine and pull nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bollard::models::{ImageConfig, ImageInspect};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use mesita_api::ApiError;
use mesita_api::interfaces::archives::{DescribeImageRequest, ImageDescription, Pull};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Engine, PullError, RegistryLogins, find_image_for, pull_for};

/// Maximum time for which one request waits for a pull. Clients give up on a request that takes much longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of pulls that may run at the same time. Further requests wait, as if their pulls had begun.
const MAX_PULLS: usize = 8;

/// How long the result of a pull waits for the next request of its client. After that the client has gone, and another one
/// must get a new pull.
const RESULT_LIFETIME: Duration = Duration::from_secs(5);

type Pulling = BoxFuture<'static, Result<(), PullError>>;
/// A pull that several requests can wait for. It returns its result and the time of its end.
type SharedPull = Shared<BoxFuture<'static, (Result<(), PullError>, Instant)>>;

/// The pulls that clients wait for.
#[derive(Default)]
pub struct ImageDescriptions {
    engine: Engine,
    pulls: Mutex<BTreeMap<DescribeImageRequest, SharedPull>>,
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
            let pulling = pull(client.clone(), request.clone()).boxed();
            let Some(pulled) = self.wait_for_pull(&request, pulling, ANSWER_TIMEOUT).await else {
                return Ok(ImageDescription::Pulling);
            };
            pulled.map_err(|error| ApiError::NotFound(error.with_remedy()))?;
        }
        let missing = || ApiError::NotFound(format!("its engine has no image {}", request.name));
        Ok(ImageDescription::Present {
            image: serde_json::json!(inherited_part(find().await?.ok_or_else(missing)?)),
        })
    }

    /// The result of the pull for a request. `None` if the client must ask again.
    async fn wait_for_pull(
        &self,
        request: &DescribeImageRequest,
        pulling: Pulling,
        timeout: Duration,
    ) -> Option<Result<(), PullError>> {
        let Some(pull) = self.begin(request, pulling, Instant::now()).await else {
            tokio::time::sleep(timeout).await;
            return None;
        };
        let (pulled, _) = tokio::time::timeout(timeout, pull).await.ok()?;
        self.pulls.lock().await.remove(request);
        Some(pulled)
    }

    /// The pull for a request: that of an earlier request, or else `pulling`. `None` if too many others run.
    async fn begin(
        &self,
        request: &DescribeImageRequest,
        pulling: Pulling,
        now: Instant,
    ) -> Option<SharedPull> {
        let mut pulls = self.pulls.lock().await;
        pulls.retain(|_, pull| pull.peek().is_none_or(|(_, end)| now < *end + RESULT_LIFETIME));
        if let Some(pull) = pulls.get(request) {
            return Some(pull.clone());
        }
        if pulls.values().filter(|pull| pull.peek().is_none()).count() >= MAX_PULLS {
            return None;
        }
        let pull = pulling.map(|pulled| (pulled, Instant::now())).boxed().shared();
        // The pull goes on between two requests.
        tokio::spawn(pull.clone());
        pulls.insert(request.clone(), pull.clone());
        Some(pull)
    }
}

async fn pull(client: bollard::Docker, request: DescribeImageRequest) -> Result<(), PullError> {
    let logins = RegistryLogins::of_user();
    pull_for(&client, &request.name, request.platform.as_deref(), &logins, |_| {}).await
}

/// What a service inherits from its image, with its id and its architecture. The variables of an image may have passwords.
fn inherited_part(image: ImageInspect) -> ImageInspect {
    let ImageConfig { healthcheck, exposed_ports, volumes, stop_signal, .. } =
        image.config.unwrap_or_default();
    let config = ImageConfig { healthcheck, exposed_ports, volumes, stop_signal, ..ImageConfig::default() };
    ImageInspect {
        id: image.id,
        architecture: image.architecture,
        config: Some(config),
        ..ImageInspect::default()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    fn request(image: usize) -> DescribeImageRequest {
        DescribeImageRequest { name: format!("image-{image}"), platform: None, pull: Pull::Always }
    }

    fn quick_pull() -> Pulling {
        async { Ok(()) }.boxed()
    }

    /// Sends a request. If that begins a pull, the pull succeeds at once.
    async fn ask(all: &ImageDescriptions, image: usize) -> Option<Result<(), PullError>> {
        all.wait_for_pull(&request(image), quick_pull(), Duration::ZERO).await
    }

    /// Begins a pull that outlasts its request. The returned future makes it fail, and waits for its end.
    async fn begin_slow_pull(all: &ImageDescriptions, image: usize) -> BoxFuture<'static, ()> {
        let (end, ended) = oneshot::channel::<()>();
        let pulling = ended.map(|_| Err(PullError::new("image", "refused"))).boxed();
        assert_eq!(all.wait_for_pull(&request(image), pulling, Duration::ZERO).await, None);
        let pull = all.pulls.lock().await[&request(image)].clone();
        Box::pin(async move {
            drop(end);
            assert!(pull.await.0.is_err());
        })
    }

    #[tokio::test]
    async fn a_later_request_waits_for_the_same_pull() {
        let all = ImageDescriptions::default();
        let _running = begin_slow_pull(&all, 0).await;
        assert_eq!(ask(&all, 0).await, None);
        assert_eq!(ask(&all, 1).await, Some(Ok(())));
    }

    #[tokio::test]
    async fn a_pull_that_ends_between_two_requests_is_reported_once() {
        let all = ImageDescriptions::default();
        let end = begin_slow_pull(&all, 0).await;
        end.await;
        assert_eq!(ask(&all, 0).await, Some(Err(PullError::new("image", "refused"))));
        assert_eq!(ask(&all, 0).await, Some(Ok(())));
    }

    #[tokio::test]
    async fn the_result_for_a_client_that_has_gone_is_forgotten() {
        let all = ImageDescriptions::default();
        let end = begin_slow_pull(&all, 0).await;
        end.await;
        let pull = all.begin(&request(0), quick_pull(), Instant::now() + RESULT_LIFETIME).await;
        assert_eq!(pull.expect("a pull").await.0, Ok(()));
    }

    #[tokio::test]
    async fn a_pull_beyond_the_limit_begins_when_another_has_ended() {
        let all = ImageDescriptions::default();
        let mut ends =
            futures_util::future::join_all((0..MAX_PULLS).map(|image| begin_slow_pull(&all, image))).await;
        assert_eq!(ask(&all, MAX_PULLS).await, None);
        ends.remove(0).await;
        assert_eq!(ask(&all, MAX_PULLS).await, Some(Ok(())));
        assert_eq!(ask(&all, 0).await, Some(Err(PullError::new("image", "refused"))));
    }
}
