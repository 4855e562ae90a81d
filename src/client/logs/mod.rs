//! Reads the output of tasks from their agents.

pub mod line_splitter;
pub(crate) mod read_times;
pub mod reader;
pub mod since;
pub mod stream_merger;
