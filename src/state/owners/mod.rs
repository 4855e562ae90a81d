//! Who owns apps, secrets, volumes, networks and host names: a project, or the cluster's admins.
//!
//! The definition of an app names its owner. All else belongs to the owner of the first app that uses it. The leader adds
//! these records to each change that a client asks for ([`with_owners`]), and they outlive the apps, as data and logs do.
//! [`ProjectAccess`] reads them for the token of a project.

mod access;
mod claims;
mod records;
#[cfg(test)]
mod tests;

pub use access::ProjectAccess;
pub use claims::with_owners;
pub(crate) use records::Owners;
