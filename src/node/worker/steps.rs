//! Carries out the steps of orders. Each can be repeated, also after a crash in its middle.

use std::io::Read;
use std::path::PathBuf;

use mesita_api::interfaces::sessions::SessionTask;
use mesita_api::interfaces::volumes::Connection;
use mesita_api::transfers::{BackupFile, BackupStore, Hooks, Volume};
use mesita_api::volume_orders::{DataSize, Step, TransferError, VolumeOrder};
use mesita_volumes::{
    Place, ProgressMeter, Result, archive, blocking, copy_final, copy_live, files, link, measure, s3,
};

use super::Worker;
use super::connections::Request;
use super::places::identity;

fn sum(one: DataSize, other: DataSize) -> DataSize {
    DataSize {
        bytes: one.bytes + other.bytes,
        active_bytes: one.active_bytes + other.active_bytes,
        files: one.files + other.files,
    }
}

/// Where an archive is, as seen from this node.
enum ArchivePlace {
    Here(PathBuf),
    OtherNode(Connection),
    Bucket(Box<s3::BucketObject>),
}

impl Worker {
    pub(super) async fn carry_out(
        &self,
        order: &VolumeOrder,
        login: Option<String>,
        meter: &ProgressMeter,
    ) -> Result<DataSize> {
        let (epoch, mut size) = (order.epoch, DataSize::default());
        match order.step {
            Step::Measure | Step::Delete(_) => {}
            Step::Discard => self.jobs().end_before(epoch + 1, &order.volumes),
            _ => self.jobs().end_before(epoch, &order.volumes),
        }
        match &order.step {
            Step::Pull(images) => self.get_images(images, meter).await?,
            Step::Snapshot { hooks: Some((hooks, framework, task)), .. } => {
                let task = SessionTask {
                    agent: order.agent_id.clone(),
                    framework: framework.clone(),
                    task: task.clone(),
                };
                size = self.snapshot_between(order, hooks, task, meter).await?;
            }
            Step::Store(file) => {
                size = self.store(order, self.archive_place(order, file, login).await?, meter).await?
            }
            Step::Fetch { file, replaces } => {
                size =
                    self.fetch(order, self.archive_place(order, file, login).await?, replaces, meter).await?
            }
            Step::Delete(file) => match self.archive_place(order, file, login).await? {
                ArchivePlace::Here(path) => blocking(move || files::remove(&path)).await?,
                ArchivePlace::Bucket(object) => blocking(move || object.remove()).await?,
                ArchivePlace::OtherNode(_) => {
                    return Err(TransferError::lasting("only its own node removes an archive"));
                }
            },
            _ => size = self.for_each_volume(order, meter).await?,
        }
        Ok(size)
    }

    async fn for_each_volume(&self, order: &VolumeOrder, meter: &ProgressMeter) -> Result<DataSize> {
        let mut size = DataSize::default();
        for (index, volume) in order.volumes.iter().enumerate() {
            size = sum(size, Box::pin(self.for_volume(order, index, volume, meter.clone())).await?);
        }
        Ok(size)
    }

    async fn for_volume(
        &self,
        order: &VolumeOrder,
        index: usize,
        volume: &Volume,
        meter: ProgressMeter,
    ) -> Result<DataSize> {
        let (epoch, agent_id) = (order.epoch, order.agent_id.as_str());
        if matches!(order.step, Step::Discard | Step::RemoveCopy) {
            return self.remove(order, volume).await.map(|()| DataSize::default());
        }
        let place = self.needed_place(agent_id, volume, false).await?;
        match &order.step {
            Step::Send { to, is_final, .. } => {
                if *is_final {
                    self.check_unused(volume).await?;
                }
                let connection =
                    self.connect(to, &Request::Volume(order.clone(), index, identity(&place.data))).await?;
                self.copy(order, volume, place, connection, *is_final, meter).await
            }
            Step::Snapshot { is_final, hooks } => {
                if *is_final && hooks.is_none() {
                    self.check_unused(volume).await?;
                }
                let ((near, far), snapshot) = (link::pipe(), self.snapshot(agent_id, volume)?);
                let receiving =
                    link::run(far, move |link| mesita_volumes::receive(link, &snapshot, epoch, true));
                // The sender learns the error of the receiver.
                tokio::join!(self.copy(order, volume, place, near, *is_final, meter), receiving).0
            }
            Step::Install => {
                let is_installed = blocking({
                    let place = place.clone();
                    move || Ok(place.claim(epoch)?.is_installed())
                });
                if !is_installed.await? {
                    self.check_unused(volume).await?;
                }
                blocking(move || place.claim(epoch)?.install()).await.map(|()| DataSize::default())
            }
            _ => blocking(move || measure(&place.data, &meter)).await,
        }
    }

    async fn copy(
        &self,
        order: &VolumeOrder,
        volume: &Volume,
        place: Place,
        connection: Connection,
        is_final: bool,
        meter: ProgressMeter,
    ) -> Result<DataSize> {
        let (spool, earlier) =
            (self.spool(&order.agent_id)?, self.jobs().take_sent(order.epoch, &volume.name));
        if is_final {
            return link::run(connection, move |link| copy_final(link, &place.data, &spool, earlier, &meter))
                .await;
        }
        let Some(sent) =
            link::run(connection, move |link| copy_live(link, &place.data, &spool, &meter)).await?
        else {
            return Ok(DataSize::default());
        };
        let size = sent.size();
        self.jobs().keep_sent(order.epoch, &volume.name, sent);
        Ok(size)
    }

    /// Completes a snapshot between its hooks. That goes on if the order ends, so that the second hook still runs.
    async fn snapshot_between(
        &self,
        order: &VolumeOrder,
        hooks: &Hooks,
        task: SessionTask,
        meter: &ProgressMeter,
    ) -> Result<DataSize> {
        let (worker, order, hooks, meter) = (self.clone(), order.clone(), hooks.clone(), meter.clone());
        let work = tokio::spawn(async move {
            let copied = match worker.run_hook(task.clone(), &hooks.before, &meter).await {
                Ok(()) => worker.for_each_volume(&order, &meter).await,
                Err(error) => Err(error),
            };
            let undone = match &hooks.after {
                Some(command) => worker.run_hook(task, command, &meter).await,
                None => Ok(()),
            };
            copied.and_then(|size| undone.map(|()| size))
        });
        work.await.unwrap_or_else(|error| Err(TransferError::passing(error.to_string())))
    }

    /// Removes an old copy, or what an attempt has left.
    async fn remove(&self, order: &VolumeOrder, volume: &Volume) -> Result<()> {
        let (epoch, is_copy) = (order.epoch, order.step == Step::RemoveCopy);
        let snapshot = self.snapshot(&order.agent_id, volume)?;
        blocking(move || snapshot.discard_with_data(epoch)).await?;
        let place = match self.place(&order.agent_id, volume, false).await {
            Ok(Some(place)) => place,
            // No transfer can have written there.
            Err(error) if is_copy || !error.is_lasting => return Err(error),
            Ok(None) | Err(_) => return Ok(()),
        };
        if !is_copy {
            return blocking(move || place.discard(epoch)).await;
        }
        // A late order is refused here, if the volume has moved back meanwhile.
        let _claim = blocking(move || place.claim(epoch)).await?;
        #[cfg(feature = "docker")]
        self.0.engine.remove(&volume.name).await?;
        Ok(())
    }

    async fn get_images(&self, images: &[String], meter: &ProgressMeter) -> Result<()> {
        meter.begin("getting the images", 0);
        #[cfg(feature = "docker")]
        for image in images {
            self.0
                .engine
                .get_image(image, self.0.cluster.get().and_then(|cluster| cluster.archives.as_deref()))
                .await?;
        }
        let _ = images;
        Ok(())
    }

    async fn archive_place(
        &self,
        order: &VolumeOrder,
        file: &BackupFile,
        login: Option<String>,
    ) -> Result<ArchivePlace> {
        Ok(match (&file.store, order.peer()) {
            (BackupStore::S3(bucket), _) => ArchivePlace::Bucket(Box::new(s3::BucketObject::new(
                bucket,
                &file.name,
                &login.unwrap_or_default(),
            )?)),
            (_, Some(peer)) => {
                ArchivePlace::OtherNode(self.connect(peer, &Request::Archive(order.clone())).await?)
            }
            (_, None) => ArchivePlace::Here(self.archive_path(&order.agent_id, file)?),
        })
    }

    async fn store(&self, order: &VolumeOrder, to: ArchivePlace, meter: &ProgressMeter) -> Result<DataSize> {
        let snapshot = |volume: &Volume| Ok((volume.name.clone(), self.snapshot(&order.agent_id, volume)?));
        let (snapshots, epoch, meter) =
            (order.volumes.iter().map(snapshot).collect::<Result<Vec<_>>>()?, order.epoch, meter.clone());
        let write = move |to: &mut dyn std::io::Write| {
            // No other order may change or remove the snapshots meanwhile.
            let locks = snapshots.iter().map(|(_, place)| place.claim(epoch)).collect::<Result<Vec<_>>>()?;
            if !locks.iter().all(mesita_volumes::Staging::is_installed) {
                return Err(TransferError::lasting("the snapshot for the backup is gone"));
            }
            archive::write(
                &snapshots.into_iter().map(|(name, place)| (name, place.data)).collect::<Vec<_>>(),
                to,
                &meter,
            )
        };
        match to {
            ArchivePlace::Here(path) => blocking(move || files::create(&path, write)).await,
            ArchivePlace::OtherNode(connection) => {
                link::run(connection, move |link| files::send(link, write)).await
            }
            ArchivePlace::Bucket(object) => blocking(move || object.upload(write)).await,
        }
    }

    async fn fetch(
        &self,
        order: &VolumeOrder,
        from: ArchivePlace,
        replaces: &[String],
        meter: &ProgressMeter,
    ) -> Result<DataSize> {
        let (mut places, epoch, meter) = (Vec::new(), order.epoch, meter.clone());
        for volume in &order.volumes {
            places.push((
                volume.name.clone(),
                self.needed_place(&order.agent_id, volume, true).await?,
                replaces.contains(&volume.name),
            ));
        }
        let unpack = move |from: &mut dyn Read| {
            let mut stagings =
                places.iter().map(|(_, place, _)| place.claim(epoch)).collect::<Result<Vec<_>>>()?;
            // A late order must not undo what the next step counts on.
            if stagings.iter().all(mesita_volumes::Staging::is_sealed) {
                return Ok(DataSize::default());
            }
            let opened = places.iter().zip(&mut stagings).map(|((name, _, may_replace), staging)| {
                Ok((name.clone(), staging.open(*may_replace, true)?))
            });
            let manifest = archive::read(from, &opened.collect::<Result<Vec<_>>>()?, &meter)?;
            stagings.iter_mut().try_for_each(mesita_volumes::Staging::seal)?;
            Ok(DataSize { bytes: manifest.bytes, ..DataSize::default() })
        };
        match from {
            ArchivePlace::Here(path) => blocking(move || unpack(&mut files::open(&path)?)).await,
            ArchivePlace::OtherNode(connection) => {
                link::run(connection, move |link| files::receive(link, unpack)).await
            }
            ArchivePlace::Bucket(object) => blocking(move || unpack(&mut object.download()?)).await,
        }
    }
}
