//! Manages the copies of volumes on this host's disks. `mesita_agent::core::copies` decides what happens to them.
//!
//! An old copy of a Docker volume is a separate volume, so removing the original does not remove it, and a user can
//! mount it. An old copy of a persistent volume is in the agent's `volumes/copies` directory, and an old copy of a host
//! directory is in that directory's workspace.
//!
//! Tasks use the *mounted* copy; older ones are *set aside*. A *stamp* is the ID in a copy's metadata. A *claim* states
//! which copy the leader expects here, and a *survey* is the inventory that the node sends in response. A volume is
//! *unmanaged* if the node cannot access its files.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use mesita_agent::core::copies::{self, CopyStore, LocalCopies, Mounted, Position, VolumeKind};
use mesita_api::copies::{CopyContents, CopyMetadata, Expected, Survey, VolumeClaim, set_aside_name};
use mesita_api::interfaces::volumes::LaunchGuard;
use mesita_api::transfers::Volume;
use mesita_api::volume_orders::TransferError;
use tokio::runtime::Handle;

use super::Worker;
use super::folders::{EnginePlace, OLD_COPIES};
use super::places::{self, checked_name, set_aside_directory};
use crate::error::exists;
use crate::{IfMissing, Place, ProgressMeter, Result, Staging, blocking, failed, remove_tree};

/// Label of a volume of the engine that is a copy which was set aside. Its value is the name of the volume.
const COPY_OF: &str = "mesita/copy-of";

/// The copies of one volume. All methods block, also for the requests to the engine.
pub(super) struct VolumeStore {
    worker: Worker,
    work_dir: PathBuf,
    volume: Volume,
    kind: VolumeKind,
    meter: ProgressMeter,
    runtime: Handle,
    lock: Option<File>,
    /// Whether the cluster knows a stamp of the mounted copy.
    expects_stamp: bool,
    /// The host folder that the volume is bound to, if the last reading found one with a workspace.
    folder: Option<Place>,
}

impl VolumeStore {
    pub(super) fn new(worker: &Worker, work_dir: &Path, volume: &Volume, meter: &ProgressMeter) -> Self {
        Self {
            worker: worker.clone(),
            work_dir: work_dir.to_owned(),
            volume: volume.clone(),
            kind: VolumeKind::of_role(volume.role.as_deref()),
            meter: meter.clone(),
            runtime: Handle::current(),
            lock: None,
            expects_stamp: false,
            folder: None,
        }
    }

    fn of_claim(worker: &Worker, work_dir: &Path, claim: &VolumeClaim, meter: &ProgressMeter) -> Self {
        let volume = Volume { name: claim.volume.clone(), role: claim.role.clone(), ..Volume::default() };
        let expects_stamp = matches!(claim.expected, Expected::Copy(_));
        Self { expects_stamp, ..Self::new(worker, work_dir, &volume, meter) }
    }

    /// The place of the copy that the transfer of this volume reads, and the name of that copy.
    pub(super) fn source(&mut self) -> Result<(Place, String)> {
        let copies = self.read()?;
        let position = copies.source(&self.volume)?;
        let if_missing = if self.volume.is_new { IfMissing::Create } else { IfMissing::Leave };
        Ok((self.needed_place(position, if_missing)?, self.name(position)))
    }

    /// Mounts the complete copy of an order, and sets the mounted one aside.
    pub(super) fn install(&mut self, staging: &mut Staging, epoch: u64) -> Result<()> {
        if staging.is_sealed() && !staging.is_installed()? {
            let volume = self.volume.clone();
            let metadata = copies::make_room(self, &volume, epoch)?;
            self.needed_place(Position::Mounted, IfMissing::Create)?.prepare_for(metadata.as_ref())?;
        }
        staging.install()
    }

    fn name(&self, position: Position<'_>) -> String {
        match position {
            Position::Mounted => self.volume.name.clone(),
            Position::SetAside(id) => set_aside_name(&self.volume.name, id),
        }
    }

    fn place(&self, position: Position<'_>, if_missing: IfMissing) -> Result<Option<Place>> {
        if position == Position::Mounted {
            return self.runtime.block_on(self.worker.place(&self.work_dir, &self.volume, if_missing));
        }
        let name = self.name(position);
        if let Some(directory) = self.set_aside_directory() {
            return Ok(Some(places::set_aside_place(&directory.join(checked_name(&name)?))));
        }
        let labels = BTreeMap::from([(COPY_OF.to_owned(), self.volume.name.clone())]);
        self.runtime.block_on(self.worker.place(
            &self.work_dir,
            &Volume { name, labels, ..Volume::default() },
            if_missing,
        ))
    }

    /// Where copies are set aside. `None` if they become volumes of the engine.
    fn set_aside_directory(&self) -> Option<PathBuf> {
        match self.kind {
            VolumeKind::Persistent => Some(set_aside_directory(&self.work_dir)),
            VolumeKind::Docker => self.folder.as_ref().map(|folder| folder.workspace.join(OLD_COPIES)),
        }
    }

    fn needed_place(&self, position: Position<'_>, if_missing: IfMissing) -> Result<Place> {
        self.place(position, if_missing)?.ok_or_else(|| places::missing(&self.name(position)))
    }

    /// Takes the lock, repairs what a crash has left, and says what a task would get.
    fn mounted(&mut self) -> Result<Mounted> {
        self.folder = None;
        let place = match self.kind {
            VolumeKind::Persistent => self.place(Position::Mounted, IfMissing::Leave)?,
            VolumeKind::Docker => {
                match self.runtime.block_on(self.worker.engine_place(&self.volume, IfMissing::Leave)) {
                    // The volume has a driver, or the engine keeps its files where this node cannot look.
                    Err(error) if error.is_lasting => return Ok(Mounted::Unmanaged),
                    Ok(Some(EnginePlace::Folder(place))) => {
                        if !exists(&place.workspace)? {
                            // A folder that had a stamp may be on a drive that is not mounted.
                            return Ok(if self.expects_stamp { Mounted::Absent } else { Mounted::Unmanaged });
                        }
                        self.folder = Some(place.clone());
                        Some(place)
                    }
                    found => found?.map(EnginePlace::into_place),
                }
            }
        };
        let Some(place) = place else { return Ok(Mounted::Absent) };
        if self.lock.is_none() {
            let Some(lock) = place.lock_copies()? else { return Ok(Mounted::Unmanaged) };
            self.lock = Some(lock);
        }
        place.repair(match self.kind {
            VolumeKind::Docker => IfMissing::Create,
            VolumeKind::Persistent => IfMissing::Leave,
        })?;
        Ok(match place.metadata()? {
            Some(metadata) => Mounted::Stamped(Box::new(metadata)),
            None if !place.exists()? => Mounted::Absent,
            None if place.is_empty()? => Mounted::Empty,
            None => Mounted::Unstamped,
        })
    }
}

impl CopyStore for VolumeStore {
    fn read(&mut self) -> Result<LocalCopies> {
        let mounted = self.mounted()?;
        let places = match self.set_aside_directory() {
            _ if self.kind == VolumeKind::Docker && mounted == Mounted::Unmanaged => Vec::new(),
            Some(directory) => places::places_in(&directory)?,
            None => self
                .runtime
                .block_on(self.worker.engine_places(Some(format!("{COPY_OF}={}", self.volume.name))))?,
        };
        let mut set_aside = Vec::new();
        for place in places {
            set_aside.extend(place.metadata()?.filter(|copy| copy.volume == self.volume.name));
        }
        Ok(LocalCopies { mounted, set_aside })
    }

    fn unlock(&mut self) {
        self.lock = None;
    }

    fn is_host_folder(&self) -> bool {
        self.folder.is_some()
    }

    fn is_in_use(&mut self, position: Position<'_>) -> Result<bool> {
        match self.kind {
            VolumeKind::Persistent if position != Position::Mounted => Ok(false),
            VolumeKind::Persistent => {
                self.runtime.block_on(self.worker.has_task_with(&self.work_dir, &self.volume.name))
            }
            VolumeKind::Docker => {
                Ok(!self.runtime.block_on(self.worker.containers_with(&self.name(position)))?.is_empty())
            }
        }
    }

    fn write(&mut self, position: Position<'_>, metadata: &CopyMetadata) -> Result<()> {
        self.needed_place(position, IfMissing::Leave)?.write_metadata(metadata)
    }

    fn set_aside(&mut self, metadata: &CopyMetadata) -> Result<()> {
        let mounted = self.needed_place(Position::Mounted, IfMissing::Leave)?;
        mounted.move_copy(
            &self.needed_place(Position::SetAside(&metadata.stamp.id), IfMissing::Create)?,
            metadata,
        )?;
        tracing::info!(volume = %self.volume.name, copy = %metadata.stamp.id, "kept a volume's data as an old copy");
        mounted.repair(IfMissing::Create)
    }

    fn mount(&mut self, id: &str, metadata: &CopyMetadata) -> Result<()> {
        let position = Position::SetAside(id);
        self.needed_place(position, IfMissing::Leave)?
            .move_copy(&self.needed_place(Position::Mounted, IfMissing::Create)?, metadata)?;
        if let Err(error) = self.remove(position) {
            tracing::warn!(%error, "cannot remove the empty location of a moved copy");
        }
        Ok(())
    }

    fn measure(&mut self, position: Position<'_>) -> Result<CopyContents> {
        let contents = self.needed_place(position, IfMissing::Leave)?.contents(&self.meter);
        contents
            .inspect_err(|error| tracing::warn!(volume = %self.volume.name, %error, "cannot measure a copy"))
    }

    fn remove(&mut self, position: Position<'_>) -> Result<()> {
        if let Some(folder) = self.folder.as_ref().filter(|_| position == Position::Mounted) {
            // Other machines or programs may use the same folder.
            if !folder.is_empty()? {
                return Err(TransferError::lasting(format!(
                    "mesita will not delete the contents of the host directory {}; remove them manually \
                     and try again",
                    folder.data.display()
                )));
            }
            folder.remove_metadata()?;
        }
        let is_in_engine = self.folder.is_none() || position == Position::Mounted;
        if self.kind == VolumeKind::Docker && is_in_engine {
            return self.runtime.block_on(self.worker.remove_from_engine(&self.name(position)));
        }
        let place = self.needed_place(position, IfMissing::Leave)?;
        let directory = match position {
            Position::Mounted => &place.data,
            // This workspace contains the data.
            Position::SetAside(_) => &place.workspace,
        };
        remove_tree(directory).map_err(|error| failed("remove", directory, error))
    }

    fn random(&mut self) -> u64 {
        rand::random()
    }
}

impl Worker {
    /// Runs blocking work on the copies of a volume.
    pub(super) async fn with_copies<T: Send + 'static>(
        &self,
        agent_id: &str,
        volume: &Volume,
        work: impl FnOnce(&mut VolumeStore, &Volume) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut store =
            VolumeStore::new(self, &self.work_directory(agent_id)?, volume, &ProgressMeter::default());
        let volume = volume.clone();
        blocking(move || work(&mut store, &volume)).await
    }

    /// Brings the copies of an agent in line with the claims, and reports them together with all others that have a stamp.
    pub(super) async fn survey(
        &self,
        agent_id: &str,
        claims: &[VolumeClaim],
        meter: &ProgressMeter,
    ) -> Result<Survey> {
        let work_dir = self.work_directory(agent_id)?;
        let mut survey = Survey::default();
        let of_engine = self.engine_places(None).await.unwrap_or_else(|error| {
            // Many machines have no engine. A claim for one of its volumes fails below.
            tracing::debug!(%error, "cannot list the copies of Docker volumes");
            Vec::new()
        });
        let own_dir = work_dir.clone();
        let mut others = blocking(move || places::stamped_volumes(&own_dir, of_engine)).await?;
        others.retain(|name, _| claims.iter().all(|claim| claim.volume != *name));
        let others =
            others.into_iter().map(|(volume, role)| VolumeClaim { volume, role, ..VolumeClaim::default() });
        for claim in claims.iter().cloned().chain(others) {
            let mut store = VolumeStore::of_claim(self, &work_dir, &claim, meter);
            let name = claim.volume.clone();
            match blocking(move || copies::survey(&mut store, &claim)).await {
                Ok(found) if found.mounted == Mounted::Unmanaged => survey.unmanaged.push(name),
                Ok(found) => survey.copies.extend(copies::reported(&found)),
                Err(error) => {
                    tracing::warn!(volume = %name, %error, "cannot check the copies of a volume");
                    survey.unreadable.push(name);
                }
            }
        }
        Ok(survey)
    }
}

#[async_trait]
impl LaunchGuard for Worker {
    async fn admit(&self, work_dir: &Path, claims: &[VolumeClaim]) -> std::result::Result<(), String> {
        for claim in claims.iter().cloned() {
            let mut store = VolumeStore::of_claim(self, work_dir, &claim, &ProgressMeter::default());
            let name = claim.volume.clone();
            blocking(move || copies::admit(&mut store, &claim)).await.map_err(|error| match error {
                TransferError { reason, is_lasting: true } => reason,
                TransferError { reason, .. } => format!("cannot check volume {name}: {reason}"),
            })?;
        }
        Ok(())
    }
}
