//! Keeps the latest report that each node sent to this master about its disk, certificate and network links.
//!
//! Each node reports to the leader several times a minute, when it requests the cluster's CAs (`certificate_renewal`).
//! Reports are not replicated, so a new leader has them only a few seconds after its election.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesita_api::interfaces::cluster::{BrokenLink, MAX_BROKEN_LINKS};
use mesita_api::node_health::{CertificateStatus, DiskStatus, Level, NodeHealth};
use mesita_base::id::NodeId;
use mesita_base::time::Timestamp;
use mesita_registry::core::State;

use super::broken_links::{Link, SilentLinks};
use super::cluster_api::node_names;

/// Time after which a report is outdated. The node has then missed several reports.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of nodes that a warning names.
const MAX_NAMED_NODES: usize = 3;
const GIB: u64 = 1 << 30;

/// The latest report from each node. Clones share the same reports.
#[derive(Clone, Debug, Default)]
pub struct NodeReports(Arc<Mutex<Reports>>);

#[derive(Debug, Default)]
struct Reports {
    /// The term of consensus in which the nodes reported. Later leaders may have renewed certificates since.
    term: u64,
    by_node: BTreeMap<NodeId, Report>,
    links: SilentLinks,
}

#[derive(Clone, Copy, Debug, Default)]
struct Report {
    time: Timestamp,
    disk: Option<DiskStatus>,
    certificate_end: Option<Timestamp>,
}

impl Report {
    /// The disk, if the report is recent. The end of the certificate stays true while the node does not run.
    fn recent_disk(&self, now: Timestamp) -> Option<DiskStatus> {
        self.disk.filter(|_| now.since(self.time) <= REPORT_LIFETIME)
    }
}

impl NodeReports {
    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the disk of a node, and the end of its certificate if the node has shown it. Forgets the reports of
    /// earlier terms.
    pub(super) fn record(
        &self,
        term: u64,
        node_id: NodeId,
        disk: Option<DiskStatus>,
        certificate_end: Option<Timestamp>,
        now: Timestamp,
    ) {
        let mut reports = self.lock();
        if reports.term < term {
            *reports = Reports { term, ..Reports::default() };
        }
        let report = reports.by_node.entry(node_id).or_default();
        *report = Report { time: now, disk, certificate_end: certificate_end.or(report.certificate_end) };
    }

    /// Forgets nodes that have left the cluster.
    pub(super) fn forget(&self, has_left: impl Fn(NodeId) -> bool) {
        let mut reports = self.lock();
        reports.by_node.retain(|id, _| !has_left(*id));
        reports.links.forget(has_left);
    }

    /// Records the nodes that are silent for a node, and logs the links that break or heal with that.
    #[cfg(feature = "tls")]
    pub(super) fn record_silence(
        &self,
        node_id: NodeId,
        silent: BTreeMap<NodeId, String>,
        state: &State,
        now: Timestamp,
    ) {
        let (links, are_broken): (Vec<Link>, Vec<bool>) =
            self.lock().links.record(node_id, silent, now).into_iter().unzip();
        for (BrokenLink { from, to, address }, is_broken) in named(links, state).into_iter().zip(are_broken) {
            if is_broken {
                tracing::warn!(
                    from,
                    to,
                    address,
                    "one host cannot reach another; open this TCP port between them"
                );
            } else {
                tracing::info!(
                    from,
                    to,
                    address,
                    "the link between two hosts is no longer considered broken"
                );
            }
        }
    }

    /// The first of the links that are broken now.
    pub(crate) fn broken_links(&self, state: &State, now: Timestamp) -> Vec<BrokenLink> {
        let links = self.lock().links.broken(now).take(MAX_BROKEN_LINKS).collect();
        let mut links = named(links, state);
        links.sort();
        // Several nodes may have one name.
        links.dedup();
        links
    }

    /// Whether a node has reported within the last minute.
    pub(super) fn is_reporting(&self, node_id: NodeId, now: Timestamp) -> bool {
        self.lock().by_node.get(&node_id).is_some_and(|report| now.since(report.time) <= REPORT_LIFETIME)
    }

    /// What is known of a node.
    pub(super) fn health(&self, node_id: NodeId, now: Timestamp) -> NodeHealth {
        let report = self.lock().by_node.get(&node_id).copied().unwrap_or_default();
        let certificate = report.certificate_end.map(|end| CertificateStatus::new(end, now));
        NodeHealth { disk: report.recent_disk(now), certificate }
    }

    /// Warns of certificates that expire soon, and of disks that fill up, except for the disk of the node `other_than`.
    /// `names` returns the names of the nodes for people. Nodes without a name are left out.
    pub(super) fn warnings(
        &self,
        now: Timestamp,
        other_than: Option<NodeId>,
        names: impl FnOnce() -> BTreeMap<NodeId, String>,
    ) -> Vec<String> {
        let (mut disks, mut certificates) = (Vec::new(), Vec::new());
        for (id, report) in &self.lock().by_node {
            let disk =
                report.recent_disk(now).filter(|disk| disk.level != Level::Ok && other_than != Some(*id));
            disks.extend(disk.map(|disk| (*id, free_space(disk))));
            let is_old = |end: &Timestamp| CertificateStatus::judge(*end, now) != Level::Ok;
            let end = report.certificate_end.filter(is_old);
            certificates.extend(end.map(|end| (*id, format!("valid until {end}"))));
        }
        if disks.is_empty() && certificates.is_empty() {
            return Vec::new();
        }
        let names = names();
        let disks = listed(&disks, &names).map(|nodes| {
            format!(
                "these nodes are low on disk space: {nodes}. Free up space on them, for example with \
                 `docker image prune` and `docker builder prune`"
            )
        });
        let certificates = listed(&certificates, &names).map(|nodes| {
            format!(
                "the certificates of these nodes were not renewed in time: {nodes}. Start the nodes while \
                 a master is running so that it can renew them; if renewal fails, check the nodes' logs"
            )
        });
        disks.into_iter().chain(certificates).collect()
    }
}

fn named(links: Vec<Link>, state: &State) -> Vec<BrokenLink> {
    let names = std::cell::LazyCell::new(|| node_names(state.masters().map(|(id, _)| id), state));
    let name = |id: NodeId| names.get(&id).cloned().unwrap_or_else(|| id.to_string());
    links
        .into_iter()
        .map(|(from, to, address)| BrokenLink { from: name(from), to: name(to), address })
        .collect()
}

/// `1.4 GiB free`.
fn free_space(disk: DiskStatus) -> String {
    let tenths = disk.free_bytes / (GIB / 10);
    format!("{}.{} GiB free", tenths / 10, tenths % 10)
}

/// The first of these nodes with their problems, and the number of the others. `None` if no node has a name.
fn listed(nodes: &[(NodeId, String)], names: &BTreeMap<NodeId, String>) -> Option<String> {
    let named = nodes.iter().filter_map(|(id, problem)| Some((names.get(id)?, problem)));
    let mut texts: Vec<String> = named.map(|(name, problem)| format!("{name} ({problem})")).collect();
    let others = texts.len().saturating_sub(MAX_NAMED_NODES);
    texts.truncate(MAX_NAMED_NODES);
    match (texts.is_empty(), others) {
        (true, _) => None,
        (false, 0) => Some(texts.join(", ")),
        (false, _) => Some(format!("{}, and {others} more", texts.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_nanos(1_700_000_000_000_000_000);
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn names(count: u64) -> BTreeMap<NodeId, String> {
        (1..=count).map(|number| (id(number), format!("node-{number}"))).collect()
    }

    #[test]
    fn a_node_counts_as_reporting_until_its_report_is_outdated() {
        let reports = NodeReports::default();
        reports.record(1, id(1), None, None, NOW);
        assert!(reports.is_reporting(id(1), NOW.after(REPORT_LIFETIME)));
        assert!(!reports.is_reporting(id(1), NOW.after(REPORT_LIFETIME * 2)));
        assert!(!reports.is_reporting(id(2), NOW));
    }

    #[test]
    fn free_space_is_forgotten_and_certificates_are_not() {
        let (reports, disk) = (NodeReports::default(), DiskStatus::new(50 * GIB, 100 * GIB));
        reports.record(1, id(1), Some(disk), Some(NOW.after(DAY * 30)), NOW);
        // A later report without a certificate, as a master makes it of itself.
        reports.record(1, id(1), Some(disk), None, NOW);
        assert_eq!(reports.health(id(1), NOW).disk, Some(disk));
        assert_eq!(reports.warnings(NOW, None, || names(1)), [""; 0]);
        let later = NOW.after(DAY * 20);
        let health = reports.health(id(1), later);
        assert_eq!((health.disk, health.certificate.map(|one| one.level)), (None, Some(Level::Warning)));
        let warnings = reports.warnings(later, None, || names(1));
        assert!(
            warnings.len() == 1 && warnings[0].contains("node-1 (valid until 2023-12-14"),
            "{warnings:?}"
        );
        assert_eq!(reports.warnings(later, None, BTreeMap::new), [""; 0], "the agent of that node is gone");
        reports.forget(|node| node == id(1));
        assert_eq!(reports.health(id(1), NOW), NodeHealth::default());
    }

    #[test]
    fn a_master_that_leads_again_does_not_repeat_old_warnings() {
        let (reports, later) = (NodeReports::default(), NOW.after(DAY * 25));
        reports.record(1, id(1), None, Some(NOW.after(DAY * 30)), NOW);
        // The leader of term 2 has renewed the certificate.
        reports.record(3, id(2), None, None, later);
        assert_eq!(reports.warnings(later, None, || names(2)), [""; 0]);
        assert_eq!(reports.health(id(1), later), NodeHealth::default());
    }

    #[test]
    fn a_node_with_a_full_disk_still_has_its_certificate_checked() {
        let (reports, full) = (NodeReports::default(), DiskStatus::new(0, 100 * GIB));
        reports.record(1, id(1), Some(full), Some(NOW.after(DAY)), NOW);
        let count = |other_than: Option<NodeId>| reports.warnings(NOW, other_than, || names(1)).len();
        assert_eq!((count(None), count(Some(id(1)))), (2, 1));
    }

    #[test]
    fn warnings_stay_short_in_a_large_cluster() {
        let reports = NodeReports::default();
        for number in 1..=5 {
            reports.record(1, id(number), Some(DiskStatus::new(GIB + GIB / 2, 100 * GIB)), None, NOW);
        }
        let warnings = reports.warnings(NOW, None, || names(5));
        let listed = "node-1 (1.5 GiB free), node-2 (1.5 GiB free), node-3 (1.5 GiB free), and 2 more.";
        assert!(warnings.len() == 1 && warnings[0].contains(listed), "{warnings:?}");
    }
}
