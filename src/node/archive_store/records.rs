//! Adds stored images to the registry, and removes unused ones.

use std::sync::Arc;

use mesita_base::time::Timestamp;
use mesita_registry::core::Change;
use mesita_registry::run::{RecordError, Registry};
use mesita_state::{Command, ImageChange, ImagesInUse};
use tokio::sync::Mutex;

/// The registry's records of stored images. Clones share a lock.
#[derive(Clone)]
pub(crate) struct ImageRecords {
    registry: Registry,
    /// Held until a change is applied. Otherwise, the cleanup could miss that a client has just renewed an image for its
    /// next deployment, and the removal would follow the renewal in the log.
    changing: Arc<Mutex<()>>,
}

impl ImageRecords {
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry, changing: Arc::default() }
    }

    /// Records a change that a client has requested.
    pub(super) async fn change(&self, change: ImageChange, now: Timestamp) -> Result<(), RecordError> {
        let _changing = self.changing.lock().await;
        self.record(change, now).await
    }

    /// Removes the images that neither an app nor a user needs.
    pub(super) async fn remove_unused(
        &self,
        now: Timestamp,
        seen: &mut ImagesInUse,
    ) -> Result<(), RecordError> {
        let _changing = self.changing.lock().await;
        let names = self.registry.view().service().unused_images(now, seen);
        if names.is_empty() {
            return Ok(());
        }
        self.record(ImageChange::Remove { names }, now).await
    }

    async fn record(&self, change: ImageChange, now: Timestamp) -> Result<(), RecordError> {
        self.registry.record(Change::Service(Command::Images(change)), now).await
    }
}

#[cfg(test)]
mod tests {
    use mesita_base::clock::SystemClock;
    use mesita_base::spawn::BackgroundJobs;
    use mesita_base::time::Clock as _;
    use mesita_registry::run::RegistryConfig;
    use mesita_state::StoredImage;
    use mesita_storage::MemoryStore;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_cleanup_keeps_an_image_that_a_client_is_renewing() {
        let clock = Arc::new(SystemClock::new());
        let (mut jobs, _failures) = BackgroundJobs::new();
        let (store, config) = (Arc::new(MemoryStore::default()), RegistryConfig::alone("c1".to_owned()));
        let registry = Registry::start(&mut jobs, store, config, None, Arc::clone(&clock)).await;
        let registry = registry.expect("started");
        let records = ImageRecords::new(registry.clone());
        let now = clock.now().wall;
        let put = |name: &str, stored: Timestamp| {
            let image =
                StoredImage { name: name.to_owned(), stored_ns: stored.nanos(), ..StoredImage::default() };
            records.change(ImageChange::Put(image), now)
        };
        for name in ["renewed", "unused"] {
            put(name, Timestamp::default()).await.expect("recorded");
        }
        let seen = &mut ImagesInUse::default();
        tokio::try_join!(put("renewed", now), records.remove_unused(now, seen)).expect("recorded");
        let state = registry.view();
        assert_eq!(Vec::from_iter(state.service().images().iter().map(|image| &image.name)), ["renewed"]);
    }
}
