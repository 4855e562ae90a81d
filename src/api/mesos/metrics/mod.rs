//! Metrics in the formats in which clients read them: the flat JSON object of Mesos, the list of the call GET_METRICS,
//! and text for Prometheus.
//!
//! Each part of a node describes its metrics once: it implements [`Metrics`] and writes them to a [`Writer`]. A metric
//! has the name that it has in Mesos. Metrics that differ only in a type, a state or a framework are a family: in
//! Prometheus they have one name, and labels.
//!
//! [`MarathonMetrics`] has the names and the structure of Marathon instead.

mod host;
mod marathon;
mod meter;
#[cfg(test)]
mod tests;
mod timer;
mod writer;

pub use marathon::MarathonMetrics;
pub use meter::{CallTimer, Meter};
pub use timer::Timer;
pub use writer::{Kind, Metrics, Number, Writer, millis, to_json, to_list, to_prometheus};

/// The metrics of several parts, one after another.
pub struct JointMetrics(pub Vec<Box<dyn Metrics>>);

impl Metrics for JointMetrics {
    fn write(&self, out: &mut Writer) {
        self.0.iter().for_each(|part| part.write(out));
    }
}
