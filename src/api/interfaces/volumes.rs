//! The way from the leader to the volumes of all nodes, and between these nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use async_trait::async_trait;
use mesita_base::id::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};

use super::sessions::SessionStream;
use crate::ApiError;
use crate::archives::ArchiveId;
use crate::autoscaling::RequestCounts;
use crate::copies::VolumeClaim;
use crate::dumps::LoadSettings;
use crate::secrets::SecretValue;
use crate::transfers::FileAccess;
use crate::volume_orders::{OrderState, TransferError, VolumeOrder};

/// Bytes in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection to the worker of a node.
pub type Connection = Box<dyn Duplex>;

/// Leads a master to the workers of all nodes.
#[async_trait]
pub trait NodeWorkers: Send + Sync {
    /// Passes an order to its agent. `login` is the value of the secret that its store needs.
    async fn order(&self, order: VolumeOrder, login: Option<SecretValue>) -> OrderState;

    /// The same for an order with an encrypted archive. `keys` are the values of its [`VolumeOrder::key_secrets`].
    async fn order_with_keys(
        &self,
        _order: VolumeOrder,
        _login: Option<SecretValue>,
        _keys: Vec<SecretValue>,
    ) -> OrderState {
        OrderState::Failed(TransferError::lasting("these workers know no encrypted archives"))
    }

    /// The same for an order that reads an archive, which may be a dump.
    #[doc(hidden)]
    async fn order_with_load_settings(
        &self,
        order: VolumeOrder,
        login: Option<SecretValue>,
        keys: Vec<SecretValue>,
        _settings: LoadSettings,
    ) -> OrderState {
        match order.key_secrets() {
            [] => self.order(order, login).await,
            _ => self.order_with_keys(order, login, keys).await,
        }
    }

    /// The requests that the ingress beside an agent has answered, and the id of that node.
    ///
    /// # Errors
    /// The node does not answer.
    async fn ingress_requests(&self, agent_id: &str) -> Result<(String, RequestCounts), ApiError>;

    /// Whether the node of an agent has data at these host paths. The answer omits a path that the node cannot examine.
    ///
    /// # Errors
    /// The node does not answer.
    #[doc(hidden)]
    async fn inspect_folders(
        &self,
        _agent_id: &str,
        _paths: Vec<PathBuf>,
    ) -> Result<BTreeMap<PathBuf, bool>, ApiError> {
        Err(ApiError::Unavailable("these workers do not inspect folders".to_owned()))
    }

    /// Waits until this node has its own copy of an image or of files that apps need.
    ///
    /// # Errors
    /// No other master has the archive, or none answers.
    async fn keep_archive(&self, archive: ArchiveId) -> Result<(), ApiError>;

    /// Passes the stream of a client to the file of a backup, and returns what the node answers.
    ///
    /// # Errors
    /// The node does not answer.
    async fn open_file(&self, file: FileAccess, input: SessionStream) -> Result<SessionStream, ApiError>;
}

/// Lets other nodes reach the worker of this one.
#[async_trait]
pub trait OwnWorker: Send + Sync {
    /// Answers a connection until its end. `is_master` says whether the certificate of the peer is that of a master.
    async fn serve(&self, peer: NodeId, is_master: bool, connection: Connection);
}

/// Lets an agent ask its node whether a task would start on the current copies of its volumes.
#[async_trait]
pub trait LaunchGuard: Send + Sync {
    /// Prepares the volumes for a launch on the agent with this work directory.
    ///
    /// # Errors
    /// The task must not start. The text says why, and what to do.
    async fn admit(&self, work_dir: &std::path::Path, claims: &[VolumeClaim]) -> Result<(), String>;
}
