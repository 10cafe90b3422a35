//! Checks of `quorate status` and `ok-to-stop` against the runner's own knowledge of a fault.

use anyhow::{Error, ensure};
use quorate_admin::admin_api::{ClusterStatus, Finding};
use serde_json::{Value, json};

use super::Trial;
use crate::operator::node_name;

/// The health codes of a member that does not count toward all quorums. A healed link stays broken
/// until its next dial, which a backoff can delay by seconds.
const RECOVERING: [&str; 5] = ["NODE_DOWN", "REBUILDING", "NO_VOTE", "DISK_HUNG", "LINK_BROKEN"];

/// Minimum number of probe rounds during a fault.
pub(super) const ROUNDS_MIN: u32 = 3;

/// Returns whether a finding has one of `codes` and names `node`.
fn reports(finding: &Finding, node: usize, codes: &[&str]) -> bool {
    let mut words = finding.summary.split(|letter: char| !letter.is_ascii_alphanumeric());
    codes.contains(&finding.code.as_str()) && words.any(|word| word == node_name(node))
}

impl Trial<'_> {
    pub(super) async fn status(&self, node: usize) -> anyhow::Result<ClusterStatus> {
        let status = self.admin.order(self.location(node).admin, "/v1/status", None).await;
        status.map_err(|reason| Error::msg(format!("n{node} returned no status: {reason}")))
    }

    /// Returns whether the cluster allows the operator to stop a healthy node.
    pub(super) async fn may_stop_peer(&self) -> anyhow::Result<bool> {
        let request = json!({ "nodes": [node_name(self.peer())] });
        let address = self.location(self.observer()).admin;
        let report = self.admin.order::<Value>(address, "/v1/ok-to-stop", Some(&request)).await;
        Ok(report.map_err(Error::msg)?["is_ok"] == true)
    }

    /// Checks that a healthy node names `node` in a finding with one of `codes`.
    pub(super) async fn check_reported(&self, node: usize, codes: &[&str]) -> anyhow::Result<()> {
        let findings = self.status(self.observer()).await?.health.findings;
        ensure!(
            findings.iter().any(|finding| reports(finding, node, codes)),
            "status does not name n{node} with {}; its findings are {:?}",
            codes.join(" or "),
            findings.iter().map(|finding| (&finding.code, &finding.summary)).collect::<Vec<_>>()
        );
        Ok(())
    }

    /// Probes the healthy gateways until the status names `node` as faulty.
    pub(super) async fn require_report(&self, node: usize) {
        let mut rounds = 0;
        let attempt = async || {
            self.probe_gateways().await;
            rounds += 1;
            self.check_reported(node, self.fault.codes()).await?;
            ensure!(rounds >= ROUNDS_MIN, "only {rounds} rounds of requests completed");
            Ok(())
        };
        self.require(self.eventually(attempt).await);
    }

    /// Waits until every member votes, and until no remaining finding could be mistaken for a report
    /// of this fault.
    pub(super) async fn await_recovery(&self) -> anyhow::Result<()> {
        self.eventually(async || {
            for node in 1..=self.victim {
                let status = self.status(node).await?;
                let pending = status.health.findings.iter().find(|finding| {
                    RECOVERING.contains(&finding.code.as_str())
                        || reports(finding, self.victim, self.fault.codes())
                });
                ensure!(pending.is_none(), "n{node} still reports {pending:?}");
                ensure!(status.nodes.iter().all(|it| it.votes), "a member does not vote");
            }
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use quorate_admin::admin_api::{Finding, HealthLevel};

    use super::reports;

    #[test]
    fn report_needs_the_expected_code_and_the_whole_node_name() {
        let finding = Finding {
            code: "CLOCK_SKEW".to_owned(),
            level: HealthLevel::Critical,
            summary: "n3's clock differs from that of n12".to_owned(),
            next: "compare it with n2".to_owned(),
        };

        assert!(reports(&finding, 3, &["CLOCK_SKEW"]));
        assert!(!reports(&finding, 3, &["NODE_DOWN"]));
        assert!(!reports(&finding, 1, &["CLOCK_SKEW"]));
        assert!(!reports(&finding, 2, &["CLOCK_SKEW"]));
    }
}
