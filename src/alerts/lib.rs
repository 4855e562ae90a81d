//! Tells the operator's webhooks when something goes wrong in the cluster, and when that is over.
//!
//! The leading master repeats these steps in [`run()`]:
//! 1. `core::observation` lists what is wrong now.
//! 2. `core::incidents` decides which problems have lasted long enough, and which are over.
//! 3. For each webhook ([`Receiver`]), `core::outbox` queues a message about each incident that has begun or ended. The queue
//!    and the announced incidents are the [`Record`] of the receiver.
//! 4. The loop stores the record, and `run::webhook` sends the oldest message. A confirmation removes it from the queue.
//!
//! Receivers and records are secrets of the cluster, so the next leader goes on where this one has stopped, and
//! `mesita alert` needs only the secrets API. This crate judges no metrics, and has no rules that users configure.

mod core;
mod run;

pub use self::core::outbox::Record;
pub use self::core::receiver::{Format, MAX_RECEIVERS, RECEIVERS, Receiver, UrlError, parse_url};
pub use self::run::{Cluster, run};
