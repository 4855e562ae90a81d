//! Tells the operator's webhooks when something goes wrong in the cluster, and when that is over.
//!
//! The leader repeats these steps in [`run()`]:
//! 1. `core::observation` lists what is wrong now.
//! 2. `core::incidents` decides which problems have lasted long enough, and which are over.
//! 3. For each [`Receiver`], `core::outbox` compares that with its [`Record`], and queues messages there.
//! 4. The loop stores the record, and `run::webhook` sends its first message. The answer takes that off the record.
//!
//! Receivers and records are secrets of the cluster, so the next leader goes on where this one has stopped, and
//! `mesita alert` needs only the secrets API. This crate judges no metrics, and has no rules that users configure.

mod core;
mod run;

pub use self::core::outbox::Record;
pub use self::core::receiver::{Format, MAX_RECEIVERS, RECEIVERS, Receiver, parse_url};
pub use self::run::{Cluster, run};
