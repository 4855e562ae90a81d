//! Orders a certificate from an ACME server (RFC 8555) with an HTTP-01 challenge, and stores it as a secret.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, StatusCode, header};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeType,
    ExternalAccountKey, HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use mesita_api::config::AcmeConfig;
use mesita_api::marathon::MarathonError;
use mesita_base::text::root_cause;
use mesita_base::time::{Clock, Timestamp};
use mesita_crypto::proxy::Outbound;
use mesita_crypto::tls_client;
use mesita_crypto::tls_config::{ServerTrust, TrustedCertificates};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::sync::{Mutex, watch};

use super::SecretStore;
use crate::core::certificate::{CertificateError, ServerCertificate};
use crate::core::plan::{ACME_CERTIFICATES, issuer_line};

/// The secret with the account.
const ACCOUNT_SECRET: &str = "ingress/acme/account";
/// The secret with `KEY_ID:HMAC_KEY`, for a server that binds accounts to its customers (RFC 8555, 7.3.4).
const BINDING_SECRET: &str = "ingress/acme/external-account";
/// The secret that tells later leaders until when the server refuses orders: nanoseconds since 1970, by server and host.
const PAUSES_SECRET: &str = "ingress/acme/pauses";
/// The longest `Retry-After` that counts. The limits of Let's Encrypt last a week.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Time that a request for renewal information may take.
const RENEWAL_INFO_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that an order may take.
const ORDER_TIMEOUT: Duration = Duration::from_secs(180);
/// How the client waits for the server to check a challenge, and to issue a certificate.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(80));
/// Time for the answer to a challenge to reach all nodes. The directory takes milliseconds for that.
const CHALLENGE_DELAY: Duration = Duration::from_secs(1);
/// Maximum size of a response of the server.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Why an order gave no certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("request to the ACME server (ingress.acme_directory) failed: {0}")]
    Server(#[from] instant_acme::Error),
    #[error("invalid ingress.acme_directory: {0}")]
    Directory(String),
    #[error("ingress.acme_authority: cannot use {}: {problem}", path.display())]
    Authority { path: PathBuf, problem: String },
    #[error("the ACME server did not offer an HTTP-01 challenge")]
    NoChallenge,
    #[error(
        "the ACME server could not validate the host ({0}); the hostname must resolve to a node that is \
         reachable on port 80"
    )]
    Challenge(String),
    #[error("the ACME server sent an unusable certificate: {0}")]
    Certificate(#[from] CertificateError),
    #[error("cannot serialize the ACME account: {0}")]
    Account(#[from] serde_json::Error),
    #[error("cannot store the secret in the cluster: {0}")]
    Store(MarathonError),
    #[error("the ACME order did not complete within {} s", ORDER_TIMEOUT.as_secs())]
    Timeout,
    #[error(
        "the ACME server requires external account binding; store the account's KEY_ID:HMAC_KEY in the \
         secret {BINDING_SECRET}"
    )]
    Binding,
    #[error("waiting for the ACME server's rate limit to expire (recorded in the secret {PAUSES_SECRET})")]
    Paused(Duration),
}

impl OrderError {
    /// The pause that the server demands.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Server(instant_acme::Error::Other(other)) => {
                Some(other.downcast_ref::<RateLimit>()?.retry_after)
            }
            Self::Paused(rest) => Some(*rest),
            _ => None,
        }
    }

    /// Whether the server has answered with this type of problem.
    fn is_problem(&self, name: &str) -> bool {
        let Self::Server(instant_acme::Error::Api(problem)) = self else { return false };
        problem.r#type.as_ref().and_then(|urn| urn.rsplit(':').next()) == Some(name)
    }
}

/// A refusal with `Retry-After`. The errors of the library do not have that header.
#[derive(Debug, thiserror::Error)]
#[error("it responded with {status}: {detail}")]
struct RateLimit {
    status: StatusCode,
    detail: String,
    retry_after: Duration,
}

/// The answers to pending challenges, by their tokens.
type Challenges = watch::Sender<BTreeMap<String, String>>;

/// The client of an ACME server.
pub(super) struct AcmeClient {
    config: AcmeConfig,
    store: SecretStore,
    challenges: Challenges,
    clock: Arc<dyn Clock>,
    /// Held while an order reads or creates the account, so that there is only one, and while it records a pause.
    account: Mutex<()>,
}

/// Withdraws the answer to a challenge when it is dropped.
struct Answer<'a> {
    challenges: &'a Challenges,
    token: String,
}

impl Drop for Answer<'_> {
    fn drop(&mut self) {
        self.challenges.send_modify(|answers| drop(answers.remove(&self.token)));
    }
}

impl AcmeClient {
    pub(super) fn new(
        config: AcmeConfig,
        store: SecretStore,
        challenges: Challenges,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { config, store, challenges, clock, account: Mutex::new(()) }
    }

    /// Orders a certificate for a host, and stores it.
    pub(super) async fn order(&self, host: &str) -> Result<(), OrderError> {
        let key = format!("{} {host}", self.config.directory);
        if let Some(end) = self.pauses().get(&key) {
            return Err(OrderError::Paused(Timestamp::from_nanos(*end).since(self.clock.now().wall)));
        }
        let issued = tokio::time::timeout(ORDER_TIMEOUT, Box::pin(self.issue(host))).await;
        let issued = issued.map_err(|_| OrderError::Timeout)?;
        if let Some(pause) = issued.as_ref().err().and_then(OrderError::retry_after) {
            let _only_one = self.account.lock().await;
            let mut pauses = self.pauses();
            pauses.insert(key, self.clock.now().wall.after(pause).nanos());
            if let Err(error) = self.store.set(PAUSES_SECRET, &serde_json::to_string(&pauses)?).await {
                tracing::warn!(%error, "ingress: cannot record the ACME rate limit for {host}, so the next leader will not \
                     know about it");
            }
        }
        let pem = issued?;
        ServerCertificate::parse(&pem)?;
        self.store.set(&format!("{ACME_CERTIFICATES}{host}"), &pem).await.map_err(OrderError::Store)
    }

    /// The pauses that have not ended. One that a wrong clock has made too long does not count.
    fn pauses(&self) -> BTreeMap<String, i64> {
        let stored = self.store.get(PAUSES_SECRET).and_then(|text| serde_json::from_str(&text).ok());
        let (mut pauses, now): (BTreeMap<String, i64>, _) =
            (stored.unwrap_or_default(), self.clock.now().wall);
        pauses.retain(|_, end| (now.nanos()..=now.after(MAX_RETRY_AFTER).nanos()).contains(end));
        pauses
    }

    /// The window in which the server wants the certificate in a secret renewed (RFC 9773), and when to ask again. `None` if the
    /// server has no such information.
    pub(super) async fn renewal_window(
        &self,
        secret: &str,
    ) -> Result<Option<([Timestamp; 2], Duration)>, OrderError> {
        let Some(id) = self.certificate_id(secret) else { return Ok(None) };
        let asking = Box::pin(async { Ok(self.account(None).await?.renewal_info(&id).await?) });
        let late = |_| instant_acme::Error::Str("it did not respond in time");
        let (info, pause) = match tokio::time::timeout(RENEWAL_INFO_TIMEOUT, asking).await.map_err(late)? {
            Err(OrderError::Server(instant_acme::Error::Unsupported(_))) => return Ok(None),
            answer => answer?,
        };
        let window = [info.suggested_window.start, info.suggested_window.end]
            .map(|time| Timestamp::from_nanos(time.unix_timestamp().saturating_mul(1_000_000_000)));
        Ok((window[0] < window[1]).then_some((window, pause)))
    }

    /// How this server knows the certificate in a secret, if it has issued that.
    fn certificate_id(&self, secret: &str) -> Option<CertificateIdentifier<'static>> {
        let pem =
            self.store.get(secret).filter(|pem| pem.starts_with(&issuer_line(&self.config.directory)))?;
        (&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?).try_into().ok()
    }

    /// Places an order, with a new account if the server has forgotten the stored one.
    async fn new_order(&self, host: &str) -> Result<Order, OrderError> {
        let (identifiers, account) = ([Identifier::Dns(host.to_owned())], self.account(None).await?);
        // Rate limits spare an order that names what it replaces. The server refuses that after an order that a former leader began.
        if let Some(id) = self.certificate_id(&format!("{ACME_CERTIFICATES}{host}")) {
            match account.new_order(&NewOrder::new(&identifiers).replaces(id)).await.map_err(OrderError::from)
            {
                Err(error) if error.retry_after().is_none() => {
                    tracing::debug!(%error, "cannot order the certificate for {host} as a replacement; placing a regular order")
                }
                placed => return placed,
            }
        }
        match account.new_order(&NewOrder::new(&identifiers)).await.map_err(OrderError::from) {
            Err(error) if error.is_problem("accountDoesNotExist") => {
                tracing::warn!(
                    "ingress: the account no longer exists on the ACME server; creating a new one"
                );
                Ok(self.account(Some(account.id())).await?.new_order(&NewOrder::new(&identifiers)).await?)
            }
            placed => placed,
        }
    }

    async fn issue(&self, host: &str) -> Result<String, OrderError> {
        let mut order = Box::pin(self.new_order(host)).await?;
        let answers = self.answer_challenges(&mut order).await?;
        match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => drop(answers),
            Ok(_) => return Err(OrderError::Challenge(challenge_problem(&mut order).await?)),
            Err(instant_acme::Error::Api(problem)) if order.state().status == OrderStatus::Invalid => {
                return Err(OrderError::Challenge(problem.to_string()));
            }
            Err(error) => return Err(error.into()),
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&POLLING).await?;
        Ok(format!("{}{}\n{key}", issuer_line(&self.config.directory), chain.trim_end()))
    }

    /// Lets all nodes answer the challenges of an order, and asks the server to check them.
    async fn answer_challenges(&self, order: &mut Order) -> Result<Vec<Answer<'_>>, OrderError> {
        let (mut authorizations, mut answers) = (order.authorizations(), Vec::new());
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            // The server remembers a check for some time.
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let mut challenge =
                authorization.challenge(ChallengeType::Http01).ok_or(OrderError::NoChallenge)?;
            let (token, answer) =
                (challenge.token.clone(), challenge.key_authorization().as_str().to_owned());
            self.challenges.send_modify(|answers| drop(answers.insert(token.clone(), answer)));
            answers.push(Answer { challenges: &self.challenges, token });
            tokio::time::sleep(CHALLENGE_DELAY).await;
            challenge.set_ready().await?;
        }
        Ok(answers)
    }

    /// The stored account, or a new one if there is none for this server, or only the `forgotten` one.
    async fn account(&self, forgotten: Option<&str>) -> Result<Account, OrderError> {
        let _only_one = self.account.lock().await;
        let builder = Account::builder_with_http(Box::new(self.http()?));
        let stored =
            self.store.get(ACCOUNT_SECRET).and_then(|text| serde_json::from_str::<Value>(&text).ok());
        let stored = stored.filter(|account| account["directory"] == self.config.directory.as_str());
        let stored = stored.filter(|account| account["id"].as_str() != forgotten);
        if let Some(credentials) = stored.and_then(|account| serde_json::from_str(&account.to_string()).ok())
        {
            return Ok(builder.from_credentials(credentials).await?);
        }
        let contact = self.config.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
        let new =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let binding = self
            .store
            .get(BINDING_SECRET)
            .map(|text| external_key(&text).ok_or(OrderError::Binding))
            .transpose()?;
        let created = builder.create(&new, self.config.directory.clone(), binding.as_ref()).await;
        let (account, credentials) = match created.map_err(OrderError::from) {
            Err(error) if error.is_problem("externalAccountRequired") => return Err(OrderError::Binding),
            created => created?,
        };
        self.store
            .set(ACCOUNT_SECRET, &serde_json::to_string(&credentials)?)
            .await
            .map_err(OrderError::Store)?;
        Ok(account)
    }

    fn http(&self) -> Result<Https, OrderError> {
        let wrong = |error: &dyn std::error::Error| OrderError::Directory(error.to_string());
        let url = self.config.directory.parse().map_err(|error| wrong(&error))?;
        let tcp = Outbound(tls_client::tcp());
        let mut connector = match &self.config.authority {
            None => tls_client::connector(tcp, &url).map_err(|error| wrong(&error))?,
            Some(path) => {
                let tls = trusting(path).map_err(|error| OrderError::Authority {
                    path: path.clone(),
                    problem: error.to_string(),
                })?;
                tls_client::Connector::from((tcp, tls))
            }
        };
        connector.enforce_https();
        Ok(Https(Client::builder(TokioExecutor::new()).build(connector), Arc::clone(&self.clock)))
    }
}

/// What the server says about the failed challenge of an order.
async fn challenge_problem(order: &mut Order) -> Result<String, OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let challenges = &authorization.refresh().await?.challenges;
        if let Some(problem) = challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Ok(problem.to_string());
        }
    }
    Ok("no reason given".to_owned())
}

/// Settings for TLS that trust only the authorities in a file.
fn trusting(path: &Path) -> Result<ClientConfig, Box<dyn std::error::Error>> {
    let authorities =
        TrustedCertificates::new(CertificateDer::pem_file_iter(path)?.collect::<Result<_, _>>()?);
    if authorities.is_empty() {
        return Err("it contains no PEM certificate".into());
    }
    Ok(ServerTrust::Authorities(authorities).builder()?.with_no_client_auth())
}

/// Sends the requests of the ACME library.
struct Https(Client<tls_client::Connector<Outbound>, BodyWrapper<Bytes>>, Arc<dyn Clock>);

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let (responding, now) = (self.0.request(request), self.1.now().wall);
        Box::pin(async move {
            let response = responding.await;
            let response = response
                .map_err(|error| instant_acme::Error::Other(root_cause(&error).to_string().into()))?;
            let (status, response) =
                (response.status(), response.map(|body| Limited::new(body, MAX_RESPONSE_BYTES)));
            let is_limited =
                [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&status);
            let pause = response.headers().get(header::RETRY_AFTER).filter(|_| is_limited);
            let Some(retry_after) = pause.and_then(|value| retry_after(value.to_str().ok()?, now)) else {
                return Ok(response.into());
            };
            // The pause holds even if the reason cannot be read.
            let body = response.collect().await.unwrap_or_default().to_bytes();
            let problem = serde_json::from_slice::<instant_acme::Problem>(&body).ok();
            let detail =
                problem.and_then(|problem| problem.detail).unwrap_or_else(|| "try again later".to_owned());
            Err(instant_acme::Error::Other(Box::new(RateLimit { status, detail, retry_after })))
        })
    }
}

/// Reads `Retry-After`: seconds, or a date.
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    let pause = value.parse().map(Duration::from_secs).ok().or_else(|| {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(value).ok()?;
        Some(Timestamp::from_nanos(date.as_second().saturating_mul(1_000_000_000)).since(now))
    });
    Some(pause?.min(MAX_RETRY_AFTER))
}

/// Reads `KEY_ID:HMAC_KEY`. Authorities write the key in either alphabet of base64.
fn external_key(text: &str) -> Option<ExternalAccountKey> {
    let (id, key) = text.trim().rsplit_once(':').filter(|(id, key)| !id.is_empty() && !key.is_empty())?;
    let key = URL_SAFE_NO_PAD.decode(key.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()?;
    Some(ExternalAccountKey::new(id.to_owned(), &key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_seconds_or_a_date_and_at_most_a_week() {
        let now = Timestamp::parse_rfc3339("2026-01-01T00:00:00Z").unwrap();
        for (value, seconds) in [
            ("3600", Some(3_600)),
            ("Thu, 01 Jan 2026 02:00:00 GMT", Some(7_200)),
            ("Wed, 31 Dec 2025 00:00:00 GMT", Some(0)),
            ("18446744073709551615", Some(604_800)),
            ("soon", None),
        ] {
            assert_eq!(retry_after(value, now), seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[test]
    fn an_external_account_needs_an_id_and_a_key() {
        assert!(["id:-_8\n", "urn:id:+/8="].iter().all(|text| external_key(text).is_some()));
        assert!(["-_8", "id:", ":-_8", "id:no key"].iter().all(|text| external_key(text).is_none()));
    }
}
