//! Ordered scans over a routed slice, or over many slices merged into one order.
//!
//! Each slice is asked for a fraction of the page; slices that run out are asked again. Per slice
//! one owner sends rows and the others of the quorum send digests; where they differ, the key is
//! read by itself before it is shown or hidden. Crowds of tombstones are compared by one digest for many.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};

use crate::env::{deadline_in, timeout_at};
use crate::membership::Liveness;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::message::{
    ReplicaReply, ReplicaRequest, ScanRequest, Shown, SliceRequest, Want,
};
use crate::replication::copy::scan::{ScanItem, SliceRows, Tombstone, decode_slices};
use crate::replication::copy::table::{RowKey, TableId};
use crate::replication::stamps::level::{Level, Served};
use crate::replication::stamps::plan::ReplicaPlan;
use crate::ring::Epoch;
use crate::store::next_prefix;
use crate::types::NodeId;

use super::Stamps;
use super::page::{Decided, lagging, limits, page};

/// What to scan.
#[derive(Clone, Debug)]
pub struct ScanQuery {
    /// The table.
    pub table: TableId,
    /// The slices to be merged, by routing key.
    pub slices: Vec<Bytes>,
    /// Only sort keys that begin so.
    pub prefix: Bytes,
    /// Groups sort keys that share what comes before this after the prefix.
    pub delimiter: Option<Bytes>,
    /// The first sort key of interest.
    pub from: Bytes,
    /// At most so many entries.
    pub max: usize,
    /// Copies of each row.
    pub n: usize,
    /// How many of them must agree.
    pub level: Level,
    /// Which rows are shown.
    pub shown: Shown,
}

/// One entry of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanEntry {
    /// A live row.
    Row {
        /// Its sort key.
        sort: Bytes,
        /// Its record.
        record: Bytes,
    },
    /// At least one live row begins so.
    Prefix(Bytes),
}

impl ScanEntry {
    /// Where it stands in the order.
    #[must_use]
    pub fn position(&self) -> &Bytes {
        match self {
            Self::Row { sort, .. } => sort,
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// One page of a scan.
#[derive(Clone, Debug)]
pub struct ScanPage {
    /// Entries in order.
    pub entries: Vec<ScanEntry>,
    /// Where the next page starts, as [`ScanQuery::from`]; `None` at the end.
    pub next: Option<Bytes>,
    /// How it was served.
    pub served: Served,
}

/// A scan waits so many times as long as a read before it asks somebody else.
const SCAN_HEDGE: u32 = 5;

/// Owners that differ in runs so often are asked for no more of them: each time they pass many rows in vain. To get past
/// one row in which they differ takes fewer turns.
const DOUBTS_MAX: u8 = 3;

/// One slice on its way through a page.
struct Slice {
    routing: Bytes,
    plan: ReplicaPlan,
    decided: Decided,
    /// Who is asked no more for this page, as others can stand in: it failed, or said nothing for long.
    away: BTreeSet<NodeId>,
    /// How often its owners differed in a run of tombstones.
    doubts: u8,
}

/// What an owner is asked to send.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rows {
    Digests,
    Whole,
}

/// What one quorum of owners told of one slice.
#[derive(Default)]
struct Told {
    /// What owners told.
    answers: Vec<SliceRows>,
    /// What nodes told that stand in for owners: only what they were given.
    guests: Vec<SliceRows>,
    whole: Option<NodeId>,
    digests: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// Who takes so long that somebody else is asked first.
    slow: BTreeSet<NodeId>,
    reasons: Vec<String>,
}

/// How long an owner is waited for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Haste {
    /// Somebody else can be asked instead, if it takes long.
    Hedged,
    /// As long as requests wait at all.
    Patient,
}

/// One request to an owner, about all slices for which it is asked alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    owner: NodeId,
    rows: Rows,
    haste: Haste,
    /// The epoch of their partitions.
    epoch: Epoch,
}

/// What was told of one position.
#[derive(Default)]
struct Group {
    items: Vec<ScanItem>,
    /// How many of these owners told.
    owners: usize,
}

/// Reads a row by itself, whatever decides it: a scan asks for those of which owners tell different things.
pub(in crate::replication) trait RowReader: Send + Sync {
    /// The record of `row`, at the level that `query` asks for; `None` if there is none.
    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>>;
}

/// A scan on its way to one page.
#[derive(Clone, Copy)]
pub(super) struct Scanning<'a> {
    pub(super) stamps: &'a Stamps,
    pub(super) query: &'a ScanQuery,
    pub(super) rows: &'a dyn RowReader,
}

impl Stamps {
    /// Scans one page; `rows` reads what its owners do not agree on.
    ///
    /// # Errors
    /// [`ReplicationError::Unavailable`] if a slice has no quorum.
    pub(in crate::replication) async fn scan(
        &self,
        query: &ScanQuery,
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        let mut anew = self.watch_owners();
        loop {
            let page = Scanning { stamps: self, query, rows }.page().await;
            let is_unread = matches!(page, Err(ReplicationError::Unavailable { .. }));
            if !is_unread || !self.may_begin_anew(&mut anew).await {
                return page;
            }
        }
    }
}

impl Scanning<'_> {
    /// Scans the page.
    pub(super) async fn page(&self) -> Result<ScanPage, ReplicationError> {
        let query = self.query;
        let layout = self.stamps.layout()?;
        let mut slices = Vec::with_capacity(query.slices.len());
        for routing in &query.slices {
            let partition = layout.partition_of(routing);
            let plan = ReplicaPlan::for_partition(&layout, partition, query.n, query.level)?;
            slices.push(Slice {
                routing: routing.clone(),
                plan,
                decided: Decided::since(query.from.clone().max(query.prefix.clone())),
                away: BTreeSet::new(),
                doubts: 0,
            });
        }
        let mut served = Served { level: query.level, degraded: false };
        for limit in limits(query.max, slices.len()) {
            let behind = lagging(
                &slices.iter().map(|slice| &slice.decided).collect::<Vec<_>>(),
                query.max,
                limit,
            );
            if behind.is_empty() {
                break;
            }
            served.degraded |= self.extend(&mut slices, &behind, limit).await?;
        }
        let decided = slices.into_iter().map(|slice| slice.decided).collect();
        Ok(page(decided, query.max, served))
    }

    /// Asks for the next rows of some slices and decides them; tells whether an owner failed.
    async fn extend(
        &self,
        slices: &mut [Slice],
        behind: &[usize],
        limit: usize,
    ) -> Result<bool, ReplicationError> {
        let mut told: BTreeMap<usize, Told> =
            behind.iter().map(|&index| (index, Told::without(&slices[index].away))).collect();
        loop {
            let calls = self.calls(slices, &told)?;
            if calls.is_empty() {
                break;
            }
            self.ask(slices, &mut told, calls, limit).await;
        }
        let mut degraded = false;
        for (index, told) in told {
            degraded |= !told.failed.is_empty() || !told.guests.is_empty();
            if !slices[index].plan.fallbacks.is_empty() {
                slices[index].away.clone_from(&told.failed);
            }
            self.decide(&mut slices[index], told).await?;
        }
        Ok(degraded)
    }

    /// Whom to ask next, and for which slices; nobody once all have a quorum.
    fn calls(
        &self,
        slices: &[Slice],
        told: &BTreeMap<usize, Told>,
    ) -> Result<BTreeMap<Call, Vec<usize>>, ReplicationError> {
        let (me, peers) = (self.stamps.site.node, &*self.stamps.peers);
        let mut calls: BTreeMap<Call, Vec<usize>> = BTreeMap::new();
        for (&index, told) in told {
            let plan = &slices[index].plan;
            // A stand-in knows only what it was given: it counts for an owner that is away.
            let is_away = |owner: &&NodeId| {
                told.failed.contains(*owner)
                    || (**owner != me && peers.liveness(**owner) == Liveness::Down)
            };
            let away = plan.owners.iter().filter(is_away).count();
            let counted = told.answers.len() + told.guests.len().min(away);
            let mut missing = plan.reads().saturating_sub(counted);
            let mut line: Vec<NodeId> = plan
                .candidates(me, peers)
                .into_iter()
                .filter(|owner| !told.failed.contains(owner) && !told.heard(*owner))
                .filter(|node| told.guests.len() < away || plan.is_owner(*node))
                .collect();
            // What stands in alone knows only what it was given: an owner must be among them.
            if missing == 0 && told.answers.is_empty() {
                missing = 1;
                line.retain(|node| plan.is_owner(*node));
            }
            let owners = line.iter().filter(|node| plan.is_owner(**node)).count();
            if line.len() < missing || (told.answers.is_empty() && owners == 0) {
                return Err(plan.unread(told.answers.len(), &told.reasons.join("; ")));
            }
            line.sort_by_key(|node| told.slow.contains(node));
            let quick = line.iter().filter(|node| !told.slow.contains(node)).count();
            let haste = if quick > missing { Haste::Hedged } else { Haste::Patient };
            for (position, owner) in line.into_iter().take(missing).enumerate() {
                let first = told.whole.is_none() && position == 0;
                let rows = if first { Rows::Whole } else { Rows::Digests };
                let epoch = plan.keepers.epoch();
                calls.entry(Call { owner, rows, haste, epoch }).or_default().push(index);
            }
        }
        Ok(calls)
    }

    /// Makes these calls at once, and notes what comes of them.
    async fn ask(
        &self,
        slices: &[Slice],
        told: &mut BTreeMap<usize, Told>,
        calls: BTreeMap<Call, Vec<usize>>,
        limit: usize,
    ) {
        let clock = &*self.stamps.site.clock;
        let is_strict = slices.iter().all(|slice| slice.plan.fallbacks.is_empty());
        let calls = calls.into_iter().map(|(call, indexes)| async move {
            let asked = self.ask_slices(slices, call, &indexes, limit);
            let answer = match call.haste {
                Haste::Patient if is_strict => Some(asked.await),
                Haste::Patient => {
                    let silent_from = self.stamps.silent_from(clock.monotonic());
                    let answer = timeout_at(clock, silent_from, asked).await;
                    let silence = || Err(format!("{} says nothing", call.owner.short()));
                    Some(answer.unwrap_or_else(silence))
                }
                Haste::Hedged => {
                    let hedge = self.stamps.patience.hedge * SCAN_HEDGE;
                    timeout_at(clock, deadline_in(clock, hedge), asked).await
                }
            };
            (call, indexes, answer)
        });
        for (call, indexes, answer) in join_all(calls).await {
            match answer {
                Some(answer) => record_answers(slices, told, call, &indexes, answer),
                None => told.iter_mut().filter(|(index, _)| indexes.contains(index)).for_each(
                    |(_, told)| {
                        told.slow.insert(call.owner);
                    },
                ),
            }
        }
    }

    async fn ask_slices(
        &self,
        slices: &[Slice],
        Call { owner, rows, epoch, .. }: Call,
        indexes: &[usize],
        limit: usize,
    ) -> Result<Vec<SliceRows>, String> {
        let (stamps, query) = (self.stamps, self.query);
        let scan = ScanRequest {
            table: query.table,
            slices: indexes
                .iter()
                .map(|&index| SliceRequest {
                    routing: slices[index].routing.clone(),
                    from: slices[index].decided.from.clone().unwrap_or_default(),
                    limit: u32::try_from(limit).unwrap_or(u32::MAX),
                    takes_runs: slices[index].doubts < DOUBTS_MAX,
                })
                .collect(),
            prefix: query.prefix.clone(),
            delimiter: query.delimiter.clone(),
            want: if rows == Rows::Whole { Want::Record } else { Want::Digest },
            shown: query.shown,
        };
        let layout = epoch.0;
        if owner == stamps.site.node {
            // A disk that hangs is an owner that does not answer.
            let scanned = stamps.scan_here(layout, scan);
            let scanned = timeout_at(&*stamps.site.clock, stamps.deadline(), scanned).await;
            let scanned = scanned.ok_or_else(|| "this node's disk hangs".to_owned())?;
            return scanned.map_err(|reply| reply.reason());
        }
        let request = ReplicaRequest::Scan { layout, scan };
        match stamps.ask(owner, &request, Bytes::new()).await {
            Ok((ReplicaReply::Rows, attachment)) => decode_slices(attachment, indexes.len())
                .ok_or_else(|| format!("{}: malformed rows", owner.short())),
            Ok((other, _)) => Err(format!("{}: {}", owner.short(), other.reason())),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Decides the rows before the least key that all answers are complete to.
    async fn decide(&self, slice: &mut Slice, mut told: Told) -> Result<(), ReplicationError> {
        if let Some(whole) = told.unanimous() {
            slice.decided.take(told.answers.swap_remove(whole));
            return Ok(());
        }
        let in_doubt = told.first_run_in_doubt();
        slice.doubts += u8::from(in_doubt.is_some());
        let all = told.answers.iter().chain(&told.guests);
        let bound: Option<Bytes> = all.filter_map(|rows| rows.next.clone()).chain(in_doubt).min();
        let quorum = told.answers.len();
        let owners = told.answers.into_iter().flat_map(|rows| rows.items).map(|item| (item, true));
        let guests = told.guests.into_iter().flat_map(|rows| rows.items).map(|item| (item, false));
        let mut items: BTreeMap<(Bytes, bool), Group> = BTreeMap::new();
        for (item, of_owner) in owners.chain(guests) {
            let is_run = matches!(item, ScanItem::Run { .. });
            if !is_run && bound.as_ref().is_none_or(|bound| item.position() < bound) {
                let is_prefix = matches!(item, ScanItem::Prefix { .. });
                let group = items.entry((item.position().clone(), is_prefix)).or_default();
                group.owners += usize::from(of_owner);
                group.items.push(item);
            }
        }
        let differing = items
            .iter()
            .filter(|((_, is_prefix), group)| !is_prefix && agreed(group, quorum).is_none());
        let differing: Vec<Bytes> = differing.map(|((position, _), _)| position.clone()).collect();
        let mut read = self.read_differing(&slice.routing, &differing).await?;
        let mut past = None;
        for ((position, is_prefix), group) in items {
            let entry = match agreed(&group, quorum) {
                Some(entry) => entry,
                None if is_prefix => {
                    self.look_below(&slice.routing, &position, &group.items).await?
                }
                None => read.remove(&position).flatten(),
            };
            if is_prefix {
                past = next_prefix(&position);
            }
            slice.decided.ready.extend(entry);
        }
        slice.decided.go_on(bound, past);
        Ok(())
    }
}

impl Told {
    /// Nothing yet, and nothing to come from these.
    fn without(away: &BTreeSet<NodeId>) -> Self {
        Self { failed: away.clone(), ..Self::default() }
    }

    /// Which answer has the records, if all owners say the same, as they nearly always do.
    fn unanimous(&self) -> Option<usize> {
        let (first, others) = self.answers.split_first()?;
        if !self.guests.is_empty() || !others.iter().all(|other| other.agrees_with(first)) {
            return None;
        }
        self.answers.iter().position(SliceRows::is_whole)
    }

    /// Where the first run of tombstones begins of which not all tell the same. Every answer has single rows before
    /// its runs, so asking again from there gets further.
    fn first_run_in_doubt(&self) -> Option<Bytes> {
        let all = self.answers.iter().chain(&self.guests);
        let mut runs: Vec<_> = all.map(SliceRows::runs).collect();
        loop {
            let next: Vec<Option<&ScanItem>> = runs.iter_mut().map(Iterator::next).collect();
            let first = next.iter().flatten().map(|run| run.position()).min()?;
            if next.iter().any(|run| *run != next[0]) {
                return Some(first.clone());
            }
        }
    }

    fn heard(&self, owner: NodeId) -> bool {
        self.whole == Some(owner) || self.digests.contains(&owner)
    }
}

fn record_answers(
    slices: &[Slice],
    told: &mut BTreeMap<usize, Told>,
    Call { owner, rows: asked, .. }: Call,
    indexes: &[usize],
    answer: Result<Vec<SliceRows>, String>,
) {
    match answer {
        Ok(rows) => {
            for (&index, rows) in indexes.iter().zip(rows) {
                if let Some(told) = told.get_mut(&index) {
                    if slices[index].plan.is_owner(owner) {
                        told.answers.push(rows);
                    } else {
                        told.guests.push(rows);
                    }
                    if asked == Rows::Whole {
                        told.whole = Some(owner);
                    } else {
                        told.digests.insert(owner);
                    }
                }
            }
        }
        Err(reason) => {
            for index in indexes {
                if let Some(told) = told.get_mut(index) {
                    told.failed.insert(owner);
                    told.reasons.push(reason.clone());
                }
            }
        }
    }
}

/// What the owners say of one position, if all of them say the same: `Some(None)` for a key that
/// is gone.
fn agreed(group: &Group, quorum: usize) -> Option<Option<ScanEntry>> {
    if group.owners != quorum {
        return None;
    }
    let group = &group.items;
    let mut whole = None;
    let mut gone = false;
    for item in group {
        match (item, &group[0]) {
            (
                ScanItem::Row { sort, digest, tombstone, record },
                ScanItem::Row { digest: first, .. },
            ) if digest == first => {
                gone = *tombstone == Tombstone::Gone;
                if let Some(record) = record {
                    whole = Some(ScanEntry::Row { sort: sort.clone(), record: record.clone() });
                }
            }
            (
                ScanItem::Prefix { prefix, witness, digest },
                ScanItem::Prefix { witness: first_witness, digest: first, .. },
            ) if witness == first_witness && digest == first => {
                whole = Some(ScanEntry::Prefix(prefix.clone()));
            }
            _ => return None,
        }
    }
    if gone { Some(None) } else { whole.map(Some) }
}
