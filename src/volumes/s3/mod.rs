//! Stores backup archives in S3-compatible object storage. The `object_store` crate implements the protocol and retries
//! failed requests; `transport` sends them.
//!
//! All functions block, and must run on a blocking thread.

mod repository;
#[cfg(test)]
mod tests;
mod transport;

use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use mesita_api::transfers::Bucket;
use mesita_api::volume_orders::{DataSize, TransferError};
use mesita_crypto::proxy;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{BackoffConfig, GetOptions, GetRange, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use tokio::runtime::Handle;

pub(crate) use self::repository::BucketDirectory;
use self::transport::{REQUEST_TIMEOUT, Transport};
use crate::{ProgressMeter, Result};

/// The size of the parts of an upload, unless it needs larger ones. One part is in memory.
const MIN_PART_BYTES: usize = 16 << 20;
/// The most parts that S3 takes.
const MAX_PARTS: usize = 10_000;
/// What an archive needs for a file besides its content: headers, a long name and padding.
const BYTES_PER_FILE: u64 = 3_072;
/// How a request is repeated. After that, the leader repeats the whole step.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(10),
        base: 3.0,
    },
    max_retries: 8,
    retry_timeout: Duration::from_secs(600),
};

/// An object in a bucket.
pub struct BucketObject {
    store: AmazonS3,
    key: Path,
    transport: Transport,
    min_part_bytes: usize,
    runtime: Handle,
}

impl BucketObject {
    /// The object with a name in a bucket. `login` is `ACCESS_KEY:SECRET_KEY`, and may have a session token in a second line.
    /// `meter` cancels the requests. Nothing is sent yet.
    ///
    /// # Errors
    /// The place or the login is malformed.
    pub fn new(place: &Bucket, name: &str, login: &str, meter: &ProgressMeter) -> Result<Self> {
        let key = key_of(&format!("{}{name}", place.prefix))?;
        Self::with(Transport::new(place, key.as_ref(), login, proxy::configured(), meter)?, key, RETRIES)
    }

    fn with(transport: Transport, key: Path, retries: RetryConfig) -> Result<Self> {
        let runtime = Handle::try_current().map_err(|error| TransferError::lasting(error.to_string()))?;
        Ok(Self { store: transport.store(retries)?, key, transport, min_part_bytes: MIN_PART_BYTES, runtime })
    }

    /// Uploads what `produce` writes: an archive of files with this size. The object appears only when it is complete.
    ///
    /// # Errors
    /// `produce` has failed, or the store refuses or does not answer.
    pub fn upload<T>(&self, size: DataSize, produce: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        let id = self.wait(self.store.create_multipart(&self.key))?;
        self.abort_uploads(Some(&id));
        let part_bytes = part_bytes(size).max(self.min_part_bytes);
        let mut upload =
            Upload { object: self, id, part_bytes, part: Vec::new(), sent: Vec::new(), failure: None };
        let outcome = produce(&mut upload).and_then(|outcome| upload.complete().map(|()| outcome));
        outcome.map_err(|mut error| {
            if self.wait(self.store.abort_multipart(&self.key, &upload.id)).is_err() {
                error.reason.push_str(" (the uploaded parts remain in the bucket)");
            }
            error
        })
    }

    /// Begins to download the object. If the download breaks off, it continues at that byte.
    ///
    /// # Errors
    /// The store refuses or does not answer.
    pub fn download(&self) -> Result<impl Read> {
        let found = self.wait(self.store.get(&self.key))?;
        let tag = found.meta.e_tag.clone();
        let rest = Bytes::new();
        Ok(Download { object: self, tag, body: found.into_stream(), rest, received: 0, requested_at: 0 })
    }

    /// The objects whose keys begin with this one and a slash, without that beginning.
    ///
    /// # Errors
    /// The store refuses or does not answer.
    pub fn list_below(&self) -> Result<Vec<String>> {
        let all: Vec<_> = self.wait(self.store.list(Some(&self.key)).try_collect())?;
        let prefix = format!("{}/", self.key);
        Ok(all
            .iter()
            .filter_map(|one| one.location.as_ref().strip_prefix(&prefix))
            .map(str::to_owned)
            .collect())
    }

    /// The names of the objects in the same directory as this one.
    ///
    /// # Errors
    /// The object storage rejects the request or does not respond.
    pub fn list_siblings(&self) -> Result<Vec<String>> {
        let directory = key_of(&format!("{}/..", self.key))?;
        let objects = self.wait(self.store.list_with_delimiter(Some(&directory)))?.objects;
        Ok(objects.iter().filter_map(|one| one.location.filename()).map(str::to_owned).collect())
    }

    /// Removes the object, and unfinished uploads of it. For S3, a missing one is no error.
    ///
    /// # Errors
    /// The store refuses or does not answer.
    pub fn remove(&self) -> Result<()> {
        self.wait(self.store.delete(&self.key))?;
        self.abort_uploads(None);
        Ok(())
    }

    /// Aborts the uploads of this object that a crash or a lost answer has left. Not every login may list them.
    fn abort_uploads(&self, except: Option<&String>) {
        let aborted = self.runtime.block_on(self.transport.open_uploads()).and_then(|ids| {
            let mut others = ids.iter().filter(|id| Some(*id) != except);
            others.try_for_each(|id| self.wait(self.store.abort_multipart(&self.key, id)))
        });
        if let Err(error) = aborted {
            tracing::warn!("parts of interrupted uploads may remain in the bucket: {error}");
        }
    }

    fn wait<T>(&self, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        self.runtime.block_on(work).map_err(|error| self.transport.failure(&error))
    }
}

/// The key of an object. As in a URL, `.` and `..` are no names.
fn key_of(typed: &str) -> Result<Path> {
    let mut parts = Vec::new();
    for part in typed.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    Path::parse(parts.join("/"))
        .map_err(|error| TransferError::lasting(format!("{typed:?} is not a valid object key: {error}")))
}

/// The size that all parts but the last must have, as Cloudflare R2 demands. It leaves room for twice the expected archive.
fn part_bytes(size: DataSize) -> usize {
    let expected = size.bytes.saturating_add(size.files.saturating_mul(BYTES_PER_FILE));
    usize::try_from(expected).unwrap_or(usize::MAX).div_ceil(MAX_PARTS / 2)
}

/// A multipart upload.
struct Upload<'a> {
    object: &'a BucketObject,
    id: String,
    part_bytes: usize,
    part: Vec<u8>,
    sent: Vec<PartId>,
    /// Why a part is missing. No later one may take its place.
    failure: Option<TransferError>,
}

impl Upload<'_> {
    fn send_part(&mut self) -> Result<()> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let BucketObject { store, key, .. } = self.object;
        let part = std::mem::take(&mut self.part);
        let sent = self.object.wait(store.put_part(key, &self.id, self.sent.len(), part.into()));
        if let Err(error) = &sent {
            self.failure = Some(error.clone());
        }
        self.sent.push(sent?);
        Ok(())
    }

    fn complete(&mut self) -> Result<()> {
        self.send_part()?;
        let BucketObject { store, key, .. } = self.object;
        let parts = std::mem::take(&mut self.sent);
        self.object.wait(store.complete_multipart(key, &self.id, parts)).map(drop)
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.part.len() == self.part_bytes {
            self.send_part().map_err(io::Error::other)?;
        }
        self.part.write(&data[..data.len().min(self.part_bytes - self.part.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A download that resumes after a failure. The library can do that, too, but it counts its attempts and their time from the
/// first byte, and notices no stall.
struct Download<'a> {
    object: &'a BucketObject,
    /// The version of the object.
    tag: Option<String>,
    body: BoxStream<'static, object_store::Result<Bytes>>,
    rest: Bytes,
    received: u64,
    /// The byte at which `body` began.
    requested_at: u64,
}

impl Download<'_> {
    fn next_bytes(&mut self) -> Result<Option<Bytes>> {
        let BucketObject { store, key, transport, runtime, .. } = self.object;
        loop {
            let error = match runtime
                .block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, self.body.next()).await })
            {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(bytes))) => return Ok(Some(bytes)),
                Ok(Some(Err(error))) => transport.failure(&error),
                Err(late) => transport.failure(&late),
            };
            // A request that has brought no byte is not repeated.
            if error.is_lasting || self.requested_at == self.received {
                return Err(error);
            }
            self.requested_at = self.received;
            let range = Some(GetRange::Offset(self.received));
            let if_match = self.tag.clone();
            let rest = store.get_opts(key, GetOptions { range, if_match, ..GetOptions::default() });
            self.body = self.object.wait(rest)?.into_stream();
        }
    }
}

impl Read for Download<'_> {
    fn read(&mut self, data: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(bytes) = self.next_bytes().map_err(io::Error::other)? else { return Ok(0) };
            self.received += bytes.len() as u64;
            self.rest = bytes;
        }
        (&mut self.rest).reader().read(data)
    }
}
