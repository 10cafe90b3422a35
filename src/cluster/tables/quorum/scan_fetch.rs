//! The requests of a [scan](super::scan), which collect a quorum of responses for each slice.
//!
//! # Failure handling
//! - *A replica is slow.* Another node is asked as well, and the first quorum is used.
//! - *A replica has missed many writes.* Reading each differing key would take far longer than the
//!   scan. One more replica is asked instead, and the quorum with the fewest differences is used.
//!
//! In both cases, the following scans ask that replica last. While a slice waits for a slow replica, it
//! also repeats its request to a joining replica, which may have caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::{
    ReadDetail, ReplicaReply, ReplicaRequest, ScanRequest, SliceRequest,
};
use crate::tables::replica::scan_codec::{ScanItem, SliceRows, decode_slices};
use crate::tables::replica::table::TableId;
use quorate_base::consensus::majority;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::ring::Epoch;
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures, SortedMap};

use super::plan::ReplicaPlan;
use super::response_times::RequestKind;
use super::scan::{PageScan, Slice};

/// The number of tombstone run mismatches after which a slice stops requesting runs. Each mismatch
/// wastes a scan over many rows. A single differing row causes fewer mismatches than this.
const RUN_MISMATCHES_MAX: u8 = 3;

/// The number of differing keys up to which individual reads are cheaper than another scan.
const DIFFERENCES_MAX: usize = 16;

/// The wait for that scan, in hedge delays. The alternative takes many round trips.
const TIEBREAKER_DELAYS: u32 = 4;

/// The kind of data requested from a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ScanDetail {
    Digests,
    Records,
}

/// One request to a node. It covers all slices that need the same parameters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ScanCall {
    node_id: NodeId,
    rows: ScanDetail,
    /// The partition epoch of those slices.
    epoch: Epoch,
}

/// Requests, each with the indexes of its slices.
type Calls = BTreeMap<ScanCall, Vec<usize>>;
type CallResult = (ScanCall, Vec<usize>, Result<Vec<SliceRows>, FailureCause>);
/// The responses by the index of their slice.
type Responses = BTreeMap<usize, SliceResponses>;

/// The responses of one quorum for one slice.
#[derive(Default)]
pub(super) struct SliceResponses {
    /// The responses from replicas.
    pub(super) from_replicas: Vec<SliceRows>,
    /// The sender of each of those responses.
    replicas: Vec<NodeId>,
    /// The responses from fallback nodes, which contain only hinted rows.
    pub(super) from_fallbacks: Vec<SliceRows>,
    pub(super) failed: BTreeSet<NodeId>,
    asked: SortedMap<NodeId, ScanDetail>,
    pending: BTreeSet<NodeId>,
    /// The pending nodes that have exceeded the hedge delay.
    late: BTreeSet<NodeId>,
    /// The failed replicas that did not count toward quorums yet.
    joining: Vec<NodeId>,
    /// Whether the scan continues without a quorum, because no node is left to ask.
    is_partial: bool,
    reasons: ReplicaFailures,
}

impl PageScan<'_> {
    /// Fetches up to `limit` further rows of each slice in `behind` from a quorum.
    pub(super) async fn fetch(
        &self,
        slices: &[Slice],
        behind: &[usize],
        limit: usize,
    ) -> Result<Responses, ReplicationError> {
        let (clock, mut responses) = (&*self.coordinator.context.clock, Responses::new());
        let mut delay = Duration::ZERO;
        for &index in behind {
            let Slice { plan, unavailable, .. } = &slices[index];
            responses.entry(index).or_default().failed.clone_from(unavailable);
            delay = delay.max(self.coordinator.timeout_for(RequestKind::Scan, &plan.owners));
        }
        let (mut requests, repeat_until) = (FuturesUnordered::new(), self.coordinator.deadline());
        while responses.iter().any(|(index, it)| self.missing(&slices[*index].plan, it) > 0) {
            let mut calls = Calls::new();
            for (&index, responses) in &mut responses {
                for call in self.next_calls(&slices[index].plan, responses)? {
                    calls.entry(call).or_default().push(index);
                }
            }
            for (call, indexes) in calls {
                requests.push(self.send(slices, call, indexes, limit));
            }
            match timeout_at(clock, deadline_in(clock, delay), requests.next()).await.flatten() {
                Some(result) => record_result(slices, &mut responses, result),
                None => {
                    responses.values_mut().for_each(|it| it.late.clone_from(&it.pending));
                    if clock.monotonic() < repeat_until {
                        responses.values_mut().for_each(SliceResponses::forget_joining);
                    }
                }
            }
        }
        for &node in responses.values().flat_map(|it| &it.late) {
            self.coordinator.record_lag(node, RequestKind::Scan);
        }
        let differing: usize = responses.values().map(|it| it.differences(None)).sum();
        if differing > DIFFERENCES_MAX {
            for (call, indexes) in self.tiebreakers(slices, &responses) {
                requests.push(self.send(slices, call, indexes, limit));
            }
            let until = deadline_in(clock, delay * TIEBREAKER_DELAYS);
            while let Some(result) = timeout_at(clock, until, requests.next()).await.flatten() {
                record_result(slices, &mut responses, result);
            }
            for (&index, responses) in &mut responses {
                self.drop_outlier(&slices[index].plan, responses);
            }
        }
        Ok(responses)
    }

    /// Returns the number of replicas for which a fallback node may count. A fallback node holds
    /// only hinted rows, so it counts only in place of a replica that is down.
    fn unavailable(&self, plan: &ReplicaPlan, responses: &SliceResponses) -> usize {
        let is_down =
            |node: &&NodeId| responses.failed.contains(*node) || !self.coordinator.is_live(**node);
        plan.owners.iter().filter(is_down).count()
    }

    /// Returns the number of responses that the quorum lacks. It must include at least one replica.
    fn missing(&self, plan: &ReplicaPlan, responses: &SliceResponses) -> usize {
        if responses.is_partial {
            return 0;
        }
        let replicas = responses.from_replicas.len();
        let fallbacks = responses.from_fallbacks.len().min(self.unavailable(plan, responses));
        plan.reads().saturating_sub(replicas + fallbacks).max(usize::from(replicas == 0))
    }

    /// Returns the nodes that may still be asked, in order of preference.
    fn unasked(&self, plan: &ReplicaPlan, responses: &SliceResponses) -> Vec<NodeId> {
        let mut nodes = self.coordinator.ranked_candidates(plan, RequestKind::Scan);
        nodes
            .retain(|node| !responses.failed.contains(node) && !responses.asked.contains_key(node));
        nodes
    }

    /// Returns the requests that one slice needs in addition to those that are expected in time.
    fn next_calls(
        &self,
        plan: &ReplicaPlan,
        responses: &mut SliceResponses,
    ) -> Result<Vec<ScanCall>, ReplicationError> {
        let missing = self.missing(plan, responses);
        let wanted = missing.saturating_sub(responses.pending.len() - responses.late.len());
        if wanted == 0 {
            return Ok(Vec::new());
        }
        let fallbacks_max = self.unavailable(plan, responses).min(plan.reads());
        let mut candidates = self.unasked(plan, responses);
        candidates
            .retain(|it| plan.is_owner(*it) || responses.from_fallbacks.len() < fallbacks_max);
        if let Some(gaps) = self.rows.gaps() {
            if responses.pending.is_empty() && candidates.is_empty() {
                responses.is_partial = true;
                gaps.record();
            }
        } else if responses.pending.is_empty()
            && (candidates.len() < missing
                || plan.owners.iter().all(|it| responses.failed.contains(it)))
        {
            let reasons = responses.reasons.render(&self.coordinator.peers.names());
            return Err(plan.read_error(responses.from_replicas.len(), &reasons));
        }
        let calls = candidates.into_iter().take(wanted).map(|node_id| {
            let rows =
                if responses.expects_records() { ScanDetail::Digests } else { ScanDetail::Records };
            responses.asked.insert(node_id, rows);
            responses.pending.insert(node_id);
            ScanCall { node_id, rows, epoch: plan.replica_set.epoch() }
        });
        Ok(calls.collect())
    }

    /// Returns a request to one more replica for each slice whose responses leave keys unresolved.
    fn tiebreakers(&self, slices: &[Slice], responses: &Responses) -> Calls {
        let mut calls = Calls::new();
        for (&index, responses) in responses.iter().filter(|(_, it)| it.differences(None) > 0) {
            let plan = &slices[index].plan;
            let is_usable = |node: &NodeId| plan.is_owner(*node) && self.coordinator.is_live(*node);
            if let Some(node_id) = self.unasked(plan, responses).into_iter().find(is_usable) {
                let call = ScanCall {
                    node_id,
                    rows: ScanDetail::Records,
                    epoch: plan.replica_set.epoch(),
                };
                calls.entry(call).or_default().push(index);
            }
        }
        calls
    }

    /// Discards the response that differs most, if the others are both a quorum and a majority.
    fn drop_outlier(&self, plan: &ReplicaPlan, responses: &mut SliceResponses) {
        let count = responses.from_replicas.len();
        // An upload's parts are scanned with more than their quorum to find rows that few replicas have.
        if count <= plan.reads().max(majority(plan.owners.len()))
            || self.query.table == TableId::Uploads
        {
            return;
        }
        let best = (0..count).map(|index| (responses.differences(Some(index)), index)).min();
        let Some((_, index)) = best.filter(|it| it.0 < responses.differences(None)) else { return };
        responses.from_replicas.remove(index);
        let outlier = responses.replicas.remove(index);
        self.coordinator.record_lag(outlier, RequestKind::Scan);
    }

    async fn send(
        &self,
        slices: &[Slice],
        call: ScanCall,
        indexes: Vec<usize>,
        limit: usize,
    ) -> CallResult {
        let clock = &*self.coordinator.context.clock;
        let timer = self.coordinator.time_request(call.node_id, RequestKind::Scan);
        let request = self.scan_replica(slices, call, &indexes, limit);
        let result = if slices.iter().all(|slice| slice.plan.fallbacks.is_empty()) {
            request.await
        } else {
            let until = self.coordinator.unresponsive_at(clock.monotonic());
            timeout_at(clock, until, request).await.unwrap_or(Err(FailureCause::TimedOut))
        };
        (call, indexes, timer.stop(result, Result::is_ok))
    }

    async fn scan_replica(
        &self,
        slices: &[Slice],
        ScanCall { node_id, rows, epoch }: ScanCall,
        indexes: &[usize],
        limit: usize,
    ) -> Result<Vec<SliceRows>, FailureCause> {
        let (coordinator, query) = (self.coordinator, self.query);
        let scan = ScanRequest {
            table: query.table,
            indexed: self.rows.is_indexed(),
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
            return scanned.map_err(|reply| rejection(&reply));
        }
        let request = ReplicaRequest::Scan { layout, scan };
        match coordinator.call_replica(node_id, &request, Bytes::new()).await {
            Ok((ReplicaReply::Rows, attachment)) => decode_slices(attachment, indexes.len())
                .ok_or_else(|| FailureCause::Failed("malformed scan response".to_owned())),
            Ok((other, _)) => Err(rejection(&other)),
            Err(error) => Err(error.into()),
        }
    }
}

impl SliceResponses {
    /// Allows another request to each joining replica.
    fn forget_joining(&mut self) {
        for node in self.joining.drain(..) {
            self.failed.remove(&node);
            self.asked.remove(&node);
        }
    }

    /// Returns whether a node has sent records, or is expected to send them in time.
    fn expects_records(&self) -> bool {
        self.asked.iter().any(|(node, rows)| {
            *rows == ScanDetail::Records && !self.failed.contains(node) && !self.late.contains(node)
        })
    }

    /// Returns the number of positions that would need an individual read if the response with the
    /// index `without` were discarded.
    fn differences(&self, without: Option<usize>) -> usize {
        if without.is_none() && self.unanimous().is_some() {
            return 0;
        }
        let kept = self.from_replicas.iter().enumerate().filter(|it| Some(it.0) != without);
        let kept: Vec<&SliceRows> = kept.map(|(_, rows)| rows).collect();
        let bound = self.from_replicas.iter().filter_map(|rows| rows.next.as_ref()).min();
        let mut groups: BTreeMap<&Bytes, Vec<&ScanItem>> = BTreeMap::new();
        for item in kept.iter().flat_map(|rows| &rows.items) {
            groups.entry(item.position()).or_default().push(item);
        }
        let has_records = kept.iter().any(|rows| rows.has_all_records());
        groups.retain(|position, items| {
            let agree =
                items.len() == kept.len() && items.iter().all(|it| it.agrees_with(items[0]));
            bound.is_none_or(|bound| *position < bound) && !(agree && has_records)
        });
        groups.len()
    }

    /// Returns the index of the response with records if all replicas agree, which is the common
    /// case.
    pub(super) fn unanimous(&self) -> Option<usize> {
        let (first, others) = self.from_replicas.split_first()?;
        if !self.from_fallbacks.is_empty() || !others.iter().all(|other| other.agrees_with(first)) {
            return None;
        }
        self.from_replicas.iter().position(SliceRows::has_all_records)
    }

    /// Returns the start of the first tombstone run on which the responses differ. Every response
    /// lists individual rows before its runs, so a new request from that key makes progress.
    pub(super) fn first_mismatched_run(&self) -> Option<Bytes> {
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
}

fn rejection(reply: &ReplicaReply) -> FailureCause {
    match reply {
        ReplicaReply::Rebuilding => FailureCause::Rebuilding,
        other => FailureCause::Rejected(other.reason()),
    }
}

fn record_result(slices: &[Slice], responses: &mut Responses, (call, indexes, result): CallResult) {
    let (node, mut result) = (call.node_id, result.map(Vec::into_iter));
    for index in indexes {
        let responses = responses.entry(index).or_default();
        responses.pending.remove(&node);
        responses.late.remove(&node);
        match &mut result {
            Ok(rows) if slices[index].plan.is_owner(node) => {
                responses.from_replicas.extend(rows.next());
                responses.replicas.push(node);
            }
            Ok(rows) => responses.from_fallbacks.extend(rows.next()),
            Err(reason) => {
                responses.failed.insert(node);
                // A fallback node counts in place of a failed replica, so that failure must stand.
                if *reason == FailureCause::Rebuilding && slices[index].plan.fallbacks.is_empty() {
                    responses.joining.push(node);
                }
                responses.reasons.push(node, reason.clone());
            }
        }
    }
}
