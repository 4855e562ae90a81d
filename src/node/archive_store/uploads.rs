//! Receives archive uploads from clients on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use hyper::body::Bytes;
use mesita_api::ApiError;
use mesita_api::archives::{ArchiveId, pin_of};
use mesita_api::docker::{check_image, with_tag};
use mesita_api::interfaces::archives::{
    ArchivesApi, ArchivesStatus, DescribeImageRequest, ImageDescription, ImageStatus, KeepImageRequest,
    ReceivedArchive,
};
use mesita_base::clock::SystemClock;
use mesita_base::future::BoxFuture;
use mesita_base::id::NodeId;
use mesita_base::time::{Clock as _, Timestamp};
use mesita_messages::architectures::Processor;
use mesita_messages::images::{ImageRecord, LayersApi};
use mesita_registry::core::{COMPLETES_SERVICES, SHARES_LAYERS, Standing, State};
use mesita_registry::run::{RecordError, Registry};
use mesita_state::{ImageChange, MAX_IMAGES, StoredImage};

use super::records::ImageRecords;
use super::store::{Store, StoreError};

/// Takes archives from clients.
pub(crate) struct ArchiveUploads {
    pub(crate) store: Store,
    pub(crate) registry: Registry,
    pub(crate) images: ImageRecords,
    pub(crate) refuses_host_paths: bool,
    pub(crate) clock: Arc<SystemClock>,
    #[cfg(feature = "docker")]
    pub(crate) descriptions: mesita_docker::engine::ImageDescriptions,
}

impl ArchiveUploads {
    async fn record(&self, change: ImageChange) -> Result<(), ApiError> {
        self.images.change(change, self.clock.now().wall).await.map_err(|error| match error {
            RecordError::Refused(reason) => ApiError::Conflict(reason.to_string()),
            RecordError::Lost(error) => ApiError::Unavailable(error.to_string()),
        })
    }
}

impl LayersApi for ArchiveUploads {
    fn missing_layers(
        &self,
        archives: BTreeSet<ArchiveId>,
    ) -> BoxFuture<'_, Result<BTreeSet<ArchiveId>, ApiError>> {
        Box::pin(async move {
            check_knows_layers(&self.registry.view())?;
            self.store.missing(archives).await.map_err(refused)
        })
    }

    fn known_layers(&self) -> BoxFuture<'_, Result<BTreeSet<ArchiveId>, ApiError>> {
        Box::pin(async move {
            let state = self.registry.view();
            check_knows_layers(&state)?;
            let layers = state.service().images().layers();
            let missing = self.store.missing(layers.clone()).await.map_err(refused)?;
            Ok(&layers - &missing)
        })
    }

    fn processors(&self) -> Result<Vec<Processor>, ApiError> {
        let state = self.registry.view();
        check_knows_layers(&state)?;
        let agents = state.agents().filter(|(_, agent)| agent.standing != Standing::Gone);
        Ok(agents.filter_map(|(_, agent)| Processor::of_agent(&agent.info)).collect())
    }
}

#[async_trait]
impl ArchivesApi for ArchiveUploads {
    async fn status(&self) -> Result<ArchivesStatus, ApiError> {
        let state = self.registry.view();
        let machines = machines(&state);
        let is_other = |id: &NodeId| !machines.contains_key(id);
        let others = state.masters().filter(|(id, entry)| !entry.peer_address.is_empty() && is_other(id));
        let images = state.service().images().iter().map(|image| ImageStatus {
            name: image.name.clone(),
            aliases: image.aliases.clone(),
            archive: ImageRecord::parse(&image.archive)
                .map_or_else(|| image.archive.clone(), |record| record.file.whole().to_string()),
            stored_at: Timestamp::from_nanos(image.stored_ns).rfc3339_millis(),
        });
        Ok(ArchivesStatus {
            has_several_machines: machines.len() + others.count() > 1,
            refuses_host_paths: self.refuses_host_paths,
            images: images.collect(),
            machines: machines.into_values().collect(),
        })
    }

    async fn received(&self, archive: ArchiveId) -> Result<ReceivedArchive, ApiError> {
        self.store.received(archive).await.map_err(refused)
    }

    async fn append(
        &self,
        archive: ArchiveId,
        offset_bytes: u64,
        part: Bytes,
    ) -> Result<ReceivedArchive, ApiError> {
        self.store.append(archive, offset_bytes, part).await.map_err(refused)
    }

    async fn put_image(&self, request: KeepImageRequest) -> Result<(), ApiError> {
        let mut image = image(request, self.clock.now().wall)?;
        let state = self.registry.view();
        if state.version() < COMPLETES_SERVICES {
            let problem = "at least one master is running an older version that cannot store images; upgrade all \
                 masters first";
            return Err(ApiError::Unavailable(problem.to_owned()));
        }
        let images = state.service().images();
        if images.count() >= MAX_IMAGES && images.find(&image.name).is_none() {
            return Err(ApiError::Invalid(format!(
                "the cluster already stores the maximum of {MAX_IMAGES} images; remove one with \
                 `mesita image rm NAME`"
            )));
        }
        for record in forms_of(&state, &image.archive)? {
            if self.store.missing(record.file.archives()).await.map_err(refused)?.is_empty() {
                image.archive = record.to_string();
                return self.record(ImageChange::Put(image)).await;
            }
        }
        let problem = format!("the leader does not have the archive for {}; upload it first", image.name);
        Err(ApiError::Conflict(problem))
    }

    async fn describe_image(&self, request: DescribeImageRequest) -> Result<ImageDescription, ApiError> {
        check_image(&request.name).map_err(ApiError::Invalid)?;
        #[cfg(feature = "docker")]
        return Box::pin(self.descriptions.describe(request)).await;
        #[cfg(not(feature = "docker"))]
        Err(ApiError::NotFound("this master was built without Docker support".to_owned()))
    }

    async fn remove_image(&self, name: String) -> Result<(), ApiError> {
        let state = self.registry.view();
        if state.service().images().find(&name).is_none() {
            return Err(ApiError::NotFound(format!("image {name} is not stored in the cluster")));
        }
        if let Some(user) = state.service().image_user(&name) {
            let problem =
                format!("image {name} is in use by {user}; remove that or switch it to another image first");
            return Err(ApiError::Conflict(problem));
        }
        self.record(ImageChange::Remove { names: vec![name] }).await
    }
}

/// A master that cannot read the layers or the architectures of an image would neither copy nor keep its archives.
fn check_knows_layers(state: &State) -> Result<(), ApiError> {
    if state.version() < SHARES_LAYERS {
        let problem = "at least one master is running an older version that does not support separate layers; upload \
             the image as a single archive";
        return Err(ApiError::NotImplemented(problem.to_owned()));
    }
    Ok(())
}

/// The ways in which this master may have the file that a client names. The list of images shows only the IDs of whole files.
fn forms_of(state: &State, named: &str) -> Result<Vec<ImageRecord>, ApiError> {
    let Some(record) = ImageRecord::parse(named) else { return Ok(Vec::new()) };
    if record.file.is_divided() || !record.architectures.is_empty() {
        check_knows_layers(state)?;
    }
    if record.file.is_divided() {
        return Ok(vec![record]);
    }
    let file = state.service().images().file_with(record.file.whole());
    Ok(vec![ImageRecord { file, architectures: record.architectures.clone() }, record])
}

/// The machines that run tasks, with the host names of their agents.
fn machines(state: &State) -> BTreeMap<NodeId, String> {
    let agents = state.agents().filter(|(_, agent)| agent.standing != Standing::Gone);
    agents.filter_map(|(_, agent)| Some((agent.node?, agent.info.hostname.clone()))).collect()
}

/// Checks a request to keep an image.
fn image(request: KeepImageRequest, now: Timestamp) -> Result<StoredImage, ApiError> {
    let KeepImageRequest { name, archive, aliases } = request;
    for image in aliases.iter().chain([&name]) {
        check_image(image).map_err(ApiError::Invalid)?;
    }
    if pin_of(&name).is_none() {
        let problem = format!("{name:?} is not a pinned image name, such as web:mesita-0123456789abcdef");
        return Err(ApiError::Invalid(problem));
    }
    let aliases = aliases.iter().map(|alias| with_tag(alias)).collect();
    Ok(StoredImage { name, archive, stored_ns: now.nanos(), aliases })
}

fn refused(error: StoreError) -> ApiError {
    match error {
        StoreError::Damaged | StoreError::TooLong(_) => ApiError::Invalid(error.to_string()),
        StoreError::NoSpace { .. } => ApiError::Conflict(error.to_string()),
        StoreError::Disk { .. } => ApiError::Internal(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use mesita_api::v1;
    use mesita_registry::core::{Change, Command as RegistryCommand};
    use mesita_state::Command;

    use super::*;

    #[test]
    fn machines_are_counted_by_their_nodes() {
        let mut state = State::default();
        let mut admit = |agent: &str, node: Option<u64>| {
            let id = Some(v1::AgentId { value: agent.to_owned() });
            let info = v1::AgentInfo { id, hostname: format!("host-{agent}"), ..v1::AgentInfo::default() };
            let change = Change::AdmitAgent { info: Arc::new(info), node: node.and_then(NodeId::new) };
            state.apply(RegistryCommand { time: Timestamp::default(), change });
        };
        // The agents of `mesita dev` have no node.
        for (agent, node) in [("a", Some(1)), ("b", Some(2)), ("c", None)] {
            admit(agent, node);
        }
        let found: Vec<String> = machines(&state).into_values().collect();
        assert_eq!(found, ["host-a", "host-b"]);
    }

    #[test]
    fn only_valid_names_are_kept() {
        let request = |name: &str, alias: &str| KeepImageRequest {
            name: name.to_owned(),
            archive: "a".to_owned(),
            aliases: vec![alias.to_owned()],
        };
        let pinned = "web:mesita-0123456789abcdef";
        let kept = image(request(pinned, "web"), Timestamp::from_nanos(7)).expect("valid");
        assert_eq!((kept.aliases.as_slice(), kept.stored_ns), (&["web:latest".to_owned()][..], 7));
        for (name, alias) in [("web:dev", "web"), (pinned, "../web"), ("a b", "web")] {
            assert!(image(request(name, alias), Timestamp::default()).is_err(), "{name} {alias}");
        }
    }

    #[test]
    fn layers_wait_for_all_masters_and_a_whole_file_stands_for_its_layers() {
        let [whole, rest, layer] =
            [2048, 1536, 512].map(|size_bytes| ArchiveId { digest: [1; 32], size_bytes });
        let archive = format!("{whole} {rest} {layer}@512");
        let divided = ImageRecord::parse(&archive).expect("valid");
        let apply =
            |state: &mut State, change| state.apply(RegistryCommand { time: Timestamp::default(), change });
        let mut state = State::default();
        apply(&mut state, Change::CreateCluster { cluster_id: "c".to_owned(), version: SHARES_LAYERS - 1 });
        assert!(matches!(forms_of(&state, &archive), Err(ApiError::NotImplemented(_))));
        assert!(matches!(forms_of(&state, &format!("{whole} for arm64")), Err(ApiError::NotImplemented(_))));
        apply(&mut state, Change::RaiseVersion(SHARES_LAYERS));
        assert_eq!(forms_of(&state, &archive).expect("allowed"), std::slice::from_ref(&divided));
        let image = StoredImage { archive, ..StoredImage::default() };
        apply(&mut state, Change::Service(Command::Images(ImageChange::Put(image))));
        let forms = forms_of(&state, &format!("{whole} for arm64")).expect("allowed");
        assert_eq!(
            Vec::from_iter(forms.iter().map(ToString::to_string)),
            [format!("{divided} for arm64"), format!("{whole} for arm64")]
        );
        assert_eq!(forms_of(&state, "no archive").expect("allowed"), []);
    }
}
