//! Carries out the steps of orders. Each can be repeated, also after a crash in its middle.

use mesita_agent::core::copies;
use mesita_api::interfaces::sessions::SessionTask;
use mesita_api::interfaces::volumes::Connection;
use mesita_api::transfers::{Hooks, Volume};
use mesita_api::volume_orders::{DataSize, OrderState, Step, TransferError, VolumeOrder};

use super::Worker;
use super::archives::StoreAccess;
use super::connections::Request;
use super::places::identity;
use crate::{Place, ProgressMeter, Result, Staging, blocking, copy_final, copy_live, link, measure};

pub(super) fn sum(one: DataSize, other: DataSize) -> DataSize {
    DataSize {
        bytes: one.bytes + other.bytes,
        active_bytes: one.active_bytes + other.active_bytes,
        files: one.files + other.files,
        ..one
    }
}

impl Worker {
    pub(super) async fn carry_out(
        &self,
        order: &VolumeOrder,
        access: StoreAccess,
        meter: &ProgressMeter,
    ) -> Result<OrderState> {
        let (epoch, mut size) = (order.epoch, DataSize::default());
        match order.step {
            Step::Measure | Step::Delete(_) => {}
            Step::Discard => self.jobs().end_transfer(epoch, &order.volumes),
            _ => self.jobs().end_before(epoch, &order.volumes),
        }
        match &order.step {
            Step::Survey(claims) => {
                return self.survey(&order.agent_id, claims, meter).await.map(OrderState::Surveyed);
            }
            Step::Install | Step::Activate => self.mount_all(order).await?,
            Step::Pull(images) => self.get_images(images, meter).await?,
            Step::Snapshot { hooks: Some((hooks, framework, task)), .. } => {
                let task = SessionTask {
                    agent: order.agent_id.clone(),
                    framework: framework.clone(),
                    task: task.clone(),
                };
                size = self.snapshot_between(order, hooks, task, meter).await?;
            }
            Step::Store(file) => size = self.store(order, file, &access, meter).await?,
            Step::Fetch { file, replaces, refuses_other_volume, .. } => {
                self.check_all_unused(order).await?;
                let from = self.open_archive(order, file, &access, meter).await?;
                size = self.fetch(order, from, replaces, *refuses_other_volume, &access.load, meter).await?;
                // The services stop next, and the archive may have taken long.
                self.check_all_unused(order).await?;
            }
            Step::Delete(file) => self.open_archive(order, file, &access, meter).await?.remove().await?,
            #[cfg(feature = "docker")]
            Step::PausedSnapshot => size = self.snapshot_in_pause(order, meter).await?,
            #[cfg(feature = "docker")]
            Step::Dump(commands) => size = Box::pin(self.dump(order, commands, meter)).await?,
            #[cfg(feature = "docker")]
            Step::Verify { file, command, .. } => {
                let from = self.open_archive(order, file, &access, meter).await?;
                size = Box::pin(self.verify(order, from, command.as_deref(), &access.load, meter)).await?;
            }
            Step::Discard => {
                #[cfg(feature = "docker")]
                self.release_containers(order).await?;
                self.for_each_volume(order, meter).await?;
                self.discard_uploads(order).await?;
            }
            #[cfg(not(feature = "docker"))]
            Step::PausedSnapshot | Step::Dump(_) | Step::Verify { .. } => {
                return Err(TransferError::lasting("this needs a node with the feature `docker`"));
            }
            _ => size = self.for_each_volume(order, meter).await?,
        }
        Ok(OrderState::Done(size))
    }

    /// Checks that only tasks use the volumes of an order, so that the services do not stop in vain.
    pub(super) async fn check_all_unused(&self, order: &VolumeOrder) -> Result<()> {
        for volume in &order.volumes {
            self.check_unused(&order.agent_id, volume, &volume.name, true).await?;
        }
        Ok(())
    }

    /// Mounts the new copies of an order. All checks come first, so that the volumes change together.
    async fn mount_all(&self, order: &VolumeOrder) -> Result<()> {
        let (epoch, mut places) = (order.epoch, Vec::new());
        for volume in &order.volumes {
            self.check_unused(&order.agent_id, volume, &volume.name, false).await?;
            places.push(self.needed_place(&order.agent_id, volume, order.step == Step::Activate).await?);
        }
        let is_install = order.step == Step::Install;
        for (volume, place) in order.volumes.iter().zip(places) {
            self.with_copies(&order.agent_id, volume, move |store, volume| {
                let mut staging = place.claim(epoch)?;
                if is_install {
                    store.install(&mut staging, epoch)
                } else {
                    copies::activate(store, volume, epoch)
                }
            })
            .await?;
        }
        Ok(())
    }

    pub(super) async fn for_each_volume(
        &self,
        order: &VolumeOrder,
        meter: &ProgressMeter,
    ) -> Result<DataSize> {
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
        let find_source = || self.with_copies(agent_id, volume, |store, _| store.source());
        let (place, name) = find_source().await?;
        let size = match &order.step {
            Step::Send { to, is_final, .. } => {
                self.check_unused(agent_id, volume, &name, !is_final).await?;
                let connection =
                    self.connect(to, &Request::Volume(order.clone(), index, identity(&place.data))).await?;
                self.copy(order, volume, place, connection, *is_final, meter).await?
            }
            Step::Snapshot { .. } | Step::PausedSnapshot => {
                let is_final = !matches!(order.step, Step::Snapshot { is_final: false, .. });
                if matches!(order.step, Step::Snapshot { is_final: true, hooks: None }) {
                    self.check_unused(agent_id, volume, &name, false).await?;
                }
                let ((near, far), snapshot) = (link::pipe(), self.snapshot(agent_id, volume)?);
                let receiving = link::run(far, move |link| {
                    crate::receive(link, &snapshot, epoch, true, Staging::install)
                });
                // The sender learns the error of the receiver.
                tokio::join!(self.copy(order, volume, place, near, is_final, meter), receiving).0?
            }
            Step::CheckUsers => {
                for name in [&volume.name, &name] {
                    self.check_unused(agent_id, volume, name, true).await?;
                }
                DataSize::default()
            }
            _ => blocking(move || measure(&place.data, &meter)).await?,
        };
        if volume.is_old_copy && find_source().await?.1 != name {
            return Err(TransferError::lasting(format!(
                "the copy of {name} was set aside meanwhile; try again"
            )));
        }
        Ok(size)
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
        let place = match self.place(&self.work_directory(&order.agent_id)?, volume, false).await {
            // No transfer can have written there.
            Err(error) if !is_copy && error.is_lasting => None,
            found => found?,
        };
        if !is_copy {
            return blocking(move || place.map_or(Ok(()), |place| place.discard(epoch))).await;
        }
        self.with_copies(&order.agent_id, volume, move |store, volume| {
            // A late order is refused here, if the volume has moved back meanwhile.
            let _claim = place.map(|place| place.claim(epoch)).transpose()?;
            copies::remove(store, volume)
        })
        .await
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
}
