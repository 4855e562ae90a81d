//! Host information, read from `/proc`.

use std::path::Path;
use std::{fs, io};

use mesita_base::host::Memory;
use nix::sys::resource::{Resource, getrlimit};

/// Checks that this system can run a node of a cluster with several machines.
///
/// # Errors
/// Only on other systems than Linux.
pub fn check_runs_nodes() -> io::Result<()> {
    Ok(())
}

/// The folder in which the kernel has a file for each emulator.
pub(crate) fn emulator_registry() -> Option<&'static Path> {
    Some(Path::new("/proc/sys/fs/binfmt_misc"))
}

/// The hard limits of this process for open files and processes, which also bind a container engine beside it. The
/// names are those of `--ulimit`.
#[must_use]
pub fn hard_limits() -> Vec<(&'static str, u64)> {
    let limits = [("nofile", Resource::RLIMIT_NOFILE), ("nproc", Resource::RLIMIT_NPROC)].into_iter();
    limits.filter_map(|(name, resource)| Some((name, getrlimit(resource).ok()?.1))).collect()
}

/// The version of the Linux kernel, as `uname -r` prints it.
#[must_use]
pub fn linux_version() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/osrelease").ok()?.trim().to_owned())
}

/// Whether the kernel has loaded the filter table of `iptables-legacy`. Asking that program would load it.
#[must_use]
pub fn has_legacy_iptables() -> bool {
    fs::read_to_string("/proc/net/ip_tables_names").is_ok_and(|names| names.contains("filter"))
}

/// The kernel's table of IPv4 routes, as text with one route in a line. Empty if it cannot be read.
#[must_use]
pub fn route_table() -> String {
    fs::read_to_string("/proc/net/route").unwrap_or_default()
}

/// Gives the calling thread about a tenth of a contended CPU.
///
/// # Errors
/// A seccomp filter rejects the system call.
pub fn lower_thread_priority() -> io::Result<()> {
    // On Linux, the nice value belongs to a thread.
    rustix::process::nice(10)?;
    Ok(())
}

pub(crate) fn load_averages() -> Option<[f64; 3]> {
    parse_averages(&fs::read_to_string("/proc/loadavg").ok()?)
}

pub(crate) fn memory() -> Option<Memory> {
    parse_memory(&fs::read_to_string("/proc/meminfo").ok()?)
}

fn parse_averages(text: &str) -> Option<[f64; 3]> {
    let mut numbers = text.split_whitespace().map_while(|number| number.parse().ok());
    Some([numbers.next()?, numbers.next()?, numbers.next()?])
}

fn parse_memory(text: &str) -> Option<Memory> {
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
        Some(kib.saturating_mul(1_024))
    };
    Some(Memory { total: bytes("MemTotal:")?, free: bytes("MemFree:")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_kernel_are_read() {
        assert_eq!(parse_averages("0.08 1.74 7.71 3/300 4711\n"), Some([0.08, 1.74, 7.71]));
        assert_eq!(parse_averages(""), None);
        let text = "MemTotal:       24684093 kB\nMemFree:        23990658 kB\nMemAvailable:   1 kB\n";
        assert_eq!(parse_memory(text), Some(Memory { total: 25_276_511_232, free: 24_566_433_792 }));
    }
}
