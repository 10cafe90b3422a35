//! The orphan scanner. An orphan is an extent that was never referenced, because its writer crashed
//! or its PUT was rejected after the body was stored.
//!
//! Every write carries its start time, taken before its first byte is stored, and replicas reject a
//! write that started before the partition's fence. Once the purge watermark of an object's
//! partition has passed an extent's start time, a quorum read therefore sees every record that can
//! ever reference the extent. An extent that is unreferenced at that point is queued for the
//! collector. Each extent is checked only once, when the watermark passes it, because dropping a
//! reference later also queues the extent. The job index lists the extents that await their check.
//!
//! # Failure cases
//! - *A PUT takes longer than the watermark lags.* Its object record is rejected, and the error
//!   reports the cause.
//! - *The last reference was just dropped.* A request may still read the extent or reference it
//!   again, so the collector waits for the read grace period.
//! - *Nearly all extents are referenced.* One replica of each object record confirms most of them,
//!   a page at a time (see [`known_references`](super::known_references)).
//! - *The object's replicas are unreachable.* The extent is checked again in the next pass.
//! - *The object and the extent have different replicas.* The scanner requests the watermark from
//!   the object's replicas.
//! - *A bucket is deleted while it has uploads.* Its extents are checked immediately, because they
//!   are no longer referenced.
//! - *The extent is a pack.* Its members are checked instead of one key. An unreferenced pack gets a
//!   note, and the pack collector repeats the check under its stricter rules.
//! - *This node crashes during a pass.* An extent stays listed until its check is durable.
//! - *An extent's row was purged before this node registered its data.* The same rule applies, and
//!   only the local replica of the extent is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::handles::{GarbageCollector, Maintenance};
use crate::messages::{JobReply, JobRequest, ReferenceQuery};
use crate::pack::PackRef;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{NextStep, PerNode, Step, Worker, log, metrics, probe};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{BucketId, ExtentId};
use quorate_blob::{ExtentRef, ExtentRow, ObjectName, extent_of};
use quorate_catalog::index::{
    CHECKED_EXTENTS, ExtentRole, GcEntry, GcEntryKey, GcEntryKind, IndexCursor, PackNote,
    Referrers, SHARD_BYTES, UNCHECKED_EXTENTS,
};
use quorate_catalog::operations::{ReplicationParams, load_manifest, minus_clock_skew};
use quorate_catalog::{CatalogError, Pace};
use quorate_cluster::tables::{Level, ReplicaPlan, ReplicationError, RowKey, TableId};
use quorate_registry::{bucket_of, call_peer};
use quorate_store::{Batch, Family, KeyRange};

use super::collector::Candidate;
use super::screening::Screening;
use super::sweep::{CONCURRENT_REQUESTS, run_limited};

static ORPHANS: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_orphan_extents_total",
        "Orphaned extents found: extents that were still unreferenced when the purge watermark \
         passed them.",
    )
});

/// All versions that may reference an extent. A replica keeps the name of its original, so it can be
/// much older than its data.
const ALL_REFERRERS: Referrers = Referrers::Since(HybridTime(0));
/// The bounds of the base interval between passes.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The purge watermarks that one pass has fetched.
type Watermarks = BTreeMap<Partition, HybridTime>;

struct OrphanScanner {
    gc: GarbageCollector,
    interval: Duration,
    /// The buckets that may have checked extents on this node, or `None` before the first pass.
    buckets: Option<BTreeSet<BucketId>>,
}

/// An extent that is due for a reference check.
pub(super) struct OrphanCandidate {
    pub(super) candidate: Candidate,
    pub(super) n: usize,
    /// The start time of the request that wrote the extent.
    pub(super) started_at: HybridTime,
}

impl GarbageCollector {
    /// Returns the worker that scans for orphans. The interval is `grace`, clamped to between 5
    /// seconds and 10 minutes.
    pub(crate) fn orphan_worker(&self, grace: Duration) -> Worker {
        let interval = grace.clamp(INTERVAL_MIN, INTERVAL_MAX);
        let step: Step<OrphanScanner> = |scanner| {
            async move {
                // Every PUT adds a check, so a pass that overruns its interval stops pausing.
                let pace = Pace::HALF.until(scanner.gc.catalog.monotonic() + scanner.interval);
                let result = scanner.gc.scan_for_orphans(&mut scanner.buckets, pace).await;
                if let Err(error) = &result {
                    log::debug!(%error, "orphan scan failed");
                }
                let next = NextStep::after(scanner.interval).with_error_of(&result);
                Some(if matches!(result, Ok(true)) { next.unless_idle() } else { next })
            }
            .boxed()
        };
        let scanner = OrphanScanner { gc: self.clone(), interval, buckets: None };
        Worker::new("orphans", NextStep::after(interval), scanner, step)
            .counting("extents", || ORPHANS.get())
    }

    /// Checks the new extents that a watermark has passed, and all extents of deleted buckets.
    /// Returns whether no extent awaited a check.
    async fn scan_for_orphans(
        &self,
        buckets: &mut Option<BTreeSet<BucketId>>,
        pace: Pace,
    ) -> Result<bool, CatalogError> {
        let (catalog, mut watermarks) = (&self.catalog, Watermarks::new());
        // The indexer adds checked extents until the index is complete.
        let is_complete = catalog.job_index().is_complete();
        if buckets.is_none() {
            let groups = catalog.index_groups(CHECKED_EXTENTS, size_of::<BucketId>()).await?;
            *buckets = Some(groups.iter().filter_map(|(bucket, _)| bucket_of(bucket)).collect());
        }
        let mut partial = buckets.take_if(|_| !is_complete);
        let buckets = if is_complete { buckets } else { &mut partial }.get_or_insert_default();
        let deleted: Vec<BucketId> =
            buckets.iter().copied().filter(|it| catalog.registry().is_deleted(*it)).collect();
        let mut is_done = is_complete && deleted.is_empty();
        for bucket in deleted {
            let range = KeyRange::prefix([CHECKED_EXTENTS, bucket.as_bytes()].concat());
            if self.check_extents(range.start.len(), range, pace, &mut watermarks).await? == 0 {
                buckets.remove(&bucket);
            }
        }
        for (shard, value) in catalog.index_groups(UNCHECKED_EXTENTS, SHARD_BYTES).await? {
            let Some((n, routing)) = value.split_first() else { continue };
            buckets.extend(bucket_of(&shard));
            is_done = false;
            let passed =
                self.highest_watermark(routing, usize::from(*n).max(1), &mut watermarks).await?;
            let start = [UNCHECKED_EXTENTS, &shard].concat();
            let end = [&start[..], &passed.0.saturating_add(1).to_be_bytes()].concat();
            self.check_extents(
                end.len(),
                KeyRange { start, end: Some(end) },
                pace,
                &mut watermarks,
            )
            .await?;
        }
        self.delete_purged_orphans(&mut watermarks).await?;
        Ok(is_done && catalog.blobs().registrar().purged_extents().is_empty())
    }

    /// Returns the latest start time that an extent of `shard` can have if it is due for its check.
    async fn highest_watermark(
        &self,
        shard: &[u8],
        n: usize,
        watermarks: &mut Watermarks,
    ) -> Result<HybridTime, CatalogError> {
        if bucket_of(shard).is_some_and(|it| self.catalog.registry().is_deleted(it))
            || has_bug("orphans-early")
        {
            return Ok(HybridTime(u64::MAX));
        }
        let (layout, mut highest) = (self.catalog.coordinator().layout()?, HybridTime::default());
        for partition in layout.partitions_of_shard(shard) {
            highest = highest.max(self.cached_watermark(&layout, partition, n, watermarks).await?);
        }
        Ok(highest)
    }

    /// Checks the extents in a range of the job index, whose keys hold the extent's row from
    /// `row_offset` on. Returns the number of entries.
    async fn check_extents(
        &self,
        row_offset: usize,
        range: KeyRange,
        pace: Pace,
        watermarks: &mut Watermarks,
    ) -> Result<usize, CatalogError> {
        let (mut cursor, mut count) = (IndexCursor::new(range, pace), 0);
        while let Some(page) = cursor.next_page(&self.catalog).await? {
            count += page.len();
            let (mut suspects, mut unchecked) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
            for (entry, _) in page {
                let row =
                    RowKey::parse(TableId::Extents, &entry.slice(row_offset.min(entry.len())..));
                let Some(row) = row else { continue };
                let Some((object, suspect)) = self.suspect(&row, &entry, watermarks).await? else {
                    continue;
                };
                unchecked
                    .extend(entry.starts_with(UNCHECKED_EXTENTS).then(|| (object.clone(), row)));
                suspects.entry(object).or_default().push(suspect);
            }
            let failed = Box::pin(self.check_suspects(suspects)).await;
            unchecked.retain(|(object, _)| !failed.contains(object));
            let moves: Vec<_> = unchecked.iter().map(|(_, row)| self.mark_checked(row)).collect();
            // An extent that stays listed is checked again, so a full disk does not stop the pass.
            drop(join_all(moves).await);
        }
        Ok(count)
    }

    /// Queues the orphans among `suspects`, and returns the objects whose check failed.
    async fn check_suspects(
        &self,
        mut suspects: BTreeMap<ObjectName, Vec<OrphanCandidate>>,
    ) -> BTreeSet<ObjectName> {
        self.remove_referenced(&mut suspects).await;
        let mut checks = Vec::new();
        for (object, suspects) in suspects {
            probe::sometimes("a possible orphan is checked against a quorum");
            checks.push(async move {
                let error = Box::pin(self.queue_orphans(&object, suspects)).await.err()?;
                log::debug!(%error, "reference check of a possible orphan failed and will be retried");
                Some(object)
            });
        }
        // A check may load a manifest or the index of a pack.
        run_limited(checks, CONCURRENT_REQUESTS / 2).await.into_iter().flatten().collect()
    }

    async fn mark_checked(&self, row: &RowKey) -> Result<(), CatalogError> {
        self.catalog
            .edit_entries(row, &|entries, batch| {
                if let [entry] = entries
                    && let Some(checked) = &entry.successor
                {
                    batch.delete(Family::Local, entry.key.clone());
                    batch.put(Family::Local, checked.clone(), Bytes::new());
                }
            })
            .await
    }

    /// Returns the extent of an index entry and its object, if the extent is due for its check.
    async fn suspect(
        &self,
        key: &RowKey,
        entry: &Bytes,
        watermarks: &mut Watermarks,
    ) -> Result<Option<(ObjectName, OrphanCandidate)>, CatalogError> {
        let Some(record) = self.catalog.indexed_record(key, entry).await? else { return Ok(None) };
        let row = decode_format::<ExtentRow>(&record)?;
        let extent = extent_of(key).map(|id| row.named(id));
        let (Some(object), Some(extent)) = (row.object, extent) else { return Ok(None) };
        let n = usize::from(row.n).max(1);
        // A deleted bucket accepts no writes, and its rows are not deleted individually.
        if !self.is_in_deleted_bucket(&object)
            && !self.watermark_has_passed(&object, n, row.begun, watermarks).await?
        {
            return Ok(None);
        }
        let role = if key.routing == object.routing {
            ExtentRole::Attached
        } else {
            ExtentRole::Standalone
        };
        let candidate = Candidate { extent, role };
        Ok(Some((object, OrphanCandidate { candidate, n, started_at: row.begun })))
    }

    /// Returns whether the watermark of the object's partition has passed `started_at`.
    async fn watermark_has_passed(
        &self,
        object: &ObjectName,
        n: usize,
        started_at: HybridTime,
        watermarks: &mut Watermarks,
    ) -> Result<bool, CatalogError> {
        let layout = self.catalog.coordinator().layout()?;
        let partition = layout.partition_of_key(&object.routing, &object.sort);
        let watermark = self.cached_watermark(&layout, partition, n, watermarks).await?;
        let is_known = watermark > HybridTime::default();
        Ok((is_known && started_at <= watermark) || has_bug("orphans-early"))
    }

    async fn cached_watermark(
        &self,
        layout: &Layout,
        partition: Partition,
        n: usize,
        watermarks: &mut Watermarks,
    ) -> Result<HybridTime, CatalogError> {
        if let Some(watermark) = watermarks.get(&partition) {
            return Ok(*watermark);
        }
        let watermark = self.purge_watermark_of(layout, partition, n).await?;
        Ok(*watermarks.entry(partition).or_insert(watermark))
    }

    /// Returns a purge watermark that covers all keys of a partition in `layout`, even if it has
    /// since been split. Queries the partition's replicas if this node is not one of them.
    pub(super) async fn purge_watermark_of(
        &self,
        layout: &Layout,
        partition: Partition,
        n: usize,
    ) -> Result<HybridTime, CatalogError> {
        let plan = ReplicaPlan::for_partition(layout, partition, n, Level::Strict)?;
        let bounds_changes = layout.splits().changes;
        if plan.is_owner(self.catalog.coordinator().context().node) {
            return Ok(self.catalog.purge_watermark_as_of(partition, bounds_changes));
        }
        let request = JobRequest::PurgeFloor { partition: partition.as_u32(), bounds_changes };
        let me = self.catalog.coordinator().context().node;
        for replica in plan.nearest_first(me, &**self.catalog.coordinator().peers()) {
            // The watermark of any replica is sufficient, so try the next replica on failure.
            if let Ok(JobReply::PurgeFloor { floor: watermark }) =
                call_peer(self.catalog.coordinator(), replica, &request).await
            {
                return Ok(watermark);
            }
        }
        Ok(HybridTime::default())
    }

    /// Removes the extents that one replica of their object record references.
    async fn remove_referenced(&self, suspects: &mut BTreeMap<ObjectName, Vec<OrphanCandidate>>) {
        if has_bug("free-unasked") {
            return;
        }
        let query = |(object, suspects): (&ObjectName, &Vec<OrphanCandidate>)| ReferenceQuery {
            object: object.clone(),
            n: suspects.iter().map(|suspect| suspect.n).max().unwrap_or(1),
            extents: suspects.iter().map(|suspect| suspect.candidate.extent.id).collect(),
        };
        // The object records of a deleted bucket do not count as references, and a pack has none.
        let live =
            suspects.iter().filter(|(it, _)| !it.is_pack() && !self.is_in_deleted_bucket(it));
        let queries = live.map(query).collect();
        let referenced = self.known_references(queries).await;
        suspects.retain(|_, suspects| {
            suspects.retain(|suspect| !referenced.contains(&suspect.candidate.extent.id));
            !suspects.is_empty()
        });
    }

    /// Queues the unreferenced extents for collection. They get a full grace period, because a
    /// reference may have just been dropped.
    async fn queue_orphans(
        &self,
        object: &ObjectName,
        suspects: Vec<OrphanCandidate>,
    ) -> Result<(), CatalogError> {
        let n = suspects.iter().map(|suspect| suspect.n).max().unwrap_or(1);
        let referenced_extents = self.referenced_extents(object, n, &suspects).await?;
        let (partition, since) =
            (self.partition_of(object)?, self.catalog.coordinator().context().date());
        let rows = self.catalog.coordinator().replica().rows();
        let mut batch = Batch::new();
        for OrphanCandidate { candidate, n, .. } in suspects {
            let (ExtentRef { id, length, code }, role) = (candidate.extent, candidate.role);
            let key = GcEntryKey { partition, object: object.clone(), id: *id.as_bytes() }.key();
            // Keep the timestamp of an existing entry, because some extents are visited in every
            // pass.
            if referenced_extents.contains(&id)
                || rows.fetch(Family::Unrefs, &key).await.map_err(ReplicationError::from)?.is_some()
            {
                continue;
            }
            let n = u8::try_from(n).unwrap_or(u8::MAX);
            if object.is_pack() {
                if !self.has_pack_note(id).await? {
                    let note =
                        PackNote::dropped(candidate.extent, (object.clone(), n), length, since);
                    note.store(&mut batch)?;
                }
                continue;
            }
            let row = GcEntry {
                kind: GcEntryKind::Extent { length, role, code },
                n,
                since,
                referrers: Some(ALL_REFERRERS),
            };
            batch.put(Family::Unrefs, key, encode_format(&row)?);
            ORPHANS.inc();
            probe::sometimes("an orphan is found");
        }
        self.catalog.commit_for_jobs(batch).await
    }

    /// Returns the local versions that may reference an extent whose write started at `started_at`.
    ///
    /// Older versions cannot reference it, allowing for clock skew: a part is timestamped by its
    /// gateway, but the version by the node that completes the upload. If the bucket uses erasure
    /// codes, any version may reference it, because lifecycle transitions rewrite the data of old
    /// versions.
    fn referrers(&self, object: &ObjectName, started_at: HybridTime) -> Referrers {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.registry().bucket_by_id(id));
        let may_be_rewritten = bucket.is_none_or(|bucket| !bucket.settings.codes.is_empty());
        Referrers::Since(if may_be_rewritten {
            HybridTime::default()
        } else {
            minus_clock_skew(started_at)
        })
    }

    /// Returns the extents referenced by all rows of a key. Manifests are read only while one of
    /// the `suspects` has no known reference.
    pub(super) async fn referenced_extents(
        &self,
        object: &ObjectName,
        n: usize,
        suspects: &[OrphanCandidate],
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let replication = ReplicationParams { n, level: Level::Strict };
        if object.is_pack() {
            return self.referenced_packs(object, replication, suspects).await;
        }
        // A key can have many versions, so the recent ones are searched first.
        let recent = suspects.iter().map(|it| self.referrers(object, it.started_at)).min();
        let all = recent.map(|_| ALL_REFERRERS);
        let referenced = self.referenced_by((object, replication), recent, suspects).await?;
        if recent == all || suspects.iter().all(|it| referenced.contains(&it.candidate.extent.id)) {
            return Ok(referenced);
        }
        self.referenced_by((object, replication), all, suspects).await
    }

    /// Works like [`GarbageCollector::referenced_extents`], but reads only the given versions.
    async fn referenced_by(
        &self,
        (object, replication): (&ObjectName, ReplicationParams),
        referrers: Option<Referrers>,
        suspects: &[OrphanCandidate],
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let no_quorum = || {
            let reason = "the object record is not yet stored on a quorum of replicas".to_owned();
            CatalogError::Internal { reason }
        };
        let references = self
            .references_of_key(object, replication, referrers.into_iter(), Screening::Unknown)
            .await?
            .ok_or_else(no_quorum)?;
        let mut referenced_extents = references.direct;
        for manifest in &references.manifests {
            if suspects
                .iter()
                .all(|suspect| referenced_extents.contains(&suspect.candidate.extent.id))
            {
                break;
            }
            let extents = load_manifest(self.catalog.blobs(), manifest, replication.n).await?;
            referenced_extents.extend(extents.iter().map(|extent| extent.id));
        }
        Ok(referenced_extents)
    }

    /// Returns the referenced packs among `suspects`, which all have the name `name`.
    async fn referenced_packs(
        &self,
        name: &ObjectName,
        replication: ReplicationParams,
        suspects: &[OrphanCandidate],
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let mut referenced = BTreeSet::new();
        if self.is_in_deleted_bucket(name) {
            return Ok(referenced);
        }
        for suspect in suspects {
            let extent = suspect.candidate.extent;
            let pack = PackRef { extent, shard: &name.routing, replication };
            if Box::pin(self.catalog.packs().is_pack_referenced(pack, name)).await? {
                referenced.insert(extent.id);
            }
        }
        Ok(referenced)
    }

    /// Deletes local extent data whose row was purged, if the extent is unreferenced.
    async fn delete_purged_orphans(&self, watermarks: &mut Watermarks) -> Result<(), CatalogError> {
        for (extent, record) in self.catalog.blobs().registrar().purged_extents() {
            let Some(origin) = record.origin else { continue };
            let n = usize::from(record.n).max(1);
            let object = origin.object;

            if !self.watermark_has_passed(&object, n, record.begun, watermarks).await? {
                continue;
            }
            // The members of a pack may be in several ranges, each with its own watermark.
            let replication = ReplicationParams { n, level: Level::Strict };
            if object.is_pack()
                && !self.is_closed((&object, None), replication, record.begun).await?
            {
                continue;
            }
            let code = record.coded.as_ref().map(|coded| coded.code);
            let extent_ref = ExtentRef { id: extent, length: record.length, code };
            let candidate = Candidate { extent: extent_ref, role: ExtentRole::Standalone };
            let suspects = [OrphanCandidate { candidate, n, started_at: record.begun }];
            if self
                .referenced_extents(&object, n, &suspects)
                .await
                .is_ok_and(|referenced_extents| !referenced_extents.contains(&extent))
            {
                self.catalog.blobs().registrar().delete_purged(extent).await?;
                ORPHANS.inc();
            }
        }
        Ok(())
    }
}
