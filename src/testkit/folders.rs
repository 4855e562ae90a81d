//! Replaces bind-mounted data directories with volumes, so that a test never modifies the developer's data.
//!
//! A writable directory is considered *data* if it is mounted where its image declares a `VOLUME`, has a backup
//! declared, or contains a database. Empty directories are also replaced. All others, such as source code, remain
//! shared. `x-mesita.folders` overrides these rules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mesita_client::Reporter;
use mesita_compose::apps::ImageFacts;
use mesita_compose::reader::Project;
use mesita_compose::reader::model::{Mount, MountSource, Service, Volume};
use mesita_project::compose_apps::image_facts;

use super::error::ProjectError;
use super::folder_content::{HostPath, PathContent, examine};

/// What is at the host paths of a project, by the paths as its files name them.
type HostPaths = BTreeMap<PathBuf, HostPath>;

/// Why a test gets a volume instead of a folder. Of several reasons, the last one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplacementCause {
    Empty,
    Data,
    Listed,
}

/// A service's use of a host path.
struct FolderMount<'a> {
    name: &'a str,
    service: &'a Service,
    mount: &'a Mount,
    /// The volume that is bound to the path, unless this is a bind mount.
    volume: Option<&'a Volume>,
    path: &'a Path,
}

impl FolderMount<'_> {
    /// Whether the service may write there, and the files do not say that tests share the path.
    fn is_in_question(&self) -> bool {
        !self.mount.is_read_only && !self.service.folders.shared_in_tests.contains(&self.mount.target)
    }

    fn reason(
        &self,
        host: &HostPath,
        image: Option<&ImageFacts>,
        project_folder: &Path,
    ) -> Option<ReplacementCause> {
        let target = &self.mount.target;
        if self.service.folders.private_in_tests.contains(target) {
            return Some(ReplacementCause::Listed);
        }
        // The engine cannot bind a volume to a missing folder, not even for reading.
        if host.content == PathContent::Empty
            && (self.is_in_question() || self.volume.is_some() && self.mount.is_read_only)
        {
            return Some(ReplacementCause::Empty);
        }
        let mut declared = image.into_iter().flat_map(|image| &image.volumes);
        // Some images declare a volume where developers mount their whole project.
        let is_at_volume = declared.any(|path| path.trim_end_matches('/') == target)
            && !project_folder.starts_with(self.path);
        let has_backup = self.volume.is_some_and(|volume| !volume.backups.is_empty());
        let is_data = match host.content {
            PathContent::Database | PathContent::DatabaseFile => true,
            PathContent::OtherFolder => is_at_volume || has_backup,
            PathContent::Empty | PathContent::NoData => false,
        };
        (is_data && self.is_in_question()).then_some(ReplacementCause::Data)
    }
}

/// The host path of a mount, and the volume that is bound to it.
fn source_of<'a>(
    mount: &'a Mount,
    volumes: &'a BTreeMap<String, Volume>,
) -> Option<(&'a Path, Option<&'a Volume>)> {
    match &mount.source {
        MountSource::Bind(bind) => Some((&bind.path, None)),
        MountSource::Volume { name: Some(key), .. } => {
            let volume = volumes.get(key)?;
            Some((volume.bound_folder()?, Some(volume)))
        }
        _ => None,
    }
}

fn folder_mounts<'a>(project: &'a Project, services: &'a BTreeMap<String, Service>) -> Vec<FolderMount<'a>> {
    let mut found = Vec::new();
    for (name, service) in services {
        for mount in &service.mounts {
            let source = source_of(mount, &project.volumes);
            found.extend(source.map(|(path, volume)| FolderMount { name, service, mount, volume, path }));
        }
    }
    found
}

/// Also the mounts of services that the test does not start: they can show that a folder is data.
fn all_folder_mounts(project: &Project) -> Vec<FolderMount<'_>> {
    let mut all = folder_mounts(project, &project.services);
    all.extend(folder_mounts(project, &project.disabled_services));
    all
}

/// Replaces the folders with data in an isolated project. Returns warnings about these, and about each writable folder that stays.
/// `images` has the images of services that already run, by service.
pub(super) async fn isolate_folders(
    project: &mut Project,
    images: &BTreeMap<String, String>,
    reporter: &dyn Reporter,
) -> Result<Vec<String>, ProjectError> {
    project.has_isolated_folders = true;
    let paths = BTreeSet::from_iter(all_folder_mounts(project).iter().map(|one| one.path.to_owned()));
    if paths.is_empty() {
        return Ok(Vec::new());
    }
    let examine_all = move || paths.iter().map(|path| (path.clone(), examine(path))).collect();
    let paths: HostPaths =
        tokio::task::spawn_blocking(examine_all).await.map_err(ProjectError::of_request)?;
    let mut undecided = all_folder_mounts(project);
    undecided.retain(|one| one.is_in_question() && paths[one.path].content == PathContent::OtherFolder);
    let mut asked = project.clone();
    for services in [&mut asked.services, &mut asked.disabled_services] {
        services.retain(|name, _| undecided.iter().any(|one| one.name == name));
        for (name, service) in services {
            if let Some(image) = images.get(name) {
                service.image = Some(image.clone());
            }
        }
    }
    let mut facts = BTreeMap::new();
    if !undecided.is_empty() {
        facts = Box::pin(image_facts(&asked, reporter)).await.map_err(ProjectError::of_image)?;
        facts.extend(mesita_images::known(&asked.name, &asked.disabled_services).await);
    }
    replace_folders(project, &paths, &facts)
}

/// The real paths that a test does not share.
fn private_folders(
    project: &Project,
    paths: &HostPaths,
    images: &BTreeMap<String, ImageFacts>,
) -> BTreeMap<PathBuf, ReplacementCause> {
    let mounts = all_folder_mounts(project);
    let mut private: BTreeMap<PathBuf, ReplacementCause> = BTreeMap::new();
    for one in &mounts {
        let host = &paths[one.path];
        if let Some(reason) = one.reason(host, images.get(one.name), &project.folder) {
            let known = private.entry(host.real.clone()).or_insert(reason);
            *known = reason.max(*known);
        }
    }
    for one in mounts.iter().filter(|one| one.is_in_question()) {
        let HostPath { real, content } = &paths[one.path];
        if *content == PathContent::OtherFolder && real.ancestors().any(|above| private.contains_key(above)) {
            private.entry(real.clone()).or_insert(ReplacementCause::Data);
        }
    }
    private
}

/// What the user should know about the folders of the enabled services.
fn folder_warnings(
    project: &Project,
    paths: &HostPaths,
    private: &BTreeMap<PathBuf, ReplacementCause>,
) -> Result<Vec<String>, ProjectError> {
    let mut warnings = Vec::new();
    let mut named = BTreeSet::new();
    for one in folder_mounts(project, &project.services) {
        let HostPath { real, content } = &paths[one.path];
        let name = one.name;
        let target = &one.mount.target;
        let path = one.path.display();
        let is_file = matches!(content, PathContent::DatabaseFile | PathContent::NoData);
        let warning = match private.get(real) {
            Some(_) if is_file && one.is_in_question() => {
                return Err(ProjectError::Definition(format!(
                    "{name} could modify the data in {path}, and a single bind-mounted file cannot be \
                     isolated for a test; mount its directory instead, add `:ro`, or list {target} in \
                     x-mesita.folders.shared_in_tests"
                )));
            }
            _ if is_file => continue,
            Some(ReplacementCause::Empty) => {
                format!("the test uses a volume instead of the empty directory {path}")
            }
            Some(ReplacementCause::Data) => {
                format!("the test uses an empty volume instead of the data in {path}")
            }
            None if one.is_in_question() => format!(
                "the directory {path} is shared with the test, and {name} can write to it; list {target} \
                 in x-mesita.folders.private_in_tests of {name} to use a volume instead, or in \
                 shared_in_tests to silence this warning"
            ),
            Some(ReplacementCause::Listed) | None => continue,
        };
        if named.insert(real) {
            warnings.push(warning);
        }
    }
    Ok(warnings)
}

/// Services that share a folder share its volume.
fn replace_folders(
    project: &mut Project,
    paths: &HostPaths,
    images: &BTreeMap<String, ImageFacts>,
) -> Result<Vec<String>, ProjectError> {
    let private = private_folders(project, paths, images);
    let warnings = folder_warnings(project, paths, &private)?;
    for mount in project.services.values_mut().flat_map(|service| &mut service.mounts) {
        let Some((path, bound)) = source_of(mount, &project.volumes) else { continue };
        let HostPath { real, content } = &paths[path];
        let Some(reason) = private.get(real) else { continue };
        if matches!(content, PathContent::DatabaseFile | PathContent::NoData) {
            continue;
        }
        // The new volume is empty, so a part of the folder needs a volume of its own.
        let folder = match &mount.source {
            MountSource::Volume { subpath: Some(subpath), .. } => real.join(subpath),
            _ => real.clone(),
        };
        let key = format!("folder-{:08x}", crc32c::crc32c(folder.as_os_str().as_encoded_bytes()));
        let volume = Volume {
            position: mount.position.clone(),
            name: format!("{}_{key}", project.name),
            backups: Vec::new(),
            is_external: false,
            driver: None,
            driver_options: BTreeMap::new(),
            labels: bound.map(|volume| volume.labels.clone()).unwrap_or_default(),
        };
        project.volumes.entry(key.clone()).or_insert(volume);
        if let MountSource::Volume { name, subpath, .. } = &mut mount.source {
            *name = Some(key);
            *subpath = None;
        } else {
            // An empty folder hides the files of the image. A volume for data needs the owner that the image gives it.
            let no_copy = *reason == ReplacementCause::Empty;
            mount.source =
                MountSource::Volume { name: Some(key), no_copy, subpath: None, labels: BTreeMap::new() };
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::super::options::project_of;
    use super::*;

    /// The volume of each mount (or `host`), by `SERVICE TARGET`, and the warnings. The names of paths say what they hold, `link`
    /// leads to `rows`, and the image `db` declares the volume `/data`.
    fn replaced(text: &str) -> Result<(BTreeMap<String, String>, Vec<String>), ProjectError> {
        let mut project = project_of(text);
        let host = |path: &Path| {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let content = match name {
                "empty" => PathContent::Empty,
                "pg" => PathContent::Database,
                "shop.db" => PathContent::DatabaseFile,
                "a.conf" => PathContent::NoData,
                _ => PathContent::OtherFolder,
            };
            HostPath { real: path.with_file_name(name.replace("link", "rows")), content }
        };
        let paths =
            all_folder_mounts(&project).iter().map(|one| (one.path.to_owned(), host(one.path))).collect();
        let facts = ImageFacts { volumes: vec!["/data/".to_owned()], ..ImageFacts::default() };
        let services = project.services.iter().chain(&project.disabled_services);
        let of_db = services.filter(|(_, service)| service.image.as_deref() == Some("db"));
        let images = of_db.map(|(name, _)| (name.clone(), facts.clone())).collect();
        let warnings = replace_folders(&mut project, &paths, &images)?;
        let mut sources = BTreeMap::new();
        for (name, service) in &project.services {
            for mount in &service.mounts {
                let source = match &mount.source {
                    MountSource::Volume { name: Some(key), .. }
                        if project.volumes[key].bound_folder().is_none() =>
                    {
                        key
                    }
                    _ => "host",
                };
                sources.insert(format!("{name} {}", mount.target), source.to_owned());
            }
        }
        Ok((sources, warnings))
    }

    fn shared(sources: &BTreeMap<String, String>) -> Vec<&str> {
        sources.iter().filter(|(_, source)| *source == "host").map(|(mount, _)| mount.as_str()).collect()
    }

    #[test]
    fn data_is_replaced_and_source_code_stays_with_a_warning() {
        let (sources, warnings) = replaced(
            "services:
               db: {image: db, volumes: ['./rows:/data', './a.conf:/data/a.conf', './seed:/seed:ro']}
               own: {image: a, volumes: ['./pg:/anywhere', './empty:/out', './code:/app']}
               site: {image: db, volumes: ['.:/data']}",
        )
        .expect("valid");
        assert_eq!(shared(&sources), ["db /data/a.conf", "db /seed", "own /app", "site /data"]);
        let count = |text: &str| warnings.iter().filter(|warning| warning.contains(text)).count();
        assert_eq!(
            ["instead of the data in", "the empty directory", "is shared with the test"].map(count),
            [2, 1, 2]
        );
        assert_eq!(count("list /app in x-mesita.folders.private_in_tests of own"), 1, "{warnings:#?}");
    }

    #[test]
    fn no_other_way_leads_to_the_data() {
        let (sources, _) = replaced(
            "services:
               db: {image: db, volumes: ['./rows:/data'], profiles: [off]}
               tool: {image: a, volumes: ['./link:/1', './rows:/2:ro', 'bound:/3', './rows/log:/4', 'saved:/5', 'code:/6']}
             \nvolumes:
               bound: {driver_opts: {type: none, o: bind, device: ./rows}}
               code: {driver_opts: {type: none, o: bind, device: ./code}}
               saved: {driver_opts: {type: none, o: bind, device: ./up}, x-mesita: {backup: {to: 'node:a', schedule: '@daily'}}}",
        )
        .expect("valid");
        assert_eq!(shared(&sources), ["tool /6"]);
        assert!(sources["tool /1"] == sources["tool /2"] && sources["tool /2"] == sources["tool /3"]);
        assert_ne!(sources["tool /1"], sources["tool /4"]);
    }

    #[test]
    fn the_files_overrule_the_rule_without_a_warning() {
        let (sources, warnings) = replaced(
            "services:
               db:
                 image: db
                 volumes: ['./site:/data', './empty:/reports', './shop.db:/shop.db', './uploads:/uploads']
                 x-mesita: {folders: {shared_in_tests: [/data, /reports/, /shop.db], private_in_tests: /uploads}}",
        )
        .expect("valid");
        assert_eq!(
            (shared(&sources), warnings),
            (vec!["db /data", "db /reports", "db /shop.db"], Vec::new())
        );
    }

    #[test]
    fn a_writable_database_file_stops_the_start() {
        let problem =
            replaced("services: {web: {image: a, volumes: ['./shop.db:/shop.db']}}").expect_err("it is data");
        assert!(
            problem.to_string().contains("list /shop.db in x-mesita.folders.shared_in_tests"),
            "{problem}"
        );
        assert!(replaced("services: {web: {image: a, volumes: ['./shop.db:/shop.db:ro']}}").is_ok());
    }
}
