//! The loss of the largest of three unequal zones, which holds at least half of the nodes.

use anyhow::{Context, Error, ensure};
use quorate_topology::LayoutInfo;

use super::Trial;
use super::probes::served;

/// The smallest number of nodes in three unequal zones.
pub(super) const NODES_MIN: usize = 4;

const LARGEST: &str = "a";

/// Returns the zone of a node. The last two nodes each have their own zone.
pub(super) const fn zone_of(node: usize, nodes: usize) -> &'static str {
    match nodes - node {
        0 => "c",
        1 => "b",
        _ => LARGEST,
    }
}

impl Trial<'_> {
    pub(super) async fn lose_zone(&mut self) -> anyhow::Result<u64> {
        self.require(self.eventually(async || self.check_voters_spread().await).await);
        let lost: Vec<usize> = (1..self.peer()).collect();
        let members = self.status(self.observer()).await?.nodes;
        let in_zone = members.iter().filter(|node| node.zone.to_string() == LARGEST).count();
        ensure!(in_zone == lost.len(), "zone {LARGEST} has {in_zone} members instead of {lost:?}");
        let killed = self.testbed.cluster_mut().kill_several(&lost)?;
        for node in &lost {
            self.require_report(*node).await;
        }
        // Unlike requests for objects, a new bucket needs a majority of the metadata voters.
        for node in self.gateways() {
            let (s3, bucket) = (self.location(node).s3, format!("without-zone-{node}"));
            let created = served(self.testbed.client().create_bucket(s3, &bucket, None).await);
            self.require(created.with_context(|| format!("CreateBucket through n{node} failed")));
        }
        self.testbed.heal().await?;
        Ok(killed as u64)
    }

    /// Checks that the cluster claims to survive a zone. A new cluster spreads its voters in a plan.
    async fn check_voters_spread(&self) -> anyhow::Result<()> {
        for node in self.gateways() {
            let findings = self.status(node).await?.health.findings;
            let warning = findings.iter().find(|finding| finding.code == "VOTERS_ZONE_UNSAFE");
            ensure!(warning.is_none(), "n{node} still reports {warning:?}");
            let layout =
                self.admin.order::<LayoutInfo>(self.location(node).admin, "/v1/layout", None);
            ensure!(!layout.await.map_err(Error::msg)?.is_moving, "a plan is still running");
        }
        Ok(())
    }
}
