//! Keeps the archives of backups in a store with the API of Amazon S3. The crate `rusty-s3` signs the requests.
//!
//! All functions block, and must run on a thread for blocking work.

use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use mesita_api::transfers::Bucket;
use mesita_api::volume_orders::TransferError;
use mesita_base::text::root_cause;
use mesita_crypto::tls_client::{Connector, connector, tcp};
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload};
use rusty_s3::{Credentials, S3Action as _, UrlStyle};
use tokio::runtime::Handle;

use crate::Result;

/// The size of the first parts of an upload. One part is in memory.
const FIRST_PART_BYTES: usize = 16 << 20;
/// The size of the parts doubles after so many. S3 takes 10,000, which then have room for 2 TB.
const PARTS_PER_SIZE: usize = 1_500;
/// How long a request with one part, or the next piece of an answer, may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a signature is valid.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3_600);
/// Most bytes that are read of an answer that is not an archive.
const MAX_ANSWER_BYTES: usize = 64 * 1024;

/// An object in a bucket.
pub struct BucketObject {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    key: String,
    endpoint: String,
    client: Client<Connector<HttpConnector>, Full<Bytes>>,
    runtime: Handle,
}

impl BucketObject {
    /// The object with a name in a bucket. `login` is `ACCESS_KEY:SECRET_KEY`. Nothing is sent yet.
    ///
    /// # Errors
    /// The endpoint or the login is malformed.
    pub fn new(place: &Bucket, name: &str, login: &str) -> Result<Self> {
        let Bucket { endpoint, region, bucket, prefix, secret } = place;
        let malformed = |error: &dyn std::fmt::Display| {
            TransferError::lasting(format!("the endpoint {endpoint} cannot be used: {error}"))
        };
        let (key, secret_key) = login.trim().split_once(':').ok_or_else(|| {
            TransferError::lasting(format!("the secret {secret} must have the form ACCESS_KEY:SECRET_KEY"))
        })?;
        let url = endpoint.parse().map_err(|error| malformed(&error))?;
        let uri: Uri = endpoint.parse().map_err(|error| malformed(&error))?;
        Ok(Self {
            bucket: rusty_s3::Bucket::new(url, UrlStyle::Path, bucket.clone(), region.clone())
                .map_err(|error| malformed(&error))?,
            credentials: Credentials::new(key, secret_key),
            key: format!("{prefix}{name}"),
            endpoint: endpoint.clone(),
            client: Client::builder(TokioExecutor::new())
                .build(connector(tcp(), &uri).map_err(|error| malformed(&error))?),
            runtime: Handle::try_current().map_err(|error| malformed(&error))?,
        })
    }

    /// Uploads what `produce` writes. The object appears only when it is complete.
    ///
    /// # Errors
    /// `produce` has failed, or the store refuses or does not answer.
    pub fn upload<T>(&self, produce: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        let (bucket, login) = (&self.bucket, Some(&self.credentials));
        let url = bucket.create_multipart_upload(login, &self.key).sign(SIGNATURE_LIFETIME);
        let answer = self.text(self.request(Method::POST, url.as_str(), Bytes::new())?)?;
        let begun = CreateMultipartUpload::parse_response(&answer)
            .map_err(|_| self.refusal(StatusCode::OK, &answer))?;
        let mut upload = Upload { object: self, id: begun.upload_id(), part: Vec::new(), tags: Vec::new() };
        let outcome = produce(&mut upload).and_then(|outcome| upload.complete().map(|()| outcome));
        outcome.map_err(|mut error| {
            let url = bucket.abort_multipart_upload(login, &self.key, upload.id).sign(SIGNATURE_LIFETIME);
            if self.request(Method::DELETE, url.as_str(), Bytes::new()).is_err() {
                error.reason.push_str(" (the parts of the upload stay in the bucket)");
            }
            error
        })
    }

    /// Begins to download the object.
    ///
    /// # Errors
    /// The store refuses or does not answer.
    pub fn download(&self) -> Result<impl Read> {
        let url = self.bucket.get_object(Some(&self.credentials), &self.key).sign(SIGNATURE_LIFETIME);
        let body = self.request(Method::GET, url.as_str(), Bytes::new())?.into_body();
        Ok(Download { object: self, body, rest: Bytes::new() })
    }

    /// Removes the object. For S3, a missing one is no error.
    ///
    /// # Errors
    /// The store refuses or does not answer.
    pub fn remove(&self) -> Result<()> {
        let url = self.bucket.delete_object(Some(&self.credentials), &self.key).sign(SIGNATURE_LIFETIME);
        self.request(Method::DELETE, url.as_str(), Bytes::new()).map(drop)
    }

    fn request(&self, method: Method, url: &str, body: Bytes) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(url).header(header::CONTENT_LENGTH, body.len());
        let request =
            request.body(Full::new(body)).map_err(|error| TransferError::lasting(error.to_string()))?;
        let response =
            self.wait(self.client.request(request))?.map_err(|error| self.silence(root_cause(&error)))?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => Err(self.refusal(status, &self.text(response)?)),
        }
    }

    fn text(&self, response: Response<Incoming>) -> Result<String> {
        let body = self.wait(Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect())?;
        Ok(String::from_utf8_lossy(&body.map_err(|error| self.silence(&error))?.to_bytes()).into_owned())
    }

    fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        self.runtime
            .block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, work).await })
            .map_err(|late| self.silence(&late))
    }

    fn silence(&self, cause: &dyn std::fmt::Display) -> TransferError {
        TransferError::passing(format!("{} does not answer: {cause}", self.endpoint))
    }

    /// The rest of an error's document may repeat the signed request.
    fn refusal(&self, status: StatusCode, document: &str) -> TransferError {
        let element = |name: &str| Some(document.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let said: String =
            ["Code", "Message"].into_iter().filter_map(element).map(|text| format!(": {text}")).collect();
        let reason =
            format!("{} answers {status} for s3://{}/{}{said}", self.endpoint, self.bucket.name(), self.key);
        let may_pass = status.is_server_error()
            || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        TransferError { reason, is_lasting: !may_pass }
    }
}

struct Upload<'a> {
    object: &'a BucketObject,
    id: &'a str,
    part: Vec<u8>,
    /// The ETags of the parts that the store has.
    tags: Vec<String>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> Result<()> {
        let BucketObject { bucket, credentials, key, .. } = self.object;
        let number = u16::try_from(self.tags.len() + 1).unwrap_or(u16::MAX);
        let url = bucket.upload_part(Some(credentials), key, number, self.id).sign(SIGNATURE_LIFETIME);
        let response =
            self.object.request(Method::PUT, url.as_str(), std::mem::take(&mut self.part).into())?;
        let tag = response.headers().get(header::ETAG).and_then(|tag| tag.to_str().ok());
        self.tags
            .push(tag.ok_or_else(|| self.object.refusal(response.status(), "<Code>no ETag<"))?.to_owned());
        Ok(())
    }

    fn complete(&mut self) -> Result<()> {
        self.send_part()?;
        let BucketObject { bucket, credentials, key, .. } = self.object;
        let action = bucket.complete_multipart_upload(
            Some(credentials),
            key,
            self.id,
            self.tags.iter().map(String::as_str),
        );
        let url = action.sign(SIGNATURE_LIFETIME);
        let answer =
            self.object.text(self.object.request(Method::POST, url.as_str(), action.body().into())?)?;
        // S3 may report an error after it has sent the status 200.
        let failure = |_| self.object.refusal(StatusCode::INTERNAL_SERVER_ERROR, &answer);
        CompleteMultipartUploadResponse::parse(&answer).map(drop).map_err(failure)
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.part.len() >= FIRST_PART_BYTES << (self.tags.len() / PARTS_PER_SIZE) {
            self.send_part().map_err(io::Error::other)?;
        }
        self.part.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Download<'a> {
    object: &'a BucketObject,
    body: Incoming,
    rest: Bytes,
}

impl Read for Download<'_> {
    fn read(&mut self, data: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(frame) = self.object.wait(self.body.frame()).map_err(io::Error::other)? else {
                return Ok(0);
            };
            let frame = frame.map_err(|error| io::Error::other(self.object.silence(&error)))?;
            self.rest = frame.into_data().unwrap_or_default();
        }
        (&mut self.rest).reader().read(data)
    }
}
