//! The places of backups, and how users write them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What follows `.tar` in the name of an archive that is compressed and encrypted.
pub const ENCRYPTED_SUFFIX: &str = ".zst.age";
/// What precedes `.tar` in the name of an archive with a dump.
pub const DUMP_SUFFIX: &str = ".dump";

/// Where backups are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum BackupStore {
    /// A directory of a node.
    Node {
        /// The name of the node.
        node: String,
        /// The id of its agent. The cluster fills it in.
        #[serde(default)]
        agent_id: String,
        /// An absolute path. Without one, the backups are in the data directory of the node.
        directory: Option<String>,
    },
    /// A bucket of a store that has the API of Amazon S3.
    S3(Bucket),
}

/// A place in an S3 bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Bucket {
    /// The URL of the store.
    pub endpoint: String,
    /// Its region.
    pub region: String,
    /// The name of the bucket.
    pub bucket: String,
    /// The beginning of the keys: empty, or a text that ends with a slash.
    #[serde(default)]
    pub prefix: String,
    /// The secret of the cluster with `ACCESS_KEY:SECRET_KEY`.
    pub secret: String,
}

/// The archive of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupFile {
    /// Where it is kept.
    pub store: BackupStore,
    /// Its name there.
    pub name: String,
}

impl BackupFile {
    /// Whether its name is that of a dump.
    #[must_use]
    pub fn is_dump(&self) -> bool {
        self.name.rsplit_once(".tar").is_some_and(|(stem, _)| stem.ends_with(DUMP_SUFFIX))
    }

    /// Whether it is encrypted. The name decides, so that no plain archive can take the place of such a one.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.name.ends_with(ENCRYPTED_SUFFIX)
    }
}

impl BackupStore {
    /// Reads `node:NAME`, `node:NAME:DIRECTORY` or `s3://BUCKET/PREFIX`. The other values are for a bucket.
    #[must_use]
    pub fn parse(typed: &str, endpoint: Option<&str>, region: &str, secret: &str) -> Option<Self> {
        if let Some(rest) = typed.strip_prefix("node:") {
            let (node, directory) = rest.split_once(':').unwrap_or((rest, ""));
            let directory = Some(directory.to_owned()).filter(|directory| !directory.is_empty());
            return (!node.is_empty()).then(|| Self::Node {
                node: node.to_owned(),
                agent_id: String::new(),
                directory,
            });
        }
        let mut parts = typed.strip_prefix("s3://")?.split('/');
        Some(Self::S3(Bucket {
            endpoint: endpoint.map_or_else(|| format!("https://s3.{region}.amazonaws.com"), str::to_owned),
            region: region.to_owned(),
            bucket: parts.next().filter(|bucket| !bucket.is_empty())?.to_owned(),
            prefix: parts.filter(|part| !part.is_empty()).map(|part| format!("{part}/")).collect(),
            secret: secret.to_owned(),
        }))
    }

    /// Why no cluster could use it.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Node { directory: Some(directory), .. } if !directory.starts_with('/') => {
                Some(format!("the directory {directory:?} of a node must be an absolute path"))
            }
            Self::S3(Bucket { endpoint, .. })
                if !["http://", "https://"].iter().any(|scheme| endpoint.starts_with(scheme))
                    || endpoint.contains('@') =>
            {
                Some(
                    "the endpoint of a store must be a URL with http:// or https://, and without a password"
                        .to_owned(),
                )
            }
            _ => None,
        }
    }

    /// Whether both are the same place. The agent of a node and the login of a bucket may change.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        let is_other_service =
            matches!((self, other), (Self::S3(own), Self::S3(other)) if own.endpoint != other.endpoint);
        !is_other_service && self.to_string() == other.to_string()
    }
}

impl fmt::Display for BackupStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { node, directory: None, .. } => write!(f, "node:{node}:"),
            Self::Node { node, directory: Some(directory), .. } => {
                write!(f, "node:{node}:{}/", directory.trim_end_matches('/'))
            }
            Self::S3(Bucket { bucket, prefix, .. }) => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

impl fmt::Display for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.store, self.name)
    }
}
