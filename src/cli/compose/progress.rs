//! Compose's progress lines, such as ` Container shop-web-1 Started `. They go to stderr.

use crate::output::say;

/// Prints what happens to containers, networks, volumes and images.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    is_quiet: bool,
}

impl Progress {
    /// `form` is the value of `--progress`.
    pub(super) fn new(form: Option<&str>) -> Self {
        Self { is_quiet: matches!(form, Some("quiet" | "none")) }
    }

    /// Reports a step, as in `event("Container", "shop-web-1", "Started")`.
    pub(super) fn event(self, kind: &str, name: &str, text: &str) {
        if !self.is_quiet {
            say(&format!(" {kind} {name} {text} "));
        }
    }
}
