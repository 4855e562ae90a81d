//! The decisions of the ingress: which routes exist, which certificates are due, and what a request may carry.

pub(crate) mod certificate;
pub(crate) mod hosts;
pub(crate) mod plan;
pub(crate) mod request;
#[cfg(test)]
pub(crate) mod tests;
