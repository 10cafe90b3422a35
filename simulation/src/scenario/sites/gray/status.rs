//! The comparison of `quorate status` and `quorate node ok-to-stop` with the injected failure (I11).

use std::time::Duration;

use anyhow::{Context, ensure};

use quorate_admin::admin_api::{Finding, HealthLevel, StopReport};
use quorate_base::types::NodeId;
use quorate_cluster::tables::Level;

use super::GrayRound;

/// The time within which the status must report a failure.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(75);
/// The time within which a site must recover from a failure that has ended.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);
/// The prefixes of the health codes that describe other clusters or the configuration.
const UNRELATED_CODES: [&str; 4] = ["SITE_", "BUCKET_", "TARGET_", "CLASS_"];

impl GrayRound<'_> {
    /// Returns the findings of a healthy member about the machines and the data of its site.
    pub(super) async fn findings(&self) -> anyhow::Result<Vec<Finding>> {
        let node = self.cluster.node(self.healthy[0]).context("a healthy node is down")?;
        let mut findings = node.status(Level::Strong).await.health.findings;
        findings.retain(|it| !UNRELATED_CODES.iter().any(|prefix| it.code.starts_with(prefix)));
        Ok(findings)
    }

    pub(super) async fn stop_report(&self, stopping: NodeId) -> anyhow::Result<StopReport> {
        let node = self.cluster.node(self.healthy[0]).context("a healthy node is down")?;
        Ok(node.ok_to_stop(&[stopping].into(), &[]).await?)
    }

    /// Waits for a finding that has `topic` in its code and names the victim. The registry must
    /// then accept a change.
    pub(super) async fn await_finding(&self, topic: &str) -> anyhow::Result<()> {
        let name = format!("machine-10.0.0.{}", self.victim.as_bytes()[0]);
        let report = async || {
            let findings = self.findings().await?;
            let is_named =
                findings.iter().any(|it| it.code.contains(topic) && it.summary.contains(&name));
            ensure!(is_named, "I11: the status has no {topic} finding for {name}: {findings:?}");
            Ok(findings)
        };
        let findings = self.run.deployment.eventually(DETECTION_TIMEOUT, report).await?;
        let alarm = findings.iter().find(|it| it.level == HealthLevel::Critical);
        ensure!(alarm.is_none(), "I11: a majority is healthy, but the status has {alarm:?}");
        self.create_bucket(&self.key("reported"), &[]).await
    }

    /// Checks that no further replica may stop while the victim cannot write.
    pub(super) async fn check_stop_is_refused(&self) -> anyhow::Result<()> {
        for node in self.healthy {
            let report = self.stop_report(node).await?;
            ensure!(!report.is_ok, "I11: {:?} may stop, although a quorum needs it", report.nodes);
        }
        Ok(())
    }

    /// Waits until a site without faults has no findings and lets a member stop.
    pub(super) async fn await_approval(&self) -> anyhow::Result<()> {
        let is_approved = async || {
            let findings = self.findings().await?;
            ensure!(findings.is_empty(), "I11: no fault remains, but the status has {findings:?}");
            for node in [self.victim, self.healthy[1]] {
                let report = self.stop_report(node).await?;
                ensure!(
                    report.is_ok,
                    "I11: no fault remains, but ok-to-stop has {:?}",
                    report.obstacles
                );
            }
            Ok(())
        };
        self.run.deployment.eventually(RECOVERY_TIMEOUT, is_approved).await
    }
}
