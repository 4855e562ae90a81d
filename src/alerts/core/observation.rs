//! Finds the problems in what the leader knows.

use std::collections::BTreeSet;
use std::time::Duration;

use mesita_api::cluster_documents::{Availability, BrokenLink, ClusterStatus};
use mesita_api::ingress::Certificate;
use mesita_api::node_health::{CertificateStatus, Level, NodeHealth};
use mesita_api::projects::Verdict;
use mesita_api::task_labels::ONE_OFF;
use mesita_api::volume_record::VolumeRecord;
use mesita_base::time::Timestamp;
use mesita_controllers::Records;
use mesita_definitions::jobs::failed_run;
use mesita_definitions::listed::readable_part;
use mesita_definitions::{AppSpec, ProjectRecord, ReleaseOrder, State, shown_release};
use serde_json::Value;

use super::incidents::{Incident, Kind, Observation, Problem};
use super::receiver::inert;

/// Longer names and details are cut, so that a record fits into a secret.
const MAX_NAME_BYTES: usize = 160;
const MAX_DETAIL_BYTES: usize = 400;
/// How long a service may be down, or a machine silent, as they are during a restart.
const RESTART_DELAY: Duration = Duration::from_secs(60);
/// The same for a service during a deployment, which may pull an image.
const DEPLOYMENT_DELAY: Duration = Duration::from_secs(300);
/// The same for a service whose volumes are moved, backed up or restored.
const TRANSFER_DELAY: Duration = Duration::from_secs(3_600);

impl Observation {
    pub(super) fn add(&mut self, kind: Kind, name: &str, detail: &str) {
        self.add_delayed(kind, name, detail, Duration::ZERO);
    }

    /// Adds something that may be wrong. That begins no incident, and keeps an open one from ending.
    fn add_unknown(&mut self, kind: Kind, name: &str) {
        self.add_delayed(kind, name, "", Duration::MAX);
    }

    pub(super) fn add_delayed(&mut self, kind: Kind, name: &str, detail: &str, delay: Duration) {
        let incident = Incident(kind, inert(name, MAX_NAME_BYTES));
        if self.problems.get(&incident).is_none_or(|other| delay < other.delay) {
            self.problems.insert(incident, Problem { detail: inert(detail, MAX_DETAIL_BYTES), delay });
        }
    }

    /// Adds the machines with their links, disks and certificates.
    pub(crate) fn add_machines(&mut self, status: &ClusterStatus) {
        for lost in &status.lost_machines {
            self.add(Kind::Machine, &lost.name, &format!("it is unreachable since {}", lost.since));
        }
        for BrokenLink { from, to, address } in &status.broken_links {
            self.add(Kind::Link, &format!("from {from} to {to}"), &format!("{address} does not answer"));
        }
        // That list of lost machines has no masters without an agent, and stays empty while most agents are absent.
        for master in &status.masters {
            let name = if master.name.is_empty() { &master.id } else { &master.name };
            self.add_node(name, master.name.is_empty() && master.is_alive == Some(false), &master.health);
        }
        for node in &status.agent_nodes {
            let is_silent = node.is_alive == Some(false) && node.availability == Some(Availability::Active);
            self.add_node(&node.name, is_silent, &node.health);
        }
    }

    fn add_node(&mut self, name: &str, is_silent: bool, health: &NodeHealth) {
        if is_silent {
            self.add_delayed(Kind::Machine, name, "it does not answer the leader", RESTART_DELAY);
        }
        match health.disk {
            Some(disk) if disk.level == Level::Ok => {}
            Some(disk) => self.add(Kind::Disk, name, &format!("{} MiB are free", disk.free_bytes >> 20)),
            None => self.add_unknown(Kind::Disk, name),
        }
        let name = format!("of the node {name}");
        match &health.certificate {
            Some(own) if own.level == Level::Ok => {}
            Some(own) => self.add(Kind::Certificate, &name, &format!("it is valid until {}", own.expires)),
            None => self.add_unknown(Kind::Certificate, &name),
        }
    }

    /// Adds the certificates that the ingress serves. It renews them before the last sixth of their lifetime.
    pub(crate) fn add_certificates(&mut self, certificates: &[Certificate], now: Timestamp) {
        for Certificate { secret, pem } in certificates {
            if let Some([start, end]) = validity(pem)
                && end.since(now) <= end.since(start) / 8
                && CertificateStatus::judge(end, now) != Level::Ok
            {
                self.add(Kind::Certificate, secret, &format!("it is valid until {end}"));
            }
        }
    }

    /// Adds the jobs, releases and volumes.
    pub(crate) fn add_records(&mut self, state: &State) {
        for (id, job) in state.jobs().by_id().iter().filter(|(id, _)| state.apps().contains_key(*id)) {
            if let Some((number, end)) = failed_run(job) {
                self.add(Kind::Job, id, &format!("run {number}: {}", end.message));
            }
        }
        state.projects().by_group().values().for_each(|project| self.add_releases(project));
        let records = Records::of(state);
        for backup in records.cluster_backups() {
            let Some(failure) = &backup.failure else { continue };
            self.add(Kind::Backup, &format!("the cluster to {}", backup.store()), failure);
        }
        for (name, record) in records.volume_records() {
            self.add_volume(name, record);
        }
        for (key, problem) in records.unreadable() {
            self.add(Kind::Record, key, problem);
            self.lacks_records = true;
        }
    }

    pub(super) fn add_volume(&mut self, name: &str, record: &VolumeRecord) {
        let diverged = record.diverged_copies().next();
        let diverged = diverged.map(|copy| format!("the one on {} has diverged", copy.machine.name));
        if let Some(problem) = record.conflict(name).or(diverged) {
            self.add(Kind::Copy, name, &format!("{problem}; see `mesita volume copies {name}`"));
        }
        record.doubts(name).iter().for_each(|doubt| self.add(Kind::Archive, name, doubt));
        for schedule in &record.schedules {
            let Some(failure) = &schedule.failure else { continue };
            let name = format!("{name} to {}", schedule.schedule.store);
            self.add(Kind::Backup, name.trim_end_matches(':'), failure);
        }
    }

    /// Adds the deployments that have failed since a user's last one succeeded. The cluster's own rollback ends no incident.
    pub(super) fn add_releases(&mut self, project: &ProjectRecord) {
        let releases = project.releases.iter().rev().take_while(|one| !ReleaseOrder::of(one).ends_project);
        let is_automatic = |number| project.releases.iter().any(|one| one.rolled_back_by == Some(number));
        for release in releases.filter(|one| one.is_deployment()).map(shown_release) {
            match release.verdict {
                Some(Verdict::Succeeded) if !is_automatic(release.number) => return,
                Some(Verdict::Failed(failure)) => {
                    let name = format!("{} of {}", release.number, project.name);
                    let rollback = release.rolled_back_by.map_or("", |_| "; the cluster rolls it back");
                    self.add(Kind::Release, &name, &format!("{failure}{rollback}"));
                }
                _ => {}
            }
        }
    }

    /// Adds the services that should run, and have no working instance. `summaries` answers `Request::ServiceSummaries`.
    pub(crate) fn add_services(&mut self, summaries: &Value, state: &State) {
        let completed = state.instances().values().filter(|one| one.end.iter().any(|end| end.succeeded));
        let completed: BTreeSet<&str> = completed.map(|instance| instance.app_id.as_str()).collect();
        let transferred = std::cell::LazyCell::new(|| transferred_services(state));
        let services = summaries["services"].as_array();
        self.lacks_services = services.is_none();
        for service in services.into_iter().flatten().map(readable_part::<ServiceSummary>) {
            let id = service.id.as_str();
            let is_down = service.instances != 0 && (service.running == 0 || service.healthy == Some(0));
            if !is_down || service.status == "stopped" || completed.contains(id) || is_one_off(id, state) {
                continue;
            }
            let delay = if service.status == "deploying" { DEPLOYMENT_DELAY } else { RESTART_DELAY };
            let delay = if transferred.contains(id) { TRANSFER_DELAY } else { delay };
            let reason = service.blocked.as_ref().or_else(|| service.reasons.last());
            let mut reason = reason.map_or("no instance works", String::as_str).to_owned();
            if let Some(remedy) = &service.remedy {
                reason += &format!(": {remedy}");
            }
            self.add_delayed(Kind::Service, id, &format!("{reason}; see `mesita explain {id}`"), delay);
        }
    }
}

/// What alerts need of a service in the answer to `Request::ServiceSummaries`.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ServiceSummary {
    id: String,
    status: String,
    instances: u64,
    running: u64,
    /// `None` without health checks.
    healthy: Option<u64>,
    reasons: Vec<String>,
    blocked: Option<String>,
    remedy: Option<String>,
}

fn is_one_off(id: &str, state: &State) -> bool {
    let app = state.apps().get(id).and_then(|entry| AppSpec::of_version(&entry.current).ok());
    app.is_some_and(|app| app.definition.labels.contains_key(ONE_OFF))
}

/// The services that an open transfer has stopped.
fn transferred_services(state: &State) -> BTreeSet<String> {
    let records = Records::of(state);
    records
        .open_transfers()
        .filter(|one| one.stopped.is_some())
        .flat_map(|one| one.services.clone())
        .collect()
}

/// The first and the last moment of the first certificate in a chain.
fn validity(pem: &str) -> Option<[Timestamp; 2]> {
    let mut blocks = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok);
    let first = blocks.find(|block| block.label == "CERTIFICATE")?;
    let validity = first.parse_x509().ok()?.validity().clone();
    let seconds = [validity.not_before.timestamp(), validity.not_after.timestamp()];
    Some(seconds.map(|seconds| Timestamp::from_nanos(seconds.saturating_mul(1_000_000_000))))
}
