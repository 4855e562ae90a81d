//! Reads the answers of mesita's own routes.

use serde_json::Value;

use crate::ClientError;
use crate::http::Reply;

/// Returns a successful reply. Turns any other reply into an error.
pub fn checked(reply: Reply) -> Result<Reply, ClientError> {
    if reply.is_success() {
        return Ok(reply);
    }
    Err(match reply.status() {
        404 => ClientError::not_found(reply.text()),
        503 => ClientError::no_leader(reply.text()),
        _ => ClientError::new(reply.text()),
    })
}

/// The JSON body of an answer.
///
/// # Errors
/// It does not have the expected form.
pub fn read<T: serde::de::DeserializeOwned>(reply: &Reply) -> Result<T, ClientError> {
    let value: Value = reply.json();
    serde_json::from_value(value)
        .map_err(|error| ClientError::new(format!("the answer cannot be read: {error}")))
}
