//! The splitter, a worker that divides large index shards into ranges and returns the ranges of
//! deleted buckets to the ring.
//!
//! The first live replica of each scan range measures that scan range and proposes its split to the
//! metadata voters. The [range planner](super::range_planner) then spreads the new ranges over the
//! cluster.
//!
//! # Failure handling
//! - *Two nodes measure the same scan range.* The second proposal finds that the scan range has
//!   changed, and is dropped.
//! - *A plan is in progress, or a replica is joining.* The split waits, without a new measurement.
//! - *All rows of a large scan range belong to one object key.* The scan range cannot be split. It
//!   is not read again until it has grown by a quarter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::Notify;

use quorate_base::env::{NextStep, PerNode, Step, Worker, log, metrics, probe};
use quorate_base::reconfiguration::{SplitBuilder, SplitError};
use quorate_base::ring::{Layout, LayoutVersion, Partition, ScanRange};
use quorate_base::types::{ByteCount, NodeId};
use quorate_cluster::tables::{ReplicaSet, ReplicationError};
use quorate_registry::{Registry, bucket_of, shards};

use super::proposal::TopologyError;
use super::range_size;
use super::service::Topology;
use super::widening::{metadata_replicas_in, spare_narrow_ranges, spare_small_ranges};

/// The default size at which an index shard or a range is split.
pub const DEFAULT_SPLIT_SIZE: ByteCount = ByteCount(1 << 30);

/// The split size below which every survey reads the rows. The store's estimate omits recent writes,
/// which may amount to this many bytes.
const EXACT_BELOW: u64 = 64 << 20;

/// A scan range is split only if it holds more than one in this many of the bytes that its node
/// measures. Ranges therefore grow beyond the split size instead of becoming ever more numerous.
const RANGES_PER_NODE: u64 = 32;

/// A shard is small below one in this many of the split size. Any other shard leaves a shared range
/// that has more replicas than its bucket needs.
const SMALL_DIVISOR: u64 = 64;
/// The interval between surveys.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);

/// The interval between surveys with a small split size, and between attempts to propose a split.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// The limit on surveys, which take at most `1 / SURVEY_TIME_DIVISOR` of the time.
const SURVEY_TIME_DIVISOR: u32 = 10;

static SPLITS: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_layout_splits_total",
        "Number of index shards and ranges that this node split because of their size.",
    )
});

/// The size at which scan ranges are split, which may change while the node runs.
pub(super) struct SplitSize {
    bytes: AtomicU64,
    changed: Arc<Notify>,
}

impl Default for SplitSize {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(DEFAULT_SPLIT_SIZE.0), changed: Arc::default() }
    }
}

/// A scan range that this node examines, usually because it is the first live replica.
#[derive(Clone)]
struct LedRange {
    scan_range: ScanRange,
    /// The replication factor of the scan range's bucket.
    n: u8,
    /// The number of metadata replicas that the bucket needs.
    wanted: u8,
}

/// A change of bounds that this node has chosen and not yet proposed successfully.
enum PendingChange {
    Split { led: LedRange, boundaries: Vec<Bytes> },
    DropDeletedShard { routing: Bytes },
    LeaveSharedRange { led: LedRange },
}

/// The state of the splitter between surveys.
#[derive(Default)]
struct SplitterState {
    pending: Vec<PendingChange>,
    /// The large scan ranges that had no boundary, with their estimated size at that time.
    unsplittable: BTreeMap<ScanRange, u64>,
    /// The inputs of the last survey, if that survey found nothing to change.
    unchanged: Option<SurveyInputs>,
}

/// The facts that determine whether a scan range must be split.
#[derive(PartialEq)]
struct SurveyInputs {
    version: LayoutVersion,
    live: Vec<NodeId>,
    /// The size of each home that may hold more than small shards, in multiples of a small shard.
    homes: BTreeMap<Partition, u64>,
}

impl Topology {
    /// Sets the size at which this node splits an index shard or a range. Zero disables splits.
    pub fn set_split_size(&self, size: ByteCount) {
        self.split_size.bytes.store(size.0, Ordering::Relaxed);
        self.split_size.changed.notify_one();
    }

    /// Returns the workers that create, widen, place and remove ranges.
    #[must_use]
    pub fn range_workers(&self) -> [Worker; 2] {
        let step: Step<(Self, SplitterState)> =
            |(topology, state)| topology.run_splitter(state).map(Some).boxed();
        let first = NextStep::called(&self.split_size.changed).within(SURVEY_INTERVAL);
        let splitter = Worker::new("splitter", first, (self.clone(), <_>::default()), step);
        [splitter.counting("splits", || SPLITS.get()), self.range_planner()]
    }

    /// Returns the active layout once this node knows all buckets.
    pub(super) fn layout_for_splits(&self) -> Option<Arc<Layout>> {
        self.coordinator.layout().ok().filter(|_| self.registry.unready().is_none())
    }

    async fn run_splitter(&self, state: &mut SplitterState) -> NextStep {
        let next = NextStep::called(&self.split_size.changed);
        let size = self.split_size.bytes.load(Ordering::Relaxed);
        let interval =
            if (1..EXACT_BELOW).contains(&size) { SHORT_INTERVAL } else { SURVEY_INTERVAL };
        let Some(layout) = self.layout_for_splits() else { return next.within(interval) };
        let clock = &self.coordinator.context().clock;
        let started_at = clock.monotonic();
        if state.pending.is_empty() {
            let surveyed = self.survey(&layout, size, state).await;
            if let Err(error) = &surveyed {
                log::warn!(%error, "failed to measure the index shards; will retry");
                return next.within(interval).with_error_of(&surveyed);
            }
        }
        let pause = interval.max(clock.monotonic().since(started_at) * SURVEY_TIME_DIVISOR);
        if state.pending.is_empty() {
            return next.within(pause).unless_idle();
        }
        let proposed = self.propose_pending(&mut state.pending).await;
        next.within(if state.pending.is_empty() { pause } else { SHORT_INTERVAL })
            .with_error_of(&proposed)
    }

    /// Finds the ranges to remove and the scan ranges to split.
    async fn survey(
        &self,
        layout: &Layout,
        split_size: u64,
        state: &mut SplitterState,
    ) -> Result<(), ReplicationError> {
        let rows = self.coordinator.replica().rows();
        for shard in &layout.splits().shards {
            let first = layout.scan_range_of_key(&shard.routing, b"");
            // Wait for the purge, because remaining tombstones would have to move to the ring.
            if bucket_of(&shard.routing).is_some_and(|bucket| self.registry.is_deleted(bucket))
                && self.leads(layout, &first, shard.wanted_replicas)
                && rows.scan_with(move |meta| range_size::is_empty(meta, &first)).await?
            {
                state
                    .pending
                    .push(PendingChange::DropDeletedShard { routing: shard.routing.clone() });
            }
        }
        state.pending.extend(self.busy_plain_shards(layout));
        if split_size == 0 {
            return Ok(());
        }
        let inputs = self.survey_inputs(layout, split_size).await?;
        if inputs.homes.is_empty() || state.unchanged.as_ref() == Some(&inputs) {
            return Ok(());
        }
        let sized = self.estimate_led_scan_ranges(layout, split_size, &inputs).await?;
        let outgrown = sized.iter().filter(|(led, bytes)| {
            *bytes >= split_size / SMALL_DIVISOR && led.has_surplus_replicas(layout)
        });
        let outgrown = outgrown.take(spare_narrow_ranges(layout));
        state
            .pending
            .extend(outgrown.map(|(led, _)| PendingChange::LeaveSharedRange { led: led.clone() }));
        let large = sized.iter().map(|(_, bytes)| *bytes).filter(|bytes| *bytes >= split_size / 4);
        let limit = split_size.max(large.sum::<u64>() / RANGES_PER_NODE);
        let known = std::mem::take(&mut state.unsplittable);
        for (led, bytes) in sized.into_iter().filter(|(_, bytes)| *bytes >= limit) {
            if let Some(&then) = known.get(&led.scan_range).filter(|then| bytes < **then / 4 * 5) {
                state.unsplittable.insert(led.scan_range, then);
                continue;
            }
            let scan_range = led.scan_range.clone();
            let distribution = rows.scan_with(move |meta| range_size::measure(meta, &scan_range));
            let mut boundaries = distribution.await?.boundaries(limit / 2);
            boundaries.retain(|key| led.scan_range.contains(key) && *key != led.scan_range.start);
            match boundaries.is_empty() {
                true => drop(state.unsplittable.insert(led.scan_range, bytes)),
                false => state.pending.push(PendingChange::Split { led, boundaries }),
            }
        }
        state.unchanged = (state.pending.is_empty() && split_size >= EXACT_BELOW).then_some(inputs);
        Ok(())
    }

    /// Returns the changes that take busy buckets without an erasure code out of wide shared ranges,
    /// so that their writes reach only as many replicas as they need.
    fn busy_plain_shards(&self, layout: &Layout) -> Vec<PendingChange> {
        let mut plain = self.registry.take_busy_buckets();
        plain.retain(|bucket| metadata_replicas_in(layout, bucket) == bucket.n);
        let scan_ranges = plain.iter().flat_map(|bucket| {
            shards(bucket).into_iter().map(|routing| LedRange {
                scan_range: layout.scan_range_of_key(&routing, b""),
                n: bucket.n,
                wanted: bucket.n,
            })
        });
        let wide = scan_ranges.filter(|led| led.has_surplus_replicas(layout));
        wide.take(spare_small_ranges(layout))
            .map(|led| PendingChange::LeaveSharedRange { led })
            .collect()
    }

    /// Estimates the size of each home, which costs the same with any number of buckets.
    async fn survey_inputs(
        &self,
        layout: &Layout,
        split_size: u64,
    ) -> Result<SurveyInputs, ReplicationError> {
        let homes = layout.partitions();
        let sizes = self.coordinator.replica().rows().scan_with(move |meta| {
            let sizes = homes.iter().map(|home| match split_size < EXACT_BELOW {
                true => (home, 1),
                false => {
                    (home, range_size::estimate_home(meta, home) / (split_size / SMALL_DIVISOR))
                }
            });
            Ok(sizes.filter(|(_, size)| *size > 0).collect())
        });
        let homes = sizes.await?;
        let live = layout.members().iter().map(|member| member.node).filter(|it| self.is_up(*it));
        Ok(SurveyInputs { version: layout.version(), live: live.collect(), homes })
    }

    /// Returns whether this node is the first live replica of a scan range.
    fn leads(&self, layout: &Layout, scan_range: &ScanRange, n: u8) -> bool {
        let replica_set = ReplicaSet::of(layout, scan_range.partition);
        self.coordinator.first_live(replica_set.owners(usize::from(n))) == Some(self.me())
    }

    /// Returns the scan ranges that this node leads, with their sizes in bytes.
    async fn estimate_led_scan_ranges(
        &self,
        layout: &Layout,
        split_size: u64,
        inputs: &SurveyInputs,
    ) -> Result<Vec<(LedRange, u64)>, ReplicationError> {
        let mut led = Vec::new();
        for bucket in self.registry.buckets() {
            let scan_ranges =
                shards(&bucket).into_iter().flat_map(|it| layout.scan_ranges_of_shard(&it));
            let scan_ranges = scan_ranges.filter(|scan_range| {
                inputs.homes.contains_key(&scan_range.partition.home())
                    && self.leads(layout, scan_range, bucket.n)
            });
            let wanted = metadata_replicas_in(layout, &bucket);
            led.extend(scan_ranges.map(|scan_range| LedRange { scan_range, n: bucket.n, wanted }));
        }
        if led.is_empty() {
            return Ok(Vec::new());
        }
        let sized = self.coordinator.replica().rows().scan_with(move |meta| {
            let with_size = |led: LedRange| {
                let bytes = match split_size < EXACT_BELOW {
                    true => range_size::measure(meta, &led.scan_range)?.bytes(),
                    false => range_size::estimate(meta, &led.scan_range),
                };
                Ok((led, bytes))
            };
            led.into_iter().map(with_size).collect()
        });
        Ok(sized.await?)
    }

    /// Proposes the pending changes in one layout, and removes those that took effect or no longer
    /// apply.
    async fn propose_pending(&self, pending: &mut Vec<PendingChange>) -> Result<(), TopologyError> {
        let layout = self.coordinator.layout()?;
        pending.retain(|change| change.applies_to(&layout, &self.registry));
        if pending.is_empty() {
            return Ok(());
        }
        let Ok(mut builder) = SplitBuilder::new(&layout, self.layout_nonce()) else {
            return Ok(());
        };
        let mut splits = 0;
        pending.retain(|change| {
            let result = match change {
                PendingChange::Split { led, boundaries } => {
                    builder.split(&led.scan_range.routing, led.n, boundaries).map(|()| splits += 1)
                }
                PendingChange::DropDeletedShard { routing } => builder.drop_deleted_shard(routing),
                PendingChange::LeaveSharedRange { led } => {
                    builder.set_replicas(&led.scan_range.routing, led.n, led.wanted)
                }
            };
            if let Err(error) = &result {
                log::debug!(%error, "deferred a change to the ranges of an index shard");
            }
            // Only a survey finds the deleted shards whose removal makes room for more ranges, and
            // no survey starts while a change is pending.
            !matches!(result, Err(SplitError::TooManyRanges))
        });
        let Some(next) = builder.finish() else { return Ok(()) };
        let layout = match self.propose_layout(&layout, next).await {
            Err(TopologyError::Overtaken) => return Ok(()),
            proposed => proposed?,
        };
        if splits > 0 {
            probe::sometimes("an index shard is split");
            SPLITS.inc_by(splits);
            log::info!(splits, ranges = layout.range_count(), "split index shards into ranges");
        }
        // The next survey finds the deferred changes again.
        pending.clear();
        Ok(())
    }
}

impl LedRange {
    /// Returns whether the scan range is in a shared range with more replicas than its bucket
    /// needs.
    fn has_surplus_replicas(&self, layout: &Layout) -> bool {
        let ranges = layout.ranges_of_shard(&self.scan_range.routing);
        ranges.is_some_and(|it| {
            it.routing != self.scan_range.routing && it.wanted_replicas > self.wanted
        })
    }
}

impl PendingChange {
    fn applies_to(&self, layout: &Layout, registry: &Registry) -> bool {
        match self {
            Self::Split { led: LedRange { scan_range, .. }, .. } => {
                let current = layout.scan_range_of_key(&scan_range.routing, &scan_range.start);
                (&current.start, &current.end) == (&scan_range.start, &scan_range.end)
            }
            Self::DropDeletedShard { routing } => layout.splits().shard(routing).is_some(),
            // The change may have waited for a plan while the bucket got an erasure code.
            Self::LeaveSharedRange { led } => {
                let bucket =
                    bucket_of(&led.scan_range.routing).and_then(|id| registry.bucket_by_id(id));
                bucket.is_some_and(|bucket| metadata_replicas_in(layout, &bucket) == led.wanted)
                    && led.has_surplus_replicas(layout)
                    && spare_narrow_ranges(layout) > 0
            }
        }
    }
}
