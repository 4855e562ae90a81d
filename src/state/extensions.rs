//! Command and snapshot fields added after 0.3.0.
//!
//! `mesita` exports the generated messages, so a new field there would break users' struct literals. Protobuf allows
//! appending fields to an encoded message, and a decoder skips unknown fields. So these fields are encoded after the
//! generated message, and decoded from the same bytes. Their tags start at 100, above all tags in `service.proto`.

use std::collections::BTreeMap;

use prost::Message;

use crate::CapacityHold;

/// The additional fields of `mesita.service.Command`. Since version 14 of the registry's commands.
#[derive(Clone, PartialEq, Message)]
pub(super) struct CommandExtension {
    /// [`Plan::kept_tasks`](crate::Plan::kept_tasks) of a plan without a release.
    #[prost(btree_map = "string, string", tag = "100")]
    pub(super) kept_tasks: BTreeMap<String, String>,
    /// [`Command::HoldCapacity`](crate::Command::HoldCapacity), if the generated message has no command.
    #[prost(message, repeated, tag = "101")]
    pub(super) capacity_holds: Vec<CapacityHold>,
    /// [`Command::Previews`](crate::Command::Previews) as JSON, if the generated message has no command.
    #[prost(string, tag = "102")]
    pub(super) preview_change: String,
}

/// The additional fields of `mesita.service.State`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StateExtension {
    #[prost(message, repeated, tag = "100")]
    pub(super) capacity_holds: Vec<CapacityHold>,
    /// [`Previews`](crate::Previews) as JSON.
    #[prost(string, tag = "101")]
    pub(super) previews: String,
}
