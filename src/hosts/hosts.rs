//! The handle through which a test uses a cluster's virtual hosts.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mesita_api::faults::LinkEffect;

use crate::core::addresses;
use crate::error::HostError;
use crate::host::Host;
use crate::link::{Link, Outage, hosts_named};
use crate::machine::publish_names;
use crate::nemesis::{Nemesis, NemesisRun};
use crate::program::Program;
use crate::readiness::wait_ready;
use crate::replica::{Replica, create_files};
use crate::service::Service;
use crate::shared::{Shared, State, lock};

/// The virtual hosts of a cluster. They exist until the cluster stops.
#[derive(Clone)]
pub struct Hosts(pub(crate) Arc<Shared>);

impl Hosts {
    /// Returns the host of agent `number` (zero-based).
    ///
    /// # Errors
    /// Returns an error if the agent does not exist.
    pub fn host(&self, number: usize) -> Result<Host, HostError> {
        self.0.with_state(|state| state.names.check_host(number).map_err(HostError::of_placement))?;
        Ok(Host::new(&self.0, number))
    }

    /// Returns all hosts, in order.
    #[must_use]
    pub fn all(&self) -> Vec<Host> {
        (0..self.0.host_count).map(|number| Host::new(&self.0, number)).collect()
    }

    /// Starts a program's replicas, and waits until all of them are ready.
    ///
    /// Each replica has its own working directory on its host's disk. A replica that exits is not restarted
    /// automatically. Without a port or a readiness check, a replica must run for one second or exit with code 0.
    ///
    /// # Errors
    /// Returns an error if the definition is invalid, or if a replica cannot start, exits or times out. The error
    /// includes the replicas' last output.
    pub async fn run(&self, program: Program) -> Result<Service, HostError> {
        let timeout = program.timeout;
        let service = self.spawn(program).await?;
        service.wait_healthy(timeout).await?;
        Ok(service)
    }

    /// Like [`Hosts::run`], but returns as soon as the processes have started. Use this for services that depend on
    /// each other, or for programs that are expected to fail.
    ///
    /// # Errors
    /// Returns an error if the definition is invalid, or a replica cannot start.
    pub async fn spawn(&self, program: Program) -> Result<Service, HostError> {
        let replicas = self.0.with_state(|state| self.install(state, &program))?;
        let service = Service::new(Arc::clone(&self.0), program, replicas);
        service.start().await?;
        Ok(service)
    }

    /// Creates the replicas with their directories and names. Nothing is registered unless all of that succeeds.
    fn install(&self, state: &mut State, program: &Program) -> Result<Vec<Arc<Replica>>, HostError> {
        let (names, hosts) = state.names.place(program.request()).map_err(HostError::of_placement)?;
        let mut replicas = Vec::new();
        let mut lines = String::new();
        for (number, host) in (1..).zip(hosts) {
            let system = state.machines[host].running()?.system;
            let definition = program.replica(number, host, system.disk_inside())?;
            let created = create_files(&definition, &system.disk_outside().join(&definition.name));
            created.map_err(HostError::cannot(format!("create the files of {}", definition.name)))?;
            lines.push_str(&format!("{} {} {}\n", addresses::of_host(host), definition.name, program.name));
            replicas.push(Arc::new(Replica::new(definition)));
        }
        publish_names(&self.0.directory, &lines).map_err(HostError::cannot("add names to the hosts file"))?;
        state.names = names;
        lock(&self.0.replicas).extend(replicas.iter().cloned());
        Ok(replicas)
    }

    /// Waits until all replicas of all programs pass their readiness checks. Restarts those that the test has killed,
    /// and ignores those that it has stopped.
    ///
    /// # Errors
    /// Returns an error if the timeout expires, or as soon as a replica exits unexpectedly.
    pub async fn wait_healthy(&self, timeout: Duration) -> Result<(), HostError> {
        wait_ready(&self.0, self.0.replicas(), timeout).await
    }

    /// Returns the address at which programs on the hosts can reach one of the test's TCP servers, such as a mock.
    /// Faults of links to `@test` apply to these connections.
    ///
    /// # Errors
    /// Returns an error if the cluster has stopped.
    pub fn expose(&self, server: SocketAddr) -> Result<SocketAddr, HostError> {
        self.0.with_state(|state| state.expose(server).map_err(HostError::cannot(format!("expose {server}"))))
    }

    /// Returns the network link between two ends.
    ///
    /// An end is a host (`agent-0`), a service (`db`), a replica (`db-2` or `db#2`), `@all` for all hosts, or `@test`
    /// for the test's own connections. Add `:PORT` to affect only that port. A name stands for its hosts, so a fault
    /// also affects the other programs on them. Traffic within one host is never affected.
    ///
    /// # Errors
    /// Returns an error if a name is unknown, or if both ends are the same single host.
    pub fn link(&self, from: &str, to: &str) -> Result<Link, HostError> {
        Link::parse(&self.0, from, to)
    }

    /// Drops all packets between two groups of hosts, services or replicas. Other hosts can still reach both groups.
    ///
    /// # Errors
    /// Returns an error if a name is unknown, a group is empty, or a host is in both groups.
    pub async fn partition(&self, one: &[&str], other: &[&str]) -> Result<Outage, HostError> {
        let one = self.hosts_of(one)?;
        let other = self.hosts_of(other)?;
        if let Some(host) = one.intersection(&other).next() {
            let name = addresses::host_name(*host);
            return Err(HostError::Invalid(format!("{name} is on both sides of the partition")));
        }
        Link::between(&self.0, &Vec::from_iter(one), &Vec::from_iter(other))?.cut().await
    }

    /// Drops all packets between a host, service or replica and all other hosts. The test can still reach it.
    ///
    /// # Errors
    /// Returns an error if the name is unknown, or if there are no other hosts.
    pub async fn isolate(&self, name: &str) -> Result<Outage, HostError> {
        let isolated = hosts_named(&self.0, name)?;
        let others = Vec::from_iter((0..self.0.host_count).filter(|host| !isolated.contains(host)));
        if others.is_empty() {
            return Err(HostError::Invalid(format!(
                "cannot isolate {name}, because it is on every host; isolate one replica, or cut the link \
                 between {name} and itself"
            )));
        }
        Link::between(&self.0, &Vec::from_iter(isolated), &others)?.cut().await
    }

    fn hosts_of(&self, names: &[&str]) -> Result<BTreeSet<usize>, HostError> {
        let mut hosts = BTreeSet::new();
        for name in names {
            hosts.extend(hosts_named(&self.0, name)?);
        }
        Ok(hosts)
    }

    /// Heals all network faults between hosts, and frees their disks. This does not resume or restart anything.
    ///
    /// # Errors
    /// Returns an error if the cluster has stopped.
    pub async fn heal(&self) -> Result<(), HostError> {
        self.heal_now()
    }

    /// Implements [`Hosts::heal`], for the cluster's methods that are not `async`.
    #[doc(hidden)]
    pub fn heal_now(&self) -> Result<(), HostError> {
        self.0.with_state(|state| state.network.heal_all().map_err(HostError::cannot("heal the network")))?;
        self.0.history.record("healed all network faults".to_owned());
        self.all().iter().try_for_each(Host::free_disk)
    }

    /// Drops the packets from some existing hosts to others, for the cluster's methods that are not `async`.
    #[doc(hidden)]
    pub fn cut_one_way(&self, from: &[usize], to: &[usize]) -> Result<(), HostError> {
        if from.iter().any(|one| to.iter().any(|other| one != other)) {
            Link::between(&self.0, from, to)?.one_way().inject_now(LinkEffect::Cut)?;
        }
        Ok(())
    }

    /// Injects random faults while `workload` runs. Then heals everything, waits until all replicas are ready, and
    /// returns the workload's result.
    ///
    /// # Errors
    /// See [`Hosts::start_nemesis`] and [`NemesisRun::finish`].
    pub async fn with_nemesis<T>(
        &self,
        nemesis: Nemesis,
        workload: impl Future<Output = T>,
    ) -> Result<T, HostError> {
        let run = self.start_nemesis(nemesis)?;
        let result = workload.await;
        run.finish().await?;
        Ok(result)
    }

    /// Starts injecting random faults in the background, and prints the seed to the test's standard error.
    ///
    /// # Errors
    /// Returns an error if the settings or `MESITA_NEMESIS_SEED` are invalid.
    pub fn start_nemesis(&self, nemesis: Nemesis) -> Result<NemesisRun, HostError> {
        NemesisRun::start(self.clone(), &nemesis)
    }

    /// Fails if a replica has exited unexpectedly, and no call has told the test. The cluster calls this when it stops.
    #[doc(hidden)]
    pub fn report_crashes(&self) -> Result<(), HostError> {
        let replicas = self.0.replicas();
        replicas.iter().for_each(|replica| replica.await_cleanup());
        self.0.report_crashes(&replicas)
    }

    /// Whether a nemesis has been started on these hosts.
    #[doc(hidden)]
    #[must_use]
    pub fn has_had_nemesis(&self) -> bool {
        !lock(&self.0.history.seeds).is_empty()
    }

    /// Returns a timeline of faults and output, the state of each replica, and the seed of each nemesis. The cluster
    /// prints this report if it is dropped during a panic, or after a nemesis without a call to `shutdown`.
    #[must_use]
    pub fn report(&self) -> String {
        self.0.report()
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Hosts({})", self.0.host_count)
    }
}
