//! The state machine of one quorum read. It tracks the queried nodes and their responses, and
//! decides the result.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::StreamExt;

use crate::membership::Liveness;
use crate::tables::replica::digest::{Digest, optional_digest};
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::read::RowContents;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::{MergeEffect, RecordInfo, TableId};
use quorate_base::consensus::majority;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{
    FutureSet, Monotonic, PerNode, deadline_in, log, metrics, probe, timeout_at,
};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures, SortedMap};

use super::QuorumCoordinator;
use super::catch_up_watch::CatchUpWatch;
use super::level::{Level, ServiceLevel};
use super::plan::ReplicaPlan;
use super::read::{HeldBy, ReadReceipt, ReadResponse};
use super::response_times::RequestKind;
use super::tally::{ReadDecision, ReadTally};

static HEDGES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_hedged_reads_total",
        "Number of hedged requests sent to an additional replica because a read was slow.",
    )
});

/// A quorum read in progress.
pub(super) struct QuorumRead<'a> {
    coordinator: &'a QuorumCoordinator,
    plan: &'a ReplicaPlan,
    row: &'a RowKey,
    want: ReadDetail,
    responses: FutureSet<BoxFuture<'static, (NodeId, ReadResponse)>>,
    tally: ReadTally,
    full_responses: SortedMap<NodeId, RowContents>,
    unqueried: VecDeque<NodeId>,
    fetched: BTreeSet<NodeId>,
    in_flight: usize,
    /// The replicas that had not responded when the first hedge was sent.
    late: Vec<NodeId>,
    responded: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// The time at which queried replicas that have not responded count as down.
    unresponsive_at: Monotonic,
    /// The nodes that reported a record and have not reported its absence since.
    reported_record: BTreeSet<NodeId>,
    /// Whether a replica reported a corrupt row.
    has_corruption: bool,
    reasons: ReplicaFailures,
    /// The replicas that have rejected the read.
    watch: CatchUpWatch,
    /// Whether a new attempt can do without the replicas that have not responded.
    should_restart: bool,
}

impl<'a> QuorumRead<'a> {
    /// Starts a read by querying R nodes. The first returns the requested data, and the others
    /// return digests.
    pub(super) fn start(
        coordinator: &'a QuorumCoordinator,
        plan: &'a ReplicaPlan,
        row: &'a RowKey,
        want: ReadDetail,
    ) -> Self {
        let candidates = coordinator.ranked_candidates(plan, RequestKind::Read);
        let mut read = Self {
            coordinator,
            plan,
            row,
            want,
            responses: FutureSet::new(),
            tally: ReadTally::new(&candidates, plan.reads()),
            full_responses: SortedMap::new(),
            unqueried: candidates.into(),
            fetched: BTreeSet::new(),
            in_flight: 0,
            late: Vec::new(),
            responded: BTreeSet::new(),
            failed: BTreeSet::new(),
            unresponsive_at: coordinator.unresponsive_at(coordinator.context.clock.monotonic()),
            reported_record: BTreeSet::new(),
            has_corruption: false,
            reasons: ReplicaFailures::default(),
            watch: CatchUpWatch::default(),
            should_restart: false,
        };
        for position in 0..plan.reads() {
            read.query_next(if position == 0 { want } else { ReadDetail::Digest });
        }
        read
    }

    /// Waits until the result is certain or the quorum cannot be reached.
    pub(super) async fn run(mut self) -> Result<ReadReceipt, ReplicationError> {
        loop {
            match self.tally.decision() {
                // Replicas that appear to be down may be reachable, so query them before reporting
                // the row as absent.
                ReadDecision::Agreed | ReadDecision::Merge
                    if self.is_absence_unproven() || self.needs_more_replicas() => {}
                ReadDecision::Agreed => return Ok(self.unanimous_result()),
                ReadDecision::Merge if self.uses_paxos() => {
                    if has_bug("minority-read") {
                        return self.merged();
                    }
                    // A value held by a majority of the replicas is decided, regardless of the
                    // other responses.
                    if let Some(digest) = self.tally.held_by(majority(self.plan.owners.len())) {
                        return Ok(self.majority_result(digest));
                    }
                    if !self.await_tiebreaker().await {
                        return Err(ReplicationError::Contested);
                    }
                    continue;
                }
                ReadDecision::Merge => return self.merged(),
                ReadDecision::Impossible if has_bug("absent-for-unknown") => {
                    return Ok(self.unanimous_result());
                }
                ReadDecision::Impossible => return Err(self.quorum_error()),
                ReadDecision::Fetch(replicas) => self.fetch(replicas),
                ReadDecision::Pending => {}
            }
            // Every candidate has been queried, and the responses are not sufficient.
            if self.should_restart || (self.in_flight == 0 && !self.query_next(self.want)) {
                return Err(self.quorum_error());
            }
            self.handle_next_response(self.want).await;
        }
    }

    /// Returns whether no record was found but absence is not established. That is the case if only
    /// fallback nodes responded, if a node reported a record but could not send it, or if a corrupt
    /// row may be the only remaining copy of a write.
    fn is_absence_unproven(&self) -> bool {
        let found = self.full_responses.values().any(|contents| contents.record.is_some());
        let needed = if self.has_corruption { self.plan.reads() } else { 1 };
        !found && (!self.reported_record.is_empty() || self.replicas_responded() < needed)
    }

    /// Returns whether a replica failed or was replaced by a fallback node.
    fn is_degraded(&self) -> bool {
        !self.reasons.is_empty() || self.replicas_responded() < self.responded.len()
    }

    fn replicas_responded(&self) -> usize {
        self.responded.iter().filter(|node| self.plan.is_owner(**node)).count()
    }

    /// Returns whether the quorum depends on empty responses from fallback nodes while replicas are
    /// reachable. An empty response from a fallback node carries no information, so it counts only
    /// in place of a replica that is down.
    fn needs_more_replicas(&self) -> bool {
        let has_nothing = |node: &NodeId| {
            self.full_responses.get(node).is_some_and(|contents| contents.record.is_none())
        };
        let is_empty_fallback = |node: &&NodeId| !self.plan.is_owner(**node) && has_nothing(node);
        let empty_fallbacks = self.responded.iter().filter(is_empty_fallback).count();
        if empty_fallbacks == 0 {
            return false;
        }
        let (me, peers) = (self.coordinator.context.node, &self.coordinator.peers);
        let is_overdue = self.coordinator.context.clock.monotonic() >= self.unresponsive_at;
        let is_unresponsive = |replica: &NodeId| {
            is_overdue && !self.responded.contains(replica) && !self.unqueried.contains(replica)
        };
        let is_down = |replica: &&NodeId| {
            self.failed.contains(*replica)
                || is_unresponsive(replica)
                || (**replica != me && peers.liveness(**replica) == Liveness::Down)
        };
        let down = self.plan.owners.iter().filter(is_down).count();
        self.responded.len() - empty_fallbacks + empty_fallbacks.min(down) < self.plan.reads()
    }

    /// Returns whether differing responses require a Paxos round. On the Paxos path, a value held
    /// by a minority of the replicas may still be replaced.
    fn uses_paxos(&self) -> bool {
        let table = self.row.table;
        // A bucket that is no longer strong does not use Paxos, even for rows that Paxos once
        // decided.
        let depends_on_level = matches!(table, TableId::Objects | TableId::Versions);
        table.has_rounds() && (self.plan.level == Level::Strong || !depends_on_level)
    }

    fn hedge_delay(&self) -> Duration {
        self.coordinator.timeout_for(RequestKind::Read, &self.plan.owners)
    }

    /// Returns those of `nodes` that were queried and have not responded.
    fn awaited(&self, nodes: &[NodeId]) -> impl Iterator<Item = NodeId> {
        nodes.iter().copied().filter(|node| {
            !(self.unqueried.contains(node)
                || self.responded.contains(node)
                || self.failed.contains(node))
        })
    }

    /// Queries the next candidate. Returns false if none is left.
    fn query_next(&mut self, want: ReadDetail) -> bool {
        let Some(replica) = self.unqueried.pop_front() else { return false };
        self.query(replica, want);
        true
    }

    fn query(&mut self, replica: NodeId, want: ReadDetail) {
        self.in_flight += 1;
        self.responses.push(self.coordinator.read_replica(replica, self.plan, self.row, want));
    }

    /// Requests the full record from each of these replicas, at most once per replica.
    fn fetch(&mut self, replicas: Vec<NodeId>) {
        for replica in replicas {
            if self.fetched.insert(replica) {
                self.query(replica, self.want);
            }
        }
    }

    /// Queries one more replica after the responses differed. Returns whether a response arrived
    /// within the hedge delay.
    async fn await_tiebreaker(&mut self) -> bool {
        if !self.query_next(ReadDetail::Digest) && self.in_flight == 0 {
            return false;
        }
        let coordinator = self.coordinator;
        let clock = &*coordinator.context.clock;
        let deadline = deadline_in(clock, self.hedge_delay());
        timeout_at(clock, deadline, self.handle_next_response(ReadDetail::Digest)).await.is_some()
    }

    /// Waits for one response. If the request fails or is slow, queries one more node for `want`.
    async fn handle_next_response(&mut self, want: ReadDetail) {
        // The local replica usually responds immediately, so check for a response before starting a
        // timer.
        let arrived = if let Some(ready) = self.responses.next().now_or_never() {
            ready
        } else if self.unqueried.is_empty() && self.plan.fallbacks.is_empty() {
            let Some(ready) = self.watch.interrupt(self.responses.next()).await else {
                self.should_restart = true;
                return;
            };
            ready
        } else {
            let coordinator = self.coordinator;
            let hedge = coordinator.context.clock.sleep(self.hedge_delay());
            match select(self.responses.next(), hedge).await {
                Either::Left((ready, _)) => ready,
                Either::Right(((), _)) => {
                    if self.late.is_empty() {
                        self.late = self.awaited(&self.plan.owners).collect();
                    }
                    if self.query_next(want) {
                        HEDGES.inc();
                        probe::sometimes("a read is hedged");
                    }
                    return;
                }
            }
        };
        let Some((replica, response)) = arrived else {
            self.in_flight = 0;
            return;
        };
        self.in_flight -= 1;
        self.record_response(replica, response, want);
    }

    /// Records a response. If the request has failed, queries one more node for `want`.
    fn record_response(&mut self, replica: NodeId, response: ReadResponse, want: ReadDetail) {
        if !self.late.contains(&replica) && self.plan.is_owner(replica) {
            for overtaken in self.awaited(&self.late) {
                self.coordinator.record_lag(overtaken, RequestKind::Read);
            }
        }
        match response {
            ReadResponse::Full(contents) => {
                self.responded.insert(replica);
                if contents.record.is_none() {
                    // The node's earlier digest was of a tombstone that has since been purged.
                    self.reported_record.remove(&replica);
                }
                self.tally.whole(replica, optional_digest(contents.record.as_ref()));
                self.full_responses.insert(replica, contents);
            }
            ReadResponse::Digest(digest) => {
                self.responded.insert(replica);
                self.tally.digest(replica, digest);
                if digest.is_some() {
                    self.reported_record.insert(replica);
                } else {
                    self.full_responses.insert(replica, RowContents::default());
                }
            }
            ReadResponse::Corrupt(reason) => {
                self.has_corruption = true;
                self.fail(replica, reason);
                self.query_next(want);
            }
            ReadResponse::Failed(reason) => {
                if matches!(reason, FailureCause::Rejected(_)) {
                    self.watch.add(self.coordinator.catch_up_of(replica, self.plan, self.row));
                }
                self.fail(replica, reason);
                self.query_next(want);
            }
        }
    }

    /// Records that a node failed to return a usable response.
    fn fail(&mut self, replica: NodeId, reason: FailureCause) {
        self.responded.remove(&replica);
        self.failed.insert(replica);
        self.tally.failed(replica);
        self.reasons.push(replica, reason);
    }

    fn served(&self) -> ServiceLevel {
        ServiceLevel { level: self.plan.level, degraded: self.is_degraded() }
    }

    /// Builds the result when all responses are equal, using any full response.
    fn unanimous_result(self) -> ReadReceipt {
        let served = self.served();
        let replicas = self.replicas_responded();
        let is_majority =
            replicas == self.responded.len() && replicas >= majority(self.plan.owners.len());
        let held_by = if is_majority { HeldBy::Quorum } else { HeldBy::Minority };
        let RowContents { record, inline } =
            self.full_responses.into_values().next().unwrap_or_default();
        ReadReceipt { record, inline, held_by, served }
    }

    /// Builds the result when a majority of the replicas holds the record with this digest.
    fn majority_result(self, digest: Digest) -> ReadReceipt {
        probe::sometimes("a read ignores a replica that differs from the majority");
        let served = self.served();
        let mut full_responses = self.full_responses.into_values();
        let contents =
            full_responses.find(|contents| optional_digest(contents.record.as_ref()) == digest);
        let RowContents { record, inline } = contents.unwrap_or_default();
        ReadReceipt { record, inline, held_by: HeldBy::Quorum, served }
    }

    /// Merges differing responses and repairs the stale replicas in the background.
    fn merged(self) -> Result<ReadReceipt, ReplicationError> {
        let schema = self.coordinator.replica.schema(self.row.table)?;
        let mut merged: Option<Bytes> = None;
        for record in self.full_responses.values().filter_map(|contents| contents.record.as_ref()) {
            match schema.merge(merged.as_deref(), record).map(|merging| merging.merged) {
                Ok(MergeEffect::Changed { record, .. }) => merged = Some(record),
                Ok(MergeEffect::Unchanged) => {}
                // An undecodable record counts as no response, and must not hide the other records.
                Err(error) if self.full_responses.len() > self.plan.reads() => {
                    log::warn!(%error, "ignored a corrupt record in a read response");
                }
                Err(error) => return Err(error.into()),
            }
        }
        let mut inline = Bytes::new();
        if let Some(record) = &merged {
            let info = schema.record_info(record)?;
            if let Some(facts) = info.inline {
                let matching = self
                    .full_responses
                    .values()
                    .find(|contents| facts.crc.matches(&contents.inline));
                inline = matching.map(|contents| contents.inline.clone()).unwrap_or_default();
            }
            self.repair(record, &inline, &info);
        }
        let (held_by, served) = (HeldBy::Minority, self.served());
        Ok(ReadReceipt { record: merged, inline, held_by, served })
    }

    /// Updates the replicas that lack `record`, unless its own write is probably still on its way to them.
    fn repair(&self, record: &Bytes, inline: &Bytes, info: &RecordInfo) {
        let (coordinator, plan) = (self.coordinator, self.plan);
        let age = coordinator.context.now().millis().abs_diff(info.stamp.time.millis());
        if Duration::from_millis(age) < coordinator.write_timeout(&plan.owners) {
            return;
        }
        if self.want == ReadDetail::RecordAndBytes || info.inline.is_none() {
            let stale = self.tally.stale(optional_digest(Some(record)));
            coordinator.spawn_read_repair(plan, self.row, record, inline, &stale);
        } else {
            coordinator.reread_for_repair(self.row, usize::from(plan.n), plan.level);
        }
    }

    fn quorum_error(&self) -> ReplicationError {
        self.plan.read_error(
            self.full_responses.len(),
            &self.reasons.render(&self.coordinator.peers.names()),
        )
    }
}
