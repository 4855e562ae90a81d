//! The text of `mesita --help`: the most common commands first, then the others grouped by purpose. Also defines the
//! heading that separates the global flags from a command's own flags.

use clap::Command;

/// The heading for flags that apply to all commands.
const GLOBAL_HEADING: &str = "Global options";

/// The commands that people use every day, each with what it does.
const DAILY: [(&str, &str); 5] = [
    ("up", "Start or update the current project (-d runs it in the background)"),
    ("ps", "List services"),
    ("logs", "Show service logs"),
    ("exec", "Run a command in a service"),
    ("down", "Stop the project and keep its named volumes"),
];

/// All other commands. The names in one text share a line.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Develop", &["dev watch run cp attach port projects compose"]),
    ("Manage services", &["start stop restart scale wait", "create kill pause unpause rm"]),
    ("Troubleshoot", &["explain events top stats ui doctor debug"]),
    ("Manage images", &["build pull push images image"]),
    ("Test", &["with fault checkpoint reap"]),
    ("Deploy", &["plan deploy releases rollback job secret", "preview import export"]),
    ("Manage data", &["volume"]),
    ("Manage clusters", &["node cluster context alert quota rebalance"]),
    ("Set up mesita", &["config completion version"]),
];

/// The layout of the help, for clap.
pub(crate) fn template() -> String {
    let daily = DAILY.map(|(name, about)| format!("  {name:<4}  {about}")).join("\n");
    let group = |(title, lines): (&str, &[&str])| {
        let lines: Vec<String> = lines.iter().map(|names| names.replace(' ', ", ")).collect();
        format!("  {title:<16}  {}", lines.join(&format!(",\n{:20}", "")))
    };
    let groups = GROUPS.map(group).join("\n");
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\nCommon commands:\n{daily}\n\nMore commands (run \
         `mesita COMMAND --help` for details):\n{groups}\n\n{GLOBAL_HEADING}:\n{{options}}{{after-help}}"
    )
}

/// Lists the flags of a top-level command under their own heading. Subcommands that inherit these flags show them after
/// their own, because clap prints headings in the order in which their flags were added.
pub(crate) fn with_global_heading(program: Command) -> Command {
    program.mut_args(|argument| argument.help_heading(GLOBAL_HEADING))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compose, routing};

    /// The long names of the flags that a part of a help text lists, sorted. Descriptions are indented further.
    fn listed_flags(text: &str) -> Vec<&str> {
        let mut names = Vec::new();
        for line in text.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --")) {
            if let Some((_, rest)) = line.split_once("--") {
                names.extend(rest.split([' ', '[', '=', '.']).next());
            }
        }
        names.sort_unstable();
        names
    }

    /// Checks that the help of each command under `parent` ends its list of flags with exactly the `global` ones.
    fn assert_global_flags_come_last(parent: &Command, global: &[&str]) {
        let heading = format!("\n{GLOBAL_HEADING}:\n");
        for command in parent.get_subcommands() {
            if command.is_hide_set() || command.get_name() == "help" {
                continue;
            }
            let mut rendered = command.clone().term_width(100);
            for help in [rendered.render_help().to_string(), rendered.render_long_help().to_string()] {
                let (before, after) = help.split_once(&heading).unwrap_or_else(|| panic!("{help}"));
                let after = after.split_once("\nExamples:\n").map_or(after, |(flags, _)| flags);
                let own = listed_flags(before);
                assert!(own.contains(&"help"), "{help}");
                assert!(own.iter().all(|name| !global.contains(name)), "{help}");
                assert_eq!(listed_flags(after), global, "{help}");
            }
            assert_global_flags_come_last(command, global);
        }
    }

    #[test]
    fn global_flags_are_listed_separately_after_the_flags_of_each_command() {
        let mut program = routing::program();
        program.build();
        let global = ["addr", "color", "context", "json", "log-format", "log-level", "output", "quiet"];
        assert_global_flags_come_last(&program, &global);

        let mut program = compose::entry::command();
        program.build();
        assert_global_flags_come_last(&program, &["dry-run"]);
    }

    #[test]
    fn each_command_has_one_place() {
        let program = routing::program();
        let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = shown.map(Command::get_name).collect();
        let grouped = GROUPS.iter().flat_map(|(_, lines)| *lines).flat_map(|names| names.split(' '));
        let mut placed: Vec<&str> = DAILY.iter().map(|(name, _)| *name).chain(grouped).collect();
        commands.sort_unstable();
        placed.sort_unstable();
        assert_eq!(placed, commands);
    }

    #[test]
    fn the_help_is_short_and_begins_with_the_daily_commands() {
        let asked = routing::program().term_width(100).try_get_matches_from(["mesita", "--help"]);
        let text = asked.expect_err("only the help").to_string();
        let first: Vec<&str> =
            text.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).take(5).collect();
        assert_eq!(first, ["up", "ps", "logs", "exec", "down"], "{text}");
        assert!(text.lines().count() <= 45 && text.contains("--output"), "{text}");
    }
}
