//! Gives browsers access to a cluster that requires tokens.
//!
//! `mesita ui` requests a one-time code (`POST /ui/codes`) and prints the web UI's URL with this code in the fragment,
//! which browsers never send to a server. The page exchanges the code for a session (`POST /ui/sessions`). A session
//! stands in for the token that `mesita ui` used, so that token never reaches the browser, and revoking it also
//! invalidates the session. Codes and sessions are kept in the memory of the master that created them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use mesita_api::ApiError;
use mesita_transport::{Digest, api_token, secret_digest};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::access::{Caller, TokenCheck, credentials};
use crate::cluster::{answer, read_json};
use crate::error::{Answer, Refusal};

/// Time for which a code is valid. The browser uses it at once.
const CODE_LIFETIME: Duration = Duration::from_secs(60);
/// Time for which a session is valid: a working day.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum number of codes, and of sessions. Above it, the one that expires first ends.
const MAX_ENTRIES: usize = 1_000;

/// What `POST /ui/codes` returns.
#[derive(Serialize)]
struct CreatedCode {
    code: String,
}

/// The body of `POST /ui/sessions`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionRequest {
    code: String,
}

/// What `POST /ui/sessions` returns. The page sends the token like any other.
#[derive(Serialize)]
struct CreatedSession {
    token: String,
}

/// The user name, if there is one, and the token of a client.
type Credentials = (Option<String>, String);

/// Credentials by the digest of the code or session that stands for them, each with its end.
#[derive(Default)]
struct Substitutes(BTreeMap<Digest, (Instant, Credentials)>);

impl Substitutes {
    /// Creates a secret that stands for the credentials.
    fn add(
        &mut self,
        credentials: Credentials,
        lifetime: Duration,
        now: Instant,
    ) -> Result<String, ApiError> {
        self.0.retain(|_, (expires, _)| *expires > now);
        if self.0.len() >= MAX_ENTRIES {
            let first = self.0.iter().min_by_key(|(_, (expires, _))| *expires).map(|(digest, _)| *digest);
            first.and_then(|digest| self.0.remove(&digest));
        }
        let secret = api_token().map_err(|error| ApiError::Internal(error.to_string()))?;
        self.0.insert(secret_digest(&secret), (now + lifetime, credentials));
        Ok(secret)
    }

    fn find(&self, secret: &str, now: Instant) -> Option<&Credentials> {
        let (expires, credentials) = self.0.get(&secret_digest(secret))?;
        (*expires > now).then_some(credentials)
    }

    fn take(&mut self, secret: &str, now: Instant) -> Option<Credentials> {
        let (expires, credentials) = self.0.remove(&secret_digest(secret))?;
        (expires > now).then_some(credentials)
    }
}

/// The tokens of a node, and the sessions of browsers that stand for them.
pub struct PageLogins {
    tokens: Arc<dyn TokenCheck>,
    codes: Mutex<Substitutes>,
    sessions: Mutex<Substitutes>,
}

fn lock(substitutes: &Mutex<Substitutes>) -> MutexGuard<'_, Substitutes> {
    substitutes.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PageLogins {
    /// Lets browsers use these tokens.
    pub fn new(tokens: Arc<dyn TokenCheck>) -> Arc<Self> {
        Arc::new(Self { tokens, codes: Mutex::default(), sessions: Mutex::default() })
    }

    /// The routes. The master that created a code must also exchange it, so it never forwards these requests.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/ui/codes", post(create_code))
            .route("/ui/sessions", post(create_session))
            .with_state(Arc::clone(self))
    }

    fn code_for(&self, headers: &HeaderMap) -> Result<String, ApiError> {
        let credentials = headers.get(header::AUTHORIZATION).and_then(credentials);
        let is_known = credentials
            .as_ref()
            .is_some_and(|(name, token)| self.tokens.find(name.as_deref(), token).is_some());
        match credentials {
            Some((name, token)) if is_known => {
                lock(&self.codes).add((name, token), CODE_LIFETIME, Instant::now())
            }
            // A session may not prolong itself.
            Some(_) if self.is_required() => Err(ApiError::Forbidden(
                "a web UI session cannot create login codes; run `mesita ui` with a token".to_owned(),
            )),
            _ => Err(ApiError::NotFound(
                "this cluster does not require a token, so the web UI needs no login code".to_owned(),
            )),
        }
    }
}

impl TokenCheck for PageLogins {
    fn is_required(&self) -> bool {
        self.tokens.is_required()
    }

    fn find(&self, name: Option<&str>, token: &str) -> Option<Caller> {
        self.tokens.find(name, token).or_else(|| {
            let (name, token) = lock(&self.sessions).find(token, Instant::now())?.clone();
            self.tokens.find(name.as_deref(), &token)
        })
    }

    fn for_project(&self, caller: Caller, project: &str) -> Caller {
        self.tokens.for_project(caller, project)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.tokens.changes()
    }

    fn own_file(&self) -> &Path {
        self.tokens.own_file()
    }
}

async fn create_code(State(logins): State<Arc<PageLogins>>, request: Request) -> Answer {
    answer(logins.code_for(request.headers()).map(|code| CreatedCode { code }), "/ui/codes")
}

async fn create_session(State(logins): State<Arc<PageLogins>>, request: Request) -> Answer {
    let SessionRequest { code } = read_json(request).await?;
    let Some(credentials) = lock(&logins.codes).take(&code, Instant::now()) else {
        let problem = "the login code has expired or was already used; run `mesita ui` again";
        return Err(Refusal::new(StatusCode::FORBIDDEN, problem));
    };
    let created = lock(&logins.sessions).add(credentials, SESSION_LIFETIME, Instant::now());
    answer(created.map(|token| CreatedSession { token }), "/ui/sessions")
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt as _;

    use super::*;

    /// Knows the token `secret` until it is revoked.
    struct RevocableToken(std::sync::atomic::AtomicBool);

    impl TokenCheck for RevocableToken {
        fn is_required(&self) -> bool {
            true
        }

        fn find(&self, _name: Option<&str>, token: &str) -> Option<Caller> {
            let is_valid = token == "secret" && !self.0.load(std::sync::atomic::Ordering::Relaxed);
            is_valid.then(Caller::anybody)
        }

        fn for_project(&self, caller: Caller, _: &str) -> Caller {
            caller
        }

        fn changes(&self) -> watch::Receiver<()> {
            watch::channel(()).1
        }

        fn own_file(&self) -> &Path {
            Path::new("/data/api-token")
        }
    }

    async fn ask(logins: &Arc<PageLogins>, path: &str, token: Option<&str>, body: String) -> (u16, String) {
        let mut request = Request::post(path).header("Content-Type", "application/json");
        if let Some(token) = token {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::from(body)).expect("a request");
        let response = logins.router().oneshot(request).await.expect("an answer");
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), 10_000).await.expect("a short body");
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let secret = body["code"].as_str().or_else(|| body["token"].as_str());
        (status, secret.unwrap_or_default().to_owned())
    }

    #[tokio::test]
    async fn a_code_gives_one_session_which_ends_with_its_token() {
        let tokens = Arc::new(RevocableToken(std::sync::atomic::AtomicBool::new(false)));
        let logins = PageLogins::new(Arc::clone(&tokens) as _);
        let (status, code) = ask(&logins, "/ui/codes", Some("secret"), String::new()).await;
        assert_eq!(status, 200);
        assert!(logins.find(None, &code).is_none(), "a code is no token");
        let body = format!("{{\"code\":\"{code}\"}}");
        let (status, session) = ask(&logins, "/ui/sessions", None, body.clone()).await;
        assert_eq!(status, 200);
        assert_eq!(ask(&logins, "/ui/sessions", None, body).await.0, 403, "a code works once");
        assert!(logins.find(None, &session).is_some() && logins.find(None, "other").is_none());
        assert_eq!(ask(&logins, "/ui/codes", Some(&session), String::new()).await.0, 403);
        tokens.0.store(true, std::sync::atomic::Ordering::Relaxed);
        assert!(logins.find(None, &session).is_none(), "its token was revoked");
    }

    #[test]
    fn secrets_expire_and_the_oldest_gives_way() {
        let (mut codes, start) = (Substitutes::default(), Instant::now());
        let credentials = || (None, "secret".to_owned());
        let code = codes.add(credentials(), CODE_LIFETIME, start).expect("created");
        assert!(codes.find(&code, start).is_some());
        assert!(codes.find(&code, start + CODE_LIFETIME).is_none());
        assert!(codes.take(&code, start + CODE_LIFETIME).is_none());
        let first = codes.add(credentials(), CODE_LIFETIME, start).expect("created");
        for _ in 0..MAX_ENTRIES {
            codes.add(credentials(), SESSION_LIFETIME, start).expect("created");
        }
        assert_eq!(codes.0.len(), MAX_ENTRIES);
        assert!(codes.find(&first, start).is_none());
    }
}
