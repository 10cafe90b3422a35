//! The choice of ranges that give each bucket its metadata replicas. This module performs no I/O.
//!
//! While few buckets need more replicas, each of their shards gets a range of its own, and no other
//! bucket is affected. Once a [pool](SharedPool) would have more such ranges than the ring has
//! partitions, it gets shared ranges instead. A further bucket is then wide from its creation,
//! without any change to the layout.
//!
//! A bucket ID cannot keep plain buckets out of the shared ranges, because any bucket may store an
//! erasure-coded object later. The oldest plain buckets therefore get their own ranges before the
//! pool is shared, and the [splitter](super::splitter) moves other ones out when they become busy.
//!
//! A shard also has its own range if it is large, if its level has fixed quorums, or if it needs
//! more replicas than the shared ranges have. It never returns to a shared range. Shared ranges are
//! never removed, but they shrink to the replication factor when no bucket needs more.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::log;
use quorate_base::reconfiguration::SplitBuilder;
use quorate_base::ring::{Layout, LayoutDraft, Partition, RANGES_MAX, SharedPool, SplitShard};
use quorate_base::types::{SortSmall, SortedMap, SortedSet};
use quorate_cluster::tables::Level;
use quorate_registry::{BucketRecord, shards};

/// The number of ranges beyond which no further small bucket gets ranges of its own. The remaining
/// ranges are reserved for buckets that grow.
pub const WIDENING_RANGES_MAX: usize = RANGES_MAX / 2;
/// The number of widened shards up to which even a small ring has no shared ranges.
const SHARING_THRESHOLD_MIN: usize = 256;
/// The number of spare ranges that only buckets with too few replicas may use.
const WIDENING_RESERVE: usize = 2_048;
/// The number of undivided shards with their own range at which small plain buckets stay in shared
/// ranges. Each range adds to the work of an idle node.
const SMALL_RANGES_MAX: usize = 8_192;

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

/// Works like [`metadata_replicas_wanted`], but includes the replicas that servers give to every bucket
/// with at least the default replication factor.
#[must_use]
pub fn metadata_replicas_in(layout: &Layout, bucket: &BucketRecord) -> u8 {
    replicas_with(layout.server_replicas(), bucket)
}

fn replicas_with(server_replicas: Option<u8>, bucket: &BucketRecord) -> u8 {
    let is_covered = bucket.n >= SharedPool::GENERAL.factor()
        && !matches!(bucket.level, Level::All | Level::Numbers { .. });
    metadata_replicas_wanted(bucket).max(server_replicas.filter(|_| is_covered).unwrap_or(0))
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

/// Returns the pool whose shared ranges store a shard of the bucket, or will once all of them exist.
#[must_use]
pub fn shared_pool(layout: &Layout, bucket: &BucketRecord) -> Option<SharedPool> {
    SharedPool::of(bucket.id.as_bytes()).filter(|pool| {
        !layout.splits().shared_in(*pool).is_empty() && unsplit_shards(layout, bucket) > 0
    })
}

/// Returns the number of further ranges that small buckets may get. Shared ranges reduce this
/// allowance and the reserve for splits equally.
#[must_use]
pub fn spare_ranges(layout: &Layout) -> usize {
    (WIDENING_RANGES_MAX + layout.splits().shared().len() / 2).saturating_sub(layout.range_count())
}

/// Returns the number of further ranges for shards that have more replicas than they need.
pub(super) fn spare_narrow_ranges(layout: &Layout) -> usize {
    spare_ranges(layout).saturating_sub(WIDENING_RESERVE)
}

/// Works like [`spare_narrow_ranges`] for shards that may be small.
pub(super) fn spare_small_ranges(layout: &Layout) -> usize {
    let undivided = layout.splits().shards.iter().filter(|shard| shard.ranges.len() == 1).count();
    let spare = (SMALL_RANGES_MAX + layout.splits().shared().len()).saturating_sub(undivided);
    spare.min(spare_narrow_ranges(layout))
}

/// Returns whether a bucket works with any number of replicas in a shared range.
fn can_share(bucket: &BucketRecord, pool: SharedPool) -> bool {
    bucket.n == pool.factor() && !matches!(bucket.level, Level::All | Level::Numbers { .. })
}

/// Returns the number of widened shards beyond which buckets share ranges.
pub(super) fn default_sharing_threshold(layout: &Layout) -> usize {
    (layout.ring_size().get() as usize).clamp(SHARING_THRESHOLD_MIN, WIDENING_RANGES_MAX / 4)
}

/// Returns the number of replicas for a pool's shared ranges, or `None` if it needs none. It is
/// the smallest number that is too few for at most `threshold` shards. It does not fall while a
/// bucket in the shared ranges needs it.
fn shared_width(
    layout: &Layout,
    pool: SharedPool,
    buckets: &[&BucketRecord],
    (threshold, server_replicas): (usize, Option<u8>),
) -> Option<u8> {
    let current = layout.splits().shared_in(pool).iter().map(|shard| shard.wanted_replicas).max();
    let (mut demand, mut width) = (SortedMap::<u8, usize>::new(), pool.factor());
    for bucket in buckets.iter().filter(|bucket| can_share(bucket, pool)) {
        let wanted = replicas_with(server_replicas, bucket);
        *demand.entry(wanted).or_default() += usize::from(bucket.index_shards);
        if wanted > width && unsplit_shards(layout, bucket) > 0 {
            width = wanted.min(current.unwrap_or(width));
        }
    }
    let wider_than = |width: u8| demand.iter().filter(move |(wanted, _)| **wanted > width);
    while wider_than(width).map(|(_, shards)| shards).sum::<usize>() > threshold {
        width += 1;
    }
    (current.is_some() || width > pool.factor()).then_some(width)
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
    /// The ring partitions that get a shared range, with its pool and its number of replicas.
    pub(super) to_share: Vec<(Partition, SharedPool, u8)>,
    /// The number of shards that get a new range of their own.
    separated: usize,
    /// The number of replicas that every default bucket gets.
    server_replicas: Option<u8>,
}

impl Widening {
    /// Finds the changes for these buckets. Buckets share ranges beyond `threshold` widened shards.
    /// The general pool gets at least `server_replicas`.
    pub(super) fn of(
        layout: &Layout,
        buckets: &[Arc<BucketRecord>],
        threshold: usize,
        server_replicas: Option<u8>,
    ) -> Self {
        let mut pools = SortedMap::<Option<SharedPool>, Vec<&BucketRecord>>::new();
        for bucket in buckets {
            pools.entry(SharedPool::of(bucket.id.as_bytes())).or_default().push(bucket);
        }
        let (mut widening, mut widths) =
            (Self { server_replicas, ..Self::default() }, SortedMap::new());
        for pool in SharedPool::all() {
            let members = pools.entry(Some(pool)).or_default();
            let least = server_replicas.filter(|_| pool == SharedPool::GENERAL);
            let width = shared_width(layout, pool, members, (threshold, server_replicas));
            if let Some(width) = width.max(least)
                && widening.share(layout, (pool, width), members)
            {
                widths.insert(pool, width);
            }
        }
        for bucket in buckets {
            let shared = SharedPool::of(bucket.id.as_bytes())
                .and_then(|pool| Some((pool, *widths.get(&pool)?)));
            widening.serve(layout, bucket, shared);
        }
        if server_replicas.is_none() {
            widening.keep_plain_buckets(layout, buckets, threshold);
        }
        widening
    }

    /// Gives a pool shared ranges with `width` replicas, and separates its buckets with another
    /// replication factor. Returns false if the layout has no room for all of that.
    fn share(
        &mut self,
        layout: &Layout,
        (pool, width): (SharedPool, u8),
        members: &[&BucketRecord],
    ) -> bool {
        let existing = layout.splits().shared_in(pool);
        let missing: Vec<Partition> = layout.unshared_partitions(pool).collect();
        let foreign = members.iter().filter(|bucket| bucket.n != pool.factor());
        let leaving: usize = foreign.clone().map(|bucket| unsplit_shards(layout, bucket)).sum();
        let planned = layout.range_count() + self.separated + self.to_share.len();
        if existing.is_empty() && planned + missing.len() + leaving + WIDENING_RESERVE > RANGES_MAX
        {
            return false;
        }
        foreign.for_each(|bucket| self.separate(layout, bucket));
        self.resize(existing, pool.factor(), width);
        self.to_share.extend(missing.into_iter().map(|ring| (ring, pool, width)));
        true
    }

    /// Gives a bucket the replicas that it needs. `shared` is its pool with the number of replicas,
    /// if that pool has shared ranges.
    fn serve(&mut self, layout: &Layout, bucket: &BucketRecord, shared: Option<(SharedPool, u8)>) {
        let (n, wanted) = (bucket.n, replicas_with(self.server_replicas, bucket));
        self.resize(own_shards(layout, bucket), n, wanted);
        let is_served = match shared {
            Some((pool, width)) if can_share(bucket, pool) => wanted <= width,
            // A bucket with another replication factor is already separated.
            Some((pool, width)) => n != pool.factor() || wanted == width,
            None => wanted == n,
        };
        if !is_served && self.has_room(layout, bucket, spare_ranges(layout)) {
            self.separate(layout, bucket);
        }
    }

    /// Separates the oldest plain buckets of the pools that are being shared, up to `limit` shards.
    fn keep_plain_buckets(
        &mut self,
        layout: &Layout,
        buckets: &[Arc<BucketRecord>],
        mut limit: usize,
    ) {
        let pools: SortedSet<SharedPool> = self.to_share.iter().map(|(_, pool, _)| *pool).collect();
        let plain = buckets.iter().filter(|bucket| {
            let pool = SharedPool::of(bucket.id.as_bytes());
            pool.is_some_and(|pool| pools.contains(&pool) && can_share(bucket, pool))
                && metadata_replicas_wanted(bucket) == bucket.n
        });
        let (mut plain, spare) = (plain.collect::<Vec<_>>(), spare_small_ranges(layout));
        plain.sort_small_by_key(|bucket| bucket.created.0);
        for bucket in plain {
            let Some(left) = limit.checked_sub(bucket.index_shards.into()) else { return };
            limit = left;
            if self.has_room(layout, bucket, spare) {
                self.separate(layout, bucket);
            }
        }
    }

    /// Returns whether a bucket has shards to separate, and `spare` ranges suffice for them and for
    /// the earlier changes.
    fn has_room(&self, layout: &Layout, bucket: &BucketRecord, spare: usize) -> bool {
        let left = spare.saturating_sub(self.separated + self.to_share.len() / 2);
        (1..=left).contains(&unsplit_shards(layout, bucket))
    }

    /// Gives each shard of a bucket a range of its own.
    fn separate(&mut self, layout: &Layout, bucket: &BucketRecord) {
        let (n, wanted) = (bucket.n, replicas_with(self.server_replicas, bucket));
        let unsplit = shards(bucket).into_iter().filter(|it| layout.splits().shard(it).is_none());
        self.shards.extend(unsplit.map(|routing| ShardChange { routing, n, wanted }));
        self.separated += unsplit_shards(layout, bucket);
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
        for (ring, pool, width) in
            self.to_share.into_iter().filter(|(it, ..)| !occupied.contains(it))
        {
            if let Err(error) = builder.share(ring, pool, width) {
                log::debug!(%error, partition = %ring, "deferred the creation of a shared range");
            }
        }
        builder.finish()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use quorate_base::env::UnixMillis;
    use quorate_base::reconfiguration::SplitBuilder;
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount, SharedPool};
    use quorate_base::types::{BucketId, ClusterId, NodeId, Zone};
    use quorate_cluster::tables::Level;
    use quorate_registry::settings::BucketSettings;
    use quorate_registry::{BucketRecord, OwnerId, shards};

    use super::{Widening, default_sharing_threshold};

    pub(crate) fn bucket(number: u32, n: u8, code: &str) -> Arc<BucketRecord> {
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

    fn first_layout() -> Layout {
        let member = |it| Member {
            node: NodeId::from_bytes([it; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let members = (1..=9).map(member).collect();
        Layout::first(ClusterId::from_bytes([9; 16]), PartitionCount::DEFAULT, members).unwrap()
    }

    /// Returns 2,000 erasure-coded buckets with the IDs that they would get in `layout`.
    fn new_buckets(layout: &Layout, n: u8) -> Vec<Arc<BucketRecord>> {
        let pool = SharedPool::for_new_bucket(Some(layout), n);
        let create = |number: u32| {
            let id = BucketId::from_bytes(pool.bucket_id(u128::from(number).to_be_bytes()));
            Arc::new(BucketRecord { id, ..BucketRecord::clone(&bucket(number, n, "4+2")) })
        };
        (1..=2_000).map(create).collect()
    }

    /// Applies all changes that the buckets need, which must take one step.
    fn widened(layout: &Layout, buckets: &[Arc<BucketRecord>]) -> Layout {
        let widening = |layout: &Layout| {
            Widening::of(
                layout,
                buckets,
                default_sharing_threshold(layout),
                layout.server_replicas_needed(0),
            )
        };
        let next = layout.succeeded(widening(layout).apply(layout, 1).unwrap()).unwrap();
        assert!(widening(&next).is_empty());
        next
    }

    /// Checks that a bucket is to get `wanted` replicas, and starts on the replicas that it had.
    fn assert_wanted(layout: &Layout, bucket: &BucketRecord, wanted: u8) {
        for routing in shards(bucket) {
            let ranges = layout.ranges_of_shard(&routing).unwrap();
            let before = layout.preference_list(layout.partition_of(&routing));
            assert_eq!(ranges.wanted_replicas, wanted, "{}", bucket.name);
            assert_eq!(ranges.ranges[0].replica_nodes(), before.owners(bucket.n.into()));
        }
    }

    #[test]
    fn sole_server_widens_buckets_without_a_code() {
        let nodes = first_layout();
        let disks = nodes.members().iter().map(|it| it.clone().with_server("one")).collect();
        let upgraded = Layout::first(nodes.cluster(), nodes.partitions(), disks).unwrap();
        let mut plain = bucket(1, 3, "4+2");
        Arc::make_mut(&mut plain).settings = Arc::default();
        let buckets = [plain];

        assert_wanted(&widened(&upgraded, &buckets), &buckets[0], 7);
        let new = upgraded.with_server_ranges().unwrap();
        assert!(new.splits().ranges().all(|range| range.replicas == 7));
        assert!(Widening::of(&new, &buckets, usize::MAX, new.server_replicas_needed(0)).is_empty());
    }

    /// Returns `layout` with servers of these numbers of disks.
    fn with_servers(layout: &Layout, sizes: &[u8]) -> Layout {
        let disk = |server: u8, number: u8| {
            let node = NodeId::from_bytes([server * 20 + number + 1; 16]);
            Member { node, ..layout.members()[0].clone() }.with_server(&server.to_string())
        };
        let servers = (0..).zip(sizes).flat_map(|(it, size)| (0..*size).map(move |n| (it, n)));
        layout.next(servers.map(|(server, number)| disk(server, number)).collect()).unwrap()
    }

    #[test]
    fn servers_keep_their_width_unless_a_majority_would_depend_on_one_of_them() {
        let nodes = first_layout();
        let members = with_servers(&nodes, &[4, 4, 4]).members().to_vec();
        let first = Layout::first(nodes.cluster(), nodes.partitions(), members).unwrap();
        assert_eq!([0, 4].map(|it| first.server_replicas_needed(it)), [None, Some(9)]);

        let wide = first.with_server_ranges().unwrap();

        let voters = wide.voters().nodes;
        let on =
            |name| voters.iter().filter(|it| wide.member(**it).unwrap().server() == name).count();
        assert_eq!([Some("0"), Some("1"), Some("2")].map(on), [3; 3]);
        assert_eq!(wide.server_replicas_needed(0), Some(9));
        assert_eq!(with_servers(&wide, &[12, 1, 1]).server_replicas_needed(4), None);
    }

    #[test]
    fn servers_do_not_start_with_a_ring_that_leaves_no_room_for_their_ranges() {
        let nodes = first_layout();
        let members = with_servers(&nodes, &[4, 4, 4]).members().to_vec();
        let partitions = quorate_base::ring::PartitionCount::new(32_768).unwrap();

        let refused =
            Layout::first(nodes.cluster(), partitions, members).unwrap().with_server_ranges();

        assert!(refused.unwrap_err().to_string().contains("at most 16384 partitions"));
    }

    #[test]
    fn each_replication_factor_has_its_own_shared_ranges() {
        let first = first_layout();
        let mut buckets = [new_buckets(&first, 2), new_buckets(&first, 4)].concat();
        // An earlier release gave this bucket an ID in the pool of another factor.
        Arc::make_mut(&mut buckets[0]).n = 3;

        let layout = widened(&first, &buckets);

        assert_eq!(layout.range_count(), 2 * 1_024 + 16);
        buckets.iter().step_by(100).for_each(|bucket| assert_wanted(&layout, bucket, 5));
    }

    #[test]
    fn ring_that_has_doubled_to_the_range_limit_shares_one_range_for_each_home() {
        let mut layout = widened(&first_layout(), &[bucket(1, 3, "4+2")]);
        for _ in 0..5 {
            assert_eq!(SharedPool::for_new_bucket(Some(&layout), 3), SharedPool::GENERAL);
            let doubled = SplitBuilder::new(&layout, 1).unwrap().double_ring().unwrap();
            layout = layout.succeeded(doubled).unwrap();
        }
        let buckets = new_buckets(&layout, 3);

        let layout = widened(&layout, &buckets);

        assert_eq!((layout.ring_size().get(), layout.range_count()), (32_768, 1_024 + 16));
        buckets.iter().step_by(100).for_each(|bucket| assert_wanted(&layout, bucket, 5));
    }

    #[test]
    fn oldest_plain_buckets_keep_their_replicas_when_ranges_are_shared() {
        let mut buckets: Vec<_> = (0..200).map(|it| bucket(it, 3, "4+2")).collect();
        for (age, plain) in (0..100).zip(&mut buckets) {
            let plain = Arc::make_mut(plain);
            (plain.settings, plain.created) = (Arc::default(), UnixMillis(100 - age));
        }

        let layout = widened(&first_layout(), &buckets);

        for (index, bucket) in buckets.iter().enumerate() {
            assert_wanted(&layout, bucket, if (36..100).contains(&index) { 3 } else { 5 });
        }
    }

    #[test]
    fn pool_is_not_shared_if_its_other_buckets_would_exhaust_the_ranges() {
        let mut buckets: Vec<_> = (0..2_200).map(|it| bucket(it, 3, "4+2")).collect();
        for plain in buckets[100..].iter_mut().map(Arc::make_mut) {
            (plain.settings, plain.n) = (Arc::default(), 2);
        }

        assert_eq!(widened(&first_layout(), &buckets).range_count(), 100 * 16);
    }

    #[test]
    fn ten_thousand_buckets_need_one_range_for_each_ring_partition() {
        let first = first_layout();
        let mut buckets: Vec<_> = (2..10_000).map(|it| bucket(it, 3, "4+2")).collect();
        // An earlier release gave this bucket with one replica an ID that shared ranges cover.
        let (single, wider) = (bucket(0, 1, "4+2"), bucket(1, 3, "6+3"));
        buckets.extend([Arc::clone(&single), Arc::clone(&wider)]);

        let layout = widened(&first, &buckets);

        assert_eq!(layout.range_count(), 1_024 + 2 * 16);
        for bucket in buckets.iter().step_by(100).chain([&single, &wider]) {
            assert_wanted(&layout, bucket, if bucket.id == wider.id { 7 } else { 5 });
        }
    }
}
