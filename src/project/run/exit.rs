//! Derives the exit code of a single task from the last status that its agent reports.

use mesita_api::task_exit::{TaskExit, described_signal};
use mesita_api::v1::task_status::Reason;
use mesita_api::v1::{self, TaskState};
use mesita_client::{ClientError, Exit, Result};

/// How the task ended.
pub struct Ended {
    pub(super) state: TaskState,
    message: String,
    /// The exit code of its failed process, if the status has a label with it.
    failure_code: Option<u8>,
}

/// An exit code in the message of an executor. Mesos and agents of earlier versions report it only there.
struct CodeInMessage {
    code: u8,
    /// Whether the message says nothing else.
    is_whole_message: bool,
}

impl Ended {
    /// Reads the newest status of a task; `None` while the task goes on.
    ///
    /// # Errors
    /// The status has an unknown state.
    pub fn of(status: &v1::TaskStatus) -> Result<Option<Self>> {
        let live_states =
            [TaskState::TaskStaging, TaskState::TaskStarting, TaskState::TaskRunning, TaskState::TaskKilling];
        let state = TaskState::try_from(status.state).map_err(|_| {
            ClientError::new("the task is in a state that this version of mesita does not recognize")
        })?;
        if live_states.contains(&state) {
            return Ok(None);
        }
        let message = status.message.clone().unwrap_or_default();
        Ok(Some(Self { state, message, failure_code: failure_code(status) }))
    }

    /// The exit code of the task: its status, or 128 plus the number of the signal that ended it. The second value is a note
    /// for the user, if the code does not say everything.
    pub fn exit(&self) -> (Exit, Option<String>) {
        if self.state == TaskState::TaskFinished {
            return (Exit::Ok, None);
        }
        let in_message = code_in_message(&self.message);
        let exit = match (self.failure_code, &in_message) {
            (Some(code), _) => Exit::Command(code),
            (None, Some(found)) => Exit::Command(found.code),
            (None, None) => not_started(&self.message),
        };
        if in_message.is_some_and(|found| found.is_whole_message) {
            return (exit, None);
        }
        if matches!(self.state, TaskState::TaskUnreachable | TaskState::TaskLost | TaskState::TaskUnknown) {
            let note = format!(
                "lost contact with the task, which may still be running and may complete its work ({}: {})",
                self.state.as_str_name(),
                self.message
            );
            return (exit, Some(note));
        }
        (exit, Some(format!("the task terminated with state {}: {}", self.state.as_str_name(), self.message)))
    }
}

/// The code in the labels of a status, as a shell reports it. `None` for 0, and for what fits no exit code.
fn failure_code(status: &v1::TaskStatus) -> Option<u8> {
    // The agent has ended such a task, so the code says nothing about the command.
    if status.reason == Some(Reason::ContainerLimitationDisk.into()) {
        return None;
    }
    let code = match TaskExit::of(status)? {
        TaskExit::Code(code) => code,
        TaskExit::Signal(signal) => signal.checked_add(128)?,
    };
    u8::try_from(code).ok().filter(|code| *code != 0)
}

/// The exit code if the command did not start, as in Docker: 127 if it does not exist, 126 if it cannot be executed.
/// Only messages of the launcher and of Docker's runtime count, because a missing image is reported in similar words.
fn not_started(message: &str) -> Exit {
    let says = |words: &[&str]| words.iter().any(|words| message.contains(words));
    // The runtime writes about the program after `exec: `. Before it, the Docker engine may report other denied
    // permissions.
    let runtime = message.split_once("exec: ").map_or("", |(_, rest)| rest);
    if says(&["was not found; give its path", "executable file not found"]) {
        Exit::Command(127)
    } else if says(&["cannot be executed"]) || runtime.contains("permission denied") {
        Exit::Command(126)
    } else {
        Exit::RunFailed
    }
}

/// Reads the exit code from an executor's message, such as `Command exited with status 3`.
fn code_in_message(message: &str) -> Option<CodeInMessage> {
    // The phrase after `text`, up to the remedy that may follow it.
    let phrase_after = |text: &str| {
        let (_, rest) = message.split_once(text)?;
        let phrase = rest.split(';').next()?;
        let has_no_prefix = message.starts_with("Command ") || message.starts_with("Container ");
        Some((phrase, has_no_prefix && rest == phrase))
    };
    if let Some((phrase, is_all)) = phrase_after("exited with status ") {
        let code = phrase.split(' ').next()?;
        return Some(CodeInMessage { code: code.parse().ok()?, is_whole_message: is_all && code == phrase });
    }
    let (phrase, is_all) = phrase_after("terminated with signal ")?;
    let number = described_signal(phrase).and_then(|number| u8::try_from(number).ok());
    // Agents of earlier versions name the symbol of the signal.
    let number =
        number.or_else(|| phrase.parse::<nix::sys::signal::Signal>().ok().map(|signal| signal as u8));
    Some(CodeInMessage { code: number?.checked_add(128)?, is_whole_message: is_all })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(state: TaskState, message: &str) -> Exit {
        Ended { state, message: message.to_owned(), failure_code: None }.exit().0
    }

    #[test]
    fn the_command_s_own_code_is_passed_on() {
        assert_eq!(exit(TaskState::TaskFinished, "Command exited with status 0"), Exit::Ok);
        assert_eq!(exit(TaskState::TaskFailed, "Command exited with status 3"), Exit::Command(3));
        assert_eq!(exit(TaskState::TaskFailed, "Container exited with status 17"), Exit::Command(17));
        assert_eq!(
            exit(TaskState::TaskKilled, "Command terminated with signal Terminated"),
            Exit::Command(143)
        );
        let real_time = "Command terminated with signal Real-time signal 2";
        assert_eq!(exit(TaskState::TaskFailed, real_time), Exit::Command(164));
        assert_eq!(exit(TaskState::TaskFailed, "Command terminated with signal SIGHUP"), Exit::Command(129));
        let no_memory =
            "Memory limit exceeded: Container exited with status 137; increase the task's memory limit";
        assert_eq!(exit(TaskState::TaskFailed, no_memory), Exit::Command(137));
        assert_eq!(exit(TaskState::TaskLost, "the agent is gone"), Exit::RunFailed);
    }

    #[test]
    fn an_unreachable_task_is_not_reported_as_terminated() {
        let note =
            |state| Ended { state, message: "why".to_owned(), failure_code: None }.exit().1.expect("a note");
        assert!(note(TaskState::TaskUnreachable).contains("may still be running"));
        assert!(note(TaskState::TaskGone).contains("terminated"));
    }

    #[test]
    fn a_command_that_did_not_start_has_docker_s_codes() {
        for (message, wanted) in [
            ("the command \"x\" was not found; give its path, or set PATH in the task's environment", 127),
            ("the command \"x\" cannot be executed by the task's user; check its permissions and owner", 126),
            ("runc: unable to start: exec: \"x\": executable file not found in $PATH: unknown", 127),
            ("runc: unable to start: exec: \"/etc/passwd\": permission denied: unknown", 126),
            ("the image \"x\" was not found", 125),
            ("permission denied while connecting to the engine", 125),
        ] {
            assert_eq!(exit(TaskState::TaskFailed, message).code(), wanted, "{message}");
        }
    }

    #[test]
    fn the_label_of_a_status_gives_the_code_whatever_its_message_says() {
        for (label, reason, wanted) in [
            (TaskExit::Code(3), None, 3),
            (TaskExit::Signal(9), None, 137),
            (TaskExit::Code(0), None, 125),
            (TaskExit::Code(-1), None, 125),
            (TaskExit::Signal(9), Some(Reason::ContainerLimitationDisk.into()), 125),
        ] {
            let status = v1::TaskStatus {
                state: TaskState::TaskFailed.into(),
                message: Some("other words".to_owned()),
                labels: Some(v1::Labels { labels: vec![label.to_label()] }),
                reason,
                ..Default::default()
            };
            let (exit, note) = Ended::of(&status).expect("a known state").expect("ended").exit();
            assert_eq!(exit.code(), wanted, "{label:?}");
            assert!(note.is_some_and(|note| note.ends_with("other words")));
        }
    }
}
