//! Sends images and files of this machine to the masters of a cluster, which keep them for all machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_api::ApiError;
use mesita_api::archives::{ArchiveId, pinned_image};
use mesita_api::docker::with_tag;
use mesita_api::interfaces::archives::{
    ArchivesStatus, DescribeImageRequest, IMAGES_PATH, ImageDescription, ImageStatus, PATH, ReceivedArchive,
};
use mesita_api::kept_container::{KEPT_CONTAINER, KeptContainer};
use mesita_api::marathon::Container;
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::http::{HttpClient, Reply};
use mesita_client::{ClientError, Exit, ProgressDisplay, Result};
use mesita_docker::engine::{Engine, find_image, has_same_content, remove_older_pins, save_image, tag_image};
use mesita_messages::architectures::{PROCESSORS_PATH, Processor, ProcessorList};
use mesita_messages::images::{ArchiveList, ImageFile, ImageRecord, MISSING_LAYERS_PATH};
use mesita_os::file_ranges::FileRanges;
use mesita_transport::{ArchiveDigest, identify_archive};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::OnceCell;

use crate::node_platforms::{check_fits, fitting_architectures};
use crate::saved_image::SavedImage;

/// Bytes of an archive in one request. Masters take requests of up to 4 MiB.
const PART_BYTES: usize = 2 << 20;
/// Number of failures in a row after which a transfer is given up. Meanwhile the masters may elect a leader.
const MAX_FAILURES: u32 = 10;
/// How often the missing layers of an image are sent. A new leader lacks those that the old one has just got.
const MAX_IMAGE_ATTEMPTS: u32 = 3;
/// Pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A client of the masters that keep archives.
pub struct ClusterArchives {
    client: HttpClient,
    /// What the masters kept when this client was created.
    pub status: ArchivesStatus,
    /// The images that this client has sent since then, with their archives.
    sent: Mutex<Vec<(String, ImageFile)>>,
    processors: OnceCell<Option<Vec<Processor>>>,
}

/// The parts of a deployed app that say from where it has its image and its files.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeployedApp {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its image and its mounts.
    pub container: Option<Container>,
    /// The number of its tasks that run.
    pub tasks_running: u64,
}

impl DeployedApp {
    /// The name of its image, with a tag.
    #[must_use]
    pub fn image(&self) -> Option<String> {
        Some(with_tag(&self.container.as_ref()?.docker.as_ref()?.image))
    }

    /// A label that its project has given to its containers, such as the id of their image.
    #[must_use]
    pub fn container_label(&self, name: &str) -> Option<String> {
        // Only the cluster writes this label.
        KeptContainer::parse(self.labels.get(KEPT_CONTAINER)?).ok()?.identity.labels.remove(name)
    }
}

impl ClusterArchives {
    /// Asks the cluster what it keeps. `None` if it keeps nothing, because other machines cannot join it.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn of(target: &Target) -> Result<Option<Self>> {
        let client = target.client()?;
        let reply = client.get(PATH).await?;
        // Neither Marathon nor the cluster of `mesita dev` has this path.
        if [404, 405, 501].contains(&reply.status()) {
            return Ok(None);
        }
        let status = read(&checked(reply)?)?;
        Ok(Some(Self { client, status, sent: Mutex::default(), processors: OnceCell::new() }))
    }

    /// Asks the leading master to describe an image.
    ///
    /// # Errors
    /// [`mesita_client::Exit::NotFound`]: it cannot have the image, or runs an earlier version. Otherwise, no node can run the image.
    pub(crate) async fn describe(&self, request: &DescribeImageRequest) -> Result<ImageDescription> {
        let reply = self.client.post(IMAGES_PATH, &json!(request)).await?;
        if reply.status() == 405 {
            return Err(ClientError::not_found("it runs an earlier version of mesita; upgrade it"));
        }
        let description = read(&checked(reply)?)?;
        if let ImageDescription::Present { image } = &description
            && let Some(architecture) = image["Architecture"].as_str()
            && let Some(nodes) = self.processors().await?
        {
            check_fits(&request.name, &[architecture.to_owned()].into(), nodes)?;
        }
        Ok(description)
    }

    /// The processors of the nodes. `None` if a master runs an earlier version, which records no architectures.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn processors(&self) -> Result<Option<&[Processor]>> {
        Ok(self.processors.get_or_try_init(|| self.ask_for_processors()).await?.as_deref())
    }

    async fn ask_for_processors(&self) -> Result<Option<Vec<Processor>>> {
        let reply = until_a_master_leads(|| self.client.get(PROCESSORS_PATH)).await?;
        // An earlier leader takes the last word of the path for a malformed ID.
        if [400, 501].contains(&reply.status()) {
            return Ok(None);
        }
        let list: ProcessorList = read(&checked(reply)?)?;
        Ok(Some(list.processors))
    }

    /// The architectures of an image of the local engine. Empty if the engine lacks it, or the masters record none.
    ///
    /// # Errors
    /// No node can run the image, or the engine or the cluster does not answer.
    pub async fn check_architectures(
        &self,
        client: &bollard::Docker,
        image: &str,
    ) -> Result<BTreeSet<String>> {
        match self.processors().await? {
            Some(nodes) => fitting_architectures(client, image, image, nodes).await,
            None => Ok(BTreeSet::new()),
        }
    }

    /// The image to which a user gave this name.
    pub fn image_with_alias(&self, image: &str) -> Option<&ImageStatus> {
        let alias = with_tag(image);
        self.status.images.iter().find(|kept| kept.aliases.contains(&alias))
    }

    /// The apps that the cluster has.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn deployed_apps(&self) -> Result<Vec<DeployedApp>> {
        #[derive(Deserialize)]
        struct AppList {
            apps: Vec<DeployedApp>,
        }
        let listed: AppList = read(&checked(self.client.get("/v2/apps?embed=apps.counts").await?)?)?;
        Ok(listed.apps)
    }

    /// Has the leading master pull an image. Returns false if it cannot.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn pull(&self, request: &DescribeImageRequest) -> Result<bool> {
        loop {
            // The master holds each answer for a while.
            match self.describe(request).await {
                Ok(ImageDescription::Pulling) => {}
                Ok(ImageDescription::Present { .. }) => return Ok(true),
                Err(error) if error.exit == Exit::NotFound => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Gives the masters an image of the local engine, unless they have it. Returns the name under which every machine has
    /// exactly this image. With an `id`, it takes that image, even if another build has taken the name since.
    ///
    /// # Errors
    /// The engine does not have the image, no node can run it, or the masters cannot take it.
    pub async fn keep_image(
        &self,
        engine: &Engine,
        image: &str,
        id: Option<&str>,
        aliases: &[String],
        display: &mut dyn ProgressDisplay,
    ) -> Result<String> {
        let client = engine.client().await.map_err(ClientError::new)?;
        let found = find_image(client, id.unwrap_or(image)).await.map_err(ClientError::new)?;
        let id = found.and_then(|found| found.id).ok_or_else(|| no_image(image))?;
        let pinned = pinned_image(image, &id).ok_or_else(|| no_image(image))?;
        let architectures = match self.processors().await? {
            Some(nodes) => fitting_architectures(client, image, &id, nodes).await?,
            None => BTreeSet::new(),
        };
        let record = |file: ImageFile| ImageRecord { file, architectures: architectures.clone() };
        // The archive contains only this name, and tasks on this machine need it, too.
        tag_image(client, &id, &pinned).await.map_err(ClientError::new)?;
        let kept = archive_with(&pinned, &self.status.images, &self.sent());
        if let Some(file) = kept
            && self.record_image(&pinned, &record(file), aliases).await?
        {
            return Ok(pinned);
        }
        display.set(image, "writing the image to a temporary file");
        let (file, whole) = save(client, &pinned).await?;
        let mut saved =
            SavedImage::divided(Arc::clone(&file), whole).map_err(|error| not_saved(image, error))?;
        for attempt in 1.. {
            let missing = self.missing_layers(&saved).await?.unwrap_or_else(|| {
                saved = SavedImage::undivided(Arc::clone(&file), whole);
                vec![whole]
            });
            self.send_all(image, &saved, &missing, display).await?;
            if self.record_image(&pinned, &record(saved.file.clone()), aliases).await? {
                break;
            }
            if attempt == MAX_IMAGE_ATTEMPTS {
                let problem =
                    format!("another master leads since {image} was sent, and does not have it yet");
                return Err(ClientError::new(problem).hint("try again"));
            }
        }
        display.set(image, "the cluster keeps the image");
        self.sent().push((pinned.clone(), saved.file));
        // They only take space on the disk.
        if let Err(problem) = remove_older_pins(client, &pinned).await {
            tracing::warn!(%problem, "earlier versions of {image} stay in the Docker engine of this machine");
        }
        Ok(pinned)
    }

    /// The archives of an image that the leading master lacks. `None` if the cluster takes images only in one piece.
    async fn missing_layers(&self, saved: &SavedImage) -> Result<Option<Vec<ArchiveId>>> {
        let asked =
            json!(ArchiveList { archives: saved.archives.keys().map(ArchiveId::to_string).collect() });
        let reply = until_a_master_leads(|| self.client.post(MISSING_LAYERS_PATH, &asked)).await?;
        // The leader runs an earlier version, or another master does.
        if [405, 501].contains(&reply.status()) {
            return Ok(None);
        }
        let missing: ArchiveList = read(&checked(reply)?)?;
        let is_missing = |archive: &ArchiveId| missing.archives.contains(&archive.to_string());
        Ok(Some(saved.archives.keys().copied().filter(is_missing).collect()))
    }

    /// Sends these archives of an image, and shows their progress as one.
    async fn send_all(
        &self,
        image: &str,
        saved: &SavedImage,
        archives: &[ArchiveId],
        display: &mut dyn ProgressDisplay,
    ) -> Result<()> {
        let total_bytes = archives.iter().map(|archive| archive.size_bytes).sum();
        let mut earlier_bytes = 0;
        for archive in archives {
            let mut show = |sent_bytes: u64| {
                display.set(
                    image,
                    &sending_text(earlier_bytes + sent_bytes, total_bytes, display.replaces_texts()),
                );
            };
            show(0);
            self.send(*archive, &saved.archives[archive], &mut show).await?;
            earlier_bytes += archive.size_bytes;
        }
        Ok(())
    }

    fn sent(&self) -> MutexGuard<'_, Vec<(String, ImageFile)>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an image. Returns false if the leading master does not have its archive.
    async fn record_image(&self, name: &str, record: &ImageRecord, aliases: &[String]) -> Result<bool> {
        let image = json!({ "name": name, "archive": record.to_string(), "aliases": aliases });
        let reply = self.client.put(IMAGES_PATH, &image).await?;
        if reply.status() == 409 {
            return Ok(false);
        }
        checked(reply).map(|_| true)
    }

    /// Removes an image, or a name that a user gave it.
    ///
    /// # Errors
    /// The masters do not keep it.
    pub async fn remove_image(&self, name: &str) -> Result<()> {
        let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        checked(self.client.delete(&format!("{IMAGES_PATH}?name={name}")).await?).map(drop)
    }

    /// Gives the leading master an archive, unless it has it. A transfer that broke off continues where it ended.
    ///
    /// # Errors
    /// The master refuses the archive, or does not answer for a while.
    pub async fn send(
        &self,
        archive: ArchiveId,
        content: &FileRanges,
        on_progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()> {
        let path = format!("{PATH}/{archive}");
        let (mut offset, mut failures) = (None, 0);
        loop {
            let reply = match offset {
                None => self.client.get(&path).await,
                Some(offset) => {
                    let part = part_at(content, offset).map_err(|error| no_copy(&error))?;
                    self.client.put_bytes(&format!("{path}?offset={offset}"), part.into()).await
                }
            };
            // Another master may lead by now, and have less of the archive.
            let is_temporary = reply.as_ref().map_or(true, |reply| reply.status() == 503);
            if is_temporary && failures < MAX_FAILURES {
                (offset, failures) = (None, failures + 1);
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            let received: ReceivedArchive = read(&checked(reply?)?)?;
            on_progress(received.received_bytes);
            if received.is_complete {
                return Ok(());
            }
            (offset, failures) = (Some(received.received_bytes), 0);
        }
    }
}

/// Repeats a request while no master answers it.
async fn until_a_master_leads<F: Future<Output = Result<Reply, ApiError>>>(
    request: impl Fn() -> F,
) -> Result<Reply> {
    for _ in 0..MAX_FAILURES {
        match request().await {
            Ok(reply) if reply.status() != 503 => return Ok(reply),
            Ok(_) | Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    Ok(request().await?)
}

/// How far an upload has come. Without a terminal each text is another line, so it changes only with each quarter.
fn sending_text(sent_bytes: u64, total_bytes: u64, has_terminal: bool) -> String {
    let quarter = total_bytes.div_ceil(4).max(PART_BYTES as u64);
    let shown_bytes = if has_terminal { sent_bytes } else { sent_bytes / quarter * quarter };
    let total = total_bytes.div_ceil(1_000_000);
    match shown_bytes.div_ceil(1_000_000) {
        0 => format!("sending {total} MB to the cluster"),
        sent => format!("sending to the cluster: {sent} of {total} MB"),
    }
}

/// The archive with the content of a pinned image, if the masters have it. Services that are built alike have images with
/// the same content under different names.
fn archive_with(pinned: &str, kept: &[ImageStatus], sent: &[(String, ImageFile)]) -> Option<ImageFile> {
    if let Some((_, file)) = sent.iter().find(|(name, _)| has_same_content(name, pinned)) {
        return Some(file.clone());
    }
    ImageFile::parse(&kept.iter().find(|image| has_same_content(&image.name, pinned))?.archive)
}

/// The name under which every machine would have exactly this image of the local engine. `None` if the engine does not have
/// it.
///
/// # Errors
/// The engine does not answer.
pub async fn local_pin(engine: &Engine, image: &str) -> Result<Option<String>> {
    let client = engine.client().await.map_err(ClientError::new)?;
    let found = find_image(client, image).await.map_err(ClientError::new)?;
    Ok(found.and_then(|found| pinned_image(image, &found.id?)))
}

/// The error for an image that the local engine does not have.
pub fn no_image(image: &str) -> ClientError {
    ClientError::not_found(format!("the Docker engine of this machine has no image {image}"))
        .hint("`docker images` lists its images")
}

/// The ID of a file as an archive.
///
/// # Errors
/// The file cannot be read, or is empty.
pub fn archive_of(file: &mut File) -> Result<ArchiveId> {
    let identified = file.rewind().and_then(|()| identify_archive(file));
    let archive = identified.map_err(|error| no_copy(&error))?;
    archive.ok_or_else(|| ClientError::new("there is nothing to send: the archive is empty"))
}

/// Writes an image to a temporary file. Also returns the ID of that file.
async fn save(client: &bollard::Docker, pinned: &str) -> Result<(Arc<File>, ArchiveId)> {
    let file = tempfile::tempfile().map_err(|error| no_copy(&error))?;
    let copy = file.try_clone().map_err(|error| no_copy(&error))?;
    let mut digest = ArchiveDigest::default();
    save_image(client, pinned, copy, &mut |bytes| digest.update(bytes)).await.map_err(ClientError::new)?;
    let whole = digest.finish().ok_or_else(|| not_saved(pinned, "it is empty"))?;
    Ok((Arc::new(file), whole))
}

fn not_saved(image: &str, problem: impl std::fmt::Display) -> ClientError {
    ClientError::new(format!("the Docker engine has written no whole copy of {image}: {problem}"))
        .hint(format!("check that its disk has room, and that `docker save {image}` works"))
}

fn part_at(content: &FileRanges, offset: u64) -> io::Result<Vec<u8>> {
    let mut rest = content.clone();
    rest.skip(offset);
    rest.next_chunk(PART_BYTES)
}

fn no_copy(error: &io::Error) -> ClientError {
    ClientError::new(format!("a temporary file cannot be used: {error}"))
        .hint("make room in the directory for temporary files, or name another one with TMPDIR")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_without_a_terminal_takes_a_line_for_each_quarter() {
        let mut lines =
            Vec::from_iter((0..400).map(|sent| sending_text(sent * 1_000_000, 400_000_000, false)));
        lines.dedup();
        assert_eq!(lines[0], "sending 400 MB to the cluster");
        assert_eq!(
            lines[1..],
            [100, 200, 300].map(|sent| format!("sending to the cluster: {sent} of 400 MB"))
        );
        assert_eq!(sending_text(7_000_000, 400_000_000, true), "sending to the cluster: 7 of 400 MB");
    }

    #[test]
    fn an_archive_serves_all_images_with_its_content() {
        let name = |repository: &str, digit: &str| format!("{repository}:mesita-{}", digit.repeat(16));
        let [first, second] =
            [1, 2].map(|size_bytes| ImageFile::undivided(ArchiveId { digest: [0; 32], size_bytes }));
        let kept = [ImageStatus {
            name: name("shop-web", "1"),
            aliases: Vec::new(),
            archive: first.to_string(),
            stored_at: "2026-01-01T00:00:00.000Z".to_owned(),
        }];
        let sent = [(name("shop-api", "2"), second.clone())];
        let archive = |repository: &str, digit: &str| archive_with(&name(repository, digit), &kept, &sent);
        assert_eq!(archive("shop-web", "1").as_ref(), Some(&first));
        assert_eq!(archive("shop-worker", "1").as_ref(), Some(&first));
        assert_eq!(archive("shop-jobs", "2"), Some(second), "sent by the same deployment");
        assert_eq!(archive("shop-web", "3"), None, "it was built anew");
    }
}
