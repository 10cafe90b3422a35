//! The choice of ranges that give each bucket its metadata replicas. This module performs no I/O.
//!
//! While few buckets need more replicas, each of their shards gets a range of its own, and no other
//! bucket is affected. Once these ranges would outnumber the ring partitions, each ring partition
//! gets one shared range instead. A further bucket is then wide from its creation, without any
//! change to the layout. Only the buckets that cannot use the shared width get their own ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::log;
use quorate_base::reconfiguration::SplitBuilder;
use quorate_base::ring::{
    Layout, LayoutDraft, Partition, RANGES_MAX, SHARED_FACTOR, SplitShard, UNSHARED_PREFIX,
};
use quorate_cluster::tables::Level;
use quorate_registry::{BucketRecord, shards};

/// The number of ranges beyond which no further small bucket gets ranges of its own. The remaining
/// ranges are reserved for buckets that grow.
pub const WIDENING_RANGES_MAX: usize = RANGES_MAX / 2;
/// The number of widened shards up to which even a small ring has no shared ranges.
const SHARING_THRESHOLD_MIN: usize = 256;

/// Returns the number of metadata replicas that a bucket needs.
///
/// A code with `m` parity fragments survives `m` failures, and `2m + 1` replicas keep a majority
/// through as many. A bucket whose consistency level names its quorum sizes keeps its replication
/// factor, because more replicas would make its requests less available.
#[must_use]
pub fn metadata_replicas_wanted(bucket: &BucketRecord) -> u8 {
    let parity = bucket.settings.codes.iter().map(|code| code.parity()).max().unwrap_or(0);
    match bucket.level {
        Level::All | Level::Numbers { .. } => bucket.n,
        Level::Eventual | Level::Quorum | Level::Strict | Level::Strong => {
            bucket.n.max(u8::try_from(2 * parity + 1).unwrap_or(u8::MAX))
        }
    }
}

/// Returns the shards of a bucket that have their own ranges.
#[must_use]
pub fn own_shards<'a>(layout: &'a Layout, bucket: &BucketRecord) -> &'a [SplitShard] {
    layout.splits().shards_with_prefix(bucket.id.as_bytes())
}

/// Returns the number of a bucket's shards that have no ranges of their own.
#[must_use]
pub fn unsplit_shards(layout: &Layout, bucket: &BucketRecord) -> usize {
    usize::from(bucket.index_shards.max(1)).saturating_sub(own_shards(layout, bucket).len())
}

/// Returns whether shared ranges store a shard of the bucket, or will once all of them exist.
#[must_use]
pub fn uses_shared_ranges(layout: &Layout, bucket: &BucketRecord) -> bool {
    !layout.splits().shared().is_empty()
        && has_shared_id(bucket)
        && unsplit_shards(layout, bucket) > 0
}

/// Returns the number of further ranges that small buckets may get. Shared ranges reduce this
/// allowance and the reserve for splits equally.
#[must_use]
pub fn spare_ranges(layout: &Layout) -> usize {
    (WIDENING_RANGES_MAX + layout.splits().shared().len() / 2).saturating_sub(layout.range_count())
}

fn has_shared_id(bucket: &BucketRecord) -> bool {
    bucket.id.as_bytes()[0] != UNSHARED_PREFIX
}

/// Returns whether a bucket works with any number of replicas in a shared range.
fn can_share(bucket: &BucketRecord) -> bool {
    has_shared_id(bucket)
        && bucket.n == SHARED_FACTOR
        && !matches!(bucket.level, Level::All | Level::Numbers { .. })
}

/// Returns the number of widened shards beyond which buckets share ranges.
pub(super) fn default_sharing_threshold(layout: &Layout) -> usize {
    (layout.ring_size().get() as usize).clamp(SHARING_THRESHOLD_MIN, WIDENING_RANGES_MAX / 4)
}

/// Returns the number of replicas for the shared ranges, or `None` if the cluster needs none. It is
/// the smallest number that is too few for at most `threshold` shards. It does not fall while a
/// bucket in the shared ranges needs it.
fn shared_width(layout: &Layout, buckets: &[Arc<BucketRecord>], threshold: usize) -> Option<u8> {
    let current = layout.splits().shared().iter().map(|shard| shard.wanted_replicas).max();
    let (mut demand, mut width) = (BTreeMap::<u8, usize>::new(), SHARED_FACTOR);
    for bucket in buckets.iter().filter(|bucket| can_share(bucket)) {
        let wanted = metadata_replicas_wanted(bucket);
        *demand.entry(wanted).or_default() += usize::from(bucket.index_shards);
        if wanted > width && unsplit_shards(layout, bucket) > 0 {
            width = wanted.min(current.unwrap_or(width));
        }
    }
    while demand.range(width + 1..).map(|(_, shards)| shards).sum::<usize>() > threshold {
        width += 1;
    }
    let fits = layout.range_count() + (layout.ring_size().get() as usize) < RANGES_MAX;
    (current.is_some() || (width > SHARED_FACTOR && fits)).then_some(width)
}

/// The number of replicas that one shard is to get.
struct ShardChange {
    routing: Bytes,
    n: u8,
    wanted: u8,
}

/// The changes that a layout needs.
#[derive(Default)]
pub(super) struct Widening {
    shards: Vec<ShardChange>,
    /// The ring partitions that get a shared range, with its number of replicas.
    pub(super) to_share: Vec<(Partition, u8)>,
}

impl Widening {
    /// Finds the changes for these buckets. Buckets share ranges beyond `threshold` widened shards.
    pub(super) fn of(layout: &Layout, buckets: &[Arc<BucketRecord>], threshold: usize) -> Self {
        let (mut widening, width) = (Self::default(), shared_width(layout, buckets, threshold));
        let mut spare = spare_ranges(layout);
        for bucket in buckets {
            let (n, wanted) = (bucket.n, metadata_replicas_wanted(bucket));
            widening.resize(own_shards(layout, bucket), n, wanted);
            let shared = width.filter(|_| has_shared_id(bucket));
            let must_leave = shared.is_some() && n != SHARED_FACTOR;
            let is_served = match shared {
                Some(width) if can_share(bucket) => wanted <= width,
                Some(width) if n == SHARED_FACTOR => wanted == width,
                _ => wanted == n,
            };
            let added = unsplit_shards(layout, bucket);
            if added > 0 && (must_leave || (!is_served && added <= spare)) {
                spare = spare.saturating_sub(added);
                let unsplit =
                    shards(bucket).into_iter().filter(|it| layout.splits().shard(it).is_none());
                widening.shards.extend(unsplit.map(|routing| ShardChange { routing, n, wanted }));
            }
        }
        if let Some(width) = width {
            widening.resize(layout.splits().shared(), SHARED_FACTOR, width);
            widening.to_share = layout.unshared_partitions().map(|ring| (ring, width)).collect();
        }
        widening
    }

    fn resize(&mut self, shards: &[SplitShard], n: u8, wanted: u8) {
        let resized = shards.iter().filter(|shard| shard.wanted_replicas != wanted);
        self.shards.extend(resized.map(|it| ShardChange {
            routing: it.routing.clone(),
            n,
            wanted,
        }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty() && self.to_share.is_empty()
    }

    /// Returns the successor of `layout` with the changes that are possible now, if there are any.
    pub(super) fn apply(self, layout: &Layout, nonce: u32) -> Option<LayoutDraft> {
        let (mut builder, mut occupied) =
            (SplitBuilder::for_widening(layout, nonce), BTreeSet::new());
        for ShardChange { routing, n, wanted } in self.shards {
            if let Err(error) = builder.set_replicas(&routing, n, wanted) {
                log::debug!(%error, "deferred a change to the metadata replicas of a bucket");
                occupied.insert(layout.partition_of(&routing));
            }
        }
        for (ring, width) in self.to_share.into_iter().filter(|(it, _)| !occupied.contains(it)) {
            if let Err(error) = builder.share(ring, width) {
                log::debug!(%error, partition = %ring, "deferred the creation of a shared range");
            }
        }
        builder.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_base::env::UnixMillis;
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{BucketId, ClusterId, NodeId, Zone};
    use quorate_cluster::tables::Level;
    use quorate_registry::settings::BucketSettings;
    use quorate_registry::{BucketRecord, OwnerId, shards};

    use super::{Widening, default_sharing_threshold};

    fn bucket(number: u32, n: u8, code: &str) -> Arc<BucketRecord> {
        let mut id = [0; 16];
        id[..4].copy_from_slice(&(number * 400_000).to_be_bytes());
        let settings = BucketSettings { codes: [code.parse().unwrap()].into(), ..<_>::default() };
        Arc::new(BucketRecord {
            id: BucketId::from_bytes(id),
            name: format!("bucket-{number}").parse().unwrap(),
            owner: OwnerId("o".into()),
            created: UnixMillis(0),
            epoch: 1,
            n,
            index_shards: 16,
            level: Level::Strong,
            versioning: <_>::default(),
            lock: None,
            asked: None,
            plain_since: None,
            settings: Arc::new(settings),
        })
    }

    #[test]
    fn ten_thousand_buckets_need_one_range_for_each_ring_partition() {
        let member = |it| Member {
            node: NodeId::from_bytes([it; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let members = (1..=9).map(member).collect();
        let first = Layout::first(ClusterId::from_bytes([9; 16]), PartitionCount::DEFAULT, members)
            .unwrap();
        let mut buckets: Vec<_> = (2..10_000).map(|it| bucket(it, 3, "4+2")).collect();
        // An earlier release gave this bucket with one replica an ID that shared ranges cover.
        let (single, wider) = (bucket(0, 1, "4+2"), bucket(1, 3, "6+3"));
        buckets.extend([Arc::clone(&single), Arc::clone(&wider)]);
        let widening =
            |layout: &Layout| Widening::of(layout, &buckets, default_sharing_threshold(layout));

        let layout = first.succeeded(widening(&first).apply(&first, 1).unwrap()).unwrap();

        assert!(widening(&layout).is_empty());
        assert_eq!(layout.range_count(), 1_024 + 2 * 16);
        for bucket in buckets.iter().step_by(100).chain([&single, &wider]) {
            for routing in shards(bucket) {
                let ranges = layout.ranges_of_shard(&routing).unwrap();
                let before = first.preference_list(first.partition_of(&routing));
                assert_eq!(ranges.wanted_replicas, if bucket.id == wider.id { 7 } else { 5 });
                assert_eq!(ranges.ranges[0].replica_nodes(), before.owners(bucket.n.into()));
            }
        }
    }
}
