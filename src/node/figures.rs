//! Figures of the whole node: memory, disk, peers; set now and then from what the floors below
//! tell.

use std::sync::LazyLock;

use prometheus::{IntGauge, IntGaugeVec};
use tikv_jemalloc_ctl::{epoch, stats};

use crate::env::metrics::{gauge, gauges};
use crate::membership::{Liveness, PeerState};
use crate::ring::Layout;
use crate::store::{DiskSpace, MetaFigures, SegmentFigures};
use crate::topology::OwnTransfer;

use super::admin::health::reach::{Ability, Reach};
use super::quorum::ability;

static MEMORY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "quorate_memory_bytes",
        "Memory by kind: allocated and resident as the allocator counts, and besides that RocksDB's memtables and block cache.",
        &["kind"],
    )
});
static PEERS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "quorate_gossip_peers",
        "Up: nodes that this one sees, itself included. Down: members of the layout that it does \
         not see.",
        &["liveness"],
    )
});
static DISK: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "quorate_disk_bytes",
        "The data folder's file system, and what is kept on it.",
        &["kind"],
    )
});
static SEGMENTS: LazyLock<IntGauge> =
    LazyLock::new(|| gauge("quorate_segments", "Segment files of bodies."));
static OPEN_EXTENTS: LazyLock<IntGauge> =
    LazyLock::new(|| gauge("quorate_open_extents", "Extents that are being written."));
static ROWS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges("quorate_rows_estimated", "Rows of each table, as RocksDB estimates.", &["table"])
});

static VOTE: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "quorate_strong_vote",
        "1 if this node has a vote on what is strong, 0 while it has lost it.",
    )
});
static WITHOUT_QUORUM: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    gauges(
        "quorate_partitions_without_quorum",
        "Partitions with too few replicas for a quorum, as this node sees it. Joining and rebuilding \
         replicas do not count. For writes only \
         owners whose disks take them count, for strong keys of these only owners with a vote.",
        &["keys"],
    )
});

static LAYOUT: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge("quorate_layout_version", "The version of the layout that this node follows; 0 for none.")
});
static MOVING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "quorate_partitions_moving",
        "Partitions whose owners are not those of the committed plan yet, or lack something.",
    )
});
static TO_MAKE: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "quorate_copies_to_make",
        "Partitions of which this node is to have a copy that does not count yet.",
    )
});
static TO_HAND_ON: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "quorate_copies_to_hand_on",
        "Partitions that this node owns no more, and whose rows it still hands on.",
    )
});

/// Sets how far the members' changes are, of which this node has `own` to do.
pub(super) fn show_moves(version: u64, partitions_left: u32, own: &OwnTransfer) {
    set(&LAYOUT, version);
    set(&MOVING, partitions_left.into());
    set(&TO_MAKE, u64::from(own.to_copy) + u64::from(own.joining));
    set(&TO_HAND_ON, own.to_hand_on.into());
}

/// Members that are not seen: those too that gossip has forgotten, as it does after 20 minutes.
fn unseen(layout: &Layout, peers: &[PeerState]) -> usize {
    let members = layout.members().iter();
    members.filter(|member| ability(peers, member.node) == Ability::Down).count()
}

/// Sets which members are there, and what they and rounds of ballots can decide.
pub(super) fn show_votes(own: Ability, layout: &Layout, reach: &Reach, peers: &[PeerState]) {
    set(&PEERS.with_label_values(&["down"]), unseen(layout, peers) as u64);
    set(&VOTE, u64::from(own == Ability::Up));
    set(&WITHOUT_QUORUM.with_label_values(&["all"]), reach.unreadable.count() as u64);
    set(&WITHOUT_QUORUM.with_label_values(&["writes"]), reach.unwritable.count() as u64);
    set(&WITHOUT_QUORUM.with_label_values(&["strong"]), reach.undecided.count() as u64);
}

fn set(gauge: &IntGauge, value: u64) {
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
}

/// Sets what memory tells.
fn memory(meta: &MetaFigures) {
    // The allocator's figures are cached until its epoch moves.
    let counted =
        epoch::advance().and_then(|_| Ok((stats::allocated::read()?, stats::resident::read()?)));
    if let Ok((allocated, resident)) = counted {
        set(&MEMORY.with_label_values(&["allocated"]), allocated as u64);
        set(&MEMORY.with_label_values(&["resident"]), resident as u64);
    }
    set(&MEMORY.with_label_values(&["memtables"]), meta.memtable_bytes);
    set(&MEMORY.with_label_values(&["block_cache"]), meta.cache_bytes);
}

/// Sets every figure of the node.
pub(super) fn show(
    meta: &MetaFigures,
    segments: &SegmentFigures,
    space: DiskSpace,
    peers: &[PeerState],
) {
    memory(meta);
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

    use super::{ability, unseen};
    use crate::membership::{Liveness, PeerState};
    use crate::node::admin::health::reach::{Ability, Demands, reach};
    use crate::ring::{Capacity, Layout, Member, PartitionCount};
    use crate::types::{ClusterId, NodeId, Zone};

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
            facts: BTreeMap::from([("disk".to_owned(), disk.to_owned())]),
        }
    }

    #[test]
    fn a_member_that_gossip_has_forgotten_is_still_down() {
        let up = peer(1, Liveness::Up, "ok");
        let stranger = peer(7, Liveness::Down, "ok");

        assert_eq!(unseen(&layout(), &[up.clone(), peer(2, Liveness::Down, "ok")]), 2);
        assert_eq!(unseen(&layout(), &[up, stranger]), 2);
    }

    #[test]
    fn partitions_whose_owners_have_no_room_are_read_and_not_written() {
        let (full, stopped) = (peer(2, Liveness::Up, "full"), peer(3, Liveness::Up, "stopped"));
        let peers = [peer(1, Liveness::Up, "nearfull"), full, stopped];

        let demands = Demands { majorities: BTreeSet::from([3]), levels: BTreeSet::new() };
        let reach = reach(&layout(), &demands, &|id| ability(&peers, id), &BTreeMap::new());

        assert!(ability(&peers, node(1)) == Ability::Up);
        assert_eq!((reach.unreadable.count(), reach.unwritable.count()), (0, 16));
        assert_eq!(reach.undecided.count(), 16);
    }
}
