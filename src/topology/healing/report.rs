//! The operator-facing report and the metrics of self-healing.

use std::time::Duration;

use prometheus::IntGaugeVec;
use serde::{Deserialize, Serialize};

use crate::service::Topology;
use quorate_base::env::{PerNode, metrics};
use quorate_base::ring::{Layout, Member};
use quorate_base::types::{ByteCount, NodeId, SortSmall, SortedMap, Zone};
use quorate_cluster::membership::Liveness;

use super::hold::Hold;

static MEMBERS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_healing_members",
        "Number of members by self-healing state, as this node sees them. The state label is out \
         (marked out), written_off (out for longer than repair.rebuild_after), maintenance (in \
         maintenance) or blocked (down for longer than repair.out_after, but a guard prevents \
         marking it out).",
        &["state"],
    )
});

/// The members of the cluster with their self-healing state, as the responding node sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingReport {
    /// The responding node's `repair.out_after` in seconds; 0 if members are never marked out.
    pub out_after_seconds: u64,
    /// The responding node's `repair.in_after` in seconds; 0 if members are never taken back in.
    pub in_after_seconds: u64,
    /// All members, sorted by name.
    pub members: Vec<HealingMember>,
}

/// The self-healing state of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingMember {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// The node's zone.
    pub zone: Zone,
    /// The node's capacity. For a member that is out, it is the capacity that the member regains.
    pub capacity: ByteCount,
    /// Whether the responding node considers the member up or down.
    pub liveness: Liveness,
    /// The time for which the responding node has found the member down, in seconds; `null` if the
    /// member is up.
    pub down_seconds: Option<u64>,
    /// The time at which the member was marked out, in milliseconds since the Unix epoch; `null` if
    /// the member is not out.
    pub out_since_unix_ms: Option<u64>,
    /// The remaining maintenance period in seconds; `null` if the member is not in maintenance.
    pub maintenance_seconds: Option<u64>,
    /// The reason why the member has not been marked out although it is down, or has not been taken
    /// back in although it has returned; otherwise `null`. The values are `waiting`, `disabled`,
    /// `maintenance`, `zone_outage`, `network_partition`, `no_majority`,
    /// `no_spare_node`, `too_few_sources`, `unsafe_placement`, `disk_space`, `operator_plan`,
    /// `repair_paused` and `not_ready`.
    pub hold: Option<String>,
    /// A human-readable explanation of `hold`, or of the work that waits for a member that is out.
    pub explanation: Option<String>,
    /// The step that lifts the hold, apart from starting nodes; `null` if there is none.
    pub remedy: Option<String>,
    /// Whether the member has been down for longer than `repair.out_after`, and a hold that no
    /// operator requested prevents marking it out.
    pub is_blocked: bool,
}

impl Topology {
    /// Describes the members and their self-healing state, without sending requests.
    #[must_use]
    pub fn healing_report(&self, layout: &Layout) -> HealingReport {
        let (down, names) = (self.down_members(layout), self.coordinator.peers().names());
        let name = |node| quorate_base::types::name_of(&names, node);
        let (healing, now) =
            (&layout.rebalance().healing, self.coordinator.context().time_of_day().0);
        let absences: SortedMap<NodeId, String> = down
            .iter()
            .filter_map(|node| Some((*node, self.explain_absence(layout, *node)?)))
            .collect();
        let state = self.healer.state.lock();
        let describe = |member: &Member| {
            let node = member.node;
            let (out, is_down) = (healing.out.get(&node), down.contains(&node));
            let left = healing.maintenance.get(&node).filter(|until| **until > now);
            let left = left.map(|until| Duration::from_millis(until - now));
            let downtime = is_down.then(|| state.timers.downtime(node).unwrap_or_default());
            // The last decision may predate a change of the member's liveness or state.
            let hold = state.holds.get(&node).filter(|_| is_down != out.is_some()).cloned();
            let hold = match left {
                Some(left) => hold.map(|_| Hold::Maintenance(left)),
                None => hold.filter(|hold| !matches!(hold, Hold::Maintenance(_))),
            };
            let action = if out.is_some() { "taken back in" } else { "marked out" };
            let capacity = out.map_or(member.capacity, |out| out.capacity);
            HealingMember {
                name: name(node),
                node_id: node,
                zone: member.zone.clone(),
                capacity: ByteCount::gib(u64::from(capacity.0)),
                liveness: if is_down { Liveness::Down } else { Liveness::Up },
                down_seconds: downtime.map(|time| time.as_secs()),
                out_since_unix_ms: out.map(|out| out.since),
                maintenance_seconds: left.map(|left| left.as_secs()),
                hold: hold.as_ref().map(|hold| hold.code().to_owned()),
                explanation: hold
                    .as_ref()
                    .map(|hold| hold.explain(action, &name))
                    .or_else(|| absences.get(&node).cloned()),
                remedy: hold
                    .as_ref()
                    .and_then(Hold::remedy)
                    .map(|it| it.replace("NAME", &name(node))),
                is_blocked: hold.is_some_and(|hold| !hold.is_expected())
                    && downtime.is_some_and(|time| time >= state.settings.out_after),
            }
        };
        let mut members: Vec<HealingMember> = layout.members().iter().map(describe).collect();
        members.sort_small_by(|a, b| a.name.cmp(&b.name));
        HealingReport {
            out_after_seconds: state.settings.out_after.as_secs(),
            in_after_seconds: state.settings.in_after.as_secs(),
            members,
        }
    }

    pub(super) fn update_healing_metrics(&self, layout: &Layout) {
        let members = self.healing_report(layout).members;
        let set = |state: &str, has_state: fn(&&HealingMember) -> bool| {
            let count = members.iter().filter(has_state).count();
            MEMBERS.with_label_values(&[state]).set(i64::try_from(count).unwrap_or(i64::MAX));
        };
        set("out", |member| member.out_since_unix_ms.is_some());
        set("maintenance", |member| member.maintenance_seconds.is_some());
        set("blocked", |member| member.is_blocked);
        MEMBERS.with_label_values(&["written_off"]).set(layout.absences().written_off.len() as i64);
    }
}
