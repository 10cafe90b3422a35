//! Measured response times of replicas, and the timeouts and preferences that follow from them.
//!
//! A measurement covers the network, the replica's queues and its disk. The estimator is the one
//! behind TCP's retransmission timeout (RFC 6298).
//!
//! # Invariants
//! 1. Only speed and availability depend on this module, and safety never does.
//! 2. A timeout follows the fastest quorum, so one slow replica cannot lengthen it.
//! 3. Estimates and lags expire, so a replica that has recovered is used again.

use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::consensus::majority;
use quorate_base::env::timeout_at;
use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::{NodeId, SortedMap};
use quorate_macros::boxed;
use quorate_store::{Batch, Family};

use super::QuorumCoordinator;
use super::plan::ReplicaPlan;

/// The time for which an estimate is valid without a new measurement.
const ESTIMATE_LIFETIME: Duration = Duration::from_secs(300);
/// The time for which a replica that fell behind is asked last.
const LAG_PERIOD: Duration = Duration::from_secs(5);
/// The shortest timeout. It covers a pause of the scheduler, or a few seeks of a hard disk.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);
/// The shortest timeout of a read whose replicas have all been measured. It bounds the tail latency
/// beside a node that has just frozen.
const READ_TIMEOUT_MIN: Duration = Duration::from_millis(15);
/// The ratio of the request timeout to the longest timeout.
const TIMEOUT_MAX_DIVISOR: u32 = 8;
/// The initial hedge delay of a scan, as a multiple of the initial hedge delay of a read.
const SCAN_HEDGE_FACTOR: u32 = 2;
/// The time without a finished commit after which the local disk counts as stalled.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// The interval at which a caller checks whether that commit has finished.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The key that a probe of the disk deletes. It never has a value.
const PROBE_KEY: &[u8] = b"commit probe";

/// A class of requests with similar response times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tables) enum RequestKind {
    Read,
    Scan,
    /// A write or a Paxos vote, which waits for an fsync.
    Write,
}

#[derive(Clone, Copy)]
struct Estimate {
    mean: Duration,
    deviation: Duration,
    updated: Monotonic,
}

/// The state of one kind of request to one node.
#[derive(Default)]
struct Responses {
    estimate: Option<Estimate>,
    in_flight: usize,
    /// The start of the current wait for any response.
    waiting_since: Option<Monotonic>,
    /// Whether a request has failed since the last response.
    has_failed: bool,
    lagging_until: Option<Monotonic>,
}

impl Responses {
    fn estimate(&self, now: Monotonic) -> Option<Estimate> {
        self.estimate.filter(|it| now.since(it.updated) < ESTIMATE_LIFETIME)
    }

    fn measure(&mut self, sample: Duration, now: Monotonic) {
        let (mean, deviation) = self.estimate(now).map_or((sample, sample / 4), |it| {
            ((it.mean * 7 + sample) / 8, (it.deviation * 3 + it.mean.abs_diff(sample)) / 4)
        });
        self.estimate = Some(Estimate { mean, deviation, updated: now });
    }

    fn timeout(&self, now: Monotonic) -> Option<Duration> {
        self.estimate(now).map(|it| it.mean * 2 + it.deviation * 4)
    }

    fn is_silent(&self, now: Monotonic) -> bool {
        let is_overdue =
            |since| now.since(since) >= self.timeout(now).unwrap_or_default().max(TIMEOUT_MIN);
        self.has_failed || self.waiting_since.is_some_and(is_overdue)
    }

    fn is_lagging(&self, now: Monotonic) -> bool {
        self.lagging_until.is_some_and(|until| now < until)
    }
}

/// The state of each [`RequestKind`] for each node that this node has called.
#[derive(Default)]
pub(super) struct ResponseTimes(Mutex<SortedMap<NodeId, [Responses; 3]>>);

impl ResponseTimes {
    fn with<T>(&self, node: NodeId, kind: RequestKind, act: impl FnOnce(&mut Responses) -> T) -> T {
        act(&mut self.0.lock().entry(node).or_default()[kind as usize])
    }
}

/// The way in which a request ended.
#[derive(Clone, Copy)]
enum Ending {
    Served,
    Failed,
    Cancelled,
}

/// The measurement of one request. Dropping it records that the request was cancelled.
pub(in crate::tables) struct RequestTimer<'a> {
    coordinator: &'a QuorumCoordinator,
    node: NodeId,
    kind: RequestKind,
    started: Monotonic,
    ending: Ending,
}

impl RequestTimer<'_> {
    /// Ends the measurement, and returns `response`. A rejection says nothing about speed, so
    /// `is_served` must be false for it.
    pub(in crate::tables) fn stop<T>(mut self, response: T, is_served: fn(&T) -> bool) -> T {
        self.ending = if is_served(&response) { Ending::Served } else { Ending::Failed };
        response
    }
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        let now = self.coordinator.context.clock.monotonic();
        let elapsed = now.since(self.started);
        self.coordinator.response_times.with(self.node, self.kind, |state| {
            match self.ending {
                Ending::Served => {
                    state.measure(elapsed, now);
                    (state.waiting_since, state.has_failed) = (Some(now), false);
                }
                Ending::Failed => state.has_failed = true,
                Ending::Cancelled => {
                    state.has_failed = state.is_silent(now);
                    // The response would have taken at least this long.
                    if state.estimate(now).is_none_or(|it| it.mean < elapsed) {
                        state.measure(elapsed, now);
                    }
                }
            }
            state.in_flight -= 1;
            state.waiting_since = state.waiting_since.filter(|_| state.in_flight > 0);
        });
    }
}

impl QuorumCoordinator {
    /// Starts to measure a request to `node`.
    pub(in crate::tables) fn time_request(
        &self,
        node: NodeId,
        kind: RequestKind,
    ) -> RequestTimer<'_> {
        let started = self.context.clock.monotonic();
        self.response_times.with(node, kind, |state| {
            state.in_flight += 1;
            state.waiting_since.get_or_insert(started);
        });
        RequestTimer { coordinator: self, node, kind, started, ending: Ending::Cancelled }
    }

    /// Returns the time within which the fastest majority of `replicas` normally responds. Replicas
    /// without an estimate count as fast, so that a hedge eventually measures them.
    fn measured_timeout(&self, kind: RequestKind, replicas: &[NodeId]) -> Option<Duration> {
        let now = self.context.clock.monotonic();
        let mut timeouts: Vec<Option<Duration>> = {
            let nodes = self.response_times.0.lock();
            replicas.iter().map(|node| nodes.get(node)?[kind as usize].timeout(now)).collect()
        };
        timeouts.sort_unstable();
        // Without an estimate of every replica, the result may be that of the local one.
        let is_known_read = kind == RequestKind::Read && timeouts.iter().all(Option::is_some);
        let least = if is_known_read { READ_TIMEOUT_MIN } else { TIMEOUT_MIN };
        let measured = timeouts.into_iter().skip(majority(replicas.len()) - 1).flatten().next()?;
        Some(measured.max(least).min(self.timeouts.answer / TIMEOUT_MAX_DIVISOR))
    }

    /// Returns the measured timeout, or the configured one until there is a measurement.
    pub(super) fn timeout_for(&self, kind: RequestKind, replicas: &[NodeId]) -> Duration {
        self.measured_timeout(kind, replicas).unwrap_or(match kind {
            RequestKind::Read => self.timeouts.hedge,
            RequestKind::Scan => self.timeouts.hedge * SCAN_HEDGE_FACTOR,
            RequestKind::Write => self.timeouts.silent,
        })
    }

    /// Returns the time within which a majority of `replicas` normally makes a row durable.
    pub(in crate::tables) fn write_timeout(&self, replicas: &[NodeId]) -> Duration {
        self.timeout_for(RequestKind::Write, replicas)
    }

    /// Returns the normal length of a pause in a transfer to `replicas`. A gateway without a
    /// measurement has been idle, so it expects no queues.
    #[must_use]
    pub fn transfer_timeout(&self, replicas: &[NodeId]) -> Duration {
        self.measured_timeout(RequestKind::Write, replicas).unwrap_or(TIMEOUT_MIN)
    }

    /// Returns whether `node` is unlikely to respond to a write from this node.
    pub(in crate::tables) fn is_silent(&self, node: NodeId) -> bool {
        let now = self.context.clock.monotonic();
        let is_reachable = || self.is_live(node) && self.peers.is_connected(node);
        (node != self.context.node && !is_reachable())
            || !self.peers.takes_writes(node)
            || self.response_times.with(node, RequestKind::Write, |state| state.is_silent(now))
    }

    /// Returns whether the local disk finishes a new commit in time. Unlike [`Self::is_disk_stalled`],
    /// this check also finds a disk that began to hang while it was idle, at the cost of an fsync.
    #[boxed]
    pub async fn does_disk_commit(&self) -> bool {
        let (clock, mut batch) = (&*self.context.clock, Batch::new());
        batch.delete(Family::Local, PROBE_KEY);
        let commit = self.replica.rows.commit(batch);
        matches!(timeout_at(clock, deadline_in(clock, STALLED_AFTER), commit).await, Some(Ok(_)))
    }

    /// Returns whether the local disk fails to finish its oldest pending commit in time. A disk is
    /// declared hung only much later. The check does no I/O, so an idle disk passes it at once.
    #[boxed]
    pub async fn is_disk_stalled(&self) -> bool {
        let (rows, clock) = (&self.replica.rows, &*self.context.clock);
        let Some(oldest) = rows.oldest_pending() else { return false };
        let until = deadline_in(clock, STALLED_AFTER);
        while rows.oldest_pending() == Some(oldest) {
            if clock.monotonic() >= until {
                return true;
            }
            clock.sleep(COMMIT_POLL_INTERVAL).await;
        }
        false
    }

    /// Returns whether `node` has recently fallen behind in any kind of request.
    pub(in crate::tables) fn is_lagging(&self, node: NodeId) -> bool {
        let (now, nodes) = (self.context.clock.monotonic(), self.response_times.0.lock());
        nodes.get(&node).is_some_and(|kinds| kinds.iter().any(|state| state.is_lagging(now)))
    }

    /// Records that other replicas overtook `node`, or that it lacks their rows.
    pub(super) fn record_lag(&self, node: NodeId, kind: RequestKind) {
        let until = self.context.clock.monotonic() + LAG_PERIOD;
        self.response_times.with(node, kind, |state| state.lagging_until = Some(until));
    }

    /// Records that `node` could not keep up with a transfer of object data.
    pub fn record_slow_transfer(&self, node: NodeId) {
        if node != self.context.node {
            self.record_lag(node, RequestKind::Write);
        }
    }

    /// Returns [`ReplicaPlan::candidates`], with the lagging replicas after the other live replicas.
    /// The local replica is much cheaper than a peer, so only a lag in the same `kind` counts for it.
    pub(super) fn ranked_candidates(&self, plan: &ReplicaPlan, kind: RequestKind) -> Vec<NodeId> {
        let (me, now) = (self.context.node, self.context.clock.monotonic());
        let mut candidates = plan.candidates(me, &*self.peers);
        let nodes = self.response_times.0.lock();
        let is_lagging = |node: &NodeId| {
            nodes.get(node).is_some_and(|kinds| match *node == me {
                true => kinds[kind as usize].is_lagging(now),
                false => kinds.iter().any(|state| state.is_lagging(now)),
            })
        };
        if candidates.iter().any(is_lagging) {
            let is_live_replica = |node: &&NodeId| plan.is_owner(**node) && self.is_live(**node);
            let live = candidates.iter().take_while(is_live_replica).count();
            candidates[..live].sort_by_key(is_lagging);
        }
        candidates
    }
}
