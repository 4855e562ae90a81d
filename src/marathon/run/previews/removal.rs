//! Decides the next step in the removal of a preview. It depends only on the replicated state, so a new leader continues
//! where the last one stopped.

use mesita_api::projects::{Release, Verdict};
use mesita_api::transfers::{Purpose, Transfer};
use mesita_controllers::Records;
use mesita_messages::previews::Preview;
use mesita_state::{Operation, ProjectAccess, ReleaseOrder, State, project_group, shown_release};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RemovalStep {
    /// The preview is in use, or a step is in progress.
    None,
    Expire,
    /// A transfer would keep or recreate a volume of the preview.
    CancelTransfer(u64),
    /// Deletes the project with its volumes.
    Delete,
    /// The deletion has left this volume, for example because it has diverged copies. Its data becomes an old copy.
    AbandonVolume(String),
    /// Deleting a volume keeps its old copies, such as the one that seeding has replaced.
    RemoveCopy {
        volume: String,
        copy: String,
    },
    Forget,
}

pub(super) fn next_step(preview: &Preview, state: &State, now_ms: i64) -> RemovalStep {
    if !preview.is_removing {
        return if preview.expires_ms <= now_ms { RemovalStep::Expire } else { RemovalStep::None };
    }
    let project = preview.project();
    if state.projects().is_removing(&project) {
        return RemovalStep::None;
    }
    let access = ProjectAccess::new(&project, state);
    let records = Records::of(state);
    let is_own =
        |transfer: &&Transfer| transfer.volumes.iter().any(|volume| access.owns_volume(&volume.name));
    match records.open_transfers().find(is_own) {
        Some(open) if open.purpose == Purpose::RemoveCopy => return RemovalStep::None,
        Some(open) => return RemovalStep::CancelTransfer(open.number),
        None if !is_deleted(&project, state) => return RemovalStep::Delete,
        None => {}
    }
    if let Some(volume) = state.volumes().keys().find(|name| access.owns_volume(name)) {
        return RemovalStep::AbandonVolume(volume.clone());
    }
    for (volume, record) in records.volume_records().iter().filter(|(name, _)| access.owns_volume(name)) {
        if let Some(copy) = record.copies.first() {
            let copy = copy.id().unwrap_or(&copy.machine.agent_id).to_owned();
            return RemovalStep::RemoveCopy { volume: volume.clone(), copy };
        }
        // The record has not caught up with the deletion yet.
        if record.current.is_some() {
            return RemovalStep::None;
        }
    }
    RemovalStep::Forget
}

/// Whether a project has no services, and its last release has removed its volumes.
fn is_deleted(project: &str, state: &State) -> bool {
    let last = state.projects().get(project).and_then(|record| record.releases.last());
    let has_succeeded = last.is_none_or(|release| {
        let order = ReleaseOrder::of(release);
        order.operation == Operation::Delete
            && order.pruned.is_some_and(|leftovers| leftovers.all_volumes)
            && shown_release(release).verdict == Some(Verdict::Succeeded)
    });
    has_succeeded && state.apps_below(&project_group(project)).next().is_none()
}

/// Why the last release of a preview has failed. That may be its deletion.
pub(super) fn last_failure(preview: &Preview, state: &State) -> Option<String> {
    let releases = &state.projects().get(&preview.project())?.releases;
    let Release { verdict, .. } =
        releases.iter().rev().map(shown_release).find(|one| one.verdict.is_some())?;
    match verdict? {
        Verdict::Failed(failure) => Some(failure.to_string()),
        Verdict::Succeeded | Verdict::Superseded => None,
    }
}
