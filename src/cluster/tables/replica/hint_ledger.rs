//! Accounting of the hints stored for each replica, and enforcement of the hint limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{Guard, IncomingWrite, Verdict, WritePurpose};
use crate::tables::replica::node_context::NodeContext;
use quorate_base::causality::HybridTime;
use quorate_base::env::{PerNode, UnixMillis, metrics};
use quorate_base::types::{ByteCount, NodeId};

static ROWS: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_hints",
        "Number of hinted rows that this node stores for replicas that were unreachable.",
    )
});

static BYTES: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_hint_bytes",
        "Size in bytes of the hinted rows that this node stores for replicas that were \
         unreachable.",
    )
});

static CORRUPT: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_hints_damaged",
        "Number of hinted rows that are corrupt on this node and are not known to exist on their \
         target replicas.",
    )
});

static REJECTED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_hints_refused_total",
        "Number of hinted writes that this node rejected because a hint limit was reached.",
    )
});

/// Limits on the hints that one node stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HintLimits {
    /// The maximum total size of hinted rows for all replicas. New hints are rejected above it. The
    /// default is 1 GiB.
    pub bytes_max: ByteCount,
    /// The maximum age of a replica's oldest hint. Beyond it, new hints for that replica are
    /// rejected, and its existing hints are delivered to the other replicas instead. The default is
    /// 24 hours.
    pub age_max: Duration,
}

impl Default for HintLimits {
    fn default() -> Self {
        Self { bytes_max: ByteCount::gib(1), age_max: Duration::from_secs(24 * 3600) }
    }
}

/// Statistics on the hints that one node stores for one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintStats {
    /// The number of hinted rows.
    pub rows: u64,
    /// The size of the hinted rows in bytes, excluding extents.
    pub bytes: u64,
    /// The start time of the oldest deliverable write, or `None` if there is none.
    pub oldest: Option<HybridTime>,
    /// The number of hinted rows that are corrupt on the node that stores them.
    #[serde(default)]
    pub damaged: u64,
}

impl HintStats {
    pub(in crate::tables) fn add(&mut self, more: &Self) {
        self.rows += more.rows;
        self.bytes += more.bytes;
        self.damaged += more.damaged;
        self.oldest = match (self.oldest, more.oldest) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}

/// Totals of this node's hints. They are recounted whenever the hints are scanned and estimated in
/// between. The totals are accurate enough for limits, and they are never zero while a hint exists.
pub struct HintLedger {
    context: Arc<NodeContext>,
    limits: HintLimits,
    totals: Mutex<HintTotals>,
}

/// Hint totals by target replica.
#[derive(Debug, Default)]
struct HintTotals {
    by_target: BTreeMap<NodeId, HintStats>,
    /// The hints that were added after the last count started. That count may have missed them.
    recent: BTreeMap<NodeId, HintStats>,
}

impl HintTotals {
    fn add(&mut self, target: NodeId, more: &HintStats) {
        self.by_target.entry(target).or_default().add(more);
        self.recent.entry(target).or_default().add(more);
    }

    /// Replaces the totals of the replica `only_target` with `counted`. If `only_target` is `None`,
    /// replaces the totals of all replicas.
    fn replace(&mut self, only_target: Option<NodeId>, counted: BTreeMap<NodeId, HintStats>) {
        self.by_target
            .retain(|target, _| only_target.is_some_and(|only_target| only_target != *target));
        self.by_target.extend(counted);
        for (target, recent) in &self.recent {
            if only_target.is_none_or(|only_target| only_target == *target) {
                self.by_target.entry(*target).or_default().add(recent);
            }
        }
    }
}

impl HintLedger {
    /// Creates an empty ledger.
    #[must_use]
    pub fn new(context: Arc<NodeContext>, limits: HintLimits) -> Arc<Self> {
        Arc::new(Self { context, limits, totals: Mutex::default() })
    }

    /// Returns the hint statistics for each target replica.
    #[must_use]
    pub fn stats(&self) -> BTreeMap<NodeId, HintStats> {
        self.totals.lock().by_target.clone()
    }

    /// Returns whether the totals include estimates for hints that the last count may have missed.
    pub(in crate::tables) fn has_estimates(&self) -> bool {
        !self.totals.lock().recent.is_empty()
    }

    /// Starts a count. The count must include all hints that exist so far. The ledger adds any
    /// later hints to the result of the count. Only one count may run at a time.
    pub(in crate::tables) fn begin_count(&self) {
        self.totals.lock().recent.clear();
    }

    /// Replaces the estimate for the replica `only_target` with `counted`. If `only_target` is
    /// `None`, replaces the estimates for all replicas.
    pub(in crate::tables) fn end_count(
        &self,
        only_target: Option<NodeId>,
        counted: BTreeMap<NodeId, HintStats>,
    ) {
        let mut totals = self.totals.lock();
        totals.replace(only_target, counted);
        update_gauges(&totals.by_target);
    }

    /// Returns whether the oldest hint for `target` exceeds the age limit.
    pub(in crate::tables) fn is_expired(&self, target: NodeId) -> bool {
        let oldest = self.totals.lock().by_target.get(&target).and_then(|stats| stats.oldest);
        oldest.is_some_and(|oldest| self.age(oldest) > self.limits.age_max)
    }

    /// Returns whether the hints have reached the size limit.
    pub(in crate::tables) fn is_full(&self) -> bool {
        let bytes: u64 = self.totals.lock().by_target.values().map(|stats| stats.bytes).sum();
        bytes >= self.limits.bytes_max.0
    }

    fn age(&self, since: HybridTime) -> Duration {
        let UnixMillis(now) = self.context.clock.wall();
        Duration::from_millis(now.saturating_sub(since.millis()))
    }

    fn admit(&self, target: NodeId, begun: HybridTime, bytes: u64) -> Result<(), ReplicationError> {
        if self.is_full() {
            REJECTED.inc();
            let reason =
                format!("this node has reached its hint limit of {}", self.limits.bytes_max);
            return Err(ReplicationError::Busy(reason));
        }
        if self.is_expired(target) {
            REJECTED.inc();
            let reason =
                "the hint's target has been unreachable for longer than the maximum hint age"
                    .to_owned();
            return Err(ReplicationError::Busy(reason));
        }
        let mut totals = self.totals.lock();
        totals.add(target, &HintStats { rows: 1, bytes, oldest: Some(begun), damaged: 0 });
        update_gauges(&totals.by_target);
        Ok(())
    }
}

impl Guard for HintLedger {
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError> {
        if let WritePurpose::Hinted { owner: target, begun } = incoming.purpose {
            self.admit(target, begun, incoming.bytes)?;
        }
        Ok(Verdict::Take)
    }
}

fn update_gauges(by_target: &BTreeMap<NodeId, HintStats>) {
    let sum = |of: fn(&HintStats) -> u64| {
        i64::try_from(by_target.values().map(of).sum::<u64>()).unwrap_or(i64::MAX)
    };
    ROWS.set(sum(|stats| stats.rows));
    BYTES.set(sum(|stats| stats.bytes));
    CORRUPT.set(sum(|stats| stats.damaged));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{HintStats, HintTotals};
    use quorate_base::causality::HybridTime;
    use quorate_base::types::NodeId;

    fn stats(rows: u64, oldest: u64) -> HintStats {
        HintStats { rows, bytes: rows * 10, oldest: Some(HybridTime(oldest)), damaged: 0 }
    }

    #[test]
    fn hints_added_during_a_count_are_included() {
        let [one, other] = [1, 2].map(|number| NodeId::from_bytes([number; 16]));
        let mut totals = HintTotals::default();
        totals.add(one, &stats(1, 5));
        totals.add(other, &stats(1, 6));

        totals.recent.clear();
        totals.add(one, &stats(1, 9));
        // The scan finished before the last hint was written.
        totals.replace(Some(one), BTreeMap::new());

        assert_eq!(totals.by_target, BTreeMap::from([(one, stats(1, 9)), (other, stats(1, 6))]));
        totals.replace(None, BTreeMap::from([(one, stats(3, 2))]));
        assert_eq!(totals.by_target, BTreeMap::from([(one, stats(4, 2))]));
        totals.recent.clear();
        totals.replace(Some(one), BTreeMap::new());
        assert_eq!(totals.by_target, BTreeMap::new());
    }
}
