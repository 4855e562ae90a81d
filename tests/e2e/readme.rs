//! Follows the laptop and framework tutorials: saves their files, runs each command from their `console` blocks in a
//! shell, and compares the output with the page. `scripts/labs/tutorial.sh` follows the server tutorials.
//!
//! The tests replace a page's ports and image, and mask anything that differs between runs (IDs, ports, times) on both
//! sides. In a page, `…` matches the rest of a line.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::compose_folder::ComposeFolder;
use crate::harness::busybox::busybox;
use crate::harness::needs::has_python;
use crate::ports::free_port;
use crate::support::{
    DEADLINE, Dev, Foreground, file, lines_of, output_of, own_run_id, program, request, signal_process,
    wait_for,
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

/// Saves each block that follows a line `<!-- file: NAME -->`.
fn save_files(page: &str, folder: &Path) {
    let files = regex::Regex::new(r"(?s)<!-- file: (\S+) -->\n```\w+\n(.*?)```").expect("a pattern");
    for (_, [name, content]) in files.captures_iter(page).map(|found| found.extract()) {
        std::fs::write(folder.join(name), content).expect("written");
    }
}

fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut inside = false;
    for line in page.lines() {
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
        (r"after \d+\.\d s", "after TIME"),
        (r"usually \d+ms", "usually TIME"),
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

/// The shell of a reader, with an empty home and the program on its `PATH`.
struct Terminal {
    home: tempfile::TempDir,
    /// A command of the program, whose folder and variables the shell gets.
    template: Command,
}

impl Terminal {
    fn like(template: Command) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        symlink(template.get_program(), home.path().join("mesita")).expect("linked");
        Self { home, template }
    }

    fn command(&self, line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("PATH=$HOME:$PATH; {line}")]).stdin(Stdio::null());
        shell.current_dir(self.template.get_current_dir().unwrap_or_else(|| self.home.path()));
        shell.env("HOME", self.home.path()).env("EXAMPLES", file("examples")).env_remove("http_proxy");
        for (name, value) in self.template.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        shell
    }

    /// Each command must succeed, unless the page shows its exit code.
    fn follow(&self, steps: &[Step]) {
        assert!(!steps.is_empty());
        let mut steps = steps.iter().peekable();
        while let Some(step) = steps.next() {
            let echo = steps.next_if(|next| next.command == "echo $?");
            let code = echo.map_or(0, |echo| echo.shown[0].parse().expect("an exit code"));
            let output = output_of(&mut self.command(&step.command));
            assert_eq!(output.status.code(), Some(code), "{}: {output:?}", step.command);
            compare(&step.command, &step.shown, &String::from_utf8_lossy(&output.stdout));
        }
    }
}

#[test]
fn links_lead_to_files_and_headings() {
    let links = regex::Regex::new(r"\]\(([^)#]*)#?([^)]*)\)").expect("a pattern");
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        title.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "")
    };
    for (page, text) in pages() {
        for (link, [path, heading]) in links.captures_iter(&text).map(|found| found.extract()) {
            if path.starts_with("https://") {
                continue;
            }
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

#[test]
fn the_tutorial_for_a_laptop_leads_to_its_first_finding() {
    let Some(folder) = ComposeFolder::new() else { return };
    let page = std::fs::read_to_string(file("docs/getting-started/laptop.md")).expect("text");
    // The project and its image have one name.
    let page = page.replace("8000", &free_port().to_string());
    let page = page.replace("shop", &folder.name).replace("busybox", &folder.name);
    save_files(&page, &folder.path());
    let terminal = Terminal::like(folder.command(&[]));
    symlink(busybox().expect("the image has it"), terminal.home.path().join("wget")).expect("linked");
    // The fix needs a second exploration, which would nearly double the time.
    let (until_finding, _) = page.split_once("## Fix it").expect("the heading");
    terminal.follow(&steps(until_finding));
    assert!(folder.path().join("mesita-report/index.html").exists());
}

#[test]
fn the_tutorial_for_a_framework_runs_its_tasks() {
    if !has_python() {
        return;
    }
    let page = std::fs::read_to_string(file("docs/getting-started/framework.md")).expect("text");
    let addresses = ["MESITA_MASTER_ADDR", "MESITA_AGENT_ADDR", "MESITA_MARATHON_ADDR"];
    let mut template = program();
    template.env("MESITA_RUN_ID", own_run_id()).envs(addresses.map(|name| (name, "127.0.0.1:0")));
    let terminal = Terminal::like(template);
    save_files(&page, terminal.home.path());

    let first = &steps(&page)[0];
    let mut cluster = Foreground::start(terminal.command(&format!("exec {}", first.command)));
    let lines = lines_of(&mut cluster.0);
    let next_line = |_| lines.recv_timeout(DEADLINE).expect("as many lines as the page shows");
    let printed: Vec<String> = first.shown.iter().map(next_line).collect();
    compare(&first.command, &first.shown, &printed.join("\n"));

    let (_, master) = printed[1].split_once("http://").expect("the address of the master");
    terminal.follow(&steps(&page.replace("127.0.0.1:5050", master))[1..]);
    signal_process(cluster.0.id(), "INT");
    let ended = wait_for("the end of the cluster", || cluster.0.try_wait().expect("our own child"));
    assert_eq!(ended.code(), Some(0));
}
