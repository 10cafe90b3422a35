//! The schedule by which the idle nodes of a server share the registry exchange with other servers.
//!
//! Time is divided into slots of one exchange interval, which the live nodes of a server own in
//! rotation. An idle node exchanges only in its own slot, so the server as a whole exchanges as often
//! as one busy node. A node that gets a change wakes its siblings, which then fetch it too.
//!
//! # Invariants
//! 1. The freshness of a node rests only on its own comparisons.
//! 2. A node reaches all voters within a quarter of the maximum staleness.
//!
//! # Failure handling
//! - *A node hangs or fails.* Only its slots are lost, so the next sibling finds a change one slot
//!   later. No node waits for another.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::UnixMillis;
use quorate_base::ring::{Layout, METADATA_VOTERS_MAX};
use quorate_base::types::NodeId;
use quorate_store::FamilyVersion;

use super::exchange::EXCHANGE_INTERVAL;
use super::replicated_tables::TABLES;
use super::service::Registry;

/// The length of a slot in milliseconds.
const SLOT_MS: u64 = EXCHANGE_INTERVAL.as_secs() * 1_000;

/// The change counter of each fully replicated table.
pub(super) type TableVersions = [Option<FamilyVersion>; TABLES.len()];

/// The position of a node in the rotation of its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    index: u64,
    /// The number of slots in one cycle, which is at least 2.
    count: u64,
}

impl Slot {
    /// Returns the slot of the node with this `rank` among the `nodes` of a server, or `None` if that
    /// node must exchange in every interval. Nodes share slots if `max_staleness` is short.
    fn new(rank: usize, nodes: usize, max_staleness: Duration) -> Option<Self> {
        let cycle_max = max_staleness.as_secs() / 4 / METADATA_VOTERS_MAX as u64;
        let count = (nodes as u64).min(cycle_max / EXCHANGE_INTERVAL.as_secs());
        (count > 1).then(|| Self { index: rank as u64 % count, count })
    }

    /// Returns the time from `now` to the middle of this slot. It is at least half a slot, so that a
    /// timer that fires early causes no second exchange.
    pub(super) const fn due_in(self, now: UnixMillis) -> Duration {
        let cycle = self.count * SLOT_MS;
        let until_start = (self.index * SLOT_MS + cycle - now.0 % cycle) % cycle;
        Duration::from_millis(until_start + SLOT_MS / 2)
    }

    /// Returns the counter that selects the peers at `now`. It rises from each slot to the next one
    /// in a cycle, and from each cycle to the next, so both the server and each node ask all peers.
    pub(super) const fn turn(self, now: UnixMillis) -> usize {
        (self.index + now.0 / (self.count * SLOT_MS)) as usize
    }
}

impl Registry {
    /// Returns the other live members in this process.
    fn siblings(&self, layout: &Layout) -> Vec<NodeId> {
        let (me, transport) = (self.coordinator.context().node, self.coordinator.transport());
        let members = layout.members().iter().map(|member| member.node);
        let local = members.filter(|node| *node != me && transport.is_local(*node));
        local.filter(|node| self.coordinator.is_live(*node)).collect()
    }

    /// Returns whether this node has caught up on a sole server, most of whose nodes run beside it. They
    /// all missed the time of a suspension or a clock jump, so no change was made in it.
    pub(super) fn cannot_be_stale(&self) -> bool {
        let Ok(layout) = self.coordinator.layout() else { return false };
        let members = layout.members();
        self.freshness.has_synced()
            && !self.freshness.is_restarting()
            && members.windows(2).all(|pair| pair[0].machine() == pair[1].machine())
            && self.siblings(&layout).len() + 1 >= majority(members.len())
    }

    /// Returns the slot of this node, if it has siblings and the cluster has other servers.
    pub(super) fn slot(&self, layout: &Layout) -> Option<Slot> {
        let (me, transport) = (self.coordinator.context().node, self.coordinator.transport());
        let siblings = self.siblings(layout);
        let rank = siblings.iter().filter(|node| **node < me).count();
        let has_remote = layout.members().iter().any(|it| !transport.is_local(it.node));
        Slot::new(rank, siblings.len() + 1, self.freshness.max_staleness).filter(|_| has_remote)
    }

    /// Compares the tables with those of `peers`. If they have changed since they had the versions in
    /// `shared`, it also compares them with those of all siblings, because a difference wakes a
    /// resting node.
    pub(super) async fn compare_and_wake_siblings(
        &self,
        layout: &Layout,
        peers: Vec<NodeId>,
        shared: &mut Option<TableVersions>,
    ) {
        let versions = || TABLES.map(|it| self.coordinator.replica().rows().edition(it.family()));
        let (before, woken) = (*shared.get_or_insert_with(versions), &OnceLock::new());
        // Each comparison checks for itself, so that a slow peer does not delay the siblings.
        let compare = |peer: NodeId| async move {
            self.compare_with(peer).await;
            let current = versions();
            if current == before || self.slot(layout).is_none() || woken.set(current).is_err() {
                return;
            }
            let siblings = self.siblings(layout);
            join_all(siblings.into_iter().map(|sibling| self.compare_with(sibling))).await;
        };
        join_all(peers.into_iter().map(compare)).await;
        *shared = Some(woken.get().copied().unwrap_or(before));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::{SLOT_MS, Slot, UnixMillis};

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    /// Returns the time and the turn of the next exchanges of a node whose timer fires `early_ms` early.
    fn exchanges(slot: Slot, early_ms: u64) -> impl Iterator<Item = (u64, usize)> {
        let next = move |now: &u64| {
            Some(now + slot.due_in(UnixMillis(*now)).as_millis() as u64 - early_ms)
        };
        let times = std::iter::successors(Some(1_000_123), next).skip(1);
        times.map(move |now| (now, slot.turn(UnixMillis(now))))
    }

    #[test]
    fn server_exchanges_once_in_every_interval_whatever_its_size() {
        for (nodes, early_ms) in [(2, 0), (4, 5), (12, 0), (60, 5)] {
            let slots = (0..nodes).map(|rank| Slot::new(rank, nodes, DAY).unwrap());
            let all = slots.flat_map(|slot| exchanges(slot, early_ms).take(5));
            let mut times: Vec<u64> = all.map(|(time, _)| time).collect();
            times.sort_unstable();

            assert!(times.windows(2).all(|pair| pair[1] - pair[0] == SLOT_MS), "{times:?}");
        }
    }

    #[test]
    fn each_node_asks_all_peers_even_if_they_are_as_many_as_the_slots() {
        for rank in 0..4 {
            let turns = exchanges(Slot::new(rank, 4, DAY).unwrap(), 5).take(4);

            assert_eq!(turns.map(|(_, turn)| turn % 4).collect::<BTreeSet<_>>().len(), 4);
        }
    }

    #[test]
    fn short_lease_shortens_the_cycle() {
        assert_eq!(Slot::new(0, 1, DAY), None);
        assert_eq!(Slot::new(7, 12, Duration::from_secs(60)), None);
        assert_eq!(Slot::new(7, 12, Duration::from_secs(300)), Some(Slot { index: 2, count: 5 }));
    }
}
