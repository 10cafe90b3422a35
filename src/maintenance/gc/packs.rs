//! The pack collector, a background worker that frees unreferenced packs and repacks sparse ones.
//! Each step reviews a few packs together. The [packing module](crate::pack) lists the
//! invariants and failure cases.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::handles::{GarbageCollector, Maintenance};
use crate::pack::{
    DEAD_BYTES, PACKING_FAILURES, PACKS_FREED, PACKS_REPACKED, PackIndex, PackMember, PackNotes,
    PackRef, ReviewDelays, member_partitions,
};
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Backlog, Monotonic, NextStep, Step, Worker, log, probe};
use quorate_base::ring::Reassignment;
use quorate_base::types::ExtentId;
use quorate_blob::{ExtentRow, ExtentState, ObjectName, extent_row};
use quorate_catalog::index::{ExtentRole, NoteState, PackNote};
use quorate_catalog::operations::ReplicationParams;
use quorate_catalog::stored::object_row_of;
use quorate_catalog::{Assignment, CatalogError, Pace, PackSettings};
use quorate_cluster::tables::{Level, ReadDetail, Repair, ReplicationError};
use quorate_registry::{BucketRecord, bucket_of};
use quorate_store::{Batch, Family, KeyRange, Visit};
use quorate_store::{NEVER, PageSummary, earliest};

use super::collector::{Candidate, GcSettings};

/// The number of notes after which a page ends at the next pack.
const PAGE_NOTES: usize = 256;
/// The bounds of the pause between passes, which is a tenth of the read grace period.
const PASS_PAUSE_MIN: Duration = Duration::from_millis(500);
const PASS_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The number of packs that one step reviews, and the number of pages in which it looks for them.
const PACKS_PER_STEP: usize = 4;
const PAGES_PER_STEP: usize = 8;
/// The shortest pause after a step, which limits the time spent reading notes.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// The result of a review.
enum Verdict {
    /// The notes are obsolete, because the pack is freed or has no dead member.
    Settled,
    /// The notes are replaced by one note with this state and number of dead bytes.
    Noted(NoteState, u64),
}

struct PackCollector {
    gc: GarbageCollector,
    repair: Arc<Repair>,
    collection: GcSettings,
    settings: PackSettings,
    /// The key from which the pass looks for due pages.
    from: Vec<u8>,
    /// The last pack that the pass has reviewed.
    reviewed: Option<ExtentId>,
    /// The assignment, the grace period and the permission to repack that the agenda assumes.
    assumed: Option<(Arc<Assignment>, (Duration, bool))>,
    low_space_at: Option<Monotonic>,
}

impl GarbageCollector {
    /// Returns the worker that frees and repacks packs.
    pub(crate) fn pack_collector(
        &self,
        (collection, settings): (GcSettings, PackSettings),
        repair: &Arc<Repair>,
    ) -> Worker {
        let state = PackCollector {
            gc: self.clone(),
            repair: Arc::clone(repair),
            collection,
            settings,
            from: Vec::new(),
            reviewed: None,
            assumed: None,
            low_space_at: None,
        };
        let step: Step<PackCollector> = |collector| collector.step().map(Some).boxed();
        Worker::new("pack collector", NextStep::after(PASS_PAUSE_MIN), state, step)
            .counting("packs", || PACKS_FREED.get())
    }

    /// Returns whether this node has a note about `pack`.
    pub(super) async fn has_pack_note(&self, pack: ExtentId) -> Result<bool, CatalogError> {
        let range = KeyRange::prefix(PackNote::prefix(pack));
        Ok(!self.read_notes(range).await?.0.is_empty())
    }

    /// Reads one page of notes, grouped by pack. Also returns the key of the next page.
    async fn read_notes(
        &self,
        range: KeyRange,
    ) -> Result<(Vec<PackNotes>, Option<Vec<u8>>), CatalogError> {
        let page = self.catalog.coordinator().replica().rows().scan_with(move |meta| {
            let (mut packs, mut next, mut count) = (Vec::<PackNotes>::new(), None, 0);
            meta.scan(Family::Unrefs, &range, &mut |_, value| {
                let Ok(note) = decode_format::<PackNote>(value) else {
                    log::error!("skipped a corrupt pack note");
                    return Visit::Next;
                };
                match packs.last_mut() {
                    Some(last) if last.summary.pack.id == note.pack.id => last.add(note),
                    _ if count >= PAGE_NOTES => {
                        next = Some(PackNote::prefix(note.pack.id));
                        return Visit::Stop;
                    }
                    _ => packs.push(PackNotes::new(note)),
                }
                count += 1;
                Visit::Next
            })?;
            Ok((packs, next))
        });
        Ok(page.await.map_err(ReplicationError::from)?)
    }

    /// Reviews a pack, and replaces its notes with the result. After a failure, the new note
    /// postpones the next attempt.
    async fn review(&self, notes: &PackNotes, delays: &ReviewDelays) -> Result<(), CatalogError> {
        let (verdict, result) = match Box::pin(self.judge(&notes.summary, delays)).await {
            Ok(verdict) => (verdict, Ok(())),
            Err(error) => (Verdict::Noted(NoteState::Dropped, notes.summary.dead), Err(error)),
        };
        let mut batch = Batch::new();
        notes.keys.iter().for_each(|key| batch.delete(Family::Unrefs, key.clone()));
        if let Verdict::Noted(state, dead) = verdict {
            let written = self.catalog.coordinator().context().date();
            PackNote { state, dead, written, ..notes.summary.clone() }.store(&mut batch)?;
        }
        self.catalog.commit_for_jobs(batch).await?;
        result
    }

    async fn judge(&self, note: &PackNote, delays: &ReviewDelays) -> Result<Verdict, CatalogError> {
        let Some((name, begun)) = self.origin_of(note).await? else { return Ok(Verdict::Settled) };
        if self.is_in_deleted_bucket(&name) {
            return self.retire(note, &name).await;
        }
        let bucket =
            bucket_of(&name.routing).and_then(|id| self.catalog.registry().bucket_by_id(id));
        let bucket = bucket.ok_or(CatalogError::NoSuchBucket)?;
        let at = |level| PackRef {
            extent: note.pack,
            shard: &name.routing,
            replication: ReplicationParams { n: usize::from(note.n).max(1), level },
        };
        let stored_index = self.catalog.packs().read_pack_index(at(Level::Strict)).await?;
        // Check the watermarks before reading any member. Otherwise a reference could be created
        // between the two steps.
        let replication = ReplicationParams::of(&bucket);
        let is_closed = self.is_closed((&name, stored_index.as_ref()), replication, begun).await?;
        let has_index = stored_index.is_some();
        let index = match stored_index {
            Some(index) => index,
            None => {
                self.catalog.packs().scan_for_members(at(Level::All), &name, usize::MAX).await?
            }
        };
        if note.state != NoteState::Unreferenced {
            let live = self.catalog.packs().live_members(at(Level::Strict), &index.entries).await?;
            if !live.is_empty() {
                let total = if has_index { index.body_bytes() } else { note.pack.length };
                return self.compact((&bucket, at(Level::All)), (live, total), note, delays).await;
            }
        }
        if !is_closed
            || !self.catalog.packs().live_members(at(Level::All), &index.entries).await?.is_empty()
        {
            return Ok(Verdict::Noted(NoteState::Dropped, note.pack.length));
        }
        self.retire(note, &name).await
    }

    /// Returns the name and the start time of a pack, or `None` if the pack is already freed.
    async fn origin_of(
        &self,
        note: &PackNote,
    ) -> Result<Option<(ObjectName, HybridTime)>, CatalogError> {
        let row = extent_row(Bytes::copy_from_slice(note.pack.id.as_bytes()), note.pack.id);
        let n = note.pack.owners(usize::from(note.n));
        let read =
            self.catalog.coordinator().read(&row, n, Level::Strict, ReadDetail::Record).await?;
        // The row of a pack whose writer crashed may be on a minority of its nodes.
        let record = match read.record {
            Some(record) => Some(record),
            None => self.catalog.coordinator().own_copy(&row, n).await.and_then(|own| own.record),
        };
        let row = record.map(|record| decode_format::<ExtentRow>(&record)).transpose()?;
        let live = row.filter(|row| row.state == ExtentState::Live);
        Ok(live.and_then(|row| Some((row.object.filter(ObjectName::is_pack)?, row.begun))))
    }

    /// Returns whether no object can gain a reference to a pack that was started at `begun`.
    pub(super) async fn is_closed(
        &self,
        (name, index): (&ObjectName, Option<&PackIndex>),
        ReplicationParams { n, level }: ReplicationParams,
        begun: HybridTime,
    ) -> Result<bool, CatalogError> {
        let layout = self.catalog.coordinator().layout()?;
        for partition in member_partitions(&layout, name, index) {
            // Without Paxos, a joining or former replica may hold a record that the others lack.
            let is_moving = !layout.reassignment(partition).is_none_or(Reassignment::is_over);
            let watermark = self.purge_watermark_of(&layout, partition, n).await?;
            if (watermark < begun && !has_bug("pack-freed-early"))
                || (is_moving && level != Level::Strong)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Repacks the `live` members of a pack with `total` bytes of bodies, if that is worthwhile.
    async fn compact(
        &self,
        (bucket, pack): (&BucketRecord, PackRef<'_>),
        (live, total): (Vec<PackMember>, u64),
        note: &PackNote,
        delays: &ReviewDelays,
    ) -> Result<Verdict, CatalogError> {
        let dead = total.saturating_sub(live.iter().map(PackMember::length).sum());
        if dead == 0 {
            return Ok(Verdict::Settled);
        }
        let layout = self.catalog.coordinator().layout()?;
        let codes = self.catalog.packs().pack_codes(&layout, bucket);
        let lacks_nodes = |member: &PackMember| {
            let code = codes.get(&member.class);
            code.is_some_and(|code| self.catalog.packs().missing_nodes(&layout, *code).is_some())
        };
        let is_possible = delays.may_repack && !live.first().is_some_and(lacks_nodes);
        if !is_possible || !delays.is_wasteful(dead, total, note.dead_since) {
            return Ok(Verdict::Noted(NoteState::Reviewed, dead));
        }
        let code_of = |class| codes.get(&class).copied();
        Box::pin(self.catalog.packs().repack(bucket, pack, live, &code_of)).await?;
        PACKS_REPACKED.inc();
        probe::sometimes("a sparse pack is repacked");
        Ok(Verdict::Noted(NoteState::Dropped, note.pack.length))
    }

    /// Starts the read grace period of an unreferenced pack, or frees the pack after that period.
    async fn retire(&self, note: &PackNote, name: &ObjectName) -> Result<Verdict, CatalogError> {
        if note.state != NoteState::Unreferenced {
            probe::sometimes("a pack is found unreferenced");
            return Ok(Verdict::Noted(NoteState::Unreferenced, note.pack.length));
        }
        let candidate = Candidate { extent: note.pack, role: ExtentRole::Standalone };
        self.free(name, usize::from(note.n).max(1), &candidate).await?;
        PACKS_FREED.inc();
        probe::sometimes("a pack is freed");
        Ok(Verdict::Settled)
    }
}

impl PackCollector {
    async fn step(&mut self) -> NextStep {
        let (started, from) = (self.gc.catalog.monotonic(), std::mem::take(&mut self.from));
        let result = Box::pin(self.review_next(from)).await;
        if let Err(error) = &result {
            log::debug!(%error, "the review of a pack failed and will be retried");
            PACKING_FAILURES.inc();
        }
        if !self.from.is_empty() {
            let pause = self.gc.catalog.pause_after(Pace::of(Backlog::Packing), started);
            return NextStep::after(STEP_PAUSE + pause).with_error_of(&result);
        }
        self.reviewed = None;
        DEAD_BYTES.set(self.gc.catalog.job_index().pack_notes.gauge());
        let pause = (self.collection.read_grace / 10).clamp(PASS_PAUSE_MIN, PASS_PAUSE_MAX);
        let due = self.gc.catalog.time_until(self.gc.catalog.job_index().pack_notes.first_due());
        let idle = due.saturating_sub(self.collection.read_grace);
        NextStep::after(pause).unless_idle_for(idle).with_error_of(&result)
    }

    /// Returns the current delays, and invalidates the agenda if it assumed others.
    async fn delays(&mut self, assignment: &Arc<Assignment>) -> ReviewDelays {
        let (catalog, settings) = (&self.gc.catalog, self.settings);
        let is_low_on_space = self.gc.was_low_on_space(&mut self.low_space_at).await;
        let GcSettings { read_grace, read_grace_min, .. } = self.collection;
        let grace = if is_low_on_space { read_grace_min } else { read_grace };
        let may_repack =
            settings.enabled && catalog.packs().packing_obstacle(&self.repair).await.is_none();
        let before = self.assumed.replace((Arc::clone(assignment), (grace, may_repack)));
        if before.is_some_and(|it| !Arc::ptr_eq(&it.0, assignment) || it.1 != (grace, may_repack)) {
            catalog.job_index().pack_notes.invalidate();
        }
        ReviewDelays {
            grace,
            settings,
            may_repack,
            now: catalog.coordinator().context().confirmed_time().get().0,
        }
    }

    /// Reviews the next due packs from `from` on, and advances the pass.
    async fn review_next(&mut self, mut from: Vec<u8>) -> Result<(), CatalogError> {
        let Ok(assignment) = self.gc.catalog.assignment() else { return Ok(()) };
        let delays = self.delays(&assignment).await;
        let agenda = &self.gc.catalog.job_index().pack_notes;
        if from.is_empty() && agenda.collect_changes() {
            self.gc.catalog.await_announced().await;
        }
        let mut selected = Vec::new();
        for _ in 0..PAGES_PER_STEP {
            from = self.select_due(from, &assignment, delays, &mut selected).await?;
            if from.is_empty() || selected.len() == PACKS_PER_STEP {
                break;
            }
        }
        self.from = from;
        let reviews: Vec<_> = selected.iter().map(|notes| self.gc.review(notes, &delays)).collect();
        join_all(reviews).await.into_iter().collect()
    }

    /// Adds the due packs of the first due page from `from` on to `selected`, as far as they fit.
    /// Returns the key at which the pass continues, which is empty at its end.
    async fn select_due(
        &mut self,
        from: Vec<u8>,
        assignment: &Assignment,
        delays: ReviewDelays,
        selected: &mut Vec<PackNotes>,
    ) -> Result<Vec<u8>, CatalogError> {
        let agenda = &self.gc.catalog.job_index().pack_notes;
        let Some(page) = agenda.next_due(from, delays.now) else { return Ok(Vec::new()) };
        let (packs, next) = self.gc.read_notes(page.clone()).await?;
        let mut summary = PageSummary { due: NEVER, amount: 0 };
        for notes in &packs {
            let PackNote { pack, object, n, dead, .. } = &notes.summary;
            let rank = assignment.rank(object_row_of(object).partition(assignment.layout()), *n);
            let due = earliest(|now| notes.is_due(&ReviewDelays { now, ..delays }, rank));
            summary.due = summary.due.min(due);
            if rank == 0 {
                summary.amount = summary.amount.saturating_add(*dead);
            }
            if due <= delays.now && Some(pack.id) > self.reviewed && selected.len() < PACKS_PER_STEP
            {
                self.reviewed = Some(pack.id);
                selected.push(notes.clone());
            }
        }
        agenda.record_page(&page.start, next.as_deref(), packs.first().map(|_| summary));
        let may_have_more = selected.len() == PACKS_PER_STEP;
        Ok(if may_have_more { page.start } else { [&page.start[..], &[0]].concat() })
    }
}
