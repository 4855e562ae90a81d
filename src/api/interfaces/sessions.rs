//! The way from a client into a running task on any node, below `/mesita/v1/sessions`: for `exec`, `cp`, `top` and the input
//! of `run`.
//!
//! A session is one request whose body and response are streams. The master that gets it checks the caller
//! ([`SessionsApi`]), and passes both streams over its link to the node of the task ([`OwnSessions`]). Only client and node
//! read them (`mesita_agent::containerizer::remote`).

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use mesita_base::id::NodeId;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::access::Permissions;

/// The path of this API. Its query is a [`SessionTask`].
pub const PATH: &str = crate::http_names::SESSIONS_PATH;

/// One direction of a session.
pub type SessionStream = BoxStream<'static, io::Result<Bytes>>;

/// The task that a session leads to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTask {
    /// The id of its agent.
    pub agent: String,
    /// The id of its framework.
    pub framework: String,
    /// Its own id.
    pub task: String,
}

/// Leads clients to tasks. Every master implements this interface.
#[async_trait]
pub trait SessionsApi: Send + Sync {
    /// Passes `input` to the node of a task, and returns what that answers. Dropping the answer ends the session.
    ///
    /// # Errors
    /// The caller may not enter the task, or its node does not answer.
    async fn open(
        &self,
        task: SessionTask,
        caller: &Permissions,
        input: SessionStream,
    ) -> Result<SessionStream, ApiError>;
}

/// Lets masters reach into the tasks of this node.
pub trait OwnSessions: Send + Sync {
    /// Answers a session that a master passes on.
    fn serve(&self, master: NodeId, input: SessionStream) -> SessionStream;
}
