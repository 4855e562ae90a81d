//! What a task tells its agent about its container, and what the agent reports of its output and its end.

pub mod docker;
pub mod fetch;
pub mod kept_container;
pub mod output_times;
pub mod task_exit;
pub mod task_labels;
