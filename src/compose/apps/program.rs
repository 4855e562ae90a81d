//! The program in the containers of a service: its command, environment and user.

use super::draft::Draft;

/// Adds the flags for the program. Returns the arguments that replace the command of the image; none if it stays.
///
/// As with the engine, an entry point in the file also replaces the command of the image, unless it is empty. The flag
/// `entrypoint` takes only the program, so further words become arguments.
pub(super) fn add(draft: &mut Draft<'_>) -> Vec<String> {
    let service = draft.service;
    let process = &service.process;
    for (name, _) in process.environment.iter().filter(|(_, value)| value.is_none()) {
        // Without a value, the flag removes the variable of the image.
        draft.flag("environment", "env", name);
    }
    for (key, flag, value) in [
        ("user", "user", &process.user),
        ("working_dir", "workdir", &process.working_directory),
        ("stop_signal", "stop-signal", &process.stop_signal),
    ] {
        if let Some(value) = value {
            draft.flag(key, flag, value);
        }
    }
    for group in &process.groups {
        draft.flag("group_add", "group-add", group);
    }
    let switches = [
        ("tty", "tty", Some(true).filter(|_| process.has_terminal)),
        ("stdin_open", "interactive", Some(true).filter(|_| process.has_stdin)),
        ("init", "init", process.has_init),
    ];
    for (key, flag, value) in switches {
        if let Some(value) = value {
            draft.flag(key, flag, value.to_string());
        }
    }
    if service.one_off.is_some() && process.has_stdin {
        // The input then ends with that of the client.
        draft.flag("stdin_open", "attach", "stdin");
    }
    for (name, value) in &service.labels {
        draft.flag("labels", "label", format!("{name}={value}"));
    }
    for (name, value) in &service.log_options {
        draft.flag("logging", "log-opt", format!("{name}={value}"));
    }
    if let Some(entrypoint) = &process.entrypoint {
        draft.flag("entrypoint", "entrypoint", entrypoint.first().map_or("", String::as_str));
    }
    let further_words = process.entrypoint.iter().flat_map(|words| words.iter().skip(1));
    further_words.chain(process.command.iter().flatten()).cloned().collect()
}
