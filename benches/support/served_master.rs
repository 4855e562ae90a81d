//! The master of a large cluster, which serves its APIs on loopback.

use std::net::SocketAddr;
use std::sync::Arc;

use mesita::api::agent_protocol::{FromAgent, Pong, from_agent, to_agent};
use mesita::api::v1;
use mesita::api::v1::scheduler::Event;
use mesita::client::{AgentLink, MasterConnector as _, SchedulerApi, SubscriptionStream};
use mesita_base::clock::SystemClock;
use mesita_base::spawn::BackgroundJobs;
use mesita_master::run::Handle;
use mesita_node::membership::{ClusterOperations, NodeReports};
use mesita_server::{self as server, Access, Limits};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::large_cluster::{
    AGENTS, FRAMEWORKS, TASKS, acknowledge, framework_of, register, reregister, subscription, update,
};
use crate::only_master::{send, start_master};

/// A master whose registry is in memory. Its agents and frameworks exist only as messages.
pub(crate) struct ServedMaster {
    pub(crate) address: SocketAddr,
    master: Arc<Handle>,
    frameworks: Vec<v1::FrameworkId>,
    /// The ids of the frameworks' streams.
    stream_ids: Vec<String>,
    agents: Vec<mpsc::Sender<FromAgent>>,
    /// Updates of tasks so far.
    updates: usize,
    /// Dropping them ends the master.
    _jobs: BackgroundJobs,
}

impl ServedMaster {
    pub(crate) async fn start() -> Self {
        let (mut jobs, _) = BackgroundJobs::new();
        let clock = Arc::new(SystemClock::new());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (registry, master, services) = start_master(&mut jobs, &clock, address).await;
        let scheduler: Arc<dyn SchedulerApi> = Arc::clone(&master) as _;
        let operations = Arc::new(ClusterOperations::new(
            registry,
            Arc::clone(&master) as _,
            clock,
            NodeReports::default(),
        ));
        let page = server::Page::new(
            Arc::clone(&master) as _,
            Arc::clone(&services) as _,
            Arc::clone(&operations) as _,
        );
        let router = server::router(scheduler, Arc::clone(&master) as _, services, operations)
            .merge(page.router())
            .merge(server::history_router(Arc::clone(&master) as _))
            .merge(server::metrics_router(Arc::clone(&master) as _, "/master"));
        let shutdown = jobs.shutdown();
        tokio::spawn(page.run(shutdown.clone()));
        tokio::spawn(async move {
            server::serve(listener, router, Limits::default(), &[], Access::Open, shutdown).await
        });

        let (frameworks, stream_ids, agents) = (Vec::new(), Vec::new(), Vec::new());
        let mut served = Self { address, master, frameworks, stream_ids, agents, updates: 0, _jobs: jobs };
        served.subscribe_until(FRAMEWORKS).await;
        for agent in 0..AGENTS {
            served.add_agent(agent).await;
        }
        served
    }

    /// Subscribes frameworks until there are this many.
    pub(crate) async fn subscribe_until(&mut self, count: usize) {
        while self.frameworks.len() < count {
            let mut stream = self.master.subscribe(subscription(), None).await.unwrap();
            let first = stream.events.recv().await.unwrap();
            self.frameworks.push(first.subscribed.unwrap().framework_id);
            self.stream_ids.push(stream.stream_id.clone());
            tokio::spawn(read(stream));
        }
    }

    async fn add_agent(&mut self, agent: usize) {
        let mut link = self.master.connect(None).await.unwrap();
        send(&link.to_master, from_agent::Message::Register(register(agent))).await;
        let agent_id = registered(&mut link).await;
        let reregister = reregister(agent, &agent_id, &self.frameworks);
        let ended: Vec<v1::Task> = reregister.tasks[TASKS..].to_vec();
        send(&link.to_master, from_agent::Message::Reregister(reregister)).await;
        registered(&mut link).await;
        self.agents.push(link.to_master.clone());
        tokio::spawn(answer_pings(link));
        for (at, task) in ended.into_iter().enumerate() {
            let stream_id = self.stream_ids[framework_of(agent, TASKS + at)].clone();
            self.master.call(acknowledge(task), Some(stream_id), None).await.unwrap();
        }
    }

    /// Updates running tasks of different agents.
    pub(crate) async fn update(&mut self, count: usize) {
        for _ in 0..count {
            self.updates += 1;
            let (agent, update) = update(self.updates, &self.frameworks);
            send(&self.agents[agent], from_agent::Message::Update(update)).await;
        }
    }
}

/// Waits until the master has registered the agent.
async fn registered(link: &mut AgentLink) -> v1::AgentId {
    loop {
        let message = link.from_master.recv().await.unwrap().message;
        if let Some(to_agent::Message::Registered(registered)) = message {
            return registered.agent_id;
        }
    }
}

/// Reads the events of a framework, because the master closes streams that are not read.
async fn read(mut stream: SubscriptionStream<Event>) {
    while stream.events.recv().await.is_some() {}
}

/// Answers the pings of the master, because it gives up silent agents.
async fn answer_pings(mut link: AgentLink) {
    while let Some(message) = link.from_master.recv().await {
        if matches!(message.message, Some(to_agent::Message::Ping(_))) {
            send(&link.to_master, from_agent::Message::Pong(Pong {})).await;
        }
    }
}
