//! The commands that controllers can send to the service framework.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use mesita_api::projects::Prune;
use mesita_api::volume_orders::VolumeOrder;
use mesita_base::rng::Rng;
use mesita_base::time::Now;
use mesita_state::{Instance, OperationsUpdate};

use crate::RestoredService;

/// The time, the randomness and the output of one call of a controller. The services do not change during the call; the
/// service framework carries out the commands afterwards, in order.
pub struct Context {
    /// The time.
    pub now: Now,
    /// The generator of the service framework.
    pub rng: Rng,
    /// What the controller has decided.
    pub commands: Vec<Command>,
}

/// What a controller wants. Answers come back as calls of the controller.
#[derive(Debug)]
pub enum Command {
    /// Propose a change of the registry.
    Propose(Box<Proposal>),
    /// Propose an update of the operations' records, and pass its number to [`Operations::on_proposed`](crate::Operations::on_proposed).
    Record(Box<OperationsUpdate>),
    /// Kill the task of an instance.
    Kill(Arc<Instance>),
    /// Kill the task of an old instance that a release replaces. Unlike a crashed one, it does not come back.
    Replace(Arc<Instance>),
    /// Replace the eviction, or end it.
    Evict(Option<Eviction>),
    /// Ask for declined offers again, because they may fit now.
    ReviveOffers,
    /// Have the agent with this id remove what a project no longer needs. The number comes back with the answer.
    Prune(u64, String, Box<Prune>),
    /// Ask agents for the inputs of a rollback, and pass the answer to
    /// [`Releases::on_rollback_checked`](crate::Releases::on_rollback_checked).
    CheckRollback(RollbackInputs),
    /// Have a node do one step of work on volumes. The number comes back with the answer.
    OrderVolumes(u64, Box<VolumeOrder>),
    /// Update [`Nodes::other_tasks`](crate::Nodes::other_tasks), and then pass this number to
    /// [`Operations::on_other_tasks_listed`](crate::Operations::on_other_tasks_listed).
    ListOtherTasks(u64),
    /// Begin to drain this agent.
    Drain(String),
    /// Let this agent take tasks again.
    Reactivate(String),
    /// Check whether the masters that are on standby in this revision of the records have lost their votes.
    CheckVotes(u64),
    /// Read the counters for autoscaling.
    MeasureLoad {
        /// The agents whose tasks matter.
        cpu_agents: BTreeSet<String>,
        /// The agents whose nodes are asked for the requests of their ingresses.
        ingress_agents: BTreeSet<String>,
    },
    /// Ask nodes which host paths have data, and pass each answer to [`Operations::on_folders`](crate::Operations::on_folders).
    InspectFolders {
        /// The agents of these nodes.
        agents: Vec<String>,
        /// The paths.
        paths: BTreeSet<PathBuf>,
    },
    /// Tell the operator of a problem that no request would show.
    WarnOperator(String),
}

/// A change of the replicated state.
pub(crate) type Proposal = mesita_state::Command;

/// What the rollback of a failed release needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollbackInputs {
    /// The project.
    pub project: String,
    /// The number of the release that has failed.
    pub release: u64,
    /// The services that get new containers, by name.
    pub services: BTreeMap<String, RestoredService>,
}

/// Instances of an app that end as soon as their successors on certain agents are healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The app.
    pub app_id: String,
    /// The tasks of those instances.
    pub task_ids: BTreeSet<String>,
    /// The ids of the agents for the successors.
    pub to: BTreeSet<String>,
    /// The operation that has asked for it.
    pub cause: EvictionCause,
}

/// An operation that replaces instances on other machines. There is one eviction at a time, and each operation ends only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionCause {
    /// A migration empties machines.
    Migration,
    /// The rebalancing evens out the load.
    Rebalancing,
}

impl fmt::Display for EvictionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Migration => "the migration",
            Self::Rebalancing => "the rebalancing",
        })
    }
}

impl Context {
    pub(crate) fn propose(&mut self, proposal: Proposal) {
        self.commands.push(Command::Propose(Box::new(proposal)));
    }
}
