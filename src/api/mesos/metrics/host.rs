//! The metrics of the machine that masters and agents both report.

use mesita_base::host::{HostLoad, Memory};

use super::{Metrics, Writer};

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
