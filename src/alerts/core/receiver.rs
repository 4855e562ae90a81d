//! The URLs that get alerts, and the text that they get.

use hyper::Uri;
use mesita_base::text::without_passwords;
use serde::{Deserialize, Serialize};

/// The folder of the secrets with the receivers, by name. No project has a dot in its name, so no project's token reaches it.
pub const RECEIVERS: &str = "mesita.alerts/receivers/";
/// The folder of the secrets with their records, by id.
pub(crate) const RECORDS: &str = "mesita.alerts/records/";
/// Maximum number of receivers, and so of open requests. The leader ignores further ones.
pub const MAX_RECEIVERS: usize = 10;

/// A URL that gets alerts or heartbeats. It has no `Debug`, because the URL is a secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Receiver {
    /// A random number, which tells it from an earlier receiver with the same name.
    pub id: u64,
    /// Where requests go.
    pub url: String,
    /// What they contain.
    pub format: Format,
    /// The number of tests that users have asked for.
    pub tests: u64,
}

/// What a [`Receiver`] gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Messages as `{"text": …}`, for Slack and Mattermost.
    Json,
    /// Messages in plain text, for ntfy.
    Text,
    /// No messages, but a regular GET request.
    Heartbeat,
}

impl Receiver {
    /// The name of the secret with its [`Record`](super::outbox::Record).
    #[must_use]
    pub fn record_secret(&self) -> String {
        format!("{RECORDS}{:016x}", self.id)
    }
}

/// Reads the URL of a receiver.
///
/// # Errors
/// What is wrong with the URL, without any part of it.
pub fn parse_url(text: &str) -> Result<Uri, &'static str> {
    let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.host() != Some("");
    let url = text.parse().ok().filter(is_http).ok_or("the URL must be like https://HOST/PATH")?;
    match url.authority().map_or("", |server| server.as_str()) {
        server if server.contains('@') => Err("the URL cannot have a login; put a token in its query"),
        server if url.port().is_none() && Some(server) != url.host() => Err("the URL has no valid port"),
        _ => Ok(url),
    }
}

/// Makes one line of text that mentions no user of a chat, and cannot leave a code span. Slack and Mattermost share no way to
/// escape characters, so similar ones take their places. JSON has nothing to escape in the result.
pub(crate) fn inert(text: &str, max_bytes: usize) -> String {
    let mut line = String::new();
    for letter in without_passwords(text).chars() {
        if line.len() >= max_bytes {
            return line + "…";
        }
        line.push(match letter {
            '<' => '‹',
            '>' => '›',
            '@' => '＠',
            '\\' => '＼',
            '`' | '"' => '\'',
            // Unicode's line breaks, and its changes of the direction of writing.
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => ' ',
            _ if letter.is_control() => ' ',
            _ => letter,
        });
    }
    line
}
