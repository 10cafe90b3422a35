//! Ordered quorum scans over one or more slices. A slice is the range of rows under one routing
//! key, and multiple slices are merged into one order. The slice of a split shard is read from one
//! range after the other.
//!
//! The coordinator requests a fraction of the page from each slice, and requests more from slices
//! that run out. For each slice, one replica sends records and the rest of the quorum sends
//! digests. If the replicas differ on a key, that key is read individually before it is returned or
//! omitted. A run of tombstones is compared with a single digest.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};

use crate::membership::Liveness;
use crate::tables::quorum::level::ServiceLevel;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::key_intervals::sort_intervals;
use crate::tables::replica::message::{
    ReadDetail, ReplicaReply, ReplicaRequest, ScanRequest, SliceRequest,
};
use crate::tables::replica::row_key::{RowKey, partition_in};
use crate::tables::replica::scan_codec::{ScanItem, SliceRows, Tombstone, decode_slices};
use quorate_base::env::probe;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::ring::{Epoch, Layout, ShardSegment};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures};
use quorate_store::next_prefix;

use super::QuorumCoordinator;
use super::scan_page::{SliceProgress, lagging_slices, page, request_limits};
use super::scan_query::{ScanEntry, ScanPage, ScanQuery};

/// The hedge delay of a scan, as a multiple of the hedge delay of a read.
const SCAN_HEDGE_FACTOR: u32 = 5;

/// The number of tombstone run mismatches after which a slice stops requesting runs. Each mismatch
/// wastes a scan over many rows. A single differing row causes fewer mismatches than this.
const RUN_MISMATCHES_MAX: u8 = 3;

/// The state of one slice while a page is assembled.
struct Slice {
    routing: Bytes,
    plan: ReplicaPlan,
    progress: SliceProgress,
    /// The nodes that failed or timed out. They are skipped for the rest of the page, because
    /// fallback nodes can replace them.
    unavailable: BTreeSet<NodeId>,
    /// The number of times that the replicas disagreed on a tombstone run.
    run_mismatches: u8,
}

/// The kind of data requested from a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ScanDetail {
    Digests,
    Records,
}

/// The responses of one quorum for one slice.
#[derive(Default)]
struct SliceResponses {
    /// The responses from replicas.
    from_replicas: Vec<SliceRows>,
    /// The responses from fallback nodes, which contain only hinted rows.
    from_fallbacks: Vec<SliceRows>,
    record_source: Option<NodeId>,
    digest_sources: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// The nodes that were slow, so that other candidates are tried first.
    slow: BTreeSet<NodeId>,
    reasons: ReplicaFailures,
}

/// How long to wait for a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WaitPolicy {
    /// Wait for the hedge delay, because another node can be queried instead.
    Hedged,
    /// Wait for the full timeout.
    FullTimeout,
}

/// One request to a node. It covers all slices that need the same parameters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ScanCall {
    node_id: NodeId,
    rows: ScanDetail,
    wait_policy: WaitPolicy,
    /// The partition epoch of those slices.
    epoch: Epoch,
}

/// The items that the responses contain for one position.
#[derive(Default)]
struct PositionGroup {
    items: Vec<ScanItem>,
    /// The number of items that came from replicas rather than fallback nodes.
    replicas: usize,
}

/// A reader for single rows on either the quorum path or the Paxos path. A scan uses it for rows on
/// which the replicas disagree.
pub(in crate::tables) trait RowReader: Send + Sync {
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
pub(super) struct PageScan<'a> {
    pub(super) coordinator: &'a QuorumCoordinator,
    pub(super) query: &'a ScanQuery,
    pub(super) rows: &'a dyn RowReader,
    /// The sort key before which the scan ends.
    pub(super) until: Option<&'a Bytes>,
    /// The form of the records. [`ReadDetail::Record`] selects the abridged form.
    pub(super) detail: ReadDetail,
}

impl QuorumCoordinator {
    /// Scans one page. `rows` reads the rows on which the replicas disagree.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if a slice cannot be read from a quorum.
    pub(in crate::tables) async fn scan(
        &self,
        query: &ScanQuery,
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        self.scan_until(query, (None, ReadDetail::Record), rows).await
    }

    /// Scans one page of the rows in `segment`, which must belong to the query's only slice. The
    /// scan contacts only the replicas of those rows, even if the segment has since been split.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`] if the rows cannot be read from a quorum.
    pub(in crate::tables) async fn scan_segment(
        &self,
        query: &ScanQuery,
        segment: &ShardSegment,
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        if segment.is_whole_shard() {
            return self.scan(query, rows).await;
        }
        let first = (&query.from).max(&query.prefix);
        let mut intervals = sort_intervals(segment, query.table)
            .map(|(start, end)| (start.max(first.clone()), end))
            .filter(|(from, end)| {
                from.starts_with(&query.prefix) && end.as_ref().is_none_or(|end| from < end)
            });
        let Some((from, until)) = intervals.next() else {
            let served = ServiceLevel { level: query.level, degraded: false };
            return Ok(ScanPage { entries: Vec::new(), next: None, served });
        };
        let following = intervals.next().map(|(from, _)| from);
        let query = ScanQuery { from, ..query.clone() };
        let page = self.scan_until(&query, (until.as_ref(), ReadDetail::Record), rows).await?;
        Ok(ScanPage { next: page.next.or(following), ..page })
    }

    /// Scans one page of the rows before the sort key `until`.
    pub(in crate::tables) async fn scan_until(
        &self,
        query: &ScanQuery,
        (until, detail): (Option<&Bytes>, ReadDetail),
        rows: &dyn RowReader,
    ) -> Result<ScanPage, ReplicationError> {
        let mut retry = self.new_retry_state();
        loop {
            let page = PageScan { coordinator: self, query, rows, until, detail }.page().await;
            let is_unavailable = matches!(page, Err(ReplicationError::Unavailable { .. }));
            if !is_unavailable || !self.should_retry(&mut retry).await {
                return page;
            }
        }
    }
}

impl PageScan<'_> {
    pub(super) async fn page(&self) -> Result<ScanPage, ReplicationError> {
        let query = self.query;
        let layout = self.coordinator.layout()?;
        let mut slices = Vec::with_capacity(query.slices.len());
        for routing in &query.slices {
            let from = query.from.clone().max(query.prefix.clone());
            slices.push(Slice {
                routing: routing.clone(),
                plan: self.plan_at(&layout, routing, &from)?,
                progress: SliceProgress::starting_at(from),
                unavailable: BTreeSet::new(),
                run_mismatches: 0,
            });
        }
        let mut served = ServiceLevel { level: query.level, degraded: false };
        for limit in request_limits(query.max, slices.len()) {
            let behind = lagging_slices(
                &slices.iter().map(|slice| &slice.progress).collect::<Vec<_>>(),
                query.max,
                limit,
            );
            if behind.is_empty() {
                break;
            }
            for &index in &behind {
                self.follow_ranges(&layout, &mut slices[index])?;
            }
            served.degraded |= self.extend(&mut slices, &behind, limit).await?;
            if let Some(until) = self.until {
                slices.iter_mut().for_each(|slice| slice.progress.end_at(until));
            }
        }
        let progress = slices.into_iter().map(|slice| slice.progress).collect();
        Ok(page(progress, query.max, served))
    }

    /// Returns the plan for the partition that stores the sort key `from`.
    fn plan_at(
        &self,
        layout: &Layout,
        routing: &[u8],
        from: &[u8],
    ) -> Result<ReplicaPlan, ReplicationError> {
        let partition = partition_in(layout, self.query.table, routing, from);
        super::plan::check_sole_holders(layout, self.query.table, partition, self.query.n)?;
        ReplicaPlan::for_partition(layout, partition, self.query.n, self.query.level)
    }

    /// Switches a slice to the replicas of the range that its scan has reached.
    fn follow_ranges(&self, layout: &Layout, slice: &mut Slice) -> Result<(), ReplicationError> {
        if let Some(from) = slice.progress.from.as_ref().filter(|_| slice.plan.partition.is_range())
        {
            let plan = self.plan_at(layout, &slice.routing, from)?;
            if plan.partition != slice.plan.partition {
                probe::sometimes("a scan continues in the next range");
                (slice.plan, slice.unavailable) = (plan, BTreeSet::new());
            }
        }
        Ok(())
    }

    /// Fetches and resolves the next rows of the slices in `behind`. Returns whether service was
    /// degraded.
    async fn extend(
        &self,
        slices: &mut [Slice],
        behind: &[usize],
        limit: usize,
    ) -> Result<bool, ReplicationError> {
        let mut responses: BTreeMap<usize, SliceResponses> = behind
            .iter()
            .map(|&index| (index, SliceResponses::without(&slices[index].unavailable)))
            .collect();
        loop {
            let calls = self.calls(slices, &responses)?;
            if calls.is_empty() {
                break;
            }
            self.send_calls(slices, &mut responses, calls, limit).await;
        }
        let mut degraded = false;
        for (index, responses) in responses {
            degraded |= !responses.failed.is_empty() || !responses.from_fallbacks.is_empty();
            if !slices[index].plan.fallbacks.is_empty() {
                slices[index].unavailable.clone_from(&responses.failed);
            }
            self.resolve(&mut slices[index], responses).await?;
        }
        Ok(degraded)
    }

    /// Returns the next requests and the slices that each covers. The result is empty once every
    /// slice has a quorum.
    fn calls(
        &self,
        slices: &[Slice],
        responses: &BTreeMap<usize, SliceResponses>,
    ) -> Result<BTreeMap<ScanCall, Vec<usize>>, ReplicationError> {
        let (me, peers) = (self.coordinator.context.node, &*self.coordinator.peers);
        let mut calls: BTreeMap<ScanCall, Vec<usize>> = BTreeMap::new();
        for (&index, responses) in responses {
            let plan = &slices[index].plan;
            // A fallback node holds only hinted rows, so it counts only in place of a replica that
            // is down.
            let is_down = |node_id: &&NodeId| {
                responses.failed.contains(*node_id)
                    || (**node_id != me && peers.liveness(**node_id) == Liveness::Down)
            };
            let unavailable = plan.owners.iter().filter(is_down).count();
            let counted =
                responses.from_replicas.len() + responses.from_fallbacks.len().min(unavailable);
            let mut missing = plan.reads().saturating_sub(counted);
            let mut candidates: Vec<NodeId> = plan
                .candidates(me, peers)
                .into_iter()
                .filter(|node_id| {
                    !responses.failed.contains(node_id) && !responses.has_responded(*node_id)
                })
                .filter(|node| responses.from_fallbacks.len() < unavailable || plan.is_owner(*node))
                .collect();
            // Fallback nodes hold only hinted rows, so the quorum must include at least one
            // replica.
            if missing == 0 && responses.from_replicas.is_empty() {
                missing = 1;
                candidates.retain(|node| plan.is_owner(*node));
            }
            let replicas = candidates.iter().filter(|node| plan.is_owner(**node)).count();
            if candidates.len() < missing || (responses.from_replicas.is_empty() && replicas == 0) {
                return Err(plan.read_error(
                    responses.from_replicas.len(),
                    &responses.reasons.render(&peers.names()),
                ));
            }
            candidates.sort_by_key(|node| responses.slow.contains(node));
            let responsive =
                candidates.iter().filter(|node| !responses.slow.contains(node)).count();
            let wait_policy =
                if responsive > missing { WaitPolicy::Hedged } else { WaitPolicy::FullTimeout };
            for (position, node_id) in candidates.into_iter().take(missing).enumerate() {
                let first = responses.record_source.is_none() && position == 0;
                let rows = if first { ScanDetail::Records } else { ScanDetail::Digests };
                let epoch = plan.keepers.epoch();
                calls
                    .entry(ScanCall { node_id, rows, wait_policy, epoch })
                    .or_default()
                    .push(index);
            }
        }
        Ok(calls)
    }

    /// Sends these requests concurrently and records their results.
    async fn send_calls(
        &self,
        slices: &[Slice],
        responses: &mut BTreeMap<usize, SliceResponses>,
        calls: BTreeMap<ScanCall, Vec<usize>>,
        limit: usize,
    ) {
        let clock = &*self.coordinator.context.clock;
        let is_strict = slices.iter().all(|slice| slice.plan.fallbacks.is_empty());
        let calls = calls.into_iter().map(|(call, indexes)| async move {
            let request = self.scan_replica(slices, call, &indexes, limit);
            let result = match call.wait_policy {
                WaitPolicy::FullTimeout if is_strict => Some(request.await),
                WaitPolicy::FullTimeout => {
                    let unresponsive_at = self.coordinator.unresponsive_at(clock.monotonic());
                    let result = timeout_at(clock, unresponsive_at, request).await;
                    Some(result.unwrap_or(Err(FailureCause::TimedOut)))
                }
                WaitPolicy::Hedged => {
                    let hedge = self.coordinator.timeouts.hedge * SCAN_HEDGE_FACTOR;
                    timeout_at(clock, deadline_in(clock, hedge), request).await
                }
            };
            (call, indexes, result)
        });
        for (call, indexes, result) in join_all(calls).await {
            match result {
                Some(result) => record_responses(slices, responses, call, &indexes, result),
                None => responses.iter_mut().filter(|(index, _)| indexes.contains(index)).for_each(
                    |(_, responses)| {
                        responses.slow.insert(call.node_id);
                    },
                ),
            }
        }
    }

    async fn scan_replica(
        &self,
        slices: &[Slice],
        ScanCall { node_id, rows, epoch, .. }: ScanCall,
        indexes: &[usize],
        limit: usize,
    ) -> Result<Vec<SliceRows>, FailureCause> {
        let (coordinator, query) = (self.coordinator, self.query);
        let scan = ScanRequest {
            table: query.table,
            slices: indexes
                .iter()
                .map(|&index| SliceRequest {
                    routing: slices[index].routing.clone(),
                    from: slices[index].progress.from.clone().unwrap_or_default(),
                    limit: u32::try_from(limit).unwrap_or(u32::MAX),
                    accepts_runs: slices[index].run_mismatches < RUN_MISMATCHES_MAX,
                })
                .collect(),
            prefix: query.prefix.clone(),
            delimiter: query.delimiter.clone(),
            want: if rows == ScanDetail::Records { self.detail } else { ReadDetail::Digest },
            visibility: query.shown,
        };
        let layout = epoch.0;
        if node_id == coordinator.context.node {
            // Treat a hung local disk like a replica that does not respond.
            let scanned = coordinator.scan_local(layout, scan);
            let scanned =
                timeout_at(&*coordinator.context.clock, coordinator.deadline(), scanned).await;
            let scanned = scanned.ok_or_else(|| {
                FailureCause::Failed("the disk did not respond in time".to_owned())
            })?;
            return scanned.map_err(|reply| FailureCause::Rejected(reply.reason()));
        }
        let request = ReplicaRequest::Scan { layout, scan };
        match coordinator.call_replica(node_id, &request, Bytes::new()).await {
            Ok((ReplicaReply::Rows, attachment)) => decode_slices(attachment, indexes.len())
                .ok_or_else(|| FailureCause::Failed("malformed scan response".to_owned())),
            Ok((other, _)) => Err(FailureCause::Rejected(other.reason())),
            Err(error) => Err(error.into()),
        }
    }

    /// Resolves the rows in the key range that all responses cover.
    async fn resolve(
        &self,
        slice: &mut Slice,
        mut responses: SliceResponses,
    ) -> Result<(), ReplicationError> {
        if let Some(index) = responses.unanimous() {
            slice.progress.append(responses.from_replicas.swap_remove(index));
            return Ok(());
        }
        let mismatch_start = responses.first_mismatched_run();
        slice.run_mismatches += u8::from(mismatch_start.is_some());
        let all = responses.from_replicas.iter().chain(&responses.from_fallbacks);
        let bound: Option<Bytes> =
            all.filter_map(|rows| rows.next.clone()).chain(mismatch_start).min();
        let quorum = responses.from_replicas.len();
        let replicas = responses
            .from_replicas
            .into_iter()
            .flat_map(|rows| rows.items)
            .map(|item| (item, true));
        let from_fallbacks = responses
            .from_fallbacks
            .into_iter()
            .flat_map(|rows| rows.items)
            .map(|item| (item, false));
        let mut items: BTreeMap<(Bytes, bool), PositionGroup> = BTreeMap::new();
        for (item, from_replica) in replicas.chain(from_fallbacks) {
            let is_run = matches!(item, ScanItem::Run { .. });
            if !is_run && bound.as_ref().is_none_or(|bound| item.position() < bound) {
                let is_prefix = matches!(item, ScanItem::Prefix { .. });
                let group = items.entry((item.position().clone(), is_prefix)).or_default();
                group.replicas += usize::from(from_replica);
                group.items.push(item);
            }
        }
        let differing = items
            .iter()
            .filter(|((_, is_prefix), group)| !is_prefix && agreed_entry(group, quorum).is_none());
        let differing: Vec<Bytes> = differing.map(|((position, _), _)| position.clone()).collect();
        let mut read = self.read_differing(&slice.routing, &differing).await?;
        let mut prefix_end = None;
        for ((position, is_prefix), group) in items {
            let entry = match agreed_entry(&group, quorum) {
                Some(entry) => entry,
                None if is_prefix => {
                    self.resolve_prefix(&slice.routing, &position, &group.items).await?
                }
                None => read.remove(&position).flatten(),
            };
            if is_prefix {
                prefix_end = next_prefix(&position);
            }
            slice.progress.ready.extend(entry);
        }
        slice.progress.advance(bound, prefix_end);
        Ok(())
    }
}

impl SliceResponses {
    /// Creates an empty set of responses in which the nodes in `unavailable` count as failed.
    fn without(unavailable: &BTreeSet<NodeId>) -> Self {
        Self { failed: unavailable.clone(), ..Self::default() }
    }

    /// Returns the index of the response with records if all replicas agree, which is the common
    /// case.
    fn unanimous(&self) -> Option<usize> {
        let (first, others) = self.from_replicas.split_first()?;
        if !self.from_fallbacks.is_empty() || !others.iter().all(|other| other.agrees_with(first)) {
            return None;
        }
        self.from_replicas.iter().position(SliceRows::has_all_records)
    }

    /// Returns the start of the first tombstone run on which the responses differ. Every response
    /// lists individual rows before its runs, so a new request from that key makes progress.
    fn first_mismatched_run(&self) -> Option<Bytes> {
        let all = self.from_replicas.iter().chain(&self.from_fallbacks);
        let mut runs: Vec<_> = all.map(SliceRows::runs).collect();
        loop {
            let next: Vec<Option<&ScanItem>> = runs.iter_mut().map(Iterator::next).collect();
            let first = next.iter().flatten().map(|run| run.position()).min()?;
            if next.iter().any(|run| *run != next[0]) {
                return Some(first.clone());
            }
        }
    }

    fn has_responded(&self, node_id: NodeId) -> bool {
        self.record_source == Some(node_id) || self.digest_sources.contains(&node_id)
    }
}

fn record_responses(
    slices: &[Slice],
    responses: &mut BTreeMap<usize, SliceResponses>,
    ScanCall { node_id, rows: request, .. }: ScanCall,
    indexes: &[usize],
    result: Result<Vec<SliceRows>, FailureCause>,
) {
    match result {
        Ok(rows) => {
            for (&index, rows) in indexes.iter().zip(rows) {
                if let Some(responses) = responses.get_mut(&index) {
                    if slices[index].plan.is_owner(node_id) {
                        responses.from_replicas.push(rows);
                    } else {
                        responses.from_fallbacks.push(rows);
                    }
                    if request == ScanDetail::Records {
                        responses.record_source = Some(node_id);
                    } else {
                        responses.digest_sources.insert(node_id);
                    }
                }
            }
        }
        Err(reason) => {
            for index in indexes {
                if let Some(responses) = responses.get_mut(index) {
                    responses.failed.insert(node_id);
                    responses.reasons.push(node_id, reason.clone());
                }
            }
        }
    }
}

/// Returns the entry for a position if all replicas agree on it. `Some(None)` means that they agree
/// that the key is deleted.
fn agreed_entry(group: &PositionGroup, quorum: usize) -> Option<Option<ScanEntry>> {
    if group.replicas != quorum {
        return None;
    }
    let group = &group.items;
    let mut entry = None;
    let mut deleted = false;
    for item in group {
        match (item, &group[0]) {
            (
                ScanItem::Row { sort, digest, tombstone, record },
                ScanItem::Row { digest: first, .. },
            ) if digest == first => {
                deleted = *tombstone == Tombstone::Deleted;
                if let Some(record) = record {
                    entry = Some(ScanEntry::Row { sort: sort.clone(), record: record.clone() });
                }
            }
            (
                ScanItem::Prefix { prefix, witness, digest },
                ScanItem::Prefix { witness: first_witness, digest: first, .. },
            ) if witness == first_witness && digest == first => {
                entry = Some(ScanEntry::Prefix(prefix.clone()));
            }
            _ => return None,
        }
    }
    if deleted { Some(None) } else { entry.map(Some) }
}
