//! The orphan scanner. An orphan is an extent that was never referenced, because its writer crashed
//! or its PUT was rejected after the body was stored.
//!
//! Every write carries its start time, taken before its first byte is stored, and replicas reject a
//! write that started before the partition's fence. Once the purge watermark of an object's
//! partition has passed an extent's start time, a quorum read therefore sees every record that can
//! ever reference the extent. An extent that is unreferenced at that point is queued for the
//! collector. Each extent is checked only once, when the watermark passes it, because dropping a
//! reference later also queues the extent.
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
//! - *A partition is split.* The new partition has no progress, so its extents are checked again.
//! - *A bucket is deleted while it has uploads.* Its extents are checked immediately, because they
//!   are no longer referenced.
//! - *The extent is a pack.* Its members are checked instead of one key. An unreferenced pack gets a
//!   note, and the pack collector repeats the check under its stricter rules.
//! - *This node crashes during a pass.* The progress of each partition is stored only after a
//!   complete pass.
//! - *An extent's row was purged before this node registered its data.* The same rule applies, and
//!   only the local replica of the extent is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use crate::error::CatalogError;
use crate::messages::{CatalogReply, CatalogRequest, ReferenceQuery};
use crate::objects::load_manifest;
use crate::pack::{PackNote, PackRef};
use crate::service::ReplicationParams;
use crate::versions::minus_clock_skew;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_base::env::{NextStep, Step, Worker, log, metrics, probe};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRef, ExtentRow, ExtentState, ObjectName, extent_of};
use quorate_cluster::tables::{Level, ReadDetail, ReplicaPlan, ReplicationError, RowKey, TableId};
use quorate_registry::{bucket_of, call_peer};
use quorate_store::{Batch, Family, KeyRange, Visit};

use super::collector::Candidate;
use super::handle::GarbageCollector;
use super::known_references::QUERIES_MAX;
use super::queue::{ExtentRole, GcEntry, GcEntryKey, GcEntryKind, Referrers};

static ORPHANS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_orphan_extents_total",
        "Orphaned extents found: extents that were still unreferenced when the purge watermark \
         passed them.",
    )
});

/// The key in [`Family::Local`] that stores the scan progress of each partition.
const PROGRESS_KEY: &[u8] = b"orphans_seen";

/// The number of extents read per page.
const PAGE_EXTENTS: usize = QUERIES_MAX;

/// The bounds of the base interval between passes.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The limit on scanning. Each pass reads all extent rows, and this takes at most
/// `1 / SCAN_TIME_DIVISOR` of the time.
const SCAN_TIME_DIVISOR: u32 = 10;

/// The pause after each key that required remote reads.
const KEY_PAUSE: Duration = Duration::from_millis(5);

/// The watermark up to which the extents of each partition's objects have been checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ScanProgress {
    #[serde(rename = "p")]
    partitions: Vec<(u32, HybridTime)>,
}

impl Format for ScanProgress {
    const NAME: &'static str = "orphan scan progress";
    const NUMBER: u16 = 1;
}

/// The state of one pass over this node's extents.
#[derive(Default)]
struct OrphanPass {
    /// The watermark that earlier passes reached in each partition.
    progress: BTreeMap<Partition, HybridTime>,
    /// The watermarks fetched in this pass.
    watermarks: BTreeMap<Partition, HybridTime>,
    /// Partitions in which a check failed.
    failed_partitions: BTreeSet<Partition>,
    /// The time spent reading extent rows.
    read_time: Duration,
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
        let min_interval = grace.clamp(INTERVAL_MIN, INTERVAL_MAX);
        let step: Step<(Self, Duration, Duration)> = |(gc, min_interval, read_time)| {
            async move {
                let result = gc.scan_for_orphans().await.map(|time| *read_time = time);
                if let Err(error) = &result {
                    log::debug!(%error, "orphan scan failed");
                }
                let pause = (*min_interval).max(*read_time * (SCAN_TIME_DIVISOR - 1));
                Some(NextStep::after(pause).with_error_of(&result))
            }
            .boxed()
        };
        let state = (self.clone(), min_interval, Duration::ZERO);
        Worker::new("orphans", NextStep::after(min_interval), state, step)
            .counting("extents", || ORPHANS.get())
    }

    /// Runs one pass. Returns the time spent reading rows.
    async fn scan_for_orphans(&self) -> Result<Duration, CatalogError> {
        let mut pass = OrphanPass { progress: self.progress()?, ..OrphanPass::default() };
        let (first_layout, mut from) = (self.catalog.coordinator.layout()?, Some(Vec::new()));
        while let Some(start) = from {
            let (rows, next) = self.page_of_extents(start).await?;
            let mut suspects = self.suspects(rows, &mut pass).await?;
            self.remove_referenced(&mut suspects).await;
            for (object, suspects) in suspects {
                probe::sometimes("a possible orphan is checked against a quorum");
                if let Err(error) = self.queue_orphans(&object, suspects).await {
                    log::debug!(%error, "reference check of a possible orphan failed and will be retried");
                    pass.failed_partitions.insert(self.partition_of(&object)?);
                }
                self.throttle(KEY_PAUSE).await;
            }
            self.throttle(Duration::ZERO).await;
            from = next;
        }
        self.delete_purged_orphans(&mut pass).await?;
        // A partition that was split off during the pass has been checked only in part against its
        // own watermark. The ranges of a deleted bucket no longer need an entry.
        pass.watermarks.retain(|partition, _| first_layout.has_partition(*partition));
        pass.progress.retain(|partition, _| first_layout.has_partition(*partition));
        let read_time = pass.read_time;
        self.store_progress(pass).await.map(|()| read_time)
    }

    /// Sleeps for `pause`, plus an additional delay while the node is busy with client requests.
    pub(super) async fn throttle(&self, pause: Duration) {
        let busy = u64::from(self.catalog.coordinator.replica().pause_millis());
        self.catalog.coordinator.context().clock.sleep(pause + Duration::from_millis(busy)).await;
    }

    fn progress(&self) -> Result<BTreeMap<Partition, HybridTime>, CatalogError> {
        let stored = self.catalog.coordinator.replica().rows().get(Family::Local, PROGRESS_KEY);
        let Some(stored) = stored.map_err(ReplicationError::from)? else {
            return Ok(BTreeMap::new());
        };
        // If the progress record is corrupt, all partitions are scanned again.
        let progress = decode_format::<ScanProgress>(&stored).unwrap_or_default();
        Ok(progress.partitions.into_iter().map(|(number, time)| (number.into(), time)).collect())
    }

    async fn store_progress(&self, pass: OrphanPass) -> Result<(), CatalogError> {
        let OrphanPass { mut progress, mut watermarks, failed_partitions, .. } = pass;
        // A partition with a failed check keeps its earlier progress, so only this pass is
        // repeated.
        watermarks.retain(|partition, _| !failed_partitions.contains(partition));
        progress.extend(watermarks);
        let partitions =
            progress.into_iter().map(|(number, time)| (number.as_u32(), time)).collect();
        let stored = encode_format(&ScanProgress { partitions })?;
        let mut batch = Batch::new();
        batch.put(Family::Local, PROGRESS_KEY, stored);
        let rows = self.catalog.coordinator.replica().rows();
        Ok(rows.commit(batch).await.map_err(ReplicationError::from)?)
    }

    /// Returns the keys of the next page of local extent rows.
    async fn page_of_extents(
        &self,
        start: Vec<u8>,
    ) -> Result<(Vec<RowKey>, Option<Vec<u8>>), CatalogError> {
        let rows = self.catalog.coordinator.replica().rows();
        let page = rows.scan_with(move |meta| {
            let mut keys = Vec::new();
            let mut next = None;
            meta.scan(Family::ExtentRows, &KeyRange { start, end: None }, &mut |key, _| {
                if keys.len() >= PAGE_EXTENTS {
                    next = Some(key.to_vec());
                    return Visit::Stop;
                }
                if let Some((routing, sort)) =
                    key.get(4..).and_then(|rest| rest.split_last_chunk::<16>())
                {
                    keys.push(RowKey {
                        table: TableId::Extents,
                        routing: Bytes::copy_from_slice(routing),
                        sort: Bytes::copy_from_slice(sort),
                    });
                }
                Visit::Next
            })?;
            Ok((keys, next))
        });
        Ok(page.await.map_err(ReplicationError::from)?)
    }

    /// Returns the extents among `rows` that the watermark has passed since the previous check.
    async fn suspects(
        &self,
        rows: Vec<RowKey>,
        pass: &mut OrphanPass,
    ) -> Result<BTreeMap<ObjectName, Vec<OrphanCandidate>>, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let mut suspects: BTreeMap<ObjectName, Vec<OrphanCandidate>> = BTreeMap::new();
        let clock = &self.catalog.coordinator.context().clock;
        for key in rows {
            let partition = key.partition(&layout);
            let started_at = clock.monotonic();
            let stored = self
                .catalog
                .coordinator
                .replica()
                .fetch(&key, partition, ReadDetail::Record)
                .await?;
            pass.read_time += clock.monotonic().since(started_at);
            let Some(record) = stored.record else { continue };
            let row = decode_format::<ExtentRow>(&record)?;
            let extent = extent_of(&key).map(|id| row.named(id));
            let (ExtentState::Live, Some(object), Some(extent)) = (row.state, row.object, extent)
            else {
                continue;
            };
            let n = usize::from(row.n).max(1);
            // A deleted bucket accepts no writes, and its rows are not deleted individually.
            let is_bucket_deleted = self.is_in_deleted_bucket(&object);
            if !is_bucket_deleted && !self.watermark_has_passed(&object, n, row.begun, pass).await?
            {
                continue;
            }
            let attached = key.routing == object.routing;
            let role = if attached { ExtentRole::Attached } else { ExtentRole::Standalone };
            let suspect =
                OrphanCandidate { candidate: Candidate { extent, role }, n, started_at: row.begun };
            suspects.entry(object).or_default().push(suspect);
        }
        Ok(suspects)
    }

    /// Returns whether the watermark of the object's partition has passed `started_at` since the
    /// previous check.
    async fn watermark_has_passed(
        &self,
        object: &ObjectName,
        n: usize,
        started_at: HybridTime,
        pass: &mut OrphanPass,
    ) -> Result<bool, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let partition = layout.partition_of_key(&object.routing, &object.sort);
        let before = pass.progress.get(&partition).copied().unwrap_or_default();
        if started_at <= before {
            return Ok(false);
        }
        let watermark = match pass.watermarks.get(&partition) {
            Some(watermark) => *watermark,
            None => {
                let watermark = self.purge_watermark_of(&layout, partition, n).await?.max(before);
                pass.watermarks.insert(partition, watermark);
                watermark
            }
        };
        Ok(started_at <= watermark || is_planted(Mutation::OrphansEarly))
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
        if plan.is_owner(self.catalog.coordinator.context().node) {
            return Ok(self.catalog.purge_watermark_as_of(partition, bounds_changes));
        }
        let request = CatalogRequest::PurgeFloor { partition: partition.as_u32(), bounds_changes };
        let me = self.catalog.coordinator.context().node;
        for replica in plan.nearest_first(me, &**self.catalog.coordinator.peers()) {
            // The watermark of any replica is sufficient, so try the next replica on failure.
            if let Ok(CatalogReply::PurgeFloor { floor: watermark }) =
                call_peer(&self.catalog.coordinator, replica, &request).await
            {
                return Ok(watermark);
            }
        }
        Ok(HybridTime::default())
    }

    /// Removes the extents that one replica of their object record references.
    async fn remove_referenced(&self, suspects: &mut BTreeMap<ObjectName, Vec<OrphanCandidate>>) {
        if is_planted(Mutation::FreeUnasked) {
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
            (self.partition_of(object)?, self.catalog.coordinator.context().date());
        let referrers = |started_at| Some(self.all_referrers(object, started_at));
        let rows = self.catalog.coordinator.replica().rows();
        let mut batch = Batch::new();
        for OrphanCandidate { candidate, n, started_at } in suspects {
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
                referrers: referrers(started_at),
            };
            batch.put(Family::Unrefs, key, encode_format(&row)?);
            ORPHANS.inc();
            probe::sometimes("an orphan is found");
        }
        Ok(rows.commit(batch).await.map_err(ReplicationError::from)?)
    }

    /// Returns all versions that may reference an extent. A replica keeps the name of its original,
    /// so it can be much older than its data.
    fn all_referrers(&self, object: &ObjectName, started_at: HybridTime) -> Referrers {
        match is_planted(Mutation::OldReplicaFreed) {
            true => self.referrers(object, started_at),
            false => Referrers::Since(HybridTime::default()),
        }
    }

    /// Returns the local versions that may reference an extent whose write started at `started_at`.
    ///
    /// Older versions cannot reference it, allowing for clock skew: a part is timestamped by its
    /// gateway, but the version by the node that completes the upload. If the bucket uses erasure
    /// codes, any version may reference it, because lifecycle transitions rewrite the data of old
    /// versions.
    fn referrers(&self, object: &ObjectName, started_at: HybridTime) -> Referrers {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.registry.bucket_by_id(id));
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
        let all = suspects.iter().map(|it| self.all_referrers(object, it.started_at)).min();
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
            .references_of_key(object, replication, referrers.into_iter())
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
            let extents = load_manifest(&self.catalog.blobs, manifest, replication.n).await?;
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
            if Box::pin(self.catalog.is_pack_referenced(pack, name)).await? {
                referenced.insert(extent.id);
            }
        }
        Ok(referenced)
    }

    /// Deletes local extent data whose row was purged, if the extent is unreferenced.
    async fn delete_purged_orphans(&self, pass: &mut OrphanPass) -> Result<(), CatalogError> {
        for (extent, record) in self.catalog.blobs.registrar().purged_extents() {
            let Some(origin) = record.origin else { continue };
            let n = usize::from(record.n).max(1);
            let object = origin.object;
            // The extent may be older than the recorded progress, because its row was missing
            // during earlier passes.
            pass.progress.remove(&self.partition_of(&object)?);
            if !self.watermark_has_passed(&object, n, record.begun, pass).await? {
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
                self.catalog.blobs.registrar().delete_purged(extent).await?;
                ORPHANS.inc();
            }
        }
        Ok(())
    }
}
