//! Requests whose bodies are streams of records. Each request uses its own connection.

use std::io;

use futures_util::{StreamExt as _, TryStreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use mesita_api::ApiError;
use mesita_api::interfaces::sessions::SessionStream;
use mesita_api::negotiate::RECORDIO;

use super::http::HttpClient;

impl HttpClient {
    /// Sends a POST request that streams `records`, and returns the streamed response. Both streams run concurrently.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the request.
    pub async fn exchange(&self, path: &str, records: SessionStream) -> Result<SessionStream, ApiError> {
        let opening = async { self.checked_stream(self.post_records(path, records).await?).await };
        let response = tokio::time::timeout(self.timeout, opening).await;
        let body = response.map_err(|late| self.unreachable(&late))??.into_body();
        Ok(body.into_data_stream().map_err(io::Error::other).boxed())
    }

    /// Returns when the head of the response has arrived. The records cannot be sent twice, so an earlier request must have
    /// found the token, if one is necessary.
    pub(super) async fn post_records(
        &self,
        path: &str,
        records: SessionStream,
    ) -> Result<Response<Incoming>, ApiError> {
        let request = self
            .identified(Request::post(format!("{}{path}", self.base)))
            .header("Content-Type", RECORDIO)
            .header("Message-Content-Type", "application/json")
            .header("Accept", "application/json");
        let request = request.body(StreamBody::new(records.map_ok(Frame::data)));
        let request = request.map_err(|error| ApiError::Invalid(error.to_string()))?;
        let client = Client::builder(TokioExecutor::new()).build(self.connector.clone());
        client.request(request).await.map_err(|error| self.unreachable(&error))
    }
}
