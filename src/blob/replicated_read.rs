//! The read of a replicated extent. It streams from one replica, and asks another one if a chunk
//! fails or is late. The node that delivers that chunk first also serves the following chunks.
//!
//! # Invariants
//!
//! 1. A hedge does not cancel the earlier request, so it never makes a read slower or fail.
//! 2. A read fails only after every source has failed twice for the same chunk.

use std::ops::Range;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use prometheus::IntCounterVec;

use quorate_base::env::{Clock, Monotonic, PerNode, log, metrics};
use quorate_base::types::{FailureCause, NodeId, ReplicaFailures, SortSmall, SortedSet};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::ReplicaPlan;
use quorate_store::CheckedChunk;

use super::error::BlobError;
use super::extent::LOCAL_SLOT;
use super::flow_control::credit_limit;
use super::hedging::HedgePolicy;
use super::read_load::ReadLoad;
use super::replica_stream::{Link, ReplicaSource, ReplicaStream, SourceError};
use super::sink::{ReadProgress, Sink};
use super::wire::STALL_MAX;

/// Number of times that every source is asked for a chunk before a read fails.
const READ_ROUNDS: usize = 2;

/// Number of chunks over which the pace of a peer is measured. It spans two disk reads.
const PACE_CHUNKS: u32 = 8;

static HEDGES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_hedged_body_reads_total",
        "Number of hedges for late chunks of replicated bodies. The result label is won (the \
         additional replica answered first), lost, or denied (the budget was used up).",
        &["result"],
    )
});

/// A pending request for a chunk.
#[derive(Clone, Copy)]
struct Attempt {
    node: NodeId,
    started: Monotonic,
}

/// The requests for one chunk.
#[derive(Default)]
struct Race {
    pending: Vec<Attempt>,
    hedges: Vec<NodeId>,
    was_denied: bool,
    /// One entry for each failed request.
    failed: Vec<NodeId>,
    failures: ReplicaFailures,
    /// The nodes that reported the chunk as absent or corrupt.
    lacking: SortedSet<NodeId>,
}

impl Race {
    fn is_pending(&self, node: NodeId) -> bool {
        self.pending.iter().any(|attempt| attempt.node == node)
    }

    /// Returns the first of `sources` that is not pending and has failed least often.
    fn next_source(&self, sources: &[NodeId]) -> Option<NodeId> {
        let failures = |node: &NodeId| self.failed.iter().filter(|it| *it == node).count();
        let idle = sources.iter().copied().filter(|node| !self.is_pending(*node));
        idle.min_by_key(failures).filter(|node| failures(node) < READ_ROUNDS)
    }

    fn record_failure(&mut self, node: NodeId, error: SourceError) {
        self.pending.retain(|attempt| attempt.node != node);
        self.failed.push(node);
        if !matches!(error, SourceError::Failed(_)) {
            self.lacking.insert(node);
        }
        let cause = match error {
            SourceError::Damaged(reason) => FailureCause::Corrupt(reason),
            error => FailureCause::Failed(error.to_string()),
        };
        self.failures.push(node, cause);
    }
}

/// A read of one replicated extent.
pub(super) struct ReplicatedRead<'a> {
    source: ReplicaSource<'a>,
    clock: &'a dyn Clock,
    policy: &'a Mutex<HedgePolicy>,
    load: &'a ReadLoad,
    plan: ReplicaPlan,
    /// The nodes to ask, in order: the replicas, and then fallback nodes and former replicas. A
    /// node that fails or is overtaken moves to the end.
    sources: Vec<NodeId>,
    /// The live replicas other than this node.
    rivals: Vec<NodeId>,
    /// The number of chunks in the current measurement of the pace, and the total wait for them.
    waited: (u32, Duration),
}

impl<'a> ReplicatedRead<'a> {
    /// Plans the read of an extent that has `n` replicas.
    pub(super) fn new(
        source: ReplicaSource<'a>,
        policy: &'a Mutex<HedgePolicy>,
        load: &'a ReadLoad,
        n: usize,
    ) -> Result<Self, BlobError> {
        let ReplicaSource { context, placed, .. } = source;
        let n = placed.extent.owners(n);
        let (me, peers) = (context.local_node(), &**context.coordinator.peers());
        let (plan, clock) =
            (context.plan(&placed.routing, n)?, &*context.coordinator.context().clock);
        let is_offline = context.segments.is_out(placed.extent.id, LOCAL_SLOT);
        let (mut sources, now) = (plan.nearest_first(me, peers), clock.monotonic());
        let mut rivals = context.live_nodes(&sources);
        rivals.retain(|node| *node != me);
        sources.sort_by_cached_key(|&node| {
            let is_down = node != me && peers.liveness(node) == Liveness::Down;
            let is_straggler = node != me && context.stragglers.avoids(node, now);
            let policy = policy.lock();
            let is_slow = policy.avoids(node, now) || policy.is_outpaced(node, &rivals, now);
            (node == me && is_offline, is_down, is_slow || is_straggler, Link::to(context, node))
        });
        sources.extend(context.secondary_sources(&plan, n));
        policy.lock().count_read();
        Ok(Self { source, clock, policy, load, plan, sources, rivals, waited: (0, Duration::ZERO) })
    }

    /// Sends `range` of the extent to `sink`. Returns false if the sink stops accepting chunks.
    pub(super) async fn deliver(
        mut self,
        range: Range<u64>,
        sink: &mut Sink<'_>,
    ) -> Result<bool, BlobError> {
        let extent = self.source.placed.extent;
        let (mut progress, mut current) = (ReadProgress::new(extent, range), None);
        while progress.next().is_some() {
            let (stream, chunk) = self.next_chunk(current.take(), &progress, sink).await?;
            let leaves = matches!(sink, Sink::Client(_))
                && self.is_outpaced(stream.node)
                && progress.chunks().len() > PACE_CHUNKS as usize;
            if leaves {
                self.demote(stream.node);
            } else {
                current = Some(stream);
            }
            let forwarded = progress.forward(chunk, sink).await;
            if !forwarded.map_err(|reason| BlobError::Unreadable { extent: extent.id, reason })? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Ends a complete measurement of the pace of `node`, and returns whether to try another peer.
    fn is_outpaced(&mut self, node: NodeId) -> bool {
        if self.waited.0 < PACE_CHUNKS || !self.rivals.contains(&node) {
            return false;
        }
        let (chunks, wait) = std::mem::take(&mut self.waited);
        let (mut policy, now) = (self.policy.lock(), self.clock.monotonic());
        // The pace of a sibling mostly reflects the load on this process.
        if Link::to(self.source.context, node) == Link::Network {
            policy.record_pace(node, wait / chunks, now);
        }
        let is_outpaced = policy.is_outpaced(node, &self.rivals, now);
        // A download leaves each peer at most once.
        self.rivals.retain(|rival| !is_outpaced || *rival != node);
        is_outpaced
    }

    /// Returns the next chunk, and the stream that delivered it.
    async fn next_chunk(
        &mut self,
        mut next: Option<ReplicaStream>,
        progress: &ReadProgress,
        sink: &Sink<'_>,
    ) -> Result<(ReplicaStream, CheckedChunk), BlobError> {
        let (source, chunks, is_first) = (self.source, progress.chunks(), next.is_none());
        if let Some(stream) = &mut next {
            stream.wait_for_sink(chunks.clone(), sink).await;
        } else {
            let limit = credit_limit(chunks.start, &chunks, sink).await;
            next = self.sources.first().map(|node| ReplicaStream::new(*node, limit));
        }
        let (mut race, mut requests) = (Race::default(), FuturesUnordered::new());
        loop {
            if let Some(mut stream) = next.take() {
                race.pending.push(Attempt { node: stream.node, started: self.clock.monotonic() });
                requests.push(async move { (stream.next(source, progress).await, stream) });
            }
            let delay = self.policy.lock().delay();
            let node = match self.load.await_response(requests.next(), delay, || delay).await {
                Some(Some((Ok(chunk), stream))) => {
                    // Most later chunks were read ahead, so their latency says nothing about disks.
                    if is_first || race.pending.len() > 1 || race.was_denied {
                        self.record_winner(&race, stream.node);
                    }
                    self.waited = match race.pending.first() {
                        Some(first)
                            if !is_first && first.node == stream.node && race.failed.is_empty() =>
                        {
                            let wait = self.clock.monotonic().since(first.started);
                            (self.waited.0 + 1, self.waited.1 + wait)
                        }
                        _ => (0, Duration::ZERO),
                    };
                    return Ok((stream, chunk));
                }
                Some(Some((Err(error), ReplicaStream { node, .. }))) => {
                    log::debug!(extent = %source.placed.extent.id, %node, %error, "extent read failed on one node; trying the next");
                    race.record_failure(node, error);
                    self.demote(node);
                    race.next_source(&self.sources)
                }
                Some(None) => return Err(self.read_error(&race)),
                None => self.additional_source(&mut race, sink),
            };
            let limit = chunks.start.saturating_add(sink.capacity(0).await.max(1)).min(chunks.end);
            next = node.map(|node| ReplicaStream::new(node, limit));
        }
    }

    /// Returns a node to ask because the pending requests are late.
    fn additional_source(&self, race: &mut Race, sink: &Sink<'_>) -> Option<NodeId> {
        let context = self.source.context;
        // A read in this process times out late or never, because its disk may hold the last replica.
        if let [only] = race.pending[..]
            && Link::to(context, only.node) == Link::Memory
            && self.clock.monotonic().since(only.started) >= STALL_MAX
        {
            return race.next_source(&self.sources);
        }
        let mut replicas = context.live_nodes(&self.sources);
        replicas.retain(|node| self.plan.is_owner(*node) && !race.failed.contains(node));
        let node = race.next_source(&replicas).filter(|_| matches!(sink, Sink::Client(_)))?;
        if self.policy.lock().try_hedge() {
            race.hedges.push(node);
            return Some(node);
        }
        if !std::mem::replace(&mut race.was_denied, true) {
            HEDGES.with_label_values(&["denied"]).inc();
        }
        None
    }

    fn record_winner(&mut self, race: &Race, winner: NodeId) {
        for hedge in &race.hedges {
            HEDGES.with_label_values(&[if *hedge == winner { "won" } else { "lost" }]).inc();
        }
        let (now, policy) = (self.clock.monotonic(), self.policy);
        let mut policy = policy.lock();
        for &Attempt { node, started } in &race.pending {
            if node == winner {
                if race.hedges.contains(&node) {
                    policy.record_winning_hedge(now.since(started));
                }
                policy.record_response(node, now.since(started));
                break;
            }
            policy.record_loss(node, now);
            self.demote(node);
        }
    }

    fn demote(&mut self, node: NodeId) {
        self.sources.sort_small_by_key(|source| *source == node);
    }

    fn read_error(&self, race: &Race) -> BlobError {
        let extent = self.source.placed.extent.id;
        let reason = race.failures.render(&self.source.context.coordinator.peers().names());
        match self.plan.replica_set.all().iter().all(|node| race.lacking.contains(node)) {
            true => BlobError::Nowhere { extent, reason },
            false => BlobError::Unreadable { extent, reason },
        }
    }
}
