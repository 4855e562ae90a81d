//! Lets returning agents into the master's loop, a few at a time.

use std::sync::Arc;

use mesita_api::agent_protocol::{FromAgent, from_agent};
use prost::{DecodeError, Message as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum size of the registrations in the loop's queue, in tasks. Further ones wait outside of it. After an election all
/// agents return at once, and commits and calls must not wait behind them. This many take a few milliseconds.
const MAX_WAITING_REGISTRATION_SIZE: u32 = 1_000;
/// An agent costs as much as this many tasks.
const AGENT_SIZE: usize = 5;

#[derive(Clone)]
pub(super) struct RegistrationQueue(Arc<Semaphore>);

impl RegistrationQueue {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_WAITING_REGISTRATION_SIZE as usize)))
    }

    /// Returns a message once the loop has room for it, with that room. Only a registration needs any.
    pub(super) async fn admit(
        &self,
        message: Box<FromAgent>,
    ) -> Result<(Box<FromAgent>, Option<OwnedSemaphorePermit>), DecodeError> {
        let Some(from_agent::Message::Reregister(agent)) = &message.message else {
            return Ok((message, None));
        };
        let size = u32::try_from(AGENT_SIZE + agent.tasks.len())
            .unwrap_or(u32::MAX)
            .min(MAX_WAITING_REGISTRATION_SIZE);
        if let Ok(room) = Arc::clone(&self.0).try_acquire_many_owned(size) {
            return Ok((message, Some(room)));
        }
        // All tasks of the cluster may wait here. Decoded, each takes about twenty times the memory.
        let encoded = message.encode_to_vec();
        drop(message);
        let room = Arc::clone(&self.0).acquire_many_owned(size).await.ok();
        Ok((Box::new(FromAgent::decode(&encoded[..])?), room))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use mesita_api::agent_protocol::{Pong, Reregister};
    use mesita_api::v1;

    use super::*;

    fn registration(tasks: usize) -> Box<FromAgent> {
        let tasks =
            (0..tasks).map(|number| v1::Task { name: number.to_string(), ..Default::default() }).collect();
        let message = Some(from_agent::Message::Reregister(Reregister { tasks, ..Default::default() }));
        Box::new(FromAgent { message })
    }

    #[test]
    fn a_huge_registration_waits_unchanged_and_only_other_messages_overtake_it() {
        let queue = RegistrationQueue::new();
        let first = queue.admit(registration(1)).now_or_never().expect("there is room");
        let mut huge = Box::pin(queue.admit(registration(5_000)));
        assert!(huge.as_mut().now_or_never().is_none());
        assert!(queue.admit(registration(1)).now_or_never().is_none());
        let pong = FromAgent { message: Some(from_agent::Message::Pong(Pong {})) };
        assert!(queue.admit(Box::new(pong)).now_or_never().is_some());
        drop(first);
        let (message, room) = huge.now_or_never().expect("its turn").expect("decoded");
        assert!(message == registration(5_000));
        assert!(queue.admit(registration(1)).now_or_never().is_none());
        drop(room);
        assert!(queue.admit(registration(1)).now_or_never().is_some());
    }
}
