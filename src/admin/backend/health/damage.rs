//! The report of known damage that awaits repair. One count for each kind feeds both the metric
//! and, through gossip, the health finding.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGaugeVec;

use crate::backend::LocalNode;
use crate::backend::status::name_of;
use quorate_base::env::{NextStep, PerNode, Step, Worker, metrics};
use quorate_base::types::counted;
use quorate_cluster::membership::{Liveness, PeerState};

use super::codes::HealthCode;
use super::diagnosis::Diagnosis;

/// The gossip key for a node's damage, as `KIND:COUNT` pairs separated by spaces.
const FACT: &str = "damage";
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

static PENDING: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_damage_pending",
        "Number of damaged items on this node that await repair. The kind label is segment (a file \
         whose extents are being checked), extent, row, hint or block (of the metadata store).",
        &["kind"],
    )
});

impl dyn LocalNode {
    /// Returns the worker that publishes this node's known damage.
    pub fn damage_publisher(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, String)> = |(node, published)| {
            async move {
                let node = node.upgrade()?;
                // Damage that an operator has seen must not vanish in a restart.
                let stored = node.coordinator.replica().store_damage().await;
                node.publish_damage(published);
                let next = NextStep::after(PUBLISH_INTERVAL).with_error_of(&stored);
                Some(if published.is_empty() { next.unless_idle() } else { next })
            }
            .boxed()
        };
        Worker::new("damage report", NextStep::now(), (Arc::downgrade(self), String::new()), step)
    }

    fn publish_damage(&self, published: &mut String) {
        let (replica, hints) = (self.coordinator.replica(), self.coordinator.hint_ledger().stats());
        let counts = [
            ("segment", self.blobs.segments().suspect_count() as u64),
            ("extent", self.blobs.corrupt_extents() as u64),
            ("row", replica.corrupt_rows().count() as u64),
            ("hint", hints.values().map(|stats| stats.damaged).sum()),
            ("block", replica.corrupt_reads().len() as u64),
        ];
        let mut pairs = Vec::new();
        for (kind, count) in counts {
            PENDING.with_label_values(&[kind]).set(i64::try_from(count).unwrap_or(i64::MAX));
            pairs.extend((count > 0).then(|| format!("{kind}:{count}")));
        }
        let value = pairs.join(" ");
        if value != *published {
            published.clone_from(&value);
            self.membership.gossip().publish(FACT, value);
        }
    }
}

/// Returns whether `peer` reports corrupt rows.
pub fn has_corrupt_rows(peer: &PeerState) -> bool {
    peer.facts.get(FACT).is_some_and(|fact| fact.contains("row:"))
}

/// Returns a finding if `peer` is up and has damage that awaits repair.
pub(super) fn finding(peer: &PeerState) -> Option<Diagnosis> {
    let fact = peer.facts.get(FACT).filter(|it| !it.is_empty() && peer.liveness == Liveness::Up)?;
    let describe = |pair: &str| {
        let (kind, count) = pair.split_once(':')?;
        Some(counted(count.parse::<u64>().ok()?, kind))
    };
    let (name, items) = (name_of(peer), fact.split(' ').filter_map(describe).collect::<Vec<_>>());
    let next = match fact.contains("block:") {
        true => format!(
            "keep all nodes running; if the finding remains, check the metadata disk of node \
             {name} and rebuild the node ('quorate node rebuild --help')"
        ),
        false => format!(
            "keep all nodes running while node {name} fetches intact copies, and check its disks"
        ),
    };
    let summary = format!("node {name} has damaged data that awaits repair: {}", items.join(", "));
    Some(HealthCode::DataDamaged.diagnosis(&name, summary, next))
}
