//! The results of an exploration.

use std::collections::BTreeSet;

use mesita_client::escape::{plain, shell_command};
use serde::Serialize;
use serde_json::json;

use super::baseline::ServicePair;
use super::judge::Finding;
use super::plan::Trial;
use super::timeline::TimelineEntry;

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
