//! Suggests the right command when a user types a command or flag from another tool, such as Docker, Compose or
//! kubectl. For any other unknown word, clap suggests the closest match.

use std::ffi::{OsStr, OsString};

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error};
use clap::{Command, CommandFactory as _};

use crate::args::Cli;

/// A command of mesita, words that users type after it by mistake, and what to tell them.
type Slip = (&'static str, &'static [&'static str], &'static [&'static str]);

/// Common slips, by the name of the command that the words follow.
const COMMON_SLIPS: &[Slip] = &[
    (
        "mesita",
        &["ls", "list", "get", "status", "services", "apps", "tasks"],
        &["`mesita ps` lists services, and `mesita ps SERVICE` lists a service's instances"],
    ),
    (
        "mesita",
        &["apply", "add", "launch", "submit", "update"],
        &[
            "`mesita up -d` starts the project in the current directory",
            "`mesita deploy FILE` starts the services defined in an app file",
        ],
    ),
    (
        "mesita",
        &["remove", "delete", "destroy", "undeploy"],
        &[
            "`mesita stop SERVICE` stops a service and removes it",
            "`mesita down` stops the project in the current directory",
        ],
    ),
    ("mesita", &["reload", "rollout"], &["`mesita restart SERVICE` replaces all instances of a service"]),
    (
        "mesita",
        &["shell", "ssh"],
        &["`mesita exec SERVICE COMMAND` runs a command in an instance, for example a shell"],
    ),
    (
        "mesita",
        &["diff", "dry-run"],
        &["`mesita plan` shows what a deployment would change, without changing anything"],
    ),
    (
        "mesita",
        &["migrate", "move"],
        &["`mesita import marathon URL --dry-run` shows which services can be imported from Marathon"],
    ),
    ("mesita", &["copy", "scp"], &["`mesita cp SERVICE:PATH .` copies files from an instance"]),
    (
        "mesita",
        &["describe", "inspect", "why"],
        &["`mesita explain SERVICE` shows why a service is not running"],
    ),
    ("mesita", &["tail"], &["`mesita logs -f SERVICE` follows the logs of a service"]),
    (
        "mesita",
        &["nodes", "agents", "masters", "members", "info"],
        &["`mesita cluster status` lists the nodes"],
    ),
    (
        "mesita",
        &["master", "agent", "server", "daemon", "join", "init"],
        &["`mesita node` runs one node of a cluster, and `mesita dev` runs a whole cluster"],
    ),
    ("mesita", &["prune", "clean", "cleanup", "gc"], &["`mesita reap` cleans up after killed clusters"]),
    ("mesita", &["help"], &["`mesita --help` lists the commands, and `mesita COMMAND --help` explains one"]),
    ("cluster", &["ls", "list", "nodes", "info", "get"], &["`mesita cluster status` lists the nodes"]),
    ("cluster", &["rm", "delete", "kick"], &["`mesita cluster remove NODE` removes a node"]),
    (
        "cluster",
        &["init", "create", "join", "add"],
        &[
            "`mesita node --bootstrap` creates a cluster, and `mesita node --join ADDR --token-file FILE` joins one",
        ],
    ),
    ("cluster", &["backup", "save"], &["`mesita cluster snapshot save FILE` saves the cluster state"]),
    ("token", &["list", "get"], &["`mesita cluster token ls` lists the tokens"]),
    ("token", &["rm", "remove", "delete"], &["`mesita cluster token revoke NAME` revokes a token"]),
    ("token", &["add", "new"], &["`mesita cluster token create NAME` creates a token"]),
    ("secret", &["create", "add", "put"], &["`mesita secret set NAME` reads the value from standard input"]),
    ("config", &["get", "list", "ls", "view"], &["`mesita config show` shows all settings"]),
    (
        "config",
        &["set", "edit", "init"],
        &["`mesita config default` prints a configuration file, which you can edit"],
    ),
    ("deploy", &["--filename"], &["`mesita deploy FILE` starts the services defined in a file"]),
    ("dev", &["--filename"], &["`mesita dev FILE` starts the services defined in a file"]),
    (
        "with",
        &["-f", "--file", "--filename"],
        &["pass the file as a positional argument: `mesita with FILE -- COMMAND`"],
    ),
    (
        "scale",
        &["--replicas", "--instances", "--count"],
        &["pass the number as a positional argument: `mesita scale SERVICE N`"],
    ),
    ("logs", &["--lines"], &["`mesita logs --tail N SERVICE` prints the last N lines"]),
    ("run", &["-d", "--detach"], &["`mesita deploy FILE` starts a service in the background"]),
];

/// Replaces clap's suggestion if the unknown word is a common slip.
pub(crate) fn improve(error: &mut Error, arguments: impl Iterator<Item = OsString>) {
    let unknown = [ContextKind::InvalidSubcommand, ContextKind::InvalidArg];
    let unknown = unknown.into_iter().find_map(|kind| match error.get(kind) {
        Some(ContextValue::String(word)) => Some(word.clone()),
        _ => None,
    });
    let Some(word) = unknown else { return };
    let Some(advice) = advice(&command_before(&word, arguments), &word) else { return };
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::SuggestedValue] {
        error.remove(kind);
    }
    let tips = advice.iter().map(StyledStr::from).collect();
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
}

fn advice(command: &str, word: &str) -> Option<&'static [&'static str]> {
    let found = COMMON_SLIPS.iter().find(|(after, words, _)| *after == command && words.contains(&word));
    found.map(|(.., advice)| *advice)
}

/// The name of the command that the user typed before a word.
fn command_before(word: &str, arguments: impl Iterator<Item = OsString>) -> String {
    let mut command = Cli::command();
    for argument in arguments.take_while(|argument| argument != OsStr::new(word)) {
        if let Some(found) = subcommand(&command, &argument) {
            command = found;
        }
    }
    command.get_name().to_owned()
}

fn subcommand(command: &Command, name: &OsStr) -> Option<Command> {
    name.to_str().and_then(|name| command.find_subcommand(name)).cloned()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn said(line: &str) -> String {
        let words = || line.split(' ').map(OsString::from);
        let mut error = Cli::try_parse_from(words()).expect_err(line);
        improve(&mut error, words().skip(1));
        error.render().to_string()
    }

    #[test]
    fn words_of_other_tools_get_the_right_command() {
        for (line, advice) in [
            ("mesita list", "mesita ps"),
            ("mesita --addr 127.0.0.1:1 remove web", "mesita stop SERVICE"),
            ("mesita rollout restart web", "mesita restart SERVICE"),
            ("mesita cluster list", "mesita cluster status"),
            ("mesita cluster token rm x", "mesita cluster token revoke NAME"),
            ("mesita deploy --filename app.json", "mesita deploy FILE"),
            ("mesita run -d -- sh", "mesita deploy FILE"),
            ("mesita ssh web", "mesita exec SERVICE COMMAND"),
            // Not in the table: clap suggests the most similar command.
            ("mesita deplyo", "'deploy'"),
        ] {
            let said = said(line);
            assert!(said.contains("tip: ") && said.contains(advice), "{line}: {said}");
            assert!(!said.contains("reap"), "{line}: {said}");
        }
    }

    /// All commands below this one, with itself.
    fn all(command: &Command) -> Vec<Command> {
        let below = command.get_subcommands().flat_map(all);
        std::iter::once(command.clone()).chain(below).collect()
    }

    #[test]
    fn the_table_holds_no_valid_word_and_names_only_commands_that_exist() {
        let commands = all(&Cli::command());
        for (after, words, advice) in COMMON_SLIPS {
            // `run` is not `job run`.
            let nested = || commands.iter().find(|command| command.get_name() == *after);
            let command = commands[0].find_subcommand(after).or_else(nested).expect("a command");
            for word in *words {
                assert!(command.find_subcommand(word).is_none(), "{after} {word} is a command");
                let option = |name: &str| command.get_arguments().any(|one| one.get_long() == Some(name));
                assert!(!option(word.trim_start_matches("--")), "{after} {word} is an option");
            }
            for line in advice.iter().flat_map(|advice| advice.split('`').skip(1).step_by(2)) {
                let mut command = Cli::command();
                for word in
                    line.split(' ').skip(1).filter(|word| word.bytes().all(|byte| byte.is_ascii_lowercase()))
                {
                    command =
                        subcommand(&command, OsStr::new(word)).unwrap_or_else(|| panic!("{line}: {word}"));
                }
            }
        }
    }
}
