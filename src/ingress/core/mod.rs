//! Ingress logic: which routes exist, which certificates are due, and what a request may contain.

pub(crate) mod certificate;
pub(crate) mod client_address;
pub(crate) mod compression;
pub(crate) mod hosts;
pub(crate) mod passwords;
pub(crate) mod paths;
pub(crate) mod plan;
pub(crate) mod published;
pub(crate) mod request;
pub(crate) mod rules;
#[cfg(test)]
pub(crate) mod tests;
