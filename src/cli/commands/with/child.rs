//! The command that `with` runs.

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use mesita_client::{ClientError, Exit};
use mesita_node::Node;
use mesita_os::ended::exit_code;
use mesita_testkit::{COPY_VARIABLE, Project, address_variable};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::interaction::signals::Interrupt;
use crate::own_cluster::ready::url;

/// Time that the command gets to end after SIGTERM. After that, `with` kills it.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Environment variables by name.
type Variables = Vec<(String, String)>;

/// Starts the command.
pub(super) fn start(program: &OsString, rest: &[OsString], env: Variables) -> Result<Child, ClientError> {
    Command::new(program).args(rest).envs(env).kill_on_drop(true).spawn().map_err(|error| {
        let code = if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
        ClientError::with(
            Exit::Command(code),
            format!("{} cannot be run: {error}", program.to_string_lossy()),
        )
    })
}

/// The addresses of the cluster and its ready line. For an isolated project, also its name and the address of each port.
pub(super) fn variables(node: &Node, project: Option<&Project>, line: &Value) -> Variables {
    let addresses = node.addresses();
    let mut variables = vec![
        ("MESITA_ADDR".to_owned(), addresses.masters.first().map(url).unwrap_or_default()),
        ("MESITA_MASTERS".to_owned(), addresses.master_urls().join(",")),
        ("MESITA_AGENTS".to_owned(), Vec::from_iter(addresses.agents.iter().map(url)).join(",")),
        ("MESITA_MARATHON".to_owned(), addresses.marathons.first().map(url).unwrap_or_default()),
        ("MESITA_DNS".to_owned(), addresses.dns.map(|address| address.to_string()).unwrap_or_default()),
        ("MESITA_READY".to_owned(), line.to_string()),
    ];
    if let Some(project) = project {
        let names = ["COMPOSE_PROJECT_NAME", COPY_VARIABLE];
        variables.extend(names.map(|variable| (variable.to_owned(), project.name().to_owned())));
    }
    let services = project.into_iter().flat_map(Project::services);
    for service in services.chain(project.into_iter().flat_map(Project::replica_sets)) {
        let variable = |port: u16| {
            Some((address_variable(service.name(), port), service.address(port).ok()?.to_string()))
        };
        variables.extend(service.ports().into_iter().filter_map(variable));
    }
    variables
}

/// Stops the command: with SIGTERM if `sends_sigterm` is set, and with SIGKILL after [`STOP_GRACE_PERIOD`] or a
/// second interrupt.
pub(super) async fn stop(
    child: &mut Child,
    sends_sigterm: bool,
    interrupt: &mut Interrupt,
) -> Result<ExitStatus, ClientError> {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).filter(|_| sends_sigterm);
    if let Some(pid) = pid {
        // The command may have ended at this moment.
        let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
    }
    let lost = |error: std::io::Error| ClientError::new(format!("the command cannot be waited for: {error}"));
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
