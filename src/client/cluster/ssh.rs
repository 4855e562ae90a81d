//! Connects to a master's API through the `ssh` command, so that the user's keys, SSH agent and `~/.ssh/config` apply.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::task::{Context, Poll, ready};

use hyper::http::uri::Authority;
use mesita_api::config::MASTER_PORT;
use mesita_api::interfaces::ByteStream;
use mesita_base::future::BoxFuture;
use mesita_base::request_first::RequestFirst;
use mesita_os::files::private_directory;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::process::{ChildStdin, ChildStdout};

use crate::Dialer;
use crate::escape::shell_command;
use crate::local::clusters::state_directory;

/// How long `ssh` keeps its login for further connections and commands, in seconds.
const LOGIN_PERSISTS_SECONDS: u32 = 60;
/// The longest directory for the sockets of such logins. `ssh` adds 58 bytes, and macOS allows 104 in the path of a socket.
const MAX_SOCKET_DIRECTORY_BYTES: usize = 45;
/// Without these, a login that a router has silently dropped would block all commands that share it for 15 minutes.
const KEEP_ALIVE_OPTIONS: [&str; 2] = ["-oServerAliveInterval=10", "-oServerAliveCountMax=3"];
/// Bytes of the error output of `ssh` that a message repeats.
const MAX_ERROR_BYTES: u64 = 2_048;

/// An address of the form `ssh://[USER@]HOST[:PORT][/API_PORT]`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ssh {
    user: Option<String>,
    /// An IPv6 address keeps its brackets.
    pub(super) host: String,
    port: Option<u16>,
    /// The port of the API, on the loopback address of that machine.
    pub(super) api_port: u16,
}

impl Ssh {
    /// Parses what follows `ssh://`. The error completes "the address".
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (server, api_port) = text.split_once('/').unwrap_or((text, ""));
        let api_port = match api_port {
            "" => MASTER_PORT,
            port => port.parse().map_err(|_| "has an invalid API port after the slash")?,
        };
        let (user, server) =
            server.rsplit_once('@').map_or((None, server), |(user, rest)| (Some(user), rest));
        let authority: Authority = server.parse().map_err(|_| "is not valid")?;
        let (host, port) = (authority.host(), authority.port_u16());
        if port.is_none() && host != server {
            return Err("has an invalid port: expected a number from 0 to 65535 after the colon");
        }
        if user.is_some_and(|user| user.contains(':')) {
            return Err("contains a password, which ssh does not accept in an address");
        }
        // `ssh` passes these names to the shell of a ProxyCommand.
        let is_name = |name: &str| {
            !name.is_empty()
                && !name.starts_with('-')
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-@[]:".contains(letter))
        };
        if !is_name(host) || !user.is_none_or(is_name) {
            return Err("has an invalid hostname or username");
        }
        Ok(Self { user: user.map(str::to_owned), host: host.to_owned(), port, api_port })
    }

    /// `ssh` with these options, up to the name of the host.
    fn command(&self, options: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(options).args(KEEP_ALIVE_OPTIONS).args(shared_login());
        ssh.args(self.user.iter().flat_map(|user| ["-l", user]));
        ssh.args(self.port.iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
        ssh.args(["--", self.host.trim_matches(['[', ']'])]);
        ssh
    }

    /// Asks `mesita` on that machine for the admin token in `file`. It checks the listener first, as for a local command. Blocks.
    pub(super) fn own_token(&self, file: &Path) -> Result<String, String> {
        let (port, file) = (self.api_port.to_string(), file.to_string_lossy());
        let mut ssh = self.command(&["-T"]);
        ssh.arg(shell_command(["mesita", "context", "own-token", "--", &port, &file]));
        let output = ssh.stdin(Stdio::null()).output().map_err(|error| not_started(&error).to_string())?;
        let token = String::from_utf8_lossy(&output.stdout).lines().last().map(str::to_owned);
        token.filter(|_| output.status.success()).ok_or_else(|| {
            format!(
                "this API requires a token, and the admin token could not be fetched from {} ({}); log in \
                 as root, or set MESITA_TOKEN",
                self.host,
                one_line(&output.stderr)
            )
        })
    }
}

/// The options with which all connections share one login. Without a place for its socket, each one logs in.
fn shared_login() -> Vec<String> {
    let directory = state_directory().ok().map(|state| state.join("ssh"));
    let directory = directory.filter(|path| private_directory(path).is_ok());
    // `ssh` splits its options at spaces, and expands what follows a percent sign.
    let is_usable =
        |path: &&str| path.len() <= MAX_SOCKET_DIRECTORY_BYTES && !path.contains([' ', '%', '$', '"']);
    let Some(directory) = directory.as_deref().and_then(Path::to_str).filter(is_usable) else {
        return Vec::new();
    };
    vec![
        "-oControlMaster=auto".to_owned(),
        format!("-oControlPath={directory}/%C"),
        format!("-oControlPersist={LOGIN_PERSISTS_SECONDS}"),
    ]
}

fn not_started(error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot run ssh ({error}); install the OpenSSH client"))
}

fn one_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output).split_whitespace().collect::<Vec<_>>().join(" ")
}

impl Dialer for Ssh {
    fn dial(&self) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let mut ssh =
                tokio::process::Command::from(self.command(&["-W", &format!("127.0.0.1:{}", self.api_port)]));
            ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
            let mut child = ssh.spawn().map_err(|error| not_started(&error))?;
            let (Some(input), Some(output), Some(errors)) =
                (child.stdin.take(), child.stdout.take(), child.stderr.take())
            else {
                return Err(io::Error::other("cannot open pipes to the ssh process"));
            };
            let outcome = Box::pin(async move {
                let (mut said, mut errors) = (Vec::new(), errors.take(MAX_ERROR_BYTES));
                errors.read_to_end(&mut said).await?;
                match child.wait().await?.success() {
                    true => Ok(()),
                    false => Err(io::Error::other(format!("ssh failed: {}", one_line(&said)))),
                }
            });
            Ok(Box::new(RequestFirst::new(SshStream { input, output, outcome: Some(outcome) })) as _)
        })
    }
}

/// The pipes of `ssh -W`.
struct SshStream {
    input: ChildStdin,
    output: ChildStdout,
    /// Owns the process, and says why it has ended. `None` once it has said so.
    outcome: Option<BoxFuture<'static, io::Result<()>>>,
}

impl SshStream {
    fn poll_outcome(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(outcome) = &mut self.outcome else { return Poll::Ready(Ok(())) };
        let outcome = ready!(outcome.as_mut().poll(cx));
        self.outcome = None;
        Poll::Ready(outcome)
    }
}

impl AsyncRead for SshStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.remaining();
        ready!(Pin::new(&mut self.output).poll_read(cx, buf))?;
        if before > 0 && buf.remaining() == before { self.poll_outcome(cx) } else { Poll::Ready(Ok(())) }
    }
}

impl AsyncWrite for SshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match ready!(Pin::new(&mut self.input).poll_write(cx, buf)) {
            Err(broken) => self.poll_outcome(cx).map(|outcome| outcome.and(Err(broken))),
            written => Poll::Ready(written),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_an_address_becomes_an_option_or_a_command() {
        let ssh = |user: Option<&str>, host: &str, port, api_port| {
            Ok(Ssh { user: user.map(str::to_owned), host: host.to_owned(), port, api_port })
        };
        assert_eq!(Ssh::parse("shop"), ssh(None, "shop", None, 5050));
        assert_eq!(Ssh::parse("root@[::1]:2222/6050"), ssh(Some("root"), "[::1]", Some(2222), 6050));
        for text in
            ["", "-oProxyCommand=x", "-l@shop", "$(id)@shop", "a;b", "me:secret@shop", "shop:x", "shop/x"]
        {
            assert!(Ssh::parse(text).is_err(), "{text}");
        }
    }
}
