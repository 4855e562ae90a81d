//! Replicas with an identity. Each is an app of its own with one instance, such as `db-2`, so that volumes, names and transfers
//! treat it as any other service. A label ties the replicas of a service together.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::service_names::NetworkNames;
use crate::v1;

/// Label of an app and of its task: a [`Replica`] as JSON.
pub const REPLICA: &str = "mesita/replica";
/// Label of an app: each launch replaces the [`LAUNCH_TEMPLATES`] in its variables and its host name.
pub const TEMPLATES: &str = "mesita/templates";
/// The templates of Docker Swarm whose values only a launch knows.
pub const LAUNCH_TEMPLATES: [&str; 6] = [
    "{{.Node.ID}}",
    "{{.Node.Hostname}}",
    "{{.Node.Platform.OS}}",
    "{{.Node.Platform.Architecture}}",
    "{{.Task.ID}}",
    "{{.Task.Name}}",
];
/// How long a new connection or request waits for a replica in the role that it needs.
pub const ROLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which it looks for one.
pub const ROLE_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The exit codes of a check that has not run to its end. Shells and engines report 126 to 128 for a command that they cannot
/// start, and 137 for one that was killed.
const CODES_WITHOUT_ANSWER: [i64; 4] = [126, 127, 128, 137];
/// Follows the name of a service in the name of its secondaries.
pub const SECONDARIES_SUFFIX: &str = "-ro";

/// One of the replicas of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Replica {
    /// The name of the service in its file.
    pub service: String,
    /// The number of the replica, from 1.
    pub slot: u32,
    /// Whether the `check` of the app says which replica is the primary.
    pub has_primary: bool,
    /// The names of the service in its networks.
    pub names: BTreeSet<String>,
    /// The TCP ports that the service publishes: the address, the port of the host, and that of the container. The proxy listens
    /// there, because several replicas may share a machine.
    pub ports: Vec<(Option<IpAddr>, u16, u16)>,
    /// What its check says. Only the directory has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
}

/// What a replica says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Its check succeeds.
    Primary,
    /// Its check answers with a failure.
    Secondary,
}

impl Role {
    /// Reads the result of a check. `None` if that could not run, or got no answer. A redirect is no success, because it may
    /// lead to the primary.
    #[must_use]
    pub fn of(exit_code: Option<i64>, http_status: Option<i64>) -> Option<Self> {
        let succeeds = match exit_code {
            Some(code) if CODES_WITHOUT_ANSWER.contains(&code) => return None,
            Some(code) => code == 0,
            None => (200..300).contains(&http_status?),
        };
        Some(if succeeds { Self::Primary } else { Self::Secondary })
    }

    /// The same for the status of a task.
    #[must_use]
    pub fn of_status(check: v1::CheckStatusInfo) -> Option<Self> {
        let exit_code = check.command.and_then(|command| command.exit_code);
        Self::of(exit_code.map(i64::from), check.http.and_then(|http| http.status_code).map(i64::from))
    }

    /// The role to which one of [`Replica::destinations`] leads.
    #[must_use]
    pub fn of_destination(destination: &str) -> Option<Self> {
        let (_, name) = destination.split_once(':')?;
        [Self::Primary, Self::Secondary].into_iter().find(|role| role.name() == name)
    }

    /// The word for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Secondary => "secondary",
        }
    }
}

impl Replica {
    /// Parses the value of [`REPLICA`]. `None` if it is malformed, which the master refuses in a definition.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The name of the replica.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.service, self.slot)
    }

    /// The services of the proxy that may lead to the replica besides its own, with their names. The first one has the published
    /// ports. No service of a file has a colon in its name.
    #[must_use]
    pub fn destinations(&self) -> Vec<(String, BTreeSet<String>)> {
        let (service, names) = (&self.service, self.names.clone());
        if !self.has_primary {
            return vec![(service.clone(), names)];
        }
        let roles =
            [(Role::Primary, names), (Role::Secondary, [format!("{service}{SECONDARIES_SUFFIX}")].into())];
        roles.map(|(role, names)| (format!("{service}:{}", role.name()), names)).into()
    }
}

/// The service and the number that a name such as `db-2` has if it is that of a replica. It also splits the id of an app.
#[must_use]
pub fn split_name(name: &str) -> Option<(&str, u32)> {
    let (service, digits) = name.rsplit_once('-')?;
    let slot: u32 = digits.parse().ok()?;
    (slot > 0 && slot.to_string() == digits).then_some((service, slot))
}

/// Divides the names of a container between its own service, which comes first, and those that it shares with other replicas.
#[must_use]
pub fn names_by_service(
    service: &str,
    mut own: NetworkNames,
    replica: Option<&Replica>,
) -> Vec<(String, NetworkNames)> {
    let mut all = Vec::new();
    for (destination, names) in replica.into_iter().flat_map(Replica::destinations) {
        own.values_mut().for_each(|own| own.retain(|name| !names.contains(name)));
        all.push((destination, own.keys().map(|network| (network.clone(), names.clone())).collect()));
    }
    all.insert(0, (service.to_owned(), own));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_cannot_run_gives_no_role() {
        for (code, role) in
            [(0, Some(Role::Primary)), (1, Some(Role::Secondary)), (22, Some(Role::Secondary))]
        {
            assert_eq!(Role::of(Some(code), None), role, "{code}");
        }
        for code in [126, 127, 128, 137] {
            assert_eq!(Role::of(Some(code), None), None, "{code}");
        }
        assert_eq!(Role::of(None, None), None);
        assert_eq!(Role::of(None, Some(302)), Some(Role::Secondary));
    }
}
