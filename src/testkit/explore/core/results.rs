//! The results of an exploration, and the files of its report.

use std::collections::BTreeSet;

use mesita_client::escape::{plain, shell_command};
use serde::Serialize;
use serde_json::json;

use super::baseline::ServicePair;
use super::html::{self, escaped};
use super::judge::Finding;
use super::plan::Trial;

/// What an exploration has found so far.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Exploration {
    pub(crate) schema: u32,
    pub(crate) project: String,
    pub(crate) services: Vec<String>,
    pub(crate) links: BTreeSet<ServicePair>,
    pub(crate) trials: Vec<TrialResult>,
    /// The names of the planned trials that have not run.
    pub(crate) not_tried: Vec<String>,
}

/// A trial that has run.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TrialResult {
    /// Its fault.
    #[serde(flatten)]
    pub trial: Trial,
    pub(crate) packets: Option<u64>,
    pub(crate) validity: Validity,
    /// What happened twice with the fault, and not without it. An earlier trial has not found it.
    pub(crate) findings: Vec<Finding>,
    /// What was seen, but is no new finding, with the reason.
    pub(crate) notes: Vec<String>,
    /// The words of the command that runs this trial alone.
    pub(crate) reproduce: Vec<String>,
    /// That of the first attempt, if it has shown something new.
    pub(crate) timeline: Vec<TimelineEntry>,
}

/// Whether a trial without findings shows that the project copes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Validity {
    Valid,
    /// The fault did not begin, or has changed no packet.
    HitNothing,
    /// Something failed only once, or also without the fault.
    Inconclusive,
    /// The trial could not be run.
    Error,
}

/// A request, a line of a log, or a step of the trial.
#[derive(Debug, Serialize)]
pub(crate) struct TimelineEntry {
    /// The time since the beginning of the fault.
    pub(crate) ms: i64,
    /// `step`, `request`, `failure` or `log`.
    pub(crate) kind: &'static str,
    pub(crate) source: String,
    pub(crate) text: String,
}

impl TrialResult {
    /// The line for a shell that runs this trial alone.
    #[must_use]
    pub fn shell_line(&self) -> String {
        shell_command(self.reproduce.iter().map(String::as_str))
    }

    pub(crate) fn summary(&self) -> String {
        let texts = self.findings.iter().map(|finding| &finding.text).chain(&self.notes).cloned();
        let missed = (self.validity == Validity::HitNothing).then(|| "the fault hit nothing".to_owned());
        texts
            .chain(missed)
            .reduce(|all, text| format!("{all}; {text}"))
            .unwrap_or_else(|| "no finding".to_owned())
    }

    /// A test for pytest that fails while the trial has findings. Strings of JSON are those of Python, too.
    pub(super) fn pytest(&self, finding: &Finding, number: usize) -> String {
        let words =
            finding.id.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let name = Vec::from_iter(words).join("_").to_lowercase();
        let (text, command) = (json!(plain(&finding.text)), json!(self.reproduce));
        format!("def test_{number}_{name}():\n    {text}\n    assert subprocess.call({command}) == 0\n")
    }
}

impl Exploration {
    /// Each finding with its trial.
    pub fn findings(&self) -> impl Iterator<Item = (&TrialResult, &Finding)> {
        self.trials.iter().flat_map(|result| result.findings.iter().map(move |finding| (result, finding)))
    }

    pub(crate) fn count(&self, validity: Validity) -> usize {
        self.trials.iter().filter(|result| result.validity == validity).count()
    }

    /// Whether a lack of findings means something: some trial is valid, and none has ended with an error.
    #[must_use]
    pub fn is_conclusive(&self) -> bool {
        self.count(Validity::Valid) > 0 && self.count(Validity::Error) == 0
    }

    /// Such as `3 findings in 19 trials`, with what the reader must know to trust that.
    #[must_use]
    pub fn summary(&self) -> String {
        let counted = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let whole = format!(
            "{} in {}",
            counted(self.findings().count(), "finding"),
            counted(self.trials.len(), "trial")
        );
        let parts = [
            (self.findings().filter(|(_, finding)| finding.is_accepted).count(), "finding", "accepted"),
            (self.count(Validity::HitNothing), "trial", "hit nothing"),
            (self.count(Validity::Inconclusive), "trial", "inconclusive"),
            (self.count(Validity::Error), "trial", "ended with an error"),
            (self.not_tried.len(), "planned trial", "did not run"),
        ];
        let parts = parts.into_iter().filter(|(count, ..)| *count > 0);
        parts.fold(whole, |text, (count, noun, state)| format!("{text}; {} {state}", counted(count, noun)))
    }

    /// The names and contents of the report's files. pytest must not collect the tests by itself: it may be the explored command.
    pub(crate) fn files(&self) -> [(&'static str, String); 5] {
        let tests = self
            .findings()
            .zip(1..)
            .map(|((result, finding), number)| format!("\n\n{}", result.pytest(finding, number)));
        let accepted =
            self.findings().map(|(_, one)| format!("# {}\n{}\n", plain(&one.text), plain(&one.id)));
        [
            ("index.html", html::page(self)),
            ("junit.xml", self.junit()),
            ("report.json", format!("{:#}\n", json!(self))),
            ("findings.py", format!("import subprocess\n{}", String::from_iter(tests))),
            ("findings.txt", accepted.collect()),
        ]
    }

    fn junit(&self) -> String {
        let tried = self.trials.iter().map(|result| {
            let element = match result.findings.iter().any(|finding| !finding.is_accepted) {
                true => Some("failure"),
                false if result.validity == Validity::Error => Some("error"),
                false => {
                    (result.validity != Validity::Valid || !result.findings.is_empty()).then_some("skipped")
                }
            };
            (result.trial.name(), element, result.summary(), result.shell_line())
        });
        let left = self
            .not_tried
            .iter()
            .map(|name| (name.clone(), Some("skipped"), "not tried".to_owned(), String::new()));
        let (cases, project) = (Vec::from_iter(tried.chain(left)), escaped(&self.project));
        let [failures, errors, skipped] = ["failure", "error", "skipped"]
            .map(|name| cases.iter().filter(|case| case.1 == Some(name)).count());
        let count = cases.len();
        let cases = String::from_iter(cases.iter().map(|(name, element, message, line)| {
            let [name, message, line] = [name, message, line].map(|text| escaped(text));
            let inner =
                element.map(|tag| format!("<{tag} message=\"{message}\">{line}</{tag}>")).unwrap_or_default();
            format!("<testcase classname=\"{project}\" name=\"{name}\">{inner}</testcase>\n")
        }));
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites><testsuite name=\"{project}\" tests=\"{count}\" \
             failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\">\n{cases}</testsuite></testsuites>\n"
        )
    }
}

/// The ids in a file of accepted findings: one on each line, between comments.
///
/// # Errors
/// The number of a line that is no id.
pub(crate) fn accepted_ids(text: &str) -> Result<BTreeSet<String>, usize> {
    let lines = text.trim_start_matches('\u{feff}').lines().map(|line| {
        Vec::from_iter(line.split_whitespace().take_while(|word| !word.starts_with('#'))).join(" ")
    });
    let ids = lines.zip(1..).filter(|(line, _)| !line.is_empty());
    ids.map(|(id, number)| if id.contains(": ") { Ok(id) } else { Err(number) }).collect()
}
