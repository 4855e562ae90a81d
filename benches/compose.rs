//! Compares `mesita compose` with Docker Compose v5 on the stack `testdata/compose-stacks/notes`, command by command.
//!
//! `scripts/bench.sh` runs it. The programs take turns in one run: compare the ratios, not the times. This is not a test.

#![expect(clippy::unwrap_used, reason = "a benchmark that cannot go on must end")]

use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

#[expect(dead_code, reason = "shared by all benchmarks, and none needs all of it")]
mod support;

use support::{median, notes, now, row};

/// How often each program runs the project.
const ROUNDS: usize = 5;

/// What is measured in each round: a name, the arguments, and the value of a variable of `web` and `worker`.
const WORK: [(&str, &[&str], &str); 10] = [
    ("up", &["up", "-d", "--wait"], "1"),
    ("up without a change", &["up", "-d", "--wait"], "1"),
    ("up with a change", &["up", "-d", "--wait"], "2"),
    ("restart", &["restart"], "2"),
    // A process that gets SIGTERM before it has a handler for it would make `down` wait for the grace period.
    ("up after the restart", &["up", "-d", "--wait"], "2"),
    ("ps", &["ps"], "2"),
    ("exec", &["exec", "-T", "redis", "true"], "2"),
    ("logs", &["logs"], "2"),
    ("run", &["run", "--rm", "-T", "worker", "true"], "2"),
    ("down", &["down"], "2"),
];

/// A program with Compose's command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Program {
    DockerCompose,
    Mesita,
}

/// The project under a name of its own. Dropping it removes its containers, volumes and images.
struct Project {
    state: TempDir,
    name: String,
}

impl Project {
    fn command(&self, program: Program, arguments: &[&str], revision: &str) -> Command {
        let mut command = match program {
            Program::DockerCompose => Command::new("docker-compose"),
            Program::Mesita => Command::new(env!("CARGO_BIN_EXE_mesita")),
        };
        command
            .args((program == Program::Mesita).then_some("compose"))
            .args(arguments)
            .current_dir(notes::FOLDER)
            .env("COMPOSE_PROJECT_NAME", &self.name)
            .env("REVISION", revision)
            .env_remove("MESITA_ADDR")
            .env("XDG_STATE_HOME", self.state.path())
            .stdin(Stdio::null());
        command
    }

    /// Runs a command to its end, which must be successful, and returns its time.
    fn run(&self, program: Program, arguments: &[&str], revision: &str) -> Duration {
        let start = now();
        let output = self.command(program, arguments, revision).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program:?} {arguments:?}: {said}");
        start.elapsed()
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        for program in [Program::Mesita, Program::DockerCompose] {
            // The first one leaves nothing to remove, unless the benchmark has failed.
            let _ = self.command(program, &["down", "--volumes", "--rmi", "local"], "2").output();
        }
    }
}

fn main() {
    // `cargo test --benches` only checks that the benchmark builds.
    if std::env::args().any(|argument| argument == "--test") {
        return;
    }
    row("work", "Docker Compose", "mesita", "mesita / Docker Compose", "target");
    row("---", "---", "---", "---", "---");
    if let Some(obstacle) = notes::obstacle() {
        return row("skipped", &obstacle, "", "", "");
    }
    let project =
        Project { state: tempfile::tempdir().unwrap(), name: format!("notes{}", std::process::id()) };
    // Both programs then find the images, and a database that is set up.
    project.run(Program::Mesita, &["up", "-d", "--wait"], "1");
    project.run(Program::Mesita, &["down"], "1");
    let mut times: [[Vec<Duration>; WORK.len()]; 2] = Default::default();
    for round in 0..ROUNDS {
        let mut programs = [Program::DockerCompose, Program::Mesita];
        // Each one is the first in turn.
        programs.rotate_left(round % 2);
        for program in programs {
            for (times, (_, arguments, revision)) in times[program as usize].iter_mut().zip(WORK) {
                times.push(project.run(program, arguments, revision));
            }
        }
    }
    let [theirs, ours] = times;
    for (((work, ..), theirs), ours) in WORK.into_iter().zip(theirs).zip(ours) {
        let (theirs, ours) = (median(theirs), median(ours));
        row(
            work,
            &format!("{theirs:.0} ms"),
            &format!("{ours:.0} ms"),
            &format!("{:.2}×", ours / theirs),
            "≤ 0.9×",
        );
    }
}
