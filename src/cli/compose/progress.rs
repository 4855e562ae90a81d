//! Compose's progress lines, such as ` Container shop-web-1 Started `. They go to stderr.

use serde_json::json;

use crate::output::say;

/// The forms of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Plain,
    Json,
    Quiet,
}

/// Prints what happens to containers, networks, volumes and images.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    form: Form,
    is_dry_run: bool,
}

impl Progress {
    /// `form` is the value of `--progress`.
    pub(super) fn new(form: Option<&str>) -> Self {
        let form = match form {
            Some("quiet" | "none") => Form::Quiet,
            Some("json") => Form::Json,
            _ => Form::Plain,
        };
        Self { form, is_dry_run: false }
    }

    /// Marks each line as one about what would happen, if `is_dry_run`.
    pub(super) fn with_dry_run(self, is_dry_run: bool) -> Self {
        Self { is_dry_run, ..self }
    }

    /// Whether no lines are printed.
    pub(super) fn is_quiet(self) -> bool {
        self.form == Form::Quiet
    }

    /// Whether each line is a JSON object.
    pub(super) fn is_json(self) -> bool {
        self.form == Form::Json
    }

    /// Reports a step, as in `event("Container", "shop-web-1", "Started")`.
    pub(super) fn event(self, kind: &str, name: &str, text: &str) {
        let is_under_way = text == "Recreate" || text.ends_with("ing") && text != "Running";
        self.print(kind, name, if is_under_way { "Working" } else { "Done" }, text, "");
    }

    /// Says why a foreground `up` stops the services.
    pub(super) fn stopping(self, reason: &str) {
        self.print("", "Compose", "Working", "Stopping", reason);
    }

    /// Reports a step that was left out.
    pub(super) fn warning(self, kind: &str, name: &str, text: &str) {
        self.print(kind, name, "Warning", text, "");
    }

    /// Reports a step that was not needed. `reason` may be empty.
    pub(super) fn skipped(self, kind: &str, name: &str, reason: &str) {
        self.print(kind, name, "Done", "Skipped", reason);
    }

    /// Reports a step that has failed.
    pub(super) fn error(self, kind: &str, name: &str, details: &str) {
        self.print(kind, name, "Error", "Error", details);
    }

    /// Reports a step of a container that has no kind in front, as in `step("shop-web-1", "Copied", "a to b")`.
    pub(super) fn step(self, name: &str, text: &str, details: &str) {
        self.print("", name, if text.ends_with("ing") { "Working" } else { "Done" }, text, details);
    }

    fn print(self, kind: &str, name: &str, status: &str, text: &str, details: &str) {
        let id = if kind.is_empty() { name.to_owned() } else { format!("{kind} {name}") };
        match self.form {
            Form::Quiet => {}
            Form::Plain => {
                let prefix = if self.is_dry_run { " DRY-RUN MODE - " } else { "" };
                say(&format!("{prefix} {id} {text} {details}"));
            }
            Form::Json => {
                let mut line = json!({ "id": id, "status": status, "text": text });
                if !details.is_empty() {
                    line["details"] = details.into();
                }
                if self.is_dry_run {
                    line["dry-run"] = true.into();
                }
                say(&line.to_string());
            }
        }
    }
}
