//! The error of a project in a test.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use mesita_base::nearest::similar;
use mesita_client::{ClientError, Exit};

use super::command::Output;

/// Why a project did not do what a test asked for.
///
/// `Debug` shows the same text as `Display`, so that `unwrap` and `?` in a test print a readable report.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ProjectError {
    /// The compose files or the options cannot be read, or have mistakes.
    #[error("{0}")]
    Definition(String),
    /// An image cannot be built or pulled. The text ends with the output of the build.
    #[error("{0}")]
    Image(String),
    /// The project does not run a service with this name.
    #[error("the project has no service {name:?}; {}", suggestion(.name, .known))]
    NoSuchService {
        /// The name that the test used.
        name: String,
        /// The services of the project.
        known: Vec<String>,
    },
    /// The test cannot reach this port of a service.
    #[error("the port {port} of {service} is not published; {remedy}")]
    NotPublished {
        /// The service.
        service: String,
        /// The port in its containers.
        port: u16,
        /// What the test can do.
        remedy: String,
    },
    /// The operation needs a container of this service or replica, and there is none, or it has ended.
    #[error("{service} does not run; `start` or `wait_healthy` starts a service that was stopped or killed")]
    NotRunning {
        /// The service, with the number of the replica if the test chose one.
        service: String,
    },
    /// A service cannot start, is unhealthy or has failed.
    #[error("{problem}\n{report}")]
    Failed {
        /// Which service, and what happened to it.
        problem: String,
        /// The state of the project, its faults, and the last lines of each service.
        report: String,
    },
    /// A wait took too long.
    #[error("waited {timeout:?} in vain for {awaited}\n{report}")]
    Timeout {
        /// What did not happen.
        awaited: String,
        /// How long the wait took.
        timeout: Duration,
        /// As in [`ProjectError::Failed`].
        report: String,
    },
    /// [`Output::check`] found an exit code other than 0.
    #[error("the command exited with {}\n{}{}", .0.code, .0.stdout, .0.stderr)]
    Command(Output),
    /// A file of this machine cannot be read or written.
    #[error("{}: {source}", .path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The request makes no sense for this project or cluster.
    #[error("{0}")]
    Invalid(String),
    /// The cluster or the Docker engine refuses a request, or does not answer.
    #[error("{0}")]
    Request(String),
    /// A service or a link was used after the end of its project.
    #[error("the project has been removed; keep it in a variable for as long as its services are used")]
    Removed,
}

impl ProjectError {
    /// The error of a step that gets the images.
    pub(super) fn of_image(error: ClientError) -> Self {
        match error.into() {
            Self::Request(problem) => Self::Image(problem),
            other => other,
        }
    }

    /// Makes the error for a file.
    pub(super) fn of_file(path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { path: path.clone(), source }
    }

    /// The error for something that the cluster or the engine said.
    pub(super) fn of_request(problem: impl fmt::Display) -> Self {
        Self::Request(problem.to_string())
    }
}

impl Output {
    /// Passes the output on if the command has succeeded.
    ///
    /// # Errors
    /// The exit code is not 0. The message has the output.
    pub fn check(self) -> Result<Self, ProjectError> {
        if self.success() { Ok(self) } else { Err(ProjectError::Command(self)) }
    }
}

fn suggestion(name: &str, known: &[String]) -> String {
    match similar(name, known.iter().map(String::as_str)) {
        Some(similar) => format!("did you mean {similar:?}?"),
        None => format!("it has {}", known.join(", ")),
    }
}

impl fmt::Debug for ProjectError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[doc(hidden)]
impl From<ClientError> for ProjectError {
    fn from(error: ClientError) -> Self {
        let text = error.message + &error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        if error.exit == Exit::Usage { Self::Definition(text) } else { Self::Request(text) }
    }
}

#[doc(hidden)]
impl From<ProjectError> for ClientError {
    fn from(error: ProjectError) -> Self {
        let exit = match error {
            ProjectError::Definition(_) | ProjectError::Invalid(_) => Exit::Usage,
            ProjectError::NoSuchService { .. } => Exit::NotFound,
            _ => Exit::Error,
        };
        Self::with(exit, error.to_string())
    }
}
