//! Two clusters on one testbed that are joined as the sites `east` and `west`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_base::env::{Clock, OsClock};
use quorate_sync::sites::{BucketPlacement, CopiesReport, CopyState};

use super::{Testbed, TestbedConfig};
use crate::node_location::TOKEN;

/// Maximum time for a copy to become ready, and for the sites to converge after the faults.
const SITES_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Testbed {
    /// Builds a testbed whose cluster is the site `east`. The site `west` runs on `west_nodes`
    /// further machines, which [`Testbed::cluster`] controls like spares.
    pub(crate) async fn build_sites(
        config: &TestbedConfig,
        west_nodes: usize,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        let testbed =
            Self::build_equipped(config, west_nodes, &|_, _| Ok(Vec::new()), clock).await?;
        testbed.join_sites(config).inspect_err(|_| testbed.directory.keep())?;
        Ok(testbed)
    }

    fn join_sites(&self, config: &TestbedConfig) -> anyhow::Result<()> {
        let west = self.cluster.places().split_off(config.nodes + config.spares);
        let admin = format!("http://{}", west.first().context("west has no nodes")?.admin);
        let urls: Vec<String> = west.iter().map(|node| format!("http://{}", node.s3)).collect();
        let mut command = vec!["site", "add", "west"];
        command.extend(urls.iter().map(String::as_str));
        command.extend(["--local-name", "east", "--site-admin-url", &admin, "--site-token", TOKEN]);
        self.cluster.command(&command).map(drop)
    }

    /// Makes a bucket of `east` active at both sites, and waits until all `nodes` know it. Until
    /// then, a node of `west` forwards its requests to `east`.
    pub(crate) async fn activate(&self, bucket: &str, nodes: &[usize]) -> anyhow::Result<()> {
        self.cluster.command(&["bucket", "set", bucket, "--copies", "west", "--mode", "active"])?;
        let path = format!("/v1/buckets/{bucket}/placement");
        self.await_success("the copy did not become ready", async || {
            for node in nodes {
                let found: BucketPlacement = self.query_node(&self.location(*node)?, &path).await?;
                let states: Vec<_> = found.copies.iter().map(|copy| copy.state).collect();
                ensure!(states == [CopyState::Ready], "node {node} reports {found:?}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until `quorate site verify` finds no difference and no change in transit.
    pub(crate) async fn await_agreement(&self, bucket: &str) -> anyhow::Result<()> {
        self.await_success("the sites did not agree", async || {
            let output = self.cluster.command(&["site", "verify", bucket, "-o", "json"])?;
            let [report]: [CopiesReport; 1] = serde_json::from_str(&output)?;
            let [copy] = report.copies.as_slice() else { bail!("{report:?}") };
            ensure!(copy.pending == 0 && copy.differing_keys == 0, "{report:?}");
            Ok(())
        })
        .await
    }

    /// Repeats `attempt` until it succeeds. After the timeout, returns its error with `failure`.
    pub(crate) async fn await_success<T>(
        &self,
        failure: &str,
        attempt: impl AsyncFn() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = self.clock.monotonic() + SITES_TIMEOUT;
        loop {
            match attempt().await {
                Err(_) if self.clock.monotonic() < deadline => {
                    self.clock.sleep(POLL_INTERVAL).await
                }
                result => {
                    return result.with_context(|| format!("{failure} within {SITES_TIMEOUT:?}"));
                }
            }
        }
    }
}
