//! Host information, as reported by the `sysinfo` crate.

use std::io;
use std::path::Path;

use mesita_base::host::Memory;
use sysinfo::{MemoryRefreshKind, System};

use super::needs_linux;

/// Checks that this system can run a node of a cluster with several machines.
///
/// # Errors
/// Always.
pub fn check_runs_nodes() -> io::Result<()> {
    Err(needs_linux("`mesita node`", "run it in a Linux virtual machine, or use `mesita dev` or `mesita up`"))
}

/// Always `None`: the engine has the emulators of a virtual machine.
pub(crate) fn emulator_registry() -> Option<&'static Path> {
    None
}

/// Always `None`.
#[must_use]
pub fn linux_version() -> Option<String> {
    None
}

/// No limit of this process binds a container engine, which runs in a virtual machine.
#[must_use]
pub fn hard_limits() -> Vec<(&'static str, u64)> {
    Vec::new()
}

/// Always false.
#[must_use]
pub fn has_legacy_iptables() -> bool {
    false
}

/// Always empty: the engine has the routes of a virtual machine.
#[must_use]
pub fn route_table() -> String {
    String::new()
}

/// Does nothing, because the POSIX call would affect the whole process.
///
/// # Errors
/// Never fails here.
pub fn lower_thread_priority() -> io::Result<()> {
    Ok(())
}

pub(crate) fn load_averages() -> Option<[f64; 3]> {
    let load = System::load_average();
    Some([load.one, load.five, load.fifteen])
}

pub(crate) fn memory() -> Option<Memory> {
    let mut system = System::new();
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    (system.total_memory() > 0).then(|| Memory { total: system.total_memory(), free: system.free_memory() })
}
