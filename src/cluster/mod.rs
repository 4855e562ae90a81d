//! A cluster inside another program: for tests, and for embedding.
//!
//! # Starting one
//!
//! [`Cluster::builder`] has a default for everything: one master, one agent, and the fake executor, which only
//! pretends to run tasks. Its tasks count as running and healthy until the test or the cluster ends them.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = mesita::Cluster::builder().masters(3).agents(2).start().await?;
//! assert_eq!(cluster.master_urls().len(), 3); // for any framework
//! assert!(cluster.marathon_url().starts_with("http://127.0.0.1:")); // for any client of Marathon
//! cluster.shutdown().await?; // dropping it does the same
//! # Ok(())
//! # }
//! ```
//!
//! [`Builder::start`] returns when a master leads and every agent is registered. Use [`Builder::start_blocking`] in a
//! test that is not `async`. Each cluster has a thread and a runtime of its own. It listens on free ports (with
//! [`Builder::without_sockets`] on none), installs no signal handler and sets up no logging. So one process can have
//! many clusters, and tests can run in parallel. Dropping a cluster ends every task and waits for its thread, within
//! a deadline. That also works in a panic and outside of any runtime.
//!
//! [`Executor::Process`] and [`Executor::Docker`] run real tasks. Nothing of them outlives the test program, even after Ctrl-C or
//! `kill -9`, or with a cluster in a `static`: a second process of the same program waits for its end, and then removes the
//! processes, containers, networks, volumes and temporary files. That process never runs your `main`.
//!
//! # Services
//!
//! ```
//! use std::time::Duration;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = mesita::Cluster::builder().start().await?;
//! let app = serde_json::json!({ "id": "/web", "cmd": "serve", "cpus": 0.1, "mem": 32, "instances": 2 });
//! cluster.deploy(app).await?;
//! cluster.wait_healthy("/web", Duration::from_secs(10)).await?;
//! assert_eq!(cluster.tasks().len(), 2);
//! # cluster.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A wait that takes too long fails with the reasons ([`WaitError`]): what the service waits for, how its last task
//! ended and what it wrote, and the last events and log lines of the cluster. [`Cluster::wait_for`] waits for any
//! other condition.
//!
//! # Faults
//!
//! A [`Part`] is a master or an agent; a plain number means a master. [`Builder::testing`] shortens timeouts.
//!
//! ```
//! use std::time::Duration;
//!
//! use mesita::cluster::{Part, Skew, What};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let builder = mesita::Cluster::builder().masters(3).agents(2).testing().without_sockets();
//! let cluster = builder.start().await?;
//! let soon = Duration::from_secs(20);
//!
//! let mut events = cluster.events();
//! let lost = cluster.kill_leader().await?; // like a crash
//! assert_ne!(cluster.wait_leader(soon).await?, lost);
//! cluster.restart(lost).await?; // with the state that it had on disk
//!
//! let leader = cluster.wait_leader(soon).await?;
//! let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
//! cluster.partition(&[leader], &others)?; // or partition_one_way
//! let is_other = |event: &mesita::cluster::Event| event.what == What::Deposed(leader);
//! events.next_matching(soon, is_other).await?;
//! cluster.heal();
//!
//! cluster.pause(Part::Agent(0)).await?; // like SIGSTOP
//! cluster.resume(Part::Agent(0)).await?;
//! cluster.delay(Duration::from_millis(5));
//! cluster.skew_clock(Part::Agent(1), Skew::Ahead(Duration::from_secs(3_600)))?;
//! cluster.fill_disk(Part::Agent(1))?; // it launches nothing more until heal()
//! cluster.drop_agent(0)?; // its machine loses its network, its tasks run on
//! cluster.fail_disk_write(Part::Agent(1))?; // it ends with its next write
//! cluster.heal();
//! cluster.restart(Part::Agent(1)).await.ok(); // fails if the agent wrote nothing and so still runs
//! cluster.wait_agents(soon).await?;
//! # cluster.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! `cluster.task(id)?.exit(137)` ends a task of the fake executor with this exit code. [`Cluster::history`] returns
//! all events until now.
//!
//! # Frameworks
//!
//! [`Cluster::scheduler`] is the v1 scheduler API without a socket. It sends each call to the leading master. The
//! project `examples/batch` is a small framework with tests under faults.
//!
//! # When a test fails
//!
//! When a panic drops a cluster, the cluster prints its last events, the end of its log, and the end of its tasks'
//! output. (If the program has set up logging, the log is there instead.) [`Cluster::log`] returns the log of one
//! part. With [`Builder::keep_on_failure`] the cluster also keeps its files, and prints where they are. `mesita reap`
//! removes them.
#![cfg_attr(feature = "compose", doc = include_str!("projects.md"))]

mod blocking;
#[cfg(feature = "compose")]
mod blocking_projects;
mod builder;
mod error;
mod events;
mod faults;
mod handle;
mod logs;
#[cfg(feature = "compose")]
mod projects;
mod real_time;
mod waits;
mod watchdog;

pub use blocking::BlockingCluster;
#[cfg(feature = "compose")]
pub use blocking_projects::{BlockingLink, BlockingOutage, BlockingProject, BlockingService};
pub use builder::Builder;
pub use error::ClusterError;
pub use events::Events;
pub use faults::{Skew, Task};
pub use handle::Cluster;
pub use mesita_api::config::Executor;
#[cfg(feature = "compose")]
pub use mesita_api::projects::{ProjectStatus, ServiceStatus};
pub use mesita_node::{Event, Part, What};
#[cfg(feature = "compose")]
pub use mesita_testkit::{
    Checkpoint, Command, Link, LogMark, Outage, Output, Project, ProjectError, ProjectOptions, Service,
};
pub use waits::WaitError;
