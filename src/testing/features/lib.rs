//! Has no code. Its manifest makes one build serve `cargo run`, `cargo test` and `cargo test -p CRATE`.
//!
//! Cargo gives a dependency the features that the selected packages ask for, and compiles everything above it again for
//! each set of features. This crate asks for all of them. It is a default member, and a dev-dependency of each other
//! member, so it is part of every selection. Projects that use mesita do not get it.
//!
//! `tests/one_build.rs` names the dependency whose features differ.
