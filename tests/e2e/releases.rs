//! Releases of projects, and rollbacks.
