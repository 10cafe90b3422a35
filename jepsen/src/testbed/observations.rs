//! Queries for the faults that nodes have detected: clock offsets and corrupt data.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_admin::admin_api::ClusterStatus;
use quorate_base::env::Clock;

use super::Testbed;

/// Maximum time to wait for scrub rounds.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(120);

/// The corruption counters: for chunk reads, for extents read by the scrubber, and for spans found
/// at startup.
const CORRUPTION_METRICS: [&str; 3] = [
    "quorate_store_damaged_reads_total",
    "quorate_scrub_damaged_total",
    "quorate_store_damaged_spans_total",
];

impl Testbed {
    /// Returns the measured clock offsets of `node` in milliseconds. The result includes the
    /// offsets that its peers measured. It also includes the offsets that `node` measured for its
    /// peers, with the sign reversed.
    pub async fn clock_readings(&self, node: usize) -> Vec<i64> {
        let locations = self.cluster.places();
        let queries = (1..).zip(&locations).map(|(number, location)| async move {
            let status = self.query_node::<ClusterStatus>(location, "/v1/status").await.ok()?;
            Some((number, status))
        });
        let mut readings = Vec::new();
        for (number, status) in join_all(queries).await.into_iter().flatten() {
            readings.extend(readings_of(&status, number, node));
        }
        readings
    }

    /// Returns the number of corruptions that each member has detected since it started.
    ///
    /// # Errors
    /// Returns an error if a node does not respond.
    pub async fn damage_found(&self) -> anyhow::Result<Vec<f64>> {
        let mut found = vec![0.0; self.cluster.members().len()];
        for name in CORRUPTION_METRICS {
            for (sum, value) in found.iter_mut().zip(self.metric(name).await?) {
                *sum += value;
            }
        }
        Ok(found)
    }

    /// Waits until every member has completed `wanted` more scrub rounds. Returns `false` on
    /// timeout.
    ///
    /// # Errors
    /// Returns an error if a node does not respond.
    pub async fn await_scrubs(&self, wanted: u32) -> anyhow::Result<bool> {
        let began = self.clock.monotonic();
        let before = self.metric("quorate_scrub_rounds_total").await?;
        loop {
            let rounds = self.metric("quorate_scrub_rounds_total").await?;
            let least = f64::from(wanted) - 0.5;
            if before.iter().zip(&rounds).all(|(before, now)| now - before > least) {
                return Ok(true);
            }
            if self.clock.monotonic().since(began) > SCRUB_TIMEOUT {
                return Ok(false);
            }
            self.clock.sleep(Duration::from_millis(500)).await;
        }
    }
}

/// Returns the clock offsets of `node` according to the status reported by `reporter`.
fn readings_of(status: &ClusterStatus, reporter: usize, node: usize) -> Vec<i64> {
    let wanted = format!("n{node}");
    let others = status.nodes.iter().filter_map(|other| {
        let offset = other.clock_offset_ms?;
        match (reporter == node, other.name == wanted) {
            (true, false) => Some(-offset),
            (false, true) => Some(offset),
            _ => None,
        }
    });
    others.collect()
}
