//! Decides what a machine does with its copies of one volume. The node and the simulator each provide a [`CopyStore`].
//!
//! - [`admit`] runs before each launch, and refuses a copy that is not the current one.
//! - [`survey`] brings the copies in line with the records of the cluster, and reports them.
//! - [`make_room`] and [`activate`] are the last steps of transfers. They set the mounted copy aside.
//!
//! Only [`remove`] destroys a copy that has writes of its own. Each function can be repeated after a crash in its middle.

use mesita_api::copies::{
    CopyContents, CopyMetadata, Disposal, Expected, ReportedCopy, Stamp, VolumeClaim, copy_id,
};
use mesita_api::transfers::Volume;
use mesita_api::volume_orders::TransferError;
#[cfg(planted)]
use mesita_base::planted::{self, Bug};

/// The result of work on copies.
pub type Result<T> = std::result::Result<T, TransferError>;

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
    /// A copy that knows what it is.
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
    /// Finds the copies. Other work on them waits from now on, until [`Self::unlock`].
    fn read(&mut self) -> Result<LocalCopies>;
    /// Lets other work go on during a slow step.
    fn unlock(&mut self);
    /// Whether a running container has a copy.
    fn is_in_use(&mut self, position: Position<'_>) -> Result<bool>;
    /// Replaces what a copy knows of itself.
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
        let found = match &volume.source {
            None if volume.is_old_copy && self.mounted != Mounted::Unstamped => None,
            None => Some(Position::Mounted).filter(|_| !self.stamped().is_some_and(|copy| copy.is_outdated)),
            Some(stamp) => self
                .find(&stamp.id)
                .filter(|(at, copy)| volume.is_old_copy || *at == Position::Mounted && !copy.is_outdated)
                .map(|(position, _)| position),
        };
        let (name, which) = (&volume.name, if volume.is_old_copy { "that" } else { "the current" });
        found.ok_or_else(|| TransferError::lasting(lacks(which, name)))
    }
}

fn lacks(which: &str, name: &str) -> String {
    format!(
        "the machine does not have {which} copy of the volume {name}; `mesita volume copies {name}` lists the copies"
    )
}

fn disposal(claim: &VolumeClaim, copy: &CopyMetadata) -> Option<Disposal> {
    claim.old.iter().find(|(id, _)| *id == copy.stamp.id).map(|(_, disposal)| *disposal)
}

/// The metadata for files that have none: those of a released version, or of a volume that the engine has just created.
fn adopted(store: &mut dyn CopyStore, volume: &str, role: Option<&String>, generation: u64) -> CopyMetadata {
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

/// Makes the quick changes that a claim asks for. Returns the copies afterwards.
fn settle(store: &mut dyn CopyStore, claim: &VolumeClaim) -> Result<LocalCopies> {
    loop {
        let copies = store.read()?;
        if !(retire(store, claim, &copies)?
            || bring_back(store, claim, &copies)?
            || adopt(store, claim, &copies)?)
        {
            return Ok(copies);
        }
    }
}

/// Tells one old copy that it is outdated, or sets it aside. Returns whether there was one.
fn retire(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<bool> {
    for (position, copy) in copies.all() {
        let Some(disposal) = disposal(claim, copy) else { continue };
        if !copy.is_outdated {
            store.write(position, &CopyMetadata { is_outdated: true, ..copy.clone() })?;
            return Ok(true);
        }
        if position == Position::Mounted && disposal != Disposal::Keep && !store.is_in_use(position)? {
            return store.set_aside(copy).map(|()| true);
        }
    }
    Ok(false)
}

/// Undoes what a transfer has done before the cluster gave it up, and keeps its late orders from doing it again.
fn bring_back(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<bool> {
    let Expected::Copy(id) = &claim.expected else { return Ok(false) };
    let Some((position, wanted)) = copies.find(id).filter(|(_, copy)| !copy.is_outdated) else {
        return Ok(false);
    };
    if position == Position::Mounted {
        let is_due = wanted.fence < claim.fence;
        return is_due
            .then(|| store.write(position, &CopyMetadata { fence: claim.fence, ..wanted.clone() }))
            .transpose()
            .map(|written| written.is_some());
    }
    match &copies.mounted {
        Mounted::Stamped(other) if other.is_used || other.epoch > claim.fence => Ok(false),
        Mounted::Stamped(other) if !store.is_in_use(Position::Mounted)? => {
            store.set_aside(other).map(|()| true)
        }
        // A crash has come between two renames. An engine keeps its volume meanwhile, so there a user has removed it.
        Mounted::Absent if claim.role.is_some() => store.mount(id, wanted).map(|()| true),
        Mounted::Empty if !store.is_in_use(Position::Mounted)? => store.mount(id, wanted).map(|()| true),
        _ => Ok(false),
    }
}

/// Gives a stamp to a volume that the cluster expects here. An empty one that should have data gets none.
fn adopt(store: &mut dyn CopyStore, claim: &VolumeClaim, copies: &LocalCopies) -> Result<bool> {
    let is_due = match copies.mounted {
        Mounted::Unstamped => claim.expected != Expected::Nothing,
        Mounted::Empty => claim.expected == Expected::New,
        _ => false,
    };
    if is_due {
        let metadata = adopted(store, &claim.volume, claim.role.as_ref(), claim.generation);
        store.write(Position::Mounted, &metadata)?;
    }
    Ok(is_due)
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
    let (copies, name) = (settle(store, claim)?, &claim.volume);
    let problem = match (&copies.mounted, &claim.expected) {
        (Mounted::Stamped(copy), _) if copy.is_outdated => Some(format!(
            "the copy of the volume {name} on this machine is outdated; `mesita volume copies {name}` lists the copies"
        )),
        (_, Expected::Nothing | Expected::OldCopy) => Some(lacks("the current", name)),
        (Mounted::Stamped(copy), Expected::Copy(id)) if copy.stamp.id != *id => {
            Some(lacks("the current", name))
        }
        (Mounted::Stamped(_) | Mounted::Unmanaged, _) | (_, Expected::New) => None,
        _ => Some(lacks("the current", name)),
    };
    if let Some(problem) = problem.filter(|_| !claim.is_lenient) {
        return Err(TransferError::lasting(problem));
    }
    match copies.stamped().filter(|copy| !copy.is_used || copy.contents.is_some()) {
        Some(copy) => store.write(
            Position::Mounted,
            &CopyMetadata { is_used: true, contents: None, former_id: None, ..copy.clone() },
        ),
        None => Ok(()),
    }
}

/// Brings the copies in line with a claim, and measures those among which an operator may have to choose.
///
/// # Errors
/// The store has failed.
pub fn survey(store: &mut dyn CopyStore, claim: &VolumeClaim) -> Result<LocalCopies> {
    let copies = settle(store, claim)?;
    for (position, copy) in copies.all() {
        let is_obsolete = disposal(claim, copy) == Some(Disposal::Remove)
            && position != Position::Mounted
            && !copy.is_modified;
        let lacks_contents = copy.contents.is_none() && (copy.is_outdated || claim.needs_contents);
        if !(is_obsolete || lacks_contents) || store.is_in_use(position)? {
            continue;
        }
        store.unlock();
        let contents = store.measure(position)?;
        let is_modified = copy.contents.is_some_and(|earlier| earlier != contents);
        if is_obsolete && !is_modified {
            store.remove(position)?;
        } else if store.read()?.find(&copy.stamp.id) == Some((position, copy)) {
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

fn check_fence(copies: &LocalCopies, epoch: u64) -> Result<()> {
    match copies.stamped().filter(|copy| copy.fence >= epoch) {
        Some(copy) => Err(TransferError::lasting(format!(
            "the services of {} have gone on without this attempt",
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
            let copy = adopted(store, &volume.name, volume.role.as_ref(), 0);
            store.set_aside(&CopyMetadata { is_outdated: true, ..copy })?;
        }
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

/// Mounts the source of an order with the stamp of that order.
///
/// # Errors
/// The machine lacks that copy, the order is late, or the store has failed.
pub fn activate(store: &mut dyn CopyStore, volume: &Volume, epoch: u64) -> Result<()> {
    let copies = store.read()?;
    let stamp = volume.stamp.clone().ok_or_else(|| TransferError::lasting("the order has no stamp"))?;
    if copies.stamped().is_some_and(|copy| copy.stamp == stamp) {
        return Ok(());
    }
    check_fence(&copies, epoch)?;
    let (position, former_id) =
        (copies.source(volume)?, volume.source.as_ref().map(|source| source.id.clone()));
    let (name, role) = (volume.name.clone(), volume.role.clone());
    let metadata = CopyMetadata { volume: name, role, stamp, former_id, epoch, ..CopyMetadata::default() };
    match position {
        Position::Mounted => store.write(position, &metadata),
        Position::SetAside(id) => make_room(store, volume, epoch).and_then(|_| store.mount(id, &metadata)),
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
                "the copy of {} has just been reported; try again",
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
