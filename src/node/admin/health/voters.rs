//! The health checks for metadata voters and ranges that would lose their majority with one zone.

use std::collections::BTreeSet;

use quorate_admin::admin_api::Finding;
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, counted};

use super::codes::HealthCode;
use crate::start::Node;

impl Node {
    pub(super) fn voter_zone_finding(&self) -> Option<Finding> {
        // A running plan is reported by itself, and spreads the voters as it goes.
        let layout = self.membership.holder().current().filter(|it| it.course().goal.is_none())?;
        let (candidates, voters) =
            (self.topology.voter_candidates(&layout), layout.deciders().nodes);
        let zone = candidates.indispensable_zone(&voters)?;
        let summary = format!(
            "the {} metadata voters have no majority without zone {zone}; if it fails, buckets and \
             credentials cannot be changed, and all requests fail after cluster.auth_stale_max",
            voters.len()
        );
        let next = match candidates.can_spread(&voters) {
            true => {
                "start all members and finalize any upgrade; the cluster then spreads the voters"
            }
            false => {
                "add nodes to the other zones, because the widest bucket needs this many voters; \
                 nodes with capacity 0 are enough"
            }
        };
        Some(HealthCode::VotersZoneUnsafe.finding(summary, next))
    }
}

/// Returns a finding if wide ranges depend on one zone, although three replicas would not.
pub(super) fn range_zone_finding(layout: &Layout) -> Option<Finding> {
    let storage = layout.members().iter().filter(|it| it.capacity.owns());
    let zones: BTreeSet<_> = storage.map(|it| &it.zone).collect();
    if zones.len() < 3 || layout.course().goal.is_some() {
        return None;
    }
    let zone_of = |node: &NodeId| layout.member(*node).map(|it| &it.zone);
    let wide = layout.splits().ranges().map(|it| it.replica_nodes()).filter(|it| it.len() > 3);
    let mut needed = wide.filter_map(|nodes| {
        let zones: Vec<_> = nodes.iter().filter_map(zone_of).collect();
        zones
            .iter()
            .copied()
            .find(|zone| zones.iter().filter(|it| *it == zone).count() * 2 >= nodes.len())
    });
    let zone = needed.next()?;
    let ranges = counted(1 + needed.filter(|it| *it == zone).count() as u64, "metadata range");
    Some(HealthCode::MetadataZoneUnsafe.finding(
        format!(
            "zone {zone} has at least half of the replicas of {ranges}, so some buckets need it"
        ),
        "add storage nodes to the other zones; 'quorate bucket info' shows what a bucket survives",
    ))
}
