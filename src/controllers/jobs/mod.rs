//! Scheduled jobs: apps without instances whose label says when a one-off task runs with their definition.
//!
//! 1. `progress` wakes a job at its next time, and while it has open runs.
//! 2. `decide` turns the job's record into one [`JobUpdate`](mesita_state::jobs::JobUpdate): it ends attempts, adds the run
//!    that is due, and creates the app of the next attempt.
//! 3. The registry applies an update only to the revision of the record that it was decided on. So a time becomes one run,
//!    whichever masters propose it.
//! 4. The service framework launches the app of an attempt as any other. If its task may have run and would be replaced,
//!    [`Jobs::interrupt`] ends the attempt first.

mod decide;
mod progress;
mod status;

pub use progress::Jobs;
