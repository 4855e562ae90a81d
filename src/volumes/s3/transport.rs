//! Sends `object_store` requests with mesita's HTTP client, and determines which failures are transient.
//!
//! `Content-MD5` and the signature are added here for each attempt. Buckets with Object Lock require a checksum, and
//! unlike the library's checksums, this one is supported by every S3 implementation.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Method, Request, StatusCode, header};
use md5::{Digest as _, Md5};
use mesita_api::transfers::Bucket;
use mesita_api::volume_orders::TransferError;
use mesita_base::text::root_cause;
use mesita_crypto::proxy::{self, AnyError, Matcher};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, RetryConfig, StaticCredentialProvider};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use url::Url;

use crate::{ProgressMeter, Result};

/// How long a request may take for each [`BYTES_PER_TIMEOUT`] of its body, and how long the next piece of a download may.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const BYTES_PER_TIMEOUT: usize = 16 << 20;
/// Most bytes of an answer that is not an object. Some stores list 10,000 objects at once.
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// The codes of errors with a status below 500 after which the same request may succeed.
const TRANSIENT_CODES: [&str; 4] = ["RequestTimeout", "BadDigest", "IncompleteBody", "OperationAborted"];

/// The way to one object. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    /// Its endpoint is in the form in which it is signed.
    place: Bucket,
    key: String,
    login: Arc<AwsCredential>,
    proxies: Arc<Matcher>,
    meter: ProgressMeter,
}

/// What the store has answered.
enum Answer {
    Accepted(HttpResponse),
    Refused(HttpError),
}

impl Transport {
    pub(super) fn new(
        place: &Bucket,
        key: &str,
        login: &str,
        proxies: Matcher,
        meter: &ProgressMeter,
    ) -> Result<Self> {
        let Bucket { endpoint, region, bucket, secret, .. } = place;
        let unusable =
            |cause: &str| TransferError::lasting(format!("cannot use the endpoint {endpoint}: {cause}"));
        // The signer panics if one of these does not fit into a header.
        let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        let url = Url::parse(endpoint).map_err(|error| unusable(&error.to_string()))?;
        if !["http", "https"].contains(&url.scheme()) || !is_word(region) || !is_word(bucket) {
            return Err(unusable(
                "it must start with https:// or http://, and the region and bucket must be plain names",
            ));
        }
        let (keys, token) = login.trim().split_once('\n').unwrap_or((login, ""));
        let keys = keys.trim().split_once(':').filter(|(id, _)| is_word(id) && is_word(token.trim()));
        let (id, secret_key) = keys.ok_or_else(|| {
            TransferError::lasting(format!(
                "the secret {secret} must have the format ACCESS_KEY:SECRET_KEY, optionally with a session \
                 token on a second line"
            ))
        })?;
        let token = Some(token.trim().to_owned()).filter(|token| !token.is_empty());
        let is_local = url.host_str().is_some_and(mesita_crypto::proxy::is_loopback);
        let endpoint = url.origin().ascii_serialization() + url.path().trim_end_matches('/');
        Ok(Self {
            place: Bucket { endpoint, ..place.clone() },
            key: key.to_owned(),
            login: Arc::new(AwsCredential {
                key_id: id.to_owned(),
                secret_key: secret_key.to_owned(),
                token,
            }),
            proxies: Arc::new(if is_local { Matcher::builder().build() } else { proxies }),
            meter: meter.clone(),
        })
    }

    pub(super) fn store(&self, retries: RetryConfig) -> Result<AmazonS3> {
        // Without a login of its own, the library would look for that of the machine.
        let unused = AwsCredential { key_id: String::new(), secret_key: String::new(), token: None };
        AmazonS3Builder::new()
            .with_endpoint(&self.place.endpoint)
            .with_bucket_name(&self.place.bucket)
            .with_credentials(Arc::new(StaticCredentialProvider::new(unused)))
            .with_skip_signature(true)
            .with_disable_bulk_delete(true)
            .with_retry(retries)
            .with_http_connector(self.clone())
            .build()
            .map_err(|error| TransferError::lasting(error.to_string()))
    }

    /// The ids of the unfinished uploads of the object. The library does not have this request.
    pub(super) async fn open_uploads(&self) -> Result<Vec<String>> {
        let Bucket { endpoint, bucket, .. } = &self.place;
        let url = format!(
            "{endpoint}/{bucket}?prefix={}&uploads=",
            utf8_percent_encode(&self.key, NON_ALPHANUMERIC)
        );
        let listed = async {
            let answer = self.call(Request::get(url).body(HttpRequestBody::empty())?).await?;
            Ok::<_, AnyError>(answer.into_body().bytes().await?)
        };
        let document = listed.await.map_err(|error| self.failure(&*error))?;
        // All keys begin with that of the object, and the name of an archive has no character that XML escapes.
        let name = self.key.rsplit('/').next();
        let is_own = |upload: &&str| element(upload, "Key").is_some_and(|key| key.rsplit('/').next() == name);
        let document = String::from_utf8_lossy(&document);
        let uploads = document.split("<Upload>").skip(1).filter(is_own);
        Ok(uploads.filter_map(|upload| element(upload, "UploadId")).map(str::to_owned).collect())
    }

    /// The error for the user that is behind one of the library.
    pub(super) fn failure(&self, error: &(dyn Error + 'static)) -> TransferError {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        causes.find_map(|cause| cause.downcast_ref::<TransferError>()).cloned().unwrap_or_else(|| {
            TransferError::passing(format!(
                "no valid response from {}: {}",
                self.place.endpoint,
                root_cause(error)
            ))
        })
    }

    /// Sends a request once. An error means that no answer has come.
    async fn attempt(&self, request: HttpRequest) -> std::result::Result<Answer, AnyError> {
        let is_download = request.method() == Method::GET && request.uri().query().is_none();
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        if [Method::PUT, Method::POST].contains(&head.method) {
            head.headers.insert(header::CONTENT_LENGTH, body.len().into());
        }
        if head.method == Method::PUT {
            head.headers.insert("content-md5", STANDARD.encode(Md5::digest(&body)).try_into()?);
        }
        let mut request = HttpRequest::from_parts(head, HttpRequestBody::empty());
        let signer = AwsAuthorizer::new(&self.login, "s3", &self.place.region).with_sign_payload(false);
        signer.try_authorize(&mut request, None)?;
        let proxy = self.proxies.intercept(request.uri());
        let request = request.map(|_| Full::new(body).map_err(|never| match never {}).boxed_unsync());
        let (response, connection) = proxy::send(request, proxy.as_ref()).await?;
        let (head, body) = response.into_parts();
        if is_download && head.status.is_success() {
            let body = body.map_err(move |error| {
                // The closure owns the connection, which must stay open while the body is read.
                let _ = &connection;
                HttpError::new(HttpErrorKind::Interrupted, error)
            });
            return Ok(Answer::Accepted(HttpResponse::from_parts(head, HttpResponseBody::new(body))));
        }
        let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await?.to_bytes();
        let document = String::from_utf8_lossy(&body);
        // S3 may report an error after it has sent the status 200.
        if !head.status.is_success() || document.contains("<Error>") {
            return Ok(Answer::Refused(self.refusal(head.status, &document)));
        }
        Ok(Answer::Accepted(HttpResponse::from_parts(head, body.into())))
    }

    /// The error for a refusal. It has only the code and the message, because the rest of the document may repeat the signed request.
    fn refusal(&self, status: StatusCode, document: &str) -> HttpError {
        let Bucket { endpoint, bucket, .. } = &self.place;
        let code = element(document, "Code");
        let said: String =
            code.into_iter().chain(element(document, "Message")).flat_map(|text| [": ", text]).collect();
        let reason = format!("{endpoint} responded with {status} for s3://{bucket}/{}{said}", self.key);
        let is_transient = status.is_success()
            || status.is_server_error()
            || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
            || code.is_some_and(|code| TRANSIENT_CODES.contains(&code));
        // The library repeats requests of the first kind. An upload that the store has forgotten must begin anew.
        let kind = if is_transient { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
        HttpError::new(
            kind,
            TransferError { reason, is_lasting: !is_transient && code != Some("NoSuchUpload") },
        )
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        // Cancelled work still aborts its upload.
        if request.method() != Method::DELETE {
            self.meter.advance(0).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        let route = proxy::route(request.uri(), self.proxies.intercept(request.uri()).as_ref());
        let periods = request.body().content_length().div_ceil(BYTES_PER_TIMEOUT).max(1);
        let timeout = REQUEST_TIMEOUT * u32::try_from(periods).unwrap_or(u32::MAX);
        let answer = tokio::time::timeout(timeout, self.attempt(request)).await;
        match answer.unwrap_or_else(|late| Err(late.into())) {
            Ok(Answer::Accepted(response)) => Ok(response),
            Ok(Answer::Refused(refusal)) => Err(refusal),
            Err(error) => {
                let silence =
                    TransferError::passing(format!("{route} is not responding: {}", root_cause(&*error)));
                Err(HttpError::new(HttpErrorKind::Request, silence))
            }
        }
    }
}

/// The text of the first element with this name.
fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
