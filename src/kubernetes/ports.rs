//! The numbers that a service's ports get in its pod.

use mesita_definitions::{AppSpec, HostPort};

/// The first of the numbers for ports that the cluster used to choose. In a pod's own network, all are free.
const FIRST_CHOSEN_PORT: u32 = 31_000;

/// The number on which the program listens for the port at this position.
pub(crate) fn port_number(spec: &AppSpec, index: usize) -> u32 {
    match spec.ports.get(index).map(|port| (port.container, port.host)) {
        Some((Some(number @ 1..), _) | (_, HostPort::Fixed(number))) => number,
        _ => FIRST_CHOSEN_PORT + u32::try_from(index).unwrap_or(0),
    }
}
