//! Decides which framework is offered which resources (Mesos hierarchical allocator, dominant resource fairness).
//!
//! The allocator charges resources to a framework and role as soon as it offers them. Each allocation looks only at
//! the agents on which something has changed. Other frameworks get declined resources at once; the framework that
//! declined them gets them again after the allocation interval at the earliest. [`Allocator::explain`] says why a
//! framework gets no offer.
//!
//! `cycle` offers an agent first to the roles that have less than their guarantees, and then to all, in the order of
//! `roles`. `quota` says how much a role may get, and `withheld` returns to the agents on which it got less than was free.
//! `holds` keeps the room of a task that is being replaced for its framework.

mod agents;
mod charges;
mod conversions;
#[cfg(test)]
mod conversions_tests;
mod cycle;
mod explain;
mod frameworks;
mod holds;
#[cfg(test)]
mod leaving_tests;
mod metrics;
mod offer_constraints;
#[cfg(test)]
mod offer_constraints_tests;
mod pattern;
mod quota;
#[cfg(test)]
mod quota_tests;
mod roles;
mod sample;
mod sharing;
mod state;
#[cfg(test)]
mod tests;
mod withheld;

pub use charges::{Charges, ChargesMark};
pub use explain::Explanation;
pub use frameworks::{Capabilities, FrameworkSpec};
pub use holds::AgentHolds;
pub use metrics::AllocatorMetrics;
pub use offer_constraints::{AgentAttributes, OfferConstraints, OfferConstraintsError};
pub use pattern::PatternError;
pub use state::{Allocator, Config, Grant};
