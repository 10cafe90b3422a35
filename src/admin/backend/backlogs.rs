//! The backlogs of this node's background work, in the admin API, the metrics and cluster health.

use prometheus::{IntGauge, IntGaugeVec};

use crate::admin_api::{BacklogInfo, BacklogsReport};
use crate::backend::LocalNode;
use quorate_base::env::PerNode;
use quorate_base::env::metrics::{gauge, gauges};
use quorate_cluster::membership::{Liveness, PeerState, facts};

use super::health::codes::HealthCode;
use super::health::diagnosis::Diagnosis;
use super::status::name_of;
use super::workers::millis;

static SIZE: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_backlog_size",
        "Amount of queued background work on this node, in bytes for compaction and in entries \
         otherwise. The backlog label names the kind of work.",
        &["backlog"],
    )
});
static AGE: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_backlog_age_seconds",
        "Time for which the oldest work of each backlog has been due, in seconds.",
        &["backlog"],
    )
});
static GROWING: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_backlog_growing",
        "1 if the backlog is late and has grown for five minutes, and 0 otherwise.",
        &["backlog"],
    )
});
static WRITE_DELAY: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_backlog_write_delay_milliseconds",
        "Delay that this node adds to each client write so that its background work keeps up, in \
         milliseconds.",
    )
});

impl dyn LocalNode {
    /// Lists the backlogs of this node.
    pub(super) fn backlogs_report(&self) -> BacklogsReport {
        let backlogs = self.catalog.backlog_statuses().into_iter().map(|it| BacklogInfo {
            name: it.backlog.name().to_owned(),
            size: it.size,
            unit: it.backlog.unit().to_owned(),
            age_ms: millis(it.age),
            is_growing: it.is_growing,
            write_delay_ms: millis(it.write_delay),
        });
        BacklogsReport { backlogs: backlogs.collect() }
    }

    /// Updates the metrics of the backlogs, and tells the peers which backlogs are growing.
    pub fn publish_backlogs(&self) {
        let value = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        let mut growing = Vec::new();
        for backlog in self.backlogs_report().backlogs {
            let labels = [backlog.name.as_str()];
            SIZE.with_label_values(&labels).set(value(backlog.size));
            AGE.with_label_values(&labels).set(value(backlog.age_ms / 1_000));
            GROWING.with_label_values(&labels).set(backlog.is_growing.into());
            growing.extend(backlog.is_growing.then_some(backlog.name));
        }
        WRITE_DELAY.set(value(millis(self.catalog.pacer().write_delay())));
        self.membership.gossip().publish(facts::GROWING_BACKLOGS, growing.join(", "));
    }
}

/// Returns one finding for all live nodes that have a growing backlog.
pub(super) fn finding(peers: &[PeerState]) -> Option<Diagnosis> {
    let mut behind = peers.iter().filter(|it| it.liveness == Liveness::Up).filter_map(|peer| {
        Some((peer, peer.facts.get(facts::GROWING_BACKLOGS).filter(|it| !it.is_empty())?))
    });
    let (peer, backlogs) = behind.next()?;
    let others = match behind.count() {
        0 => String::new(),
        count => format!(" and on {count} more"),
    };
    let name = name_of(peer);
    Some(HealthCode::BacklogGrowing.diagnosis(
        &name,
        format!("overdue background work keeps growing on node {name} ({backlogs}){others}"),
        format!("resolve the other findings first, then run 'quorate workers' on {name}"),
    ))
}
