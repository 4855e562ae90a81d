//! Stores the files of a restic repository in a bucket.

use std::ops::Range;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use mesita_api::transfers::Bucket;
use mesita_api::volume_orders::TransferError;
use mesita_crypto::proxy;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig};

use super::transport::{REQUEST_TIMEOUT, Transport};
use super::{BucketObject, RETRIES, key_of};
use crate::restic::storage::Storage;
use crate::{ProgressMeter, Result};

/// A restore goes on without a lock if the bucket is full, and a renewal is repeated anyway.
const LOCK_RETRIES: RetryConfig = RetryConfig { max_retries: 2, ..RETRIES };

/// The objects below a key.
pub(crate) struct BucketDirectory(BucketObject);

impl BucketDirectory {
    /// As [`BucketObject::new`].
    pub(crate) fn new(place: &Bucket, name: &str, login: &str, meter: &ProgressMeter) -> Result<Self> {
        BucketObject::new(place, name, login, meter).map(Self)
    }

    /// The same directory for its locks. Nothing cancels its requests, and it gives up sooner.
    pub(crate) fn for_locks(place: &Bucket, name: &str, login: &str) -> Result<Self> {
        let key = key_of(&format!("{}{name}", place.prefix))?;
        let transport =
            Transport::new(place, key.as_ref(), login, proxy::configured(), &ProgressMeter::default())?;
        BucketObject::with(transport, key, LOCK_RETRIES).map(Self)
    }

    fn key(&self, path: &str) -> Result<Path> {
        key_of(&format!("{}/{path}", self.0.key))
    }
}

impl Storage for BucketDirectory {
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let key = self.key(directory)?;
        let objects: Vec<ObjectMeta> = if directory.is_empty() {
            self.0.wait(self.0.store.list_with_delimiter(Some(&key)))?.objects
        } else {
            self.0.wait(self.0.store.list(Some(&key)).try_collect())?
        };
        let prefix = format!("{}/", self.0.key);
        let with_path =
            |one: &ObjectMeta| Some((one.location.as_ref().strip_prefix(&prefix)?.to_owned(), one.size));
        Ok(objects.iter().filter_map(with_path).collect())
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let BucketObject { store, transport, runtime, .. } = &self.0;
        let options = GetOptions { range: range.clone().map(GetRange::Bounded), ..GetOptions::default() };
        let mut body = self.0.wait(store.get_opts(&self.key(path)?, options))?.into_stream();
        let mut content = Vec::new();
        loop {
            let next =
                runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, body.try_next()).await });
            match next.map_err(|late| transport.failure(&late))?.map_err(|error| transport.failure(&error))? {
                Some(piece) => content.extend_from_slice(&piece),
                None => break,
            }
        }
        if range.is_some_and(|range| range.end - range.start != content.len() as u64) {
            return Err(TransferError::lasting(format!("{path} in the repository is truncated")));
        }
        Ok(content.into())
    }

    fn write(&self, path: &str, content: Bytes) -> Result<()> {
        self.0.wait(self.0.store.put(&self.key(path)?, content.into())).map(drop)
    }

    fn remove(&self, path: &str) -> Result<()> {
        self.0.wait(self.0.store.delete(&self.key(path)?))
    }
}
