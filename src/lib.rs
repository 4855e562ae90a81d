//! A whole Mesos-style cluster in one process: masters that replicate their state with Raft, agents, and a built-in
//! counterpart of Marathon. It speaks the Mesos v1 HTTP API and Marathon's `/v2`.
//!
//! # Where to begin
//!
//! - **A cluster inside a test or a program**: [`Cluster`], and the guide in [`cluster`].
//!
//!   ```
//!   use std::time::Duration;
//!
//!   let cluster = mesita::Cluster::builder().masters(3).start_blocking()?;
//!   cluster.deploy(serde_json::json!({ "id": "/web", "cmd": "serve", "instances": 2 }))?;
//!   cluster.wait_healthy("/web", Duration::from_secs(10))?;
//!   cluster.shutdown()?;
//!   # Ok::<(), Box<dyn std::error::Error>>(())
//!   ```
//! - **A framework, or a tool for operators**: the interfaces in [`client`], over HTTP ([`client::http`]) or without a
//!   socket ([`Cluster::scheduler`]); their messages are in [`api::v1`], amounts of resources in [`resources`].
//! - **A node in a process of one's own**: [`node::Node`], which [`config::NodeConfig`] describes.
//!
//! # Architecture
//!
//! The other modules are public only so that tests and benchmarks can reach them; they change without notice. Modules
//! named `core` make decisions: they take inputs and return effects, and use no clock, socket or disk. Modules named
//! `run` feed them with events and carry out the effects. [`sim`] runs whole clusters of cores under faults, in
//! virtual time.
//!
//! The following walks lead through the code. Each name is a module and a function in it.
//!
//! **`POST /v2/apps` starts a service.**
//! 1. `server::marathon::apps::create` receives the request and turns it into a typed request.
//! 2. `service::run::event_loop::on_request` passes it to `service::run::requests::change::put`, which checks the
//!    definition and plans a deployment.
//! 3. The registry records the deployment on a majority of the masters (see "A command is replicated").
//! 4. `service::core::deploy::settle_app` compares the instances that run with those that the deployment wants, and
//!    notes the missing ones. `service::core::roles::ask_for_offers` asks the master for offers.
//! 5. `service::core::launch::on_offers` chooses an offer for each missing instance. The registry records the
//!    instance first, then `service::core::launch::accept` sends the master an ACCEPT.
//!
//! **An ACCEPT becomes a running process.**
//! 1. `server::scheduler::handle` receives the call of an external framework. The service framework calls the master
//!    directly.
//! 2. `master::core::accept::accept` checks the offers and handles each operation in
//!    `master::core::operations::operation`. A LAUNCH sends the task to its agent.
//! 3. `agent::core::launch::run_task` writes a checkpoint. When that is on the disk,
//!    `agent::core::launch::launch_recorded` starts the container.
//! 4. `agent::run::event_loop::launch` chooses the containerizer. For a plain process this is
//!    `containerizer::process::containerizer::launch_task`, which asks the launcher to start the task:
//!    `containerizer::launcher::tasks::launch`.
//!
//! **A status update reaches the framework.**
//! 1. `agent::core::launch::on_started` reacts to the started container, and
//!    `agent::core::streams::record_status_update` records an update.
//! 2. `agent::core::streams::send_head` sends the oldest update of the task, again and again until it is
//!    acknowledged.
//! 3. `master::core::updates::status_update` passes it to the framework's event stream.
//! 4. The framework answers with ACKNOWLEDGE: `master::core::updates::acknowledge` passes that to the agent, and
//!    `agent::core::streams::on_acknowledged` continues with the next update.
//!
//! **A framework runs tasks in an executor of its own.**
//! 1. A task in the ACCEPT has an ExecutorInfo. `master::core::operations::executor_check::check_custom` checks it. If
//!    the executor does not run yet, the framework is charged for the executor, too.
//! 2. `agent::core::launch::run_task` passes the task to `agent::core::custom_executors::run_in_executor`, which starts
//!    the executor if necessary. `agent::core::environment::of_executor` tells the process where the agent's API is,
//!    and gives it a token.
//! 3. The process subscribes. `server::executor::handle` receives the call,
//!    `agent::core::executor_api::subscribe_executor` checks the token, and `agent::core::custom_executors::deliver`
//!    sends the tasks that wait.
//! 4. The executor reports the states of its tasks. `agent::core::executor_api::on_executor_update` writes each report
//!    to the disk. From there, it takes the way of all status updates (see "A status update reaches the framework").
//! 5. The process ends. `agent::core::custom_executors::end_executor` ends the tasks that it still had, and
//!    `master::core::executors::executor_exited` frees its resources and tells the scheduler.
//!
//! **A group of tasks starts together.**
//! 1. The ACCEPT has the operation LAUNCH_GROUP. `master::core::operations::launch_group::validate` checks all tasks:
//!    if one of them is not valid, none starts.
//! 2. The agent itself acts as the default executor. `agent::core::task_groups::start_group` creates a container for
//!    each task, whose sandbox lies in that of the executor.
//! 3. The tasks share a network. If it is not that of the host,
//!    `containerizer::docker::group_network::join_group` lets their containers join it.
//! 4. When all containers run, `agent::core::task_groups::report_running_group` reports the tasks as running. When one
//!    task fails or is killed, `agent::core::task_groups::on_group_member_ended` kills the others.
//! 5. The service framework runs pods in this way. `service::core::task_group::operations` makes the operation, and
//!    `service::core::pod_tasks::on_container_update` derives the state of the pod from those of its tasks.
//!
//! **A command is replicated.**
//! 1. `registry::run::handle::propose` encodes the command for consensus.
//! 2. `consensus::core::driver::propose` appends it to the Raft log of the leader. `consensus::run::member::persist`
//!    writes it to the disk while the other masters do the same.
//! 3. When a majority has it on disk, `consensus::core::driver::apply` hands it to `registry::core::state::apply` on
//!    every master, and the proposer gets the reply.
//!
//! **A name is resolved.**
//! 1. A task starts, changes or ends: `master::core::directory::note_task` notes that. The service framework notes in
//!    `service::core::directory_reports::note` that one of its tasks may be ready or not.
//! 2. The directory of the leading node waits for both reports (`discovery::run::read`) and merges them in
//!    `discovery::core::directory::apply`. `peer::wire::dialler::directory` gets its changes for the other nodes.
//! 3. The DNS server of each node enters the changes into its index: `dns::core::zone::apply`.
//! 4. `dns::run::server::serve_udp` receives a question, and `dns::core::reply::reply` answers it or passes it on.
//!
//! **A container reaches a service of its project on another node.**
//! 1. At the launch of a task, `service::core::service_names::with_service_names` adds the names of the other services.
//! 2. `containerizer::docker::services::find_services` writes them into the container's `/etc/hosts`, with addresses
//!    from `forwarder::run::join`. The node listens there while a ready instance has the port
//!    (`forwarder::core::forwarder::open`). `containerizer::docker::later_services::add` adds services that appear while
//!    the container runs.
//! 3. `forwarder::run::listeners::accept` accepts a connection, `forwarder::core::forwarder::choose` chooses instances,
//!    and `peer::wire::task_links::connect` asks the node of one of them.
//! 4. There, `peer::wire::task_server::connect` connects to the container, if `forwarder::core::forwarder::find` allows
//!    it.
//!
//! **A node joins the cluster.**
//! 1. `membership::identity::obtain_identity` finds no identity in the data directory, so `membership::joining::ask`
//!    asks the masters to admit the node, with a join token. `peer::wire::dialler::join` sends the request.
//! 2. On the leader, `membership::peer_service::admit` checks the request, signs the node's certificate
//!    (`membership::authority::sign`) and records the node in the registry.
//!
//! **The leading master dies.**
//! 1. On the other masters, `consensus::core::election::on_connection_broken` forgets the leader and plans an early
//!    election. If no connection breaks, the election timeout in `consensus::core::election::tick` starts one.
//! 2. The winner becomes leader in `consensus::core::driver::note_role`, after it has applied everything that was
//!    committed.
//! 3. There, `registry::run::terms::run_while_leading` calls `master::run::event_loop::lead` and
//!    `service::run::event_loop::lead`, which build new cores from the registry.
//! 4. The agents connect to the new leader through `membership::leader_from_master_node::connect` or
//!    `membership::leader_from_agent_node::connect`, and register again in `agent::core::master::on_connected`.
//! 5. `master::core::returning::add_reported` takes over the tasks that they report.
//!    `master::core::silence::watch_recovery` gives up the agents that do not return.
//!
//! **A framework is away.**
//! 1. When a scheduler disconnects, `master::core::removal::lost_scheduler` takes its offers back and starts its
//!    `failover_timeout`. Its tasks go on.
//! 2. `master::core::updates::status_update` records the new states of the tasks, but sends nothing. The agent keeps
//!    each update, and `agent::core::streams::send_head` repeats it: after 10 s at first, later every 600 s.
//! 3. When the scheduler subscribes again, `master::core::update_framework::send_info_to_agents` tells the agents. They
//!    send the updates again at once, in `agent::core::master::update_framework`.
//! 4. If the timeout ends first, `master::core::removal::expire_frameworks` removes the framework, and
//!    `agent::core::master::shutdown_framework` ends its tasks.
//!
//! **An app with a volume is updated.**
//! 1. An upgrade starts new instances before it ends old ones. But two servers that write to one directory destroy
//!    its data, so `service::model::coexist::shared_data` looks for a host path that both definitions use.
//! 2. If there is one, `service::core::in_place::replaces_in_place` makes `service::core::deploy::upgrade_limits`
//!    lower the limits of the upgrade, so that an old instance ends before its successor starts. If the new
//!    definition needs more resources, the old instance ends only once an offer would then have room.
//! 3. `service::core::in_place::forbids` refuses the offers of a machine where an old task still uses the data.
//!
//! **An app gets a secret.**
//! 1. `service::run::secrets::encrypt` encrypts the value before the registry records it. The registry does not contain
//!    the key: `membership::secret_keys::create` gives it to the other masters.
//! 2. `service::core::secrets::variables` only names the secret in the task. When the leader launches the task,
//!    `service::run::secrets::add_values` adds the value.
//! 3. `agent::core::secrets::of_task` finds the values for the container, and `agent::core::launch::run_command` keeps
//!    the task without them. `containerizer::secret_files::prepare` writes those that the task wants as files.
//!
//! **A line of output reaches a log server.**
//! 1. `agent::run::event_loop::launch` names the new container to the forwarder: `agent::run::task_logs::follow`.
//! 2. `log_forwarding::run::forwarder::forward` looks for new output in the sandboxes, divides it into lines
//!    (`log_forwarding::core::lines::split`), and adds them to the queue of each receiver. A full queue drops its oldest
//!    lines, so no task waits for a receiver.
//! 3. `log_forwarding::run::sender::send_lines` takes them from there, and `log_forwarding::run::connection::send` sends
//!    them in the format of the receiver, such as `log_forwarding::core::syslog::message`.
//!
//! **An image without a registry reaches another machine.**
//! 1. `cli::cluster_archives::keep_image` sends the image to the leading master, in parts. The last part completes the
//!    archive if its digest is right (`archives::store::complete`). Then `archives::uploads::put_image` lets the registry
//!    record the name of the image.
//! 2. `archives::keeper::copy_missing` on every other master copies the archive, so that the loss of one machine does
//!    not matter.
//! 3. Another machine gets a task with this image, and its engine does not have it.
//!    `containerizer::docker::archives::load_from_masters` loads it from an archive that `archives::transfers::open`
//!    copies from a master, once for all tasks that wait. A copy that broke off continues where it ended.
//! 4. Files that a container mounts take the same way: `cli::several_machines::adapt_volume` sends them, and
//!    `containerizer::docker::archives::unpack_mounted_files` unpacks them into the sandbox.
//!
//! **A migration runs once before a web server starts.**
//! 1. Labels of both apps say so. `service::model::labels::of` parses them into the app's `AppSpec`.
//! 2. `service::core::dependencies::waits_for_dependencies` keeps the web server from its first start.
//! 3. The migration exits. Because of its restart policy, `service::core::completion::on_final_update` asks the
//!    registry to record the end. Only then does `service::core::completion::acknowledge_recorded_ends` let the agent
//!    forget the task, so no later leader runs it again.
//! 4. The recorded end fulfils the condition of the web server, and `service::core::launch::on_offers` starts it.
//!
//! **A load balancer follows the tasks of a service.**
//! 1. `server::marathon::events::read` receives `GET /v2/events`. The request goes to the leading master, where
//!    `service::run::event_loop::event_readers::attach` gives the client a queue of its own.
//! 2. An agent reports the end of a task. `service::core::events::before_input` notes what readers know of the task,
//!    the core handles the update, and `service::core::events::after_input` emits an event about each difference.
//! 3. `service::run::event_loop::event_readers::publish` encodes the event once for all readers.
//! 4. The load balancer reads `/v2/apps` again. After an election, `service::run::waiting_requests::admit` holds this
//!    request back until the health of the tasks is known, so that they keep their traffic.
//!
//! **Where to add something**:
//!
//! - An offer operation: a file beside `master::core::operations::launch`, and its place in
//!   `master::core::operations::operation`. If it changes resources, as RESERVE does, also
//!   `resources::operations::conversion::conversion`, which master and agent share.
//! - A call of the master's operator API: `master::core::operator::operator_call` if it changes something, else
//!   `master::core::views::query`.
//! - A call of the agent's operator API: `client::calls::answer`, or `server::agent_containers` if it uses a container.
//! - A legacy JSON endpoint of the master: [`api::documents::LegacyDocument`], and a file in `master::core::legacy`.
//!   One of the agent: [`client::AgentDocument`], and a function beside `agent::core::views::legacy::legacy_state`.
//!   [`legacy_json`] has what both write alike.
//! - A metric: `master::core::metrics`, or `agent::core::metrics::count_update` and its neighbours. It gets the name
//!   that it has in Mesos, and [`api::metrics`] writes it in every format. Metrics that Mesos does not have are in
//!   `node::metrics` and [`service::core::ServiceMetrics`].
//! - A route of `/v2`: `server::marathon::router`, a variant of [`api::marathon::Request`], and its answer in
//!   `service::run::requests`.
//! - An event of `/v2/events`: a variant of [`api::marathon::Event`], and `service::core::events::after_input`, which
//!   finds out what an input has changed.
//! - A field of an app: [`api::marathon::App`], `service::model::unknown_keys::APP_KEYS`, its parsed form in
//!   [`service::model::AppSpec`], and `service::core::task::task_info`. One of a pod: [`api::marathon::Pod`],
//!   `service::model::pods`, and `service::core::task_group::operations`.
//! - A key of compose files: a field in `compose::model`, its reader in `compose::typed`, and the part of an app that
//!   it becomes in `project`. If mesita cannot do what the key says: `compose::not_honoured`.
//! - A flag of `docker run`: [`api::docker::Parameter`], `needed_permission` beside it if the flag gives power over the
//!   host, and `containerizer::docker::parameters::apply`.
//!
//! # Glossary
//!
//! The code uses the terms of Mesos, Marathon and Raft. These few are its own:
//!
//! - **Core**: a state machine that turns inputs into effects.
//! - **Effect**: an action that a core wants, such as "send this message"; a run loop carries it out.
//! - **Registry**: the replicated state of the cluster, and the commands that change it.
//! - **Snapshot**: the state at one moment, for readers ([`master::core::Snapshot`], [`agent::core::Snapshot`]).
//!   Snapshots of the registry are something else: Raft and backups use them.
//! - **Conversion**: what an operation does to resources, for example a reservation ([`resources::Conversion`]).
//! - **Directory**: the running tasks with their names and addresses. Every node has a copy.
//! - **Forwarder**: leads connections from the addresses of services to their instances, on whatever node these run.
//! - **Duplicate task**: a task on an agent that returned, whose id meanwhile belongs to a task on another agent.
//! - **Session**: a command that runs beside the program of a container, as with `docker exec`.
//! - **Holder**: a container that only keeps the network of a task group.
//! - **Service framework**: the built-in counterpart of Marathon.
//! - **Launcher**: the parent of process tasks. Depending on the configuration it is a thread, a process that ends
//!   with the agent, or a process that outlives it.
//! - **Planted bug**: a deliberate bug, compiled only to test the simulator (`cfg(planted)`, `planted::has`).

pub mod agent;
pub mod allocator;
pub mod api;
#[cfg(feature = "tls")]
mod archives;
pub mod base;
#[cfg(feature = "cli")]
pub mod cli;
pub mod client;
pub mod cluster;
#[cfg(feature = "cli")]
pub mod compose;
pub mod config;
pub mod consensus;
pub mod containerizer;
pub mod discovery;
#[cfg(feature = "dns")]
pub mod dns;
#[cfg(feature = "docker")]
pub mod engine;
pub mod forwarder;
#[cfg(all(feature = "cli", feature = "docker"))]
pub mod images;
pub mod legacy_json;
pub mod log_forwarding;
pub mod master;
pub mod membership;
pub mod node;
pub mod os;
pub mod peer;
#[cfg(feature = "cli")]
pub mod project;
pub mod registry;
pub mod resources;
pub mod secrets;
pub mod server;
pub mod service;
pub mod sim;
pub mod storage;

pub use cluster::Cluster;

/// The manual's example must compile.
#[cfg(doctest)]
#[doc = include_str!("../docs/testing.md")]
struct Manual;
