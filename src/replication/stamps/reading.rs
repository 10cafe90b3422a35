//! The state machine of one quorum read. It tracks the queried nodes and their responses, and
//! decides the result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::consensus::majority;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{Monotonic, deadline_in, metrics, probe, timeout_at};
use crate::membership::Liveness;
use crate::replication::copy::digest::{Digest, digest_of_held};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::held::HeldRow;
use crate::replication::copy::message::Want;
use crate::replication::copy::table::{Merged, RowKey, TableId};
use crate::types::{FailureCause, NodeId, ReplicaFailures};

use super::Stamps;
use super::level::{Level, Served};
use super::plan::ReplicaPlan;
use super::read::{HeldBy, ReadReceipt, Told};
use super::tally::{ReadDecision, ReadTally};

static HEDGES: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_hedged_reads_total",
        "Number of hedged requests sent to an additional replica because a read was slow.",
    )
});

/// A quorum read in progress.
pub(super) struct Reading<'a> {
    stamps: &'a Stamps,
    plan: &'a ReplicaPlan,
    row: &'a RowKey,
    want: Want,
    answers: FuturesUnordered<BoxFuture<'static, (NodeId, Told)>>,
    tally: ReadTally,
    whole: BTreeMap<NodeId, HeldRow>,
    waiting: VecDeque<NodeId>,
    fetched: BTreeSet<NodeId>,
    under_way: usize,
    heard: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    /// The time at which queried replicas that have not responded count as down.
    silent_from: Monotonic,
    /// The nodes that reported a record and have not reported its absence since.
    told_of_one: BTreeSet<NodeId>,
    /// Whether a replica reported a corrupt row.
    has_damage: bool,
    reasons: ReplicaFailures,
}

impl<'a> Reading<'a> {
    /// Starts a read by querying R nodes. The first returns the requested data, and the others
    /// return digests.
    pub(super) fn begin(
        stamps: &'a Stamps,
        plan: &'a ReplicaPlan,
        row: &'a RowKey,
        want: Want,
    ) -> Self {
        let candidates = plan.candidates(stamps.site.node, &*stamps.peers);
        let mut reading = Self {
            stamps,
            plan,
            row,
            want,
            answers: FuturesUnordered::new(),
            tally: ReadTally::new(&candidates, plan.reads()),
            whole: BTreeMap::new(),
            waiting: candidates.into(),
            fetched: BTreeSet::new(),
            under_way: 0,
            heard: BTreeSet::new(),
            failed: BTreeSet::new(),
            silent_from: stamps.silent_from(stamps.site.clock.monotonic()),
            told_of_one: BTreeSet::new(),
            has_damage: false,
            reasons: ReplicaFailures::default(),
        };
        for position in 0..plan.reads() {
            reading.ask_next(if position == 0 { want } else { Want::Digest });
        }
        reading
    }

    /// Waits until the result is certain or the quorum cannot be reached.
    pub(super) async fn decided(mut self) -> Result<ReadReceipt, ReplicationError> {
        loop {
            match self.tally.decision() {
                // Replicas that appear to be down may be reachable, so query them before reporting
                // the row as absent.
                ReadDecision::Agreed | ReadDecision::Merge
                    if self.is_hollow() || self.lacks_owners() => {}
                ReadDecision::Agreed => return Ok(self.agreed()),
                ReadDecision::Merge if self.is_by_rounds() => {
                    if is_planted(Mutation::MinorityRead) {
                        return self.merged();
                    }
                    // A value held by a majority of the replicas is decided, regardless of the
                    // other responses.
                    if let Some(digest) = self.tally.held_by(majority(self.plan.owners.len())) {
                        return Ok(self.held_by_most(digest));
                    }
                    if !self.hear_another().await {
                        return Err(ReplicationError::Contested);
                    }
                    continue;
                }
                ReadDecision::Merge => return self.merged(),
                ReadDecision::Impossible if is_planted(Mutation::AbsentForUnknown) => {
                    return Ok(self.agreed());
                }
                ReadDecision::Impossible => return Err(self.too_few()),
                ReadDecision::Fetch(owners) => self.fetch(owners),
                ReadDecision::Pending => {}
            }
            // Every candidate has been queried, and the responses are not sufficient.
            if self.under_way == 0 && !self.ask_next(self.want) {
                return Err(self.too_few());
            }
            self.take_answer(self.want).await;
        }
    }

    /// Returns whether no record was found but absence is not established. That is the case if only
    /// fallback nodes responded, if a node reported a record but could not send it, or if a corrupt
    /// row may be the only remaining copy of a write.
    fn is_hollow(&self) -> bool {
        let found = self.whole.values().any(|held| held.record.is_some());
        let needed = if self.has_damage { self.plan.reads() } else { 1 };
        !found && (!self.told_of_one.is_empty() || self.owners_heard() < needed)
    }

    /// Returns whether a replica failed or was replaced by a fallback node.
    fn is_degraded(&self) -> bool {
        !self.reasons.is_empty() || self.owners_heard() < self.heard.len()
    }

    fn owners_heard(&self) -> usize {
        self.heard.iter().filter(|node| self.plan.is_owner(**node)).count()
    }

    /// Returns whether the quorum depends on empty responses from fallback nodes while replicas are
    /// reachable. An empty response from a fallback node carries no information, so it counts only
    /// in place of a replica that is down.
    fn lacks_owners(&self) -> bool {
        let has_nothing =
            |node: &NodeId| self.whole.get(node).is_some_and(|held| held.record.is_none());
        let knows_nothing = |node: &&NodeId| !self.plan.is_owner(**node) && has_nothing(node);
        let ignorant = self.heard.iter().filter(knows_nothing).count();
        if ignorant == 0 {
            return false;
        }
        let (me, peers) = (self.stamps.site.node, &self.stamps.peers);
        let is_silent = self.stamps.site.clock.monotonic() >= self.silent_from;
        let says_nothing = |owner: &NodeId| {
            is_silent && !self.heard.contains(owner) && !self.waiting.contains(owner)
        };
        let is_away = |owner: &&NodeId| {
            self.failed.contains(*owner)
                || says_nothing(owner)
                || (**owner != me && peers.liveness(**owner) == Liveness::Down)
        };
        let away = self.plan.owners.iter().filter(is_away).count();
        self.heard.len() - ignorant + ignorant.min(away) < self.plan.reads()
    }

    /// Returns whether differing responses require a Paxos round. On the Paxos path, a value held
    /// by a minority of the replicas may still be replaced.
    fn is_by_rounds(&self) -> bool {
        let table = self.row.table;
        // A bucket that is no longer strong does not use Paxos, even for rows that Paxos once
        // decided.
        let is_of_level = matches!(table, TableId::Objects | TableId::Versions);
        table.has_rounds() && (self.plan.level == Level::Strong || !is_of_level)
    }

    /// Queries the next candidate. Returns false if none is left.
    fn ask_next(&mut self, want: Want) -> bool {
        let Some(owner) = self.waiting.pop_front() else { return false };
        self.ask(owner, want);
        true
    }

    fn ask(&mut self, owner: NodeId, want: Want) {
        self.under_way += 1;
        self.answers.push(self.stamps.ask_owner(owner, self.plan, self.row, want));
    }

    /// Requests the full record from each of these replicas, at most once per replica.
    fn fetch(&mut self, owners: Vec<NodeId>) {
        for owner in owners {
            if self.fetched.insert(owner) {
                self.ask(owner, self.want);
            }
        }
    }

    /// Queries one more replica after the responses differed. Returns whether a response arrived
    /// within the hedge delay.
    async fn hear_another(&mut self) -> bool {
        if !self.ask_next(Want::Digest) && self.under_way == 0 {
            return false;
        }
        let stamps = self.stamps;
        let clock = &*stamps.site.clock;
        let deadline = deadline_in(clock, stamps.patience.hedge);
        timeout_at(clock, deadline, self.take_answer(Want::Digest)).await.is_some()
    }

    /// Waits for one response. If the request fails or is slow, queries one more node for `want`.
    async fn take_answer(&mut self, want: Want) {
        // The local replica usually responds immediately, so check for a response before starting a
        // timer.
        let arrived = if let Some(answer) = self.answers.next().now_or_never() {
            answer
        } else if self.waiting.is_empty() && self.plan.fallbacks.is_empty() {
            self.answers.next().await
        } else {
            let stamps = self.stamps;
            let hedge = stamps.site.clock.sleep(stamps.patience.hedge);
            match select(self.answers.next(), hedge).await {
                Either::Left((answer, _)) => answer,
                Either::Right(((), _)) => {
                    if self.ask_next(want) {
                        HEDGES.inc();
                        probe::sometimes("a read is hedged");
                    }
                    return;
                }
            }
        };
        let Some((owner, told)) = arrived else {
            self.under_way = 0;
            return;
        };
        self.under_way -= 1;
        match told {
            Told::Whole(held) => {
                self.heard.insert(owner);
                if held.record.is_none() {
                    // The node's earlier digest was of a tombstone that has since been purged.
                    self.told_of_one.remove(&owner);
                }
                self.tally.whole(owner, digest_of_held(held.record.as_ref()));
                self.whole.insert(owner, held);
            }
            Told::Digest(digest) => {
                self.heard.insert(owner);
                self.tally.digest(owner, digest);
                if digest.is_some() {
                    self.told_of_one.insert(owner);
                } else {
                    self.whole.insert(owner, HeldRow::default());
                }
            }
            Told::Damaged(reason) => {
                self.has_damage = true;
                self.fail(owner, reason);
                self.ask_next(want);
            }
            Told::Failed(reason) => {
                self.fail(owner, reason);
                self.ask_next(want);
            }
        }
    }

    /// Records that a node failed to return a usable response.
    fn fail(&mut self, owner: NodeId, reason: FailureCause) {
        self.heard.remove(&owner);
        self.failed.insert(owner);
        self.tally.failed(owner);
        self.reasons.push(owner, reason);
    }

    fn served(&self) -> Served {
        Served { level: self.plan.level, degraded: self.is_degraded() }
    }

    /// Builds the result when all responses are equal, using any full response.
    fn agreed(self) -> ReadReceipt {
        let served = self.served();
        let owners = self.owners_heard();
        let by_most = owners == self.heard.len() && owners >= majority(self.plan.owners.len());
        let held_by = if by_most { HeldBy::Quorum } else { HeldBy::Minority };
        let HeldRow { record, inline } = self.whole.into_values().next().unwrap_or_default();
        ReadReceipt { record, inline, held_by, served }
    }

    /// Builds the result when a majority of the replicas holds the record with this digest.
    fn held_by_most(self, digest: Digest) -> ReadReceipt {
        probe::sometimes("a read ignores a replica that differs from the majority");
        let served = self.served();
        let mut whole = self.whole.into_values();
        let held = whole.find(|held| digest_of_held(held.record.as_ref()) == digest);
        let HeldRow { record, inline } = held.unwrap_or_default();
        ReadReceipt { record, inline, held_by: HeldBy::Quorum, served }
    }

    /// Merges differing responses and repairs the stale replicas in the background.
    fn merged(self) -> Result<ReadReceipt, ReplicationError> {
        let schema = self.stamps.replica.schema(self.row.table)?;
        let mut merged: Option<Bytes> = None;
        for record in self.whole.values().filter_map(|held| held.record.as_ref()) {
            match schema.merge(merged.as_deref(), record).map(|merging| merging.merged) {
                Ok(Merged::Changed { record, .. }) => merged = Some(record),
                Ok(Merged::Unchanged) => {}
                // An undecodable record counts as no response, and must not hide the other records.
                Err(error) if self.whole.len() > self.plan.reads() => {
                    tracing::warn!(%error, "ignored a corrupt record in a read response");
                }
                Err(error) => return Err(error.into()),
            }
        }
        let mut inline = Bytes::new();
        if let Some(record) = &merged
            && let Some(facts) = schema.facts(record)?.inline
        {
            let matching = self.whole.values().find(|held| facts.crc.matches(&held.inline));
            inline = matching.map(|held| held.inline.clone()).unwrap_or_default();
        }
        if self.want == Want::RecordAndBytes {
            let stale = self.tally.stale(digest_of_held(merged.as_ref()));
            if let Some(record) = &merged {
                self.stamps.repair(self.plan, self.row, record, &inline, &stale);
            }
        } else {
            self.stamps.repair_with_bytes(self.row, usize::from(self.plan.n), self.plan.level);
        }
        let (held_by, served) = (HeldBy::Minority, self.served());
        Ok(ReadReceipt { record: merged, inline, held_by, served })
    }

    fn too_few(&self) -> ReplicationError {
        self.plan.unread(self.whole.len(), &self.reasons.render(&self.stamps.peers.names()))
    }
}
