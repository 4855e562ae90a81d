//! Reads the Docker daemon's past events. The client library cannot be used for this, because it fails on event types
//! that only Podman has.

use std::time::Duration;

use mesita_base::time::Timestamp;
use serde_json::Value;

use super::EngineError;
use super::raw_connection::RawConnection;

/// How long the engine may take to list its events.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the list. Docker remembers 256 events.
const MAX_EVENTS_BYTES: usize = 16 << 20;

/// Something that happened in the engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PastEvent {
    /// Such as `die`.
    pub action: String,
    /// The id of the container, image or other object. Empty for the engine itself.
    pub actor: String,
}

/// Lists the events that a query of `GET /events` selects. The query must make the engine end its answer.
///
/// # Errors
/// The engine does not answer, or refuses.
pub async fn past_events(query: &str) -> Result<Vec<PastEvent>, EngineError> {
    let path = format!("/events?{query}");
    let reading = async { Ok(read(&RawConnection::read(&path, MAX_EVENTS_BYTES).await?)) };
    let late = |_| {
        EngineError::Request(format!("Docker did not list its events within {} s", EVENTS_TIMEOUT.as_secs()))
    };
    tokio::time::timeout(EVENTS_TIMEOUT, reading).await.map_err(late)?
}

/// A time as the engine takes it in `since` and `until`: seconds since 1970, with nine decimals. Earlier times become 0.
#[must_use]
pub fn time_parameter(time: Timestamp) -> String {
    let nanos = time.nanos().max(0);
    format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
}

/// Reads one event from each line. A line in an unknown form still counts as an event.
fn read(lines: &[u8]) -> Vec<PastEvent> {
    let event = |line: &[u8]| {
        let event: Value = serde_json::from_slice(line).unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        PastEvent { action: text(&event["Action"]), actor: text(&event["Actor"]["ID"]) }
    };
    lines.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()).map(event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_nine_decimals_and_no_sign() {
        assert_eq!(time_parameter(Timestamp::from_nanos(12_000_000_034)), "12.000000034");
        assert_eq!(time_parameter(Timestamp::from_nanos(-1)), "0.000000000");
    }

    #[test]
    fn every_kind_of_event_can_be_read() {
        let lines = br#"{"Type":"system","Action":"refresh","Actor":null,"scope":"elsewhere"}
            no JSON
            {"Type":"container","Action":"die","Actor":{"ID":"db"}}
        "#;
        let event =
            |action: &str, actor: &str| PastEvent { action: action.to_owned(), actor: actor.to_owned() };
        assert_eq!(read(lines), [event("refresh", ""), event("", ""), event("die", "db")]);
    }
}
