//! A command for a container, and what it wrote.

use std::time::Duration;

use futures_util::StreamExt as _;
use mesita_agent::containerizer::{ExecError, Output as Chunk, Session};
use tokio::io::AsyncWriteExt as _;

/// A command for `exec` or `run`. An array of words converts into one.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Command {
    pub(super) words: Vec<String>,
    pub(super) input: Vec<u8>,
    pub(super) user: Option<String>,
    pub(super) directory: Option<String>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) timeout: Option<Duration>,
}

/// How a command has ended, and what it wrote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Output {
    /// The exit code, or 128 plus the number of the signal that ended the command.
    pub code: i32,
    /// The standard output. Bytes that are not UTF-8 are replaced.
    pub stdout: String,
    /// The standard error, likewise.
    pub stderr: String,
    /// The standard output, unchanged.
    pub stdout_bytes: Vec<u8>,
}

impl Command {
    /// A program and its arguments.
    pub fn new(words: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { words: words.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// A command line for `sh -c`.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::new(["sh".to_owned(), "-c".to_owned(), line.into()])
    }

    /// The standard input. Without one, the command reads the end of its input at once.
    pub fn stdin(self, input: impl Into<Vec<u8>>) -> Self {
        Self { input: input.into(), ..self }
    }

    /// The user, as `USER[:GROUP]`, instead of that of the service.
    pub fn user(self, user: impl Into<String>) -> Self {
        Self { user: Some(user.into()), ..self }
    }

    /// The working directory, instead of that of the service.
    pub fn workdir(self, directory: impl Into<String>) -> Self {
        Self { directory: Some(directory.into()), ..self }
    }

    /// Adds a variable to those of the service.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// How long the command may take, instead of the timeout of the project.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }
}

impl<Word: Into<String>, const N: usize> From<[Word; N]> for Command {
    fn from(words: [Word; N]) -> Self {
        Self::new(words)
    }
}

impl<Word: Into<String>> From<Vec<Word>> for Command {
    fn from(words: Vec<Word>) -> Self {
        Self::new(words)
    }
}

impl Output {
    /// Whether the exit code is 0.
    #[must_use]
    pub fn success(&self) -> bool {
        self.code == 0
    }

    /// Passes `input` to a session, and collects its output until it ends.
    pub(super) async fn collect(session: Session, input: &[u8]) -> Result<Self, ExecError> {
        let Session { input: mut writer, mut output, control } = session;
        let writing = async {
            let written = async { writer.write_all(input).await.and(writer.shutdown().await) };
            if let Err(error) = written.await {
                tracing::debug!(%error, "a command has ended before it read all its input");
            }
            std::future::pending().await
        };
        let mut stdout_bytes = Vec::new();
        let mut stderr = Vec::new();
        let reading = async {
            while let Some(chunk) = output.next().await {
                match chunk? {
                    Chunk::Stdout(bytes) => stdout_bytes.extend_from_slice(&bytes),
                    Chunk::Stderr(bytes) => stderr.extend_from_slice(&bytes),
                }
            }
            control.exit_code().await.map_err(|error| ExecError::Failed(error.to_string()))
        };
        let code = tokio::select! {
            code = reading => code?,
            never = writing => never,
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Self { code: code.into(), stdout: text(&stdout_bytes), stderr: text(&stderr), stdout_bytes })
    }
}
