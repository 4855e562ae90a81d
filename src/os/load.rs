//! The load of this host, as metrics (Mesos: `system/…`).

use std::fs;

use crate::api::metrics::{Metrics, Writer};

/// Processors, load and memory of this host.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HostLoad {
    /// Number of processors.
    pub cpus: usize,
    /// Average number of programs that ran or waited during the last 1, 5 and 15 minutes. `None` if the system does not
    /// report them.
    pub averages: Option<[f64; 3]>,
    /// `None` if the system does not report it.
    pub memory: Option<Memory>,
}

/// The memory of this host in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// All memory.
    pub total: u64,
    /// Memory that is not used at all, not even as a cache.
    pub free: u64,
}

/// Measures the load.
#[must_use]
pub fn measure() -> HostLoad {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    HostLoad {
        cpus: super::host::processors(),
        averages: averages(&read("/proc/loadavg")),
        memory: memory(&read("/proc/meminfo")),
    }
}

fn averages(text: &str) -> Option<[f64; 3]> {
    let mut numbers = text.split_whitespace().map_while(|number| number.parse().ok());
    Some([numbers.next()?, numbers.next()?, numbers.next()?])
}

fn memory(text: &str) -> Option<Memory> {
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
        Some(kib.saturating_mul(1_024))
    };
    Some(Memory { total: bytes("MemTotal:")?, free: bytes("MemFree:")? })
}

impl Metrics for HostLoad {
    fn write(&self, out: &mut Writer) {
        out.gauge("system/cpus_total", "Processors of this host", self.cpus);
        if let Some([one, five, fifteen]) = self.averages {
            out.gauge("system/load_1min", "Load average of the last minute", one);
            out.gauge("system/load_5min", "Load average of the last 5 minutes", five);
            out.gauge("system/load_15min", "Load average of the last 15 minutes", fifteen);
        }
        if let Some(Memory { total, free }) = self.memory {
            out.gauge("system/mem_total_bytes", "Memory of this host", total);
            out.gauge("system/mem_free_bytes", "Memory of this host that nothing uses", free);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_kernel_are_read() {
        assert_eq!(averages("0.08 1.74 7.71 3/300 4711\n"), Some([0.08, 1.74, 7.71]));
        assert_eq!(averages(""), None);
        let text = "MemTotal:       24684093 kB\nMemFree:        23990658 kB\nMemAvailable:   1 kB\n";
        assert_eq!(memory(text), Some(Memory { total: 25_276_511_232, free: 24_566_433_792 }));
        assert!(measure().cpus >= 1);
    }
}
