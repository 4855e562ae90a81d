//! Stores secrets in a cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesita_api::secrets::SECRETS_PATH;
use mesita_definitions::check_secret_name;
use serde_json::{Value, json};

use super::client::MarathonClient;
pub use super::secret_value::decoded;
use crate::{ClientError, Result};

/// Returns whether the secret is new.
pub async fn store(services: &MarathonClient, name: &str, value: &[u8]) -> Result<bool> {
    let (client, path, body) = (services.target().client()?, path(name)?, encoded(value));
    let mut reply = client.put(&path, &body).await?;
    let is_new = reply.status() != 409;
    if !is_new {
        reply = client.patch(&path, &body).await?;
    }
    services.check(reply).map(|_| is_new)
}

/// The path of a secret.
pub fn path(name: &str) -> Result<String> {
    check_secret_name(name).map_err(ClientError::usage)?;
    Ok(format!("{SECRETS_PATH}/{name}"))
}

/// The value in the form of the API: a text, or base64 for other data.
pub fn encoded(value: &[u8]) -> Value {
    match std::str::from_utf8(value) {
        Ok(text) => json!({ "value": text }),
        Err(_) => json!({ "base64": STANDARD.encode(value) }),
    }
}
