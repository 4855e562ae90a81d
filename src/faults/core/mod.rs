//! The decisions, without clock or I/O: which containers need which routes (`plan`, `address_pool`), and what happens
//! to each packet (`rule`, `switch`, `lane`). `packet` and `netlink` have the formats of the kernel.

pub(crate) mod address_pool;
mod lane;
pub(crate) mod netlink;
pub(crate) mod packet;
pub(crate) mod plan;
pub(crate) mod rule;
pub(crate) mod switch;
#[cfg(test)]
mod switch_tests;
