//! The files of the report.

use mesita_client::escape::plain;
use serde_json::json;

use super::html::{self, escaped};
use super::results::{Exploration, Validity};

impl Exploration {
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
