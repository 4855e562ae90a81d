//! Decides which addresses a node has for services, on which ports it listens there, and to which instances it
//! connects.

mod absences;
mod addresses;
mod backends;
mod choice;
#[cfg(test)]
mod choice_tests;
mod effects;
mod names;
mod nodes;
mod primaries;
#[cfg(test)]
mod primaries_tests;
mod proxy;
mod published;
mod sessions;
#[cfg(test)]
mod tests;

pub use backends::{Destination, ServicePort};
pub use choice::Backend;
pub use effects::{Effect, ServiceAddress};
pub use nodes::{Refusal, Route};
pub use proxy::Proxy;
pub use sessions::Sessions;
