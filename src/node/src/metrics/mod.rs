//! The HTTP interface for monitoring systems: `/metrics`, `/livez` and `/readyz`.
//!
//! Most numbers are the same as in `quorate status` and are read on request. The main loop additionally maintains only
//! [`Durations`]. Names and units follow Prometheus' conventions (prometheus.io/docs/practices/naming). The package
//! contains alert rules and a dashboard that use them (`systemd/examples`).

mod server;
mod status;

pub(crate) use server::serve;

use prometheus_client::encoding::text;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use quorate_history::request::State;

use crate::admin::Status;

/// From a tenth of a millisecond to 3 s.
const BUCKETS: (f64, f64, u16) = (0.0001, 2.0, 16);

/// How long things take, as distributions. Clones count together.
#[derive(Debug, Clone)]
pub(crate) struct Durations {
    /// An append to the log, from request to answer.
    pub append: Histogram,
    /// The machine's work for one entry.
    pub entry: Histogram,
    /// The guest's pause for a checkpoint.
    pub snapshot: Histogram,
}

impl Default for Durations {
    fn default() -> Durations {
        let (first, factor, count) = BUCKETS;
        let histogram = || Histogram::new(exponential_buckets(first, factor, count));
        Durations {
            append: histogram(),
            entry: histogram(),
            snapshot: histogram(),
        }
    }
}

/// Adds a duration in nanoseconds.
pub(crate) fn observe(histogram: &Histogram, ns: u64) {
    histogram.observe(ns as f64 / 1e9);
}

/// All metrics in the text format of OpenMetrics 1.0.
fn text(status: Status, recorded: Option<State>, durations: &Durations) -> String {
    let labels = [
        ("machine".into(), status.machine.clone().into()),
        ("node".into(), status.node.clone().into()),
    ];
    let mut registry = Registry::with_prefix_and_labels("quorate", labels.into_iter());
    for (name, help, histogram) in [
        ("append_duration", "Duration of an append to the log", &durations.append),
        ("entry_duration", "Time to execute one entry", &durations.entry),
        (
            "capture_duration",
            "Time that the guest was paused for the draft of a checkpoint",
            &durations.snapshot,
        ),
    ] {
        registry.register_with_unit(name, help, Unit::Seconds, histogram.clone());
    }
    registry.register_collector(Box::new(status::Collected(status)));
    registry.register_collector(Box::new(status::Recorded(recorded)));
    let mut text = String::new();
    text::encode(&mut text, &registry).expect("writing to a string does not fail");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{CheckpointStatus, CheckpointsStatus};

    #[test]
    fn alerts_and_dashboard_use_metrics_that_there_are() {
        let mut status = crate::admin::test::status().with_own_report();
        status.checkpoint = Some(CheckpointStatus {
            index: 4,
            age_ms: Some(9),
        });
        status.checkpoints = Some(CheckpointsStatus {
            every_s: 10,
            age_ms: 9,
            unstored_bytes: 0,
            copy: None,
        });
        status.nodes[0].lag_ms = Some(7);
        status.store_members = vec![Default::default()];
        let lost = quorate_history::Record::new(0, None, quorate_history::Event::HostLost);
        let recorded = State {
            incidents: quorate_history::Line::of([&lost]),
            ..State::default()
        };
        let text = text(status, Some(recorded), &Durations::default());
        let examples = [
            include_str!("../../../../systemd/examples/quorate-alerts.yml"),
            include_str!("../../../../systemd/examples/grafana.json"),
        ];
        let is_name = |c: char| c.is_ascii_lowercase() || c == '_';
        let words = examples.iter().flat_map(|example| example.split(|c| !is_name(c)));
        let names: std::collections::BTreeSet<&str> = words.filter(|word| word.starts_with("quorate_")).collect();
        assert!(names.len() > 10, "{names:?}");
        for name in names {
            let is_there = [format!("\n{name}{{"), format!("\n{name} ")]
                .iter()
                .any(|start| text.contains(start));
            assert!(is_there, "{name} is not in\n{text}");
        }
    }
}
