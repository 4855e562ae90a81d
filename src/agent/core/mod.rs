//! The agent's decisions about tasks: launch, health checks, kill, status updates, checkpoints and recovery.
//!
//! Three things have a state of their own:
//! - A **task** (`tasks`): its TaskInfo, its status updates (`updates`) and its checks.
//! - An **executor** (`executors`): an ExecutorInfo, a sandbox and its live tasks. The agent itself plays the implicit
//!   executor of a command task and the default executor, which runs groups of tasks. A custom executor is a process.
//! - A **container** (`containers`): a LaunchSpec, how far its launch is, and a kill that has begun. It belongs to a
//!   command task, to a task of a group, to a custom executor, whose tasks have no containers of their own, or to a
//!   caller of the operator API (`container_calls`).
//!
//! The agent writes each of them to the disk before it acts (`checkpoint`, `writes`), and rebuilds them after a restart
//! (`recover`). The same holds for the reservations and volumes that `operations` makes.
//!
//! **A command task.**
//! 1. The master sends RunTask. `launch::run_task` adds the task, its executor and its container, and writes a
//!    checkpoint. When that is on the disk, `launch::launch_recorded` asks the containerizer to start the container.
//! 2. `launch::on_started` and `launch::on_exited` turn the events of the container into status updates.
//!    `streams::record_status_update` writes each update to the disk, and `streams::send_head` sends it until the
//!    scheduler acknowledges it.
//! 3. When the scheduler has acknowledged the terminal update, `task_end::drop_task` removes everything of the task
//!    except its sandbox.
//!
//! **A task of a custom executor.**
//! 1. RunTask names an executor. `custom_executors::run_in_executor` puts the task into the queue of that executor, and
//!    starts the container of the executor if it does not run yet.
//! 2. The process subscribes: `executor_api::subscribe_executor` checks its token and opens its event stream.
//!    `custom_executors::deliver` sends the waiting tasks.
//! 3. The executor reports what becomes of its tasks. `executor_api::on_executor_update` writes each update to the
//!    disk, then the executor gets ACKNOWLEDGED, and the update takes the same way as those of command tasks.
//! 4. When the process ends, `custom_executors::end_executor` ends its remaining tasks and tells the master.
//!
//! **A group of tasks.**
//! 1. `task_groups::run_task_group` adds the tasks to a default executor, each with a container in the executor's
//!    sandbox.
//! 2. When all of these containers run, `task_groups::report_running_group` reports the tasks as running.
//! 3. When one task fails or is killed, `task_groups::on_group_member_ended` kills the others. The executor ends with
//!    its last task.
//!
//! **Two drains.** An operator can empty an agent that stays in its cluster (`operator_drain`). In the other drain, the
//! agent leaves the cluster, because its node stops for maintenance (`drain`).
//!
//! The operator API reads a copy of the state (`views`), which also has what ended lately (`history`). `sandbox_paths`
//! says where everything lies on the disk.

mod checkpoint;
mod checks;
mod conditions;
mod config;
pub mod container;
mod container_calls;
mod container_path;
mod containers;
pub mod copies;
mod custom_executors;
mod definition_error;
mod drain;
mod environment;
mod executor_api;
mod executor_events;
mod executor_token;
mod executors;
mod frameworks;
mod history;
mod io;
mod kill;
mod launch;
mod launch_specs;
mod master;
mod master_link;
mod mesos_container;
mod metrics;
mod operations;
mod operator_containers;
mod operator_drain;
mod operator_io;
mod operator_launch_specs;
mod recover;
mod report_size;
pub mod sandbox_paths;
pub mod sandboxes;
mod secrets;
mod state;
mod streams;
mod subscription;
mod task_end;
mod task_groups;
mod tasks;
mod terminal_status;
#[cfg(test)]
mod tests;
mod unsupported;
mod updates;
mod views;
mod volumes;
mod writes;

pub use config::Config;
pub use executor_token::TokenKey;
pub use io::{ConnId, Effect, Input, ReplyId};
pub use launch_specs::of_scratch_task;
pub use metrics::AgentMetrics;
pub use operator_io::{
    ContainerAnswer, ContainerCall, OperatorEffect, OperatorInput, RunningContainer, SandboxRemovalError,
    SessionCommand, SessionStart,
};
pub use recover::CheckpointError;
pub use state::Agent;
pub use views::{ContainerMetrics, Snapshot, Statistics};
