//! The options that several commands share.

pub(crate) mod flags;
pub(crate) mod global;
pub(crate) mod images;
pub(crate) mod one_off;
pub(crate) mod project;
pub(crate) mod sources;
