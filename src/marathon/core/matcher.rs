//! Checks whether an offer satisfies an app's requirements.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::agent_names::{HOST_NAME, node_name};
use mesita_api::resources::{Ranges, Resources, Scalar};
use mesita_api::v1;
use mesita_base::rng::Rng;
use mesita_definitions::{AppSpec, Constraint, Field, HostPort, Operator, UsedPort};
use mesita_state::{Attribute, Instance};

use super::host_ports::{OfferedPorts, PortUsers};
use super::spread;

/// The part of an offer that an instance uses.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Match {
    /// The host port for each port of the app; zero if the port is not mapped to the host.
    pub(super) ports: Vec<u32>,
    pub(super) resources: Resources,
    /// The disk space for each persistent volume that has to be created.
    pub(super) disks: Vec<Resources>,
}

/// Why an offer does not fit an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// A host port that the app asks for by number is in use.
    Port(UsedPort),
    /// Any other reason.
    Other(Reject),
}

/// Who uses the fixed ports of an app.
#[derive(Clone, Copy, Debug)]
pub(super) struct PortUse<'a> {
    pub(super) offered: &'a OfferedPorts,
    pub(super) users: &'a PortUsers,
    /// Ids of instances that will have ended.
    pub(super) ending: &'a BTreeSet<String>,
}

/// Why an offer does not fit an app, in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reject {
    /// The kind of the reason.
    pub reason: RejectReason,
    /// The details.
    pub details: String,
}

/// A kind of reason to refuse an offer, as in Marathon's launch queue (`rejectSummaryLastOffers`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The agent does not fulfil a constraint, or the app's data is on another machine.
    UnfulfilledConstraint,
    /// The maintenance of the machine is near.
    AgentMaintenance,
    /// Too few CPUs are free.
    InsufficientCpus,
    /// Too little memory is free.
    InsufficientMemory,
    /// Too little disk space is free.
    InsufficientDisk,
    /// Too few GPUs are free.
    InsufficientGpus,
    /// A port is not free.
    InsufficientPorts,
    /// The agent keeps its GPUs for apps that use them.
    DeclinedScarceResources,
    /// The instance returns to its volumes, and the agent does not offer them.
    MissingReservation,
    /// The agent could not get the image. Marathon has no such reason.
    MissingImage,
}

impl RejectReason {
    /// A reject with this reason.
    pub(super) fn because(self, details: impl Into<String>) -> Reject {
        Reject { reason: self, details: details.into() }
    }

    /// Whether the offer has too little of a scalar resource.
    pub(super) const fn is_shortage(self) -> bool {
        matches!(
            self,
            Self::InsufficientCpus
                | Self::InsufficientMemory
                | Self::InsufficientDisk
                | Self::InsufficientGpus
        )
    }

    /// Marathon's name of the reason.
    #[must_use]
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::UnfulfilledConstraint => Some("UnfulfilledConstraint"),
            Self::AgentMaintenance => Some("AgentMaintenance"),
            Self::InsufficientCpus => Some("InsufficientCpus"),
            Self::InsufficientMemory => Some("InsufficientMemory"),
            Self::InsufficientDisk => Some("InsufficientDisk"),
            Self::InsufficientGpus => Some("InsufficientGpus"),
            Self::InsufficientPorts => Some("InsufficientPorts"),
            Self::DeclinedScarceResources => Some("DeclinedScarceResources"),
            Self::MissingReservation => Some("NoCorrespondingReservationFound"),
            Self::MissingImage => None,
        }
    }
}

impl std::fmt::Display for Reject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.reason.name() {
            Some(name) => write!(f, "{name}: {}", self.details),
            None => f.write_str(&self.details),
        }
    }
}

impl From<Reject> for Mismatch {
    fn from(reject: Reject) -> Self {
        Self::Other(reject)
    }
}

/// Matches one instance against the remaining resources of an offer that the app may use. `others` are the app's
/// instances of the current configuration. Constraints ignore older instances, so that an upgrade finds places beside
/// them.
///
/// # Errors
/// The offer does not fit.
pub(super) fn matches(
    app: &AppSpec,
    offer: &v1::Offer,
    left: &Resources,
    others: &[Instance],
    ports: PortUse<'_>,
    rng: &mut Rng,
) -> Result<Match, Mismatch> {
    for constraint in &app.constraints {
        if !satisfies(app, constraint, offer, others) {
            return Err(RejectReason::UnfulfilledConstraint.because(constraint.to_string()).into());
        }
    }
    fits(app, offer, left, ports, rng)
}

/// Like [`matches`], but ignores the constraints of the app.
///
/// # Errors
/// The offer does not fit.
pub(super) fn fits(
    app: &AppSpec,
    offer: &v1::Offer,
    left: &Resources,
    ports: PortUse<'_>,
    rng: &mut Rng,
) -> Result<Match, Mismatch> {
    for (name, reason) in [
        ("cpus", RejectReason::InsufficientCpus),
        ("mem", RejectReason::InsufficientMemory),
        ("disk", RejectReason::InsufficientDisk),
        ("gpus", RejectReason::InsufficientGpus),
    ] {
        let (wanted, offered) = (app.resources.milli(name), left.milli(name));
        if offered < wanted {
            let [wanted, offered] = [wanted, offered].map(Scalar::from_milli);
            return Err(reason.because(format!("{wanted} requested, {offered} offered")).into());
        }
    }
    if let Some(port) = app
        .fixed_ports()
        .find(|port| ports.users.find(app.id(), &offer.hostname, port, ports.ending).is_some())
    {
        return Err(Mismatch::Port(port));
    }
    let is_managed = |port: &u32| ports.offered.has(&offer.agent_id.value, *port);
    let ports =
        pick_ports(app, left, is_managed, ports.offered.search_start(&offer.agent_id.value, app), rng)?;
    if app.resources.milli("gpus") == 0 && left.milli("gpus") > 0 {
        let details = "the agent is reserved for apps that use its GPUs";
        return Err(RejectReason::DeclinedScarceResources.because(details).into());
    }
    // The agent never offers the others, so they are no resources.
    let wanted = app.resources_with(app.used_ports(&ports).map(|port| port.number).filter(is_managed));
    // The checks above have found enough of each.
    let resources = left.pick(&wanted).unwrap_or(wanted);
    Ok(Match { ports, resources, disks: Vec::new() })
}

/// Says in words why an offer does not fit. `name` is that of the host for people, and `users` are the instances that use
/// ports of their hosts.
pub(super) fn explain(mismatch: Mismatch, host: &str, name: &str, users: &PortUsers) -> Reject {
    let port = match mismatch {
        Mismatch::Port(port) => port,
        Mismatch::Other(reject) => return reject,
    };
    let user = users.user_of(host, &port).unwrap_or("another framework");
    RejectReason::InsufficientPorts.because(format!("port {} on {name} is used by {user}", port.number))
}

/// Chooses the host ports of an instance: the numbers in the definition, and free ports for the rest.
///
/// These follow the port that was chosen `last` on the agent; the first one is random. So a port that becomes free is not
/// used again while clients may still know it, and offers have few ranges.
fn pick_ports(
    app: &AppSpec,
    left: &Resources,
    is_managed: impl Fn(&u32) -> bool,
    last: Option<u32>,
    rng: &mut Rng,
) -> Result<Vec<u32>, Mismatch> {
    let offered = Ranges::new(left.ranges("ports")).unwrap_or_default();
    let mut published = app.published_ports().iter().filter(|port| is_managed(&port.number));
    if let Some(port) = published.find(|port| !offered.has(port.number.into())) {
        return Err(Mismatch::Port(*port));
    }
    let wanted = || app.ports.iter().map(|port| port.host);
    let mut free: Vec<u32> = Vec::new();
    let any = wanted().filter(|port| *port == HostPort::Any).count();
    if any > 0 {
        let fixed: BTreeSet<u32> = app.fixed_ports().map(|port| port.number).collect();
        let count = offered.count();
        let passed = |last: u32| count - offered.without(&Ranges::one(0, last.into())).count();
        let start = last.map_or_else(|| rng.below(count), passed);
        let numbers = (0..count).map(|step| nth(&offered, (start + step) % count));
        free = numbers
            .flatten()
            .filter_map(|port| u32::try_from(port).ok())
            .filter(|port| !fixed.contains(port))
            .take(any)
            .collect();
    }
    let mut free = free.into_iter();
    let mut ports = Vec::new();
    for port in &app.ports {
        ports.push(match port.host {
            HostPort::None => 0,
            HostPort::Any => free.next().ok_or_else(|| {
                let details = format!("{any} requested, {} offered", offered.count());
                RejectReason::InsufficientPorts.because(details)
            })?,
            HostPort::Fixed(number) if offered.has(u64::from(number)) || !is_managed(&number) => number,
            HostPort::Fixed(number) => return Err(Mismatch::Port(port.used(number))),
        });
    }
    Ok(ports)
}

/// The number at a position of a set.
fn nth(ranges: &Ranges, mut position: u64) -> Option<u64> {
    for (begin, end) in ranges.pairs() {
        let length = end - begin + 1;
        if position < length {
            return Some(begin + position);
        }
        position -= length;
    }
    None
}

/// Whether an offer satisfies a constraint, given the app's other instances.
pub(super) fn satisfies(
    app: &AppSpec,
    constraint: &Constraint,
    offer: &v1::Offer,
    others: &[Instance],
) -> bool {
    let field = &constraint.field;
    let Some(own) = value_in(field, offer) else {
        return matches!(constraint.operator, Operator::Unlike(_));
    };
    let is_same = |instance: &Instance| known_value(field, instance, offer, &own) == Some(own.as_str());
    let same = || others.iter().filter(|instance| is_same(instance)).count();
    // A host also goes by its address.
    let names = [own.as_str(), if *field == Field::Host { &offer.hostname } else { &own }];
    match &constraint.operator {
        Operator::Unique => same() == 0,
        Operator::MaxPer(most) => same() < *most,
        Operator::Cluster => others.iter().min_by_key(|instance| instance.staged_ns).is_none_or(is_same),
        Operator::GroupBy(groups) => {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for group in others.iter().filter_map(|instance| known_value(field, instance, offer, &own)) {
                *counts.entry(group).or_default() += 1;
            }
            spread::may_grow(&own, &counts, *groups, app.instances())
        }
        Operator::Is(wanted, number) => names.iter().any(|name| Operator::is(wanted, *number, name)),
        Operator::Like(pattern) => names.iter().any(|name| pattern.matches(name)),
        Operator::Unlike(pattern) => !names.iter().any(|name| pattern.matches(name)),
        Operator::Equals(wanted) => Operator::equals(wanted, &own),
        Operator::Differs(unwanted) => !Operator::equals(unwanted, &own),
        Operator::UnfitForImage(agent_id) | Operator::WithoutEngine(agent_id) => own != *agent_id,
        Operator::Spread => true,
        Operator::Invalid => false,
    }
}

/// The property of the agent that runs an instance. `own` is that of the agent that makes the offer. The registry has
/// no such property for instances that were launched under other constraints: then only those on the same agent are
/// known to have the same one.
fn known_value<'a>(
    field: &Field,
    instance: &'a Instance,
    offer: &v1::Offer,
    own: &'a str,
) -> Option<&'a str> {
    let is_here = instance.agent_id == offer.agent_id.value;
    field.value_at(instance).or(if is_here { Some(own) } else { None })
}

/// Returns the properties of an agent that the registry records with an instance, because the framework cannot look
/// them up later: those that the app's constraints use, and the fault domain, which `/v2` shows.
pub(super) fn constrained(app: &AppSpec, offer: &v1::Offer) -> Vec<Attribute> {
    let domain = [Field::Region, Field::Zone, Field::Attribute(HOST_NAME.to_owned())];
    let fields = app.constraints.iter().map(|constraint| &constraint.field).chain(&domain);
    let by_name: BTreeMap<&str, &Field> =
        fields.filter_map(|field| Some((field.recorded_name()?, field))).collect();
    let recorded = by_name.into_iter();
    recorded
        .filter_map(|(name, field)| Some(Attribute { name: name.to_owned(), value: value_in(field, offer)? }))
        .collect()
}

/// The property of the agent that makes an offer. `None` if it does not have it.
pub(super) fn value_in(field: &Field, offer: &v1::Offer) -> Option<String> {
    let domain = || offer.domain.as_ref()?.fault_domain.as_ref();
    match field {
        Field::Host => Some(attribute(offer, HOST_NAME).unwrap_or_else(|| offer.hostname.clone())),
        Field::Region => domain().map(|domain| domain.region.name.clone()),
        Field::Zone => domain().map(|domain| domain.zone.name.clone()),
        Field::Attribute(name) => attribute(offer, name),
        Field::Label(name) => Some(attribute(offer, name).unwrap_or_default()),
        Field::NodeName => Some(node_name(&offer.attributes).unwrap_or(&offer.hostname).to_owned()),
        Field::Agent => Some(offer.agent_id.value.clone()),
    }
}

/// An attribute as text.
fn attribute(offer: &v1::Offer, name: &str) -> Option<String> {
    let attribute = offer.attributes.iter().find(|attribute| attribute.name == name)?;
    if let Some(text) = &attribute.text {
        return Some(text.value.clone());
    }
    if let Some(scalar) = &attribute.scalar {
        return Scalar::from_f64(scalar.value).ok().map(|scalar| scalar.to_string());
    }
    if let Some(set) = &attribute.set {
        let items: BTreeSet<&str> = set.item.iter().map(String::as_str).collect();
        return Some(format!("{{{}}}", items.into_iter().collect::<Vec<_>>().join(",")));
    }
    let pairs =
        attribute.ranges.iter().flat_map(|ranges| &ranges.range).map(|range| (range.begin, range.end));
    Ranges::new(pairs).ok().map(|ranges| ranges.to_string())
}
