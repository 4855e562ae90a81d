//! Restricts containers to the host paths and privileges that the node's operator allows.
//!
//! A host path is resolved first, so that neither symlinks nor `/proc/self/root` can bypass the rules, and Docker
//! receives the resolved path. A user with write access to the parent directory can still replace that path with a
//! symlink before Docker mounts it, so [`Mounts::check`] compares the started container's mounts with the checked
//! paths.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bollard::models::ContainerInspectResponse;
use mesita_agent::containerizer::sandbox::{OpenSandbox, outermost};
use mesita_agent::core::container::{LaunchSpec, SharedDirectory};
use mesita_api::config::ENGINE_SOCKETS;
use mesita_api::docker::{Parameter, Permission};
use mesita_api::release_inputs::WantedPermission;
use mesita_os::{beneath, processes};
use tokio::task::JoinError;

use super::DockerConfig;
use super::binds::{self, Bind};
use super::container_plan::{SANDBOX_PATH, docker_info};
use super::mount_error::{ForbiddenPath, MountError};
use super::plan_error::PlanError;

/// Device and inode of a file or directory.
type FileId = (u64, u64);

/// The checked mounts of a container: each path in the container with the host's file or directory.
pub(super) struct Mounts(Vec<(String, FileId)>);

/// Why the operator's settings do not allow a container.
#[derive(Debug, thiserror::Error)]
pub(super) enum PolicyError {
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Sandbox(#[from] io::Error),
    #[error(transparent)]
    Aborted(#[from] JoinError),
    #[error("this node does not allow privileged containers; its operator can set docker.privileged")]
    Privileged,
    #[error("this node does not allow privileged hooks; its operator can set docker.privileged")]
    PrivilegedHook,
    #[error("this node does not allow the capability {name}; its operator can add it to docker.capabilities")]
    Capability { name: String },
    #[error(
        "this node does not allow the parameter {key}={value:?}, because it gives the container privileged \
         access to the host; its operator can set docker.privileged"
    )]
    Parameter { key: &'static str, value: String },
    #[error("the volume's host directory must not go through symbolic links; use {real} instead")]
    DeviceBehindLink { real: PathBuf },
}

/// Refuses paths and privileges that the node does not allow. Returns the checked mounts of the sandbox and the
/// volumes. `guarded` has the parameters of the task that need a permission.
///
/// # Errors
/// The container is refused; the text names the configuration key that would allow it.
pub(super) async fn check(
    spec: &LaunchSpec,
    guarded: Vec<Parameter>,
    config: &DockerConfig,
) -> Result<(Vec<Bind>, Mounts), PolicyError> {
    let (spec, config) = (spec.clone(), config.clone());
    // Looking up a path can block, for example on a network file system.
    let checking = tokio::task::spawn_blocking(move || {
        let allowed = &config.allowed;
        let docker = docker_info(&spec)?;
        if docker.privileged.unwrap_or(false) && !allowed.privileged {
            return Err(PolicyError::Privileged);
        }
        let mut mounts = Vec::new();
        let mut note = |real: &Path, inside: &str| {
            // Skip a directory that does not exist: the engine will create it.
            let found = std::fs::metadata(real).ok();
            mounts.extend(found.map(|found| (inside.to_owned(), (found.dev(), found.ino()))));
        };
        for parameter in &guarded {
            let Some(permission) = parameter.needed_permission() else { continue };
            check_permission(parameter, permission, &config)?;
            if let (Permission::HostPath(path), Parameter::Mount(mount)) = (permission, parameter) {
                note(path, &mount.target);
            }
        }
        let container = spec.container.as_ref().ok_or(PlanError::NoContainer)?;
        let mut binds = binds::of_volumes(container, &spec.sandbox, &mut |path, inside| {
            let real = if let Some((path, volume)) = in_own_volume(path, &spec.sandbox, &spec.mounts)? {
                resolve_below(&path, volume)?
            } else if path.starts_with(&spec.sandbox) {
                resolve_below(path, &spec.sandbox)?
            } else {
                host_path(path, &allowed.host_paths, &config.owner.directory)?
            };
            note(&real, inside);
            Ok(real)
        })?;
        if spec.parent.is_some() {
            // The user of the parent can replace the directories above the sandbox.
            let own = OpenSandbox::open(&spec.sandbox)?;
            note(own.path(), SANDBOX_PATH);
        }
        for shared in &spec.mounts {
            let (real, inside) = shared_directory(shared, &spec.sandbox, &config)?;
            note(&real, &inside);
            binds.push(Bind::new(&real, &inside, shared.is_read_only));
        }
        binds.iter().try_for_each(Bind::create_source)?;
        // A kept container mounts its secrets and configs as Docker Compose does.
        for bind in binds.iter_mut().filter(|bind| bind.is_read_only && spec.kept().is_some()) {
            bind.is_file = bind.source.starts_with('/') && Path::new(&bind.source).is_file();
        }
        let secrets = spec.secrets.files.iter();
        binds.extend(secrets.map(|file| Bind::new(&file.host_path, &file.container_path, true)));
        Ok((binds, Mounts(mounts)))
    });
    checking.await?
}

/// Refuses what [`check`] will refuse at a later launch, so that an update can leave the old container running.
///
/// # Errors
/// As for [`check`].
pub(super) async fn check_in_advance(
    wanted: &BTreeSet<WantedPermission>,
    config: &DockerConfig,
) -> Result<(), PolicyError> {
    let wanted = wanted.clone();
    let config = config.clone();
    tokio::task::spawn_blocking(move || wanted.iter().try_for_each(|one| check_wanted(one, &config))).await?
}

fn check_wanted(wanted: &WantedPermission, config: &DockerConfig) -> Result<(), PolicyError> {
    let allowed = &config.allowed;
    match wanted {
        WantedPermission::Privileged if !allowed.privileged => Err(PolicyError::Privileged),
        WantedPermission::PrivilegedHook if !allowed.privileged => Err(PolicyError::PrivilegedHook),
        WantedPermission::HostPath(path) => {
            host_path(Path::new(path), &allowed.host_paths, &config.owner.directory)?;
            Ok(())
        }
        WantedPermission::Parameter(key, value) => {
            let parameter = Parameter::parse(key, value).map_err(PlanError::InvalidParameter)?;
            let Some(permission) = parameter.needed_permission() else { return Ok(()) };
            check_permission(&parameter, permission, config)
        }
        _ => Ok(()),
    }
}

/// Refuses a parameter if the node does not give the permission that it needs.
fn check_permission(
    parameter: &Parameter,
    permission: Permission<'_>,
    config: &DockerConfig,
) -> Result<(), PolicyError> {
    let allowed = &config.allowed;
    match permission {
        Permission::Capability(name)
            if !allowed.privileged && !allowed.capabilities.iter().any(|own| own == name) =>
        {
            Err(PolicyError::Capability { name: name.to_owned() })
        }
        Permission::Privileged if !allowed.privileged => {
            let (key, value) = parameter.to_flag();
            Err(PolicyError::Parameter { key, value })
        }
        Permission::HostPath(path) => device(path, config),
        Permission::Capability(_) | Permission::Privileged => Ok(()),
    }
}

/// Checks that a volume may be bound to a host path.
pub(super) async fn check_device(path: &Path, config: &DockerConfig) -> Result<(), PolicyError> {
    let path = path.to_owned();
    let config = config.clone();
    tokio::task::spawn_blocking(move || device(&path, &config)).await?
}

fn device(path: &Path, config: &DockerConfig) -> Result<(), PolicyError> {
    let real = host_path(path, &config.allowed.host_paths, &config.owner.directory)?;
    // The engine gets the path as it is written, and would follow its links again.
    if real == path { Ok(()) } else { Err(PolicyError::DeviceBehindLink { real }) }
}

impl Mounts {
    /// Leaves out the volumes at these paths, which have kept the device of an earlier definition.
    pub(super) fn forget(&mut self, paths: &[String]) {
        self.0.retain(|(inside, _)| !paths.contains(inside));
    }

    /// Compares the mounts of a started container with the checked ones. Accepts a container that has already ended
    /// or whose processes are not visible on this host, because its mounts cannot be read.
    ///
    /// # Errors
    /// A checked directory was replaced by another one.
    pub(super) fn check(&self, found: &ContainerInspectResponse) -> Result<(), MountError> {
        let pid = found.state.as_ref().and_then(|state| state.pid).unwrap_or_default();
        let id = found.id.as_deref().unwrap_or_default();
        let Some(root) = u32::try_from(pid).ok().and_then(|pid| processes::root_of(pid, id)) else {
            return Ok(());
        };
        // When a process ends, it first loses its root directory, and then the kernel removes the mounts of its
        // container. Without its mount, `inside` is an empty directory of the image.
        let still_has_mounts = || std::fs::read_link(&root).is_ok();
        for (inside, checked) in &self.0 {
            match beneath::identify(&root, Path::new(inside)) {
                Ok(mounted) if mounted != *checked && still_has_mounts() => {
                    return Err(MountError::Replaced { inside: inside.clone() });
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Resolves a host path, and refuses it if containers may not have it.
fn host_path(path: &Path, allowed: &[PathBuf], data_dir: &Path) -> Result<PathBuf, MountError> {
    let real = resolve(path)?;
    let refused = |reason| Err(MountError::Forbidden { path: path.to_owned(), real: real.clone(), reason });
    let is_named = |path: &Path| allowed.iter().any(|allowed| resolve(allowed).is_ok_and(|own| own == path));
    let sockets: Vec<PathBuf> =
        ENGINE_SOCKETS.iter().filter_map(|socket| resolve(Path::new(socket)).ok()).collect();
    // A directory above a socket gives the same power as the socket itself.
    let gives_engine = |socket: &PathBuf| *socket == real || socket.starts_with(&real) && socket.exists();
    let is_allowed =
        if sockets.contains(&real) { is_named(&real) } else { sockets.iter().any(|socket| is_named(socket)) };
    if sockets.iter().any(gives_engine) && !is_allowed {
        return refused(ForbiddenPath::EngineSocket);
    }
    let keys = data_dir.join("identity");
    if keys.exists() && (real.starts_with(data_dir) || data_dir.starts_with(&real)) {
        return refused(ForbiddenPath::NodeKeys);
    }
    if allowed.iter().filter_map(|allowed| resolve(allowed).ok()).any(|allowed| real.starts_with(allowed)) {
        return Ok(real);
    }
    let names: Vec<String> = allowed.iter().map(|allowed| allowed.display().to_string()).collect();
    refused(ForbiddenPath::NotAllowed {
        allowed: if names.is_empty() { "nothing".to_owned() } else { names.join(", ") },
    })
}

/// Resolves a directory that the agent shares with a container, and returns its path in the container, too. The operator
/// need not allow sandboxes and persistent volumes. But links that a task has left there must not lead elsewhere, and a
/// host path of the executor is one like any other.
fn shared_directory(
    shared: &SharedDirectory,
    sandbox: &Path,
    config: &DockerConfig,
) -> Result<(PathBuf, String), MountError> {
    let outermost = outermost(sandbox);
    let real = if let Some(volume) = &shared.volume {
        resolve_below(&shared.host_path, volume)?
    } else if shared.host_path.starts_with(outermost) {
        resolve_below(&shared.host_path, outermost)?
    } else {
        host_path(&shared.host_path, &config.allowed.host_paths, &config.owner.directory)?
    };
    Ok((real, binds::absolute(&shared.container_path)))
}

/// Where a path in the sandbox leads if the container has a persistent volume there: the path on the host, and the
/// volume. The engine mounts the volume only for the container, so the sandbox on the host does not show its content.
fn in_own_volume<'a>(
    path: &Path,
    sandbox: &Path,
    mounts: &'a [SharedDirectory],
) -> Result<Option<(PathBuf, &'a Path)>, MountError> {
    let Ok(path) = path.strip_prefix(sandbox) else { return Ok(None) };
    let found = mounts.iter().find_map(|mount| {
        Some((mount, mount.volume.as_deref()?, path.strip_prefix(&mount.container_path).ok()?))
    });
    let Some((mount, volume, below)) = found else { return Ok(None) };
    if mount.is_read_only {
        return Err(MountError::ReadOnlyVolume { path: path.to_owned() });
    }
    // Unlike `join`, this adds no slash for an empty path.
    Ok(Some((mount.host_path.components().chain(below.components()).collect(), volume)))
}

/// Resolves a path in a sandbox or in a persistent volume, and refuses it if a link there leads out of it.
fn resolve_below(path: &Path, directory: &Path) -> Result<PathBuf, MountError> {
    let real = resolve(path)?;
    if real.starts_with(resolve(directory)?) {
        return Ok(real);
    }

    Err(MountError::LeadsOut { path: path.to_owned(), directory: directory.to_owned(), real })
}

/// Resolves all links in a path. If the path does not exist, resolves the part that exists.
fn resolve(path: &Path) -> Result<PathBuf, MountError> {
    let failed = |error: io::Error| MountError::Lookup { path: path.to_owned(), error };
    let (mut present, mut missing) = (path, Vec::new());
    loop {
        let error = match present.canonicalize() {
            Ok(real) => return Ok(missing.iter().rev().fold(real, |real, name| real.join(name))),
            Err(error) => error,
        };
        // Refuse a dangling link: its target could be created later.
        let is_absent = error.kind() == io::ErrorKind::NotFound && present.symlink_metadata().is_err();
        let (true, Some(parent), Some(name)) = (is_absent, present.parent(), present.file_name()) else {
            return Err(failed(error));
        };
        missing.push(name);
        present = parent;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use mesita_agent::containerizer::Rotation;
    use mesita_api::config::HostAccess;

    use super::super::DataOwner;
    use super::*;

    #[test]
    fn no_way_leads_around_the_allowed_paths() {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path().canonicalize().expect("there");
        let (allowed, data) = (root.join("srv"), root.join("data"));
        for made in ["srv/db", "srv-other", "data/identity"] {
            std::fs::create_dir_all(root.join(made)).expect("made");
        }
        symlink("/etc", allowed.join("out")).expect("linked");
        symlink(allowed.join("db"), allowed.join("in")).expect("linked");
        symlink(root.join("nowhere"), allowed.join("dangling")).expect("linked");
        let check = |path: &Path| host_path(path, std::slice::from_ref(&allowed), &data);
        assert_eq!(check(&allowed.join("db")).expect("allowed"), allowed.join("db"));
        assert_eq!(
            check(&allowed.join("in")).expect("allowed"),
            allowed.join("db"),
            "the engine is given where it leads"
        );
        assert_eq!(
            check(&allowed.join("new/one")).expect("allowed"),
            allowed.join("new/one"),
            "the engine makes it"
        );
        let through_proc = PathBuf::from(format!("/proc/self/root{}", root.join("srv-other").display()));
        for bad in [
            allowed.join("out"),
            allowed.join("out/passwd"),
            allowed.join("dangling"),
            root.join("srv-other"),
            through_proc,
            "/proc/self/root".into(),
            "/run".into(),
            "/".into(),
        ] {
            assert!(check(&bad).is_err(), "{}", bad.display());
        }
        let everything = [PathBuf::from("/")];
        assert!(host_path(Path::new("/etc"), &everything, &data).is_ok());
        for secret in [data.join("identity"), data.clone(), root] {
            assert!(
                host_path(&secret, &everything, &data)
                    .expect_err("keys")
                    .to_string()
                    .contains("this node's keys")
            );
        }
    }

    #[test]
    fn the_engine_s_socket_must_be_allowed_by_its_own_name() {
        let (data, socket) = (Path::new("/nonexistent"), Path::new(ENGINE_SOCKETS[0]));
        let check = |path: &Path, allowed: &[&str]| {
            let allowed: Vec<PathBuf> = allowed.iter().map(PathBuf::from).collect();
            host_path(path, &allowed, data)
        };
        for other in ENGINE_SOCKETS {
            let problem = check(Path::new(other), &["/", "/run", "/var/run"]).expect_err(other).to_string();
            // Only root may look into the directory of containerd.
            let is_hidden = Path::new(other).try_exists().is_err();
            let wanted = if is_hidden { "cannot resolve the host path" } else { "docker.host_paths" };
            assert!(problem.contains(wanted), "{problem}");
        }
        assert!(check(socket, &["/srv", ENGINE_SOCKETS[0]]).is_ok());
        assert!(check(socket, &[ENGINE_SOCKETS[1]]).is_ok(), "both names lead to the same socket");
        if socket.exists() {
            for above in ["/", "/run"] {
                assert!(check(Path::new(above), &["/"]).is_err(), "{above} contains the socket");
                assert!(check(Path::new(above), &["/", ENGINE_SOCKETS[0]]).is_ok());
            }
        }
    }

    fn config(allowed: HostAccess) -> DockerConfig {
        DockerConfig {
            publish: std::net::Ipv4Addr::LOCALHOST.into(),
            publish_projects: std::net::Ipv4Addr::LOCALHOST.into(),
            owner: DataOwner { directory: "/nonexistent".into(), is_temporary: true },
            log_checkpoint_dir: "/nonexistent".into(),
            run_id: None,
            allowed,
            is_node: false,
            sharing: Default::default(),
            rotation: Rotation { max_bytes: 1, older_files: 1 },
            services: None,
            roles: None,
            nodes: None,
            dns: None,
        }
    }

    #[test]
    fn parameters_need_the_permission_of_the_operator() {
        let check = |key: &str, value: &str, allowed: HostAccess| {
            let parsed = Parameter::parse(key, value).expect("valid");
            let permission = parsed.needed_permission().expect("it needs one");
            check_permission(&parsed, permission, &config(allowed))
        };
        let (device, admin) = (("device", "/dev/fuse"), ("cap-add", "NET_ADMIN"));
        let nothing = HostAccess::default;
        let privileged = || HostAccess { privileged: true, ..nothing() };
        let capable = || HostAccess { capabilities: vec!["NET_ADMIN".to_owned()], ..nothing() };
        assert!(
            check(device.0, device.1, nothing())
                .expect_err("refused")
                .to_string()
                .contains("docker.privileged")
        );
        assert!(check(device.0, device.1, capable()).is_err());
        assert!(check(device.0, device.1, privileged()).is_ok());
        assert!(
            check(admin.0, admin.1, nothing())
                .expect_err("refused")
                .to_string()
                .contains("docker.capabilities")
        );
        assert!(check(admin.0, admin.1, capable()).is_ok() && check(admin.0, admin.1, privileged()).is_ok());
        let etc = "source=etc,target=/e,volume-opt=o=bind,volume-opt=type=none,volume-opt=device=/etc";
        assert!(
            check("mount", etc, privileged()).expect_err("refused").to_string().contains("docker.host_paths")
        );
        assert!(check("mount", etc, HostAccess { host_paths: vec!["/etc".into()], ..nothing() }).is_ok());
    }

    #[test]
    fn a_path_in_the_sandbox_can_be_in_a_persistent_volume() {
        let sandbox = Path::new("/work/box");
        let mount = |host_path: &str, container_path: &str, is_read_only: bool| SharedDirectory {
            host_path: host_path.into(),
            volume: Some(host_path.into()),
            container_path: container_path.to_owned(),
            is_read_only,
            is_exclusive: true,
        };
        let mounts = [mount("/work/volumes/db", "data", false), mount("/work/volumes/c", "conf", true)];
        let found = |path: &str| {
            let found = in_own_volume(Path::new(path), sandbox, &mounts).expect("it may write there");
            found.map(|(path, volume)| (path.display().to_string(), volume.display().to_string()))
        };
        let volume = "/work/volumes/db".to_owned();
        assert_eq!(found("/work/box/data"), Some((volume.clone(), volume.clone())));
        assert_eq!(found("/work/box/data/main"), Some((format!("{volume}/main"), volume)));
        for other in ["/work/box/data2", "/work/box", "/srv/data"] {
            assert_eq!(found(other), None, "{other}");
        }
        assert!(in_own_volume(&sandbox.join("conf/a"), sandbox, &mounts).is_err());
    }

    #[test]
    fn links_do_not_lead_out_of_sandboxes_and_volumes() {
        let folder = tempfile::tempdir().expect("a directory");
        let sandbox = folder.path().join("box");
        std::fs::create_dir_all(sandbox.join("data")).expect("made");
        symlink("/etc", sandbox.join("config")).expect("linked");
        assert!(resolve_below(&sandbox.join("data"), &sandbox).is_ok());
        assert!(
            resolve_below(&sandbox.join("config"), &sandbox)
                .expect_err("a link")
                .to_string()
                .contains("/etc")
        );
        let shared = |host_path: &Path, container_path: &str, volume: Option<&Path>| {
            let shared = SharedDirectory {
                host_path: host_path.to_owned(),
                volume: volume.map(Path::to_owned),
                container_path: container_path.to_owned(),
                is_read_only: false,
                is_exclusive: false,
            };
            shared_directory(&shared, &sandbox.join("containers/task"), &config(HostAccess::default()))
        };
        let data = sandbox.join("data").canonicalize().expect("there");
        assert_eq!(
            shared(&data, "here", None).expect("allowed"),
            (data.clone(), format!("{SANDBOX_PATH}/here"))
        );
        assert!(shared(&sandbox.join("config"), "/e", None).is_err());
        let volume = folder.path().join("volume");
        std::fs::create_dir(&volume).expect("made");
        symlink("/etc", volume.join("out")).expect("linked");
        let real = volume.canonicalize().expect("there");
        assert_eq!(shared(&volume, "/v", Some(&volume)).expect("allowed"), (real, "/v".to_owned()));
        assert!(
            shared(&volume.join("out"), "/v", Some(&volume))
                .expect_err("a link")
                .to_string()
                .contains("/etc")
        );
        let of_executor = shared(Path::new("/etc"), "/e", None).expect_err("not allowed").to_string();
        assert!(of_executor.contains("docker.host_paths"), "{of_executor}");
    }
}
