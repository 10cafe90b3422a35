//! Node-wide gauges for memory, disk usage, peers, quorums and rebalancing. Background workers
//! update them periodically from the statistics of the lower layers.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use prometheus::{IntGauge, IntGaugeVec};
use tikv_jemalloc_ctl::{epoch, stats};

use quorate_base::env::metrics::{gauge, gauges};
use quorate_base::env::{NodeSlot, PerNode};
use quorate_base::ring::Layout;
use quorate_cluster::membership::{Liveness, PeerState};
use quorate_registry::Registry;
use quorate_registry::identities::IdentityKind;
use quorate_store::{DiskSpace, MetaStats, SegmentStats};
use quorate_topology::TransferProgress;

use crate::config::Config;
use quorate_admin::backend::published::ability;
use quorate_admin::backend::{NodeAbility, QuorumAvailability};

static MEMORY: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_memory_bytes",
        "Memory usage in bytes. The kind label is allocated or resident (reported by the \
         allocator), or memtables or block_cache (used by RocksDB in addition). Each disk of a server \
         reports its share.",
        &["kind"],
    )
});
static ALLOCATOR_SHARES: Mutex<AllocatorShares> = Mutex::new(AllocatorShares(BTreeSet::new()));
static MEMORY_LIMITS: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_memory_limit_bytes",
        "Memory limits in bytes. The kind label is budget, or one of its shares: block_cache, \
         memtables, read_cache or bodies.",
        &["kind"],
    )
});
static PEERS: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_gossip_peers",
        "Number of nodes by liveness: up counts the nodes that this node sees, including itself; \
         down counts the layout members that it does not see.",
        &["liveness"],
    )
});
static DISK: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_bytes",
        "Disk space in bytes. The kind label is free or total (all data disks), tables (RocksDB \
         files), segments (segment files), or segments_live or segments_dead (their live and \
         reclaimable data).",
        &["kind"],
    )
});
static SEGMENTS: PerNode<IntGauge> =
    PerNode::new(|| gauge("quorate_segments", "Number of segment files that store object data."));
static OPEN_EXTENTS: PerNode<IntGauge> =
    PerNode::new(|| gauge("quorate_open_extents", "Number of extents that are being written."));
static ROWS: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_rows_estimated",
        "Number of rows as estimated by RocksDB. The table label is the table's name.",
        &["table"],
    )
});

static VOTE: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_strong_vote",
        "1 if this node can vote in Paxos rounds for strong keys, or 0 if it has lost its vote.",
    )
});
static WITHOUT_QUORUM: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_partitions_without_quorum",
        "Number of partitions without a quorum, as this node sees them. The keys label is all \
         (no read quorum), writes (too few replicas with a writable disk) or strong (too few \
         writable replicas that can vote). Joining and rebuilding replicas do not count.",
        &["keys"],
    )
});

static LAYOUT: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_layout_version",
        "Version of the layout that this node uses, or 0 if it has none.",
    )
});
static RING_SIZE: PerNode<IntGauge> = PerNode::new(|| {
    gauge("quorate_layout_ring_partitions", "Number of ring partitions, which excludes ranges.")
});
static RANGES: PerNode<IntGauge> = PerNode::new(|| {
    gauge("quorate_layout_ranges", "Number of ranges of index shards. The limit is 32,768.")
});
static NARROW_BUCKETS: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_layout_narrow_buckets",
        "Number of buckets that have fewer metadata replicas than their erasure codes need, \
         including the buckets that are being widened.",
    )
});
static MOVING: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_partitions_moving",
        "Number of partitions whose replicas do not match the target layout yet or are still \
         catching up.",
    )
});
static REPLICAS_TO_COPY: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_copies_to_make",
        "Number of partitions for which this node must become a replica and has not caught up yet.",
    )
});
static REPLICAS_TO_HAND_OFF: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_copies_to_hand_on",
        "Number of partitions that this node no longer replicates but whose rows it is still \
         handing off.",
    )
});
static IDENTITIES: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_iam_identities",
        "Number of identities in all accounts of the cluster. The kind label is user, group, role, \
         root_key (the credentials of accounts) or access_key (all other access keys).",
        &["kind"],
    )
});

/// Updates the gauges for the users, groups, roles and access keys of all accounts.
pub(crate) fn update_identities(registry: &Registry) {
    let credentials = registry.credentials();
    let owners: BTreeSet<_> = credentials.iter().map(|credential| &credential.owner).collect();
    let accounts: Vec<_> = owners.into_iter().flat_map(|owner| registry.account(owner)).collect();
    for kind in IdentityKind::ALL {
        let count: usize = accounts.iter().map(|account| account.identities(kind).count()).sum();
        set(&IDENTITIES.with_label_values(&[kind.noun()]), count as u64);
    }
    let keys: usize = accounts.iter().map(|account| account.keys().count()).sum();
    set(&IDENTITIES.with_label_values(&["access_key"]), keys as u64);
    set(&IDENTITIES.with_label_values(&["root_key"]), credentials.len() as u64);
}

/// Updates the rebalance gauges. `own` is this node's share of the remaining work.
pub(crate) fn update_rebalance(version: u64, partitions_left: u32, own: &TransferProgress) {
    set(&LAYOUT, version);
    set(&MOVING, partitions_left.into());
    set(&REPLICAS_TO_COPY, u64::from(own.to_copy) + u64::from(own.joining));
    set(&REPLICAS_TO_HAND_OFF, own.to_hand_on.into());
}

/// Updates the gauges for the ring size, the ranges, and the buckets whose metadata stays narrow.
pub(crate) fn update_ranges(layout: &Layout, narrow_buckets: usize) {
    set(&RING_SIZE, layout.ring_size().get().into());
    set(&RANGES, layout.range_count() as u64);
    set(&NARROW_BUCKETS, narrow_buckets as u64);
}

/// Counts the members that are down, including those that gossip has dropped after 20 minutes.
fn count_members_down(layout: &Layout, peers: &[PeerState]) -> usize {
    let members = layout.members().iter();
    members.filter(|member| ability(peers, member.node) == NodeAbility::Down).count()
}

/// Updates the gauges for members that are down, for this node's vote, and for partitions without a
/// quorum.
pub(crate) fn update_quorums(
    own: NodeAbility,
    layout: &Layout,
    availability: &QuorumAvailability,
    peers: &[PeerState],
) {
    set(&PEERS.with_label_values(&["down"]), count_members_down(layout, peers) as u64);
    set(&VOTE, u64::from(own == NodeAbility::Up));
    set(&WITHOUT_QUORUM.with_label_values(&["all"]), availability.unreadable.count() as u64);
    set(&WITHOUT_QUORUM.with_label_values(&["writes"]), availability.unwritable.count() as u64);
    set(
        &WITHOUT_QUORUM.with_label_values(&["strong"]),
        availability.without_paxos_majority.count() as u64,
    );
}

fn set(gauge: &IntGauge, value: u64) {
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
}

/// Sets the gauges for the memory budget and its shares.
pub(crate) fn update_memory_limits(config: &Config) {
    for (kind, limit) in [
        ("budget", config.limits.memory),
        ("block_cache", config.store.block_cache),
        ("memtables", Some(config.store.write_buffers)),
        ("read_cache", config.limits.read_cache),
        ("bodies", Some(config.limits.body_bytes)),
    ] {
        set(&MEMORY_LIMITS.with_label_values(&[kind]), limit.map_or(0, |limit| limit.0));
    }
}

/// The nodes among which the allocator's figures are divided, so that their sum counts the process
/// once.
struct AllocatorShares(BTreeSet<NodeSlot>);

impl AllocatorShares {
    /// Adds the current node, and sets the share of every node, because the others may be idle.
    fn publish(&mut self, kind: &str, bytes: usize) {
        self.0.insert(NodeSlot::current());
        let share = (bytes / self.0.len()) as u64;
        for slot in &self.0 {
            slot.enter(|| set(&MEMORY.with_label_values(&[kind]), share));
        }
    }
}

/// Leaves the allocator's figures to the other nodes of the process.
pub(crate) fn stop_reporting_memory() {
    ALLOCATOR_SHARES.lock().0.remove(&NodeSlot::current());
}

fn update_memory(meta: &MetaStats) {
    // The allocator caches its statistics until its epoch advances.
    let counted =
        epoch::advance().and_then(|_| Ok((stats::allocated::read()?, stats::resident::read()?)));
    if let Ok((allocated, resident)) = counted {
        let mut shares = ALLOCATOR_SHARES.lock();
        shares.publish("allocated", allocated);
        shares.publish("resident", resident);
    }
    set(&MEMORY.with_label_values(&["memtables"]), meta.memtable_bytes);
    set(&MEMORY.with_label_values(&["block_cache"]), meta.cache_bytes);
}

/// Updates the gauges for memory, running peers, disk space, segments and rows.
pub(crate) fn update_resources(
    meta: &MetaStats,
    segments: &SegmentStats,
    space: DiskSpace,
    peers: &[PeerState],
) {
    update_memory(meta);
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up).count();
    set(&PEERS.with_label_values(&["up"]), up as u64);
    set(&DISK.with_label_values(&["free"]), space.free);
    set(&DISK.with_label_values(&["total"]), space.total);
    set(&DISK.with_label_values(&["tables"]), meta.disk_bytes);
    set(&DISK.with_label_values(&["segments"]), segments.bytes);
    set(&DISK.with_label_values(&["segments_live"]), segments.live_bytes);
    set(&DISK.with_label_values(&["segments_dead"]), segments.dead_bytes);
    set(&SEGMENTS, segments.segments);
    set(&OPEN_EXTENTS, segments.open_extents);
    for (table, rows) in &meta.rows_estimated {
        set(&ROWS.with_label_values(&[table]), *rows);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{AllocatorShares, MEMORY, NodeSlot, ability, count_members_down};
    use quorate_admin::backend::{NodeAbility, QuorumRequirements, availability};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_cluster::membership::{Liveness, PeerState};

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn layout() -> Layout {
        let member = |number| Member {
            node: node(number),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let partitions = PartitionCount::new(16).unwrap();
        let members = (1..=3).map(member).collect();
        Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap()
    }

    fn peer(number: u8, liveness: Liveness, disk: &str) -> PeerState {
        PeerState {
            node: node(number),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: <_>::from_iter([("disk".to_owned(), disk.to_owned())]),
        }
    }

    #[test]
    fn memory_of_all_disks_adds_up_to_that_of_the_process() {
        let (mut shares, slots) = (AllocatorShares(BTreeSet::new()), [71, 72, 73].map(NodeSlot));

        for slot in slots {
            slot.enter(|| shares.publish("resident", 600));
        }

        let reported = slots.map(|it| it.enter(|| MEMORY.with_label_values(&["resident"]).get()));
        assert_eq!(reported, [200; 3]);
    }

    #[test]
    fn member_dropped_from_gossip_counts_as_down() {
        let up = peer(1, Liveness::Up, "ok");
        let non_member = peer(7, Liveness::Down, "ok");

        assert_eq!(count_members_down(&layout(), &[up.clone(), peer(2, Liveness::Down, "ok")]), 2);
        assert_eq!(count_members_down(&layout(), &[up, non_member]), 2);
    }

    #[test]
    fn partitions_with_full_replicas_are_read_only() {
        let (full, stopped) = (peer(2, Liveness::Up, "full"), peer(3, Liveness::Up, "stopped"));
        let peers = [peer(1, Liveness::Up, "nearfull"), full, stopped];

        let requirements = QuorumRequirements { majorities: BTreeSet::from([3]), ..<_>::default() };
        let availability =
            availability(&layout(), &requirements, &|id| ability(&peers, id), &BTreeMap::new());

        assert!(ability(&peers, node(1)) == NodeAbility::Up);
        assert_eq!((availability.unreadable.count(), availability.unwritable.count()), (0, 16));
        assert_eq!(availability.without_paxos_majority.count(), 16);
    }
}
