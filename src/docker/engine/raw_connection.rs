//! Sends the Docker requests that the client library does not support: build requests (which it supports only with a
//! feature that adds 16 more crates), terminal requests, and requests whose responses differ between Docker and Podman.

use std::io;
use std::sync::Arc;

use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::{Request, Response};
use mesita_crypto::http_connection::Body;

use super::EngineError;
use super::deadlines::LimitedConnection;
use super::transport::Transport;
use super::whole_images::chunks;

/// A connection to the engine. When it is dropped, the engine cancels what it does for it. A connection that was
/// upgraded to another protocol continues.
pub struct RawConnection {
    http: LimitedConnection,
    transport: Arc<Transport>,
    /// What precedes each path: the version of the API.
    prefix: String,
}

impl RawConnection {
    /// Connects to the engine.
    ///
    /// # Errors
    /// No engine answers. The text names its address.
    pub async fn open() -> Result<Self, EngineError> {
        let transport = Transport::of_process()?;
        let prefix = transport.prefix(transport.agreement().await?);
        let http = transport.open().await;
        Ok(Self { http: http.map_err(|error| transport.absent(&error))?, transport, prefix })
    }

    /// Sends a GET request. `path` also has the parameters of the query.
    ///
    /// # Errors
    /// The path is not valid, or the engine does not answer.
    pub async fn get(&mut self, path: &str) -> Result<Response<Incoming>, EngineError> {
        let path = format!("{}{path}", self.prefix);
        self.transport.get(&mut self.http, &path).await.map_err(|error| silent(&error))
    }

    /// Reads the response to one GET request on a new connection.
    ///
    /// # Errors
    /// The engine does not respond, reports an error, or sends more than `max_bytes`.
    pub(super) async fn read(path: &str, max_bytes: usize) -> Result<Bytes, EngineError> {
        let mut connection = Self::open().await?;
        let response = connection.get(path).await?;
        if !response.status().is_success() {
            return Err(EngineError::Request(format!("Docker responded with {}", response.status())));
        }
        let body = Limited::new(response.into_body(), max_bytes).collect().await;
        Ok(body.map_err(|error| EngineError::Request(error.to_string()))?.to_bytes())
    }

    /// Sends a POST request. `path` also has the parameters of the query.
    ///
    /// # Errors
    /// The path or a header is not valid, or the engine does not answer.
    pub async fn post(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, EngineError> {
        self.post_body(path, headers, Full::new(body).map_err(|never| match never {}).boxed_unsync()).await
    }

    /// Sends a POST request whose body is the rest of a file.
    ///
    /// # Errors
    /// Those of [`RawConnection::post`], or the file cannot be read.
    pub async fn post_file(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        file: std::fs::File,
    ) -> Result<Response<Incoming>, EngineError> {
        self.post_body(path, headers, Body::new(StreamBody::new(chunks(file).map_ok(Frame::data)))).await
    }

    async fn post_body(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Result<Response<Incoming>, EngineError> {
        let mut request =
            Request::post(format!("{}{path}", self.prefix)).header("host", self.transport.host());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body).map_err(|error| EngineError::Request(error.to_string()))?;
        self.http.send(request).await.map_err(|error| silent(&error))
    }
}

fn silent(error: &io::Error) -> EngineError {
    EngineError::Request(format!("Docker did not respond: {error}"))
}
