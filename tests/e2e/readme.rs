//! Runs every command in the `console` blocks of the manual, and compares the output with every line that the manual
//! shows. Also runs its compose file, with an image that the test makes, and its app file.
//!
//! The test masks what differs between runs (ids, ports, times, the temporary directory) on both sides. A line of the
//! manual that ends in `…` is only the beginning of the real line. The cluster of the first command listens on free
//! ports, and the test directs the other commands to it.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use crate::docker_stacks::free_port;
use crate::engine::{ContainerCleanup, Image};
use crate::harness::needs::has_python;
use crate::support::{
    DEADLINE, Dev, end, file, lines_of, own_run_id, program, request, signal_process, wait_for,
};

/// A command of the manual, and the output that the manual shows.
struct Step {
    command: String,
    shown: Vec<String>,
}

/// The README and the pages of the manual, with their paths.
fn pages() -> Vec<(PathBuf, String)> {
    ["docs", "README.md", "CHANGELOG.md"].map(file).into_iter().flat_map(pages_at).collect()
}

fn pages_at(path: PathBuf) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).expect("a folder");
        return entries.flat_map(|entry| pages_at(entry.expect("a page").path())).collect();
    }
    let text = std::fs::read_to_string(&path).expect("text");
    vec![(path, text)]
}

fn page_with(marker: &str) -> String {
    pages()
        .into_iter()
        .map(|(_, text)| text)
        .find(|text| text.contains(marker))
        .expect("a page with the marker")
}

/// The block of code that begins with these lines.
fn block(beginning: &str) -> String {
    let text = page_with(beginning);
    let (_, block) = text.split_once(beginning).expect("the block");
    let (block, _) = block.split_once("```").expect("its end");
    block.to_owned()
}

/// The commands from this marker to the next section.
fn steps(marker: &str) -> Vec<Step> {
    let text = page_with(marker);
    let (_, part) = text.split_once(marker).expect("the marker");
    let part = part.split("\n## ").next().unwrap_or_default();
    let mut steps: Vec<Step> = Vec::new();
    let mut inside = false;
    for line in part.lines() {
        match (inside, line) {
            (false, "```console") => inside = true,
            (true, "```") => inside = false,
            (true, line) => match line.strip_prefix("$ ") {
                Some(command) => steps.push(Step { command: command.to_owned(), shown: Vec::new() }),
                None => steps.last_mut().expect("a command comes first").shown.push(line.to_owned()),
            },
            (false, _) => {}
        }
    }
    steps
}

/// Splits a command into words, as a shell does for the commands of this manual.
fn words(command: &str) -> Vec<String> {
    let (mut words, mut word, mut quoted) = (Vec::new(), String::new(), false);
    for letter in command.chars() {
        match letter {
            '\'' => quoted = !quoted,
            ' ' if !quoted => words.push(std::mem::take(&mut word)),
            other => word.push(other),
        }
    }
    words.push(word);
    words
}

/// Masks everything in a line that differs between runs.
fn masked(line: &str) -> String {
    let mut line = line.to_owned();
    for (pattern, blot) in [
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
        (r"\b[0-9a-f]{8}\b", "ID"),
        (r"127\.0\.0\.1:\d+(,\d+)?", "ADDRESS"),
        (r"-p \d+", "-p PORT"),
        (r"/\S*/mesita-\S+", "DIRECTORY"),
        (r"UUID-O\d+", "OFFER"),
        (r"UUID-\d{4}", "FRAMEWORK"),
        (r"\d+[smh] ago", "AGE"),
        (r"after \d+\.\d s", "after TIME"),
        (r"[\d.]+ offered", "SOME offered"),
        (r"\s+", " "),
    ] {
        line = regex::Regex::new(pattern).expect("a pattern").replace_all(&line, blot).into_owned();
    }
    line.trim().to_owned()
}

/// Compares the lines in any order, because instances and updates of two tasks arrive in any order.
fn compare(command: &str, shown: &[String], printed: &str) {
    let sorted = |lines: Vec<String>| {
        let mut lines = lines;
        lines.sort();
        lines
    };
    let wanted = sorted(shown.iter().map(|line| masked(line)).collect());
    let lines = sorted(printed.lines().map(masked).collect());
    let same = wanted.len() == lines.len()
        && wanted.iter().zip(&lines).all(|(wanted, line)| match wanted.strip_suffix('…') {
            Some(beginning) => line.starts_with(beginning),
            None => wanted == line,
        });
    assert!(
        same,
        "{command}\nthe manual shows:\n{}\nbut it prints:\n{}",
        wanted.join("\n"),
        lines.join("\n")
    );
}

/// The cluster that the first command of a part starts.
struct Tour {
    child: Child,
    /// Where all commands run.
    folder: PathBuf,
    lines: mpsc::Receiver<String>,
    master: String,
    marathon: String,
    last_code: Option<i32>,
}

impl Drop for Tour {
    fn drop(&mut self) {
        end(&mut self.child);
    }
}

impl Tour {
    fn start(arguments: &[String], folder: &Path) -> Self {
        let free = "127.0.0.1:0";
        let mut child = program()
            .args(arguments)
            .args(["--master-addr", free, "--agent-addr", free, "--marathon-addr", free])
            .env("MESITA_RUN_ID", own_run_id())
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let lines = lines_of(&mut child);
        let (folder, master, marathon) = (folder.to_owned(), String::new(), String::new());
        Self { child, folder, lines, master, marathon, last_code: None }
    }

    /// Reads as many lines as the manual shows for the first command, and compares them.
    fn first(&mut self, step: &Step) {
        let mut printed = String::new();
        for _ in &step.shown {
            let line = self.lines.recv_timeout(DEADLINE);
            let line = line.unwrap_or_else(|_| panic!("only this within {DEADLINE:?}:\n{printed}"));
            let url = |name: &str| line.trim().strip_prefix(name).map(|rest| rest.trim().to_owned());
            if let Some(url) = url("Mesos API") {
                self.master = url;
            }
            if let Some(url) = url("Marathon API") {
                self.marathon = url;
            }
            printed.push_str(&line);
            printed.push('\n');
        }
        compare(&step.command, &step.shown, &printed);
    }

    fn run(&mut self, command: &str) -> String {
        let mut words = words(command);
        let name = words.remove(0);
        let output = match name.as_str() {
            "mesita" => {
                program().args(&words).env("MESITA_ADDR", &self.master).current_dir(&self.folder).output()
            }
            "python3" => Command::new(name)
                .args(&words)
                .args(["--master", &self.master])
                .current_dir(&self.folder)
                .output(),
            "echo" => return format!("{}\n", self.last_code.expect("a command before")),
            "curl" => return self.curl(&words),
            other => panic!("the manual runs {other}, which this test does not know"),
        };
        let output = output.unwrap_or_else(|error| panic!("{command}: {error}"));
        self.last_code = output.status.code();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn curl(&self, words: &[String]) -> String {
        let url = words.iter().find(|word| word.starts_with("http://")).expect("a URL");
        let (base, path) = url.split_at(url[7..].find('/').expect("a path") + 7);
        let base = if base.ends_with(":5050") { &self.master } else { &self.marathon };
        let after = |flag: &str| words.iter().skip_while(|word| *word != flag).nth(1);
        let headers: Vec<(&str, &str)> =
            after("-H").and_then(|header| header.split_once(": ")).into_iter().collect();
        let body = after("-d").map(String::as_bytes);
        let method = if body.is_some() { "POST" } else { "GET" };
        let (_, answer) = request(base, method, path, &headers, body.unwrap_or_default());
        String::from_utf8_lossy(&answer).into_owned()
    }
}

#[test]
fn links_lead_to_files_and_headings() {
    let links = regex::Regex::new(r"\]\(([^)#]*)#?([^)]*)\)").expect("a pattern");
    let anchor = |heading: &str| heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    for (page, text) in pages() {
        for (link, [path, heading]) in links.captures_iter(&text).map(|found| found.extract()) {
            let target = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            let content =
                std::fs::read(&target).unwrap_or_else(|error| panic!("{link} in {page:?}: {error}"));
            let content = String::from_utf8_lossy(&content);
            let is_there = content.lines().any(|line| line.starts_with('#') && anchor(line) == heading);
            assert!(heading.is_empty() || is_there, "{link} in {page:?}");
        }
    }
}

#[test]
fn the_app_file_of_the_readme_runs() {
    if !has_python() {
        return;
    }
    let app = block("<!-- app -->\n```json\n");
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("site.json");
    std::fs::write(&path, app).expect("written");
    std::fs::write(folder.path().join("index.html"), "a page").expect("written");
    // The cluster is ready once the app is healthy.
    let dev = Dev::start(&[path.to_str().expect("a path")]);
    let tasks = dev.tasks("/site");
    assert_eq!(tasks.len(), 2);
    for task in &tasks {
        let base = format!("http://127.0.0.1:{}", task["ports"][0]);
        assert_eq!(request(&base, "GET", "/", &[], b""), (200, b"a page".to_vec()));
    }
}

/// Runs the commands from a marker to the next section, in this folder. The first one starts the cluster.
fn follow(marker: &str, folder: &Path) {
    let steps = steps(marker);
    let (first, rest) = steps.split_first().expect("a first command");
    let command = first.command.trim_start_matches("cargo run --release -- ").trim_start_matches("mesita ");
    let mut tour = Tour::start(&words(command), folder);
    tour.first(first);
    for step in rest {
        // `explain` has no reasons until the first offer has come.
        if step.command.contains(" explain ") {
            let wanted = masked(step.shown.last().expect("a reason"));
            wait_for("the explanation", || {
                tour.run(&step.command).lines().any(|line| masked(line) == wanted).then_some(())
            });
        }
        let printed = tour.run(&step.command);
        compare(&step.command, &step.shown, &printed);
    }
    signal_process(tour.child.id(), "INT");
    let ended = wait_for("the end of the cluster", || tour.child.try_wait().expect("our own child"));
    assert_eq!(ended.code(), Some(0));
}

#[test]
fn the_tour_is_true() {
    follow("<!-- tour -->", &file(""));
}

#[test]
fn the_example_framework_runs_tasks_on_the_example_executor() {
    if !has_python() {
        return;
    }
    follow("<!-- framework -->", &file(""));
}

#[test]
fn the_compose_file_of_the_readme_runs() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let compose = block("<!-- compose -->\n```yaml\n");
    // No registry is asked, and another program may use the port.
    let compose = compose.replace("image: busybox", &format!("image: {}", image.name));
    let compose = compose.replace("8000:", &format!("{}:", free_port()));
    let folder = tempfile::tempdir().expect("a directory");
    std::fs::write(folder.path().join("compose.yaml"), compose).expect("written");
    follow("<!-- compose -->", folder.path());
}
