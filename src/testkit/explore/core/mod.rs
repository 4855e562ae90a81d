//! The decisions of an exploration, without clock or I/O: what is usual (`baseline`), what to try (`plan`), what counts as a
//! finding (`judge`), and how it is shown (`results`, `timeline`, `report_files`, `html`).

pub(super) mod baseline;
mod html;
pub(super) mod http;
pub(super) mod judge;
pub(super) mod plan;
mod report_files;
pub(super) mod results;
#[cfg(test)]
mod tests;
pub(super) mod timeline;
