//! Maintenance schedules: when machines will be unavailable (Mesos operator API, UPDATE_MAINTENANCE_SCHEDULE).

use std::collections::BTreeSet;
use std::net::IpAddr;

use mesita_base::time::Timestamp;

use crate::agent_names::node_name;
use crate::v1::maintenance::Schedule;
use crate::v1::{AgentInfo, MachineId, Unavailability};

/// Most machines in a schedule. Every master keeps it in memory, and one command of the registry holds it.
pub const MAX_MACHINES: usize = 10_000;
/// Longest host name of a machine, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// What identifies a machine: its host name in lower case, or its address if it has no name.
#[must_use]
pub fn machine_key(machine: &MachineId) -> String {
    let name = machine.hostname.as_deref().filter(|name| !name.is_empty());
    name.or(machine.ip.as_deref()).unwrap_or_default().to_ascii_lowercase()
}

/// The [keys](machine_key) of the machines that an agent is on: the name of its node, and its host name or address.
pub fn keys_of_agent(info: &AgentInfo) -> impl Iterator<Item = String> {
    node_name(&info.attributes).into_iter().chain([info.hostname.as_str()]).map(str::to_ascii_lowercase)
}

/// When a window begins, and when it ends, if it does.
#[must_use]
pub fn period(window: &Unavailability) -> (Timestamp, Option<Timestamp>) {
    let start = window.start.nanoseconds;
    let end = window.duration.map(|duration| start.saturating_add(duration.nanoseconds));
    (Timestamp::from_nanos(start), end.map(Timestamp::from_nanos))
}

/// Checks a schedule.
///
/// # Errors
/// What is wrong with a window or with a machine.
pub fn check_schedule(schedule: &Schedule) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for window in &schedule.windows {
        add_machines(&window.machine_ids, &mut seen)?;
        if window.unavailability.duration.is_some_and(|duration| duration.nanoseconds < 0) {
            return Err("The duration of a maintenance window must not be negative".to_owned());
        }
    }
    Ok(())
}

/// Checks a list of machines, and returns their keys.
///
/// # Errors
/// The list is empty, or what is wrong with a machine.
pub fn checked_keys(machines: &[MachineId]) -> Result<BTreeSet<String>, String> {
    let mut keys = BTreeSet::new();
    add_machines(machines, &mut keys).map(|()| keys)
}

fn add_machines(machines: &[MachineId], seen: &mut BTreeSet<String>) -> Result<(), String> {
    if machines.is_empty() {
        return Err("A list of machines for maintenance must not be empty".to_owned());
    }
    if seen.len() + machines.len() > MAX_MACHINES {
        return Err(format!("A maintenance schedule can have up to {MAX_MACHINES} machines"));
    }
    for machine in machines {
        let key = machine_key(machine);
        if key.is_empty() || key.len() > MAX_NAME_BYTES {
            return Err(format!(
                "A machine must have a 'hostname' of up to {MAX_NAME_BYTES} bytes, or an 'ip'"
            ));
        }
        if let Some(ip) = machine.ip.as_ref().filter(|ip| !ip.is_empty() && ip.parse::<IpAddr>().is_err()) {
            return Err(format!("The 'ip' {ip:?} of a machine is not an address"));
        }
        if !seen.insert(key.clone()) {
            return Err(format!("The machine {key:?} is listed twice"));
        }
    }
    Ok(())
}
