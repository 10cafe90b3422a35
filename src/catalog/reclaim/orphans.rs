//! Orphans: bytes whose writer died before it named them, or whose put was refused at its end.
//!
//! Every write carries when it began, before its first byte was stored, and no owner takes in one
//! that began before the fence of its partition. So once the purge floor of an object's partition
//! has passed the beginning of an extent, whatever may ever name the extent is there for a quorum
//! to see. What nothing names then is noted for the collector, which frees it. Each extent is looked at
//! once, when the floor passes it: what was named loses its name only under the eyes of the collector.
//!
//! # What can go wrong, and what answers it
//! - *A put that takes longer than the floor lags behind.* Its head is refused, and says so.
//! - *The bytes lost their name a moment ago.* Somebody may still read them, or be about to name them
//!   once more: the collector waits for the read grace.
//! - *Nearly all extents are named.* Most are by this node's own copy of the head, and then nobody
//!   else is asked: whatever takes the name away here notes the extent in the same batch.
//! - *The owners of the object cannot be asked.* The extent is looked at again in the next round.
//! - *The object's owners are not those of the extent.* They are asked for their floor.
//! - *A bucket is deleted with uploads in it.* What belongs to it is judged at once: nothing
//!   names it any more.
//! - *This node dies in the middle.* How far each partition was looked through is durable only
//!   when a whole round is.
//! - *An extent's row was purged before this node had registered its bytes.* It is judged by the
//!   same rule, and only this node's copy is forgotten.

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
use crate::env::{Next, Step, Worker, metrics, probe};
use crate::replication::{Level, ReplicaPlan, ReplicationError, RowKey, TableId, Want};
use crate::ring::Partition;
use crate::store::{Batch, Family, KeyRange, Visit};
use crate::types::ExtentId;

use super::collector::Candidate;
use super::handle::GarbageCollector;
use super::unref::{Holding, Namers, UnrefName, UnrefRow, Unreferenced, names_of_head};

static ORPHANS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_orphan_extents_total",
        "Extents that nothing named when their time was over.",
    )
});

/// How far each partition was looked through, in [`Family::Local`].
const SEEN_KEY: &[u8] = b"orphans_seen";

/// Extents looked at in one go.
const PAGE: usize = 256;

/// Between two rounds, at least and at most.
const EVERY_MIN: Duration = Duration::from_secs(5);
const EVERY_MAX: Duration = Duration::from_secs(600);

/// At most one of so many parts of the time goes into reading rows: each round reads all of them.
const PARTS_READING: u32 = 10;

/// Between two keys of which others were asked.
const PAUSE: Duration = Duration::from_millis(5);

/// Up to which floor the extents of each partition's objects were looked at.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    #[serde(rename = "p")]
    partitions: Vec<(u32, HybridTime)>,
}

impl Format for Seen {
    const NAME: &'static str = "orphans' progress";
    const NUMBER: u16 = 1;
}

/// One round through the extents of this node.
#[derive(Default)]
struct Round {
    /// Up to where each partition was looked through before.
    seen: BTreeMap<Partition, HybridTime>,
    /// The floors that were asked for in this round.
    floors: BTreeMap<Partition, HybridTime>,
    /// Partitions of which something could not be judged.
    unsettled: BTreeSet<Partition>,
    /// How long rows of extents were read.
    reading: Duration,
}

/// An extent whose time has come.
pub(super) struct Suspect {
    pub(super) candidate: Candidate,
    pub(super) n: usize,
    /// When its writer's request began.
    pub(super) begun: HybridTime,
}

impl GarbageCollector {
    /// Looks for orphans, at most every `grace`.
    pub(in crate::catalog) fn orphanage(&self, grace: Duration) -> Worker {
        let least = grace.clamp(EVERY_MIN, EVERY_MAX);
        let step: Step<(Self, Duration, Duration)> = |(gc, least, reading)| {
            async move {
                let looked = gc.look_for_orphans().await.map(|time| *reading = time);
                if let Err(error) = &looked {
                    tracing::debug!(%error, "the search for orphans broke off");
                }
                let pause = (*least).max(*reading * (PARTS_READING - 1));
                Some(Next::after(pause).telling(&looked))
            }
            .boxed()
        };
        let state = (self.clone(), least, Duration::ZERO);
        Worker::new("orphans", Next::after(least), state, step)
            .counting("extents", || ORPHANS.get())
    }

    /// One round. Returns how long it took to read the rows.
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
                    tracing::debug!(%error, "an orphan waits to be judged");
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

    /// Pauses for that long, and longer while clients wait.
    pub(super) async fn rest(&self, pause: Duration) {
        let busy = u64::from(self.catalog.coordinator.replica().pause_millis());
        self.catalog.coordinator.site().clock.sleep(pause + Duration::from_millis(busy)).await;
    }

    fn seen(&self) -> Result<BTreeMap<Partition, HybridTime>, CatalogError> {
        let stored = self.catalog.coordinator.replica().rows().get(Family::Local, SEEN_KEY);
        let Some(stored) = stored.map_err(ReplicationError::from)? else {
            return Ok(BTreeMap::new());
        };
        // If it cannot be read, all partitions are looked through once more.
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

    /// The next rows of extents on this node, by their keys.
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

    /// Those of these extents that the floor has passed since they were looked at last.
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
            let held =
                self.catalog.coordinator.replica().fetch(&key, partition, Want::Record).await?;
            round.reading += clock.monotonic().since(begun);
            let Some(record) = held.record else { continue };
            let row = decode_format::<ExtentRow>(&record)?;
            let extent = extent_of(&key).map(|id| row.named(id));
            let (ExtentState::Live, Some(object), Some(extent)) = (row.state, row.object, extent)
            else {
                continue;
            };
            let n = usize::from(row.n).max(1);
            // A deleted bucket takes nothing in, and its rows are not taken back one by one.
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

    /// Whether the floor of an object's partition has passed `begun`, and had not when it was
    /// looked at before.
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

    /// The purge floor of a partition, asking its owners if this node is none of them.
    async fn floor_of(&self, partition: Partition, n: usize) -> Result<HybridTime, CatalogError> {
        let layout = self.catalog.coordinator.layout()?;
        let plan = ReplicaPlan::for_partition(&layout, partition, n, Level::Strict)?;
        if plan.is_owner(self.catalog.coordinator.site().node) {
            return Ok(self.catalog.own_floor(partition));
        }
        let request = CatalogRequest::PurgeFloor { partition: partition.as_u32() };
        let me = self.catalog.coordinator.site().node;
        for owner in plan.nearest_first(me, &**self.catalog.coordinator.peers()) {
            // Any owner's floor will do; one that cannot be asked leaves it to the next.
            if let Ok(CatalogReply::PurgeFloor { floor }) =
                ask(&self.catalog.coordinator, owner, &request).await
            {
                return Ok(floor);
            }
        }
        Ok(HybridTime::default())
    }

    /// Those of an object's extents that this node's own copy of its head does not name.
    async fn unnamed_here(&self, object: &ObjectName, mut suspects: Vec<Suspect>) -> Vec<Suspect> {
        // The heads of a deleted bucket name nothing any more.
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

    /// Notes those of an object's extents that nothing names, as if they lost their name now: perhaps they did.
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
            // An extent that is noted already waits since then: some are met here in every round.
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

    /// Which versions may name an extent whose writer began then: none that are older, for a part is as old as its
    /// gateway said, and the version as whoever completed it. But any where bodies are coded: lifecycle rules store
    /// the bytes of old versions anew.
    fn namers(&self, object: &ObjectName, begun: HybridTime) -> Namers {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.directory.bucket_by_id(id));
        let are_moved = bucket.is_none_or(|bucket| !bucket.settings.codes.is_empty());
        Namers::Since(if are_moved { HybridTime::default() } else { by_any_clock(begun) })
    }

    /// The extents that all rows of a key name; lists are looked into only if something is not named yet.
    pub(super) async fn named(
        &self,
        object: &ObjectName,
        n: usize,
        suspects: &[Suspect],
    ) -> Result<BTreeSet<ExtentId>, CatalogError> {
        let unclear = || {
            let reason = "the head does not stand at a quorum".to_owned();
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

    /// Forgets bytes on this node whose rows were purged, if nothing names them.
    async fn judge_outlived(&self, round: &mut Round) -> Result<(), CatalogError> {
        for (extent, record) in self.catalog.blobs.outlived() {
            let Some(origin) = record.origin else { continue };
            let n = usize::from(record.n).max(1);
            let object = origin.object;
            // It may lie below what was looked through already: its row was not here then.
            round.seen.remove(&self.partition_of(&object)?);
            if !self.has_passed(&object, n, record.begun, round).await? {
                continue;
            }
            let code = record.coded.as_ref().map(|coded| coded.code);
            let extent_ref = ExtentRef { id: extent, length: record.length, code };
            let candidate = Candidate { extent: extent_ref, holding: Holding::Own };
            let suspects = [Suspect { candidate, n, begun: record.begun }];
            if self.named(&object, n, &suspects).await.is_ok_and(|named| !named.contains(&extent)) {
                self.catalog.blobs.forget_outlived(extent).await?;
                ORPHANS.inc();
            }
        }
        Ok(())
    }
}
