//! Prevents an update from replacing a version that serves a route with one that does not listen on the route's port.
//!
//! A service's health check may use a different port than the ingress does. So on nodes, the framework connects once to
//! each routed port of a new instance. Until that succeeds, the instance has not passed its readiness checks: old
//! instances are kept, and the release does not succeed. The instance still receives traffic, because its other ports
//! may work.

use std::time::Duration;

use mesita_api::discovery::TaskPort;
use mesita_api::ingress::labels::BackendPort;
use mesita_base::address::host_port;
use mesita_base::id::{FrameworkId, TaskId};
use mesita_base::time::Mono;
use mesita_definitions::routes::RequestedRoutes;
use mesita_definitions::{AppSpec, Behavior, NetworkMode};

use super::attempt::Attempt;
use super::health::{MAX_STARTUP_PROBE_PERIOD, MIN_PROBE_INTERVAL, STARTUP_PROBE_INTERVAL};
use super::instance_status::InstanceStatus;
use super::io::{Effect, ProbeError};
use super::state::Services;

/// Time limit of one attempt to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// What the framework knows of the routed ports of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct RouteCheck {
    /// The ports that have accepted no connection yet. `None` until the framework has decided which ones matter.
    closed: Option<Vec<u16>>,
    /// The attempt for the last of these ports.
    attempt: Attempt,
    /// Why the last finished attempt has failed.
    error: Option<ProbeError>,
}

impl RouteCheck {
    /// A port for which the update still waits.
    pub(super) fn closed_port(&self) -> Option<u16> {
        self.closed.as_ref()?.last().copied()
    }
}

impl Services {
    /// The ports at which the new instances of an app must listen.
    fn required_ports(&self, id: &str) -> Vec<u16> {
        let Some(definitions) = self.definitions(id) else { return Vec::new() };
        let new = &definitions.current.app;
        // A new leader knows no served version if its instances have ended.
        let before = definitions.before.as_ref().filter(|_| self.progress.is_deployed(id));
        let replaced =
            definitions.served.as_ref().or(before).filter(|old| old.config_ns < definitions.config_ns);
        // `mesita compose` waits for no more than Docker Compose does.
        let is_release = new.behavior() == Some(Behavior::Deploy);
        // A secondary gets no requests, so it need not listen.
        let has_primary = new.replica.as_ref().is_some_and(|replica| replica.has_primary);
        let is_checked = is_release && !has_primary && self.nodes.have_names();
        if is_checked && replaced.is_some_and(|old| old.app.has_route()) {
            routed_ports(new)
        } else {
            Vec::new()
        }
    }

    /// Starts the attempts that are due. Returns when the next one is.
    pub(super) fn check_routes(&mut self, id: &str, now: Mono, effects: &mut Vec<Effect>) -> Option<Mono> {
        let config_ns = self.definitions(id)?.config_ns;
        let has_new = self.instances_of(id).any(|(_, status)| status.route_check.closed.is_none());
        let required = if has_new { self.required_ports(id) } else { Vec::new() };
        let framework_id = self.link.framework_id.as_ref().map(|id| FrameworkId::new(&id.value));
        let mut retries = Vec::new();
        for status in self.apps.get_mut(id)?.statuses_mut() {
            let is_current = status.instance.version_ns >= config_ns;
            let closed = status
                .route_check
                .closed
                .get_or_insert_with(|| if is_current { required.clone() } else { Vec::new() });
            let Some(&port) = closed.last().filter(|_| is_current) else { continue };
            let Some(framework_id) = framework_id.as_ref().filter(|_| status.is_probed()) else { continue };
            retries.extend(status.route_check.attempt.retry_at(now));
            if status.route_check.attempt.begin(now) {
                effects.push(status.route_check_at(port, framework_id));
            }
        }
        retries.into_iter().min()
    }

    pub(super) fn on_route_checked(&mut self, task_id: &str, result: Result<(), ProbeError>, now: Mono) {
        let Some(instance) = self.instance_of(task_id) else { return };
        let Some(status) = self.status_mut(&instance) else { return };
        let age = status.running_since.map_or(Duration::ZERO, |since| now.since(since));
        let pause = if age < MAX_STARTUP_PROBE_PERIOD { STARTUP_PROBE_INTERVAL } else { MIN_PROBE_INTERVAL };
        let check = &mut status.route_check;
        if result.is_ok() {
            check.closed.get_or_insert_default().pop();
            check.attempt = Attempt::Due;
        } else {
            check.attempt = Attempt::Failed(now.after(pause));
        }
        check.error = result.err();
        self.mark_dirty(&instance.app_id);
    }

    /// Says at which routed port a new instance of an app does not listen.
    pub(super) fn route_check_reason(&self, id: &str) -> Option<String> {
        let config_ns = self.definitions(id)?.config_ns;
        let mut new = self.instances_of(id).filter(|(instance, _)| instance.version_ns >= config_ns);
        new.find_map(|(_, status)| {
            let port = status.route_check.closed_port()?;
            let error = status.route_check.error.as_ref()?;
            Some(format!(
                "its new instance is not accepting connections on port {port}, which its ingress route \
                 uses ({error}); check `port` in x-mesita.ingress, and that the program listens on 0.0.0.0"
            ))
        })
    }
}

impl InstanceStatus {
    /// Connects as the ingress does: to a port of the host if the container has no network of its own.
    fn route_check_at(&self, number: u16, framework_id: &FrameworkId) -> Effect {
        let host = self.addresses.first().unwrap_or(&self.instance.host);
        // A task on the host network reports the address of its host.
        let is_on_host = self.app.as_ref().is_some_and(|app| app.network == NetworkMode::Host);
        let task = (framework_id.clone(), TaskId::new(&self.instance.task_id));
        Effect::CheckRoute {
            task_id: self.instance.task_id.clone(),
            address: host_port(host, number),
            port: TaskPort { task, number, is_host_port: is_on_host || self.addresses.is_empty() },
            timeout: CONNECT_TIMEOUT,
        }
    }
}

/// The ports in the container to which the routes of a compose service lead.
fn routed_ports(app: &AppSpec) -> Vec<u16> {
    let mut ports = Vec::new();
    let requested = RequestedRoutes::of(app);
    for backend in requested.backends.iter().filter(|backend| !requested.only_redirects(backend)) {
        if let BackendPort::Number(number) = backend.port
            && !ports.contains(&number)
        {
            ports.push(number);
        }
    }
    ports
}
