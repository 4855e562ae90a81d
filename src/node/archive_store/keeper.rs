//! Replicates and garbage-collects a node's archives. Every master stores each archive that an app needs, so that
//! losing one host loses no archive. Archives that are no longer needed are removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::archives::ArchiveId;
use mesita_base::clock::SystemClock;
use mesita_base::spawn::Fatal;
use mesita_base::time::Clock as _;
use mesita_registry::run::Registry;
use mesita_state::ImagesInUse;
use tokio::time::{Instant, MissedTickBehavior};

use super::masters::Masters;
use super::records::ImageRecords;
use super::transfers::Archives;

/// Interval between checks which archives this master needs.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Pause before this master looks again for archives that no other master had.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks for images and archives that no app has come to use.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// How long a node keeps an archive that it has never needed. A client may have sent it for an app that it is about to deploy,
/// and the next task on an agent's node may use the same.
const UNNEEDED_RETENTION: Duration = Duration::from_secs(3_600);

/// Copies and removes archives in the background.
pub(crate) struct ArchiveKeeper {
    archives: Arc<Archives>,
    /// `None` on a node without a master.
    images: Option<ImageRecords>,
    clock: SystemClock,
}

/// What the keeper on a master has seen of the registry.
#[derive(Default)]
struct KeeperProgress {
    /// The index of the last command that was considered.
    considered: Option<u64>,
    needed: BTreeSet<ArchiveId>,
    images: ImagesInUse,
    /// When this master looks again for archives that no other master had.
    next_search: Option<Instant>,
}

impl ArchiveKeeper {
    /// Keeps these archives in order.
    pub(crate) fn new(archives: Arc<Archives>, images: Option<ImageRecords>) -> Self {
        Self { archives, images, clock: SystemClock::new() }
    }

    /// Works until the caller drops the future.
    pub(crate) async fn run(self) -> Result<(), Fatal> {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_cleanup = Instant::now() + CLEANUP_INTERVAL;
        let mut progress = KeeperProgress::default();
        loop {
            let now = checks.tick().await;
            let is_cleanup = now >= next_cleanup;
            if let Masters::Here(registry) = &self.archives.masters {
                self.follow(registry, &mut progress, is_cleanup).await;
            }
            if is_cleanup {
                next_cleanup = now + CLEANUP_INTERVAL;
                let removed =
                    self.archives.store.remove_unneeded(progress.needed.clone(), UNNEEDED_RETENTION);
                if let Err(problem) = removed.await {
                    tracing::warn!(%problem, "cannot remove unused archives from the disk");
                }
            }
        }
    }

    /// Removes what the apps have dropped since the last call, and copies what they have gained.
    async fn follow(&self, registry: &Registry, progress: &mut KeeperProgress, is_cleanup: bool) {
        let applied = *registry.watch().borrow();
        if progress.considered != Some(applied) || is_cleanup {
            progress.considered = Some(applied);
            if let Some(images) = self.images.as_ref().filter(|_| registry.is_leader())
                && let Err(problem) = images.remove_unused(self.clock.now().wall, &mut progress.images).await
            {
                tracing::debug!(%problem, "cannot remove unused images; will retry");
            }
            let needed = registry.view().service().needed_archives();
            if let Err(problem) = self.archives.store.remove_dropped(&progress.needed - &needed).await {
                tracing::warn!(%problem, "cannot remove the archives of pruned releases from the disk yet");
            }
            progress.needed = needed;
        }
        if progress.next_search.is_none_or(|at| at <= Instant::now())
            && !self.copy_missing(&progress.needed).await
        {
            progress.next_search = Some(Instant::now() + SEARCH_INTERVAL);
        }
        self.archives.store.note_needed(&progress.needed);
    }

    /// Copies the archives that this master lacks. Returns false if another master had to be asked in vain.
    async fn copy_missing(&self, needed: &BTreeSet<ArchiveId>) -> bool {
        if needed.is_empty() {
            return true;
        }
        // If the disk refuses, the copy of the archive reports it.
        let missing = self.archives.store.missing(needed.clone()).await.unwrap_or_else(|_| needed.clone());
        let mut has_all = true;
        for archive in missing {
            if let Err(problem) = self.archives.copy(archive, &|_| {}).await {
                tracing::warn!(%archive, %problem, "cannot copy an archive that apps need to this master");
                has_all = false;
            }
        }
        has_all
    }
}
