//! Starts and stops the command that `with` runs.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use mesita_client::local::folder;
use mesita_client::{ClientError, Exit};
use mesita_compose::reader::FILE_NAMES;
use mesita_node::Node;
use mesita_os::ended::exit_code;
use mesita_project::sources::is_marathon;
use mesita_testkit::{
    Project, Service, Variables, address_variable, file_variables, if_published, project_variables,
};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::interaction::signals::Interrupt;
use crate::own_cluster::ready::url;

/// Time that the command gets to end after SIGTERM. After that, `with` kills it.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Starts the command.
pub(super) fn start(program: &OsString, rest: &[OsString], env: Variables) -> Result<Child, ClientError> {
    let mut command = Command::new(program);
    mesita_os::open_files::restore_in(command.as_std_mut());
    command.args(rest).envs(env).kill_on_drop(true).spawn().map_err(|error| {
        let code = if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
        ClientError::with(Exit::Command(code), format!("cannot run {}: {error}", program.to_string_lossy()))
    })
}

/// The addresses of the cluster and its ready line. For an isolated project, also its name, files and images, and
/// the address of each port.
pub(super) fn variables(
    node: &Node,
    files: &[PathBuf],
    project: Option<&Project>,
    line: &Value,
) -> Result<Variables, ClientError> {
    let addresses = node.addresses();
    let mut variables = vec![
        ("MESITA_ADDR".to_owned(), addresses.masters.first().map(url).unwrap_or_default()),
        ("MESITA_MASTERS".to_owned(), addresses.master_urls().join(",")),
        ("MESITA_AGENTS".to_owned(), Vec::from_iter(addresses.agents.iter().map(url)).join(",")),
        ("MESITA_MARATHON".to_owned(), addresses.marathons.first().map(url).unwrap_or_default()),
        ("MESITA_DNS".to_owned(), addresses.dns.map(|address| address.to_string()).unwrap_or_default()),
        ("MESITA_READY".to_owned(), line.to_string()),
    ];
    let Some(project) = project else {
        variables.extend(file_variables(&extended_project(files, &folder::current_directory()?)));
        return Ok(variables);
    };
    variables.extend(project_variables(project)?);
    for service in project.services().into_iter().chain(project.replica_sets()) {
        for (port, address) in reachable_ports(&service)? {
            variables.push((address_variable(service.name(), port), address.to_string()));
        }
    }
    Ok(variables)
}

/// The Compose files as absolute paths, if they add to the Compose file in `directory`. A command there would otherwise
/// run the same services without the additions. Any other files are not passed on, because the command may deploy a
/// project of its own.
fn extended_project(files: &[PathBuf], directory: &Path) -> Vec<PathBuf> {
    let files = files.iter().map(|file| directory.join(file));
    let files = Vec::from_iter(files.filter(|file| !(file.is_file() && is_marathon(file))));
    let is_default = |file: &PathBuf| FILE_NAMES.iter().any(|name| *file == directory.join(name));
    if files.len() > 1 && is_default(&files[0]) { files } else { Vec::new() }
}

/// The TCP ports of a service that this machine can reach, with their addresses.
pub(super) fn reachable_ports(service: &Service) -> Result<BTreeMap<u16, SocketAddr>, ClientError> {
    let mut addresses = BTreeMap::new();
    for port in service.ports() {
        if let Some(address) = if_published(service.address(port))? {
            addresses.insert(port, address);
        }
    }
    Ok(addresses)
}

/// Stops the command: with SIGTERM if `sends_sigterm` is set, and with SIGKILL after [`STOP_GRACE_PERIOD`] or a
/// second interrupt.
pub(super) async fn stop(
    child: &mut Child,
    sends_sigterm: bool,
    interrupt: &mut Interrupt,
) -> Result<ExitStatus, ClientError> {
    if sends_sigterm && let Some(pid) = child.id().map(u32::cast_signed) {
        // The command may have ended at this moment.
        let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
    }
    let lost = |error: std::io::Error| ClientError::new(format!("cannot wait for the command: {error}"));
    tokio::select! {
        status = child.wait() => return status.map_err(lost),
        () = tokio::time::sleep(STOP_GRACE_PERIOD) => {}
        () = interrupt.wait_again() => {}
    }
    child.kill().await.map_err(lost)?;
    child.wait().await.map_err(lost)
}

/// The exit code as a shell reports it.
pub(super) fn code(status: ExitStatus) -> Exit {
    match exit_code(status) {
        0 => Exit::Ok,
        code => Exit::Command(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_extend_the_default_project_are_passed_on() {
        let passed = |files: &[&str]| {
            extended_project(&Vec::from_iter(files.iter().map(PathBuf::from)), Path::new("/shop"))
        };
        let both = ["/shop/compose.yaml", "/shop/test.yaml"].map(PathBuf::from);
        assert_eq!(passed(&["./compose.yaml", "test.yaml"]), both);
        for files in
            [&["compose.yaml"][..], &["db.yaml", "queue.yaml"], &["deps/compose.yaml", "test.yaml"], &[]]
        {
            assert!(passed(files).is_empty(), "{files:?}");
        }
    }
}
