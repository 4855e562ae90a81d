//! What the commands of this group take from the user besides flags, and where their progress goes.

use crate::compose::context::Context;
use crate::compose::progress::Progress;
use crate::output::Printer;

/// The progress lines of a command that honours `--dry-run`.
pub(super) fn progress(context: &Context) -> Progress {
    context.progress.with_dry_run(context.flags.dry_run)
}

/// Whether one of Compose's variables is set to a word for true.
pub(super) fn is_set(variable: &str) -> bool {
    std::env::var(variable)
        .is_ok_and(|value| ["1", "t", "true", "y"].contains(&value.trim().to_lowercase().as_str()))
}

/// Asks a question, and reads the answer from standard input. No answer means no.
pub(super) fn confirm(question: &str, printer: Printer) -> bool {
    printer.note(&format!("{question} [y/N]"));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok()
        && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
