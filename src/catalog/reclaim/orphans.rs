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
//! - *Nearly all extents are referenced.* The local replica of the object record confirms most of
//!   them without a remote query. This is safe because a write that drops the local reference
//!   queues the extent in the same batch.
//! - *The object's replicas are unreachable.* The extent is checked again in the next pass.
//! - *The object and the extent have different replicas.* The scanner requests the watermark from
//!   the object's replicas.
//! - *A bucket is deleted while it has uploads.* Its extents are checked immediately, because they
//!   are no longer referenced.
//! - *This node crashes during a pass.* The progress of each partition is stored only after a
//!   complete pass.
//! - *An extent's row was purged before this node registered its data.* The same rule applies, and
//!   only the local replica of the extent is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use crate::blob::{ExtentRef, ExtentRow, ExtentState, ObjectName, extent_of};
use crate::catalog::error::CatalogError;
use crate::catalog::keys::head_of;
use crate::catalog::objects::load_manifest;
use crate::catalog::remote::{CatalogReply, CatalogRequest};
use crate::catalog::rows::ObjectRow;
use crate::catalog::service::Copies;
use crate::catalog::versions::by_any_clock;
use crate::causality::HybridTime;
use crate::codec::{Format, decode_format, encode_format};
use crate::directory::{ask, bucket_of};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{NextStep, Step, Worker, metrics, probe};
use crate::replication::{Level, ReadDetail, ReplicaPlan, ReplicationError, RowKey, TableId};
use crate::ring::Partition;
use crate::store::{Batch, Family, KeyRange, Visit};
use crate::types::ExtentId;

use super::collector::Candidate;
use super::handle::GarbageCollector;
use super::unref::{Holding, Namers, UnrefName, UnrefRow, Unreferenced, names_of_head};

static ORPHANS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_orphan_extents_total",
        "Orphaned extents found: extents that were still unreferenced when the purge watermark \
         passed them.",
    )
});

/// The key in [`Family::Local`] that stores the scan progress of each partition.
const SEEN_KEY: &[u8] = b"orphans_seen";

/// The number of extents read per page.
const PAGE: usize = 256;

/// The bounds of the base interval between passes.
const EVERY_MIN: Duration = Duration::from_secs(5);
const EVERY_MAX: Duration = Duration::from_secs(600);

/// The limit on scanning. Each pass reads all extent rows, and this takes at most
/// `1 / PARTS_READING` of the time.
const PARTS_READING: u32 = 10;

/// The pause after each key that required remote reads.
const PAUSE: Duration = Duration::from_millis(5);

/// The watermark up to which the extents of each partition's objects have been checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    #[serde(rename = "p")]
    partitions: Vec<(u32, HybridTime)>,
}

impl Format for Seen {
    const NAME: &'static str = "orphans' progress";
    const NUMBER: u16 = 1;
}

/// The state of one pass over this node's extents.
#[derive(Default)]
struct Round {
    /// The watermark that earlier passes reached in each partition.
    seen: BTreeMap<Partition, HybridTime>,
    /// The watermarks fetched in this pass.
    floors: BTreeMap<Partition, HybridTime>,
    /// Partitions in which a check failed.
    unsettled: BTreeSet<Partition>,
    /// The time spent reading extent rows.
    reading: Duration,
}

/// An extent that is due for a reference check.
pub(super) struct Suspect {
    pub(super) candidate: Candidate,
    pub(super) n: usize,
    /// The start time of the request that wrote the extent.
    pub(super) begun: HybridTime,
}

impl GarbageCollector {
    /// Returns the worker that scans for orphans. The interval is `grace`, clamped to between 5
    /// seconds and 10 minutes.
    pub(in crate::catalog) fn orphanage(&self, grace: Duration) -> Worker {
        let least = grace.clamp(EVERY_MIN, EVERY_MAX);
        let step: Step<(Self, Duration, Duration)> = |(gc, least, reading)| {
            async move {
                let looked = gc.look_for_orphans().await.map(|time| *reading = time);
                if let Err(error) = &looked {
                    tracing::debug!(%error, "orphan scan failed");
                }
                let pause = (*least).max(*reading * (PARTS_READING - 1));
                Some(NextStep::after(pause).telling(&looked))
            }
            .boxed()
        };
        let state = (self.clone(), least, Duration::ZERO);
        Worker::new("orphans", NextStep::after(least), state, step)
            .counting("extents", || ORPHANS.get())
    }

    /// Runs one pass. Returns the time spent reading rows.
    async fn look_for_orphans(&self) -> Result<Duration, CatalogError> {
        let mut round = Round { seen: self.seen()?, ..Round::default() };
        let mut from = Some(Vec::new());
        while let Some(start) = from {
            let (rows, next) = self.page_of_extents(start).await?;
            let suspects = self.suspects(rows, &mut round).await?;
            for (object, suspects) in suspects {
                let suspects = self.unnamed_here(&object, suspects).await;
                if suspects.is_empty() {
                    continue;
                }
                if let Err(error) = self.judge(&object, suspects).await {
                    tracing::debug!(%error, "reference check of a possible orphan failed and will be retried");
                    round.unsettled.insert(self.partition_of(&object)?);
                }
                self.rest(PAUSE).await;
            }
            self.rest(Duration::ZERO).await;
            from = next;
        }
        self.judge_outlived(&mut round).await?;
        let reading = round.reading;
        self.note_seen(round).await.map(|()| reading)
    }

    /// Sleeps for `pause`, plus an additional delay while the node is busy with client requests.
    pub(super) async fn rest(&self, pause: Duration) {
        let busy = u64::from(self.catalog.coordinator.replica().pause_millis());
        self.catalog.coordinator.site().clock.sleep(pause + Duration::from_millis(busy)).await;
    }

    fn seen(&self) -> Result<BTreeMap<Partition, HybridTime>, CatalogError> {
        let stored = self.catalog.coordinator.replica().rows().get(Family::Local, SEEN_KEY);
        let Some(stored) = stored.map_err(ReplicationError::from)? else {
            return Ok(BTreeMap::new());
        };
        // If the progress record is corrupt, all partitions are scanned again.
        let seen = decode_format::<Seen>(&stored).unwrap_or_default();
        Ok(seen.partitions.into_iter().map(|(number, time)| (number.into(), time)).collect())
    }

    async fn note_seen(&self, round: Round) -> Result<(), CatalogError> {
        let mut seen = round.seen;
        seen.extend(round.floors);
        seen.retain(|partition, _| !round.unsettled.contains(partition));
        let partitions = seen.into_iter().map(|(number, time)| (number.as_u32(), time)).collect();
        let stored = encode_format(&Seen { partitions })?;
        let mut batch = Batch::new();
        batch.put(Family::Local, SEEN_KEY, stored);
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
                if keys.len() >= PAGE {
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
        round: &mut Round,
    ) -> Result<BTreeMap<ObjectName, Vec<Suspect>>, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let mut suspects: BTreeMap<ObjectName, Vec<Suspect>> = BTreeMap::new();
        let clock = &self.catalog.coordinator.site().clock;
        for key in rows {
            let partition = key.partition(&layout);
            let begun = clock.monotonic();
            let held = self
                .catalog
                .coordinator
                .replica()
                .fetch(&key, partition, ReadDetail::Record)
                .await?;
            round.reading += clock.monotonic().since(begun);
            let Some(record) = held.record else { continue };
            let row = decode_format::<ExtentRow>(&record)?;
            let extent = extent_of(&key).map(|id| row.named(id));
            let (ExtentState::Live, Some(object), Some(extent)) = (row.state, row.object, extent)
            else {
                continue;
            };
            let n = usize::from(row.n).max(1);
            // A deleted bucket accepts no writes, and its rows are not deleted individually.
            let closed = self.is_of_deleted_bucket(&object);
            if !closed && !self.has_passed(&object, n, row.begun, round).await? {
                continue;
            }
            let attached = key.routing == object.routing;
            let holding = if attached { Holding::Attached } else { Holding::Own };
            let suspect = Suspect { candidate: Candidate { extent, holding }, n, begun: row.begun };
            suspects.entry(object).or_default().push(suspect);
        }
        Ok(suspects)
    }

    /// Returns whether the watermark of the object's partition has passed `begun` since the
    /// previous check.
    async fn has_passed(
        &self,
        object: &ObjectName,
        n: usize,
        begun: HybridTime,
        round: &mut Round,
    ) -> Result<bool, CatalogError> {
        let partition = self.partition_of(object)?;
        let before = round.seen.get(&partition).copied().unwrap_or_default();
        if begun <= before {
            return Ok(false);
        }
        let floor = match round.floors.get(&partition) {
            Some(floor) => *floor,
            None => {
                let floor = self.floor_of(partition, n).await?.max(before);
                round.floors.insert(partition, floor);
                floor
            }
        };
        Ok(begun <= floor || is_planted(Mutation::OrphansEarly))
    }

    /// Returns the purge watermark of a partition. Queries the partition's replicas if this node is
    /// not one of them.
    async fn floor_of(&self, partition: Partition, n: usize) -> Result<HybridTime, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
        if plan.is_owner(self.catalog.coordinator.site().node) {
            return Ok(self.catalog.own_floor(partition));
        }
        let request = CatalogRequest::PurgeFloor { partition: partition.as_u32() };
        let me = self.catalog.coordinator.site().node;
        for owner in plan.nearest_first(me, &**self.catalog.coordinator.peers()) {
            // The watermark of any replica is sufficient, so try the next replica on failure.
            if let Ok(CatalogReply::PurgeFloor { floor }) =
                ask(&self.catalog.coordinator, owner, &request).await
            {
                return Ok(floor);
            }
        }
        Ok(HybridTime::default())
    }

    /// Returns the extents that the local replica of the object record does not reference.
    async fn unnamed_here(&self, object: &ObjectName, mut suspects: Vec<Suspect>) -> Vec<Suspect> {
        // The object records of a deleted bucket do not count as references.
        if self.is_of_deleted_bucket(object) || is_planted(Mutation::FreeUnasked) {
            return suspects;
        }
        let n = suspects.iter().map(|suspect| suspect.n).max().unwrap_or(1);
        let held = self.catalog.coordinator.own_copy(&head_of(object), n).await;
        let head = held.and_then(|held| decode_format::<ObjectRow>(&held.record?).ok());
        let named = head.as_ref().map(names_of_head).unwrap_or_default();
        suspects.retain(|suspect| !named.contains_key(&suspect.candidate.extent.id));
        suspects
    }

    /// Queues the unreferenced extents for collection. They get a full grace period, because a
    /// reference may have just been dropped.
    async fn judge(&self, object: &ObjectName, suspects: Vec<Suspect>) -> Result<(), CatalogError> {
        let n = suspects.iter().map(|suspect| suspect.n).max().unwrap_or(1);
        let named = self.named(object, n, &suspects).await?;
        let (partition, since) =
            (self.partition_of(object)?, self.catalog.coordinator.site().date());
        let namers = |begun| Some(self.namers(object, begun));
        let rows = self.catalog.coordinator.replica().rows();
        let mut batch = Batch::new();
        for Suspect { candidate, n, begun } in suspects {
            let (ExtentRef { id, length, code }, holding) = (candidate.extent, candidate.holding);
            let key = UnrefName { partition, object: object.clone(), id: *id.as_bytes() }.key();
            // Keep the timestamp of an existing entry, because some extents are visited in every
            // pass.
            if named.contains(&id)
                || rows.fetch(Family::Unrefs, &key).await.map_err(ReplicationError::from)?.is_some()
            {
                continue;
            }
            let row = UnrefRow {
                what: Unreferenced::Extent { length, holding, code },
                n: u8::try_from(n).unwrap_or(u8::MAX),
                since,
                namers: namers(begun),
            };
            batch.put(Family::Unrefs, key, encode_format(&row)?);
            ORPHANS.inc();
            probe::sometimes("an orphan is found");
        }
        Ok(rows.commit(batch).await.map_err(ReplicationError::from)?)
    }

    /// Returns the versions that may reference an extent whose write started at `begun`.
    ///
    /// Older versions cannot reference it, allowing for clock skew: a part is timestamped by its
    /// gateway, but the version by the node that completes the upload. If the bucket uses erasure
    /// codes, any version may reference it, because lifecycle transitions rewrite the data of old
    /// versions.
    fn namers(&self, object: &ObjectName, begun: HybridTime) -> Namers {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.directory.bucket_by_id(id));
        let are_moved = bucket.is_none_or(|bucket| !bucket.settings.codes.is_empty());
        Namers::Since(if are_moved { HybridTime::default() } else { by_any_clock(begun) })
    }

    /// Returns the extents referenced by all rows of a key. Manifests are read only while one of
    /// the `suspects` has no known reference.
    pub(super) async fn named(
        &self,
        object: &ObjectName,
        n: usize,
        suspects: &[Suspect],
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let unclear = || {
            let reason = "the object record is not yet stored on a quorum of replicas".to_owned();
            CatalogError::Internal { reason }
        };
        let namers: Vec<_> =
            suspects.iter().map(|suspect| self.namers(object, suspect.begun)).collect();
        let copies = Copies { n, level: Level::Strict };
        let claims =
            self.claims_of(object, copies, namers.into_iter()).await?.ok_or_else(unclear)?;
        let mut named = claims.direct;
        for list in &claims.manifests {
            if suspects.iter().all(|suspect| named.contains(&suspect.candidate.extent.id)) {
                break;
            }
            let extents = load_manifest(&self.catalog.blobs, list, n).await?;
            named.extend(extents.iter().map(|extent| extent.id));
        }
        Ok(named)
    }

    /// Deletes local extent data whose row was purged, if the extent is unreferenced.
    async fn judge_outlived(&self, round: &mut Round) -> Result<(), CatalogError> {
        for (extent, record) in self.catalog.blobs.registrar().purged_extents() {
            let Some(origin) = record.origin else { continue };
            let n = usize::from(record.n).max(1);
            let object = origin.object;
            // The extent may be older than the recorded progress, because its row was missing
            // during earlier passes.
            round.seen.remove(&self.partition_of(&object)?);
            if !self.has_passed(&object, n, record.begun, round).await? {
                continue;
            }
            let code = record.coded.as_ref().map(|coded| coded.code);
            let extent_ref = ExtentRef { id: extent, length: record.length, code };
            let candidate = Candidate { extent: extent_ref, holding: Holding::Own };
            let suspects = [Suspect { candidate, n, begun: record.begun }];
            if self.named(&object, n, &suspects).await.is_ok_and(|named| !named.contains(&extent)) {
                self.catalog.blobs.registrar().delete_purged(extent).await?;
                ORPHANS.inc();
            }
        }
        Ok(())
    }
}
