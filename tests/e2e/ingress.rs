//! The ingress and its certificates.
