//! Decides what a node does with its copies of a volume. The node and the simulator each provide a [`CopyStore`].
//!
//! A *copy* is a volume's data on one node, and its *stamp* is the ID and generation stored alongside that data. Tasks
//! use the *mounted* copy; all others are *set aside* under their own names. A *claim* is the leader's statement of
//! which copy it expects on this node and which copies are old. A claim accompanies every launch ([`admit`]) and every
//! inventory ([`survey`]).
//!
//! | state | meaning |
//! |---|---|
//! | unstamped | mounted, without metadata: a new volume, or one created by an older version |
//! | current | mounted, stamped and not outdated; tasks start on it if it is the copy that the claim expects |
//! | outdated | still mounted, but the cluster has switched to another copy |
//! | set aside | kept under another name; may also be marked as outdated |
//!
//! | from | to | when | function |
//! |---|---|---|---|
//! | unstamped | current | the claim expects a copy on this node | `adopt` |
//! | outdated | current | it is a host directory, and the claim expects a new volume there | `adopt` |
//! | current | outdated | the claim lists it as old | `retire` |
//! | outdated | set aside | the claim requests it, and no container is using the copy | `retire` |
//! | any mounted | set aside | a move or a restore brings in another copy | [`make_room`] |
//! | current | set aside | an abandoned transfer mounted it, and no task has used it | `roll_back` |
//! | set aside | current | the claim expects it, which means the transfer that replaced it was abandoned | `roll_back` |
//! | any | current | an operator selects it; it gets a new stamp | [`activate`] |
//! | set aside | deleted | its data has moved back to this node, and its files are unchanged | [`survey`] |
//! | set aside | deleted | its transfer is retried, and no task has used it | [`make_room`] |
//! | any | deleted | an operator removes it | [`remove`] |
//!
//! An *order* is one step of a transfer, and its *epoch* is a fencing token: a copy rejects orders whose epoch is at or
//! below its `fence`. Only [`remove`] deletes a copy that has writes of its own. Every function is safe to run again if
//! a crash interrupts it.

use mesita_api::copies::{
    CopyContents, CopyMetadata, Disposal, Expected, ReportedCopy, Stamp, VolumeClaim, copy_id,
};
use mesita_api::transfers::Volume;
use mesita_api::volume_orders::TransferError;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};

/// The result of work on copies.
pub type Result<T> = std::result::Result<T, TransferError>;

/// Who manages the directory of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeKind {
    /// A named volume of the Docker engine.
    Docker,
    /// A persistent volume of Mesos, in the work directory of an agent.
    Persistent,
}

/// Whether a step of [`reconcile`] has changed the store.
#[derive(PartialEq, Eq)]
enum Outcome {
    Changed,
    Unchanged,
}

/// What a task would get under the name of the volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Mounted {
    /// There is no such volume.
    #[default]
    Absent,
    /// A directory without files and without a stamp.
    Empty,
    /// Files without a stamp.
    Unstamped,
    /// A volume whose files this node cannot reach.
    Unmanaged,
    /// A copy with its metadata.
    Stamped(Box<CopyMetadata>),
}

/// Where a copy is on its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position<'a> {
    /// Under the name of the volume.
    Mounted,
    /// Under a name with this id.
    SetAside(&'a str),
}

/// The copies of one volume on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalCopies {
    /// The mounted one.
    pub mounted: Mounted,
    /// The others.
    pub set_aside: Vec<CopyMetadata>,
}

/// Keeps the copies of one volume. Each change is atomic and durable. All methods fail if the disk or the engine does.
pub trait CopyStore {
    /// Finds the copies, and locks them until [`Self::unlock`].
    fn read(&mut self) -> Result<LocalCopies>;
    /// Lets other work go on during a slow step.
    fn unlock(&mut self);
    /// Whether the mounted copy is a folder of the user. Only a transfer sets that aside.
    fn is_host_folder(&self) -> bool {
        false
    }
    /// Whether a running container has a copy.
    fn is_in_use(&mut self, position: Position<'_>) -> Result<bool>;
    /// Replaces the metadata of a copy.
    fn write(&mut self, position: Position<'_>, metadata: &CopyMetadata) -> Result<()>;
    /// Sets the mounted copy aside with this metadata, and leaves an empty volume.
    fn set_aside(&mut self, metadata: &CopyMetadata) -> Result<()>;
    /// Mounts the copy with this id in the place of an empty or absent volume, and gives it this metadata.
    fn mount(&mut self, id: &str, metadata: &CopyMetadata) -> Result<()>;
    /// Adds up the files of a copy.
    fn measure(&mut self, position: Position<'_>) -> Result<CopyContents>;
    /// Destroys a copy.
    fn remove(&mut self, position: Position<'_>) -> Result<()>;
    /// Random bits.
    fn random(&mut self) -> u64;
}

impl VolumeKind {
    /// The kind of a volume with this role. Only persistent volumes are reserved for one.
    #[must_use]
    pub fn of_role(role: Option<&str>) -> Self {
        match role {
            Some(_) => Self::Persistent,
            None => Self::Docker,
        }
    }
}

impl LocalCopies {
    /// The mounted copy, if it has a stamp.
    #[must_use]
    pub fn stamped(&self) -> Option<&CopyMetadata> {
        if let Mounted::Stamped(metadata) = &self.mounted { Some(metadata) } else { None }
    }

    fn all(&self) -> impl Iterator<Item = (Position<'_>, &CopyMetadata)> {
        let set_aside = self.set_aside.iter().map(|copy| (Position::SetAside(&copy.stamp.id), copy));
        self.stamped().map(|copy| (Position::Mounted, copy)).into_iter().chain(set_aside)
    }

    fn find(&self, id: &str) -> Option<(Position<'_>, &CopyMetadata)> {
        self.all().find(|(_, copy)| copy.stamp.id == id)
    }

    /// Finds the copy that a transfer reads.
    ///
    /// # Errors
    /// The machine lacks it, or it should be the current one and is not.
    pub fn source(&self, volume: &Volume) -> Result<Position<'_>> {
        if volume.is_old_copy {
            let found = match &volume.source {
                Some(stamp) => self.find(&stamp.id).map(|(position, _)| position),
                None if self.mounted == Mounted::Unstamped => Some(Position::Mounted),
                None => None,
            };
            return found.ok_or_else(|| lacks("that", &volume.name));
        }
        let is_current = match (self.stamped(), &volume.source) {
            (Some(copy), _) if copy.is_outdated => false,
            (Some(copy), Some(stamp)) => copy.stamp.id == stamp.id,
            (None, Some(_)) => false,
            (_, None) => true,
        };
        if !is_current {
            return Err(lacks("the current", &volume.name));
        }
        Ok(Position::Mounted)
    }
}

fn lacks(which: &str, name: &str) -> TransferError {
    TransferError::lasting(format!(
        "the node does not have {which} copy of the volume {name}; run `mesita volume copies {name}` to \
         list the copies"
    ))
}

/// What the claim wants done with a copy. `None` if it does not list the copy as old.
fn disposal(claim: &VolumeClaim, copy: &CopyMetadata) -> Option<Disposal> {
    claim.old.iter().find(|(id, _)| *id == copy.stamp.id).map(|(_, disposal)| *disposal)
}

/// The metadata for files that have none: those of an earlier version, or of a volume that the engine has just created.
fn first_metadata(
    store: &mut dyn CopyStore,
    volume: &str,
    role: Option<&String>,
    generation: u64,
) -> CopyMetadata {
    let id = copy_id(store.random());
    let stamp = Stamp { identity: id.clone(), generation, id };
    CopyMetadata {
        volume: volume.to_owned(),
        role: role.cloned(),
        stamp,
        is_used: true,
        ..CopyMetadata::default()
    }
}

/// Makes the quick changes that a claim asks for, one at a time, until none is left. Returns the copies afterwards.
fn reconcile(store: &mut dyn CopyStore, claim: &VolumeClaim) -> Result<LocalCopies> {
    loop {
        let copies = store.read()?;
        if retire(store, claim, &copies)? == Outcome::Unchanged
            && roll_back(store, claim, &copies)? == Outcome::Unchanged
            && adopt(store, claim, &copies)? == Outcome::Unchanged
        {
            return Ok(copies);
        }
    }
}

/// Marks one old copy as outdated, or sets it aside.
fn retire(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<Outcome> {
    for (position, copy) in copies.all() {
        let Some(disposal) = disposal(claim, copy) else { continue };
        if !copy.is_outdated {
            store.write(position, &CopyMetadata { is_outdated: true, ..copy.clone() })?;
            return Ok(Outcome::Changed);
        }
        let must_leave =
            position == Position::Mounted && disposal != Disposal::Keep && !store.is_host_folder();
        if must_leave && !store.is_in_use(position)? {
            store.set_aside(copy)?;
            return Ok(Outcome::Changed);
        }
    }
    Ok(Outcome::Unchanged)
}

/// Undoes what a transfer has done before the cluster gave it up, and keeps its late orders from doing it again.
fn roll_back(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<Outcome> {
    let Expected::Copy(id) = &claim.expected else { return Ok(Outcome::Unchanged) };
    let Some((position, wanted)) = copies.find(id).filter(|(_, copy)| !copy.is_outdated) else {
        return Ok(Outcome::Unchanged);
    };
    if position == Position::Mounted {
        if wanted.fence >= claim.fence {
            return Ok(Outcome::Unchanged);
        }
        store.write(position, &CopyMetadata { fence: claim.fence, ..wanted.clone() })?;
        return Ok(Outcome::Changed);
    }
    let kind = VolumeKind::of_role(claim.role.as_deref());
    match &copies.mounted {
        // The mounted copy may have writes of its own, or its transfer is newer than the claim.
        Mounted::Stamped(other) if other.is_used || other.epoch > claim.fence => {
            return Ok(Outcome::Unchanged);
        }
        Mounted::Stamped(other) if !store.is_in_use(Position::Mounted)? => store.set_aside(other)?,
        // A crash between two renames leaves a persistent volume absent. An absent Docker volume was removed by a user.
        Mounted::Absent if kind == VolumeKind::Persistent => store.mount(id, wanted)?,
        Mounted::Empty if !store.is_in_use(Position::Mounted)? => store.mount(id, wanted)?,
        _ => return Ok(Outcome::Unchanged),
    }
    Ok(Outcome::Changed)
}

/// Gives a stamp to a volume that the cluster expects here. An empty one that should have data gets none.
fn adopt(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<Outcome> {
    let is_due = match &copies.mounted {
        // As with Docker Compose, a new volume on a host folder has the files that an earlier one has left there.
        Mounted::Stamped(copy) => {
            copy.is_outdated && claim.expected == Expected::New && store.is_host_folder()
        }
        Mounted::Unstamped => claim.expected != Expected::Nothing,
        Mounted::Empty => claim.expected == Expected::New,
        _ => false,
    };
    if !is_due {
        return Ok(Outcome::Unchanged);
    }
    let metadata = first_metadata(store, &claim.volume, claim.role.as_ref(), claim.generation);
    store.write(Position::Mounted, &metadata)?;
    Ok(Outcome::Changed)
}

/// Prepares a volume for the launch of a task.
///
/// # Errors
/// The task would start on a copy that is not the current one, or on no data.
pub fn admit(store: &mut dyn CopyStore, claim: &VolumeClaim) -> Result<()> {
    #[cfg(planted)]
    if planted::has(Bug::StartOnAnyCopy) {
        return Ok(());
    }
    let copies = reconcile(store, claim)?;
    // On a laptop, the user may replace volumes with other tools.
    if !claim.is_lenient {
        check_current(&copies.mounted, claim)?;
    }
    // The task will write to the copy, so an earlier measurement no longer holds.
    if let Some(copy) = copies.stamped()
        && (!copy.is_used || copy.contents.is_some())
    {
        let used = CopyMetadata { is_used: true, contents: None, former_id: None, ..copy.clone() };
        store.write(Position::Mounted, &used)?;
    }
    Ok(())
}

fn check_current(mounted: &Mounted, claim: &VolumeClaim) -> Result<()> {
    let name = &claim.volume;
    let is_current = match (mounted, &claim.expected) {
        (Mounted::Stamped(copy), _) if copy.is_outdated => {
            return Err(TransferError::lasting(format!(
                "this node's copy of the volume {name} is outdated; run `mesita volume copies {name}` to \
                 list the copies"
            )));
        }
        (_, Expected::Nothing | Expected::OldCopy) => false,
        (Mounted::Stamped(copy), Expected::Copy(id)) => copy.stamp.id == *id,
        (Mounted::Stamped(_) | Mounted::Unmanaged, _) | (_, Expected::New) => true,
        (Mounted::Absent | Mounted::Empty | Mounted::Unstamped, _) => false,
    };
    if !is_current {
        return Err(lacks("the current", name));
    }
    Ok(())
}

/// Brings the copies in line with a claim, and measures those among which an operator may have to choose.
///
/// # Errors
/// The store has failed.
pub fn survey(store: &mut dyn CopyStore, claim: &VolumeClaim) -> Result<LocalCopies> {
    let copies = reconcile(store, claim)?;
    for (position, copy) in copies.all() {
        let is_obsolete = disposal(claim, copy) == Some(Disposal::Remove)
            && position != Position::Mounted
            && !copy.is_modified;
        let lacks_contents = copy.contents.is_none() && (copy.is_outdated || claim.needs_contents);
        if !(is_obsolete || lacks_contents) || store.is_in_use(position)? {
            continue;
        }
        store.unlock();
        let contents = match store.measure(position) {
            // A rootless engine's files may be unreadable. Such a copy is kept, and the user can still switch to it.
            Err(error) if error.is_lasting => continue,
            measured => measured?,
        };
        let is_modified = copy.contents.is_some_and(|earlier| earlier != contents);
        if is_obsolete && !is_modified {
            store.remove(position)?;
        } else if store.read()?.find(&copy.stamp.id) == Some((position, copy)) {
            // No other work has changed the copy while the lock was released.
            store.write(position, &CopyMetadata { contents: Some(contents), is_modified, ..copy.clone() })?;
        }
    }
    store.read()
}

/// The copies as a survey reports them.
#[must_use]
pub fn reported(copies: &LocalCopies) -> Vec<ReportedCopy> {
    let report = |(position, copy): (Position<'_>, &CopyMetadata)| ReportedCopy {
        metadata: copy.clone(),
        is_set_aside: position != Position::Mounted,
    };
    copies.all().map(report).collect()
}

/// Refuses an order whose transfer the cluster has abandoned.
fn check_fence(copies: &LocalCopies, epoch: u64) -> Result<()> {
    match copies.stamped().filter(|copy| copy.fence >= epoch) {
        Some(copy) => Err(TransferError::lasting(format!(
            "this transfer attempt was abandoned, and the services that use {} have resumed without it",
            copy.volume
        ))),
        None => Ok(()),
    }
}

/// Sets the mounted copy aside for the order with this epoch. Returns the metadata for the copy that takes its place, unless
/// the order comes from a leader that gives no stamps.
///
/// # Errors
/// The order is late, or the store has failed.
pub fn make_room(store: &mut dyn CopyStore, volume: &Volume, epoch: u64) -> Result<Option<CopyMetadata>> {
    let copies = store.read()?;
    check_fence(&copies, epoch)?;
    #[cfg(planted)]
    if planted::has(Bug::ReplaceCopy) && copies.stamped().is_some() {
        store.remove(Position::Mounted)?;
        return make_room(store, volume, epoch);
    }
    match &copies.mounted {
        Mounted::Stamped(copy) => store.set_aside(copy)?,
        Mounted::Unstamped => {
            let copy = first_metadata(store, &volume.name, volume.role.as_ref(), 0);
            store.set_aside(&CopyMetadata { is_outdated: true, ..copy })?;
        }
        // This node sees no files to keep.
        Mounted::Absent | Mounted::Empty | Mounted::Unmanaged => {}
    }
    let Some(stamp) = volume.stamp.clone() else { return Ok(None) };
    // An earlier attempt of the same transfer has come this far.
    if copies.find(&stamp.id).is_some_and(|(_, copy)| !copy.is_used) {
        store.remove(Position::SetAside(&stamp.id))?;
    }
    Ok(Some(CopyMetadata {
        volume: volume.name.clone(),
        role: volume.role.clone(),
        stamp,
        epoch,
        ..CopyMetadata::default()
    }))
}

/// Makes the copy `volume.source` the current one, with the new stamp `volume.stamp`.
///
/// # Errors
/// The machine lacks that copy, the order is late, or the store has failed.
pub fn activate(store: &mut dyn CopyStore, volume: &Volume, epoch: u64) -> Result<()> {
    let copies = store.read()?;
    let stamp = volume.stamp.clone().ok_or_else(|| {
        TransferError::lasting(
            "the transfer request does not include a stamp (ID and generation) for the copy",
        )
    })?;
    if copies.stamped().is_some_and(|copy| copy.stamp == stamp) {
        return Ok(());
    }
    check_fence(&copies, epoch)?;
    let position = copies.source(volume)?;
    let former_id = volume.source.as_ref().map(|source| source.id.clone());
    let name = volume.name.clone();
    let role = volume.role.clone();
    let metadata = CopyMetadata { volume: name, role, stamp, former_id, epoch, ..CopyMetadata::default() };
    match position {
        Position::Mounted => store.write(position, &metadata),
        Position::SetAside(id) => {
            make_room(store, volume, epoch)?;
            store.mount(id, &metadata)
        }
    }
}

/// Destroys the old copy that an order names, and then an empty volume that stands in for it. A missing one is no error.
///
/// # Errors
/// A container uses the copy, or the store has failed.
pub fn remove(store: &mut dyn CopyStore, volume: &Volume) -> Result<()> {
    let copies = store.read()?;
    let position = match (&volume.source, &copies.mounted) {
        (Some(stamp), _) => copies.find(&stamp.id).map(|(position, _)| position),
        // The cluster does not know that stamp, so the copy may be a newer one.
        (None, Mounted::Stamped(copy)) if !copy.is_outdated => {
            return Err(TransferError::lasting(format!(
                "the copy of {} has only just been reported to the cluster and may be newer than expected; \
                 try again",
                volume.name
            )));
        }
        (None, Mounted::Absent) => None,
        (None, _) => Some(Position::Mounted),
    };
    if let Some(position) = position {
        if position != Position::Mounted {
            store.unlock();
        }
        store.remove(position)?;
    }
    if store.read()?.mounted == Mounted::Empty && !store.is_in_use(Position::Mounted)? {
        store.remove(Position::Mounted)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has one old copy, which it cannot measure.
    struct UnreadableStore {
        copies: LocalCopies,
        error: TransferError,
    }

    impl CopyStore for UnreadableStore {
        fn read(&mut self) -> Result<LocalCopies> {
            Ok(self.copies.clone())
        }
        fn unlock(&mut self) {}
        fn is_in_use(&mut self, _: Position<'_>) -> Result<bool> {
            Ok(false)
        }
        fn write(&mut self, _: Position<'_>, metadata: &CopyMetadata) -> Result<()> {
            panic!("wrote {metadata:?}")
        }
        fn set_aside(&mut self, _: &CopyMetadata) -> Result<()> {
            panic!("nothing is mounted")
        }
        fn mount(&mut self, id: &str, _: &CopyMetadata) -> Result<()> {
            panic!("mounted {id}")
        }
        fn measure(&mut self, _: Position<'_>) -> Result<CopyContents> {
            Err(self.error.clone())
        }
        fn remove(&mut self, _: Position<'_>) -> Result<()> {
            panic!("removed a copy that it cannot read")
        }
        fn random(&mut self) -> u64 {
            0
        }
    }

    #[test]
    fn a_survey_reports_an_old_copy_whose_files_it_may_not_read() {
        let old = CopyMetadata { is_outdated: true, ..CopyMetadata::default() };
        let copies = LocalCopies { set_aside: vec![old], ..LocalCopies::default() };
        let mut store = UnreadableStore { copies: copies.clone(), error: TransferError::lasting("denied") };
        assert_eq!(survey(&mut store, &VolumeClaim::default()), Ok(copies));
        store.error = TransferError::passing("the engine is down");
        assert_eq!(survey(&mut store, &VolumeClaim::default()), Err(store.error));
    }
}
