//! Keeps the archives of a node in order. Every master has a copy of each archive that an app needs, so that the loss of
//! one machine does not matter. What nothing needs any more is removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::archives::ArchiveId;
use mesita_base::clock::SystemClock;
use mesita_base::spawn::Fatal;
use mesita_base::time::Clock as _;
use mesita_definitions::{Command, ImageChange};
use mesita_registry::core::Change;
use mesita_registry::run::Registry;
use tokio::time::{Instant, MissedTickBehavior};

use super::masters::Masters;
use super::transfers::Archives;

/// Interval between checks which archives this master needs.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before this master looks again for archives that no other master had.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks for images that no app uses, and for archives that nothing needs.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// How long a node keeps an archive that nothing needs. A client may have sent it for an app that it is about to deploy,
/// and the next task on an agent's node may use the same.
const UNNEEDED_RETENTION: Duration = Duration::from_secs(3_600);

/// Copies and removes archives in the background.
pub(crate) struct ArchiveKeeper {
    archives: Arc<Archives>,
    clock: SystemClock,
}

impl ArchiveKeeper {
    /// Keeps these archives in order.
    pub(crate) fn new(archives: Arc<Archives>) -> Self {
        Self { archives, clock: SystemClock::new() }
    }

    /// Works until the caller drops the future.
    pub(crate) async fn run(self) -> Result<(), Fatal> {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut next_search, mut next_cleanup) = (Instant::now(), Instant::now() + CLEANUP_INTERVAL);
        // The index of the last command that was considered.
        let (mut considered, mut needed) = (None, BTreeSet::new());
        loop {
            let now = checks.tick().await;
            if let Masters::Here(registry) = &self.archives.masters {
                let applied = *registry.watch().borrow();
                if considered != Some(applied) {
                    needed = registry.view().service().needed_archives();
                    considered = Some(applied);
                }
                if now >= next_search && !self.copy_missing(&needed).await {
                    next_search = Instant::now() + SEARCH_INTERVAL;
                }
            }
            if now >= next_cleanup {
                next_cleanup = now + CLEANUP_INTERVAL;
                self.clean_up(&needed).await;
            }
        }
    }

    /// Copies the archives that this master lacks. Returns false if another master had to be asked in vain.
    async fn copy_missing(&self, needed: &BTreeSet<ArchiveId>) -> bool {
        let mut has_all = true;
        for archive in needed {
            if let Err(problem) = self.archives.copy(*archive, &|_| {}).await {
                tracing::warn!(%archive, %problem, "this master has no copy of an archive that apps need");
                has_all = false;
            }
        }
        has_all
    }

    async fn clean_up(&self, needed: &BTreeSet<ArchiveId>) {
        if let Masters::Here(registry) = &self.archives.masters
            && registry.is_leader()
        {
            self.forget_images(registry).await;
        }
        let removed = self.archives.store.remove_unneeded(needed.clone(), UNNEEDED_RETENTION).await;
        if let Err(problem) = removed {
            tracing::warn!(%problem, "archives that nothing needs any more stay on the disk");
        }
    }

    /// Removes the images that neither an app nor a user needs from the registry.
    async fn forget_images(&self, registry: &Registry) {
        let now = self.clock.now().wall;
        let names = registry.view().service().unused_images(now);
        if names.is_empty() {
            return;
        }
        let change = Change::Service(Command::Images(ImageChange::Remove { names }));
        if let Err(problem) = registry.record(change, now).await {
            tracing::debug!(%problem, "unused images stay until the next attempt");
        }
    }
}
