//! The health check for metadata voters that would lose their majority with one zone.

use quorate_admin::admin_api::Finding;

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
