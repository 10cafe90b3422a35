//! The health checks for metadata voters and ranges that would lose their majority with one zone
//! or server.

use crate::admin_api::Finding;
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, counted};

use super::codes::HealthCode;
use crate::backend::LocalNode;

impl dyn LocalNode {
    pub(super) fn voter_zone_finding(&self) -> Option<Finding> {
        // A running plan is reported by itself, and spreads the voters as it goes.
        let layout =
            self.membership.holder().current().filter(|it| it.rebalance().goal.is_none())?;
        let (candidates, voters) = (self.topology.voter_candidates(&layout), layout.voters().nodes);
        let domain = candidates.indispensable_domain(&voters)?;
        let summary = format!(
            "the {} metadata voters have no majority without {domain}; if it fails, buckets and \
             credentials cannot be changed, and only sloppy buckets are served",
            voters.len()
        );
        let next = match candidates.can_spread(&voters) {
            true => {
                "start all members and finalize any upgrade; the cluster then spreads the voters"
                    .to_owned()
            }
            false => {
                format!(
                    "add nodes to the other {}s, because the widest bucket needs this many voters; \
                 nodes with capacity 0 are enough",
                    layout.quorum_level()
                )
            }
        };
        Some(HealthCode::VotersZoneUnsafe.finding(summary, next))
    }
}

/// Returns a finding if wide ranges depend on one domain, although three replicas would not.
pub(super) fn range_zone_finding(layout: &Layout) -> Option<Finding> {
    let level = layout.quorum_level();
    if layout.storage_domains(level) < 3 || layout.rebalance().goal.is_some() {
        return None;
    }
    let domain_of = |node: &NodeId| layout.member(*node).map(|it| level.of(it));
    let wide = layout.splits().ranges().map(|it| it.replica_nodes()).filter(|it| it.len() > 3);
    let mut needed = wide.filter_map(|nodes| {
        let domains: Vec<_> = nodes.iter().filter_map(domain_of).collect();
        domains
            .iter()
            .copied()
            .find(|domain| domains.iter().filter(|it| *it == domain).count() * 2 >= nodes.len())
    });
    let domain = needed.next()?;
    let ranges = counted(1 + needed.filter(|it| *it == domain).count() as u64, "metadata range");
    Some(HealthCode::MetadataZoneUnsafe.finding(
        format!("{domain} has at least half of the replicas of {ranges}, so some buckets need it"),
        format!(
            "add storage nodes to the other {level}s; 'quorate bucket info' shows what a bucket \
             survives"
        ),
    ))
}
