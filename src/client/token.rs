//! How an HTTP client proves who it is.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The API token or the login of a client, or a way to find the token.
#[derive(Clone, Default)]
pub struct Token {
    /// The value of the header `Authorization`. If one clone of a client finds the token, the others use it, too.
    pub(super) authorization: Arc<OnceLock<String>>,
    /// Reads the token from the file that a server on the same machine names, if the client can trust that server.
    pub(super) find: Option<FindToken>,
}

/// Reads the token from the file that the server at a base URL named. The error says why the client refuses to do so.
pub type FindToken = Arc<dyn Fn(&str, &Path) -> Result<String, String> + Send + Sync>;

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(***)")
    }
}

impl Token {
    /// Uses `token`.
    #[must_use]
    pub fn given(token: String) -> Self {
        Self { authorization: Arc::new(OnceLock::from(bearer(&token))), find: None }
    }

    /// Uses a login with basic authentication instead of a token.
    #[must_use]
    pub fn login(user: &str, password: &str) -> Self {
        let login = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        Self { authorization: Arc::new(OnceLock::from(login)), find: None }
    }

    /// Calls `find` for the server's own token as soon as the server asks for one.
    #[must_use]
    pub fn found_by(find: FindToken) -> Self {
        Self { authorization: Arc::default(), find: Some(find) }
    }

    /// The token for another server of the same cluster. A token that a client has found belongs to one server, so the
    /// client finds that of the other server itself.
    #[must_use]
    pub fn for_other_server(&self) -> Self {
        self.find.clone().map_or_else(|| self.clone(), Self::found_by)
    }
}

pub(super) fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}
