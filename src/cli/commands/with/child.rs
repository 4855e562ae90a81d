//! The command that `with` runs.

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use mesita_client::{ClientError, Exit};
use mesita_os::ended::exit_code;
use mesita_testkit::address_variable;
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::interaction::signals::Interrupt;

/// Time that the command gets to end after SIGTERM. After that, `with` kills it.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Starts the command, with the addresses of the ready line in its environment.
pub(super) fn start(program: &OsString, rest: &[OsString], line: &Value) -> Result<Child, ClientError> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all =
        |value: &Value| value.as_array().into_iter().flatten().map(text).collect::<Vec<String>>().join(",");
    let mut command = Command::new(program);
    command
        .args(rest)
        .env("MESITA_ADDR", text(&line["masters"][0]))
        .env("MESITA_MASTERS", all(&line["masters"]))
        .env("MESITA_AGENTS", all(&line["agents"]))
        .env("MESITA_MARATHON", text(&line["marathon"]))
        .env("MESITA_DNS", text(&line["dns"]))
        .env("MESITA_READY", line.to_string())
        .envs(variables_of_project(line))
        .kill_on_drop(true);
    command.spawn().map_err(|error| {
        let code = if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
        ClientError::with(
            Exit::Command(code),
            format!("{} cannot be run: {error}", program.to_string_lossy()),
        )
    })
}

/// The name of an isolated project, and the address of each port of its services.
fn variables_of_project(line: &Value) -> Vec<(String, String)> {
    let name = line["project"].as_str().map(|name| ("COMPOSE_PROJECT_NAME".to_owned(), name.to_owned()));
    let mut variables = Vec::from_iter(name);
    for (service, ports) in line["services"].as_object().into_iter().flatten() {
        for (port, address) in ports.as_object().into_iter().flatten() {
            variables.extend(address.as_str().map(|text| (address_variable(service, port), text.to_owned())));
        }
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
