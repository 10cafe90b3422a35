//! Ordered quorum scans over one or more slices. A slice is the range of rows under one routing
//! key, and multiple slices are merged into one order.
//!
//! The coordinator requests a fraction of the page from each slice, and requests more from slices
//! that run out. For each slice, one replica sends records and the rest of the quorum sends
//! digests. If they differ on a key, that key is read individually before it is returned or
//! omitted. A run of tombstones is compared with a single digest.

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
use crate::types::{FailureCause, NodeId, ReplicaFailures};

use super::Stamps;
use super::page::{Decided, lagging, limits, page};

/// The parameters of a scan.
#[derive(Clone, Debug)]
pub struct ScanQuery {
    /// The table to scan.
    pub table: TableId,
    /// The routing keys of the slices to merge.
    pub slices: Vec<Bytes>,
    /// The prefix that all returned sort keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups sort keys into common prefixes, as in an S3 listing.
    pub delimiter: Option<Bytes>,
    /// The first sort key of the range.
    pub from: Bytes,
    /// The maximum number of entries to return.
    pub max: usize,
    /// The replication factor.
    pub n: usize,
    /// The consistency level.
    pub level: Level,
    /// Whether hidden rows are included.
    pub shown: Shown,
}

/// One entry of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanEntry {
    /// A live row.
    Row {
        /// The sort key.
        sort: Bytes,
        /// The record.
        record: Bytes,
    },
    /// A common prefix of at least one live row.
    Prefix(Bytes),
}

impl ScanEntry {
    /// Returns the entry's position in listing order.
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
    /// The entries in order.
    pub entries: Vec<ScanEntry>,
    /// The [`ScanQuery::from`] of the next page, or `None` if this is the last page.
    pub next: Option<Bytes>,
    /// The consistency level achieved, and whether service was degraded.
    pub served: Served,
}

/// The hedge delay of a scan, as a multiple of the hedge delay of a read.
const SCAN_HEDGE: u32 = 5;

/// The number of tombstone run mismatches after which a slice stops requesting runs. Each mismatch
/// wastes a scan over many rows. A single differing row causes fewer mismatches than this.
const DOUBTS_MAX: u8 = 3;

/// The state of one slice while a page is assembled.
struct Slice {
    routing: Bytes,
    plan: ReplicaPlan,
    decided: Decided,
    /// The nodes that failed or timed out. They are skipped for the rest of the page, because
    /// fallback nodes can replace them.
    away: BTreeSet<NodeId>,
    /// The number of times that the replicas disagreed on a tombstone run.
    doubts: u8,
}

/// The kind of data requested from a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rows {
    Digests,
    Whole,
}

/// The responses of one quorum for one slice.
#[derive(Default)]
struct Told {
    /// The responses from replicas.
    answers: Vec<SliceRows>,
    /// The responses from fallback nodes, which contain only hinted rows.
    guests: Vec<SliceRows>,
    whole: Option<NodeId>,
    digests: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// The nodes that were slow, so that other candidates are tried first.
    slow: BTreeSet<NodeId>,
    reasons: ReplicaFailures,
}

/// How long to wait for a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Haste {
    /// Wait for the hedge delay, because another node can be queried instead.
    Hedged,
    /// Wait for the full timeout.
    Patient,
}

/// One request to a node. It covers all slices that need the same parameters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    owner: NodeId,
    rows: Rows,
    haste: Haste,
    /// The partition epoch of those slices.
    epoch: Epoch,
}

/// The items that the responses contain for one position.
#[derive(Default)]
struct Group {
    items: Vec<ScanItem>,
    /// The number of items that came from replicas rather than fallback nodes.
    owners: usize,
}

/// A reader for single rows on either the quorum path or the Paxos path. A scan uses it for rows on
/// which the replicas disagree.
pub(in crate::replication) trait RowReader: Send + Sync {
    /// Reads the record of `row` at the consistency level of `query`. Returns `None` if the row
    /// does not exist.
    fn read_row<'a>(
        &'a self,
        row: &'a RowKey,
        query: &'a ScanQuery,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReplicationError>>;
}

/// The scan of one page.
#[derive(Clone, Copy)]
pub(super) struct Scanning<'a> {
    pub(super) stamps: &'a Stamps,
    pub(super) query: &'a ScanQuery,
    pub(super) rows: &'a dyn RowReader,
}

impl Stamps {
    /// Scans one page. `rows` reads the rows on which the replicas disagree.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a slice cannot be read from a quorum.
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

    /// Fetches and resolves the next rows of the slices in `behind`. Returns whether service was
    /// degraded.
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

    /// Returns the next requests and the slices that each covers. The result is empty once every
    /// slice has a quorum.
    fn calls(
        &self,
        slices: &[Slice],
        told: &BTreeMap<usize, Told>,
    ) -> Result<BTreeMap<Call, Vec<usize>>, ReplicationError> {
        let (me, peers) = (self.stamps.site.node, &*self.stamps.peers);
        let mut calls: BTreeMap<Call, Vec<usize>> = BTreeMap::new();
        for (&index, told) in told {
            let plan = &slices[index].plan;
            // A fallback node holds only hinted rows, so it counts only in place of a replica that
            // is down.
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
            // Fallback nodes hold only hinted rows, so the quorum must include at least one
            // replica.
            if missing == 0 && told.answers.is_empty() {
                missing = 1;
                line.retain(|node| plan.is_owner(*node));
            }
            let owners = line.iter().filter(|node| plan.is_owner(**node)).count();
            if line.len() < missing || (told.answers.is_empty() && owners == 0) {
                return Err(plan.unread(told.answers.len(), &told.reasons.render(&peers.names())));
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

    /// Sends these requests concurrently and records their results.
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
                    Some(answer.unwrap_or(Err(FailureCause::TimedOut)))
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
    ) -> Result<Vec<SliceRows>, FailureCause> {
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
            // Treat a hung local disk like a replica that does not respond.
            let scanned = stamps.scan_here(layout, scan);
            let scanned = timeout_at(&*stamps.site.clock, stamps.deadline(), scanned).await;
            let scanned = scanned.ok_or_else(|| {
                FailureCause::Failed("the disk did not respond in time".to_owned())
            })?;
            return scanned.map_err(|reply| FailureCause::Rejected(reply.reason()));
        }
        let request = ReplicaRequest::Scan { layout, scan };
        match stamps.ask(owner, &request, Bytes::new()).await {
            Ok((ReplicaReply::Rows, attachment)) => decode_slices(attachment, indexes.len())
                .ok_or_else(|| FailureCause::Failed("malformed scan response".to_owned())),
            Ok((other, _)) => Err(FailureCause::Rejected(other.reason())),
            Err(error) => Err(error.into()),
        }
    }

    /// Resolves the rows in the key range that all responses cover.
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
    /// Creates an empty set of responses in which the nodes in `away` count as failed.
    fn without(away: &BTreeSet<NodeId>) -> Self {
        Self { failed: away.clone(), ..Self::default() }
    }

    /// Returns the index of the response with records if all replicas agree, which is the common
    /// case.
    fn unanimous(&self) -> Option<usize> {
        let (first, others) = self.answers.split_first()?;
        if !self.guests.is_empty() || !others.iter().all(|other| other.agrees_with(first)) {
            return None;
        }
        self.answers.iter().position(SliceRows::is_whole)
    }

    /// Returns the start of the first tombstone run on which the responses differ. Every response
    /// lists individual rows before its runs, so a new request from that key makes progress.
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
    answer: Result<Vec<SliceRows>, FailureCause>,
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
                    told.reasons.push(owner, reason.clone());
                }
            }
        }
    }
}

/// Returns the entry for a position if all replicas agree on it. `Some(None)` means that they agree
/// that the key is deleted.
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
