//! Compose projects in a cluster. `mesita_testkit` does the work.

use std::sync::Arc;

use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, ProgressDisplay, Reporter, escape};
use mesita_testkit::{Outage, Project, ProjectError, ProjectOptions, TestCluster};

use super::{Cluster, Executor};

impl Cluster {
    /// Starts a copy of a compose project that no other test shares, and returns when each service is healthy or has
    /// completed. `options` is a compose file, a folder with one, or [`ProjectOptions`]. The guide is in [`cluster`](super).
    ///
    /// # Errors
    /// The cluster does not have [`Executor::Docker`], the files have mistakes, an image cannot be had, or a service fails or
    /// takes too long. The error says why, and nothing of the project is left.
    pub async fn up(&self, options: impl Into<ProjectOptions>) -> Result<Project, ProjectError> {
        if self.executor != Executor::Docker {
            let problem =
                "a compose project needs containers; start the cluster with `.executor(Executor::Docker)`";
            return Err(ProjectError::Invalid(problem.to_owned()));
        }
        let cluster = TestCluster {
            target: self.target()?,
            data_dir: self.root.clone(),
            reporter: Arc::new(TestOutput),
        };
        Box::pin(mesita_testkit::up(&cluster, options.into())).await
    }

    /// Ends the agent with this number, from 0, and all its containers, as if its machine had lost power. Healing the result
    /// brings the agent back.
    ///
    /// # Errors
    /// The cluster has no such agent.
    pub async fn lose_agent(&self, number: usize) -> Result<Outage, ProjectError> {
        mesita_testkit::lose_agent(&self.target()?, number).await
    }

    fn target(&self) -> Result<Target, ProjectError> {
        let problem =
            "projects and their faults need the cluster's HTTP API; start it without `.without_sockets()`";
        let url = self.master_urls().into_iter().next();
        url.map(Target::at).ok_or_else(|| ProjectError::Invalid(problem.to_owned()))
    }
}

/// A text that may have output of containers, without what would control the terminal.
fn printable(text: &str) -> String {
    Vec::from_iter(text.lines().map(escape::plain)).join("\n")
}

/// Prints what explains a failed test, and writes the progress to the log of the program.
struct TestOutput;

impl Reporter for TestOutput {
    fn note(&self, text: &str) {
        tracing::info!("{text}");
    }

    fn warning(&self, text: &str) {
        eprintln!("warning: {}", printable(text));
    }

    fn error(&self, error: &ClientError) {
        eprintln!("\n{}", printable(&error.message));
    }

    fn is_for_programs(&self) -> bool {
        true
    }

    fn progress(&self) -> Box<dyn ProgressDisplay> {
        Box::new(Self)
    }
}

impl ProgressDisplay for TestOutput {
    fn set(&mut self, name: &str, text: &str) {
        tracing::debug!("{name}: {text}");
    }

    fn replaces_texts(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>) {}
}
