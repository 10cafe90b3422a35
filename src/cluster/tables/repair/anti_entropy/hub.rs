//! The exchanges of a repair round. The node that drives the round is the hub, and the other
//! replicas are its spokes.
//!
//! The hub collects the rows of all spokes in a first pass, and distributes them in a second pass.
//! Every spoke then has everything that any replica held at the start. The second pass is skipped
//! only if the hub has not changed at all. It is not enough that the hub pulled nothing, because a
//! row can also reach the hub through read repair or a hint between two exchanges.
//!
//! The hub is the first live replica, so it stores every row that two spokes share.
//!
//! # Failure handling
//!
//! - *An exchange with the hub fails or is incomplete*, for example because the hub's disk is full.
//!   That spoke then exchanges with every other spoke directly.
//! - *A spoke's purge watermark differs from the hub's.* The hub can pass on rows, but not always
//!   the knowledge that a row was purged. That spoke therefore exchanges directly too.
//! - *A spoke is joining or being rebuilt.* It also exchanges with every other spoke, because it
//!   must itself have merged enough replicas before it counts toward quorums.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::QuorumStatus;
use quorate_base::env::log;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

use super::message::{ExchangeReport, RepairOperation, RepairReply};
use super::service::{PartitionScope, Repair, unexpected};

/// The timeout for an exchange between two other replicas. After the timeout, the round continues
/// without that exchange, and the rows already transferred are retained.
const DELEGATED_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(300);

/// The combined results of a round's exchanges.
#[derive(Default)]
pub(super) struct ExchangeResults {
    /// The pairs of replicas in which each has everything that the other held at the start.
    pub(super) complete: BTreeSet<(NodeId, NodeId)>,
    /// The number of rows whose data is missing on each replica.
    pub(super) missing: BTreeMap<NodeId, u64>,
    /// Whether an exchange ended with an error.
    pub(super) failed: bool,
}

impl ExchangeResults {
    fn record(
        &mut self,
        partition: Partition,
        (one, other): (NodeId, NodeId),
        result: Result<ExchangeReport, ReplicationError>,
    ) {
        let report = match result {
            Ok(report) => report,
            Err(error) => {
                log::debug!(%partition, %one, %other, %error, "exchange failed");
                self.failed = true;
                return;
            }
        };
        self.missing.insert(one, report.missing_local);
        self.missing.insert(other, report.missing_remote);
        if report.complete {
            self.complete.insert((one, other));
        }
    }
}

impl Repair {
    /// Synchronizes the live replicas, which are in preference order.
    pub(super) async fn sync_replicas(
        &self,
        scope: &PartitionScope,
        live: &[NodeId],
    ) -> Result<ExchangeResults, ReplicationError> {
        let (me, mut results) = (self.me(), ExchangeResults::default());
        let spokes: Vec<NodeId> = live.iter().copied().filter(|node| *node != me).collect();
        let mut relayed = Vec::new();
        if live.first() == Some(&me) {
            relayed = self.relay(scope, &spokes, &mut results).await;
        } else if live.contains(&me) {
            // An earlier replica has returned since the round was scheduled. It may share rows
            // with another replica that this node does not store.
            self.exchange_with_each(scope, &spokes, &mut results).await;
        }
        for (index, &one) in spokes.iter().enumerate() {
            for &other in &spokes[index + 1..] {
                if relayed.contains(&one) && relayed.contains(&other) {
                    results.complete.insert((one, other));
                    continue;
                }
                let result = self.delegate_exchange(scope, one, other).await;
                results.record(scope.partition, (one, other), result);
                self.sleep(self.round_pause()).await;
            }
        }
        if live.contains(&me) {
            results.missing.insert(me, self.missing_rows(scope.partition).await?);
        }
        Ok(results)
    }

    /// Runs both passes. Returns the spokes that have received each other's rows.
    async fn relay(
        &self,
        scope: &PartitionScope,
        spokes: &[NodeId],
        results: &mut ExchangeResults,
    ) -> Vec<NodeId> {
        let partition = scope.partition;
        let watermarks = self.purge_watermarks(partition);
        let before = self.tree_summary(partition).await.ok();
        let mut collected = self.exchange_with_each(scope, spokes, results).await;
        let is_unchanged = before.is_some_and(|before| self.is_current(partition, &before))
            && self.purge_watermarks(partition) == watermarks;
        if is_unchanged {
            return collected;
        }
        // The last spoke has already received the rows of all others.
        let last = collected.pop();
        let mut relayed = self.exchange_with_each(scope, &collected, results).await;
        relayed.extend(last);
        relayed
    }

    /// Runs an exchange with each spoke in turn. Returns the spokes for which the hub can relay.
    async fn exchange_with_each(
        &self,
        scope: &PartitionScope,
        spokes: &[NodeId],
        results: &mut ExchangeResults,
    ) -> Vec<NodeId> {
        let mut completed = Vec::new();
        for &spoke in spokes {
            let result = self.run_exchange(scope, spoke).await;
            if let Ok((report, QuorumStatus::Counted)) = &result
                && report.complete
                && report.had_equal_watermarks
            {
                completed.push(spoke);
            }
            results.record(scope.partition, (self.me(), spoke), result.map(|(report, _)| report));
            self.sleep(self.round_pause()).await;
        }
        completed
    }

    async fn delegate_exchange(
        &self,
        scope: &PartitionScope,
        one: NodeId,
        other: NodeId,
    ) -> Result<ExchangeReport, ReplicationError> {
        let operation = RepairOperation::ExchangeWith { peer: other };
        let (reply, _) = self
            .call_with_timeout(scope, one, operation, Bytes::new(), DELEGATED_EXCHANGE_TIMEOUT)
            .await?;
        match reply {
            RepairReply::ExchangeSummary { report } => Ok(report),
            other => Err(unexpected(&other)),
        }
    }
}
