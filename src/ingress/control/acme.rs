//! Orders a certificate from an ACME server (RFC 8555) with an HTTP-01 challenge, and stores it as a secret.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Limited;
use hyper::Request;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient, Identifier,
    NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use mesita_api::config::AcmeConfig;
use mesita_api::marathon::MarathonError;
use mesita_base::text::root_cause;
use mesita_crypto::tls_client;
use mesita_crypto::tls_config::ServerTrust;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::sync::{Mutex, watch};

use super::SecretStore;
use crate::core::certificate::{CertificateError, ServerCertificate};
use crate::core::plan::{ACME_CERTIFICATES, issuer_line};

/// The secret with the account.
const ACCOUNT_SECRET: &str = "ingress/acme/account";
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
    #[error("the ACME server in ingress.acme_directory: {0}")]
    Server(#[from] instant_acme::Error),
    #[error("ingress.acme_directory is not usable: {0}")]
    Directory(String),
    #[error("ingress.acme_authority: {} is not usable: {problem}", path.display())]
    Authority { path: PathBuf, problem: String },
    #[error("the ACME server offers no HTTP-01 challenge")]
    NoChallenge,
    #[error("the ACME server could not check the host ({0}); its name must lead to port 80 of a node")]
    Challenge(String),
    #[error("the ACME server sent no usable certificate: {0}")]
    Certificate(#[from] CertificateError),
    #[error("the account cannot be written: {0}")]
    Account(#[from] serde_json::Error),
    #[error("the cluster did not store the secret: {0}")]
    Store(MarathonError),
    #[error("the ACME server did not finish within {} s", ORDER_TIMEOUT.as_secs())]
    Timeout,
}

/// The answers to pending challenges, by their tokens.
type Challenges = watch::Sender<BTreeMap<String, String>>;

/// The client of an ACME server.
pub(super) struct AcmeClient {
    config: AcmeConfig,
    store: SecretStore,
    challenges: Challenges,
    /// Held while an order reads or creates the account, so that there is only one.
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
    pub(super) fn new(config: AcmeConfig, store: SecretStore, challenges: Challenges) -> Self {
        Self { config, store, challenges, account: Mutex::new(()) }
    }

    /// Orders a certificate for a host, and stores it.
    pub(super) async fn order(&self, host: &str) -> Result<(), OrderError> {
        let issued = tokio::time::timeout(ORDER_TIMEOUT, Box::pin(self.issue(host))).await;
        let pem = issued.map_err(|_| OrderError::Timeout)??;
        ServerCertificate::parse(&pem)?;
        self.store.set(&format!("{ACME_CERTIFICATES}{host}"), &pem).await.map_err(OrderError::Store)
    }

    async fn issue(&self, host: &str) -> Result<String, OrderError> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let mut order = self.account().await?.new_order(&NewOrder::new(&identifiers)).await?;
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

    /// The stored account, or a new one if there is none for this server.
    async fn account(&self) -> Result<Account, OrderError> {
        let _only_one = self.account.lock().await;
        let builder = Account::builder_with_http(Box::new(self.http()?));
        let stored =
            self.store.get(ACCOUNT_SECRET).and_then(|text| serde_json::from_str::<Value>(&text).ok());
        let stored = stored.filter(|account| account["directory"] == self.config.directory.as_str());
        if let Some(credentials) = stored.and_then(|account| serde_json::from_str(&account.to_string()).ok())
        {
            return Ok(builder.from_credentials(credentials).await?);
        }
        let contact = self.config.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
        let new =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder.create(&new, self.config.directory.clone(), None).await?;
        self.store
            .set(ACCOUNT_SECRET, &serde_json::to_string(&credentials)?)
            .await
            .map_err(OrderError::Store)?;
        Ok(account)
    }

    fn http(&self) -> Result<Https, OrderError> {
        let wrong = |error: &dyn std::error::Error| OrderError::Directory(error.to_string());
        let url = self.config.directory.parse().map_err(|error| wrong(&error))?;
        let mut connector = match &self.config.authority {
            None => tls_client::connector(tls_client::tcp(), &url).map_err(|error| wrong(&error))?,
            Some(path) => {
                let tls = trusting(path).map_err(|error| OrderError::Authority {
                    path: path.clone(),
                    problem: error.to_string(),
                })?;
                tls_client::Connector::from((tls_client::tcp(), tls))
            }
        };
        connector.enforce_https();
        Ok(Https(Client::builder(TokioExecutor::new()).build(connector)))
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
    Ok("it gives no reason".to_owned())
}

/// Settings for TLS that trust only the authorities in a file.
fn trusting(path: &Path) -> Result<ClientConfig, Box<dyn std::error::Error>> {
    let mut authorities = RootCertStore::empty();
    for authority in CertificateDer::pem_file_iter(path)? {
        authorities.add(authority?)?;
    }
    if authorities.is_empty() {
        return Err("it contains no certificate in PEM".into());
    }
    Ok(ServerTrust::Authorities(authorities).builder()?.with_no_client_auth())
}

/// Sends the requests of the ACME library.
struct Https(Client<tls_client::Connector<HttpConnector>, BodyWrapper<Bytes>>);

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let responding = self.0.request(request);
        Box::pin(async move {
            let response = responding.await;
            let response = response
                .map_err(|error| instant_acme::Error::Other(root_cause(&error).to_string().into()))?;
            Ok(response.map(|body| Limited::new(body, MAX_RESPONSE_BYTES)).into())
        })
    }
}
