//! The definitions that a command deploys: the compose project in the current directory, or the files that the user
//! specifies.
//!
//! [`Sources::read`] reads all definitions, so that errors are reported before anything starts.
//! [`Definitions::into_apps`] then builds and pulls the images of a compose project, and turns its services into apps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesita_client::cluster::target::Target;
use mesita_client::local::clusters::{self, RunningCluster};
use mesita_client::local::folder::{self, ProjectChoice, ReadFiles};
use mesita_client::local::project::Project;
use mesita_client::services::replica_sets::ReplicaSets;
use mesita_client::{ClientError, Reporter, Result};
use mesita_compose::apps::app_id;
use mesita_compose::reader::model::PullPolicy;
use mesita_compose::reader::{Loaded, Request, Warning, read_document};
use mesita_images::archives::ClusterArchives;
use mesita_images::for_nodes::{ChosenImages, ImagePolicy};

use super::compose_apps::{ImageSupply, apps as apps_of_compose, check_early, choose_for_nodes};
use super::generated_files::GeneratedFiles;
use super::orphans::OrphanPolicy;
use super::selection::select;
use super::shipment::{ProjectSecrets, Shipment, owner_warnings};
use super::volumes::TemporaryVolumes;
use super::workload::Workload;
use super::{app_files, cluster_search};
use crate::local::project_state::ProjectState;
use crate::{compose_rules, running_test};

/// What the user has chosen to deploy.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// Compose files, Marathon definitions (JSON or YAML), or names of services in the compose file. Without any, all
    /// services of the compose file in this folder.
    pub names: Vec<PathBuf>,
    /// The flags that choose the project. Its files may also be Marathon definitions.
    pub project: ProjectChoice,
    /// Build images again, even if the engine has them.
    pub build: bool,
    /// Remove services of the compose project that its file no longer has.
    pub remove_orphans: bool,
}

/// The definitions that a command deploys.
#[derive(Clone)]
pub struct Definitions {
    /// Apps and pods from Marathon definitions.
    pub marathon: Vec<Workload>,
    /// The compose project. Disabled services and those that the user did not choose are not among its services.
    pub compose: Option<Loaded>,
    /// What the flags of the command say about images.
    pub images: ImagePolicy,
    /// The files with the Marathon definitions.
    marathon_files: Vec<PathBuf>,
    /// What happens to services that the compose project no longer has.
    orphans: OrphanPolicy,
}

impl Sources {
    /// The definitions in these files.
    pub fn of_files(files: &[PathBuf]) -> Self {
        let project = ProjectChoice { files: files.to_vec(), ..ProjectChoice::default() };
        Self { project, ..Self::default() }
    }

    /// Reads the definitions. Without names and without a compose file in the current folder, there are none.
    ///
    /// # Errors
    /// A file cannot be read or has mistakes. The message names them all.
    pub fn read(&self) -> Result<Definitions> {
        self.read_and_note(&ReadFiles::default())
    }

    /// Like [`Sources::read`], and notes in `read` which files the definitions come from. If they have mistakes, `read`
    /// still has the files that were read so far.
    ///
    /// # Errors
    /// The same as those of [`Sources::read`].
    pub fn read_and_note(&self, read: &ReadFiles) -> Result<Definitions> {
        // An argument such as `web` can be a service or a file. The compose files among the other arguments decide.
        let (words, paths): (Vec<&PathBuf>, Vec<&PathBuf>) =
            self.names.iter().partition(|name| name.to_str().is_some_and(is_service_name));
        let other_files = self.project.files.iter().chain(paths).filter(|path| !is_marathon(path));
        let of_words = self.request(other_files.cloned().collect(), Vec::new())?;
        let services: Vec<&PathBuf> =
            words.into_iter().filter(|word| means_service(word, &of_words)).collect();
        let files =
            self.project.files.iter().chain(self.names.iter().filter(|name| !services.contains(name)));
        if let Some(folder) = files.clone().find(|path| path.is_dir()) {
            return Err(folder_as_file(folder));
        }
        let (marathon_files, compose_files): (Vec<PathBuf>, Vec<PathBuf>) =
            files.cloned().partition(|path| is_marathon(path));
        let services: Vec<String> = services.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        for file in &marathon_files {
            read.add(file);
        }
        let marathon = app_files::read(&marathon_files)?;
        let needs_project = !compose_files.is_empty() || !services.is_empty();
        let request = self.request(compose_files, services)?;
        let mut orphans = OrphanPolicy::default();
        let compose = if needs_project || (marathon.is_empty() && folder::has_compose_file(&request)) {
            let mut loaded = folder::load_from(&request, read)?;
            running_test::confine(&mut loaded.project);
            orphans = OrphanPolicy::new(&loaded.project, self.remove_orphans);
            select(&mut loaded.project, &request.services, true);
            Some(loaded)
        } else {
            None
        };
        let images = ImagePolicy { rebuild: self.build, ..ImagePolicy::default() };
        Ok(Definitions { marathon, compose, images, marathon_files, orphans })
    }

    /// The request for the compose project.
    fn request(&self, files: Vec<PathBuf>, services: Vec<String>) -> Result<Request> {
        Ok(Request { files, services, ..folder::request_for(self.project.clone())? })
    }
}

impl Definitions {
    /// The definition of one service in the compose file of the current folder, with those of the services that it
    /// depends on if `has_dependencies`. `None` if there is no compose file, or if it does not define the service.
    ///
    /// # Errors
    /// The compose file has mistakes.
    pub fn of_service(name: &str, has_dependencies: bool) -> Result<Option<Self>> {
        Self::read_service(folder::request()?, name, has_dependencies)
    }

    /// The definitions of `count` replicas of a service with templates, and of the services that they depend on. `None` if the
    /// current folder has no files of this project, or if they define no such service.
    ///
    /// # Errors
    /// The compose file has mistakes, or a service cannot have so many replicas.
    pub fn of_replicas(project: &str, name: &str, count: u32) -> Result<Option<Self>> {
        let request = Request { replica_counts: [(name.to_owned(), count)].into(), ..folder::request()? };
        let has_replicas = |files: &mesita_compose::reader::Project| {
            files.name == project && ReplicaSets::of_files(files).contains(name)
        };
        let read = Self::read_service(request, name, true)?;
        Ok(read.filter(|definitions| definitions.compose_project().is_some_and(has_replicas)))
    }

    fn read_service(mut request: Request, name: &str, has_dependencies: bool) -> Result<Option<Self>> {
        if !folder::has_compose_file(&request) {
            return Ok(None);
        }
        if folder::locate(&request).is_none() {
            // Neither the file nor its folder gives a name, but `up` was told one.
            request.project_name = folder::meant()?.name;
        }
        let defined = folder::load(&Request { creates_no_containers: true, ..request.clone() })?.project;
        if !defines(&defined, name) {
            return Ok(None);
        }
        // This also activates the profiles of the service.
        request.services = vec![name.to_owned()];
        let mut loaded = folder::load(&request)?;
        running_test::confine(&mut loaded.project);
        select(&mut loaded.project, &request.services, has_dependencies);
        // A one-off task and a new replica run the code of the deployed release.
        let images = ImagePolicy { prefers_deployed: true, ..ImagePolicy::default() };
        Ok(Some(Self::of_compose(loaded).with_images(images)))
    }

    /// The enabled services of a project that is read already.
    pub fn of_compose(loaded: Loaded) -> Self {
        Self {
            marathon: Vec::new(),
            compose: Some(loaded),
            images: ImagePolicy::default(),
            marathon_files: Vec::new(),
            orphans: OrphanPolicy::default(),
        }
    }

    /// The same definitions, which also remove the services that the files no longer have.
    pub(crate) fn removing_orphans(self) -> Self {
        let orphans = self.compose_project().map(|project| OrphanPolicy::new(project, true));
        Self { orphans: orphans.unwrap_or_default(), ..self }
    }

    /// The same definitions with other flags for their images.
    pub(crate) fn with_images(self, images: ImagePolicy) -> Self {
        Self { images, ..self }
    }

    /// Whether there is nothing to deploy.
    pub fn is_empty(&self) -> bool {
        self.marathon.is_empty() && self.compose.is_none()
    }

    /// The project to which the definitions belong.
    ///
    /// # Errors
    /// The current directory does not exist any more.
    pub fn project(&self) -> Result<Project> {
        let Some(loaded) = &self.compose else {
            let in_background = ProjectState::list().into_iter().filter_map(|state| state.started);
            return folder::as_started(
                clusters::list().iter().map(RunningCluster::record).chain(in_background),
            );
        };
        Ok(Project::of_compose(loaded.project.name.clone(), &loaded.project.folder))
    }

    /// The services of the compose project, if there is one.
    pub fn compose_services(&self) -> Option<ComposeServices> {
        let project = &self.compose.as_ref()?.project;
        let ids = project.services.keys().map(|name| app_id(&project.name, name)).collect();
        Some(ComposeServices { project: project.name.clone(), ids })
    }

    /// Holds the secrets and configs that [`Definitions::into_apps`] writes. The caller must keep the result until its
    /// own cluster has ended. `None` without a compose project, or if there is no place for such files.
    pub fn hold_files(&self) -> Option<GeneratedFiles> {
        let project = &self.compose.as_ref()?.project;
        GeneratedFiles::hold(Project::of_compose(project.name.clone(), &project.folder))
    }

    /// Whether the compose project defines volumes that belong to it, and that outlive `mesita down`.
    pub(crate) fn has_named_volumes(&self) -> bool {
        self.compose_project()
            .is_some_and(|project| project.volumes.values().any(|volume| !volume.is_external))
    }

    /// Whether the definitions are a compose project.
    pub fn are_compose(&self) -> bool {
        self.compose.is_some()
    }

    /// What happens to services that still run although the compose project no longer has them.
    pub fn orphans(&self) -> OrphanPolicy {
        self.orphans.clone()
    }

    /// The IDs of services with `attach: false`, whose output foreground commands do not show.
    pub fn unattached(&self) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for project in self.compose.iter().map(|loaded| &loaded.project) {
            let unattached = project.services.iter().filter(|(_, service)| !service.shows_output);
            ids.extend(unattached.map(|(name, _)| app_id(&project.name, name)));
        }
        ids
    }

    /// Takes the pods away from the definitions.
    pub fn take_pods(&mut self) -> Vec<Workload> {
        self.marathon.extract_if(.., |workload| matches!(workload, Workload::Pod(_))).collect()
    }

    /// The Marathon definitions that the user named.
    pub fn marathon_files(&self) -> &[PathBuf] {
        &self.marathon_files
    }

    /// The compose project, if there is one.
    pub fn compose_project(&self) -> Option<&mesita_compose::reader::Project> {
        self.compose.as_ref().map(|loaded| &loaded.project)
    }

    /// The files and folders that the rules in `develop.watch` name.
    pub(crate) fn watched_paths(&self) -> BTreeSet<PathBuf> {
        let services = self.compose.iter().flat_map(|loaded| loaded.project.services.values());
        services.flat_map(|service| &service.watch).map(|rule| rule.path.clone()).collect()
    }

    /// The names of services whose images are built in another way than in `earlier` definitions.
    pub(crate) fn changed_builds(&self, earlier: &Self) -> BTreeSet<String> {
        let services = self.compose.iter().flat_map(|loaded| &loaded.project.services);
        let changed = services.filter(|(name, service)| {
            let before = earlier.compose.as_ref().and_then(|loaded| loaded.project.services.get(*name));
            service.build.is_some() && before.is_some_and(|before| before.build != service.build)
        });
        changed.map(|(name, _)| name.clone()).collect()
    }

    /// Lets [`Definitions::into_apps`] build the images of these services, even if the engine has them, and others only
    /// if the engine does not have them.
    pub(crate) fn build_again(&mut self, services: &BTreeSet<String>) {
        self.images.rebuild = false;
        for (name, service) in self.compose.iter_mut().flat_map(|loaded| &mut loaded.project.services) {
            if services.contains(name) {
                service.pull_policy = PullPolicy::Build;
            }
        }
    }

    /// Does the same as [`Definitions::into_apps`] for a cluster that runs already. If it consists of nodes, its masters
    /// get the images and files of this machine, and the caller must store the secrets. `None` stands for a cluster that this
    /// command will start.
    ///
    /// # Errors
    /// The same as those of [`Definitions::into_apps`], or the cluster does not take what the apps need.
    pub(crate) async fn into_apps_for(
        self,
        target: Option<&Target>,
        reporter: &dyn Reporter,
    ) -> Result<(Vec<Workload>, ProjectSecrets)> {
        let nodes = self.choose_images(target, false, reporter).await?;
        Box::pin(self.into_apps_on(target, nodes, reporter)).await
    }

    /// A warning for `deploy` about the services of a Swarm stack file that will not be restarted.
    #[must_use]
    pub fn restart_warning(&self) -> Option<String> {
        compose_rules::restart_warning(&self.compose.as_ref()?.project)
    }

    /// The first half of [`Definitions::into_apps_for`]: chooses the images if the cluster consists of nodes.
    pub(crate) async fn choose_images(
        &self,
        target: Option<&Target>,
        is_preview: bool,
        reporter: &dyn Reporter,
    ) -> Result<Option<NodeImages>> {
        let Some(target) = target else { return Ok(None) };
        let Some(archives) = ClusterArchives::of(target).await? else { return Ok(None) };
        let mut nodes = NodeImages { archives, images: ChosenImages::default(), reported: Vec::new() };
        if let Some(loaded) = &self.compose {
            nodes.reported = check_early(loaded, reporter)?;
            nodes.images =
                choose_for_nodes(&nodes.archives, loaded, &self.images, is_preview, reporter).await?;
        }
        Ok(Some(nodes))
    }

    /// The second half of [`Definitions::into_apps_for`].
    pub(crate) async fn into_apps_on(
        mut self,
        target: Option<&Target>,
        nodes: Option<NodeImages>,
        reporter: &dyn Reporter,
    ) -> Result<(Vec<Workload>, ProjectSecrets)> {
        let (Some(NodeImages { archives, images, reported }), Some(target)) = (nodes, target) else {
            let mut apps = Box::pin(self.into_apps(reporter)).await?;
            if let Some(volumes) = target.and_then(TemporaryVolumes::of_parent) {
                volumes.give_to(&mut apps);
            }
            return Ok((apps, ProjectSecrets::default()));
        };
        let secrets = match &mut self.compose {
            Some(loaded) => {
                owner_warnings(&loaded.project).iter().for_each(|warning| reporter.warning(warning));
                ProjectSecrets::take(&mut loaded.project, &archives, target, &images.logins)?
            }
            None => ProjectSecrets::default(),
        };
        let project = self.compose.as_ref().map(|loaded| loaded.project.clone());
        let supply = ImageSupply::Nodes { images: &images, is_remote: cluster_search::is_remote(target) };
        let mut apps = Box::pin(self.apps(supply, &reported, reporter)).await?;
        let mut shipment = Shipment::new(&archives, target, project.as_ref(), &images, reporter).await?;
        for app in &mut apps {
            Box::pin(shipment.adapt(app)).await?;
        }
        for warning in &shipment.finish() {
            reporter.warning(warning);
        }
        Ok((apps, secrets))
    }

    /// Prepares the images of a compose project with this machine's engine, and returns all apps.
    ///
    /// # Errors
    /// An image cannot be had, or a service cannot run as an app.
    pub async fn into_apps(self, reporter: &dyn Reporter) -> Result<Vec<Workload>> {
        let reported = match &self.compose {
            Some(loaded) => check_early(loaded, reporter)?,
            None => Vec::new(),
        };
        let policy = self.images.clone();
        self.apps(ImageSupply::Laptop(&policy), &reported, reporter).await
    }

    async fn apps(
        self,
        supply: ImageSupply<'_>,
        reported: &[Warning],
        reporter: &dyn Reporter,
    ) -> Result<Vec<Workload>> {
        let mut apps = self.marathon;
        for app in &apps {
            for warning in app_files::warnings(&app.spec()?) {
                reporter.warning(&warning);
            }
        }
        if let Some(loaded) = self.compose {
            let services = apps_of_compose(loaded, supply, reported, reporter).await?;
            apps.extend(services.into_iter().map(Workload::from));
        }
        let mut ids = BTreeSet::new();
        match apps.iter().find(|app| !ids.insert(app.id())) {
            Some(twin) => Err(ClientError::usage(format!("the app {:?} is defined twice", twin.id()))),
            None => Ok(apps),
        }
    }
}

/// The images that are chosen for a cluster of nodes.
pub(crate) struct NodeImages {
    archives: ClusterArchives,
    pub(crate) images: ChosenImages,
    /// The warnings about the compose file that the user has seen.
    reported: Vec<Warning>,
}

/// The error for a command that needs definitions, if there are none. `verb` says what the command does with them.
pub fn no_definitions(verb: &str) -> ClientError {
    let message =
        format!("nothing to {verb}: no compose file found in this directory or any parent directory");
    ClientError::usage(message).hint("specify a compose file or a Marathon definition")
}

/// Whether this can be the name of a service and not only that of a file.
fn is_service_name(text: &str) -> bool {
    let extension = Path::new(text).extension();
    !text.is_empty()
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
        && extension.is_none_or(|extension| !["json", "yaml", "yml"].iter().any(|known| extension == *known))
}

/// Whether a word that can be the name of a service means one. Many projects have a folder or a program with the name of
/// a service, so it means a file only if the compose project of `request` has no such service.
fn means_service(word: &Path, request: &Request) -> bool {
    if !word.exists() || word.is_dir() {
        return true;
    }
    match folder::load(&Request { creates_no_containers: true, ..request.clone() }) {
        Ok(loaded) => defines(&loaded.project, &word.to_string_lossy()),
        // If the word counts as a service, the caller loads the project again and reports its mistakes.
        Err(_) => (!request.files.is_empty() || folder::has_compose_file(request)) && !has_definitions(word),
    }
}

/// Whether a project has a service with this name, enabled or not.
fn defines(project: &mesita_compose::reader::Project, name: &str) -> bool {
    project.any_service(name).is_some() || ReplicaSets::of_files(project).contains(name)
}

/// Whether a file may have definitions of any kind.
fn has_definitions(path: &Path) -> bool {
    let is_structured = |text: String| {
        read_document(path, &text).is_ok_and(|document| document.is_object() || document.is_array())
    };
    !path.is_file() || app_files::text_of(path).is_ok_and(is_structured)
}

/// The error for a folder in the place of a file.
fn folder_as_file(folder: &Path) -> ClientError {
    let example = folder.join("compose.yaml");
    ClientError::usage(format!("{} is a directory, not a definition file", folder.display()))
        .hint(format!("specify a file, such as {}; service names cannot contain a slash", example.display()))
}

/// Whether a file has Marathon definitions, judged by its keys. A file that cannot be read counts as a compose file,
/// unless it ends with `.json`.
#[must_use]
pub fn is_marathon(path: &Path) -> bool {
    let is_json = path.extension().is_some_and(|extension| extension == "json");
    let Ok(text) = app_files::text_of(path) else { return is_json };
    let Ok(document) = read_document(path, &text) else { return is_json };
    let has = |key: &str| document.get(key).is_some();
    if has("services") || has("include") {
        return false;
    }
    document.is_array() || is_json || ["id", "apps", "pods", "groups"].into_iter().any(has)
}

/// The services of a compose project that a command starts.
#[derive(Clone, Debug)]
pub struct ComposeServices {
    /// The name of the project.
    pub project: String,
    /// IDs of their apps.
    pub ids: BTreeSet<String>,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn services_can_keep_their_output_from_foreground_commands() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("compose.yaml");
        let text = "name: shop\nservices: {web: {image: x}, db: {image: x, attach: false}}";
        fs::write(&path, text).expect("written");
        let definitions = Sources::of_files(&[path]).read().expect("valid");
        assert_eq!(definitions.unattached(), BTreeSet::from(["/shop/db".to_owned()]));
    }

    #[test]
    fn a_word_can_be_a_service_or_a_file() {
        for (word, is_service) in [
            ("web", true),
            ("my.web_1", true),
            ("web.json", false),
            ("./web", false),
            ("a/b", false),
            ("", false),
        ] {
            assert_eq!(is_service_name(word), is_service, "{word}");
        }
    }

    #[test]
    fn files_are_told_apart_by_their_keys() {
        let folder = tempfile::tempdir().expect("a directory");
        for (name, text, expected) in [
            ("a.json", r#"{"id":"/a"}"#, true),
            ("b.json", r#"{"services":{}}"#, false),
            ("c.yaml", "id: /a\ncmd: sleep 1\n", true),
            ("d.yaml", "services: {}\n", false),
            ("e.yaml", "- id: /a\n", true),
            ("f.json", "{", true),
            ("g.yaml", "a: [", false),
        ] {
            let path = folder.path().join(name);
            fs::write(&path, text).expect("written");
            assert_eq!(is_marathon(&path), expected, "{name}");
        }
    }
}
