//! Runs the commands of backups in containers.

use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::StartExecResults;
use bollard::models::ExecConfig;
use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{Stream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWriteExt as _, BufReader};
use tokio::sync::mpsc;

use crate::containerizer::hooks::keep_end;

/// Pause between two attempts of a check.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of an input that are read at once.
const INPUT_BUFFER_BYTES: usize = 256 << 10;
/// Runs its argument so that a pipeline fails with any of its commands. The `sh` of Debian 12 cannot do that.
const WITH_PIPEFAIL: &str = r#"for shell in /bin/sh bash; do
    if "$shell" -o pipefail -c : 2>/dev/null; then exec "$shell" -o pipefail -c "$0"; fi
done
exec /bin/sh -c "$0""#;

/// The data that a command reads or writes.
#[derive(Default)]
pub(super) struct Streams {
    pub(super) stdin: Option<Box<dyn AsyncRead + Send + Unpin>>,
    pub(super) stdout: Option<mpsc::Sender<Bytes>>,
}

pub(super) fn shell(command: &str) -> Vec<String> {
    ["/bin/sh", "-c", command].map(str::to_owned).into()
}

pub(super) fn shell_with_pipefail(command: &str) -> Vec<String> {
    ["/bin/sh", "-c", WITH_PIPEFAIL, command].map(str::to_owned).into()
}

/// Runs a command in a container. Returns its exit code and its output if it fails.
pub(super) async fn run(
    client: &Docker,
    name: &str,
    words: Vec<String>,
    streams: Streams,
) -> Result<Option<String>, Error> {
    let config = ExecConfig {
        cmd: Some(words),
        attach_stdin: Some(streams.stdin.is_some()),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        ..ExecConfig::default()
    };
    let id = client.create_exec(name, config).await?.id;
    let StartExecResults::Attached { output, mut input } = client.start_exec(&id, None).await? else {
        return Ok(Some("no connection to its output".to_owned()));
    };
    let writing = Box::pin(async {
        let Some(file) = streams.stdin else { return Ok(()) };
        tokio::io::copy_buf(&mut BufReader::with_capacity(INPUT_BUFFER_BYTES, file), &mut input).await?;
        input.shutdown().await
    });
    let (written, said) = match select(writing, Box::pin(last_output(output, streams.stdout))).await {
        Either::Left((Ok(()), reading)) => (Ok(()), reading.await),
        // Either the command has ended and says why, or it would wait for the rest of its input for ever.
        Either::Left((Err(error), reading)) => match tokio::time::timeout(CHECK_INTERVAL, reading).await {
            Ok(said) => (Err(error), said),
            Err(_) => return Err(error.into()),
        },
        Either::Right((said, writing)) => (
            tokio::time::timeout(CHECK_INTERVAL, writing).await.unwrap_or_else(|late| Err(late.into())),
            said,
        ),
    };
    let said = said?;
    loop {
        let state = client.inspect_exec(&id).await?;
        match state.exit_code.filter(|_| state.running != Some(true)) {
            Some(0) => {
                return Ok(written.err().map(|error| format!("a part of its input unread ({error}){said}")));
            }
            Some(code) => return Ok(Some(format!("exit code {code}{said}"))),
            None => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

/// The end of an output after a colon, or nothing. What goes to `stdout` is no part of that.
pub(super) async fn last_output(
    mut output: impl Stream<Item = Result<LogOutput, Error>> + Unpin,
    stdout: Option<mpsc::Sender<Bytes>>,
) -> Result<String, Error> {
    let mut said = Vec::new();
    while let Some(part) = output.next().await {
        match (part, &stdout) {
            (Ok(LogOutput::StdOut { message }), Some(to)) => {
                to.send(message).await.map_err(std::io::Error::other)?
            }
            (Ok(part), _) => keep_end(&mut said, part.as_ref()),
            // The engine resets the connection if the command leaves input unread. Its exit code decides.
            (Err(_), None) => break,
            (Err(error), Some(_)) => return Err(error),
        }
    }
    let words = String::from_utf8_lossy(&said).split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(if words.is_empty() { words } else { format!(": {words}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_fails_with_its_first_command_and_keeps_its_quotes() {
        let words = shell_with_pipefail(r#"(printf %s '"$0" x'; exit 3) | cat"#);
        let output = std::process::Command::new(&words[0]).args(&words[1..]).output().expect("a shell");
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(3), &br#""$0" x"#[..]));
    }
}
