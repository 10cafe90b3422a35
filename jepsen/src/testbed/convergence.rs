//! Convergence checks and admin queries for a healed cluster.

use std::time::Duration;

use anyhow::{Context, bail};
use quorate_admin::admin_api::{
    ClusterStatus, HealthLevel, HintsReport, HistoryReport, RepairReport,
};
use quorate_base::env::{Clock, OsClock};
use serde::de::DeserializeOwned;

use super::Testbed;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::node_location::{NodeLocation, TOKEN};

/// Maximum time for hinted handoff and repair after all faults have ended.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until no node stores hints and a new repair round has verified all partitions. Returns the
/// elapsed time.
///
/// # Errors
/// Returns an error that describes the remaining work if the cluster does not converge within
/// `timeout`.
pub async fn await_convergence(
    cluster: &Cluster,
    probe: &Client,
    clock: &OsClock,
    timeout: Duration,
) -> anyhow::Result<Duration> {
    let began = clock.monotonic();
    let mut repair_started = false;
    loop {
        let pending = match remaining_work(cluster, probe, &mut repair_started).await {
            Ok(None) => return Ok(clock.monotonic().since(began)),
            Ok(Some(pending)) => pending,
            Err(error) => format!("{error:#}"),
        };
        if clock.monotonic().since(began) > timeout {
            bail!("the cluster did not converge within {timeout:?}: {pending}");
        }
        clock.sleep(Duration::from_millis(500)).await;
    }
}

async fn remaining_work(
    cluster: &Cluster,
    probe: &Client,
    repair_started: &mut bool,
) -> anyhow::Result<Option<String>> {
    let hints: HintsReport = query_first_member(cluster, probe, "/v1/hints").await?;
    if !hints.unheard.is_empty() {
        return Ok(Some(format!("no response from {}", hints.unheard.join(", "))));
    }
    if !hints.hints.is_empty() {
        let hints: Vec<String> = hints.hints.iter().map(|hint| format!("{hint:?}")).collect();
        return Ok(Some(format!("undelivered hints: {}", hints.join("; "))));
    }
    if !*repair_started {
        cluster.command(&["repair", "start"])?;
        *repair_started = true;
    }
    let repair: RepairReport = query_first_member(cluster, probe, "/v1/repair").await?;
    let done = repair.run.as_ref().map_or(0, |run| run.done);
    let all = repair.redundancy.partitions;
    let missing = repair.redundancy.rows_missing;
    if done < all || repair.redundancy.proven < all || missing > 0 {
        let unverified = repair.unproven.iter().take(3);
        let unverified: Vec<String> =
            unverified.map(|partition| format!("{partition:?}")).collect();
        return Ok(Some(format!(
            "{done} of {all} partitions are verified; rows with missing data: {missing}; \
             unresponsive nodes: {:?}; unverified: {}",
            repair.silent,
            unverified.join("; ")
        )));
    }
    check_health(cluster, probe).await
}

/// Checks the health status of the healed cluster (I11). The caller then reads every acknowledged
/// object, so a run passes only if the status is not critical and all objects are readable.
async fn check_health(cluster: &Cluster, probe: &Client) -> anyhow::Result<Option<String>> {
    let status: ClusterStatus = query_first_member(cluster, probe, "/v1/status").await?;
    let is_degraded = status.objects.is_some_and(|objects| objects.degraded > 0);
    let is_wrong = is_degraded || status.health.level == HealthLevel::Critical;
    Ok(is_wrong.then(|| {
        format!(
            "all replicas are in sync, but the health status reports {:?}",
            status.health.findings
        )
    }))
}

async fn query_first_member<T: DeserializeOwned>(
    cluster: &Cluster,
    probe: &Client,
    path: &str,
) -> anyhow::Result<T> {
    let locations = cluster.members_places();
    let first = locations.first().context("the cluster has no members")?;
    query_node(probe, first, path).await
}

async fn query_node<T: DeserializeOwned>(
    probe: &Client,
    location: &NodeLocation,
    path: &str,
) -> anyhow::Result<T> {
    let at = location.admin;
    let body = probe.plain(at, path, Some(TOKEN)).await;
    let body = body.with_context(|| format!("request for {path} to {at} failed"))?;
    serde_json::from_slice(&body)
        .with_context(|| format!("cannot parse the response of {at} to {path}"))
}

impl Testbed {
    /// Waits until no node stores hints and a new repair round has verified all partitions. Returns
    /// the elapsed time.
    ///
    /// # Errors
    /// Returns an error that describes the remaining work if the cluster does not converge within
    /// two minutes.
    pub async fn settle(&self) -> anyhow::Result<Duration> {
        await_convergence(&self.cluster, &self.probe, &self.clock, CONVERGENCE_TIMEOUT).await
    }

    /// Returns the current write of a key and the writes that lost to concurrent writes.
    ///
    /// # Errors
    /// Returns an error if the first member does not respond.
    pub async fn object_history(&self, bucket: &str, key: &str) -> anyhow::Result<HistoryReport> {
        self.query(&format!("/v1/object/history?bucket={bucket}&key={key}")).await
    }

    /// Returns the value of a metric on each member, summed over all labels.
    ///
    /// # Errors
    /// Returns an error if a node does not respond.
    pub async fn metric(&self, name: &str) -> anyhow::Result<Vec<f64>> {
        let mut values = Vec::new();
        for location in self.cluster.members_places() {
            let text = self.probe.plain(location.admin, "/metrics", None).await;
            let text =
                text.with_context(|| format!("cannot fetch metrics from {}", location.admin))?;
            values.push(sum_of(&String::from_utf8_lossy(&text), name));
        }
        Ok(values)
    }

    async fn query<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        query_first_member(&self.cluster, &self.probe, path).await
    }

    pub(super) async fn query_node<T: DeserializeOwned>(
        &self,
        location: &NodeLocation,
        path: &str,
    ) -> anyhow::Result<T> {
        query_node(&self.probe, location, path).await
    }
}

/// Sums the values of a metric in Prometheus text format.
fn sum_of(text: &str, name: &str) -> f64 {
    let values = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        let value = match rest.strip_prefix('{') {
            Some(labels) => labels.rsplit_once('}')?.1,
            None => rest.strip_prefix(' ')?,
        };
        value.trim().parse::<f64>().ok()
    });
    values.sum()
}

#[cfg(test)]
mod tests {
    use super::sum_of;

    #[test]
    fn metric_is_matched_by_exact_name_and_summed_over_labels() {
        let text = "# HELP lost x\nlost 3\nlost_total 50\nkept{a=\"1\"} 2\nkept{a=\"}\"} 5\n";

        assert!((sum_of(text, "lost") - 3.0).abs() < f64::EPSILON);
        assert!((sum_of(text, "kept") - 7.0).abs() < f64::EPSILON);
        assert!(sum_of(text, "none").abs() < f64::EPSILON);
    }
}
