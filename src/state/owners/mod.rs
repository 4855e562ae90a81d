//! Tracks who owns apps, secrets, volumes, networks and hostnames: a project or the cluster's admins.
//!
//! An app's definition specifies its owner. Everything else belongs to the owner of the first app that uses it. The
//! leader adds these records to each change that a client requests ([`with_owners`]), and they outlive the apps, as
//! data and logs do. [`ProjectAccess`] reads them to authorize project tokens.

mod access;
mod assignment;
mod preview_limits;
mod records;
#[cfg(test)]
mod tests;

pub use access::ProjectAccess;
pub use assignment::with_owners;
pub(crate) use records::Owners;
