//! The lease under which a node authorizes requests from its own replica of the registry.
//!
//! A node has the lease for [`LEASE`] after it began comparing its replica with enough metadata
//! voters to intersect every majority. The regular exchange renews the lease, so a request sends a
//! message only after the node has rested or was paused.
//!
//! # Invariants
//! 1. Without the lease, a node serves only buckets whose own level is sloppy, and only after it has
//!    tried to renew the lease. Nothing in a request relaxes this.
//! 2. A change that may withdraw access is acknowledged only when every member has stored it, or has
//!    lost the lease that it held before the change.
//!
//! # Failure handling
//! - *The monotonic clock stood still during a pause.* The lease also ends by cluster time, and as
//!   soon as the system clock or a peer's timestamp shows the gap.
//! - *A member has been down for long.* A majority of the voters reports its silence, so changes do not
//!   wait for it. One node's view would not do, because the member may renew through another voter.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, ready, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};

use quorate_base::consensus::{majority, tolerated_failures};
use quorate_base::env::{Clock, Monotonic, UnixMillis, deadline_in, timeout_at};
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, SortSmall, SortedMap};
use quorate_cluster::membership::{Feature, Liveness};
use quorate_cluster::tables::{Outcome, RowKey};
use quorate_macros::boxed;

use super::changes::call_peer;
use super::error::RegistryError;
use super::exchange::established_voters;
use super::messages::{RegistryReply, RegistryRequest};
use super::replicated_tables::ALL_MEMBERS;
use super::service::Registry;

/// The duration of the lease. It covers two intervals of the exchange.
const LEASE: Duration = Duration::from_secs(5);
/// The time after which a lease has ended by the clock of any other member.
const LEASE_END: Duration = LEASE.saturating_add(Duration::from_millis(100));
/// The longest wait of a request for a renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time without a sign of life after which this node may have been paused.
const PAUSE_MIN: Duration = Duration::from_secs(4);
/// The time after a pause within which running peers are expected to appear as up again.
const CONTACT_WAIT: Duration = Duration::from_secs(3);
/// The time for which a change is offered to members that appear to be down.
const OFFER_TIMEOUT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An instant on both clocks of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(pub(super) Monotonic, pub(super) UnixMillis);

impl Moment {
    fn now(clock: &dyn Clock) -> Self {
        Self(clock.monotonic(), clock.wall())
    }

    /// Returns the time since `earlier` by the clock that has advanced more.
    fn since(self, earlier: Self) -> Duration {
        self.0.since(earlier.0).max(Duration::from_millis(self.1.0.saturating_sub(earlier.1.0)))
    }
}

/// The lease of this node, and what it knows about those of the other members.
#[derive(Default)]
pub(super) struct Lease {
    state: Mutex<State>,
    /// The turn of the one request that renews the lease for all.
    renewal: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The start of the lease, as it was last computed.
    start: Option<Moment>,
    /// The start of the last complete comparison with each member.
    comparisons: SortedMap<NodeId, Moment>,
    /// The last moment at which this node was seen to run.
    last_seen: Option<Moment>,
    /// The end of the last possible pause.
    resumed: Option<Monotonic>,
    /// The last time at which the clocks were found to have missed a pause.
    voided: Option<Monotonic>,
    has_clock_gap: bool,
    /// Whether a renewal has failed since the last lease or pause.
    has_failed: bool,
    /// Whether a request has relied on the lease since the last exchange.
    is_used: bool,
    /// The first moment at which this node was seen to run.
    first_seen: Option<Monotonic>,
    /// The time of each member's last request, with which it may have renewed its lease.
    contacts: SortedMap<NodeId, Monotonic>,
    /// The members that renew no lease, because they cannot store the change that they missed at this time.
    behind: SortedMap<NodeId, Monotonic>,
}

impl State {
    fn covers(&self, arrival: Moment) -> bool {
        self.start.is_some_and(|start| arrival.since(start) < LEASE)
    }
}

impl Lease {
    /// Records that the local replica holds everything that `peer` held at `started`.
    pub(super) fn record_comparison(&self, peer: NodeId, started: Moment) {
        let mut state = self.state.lock();
        let is_latest = state.comparisons.get(&peer).is_none_or(|last| last.0 <= started.0);
        if is_latest && state.voided.is_none_or(|voided| started.0 >= voided) {
            state.comparisons.insert(peer, started);
        }
    }
}

/// Returns whether this process runs all members, so that no change can happen during its pause.
fn is_one_process(layout: &Layout) -> bool {
    layout.members().len() == 1 || layout.is_sole_server()
}

impl Registry {
    /// Waits until this node is certain to know every withdrawal of access that has been
    /// acknowledged. A frontend calls this method before it authenticates a request.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if too few metadata voters respond.
    pub async fn confirm_current(&self) -> Result<(), RegistryError> {
        self.confirm_current_unless(|| false).await
    }

    /// Works like [`Registry::confirm_current`] for a request to `bucket`.
    ///
    /// # Errors
    /// Fails only if the bucket's own level is not sloppy.
    pub async fn confirm_current_for(&self, bucket: &str) -> Result<(), RegistryError> {
        self.confirm_current_unless(|| self.is_sloppy(bucket)).await
    }

    /// Works like [`Registry::confirm_current`], but lets an isolated node proceed if `is_sloppy`
    /// reports that the request touches only data that was made to stay available.
    ///
    /// # Errors
    /// Fails only if `is_sloppy` returns false.
    pub async fn confirm_current_unless(
        &self,
        is_sloppy: impl Fn() -> bool + Send + Sync,
    ) -> Result<(), RegistryError> {
        let arrival = {
            let (mut state, now) = self.observe_time();
            state.is_used = true;
            if state.covers(now) {
                return Ok(());
            }
            now
        };
        self.renew_lease(arrival, &is_sloppy).await
    }

    /// Returns whether the bucket exists and has a sloppy level.
    #[must_use]
    pub fn is_sloppy(&self, bucket: &str) -> bool {
        self.bucket(bucket).is_some_and(|bucket| bucket.level.is_sloppy())
    }

    /// Notes that this node runs, and draws the consequences if it has been paused.
    fn observe_time(&self) -> (MutexGuard<'_, State>, Moment) {
        let context = self.coordinator.context();
        let (has_clock_gap, now) =
            (context.may_have_been_suspended(), Moment::now(&*context.clock));
        let mut state = self.lease.state.lock();
        let is_void = has_clock_gap && !state.has_clock_gap;
        if is_void {
            (state.start, state.voided, state.comparisons) = (None, Some(now.0), <_>::default());
        }
        if is_void || state.last_seen.is_none_or(|last| now.since(last) >= PAUSE_MIN) {
            (state.resumed, state.has_failed) = (Some(now.0), false);
        }
        (state.has_clock_gap, state.last_seen) = (has_clock_gap, Some(now));
        state.first_seen.get_or_insert(now.0);
        (state, now)
    }

    /// Returns the other metadata voters, and how many of them the lease needs.
    fn lease_quorum(&self, layout: &Layout) -> (Vec<NodeId>, usize) {
        let (me, mut voters) = (self.coordinator.context().node, established_voters(layout));
        let needed = tolerated_failures(voters.len()) + usize::from(!voters.contains(&me));
        voters.retain(|voter| *voter != me);
        (voters, if is_one_process(layout) { 0 } else { needed })
    }

    /// Computes the start of the lease, and returns whether it covers `arrival`.
    fn update_lease(&self, (voters, needed): (&[NodeId], usize), arrival: Moment) -> bool {
        let (mut state, now) = self.observe_time();
        let mut times: Vec<Moment> =
            voters.iter().filter_map(|voter| state.comparisons.get(voter).copied()).collect();
        times.sort_small();
        state.start = match needed {
            0 => Some(now),
            _ => times.iter().rev().nth(needed - 1).copied(),
        };
        let is_covered = state.covers(arrival);
        state.has_failed &= !is_covered;
        is_covered
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.coordinator.peers().liveness(node) == Liveness::Up
    }

    #[boxed]
    async fn renew_lease(
        &self,
        arrival: Moment,
        is_sloppy: &(dyn Fn() -> bool + Send + Sync),
    ) -> Result<(), RegistryError> {
        let unavailable = |reason| RegistryError::Unavailable { outcome: Outcome::None, reason };
        if let Some(reason) = self.unready() {
            return Err(unavailable(reason));
        }
        let (voters, needed) = self.lease_quorum(&*self.coordinator.layout()?);
        let (quorum, clock) = ((&voters[..], needed), &*self.coordinator.context().clock);
        if self.update_lease(quorum, arrival) {
            return Ok(());
        }
        let has_failed = self.lease.state.lock().has_failed;
        if has_failed && is_sloppy() {
            return Ok(());
        }
        let renewal = async {
            let _turn = self.lease.renewal.lock().await;
            let calls = voters.iter().map(|voter| self.compare_for_lease(*voter, quorum, arrival));
            let mut calls: FuturesUnordered<_> = calls.collect();
            select(Box::pin(self.await_isolation(quorum, arrival)), calls.next()).await;
        };
        timeout_at(clock, deadline_in(clock, RENEWAL_TIMEOUT), renewal).await;
        if self.update_lease(quorum, arrival) {
            return Ok(());
        }
        self.lease.state.lock().has_failed = true;
        if is_sloppy() {
            return Ok(());
        }
        Err(unavailable(
            "this node reaches too few metadata voters to rule out that access was revoked; retry \
             the request on another node"
                .to_owned(),
        ))
    }

    /// Compares the registry with `voter` until the lease covers `arrival`.
    async fn compare_for_lease(&self, voter: NodeId, quorum: (&[NodeId], usize), arrival: Moment) {
        loop {
            let last = self.lease.state.lock().comparisons.get(&voter).copied();
            if self.is_up(voter) && last.is_none_or(|last| arrival.since(last) >= LEASE) {
                self.compare_with(voter).await;
            }
            if self.update_lease(quorum, arrival) {
                return;
            }
            self.coordinator.context().clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns when too few voters are up for a renewal, or when none is needed.
    async fn await_isolation(&self, (voters, needed): (&[NodeId], usize), arrival: Moment) {
        let clock = &self.coordinator.context().clock;
        while !self.update_lease((voters, needed), arrival) {
            let resumed = self.lease.state.lock().resumed;
            let is_settled = resumed.is_none_or(|it| clock.monotonic().since(it) >= CONTACT_WAIT);
            if is_settled && voters.iter().filter(|voter| self.is_up(**voter)).count() < needed {
                return;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts a turn of the exchange. Returns the number of voters that it must include, so that
    /// requests never wait for a renewal.
    pub(super) fn voters_for_lease(&self, layout: &Layout) -> usize {
        self.note_members_behind(&[]);
        let is_used = std::mem::take(&mut self.observe_time().0.is_used);
        if is_used { self.lease_quorum(layout).1.div_ceil(2) } else { 0 }
    }

    /// Records that `peer` has sent a request, so that it may have renewed its lease.
    pub fn note_contact(&self, peer: NodeId) {
        let now = self.coordinator.context().clock.monotonic();
        self.lease.state.lock().contacts.insert(peer, now);
    }

    /// Returns the time for which each of `members` has certainly sent this node no request.
    pub(super) fn silence_of(&self, members: &[NodeId]) -> Vec<Duration> {
        let (state, Moment(now, _)) = self.observe_time();
        let last = |node| state.contacts.get(node).copied().or(state.first_seen).unwrap_or(now);
        members.iter().map(|node| now.since(last(node))).collect()
    }

    /// Records which members run, and have `missed` a change that they cannot store.
    fn note_members_behind(&self, missed: &[NodeId]) {
        let now = self.coordinator.context().clock.monotonic();
        let before = self.lease.state.lock().behind.clone();
        let members = before.keys().chain(missed).copied();
        let behind = members
            .filter(|it| self.is_up(*it) && !self.coordinator.peers().takes_writes(*it))
            .map(|node| (node, before.get(&node).copied().unwrap_or(now)));
        let behind = behind.collect();
        self.lease.state.lock().behind = behind;
    }

    /// Returns the time for which each of `missed` has been silent toward a majority of the voters that
    /// have the change. Every lease needs one of those voters.
    async fn silence_toward_voters(&self, layout: &Layout, missed: &[NodeId]) -> Vec<Duration> {
        let (me, mut voters) = (self.coordinator.context().node, established_voters(layout));
        let (needed, unknown) = (majority(voters.len()), vec![Duration::ZERO; missed.len()]);
        if !self.coordinator.supports(Feature::SafeDefaults) {
            return unknown;
        }
        voters.retain(|voter| !missed.contains(voter));
        let request = &RegistryRequest::Silence { members: missed.to_vec() };
        let ask = |voter: NodeId| async move {
            if voter == me {
                return Some(self.silence_of(missed));
            }
            match call_peer(&self.coordinator, voter, request).await {
                Ok(RegistryReply::Silence { times }) => Some(times),
                _ => None,
            }
        };
        let calls: FuturesUnordered<_> = voters.into_iter().map(ask).collect();
        let replies: Vec<Vec<Duration>> = calls.filter_map(ready).take(needed).collect().await;
        if replies.len() < needed {
            return unknown;
        }
        let shortest = |index| replies.iter().map(|it| it.get(index).copied()).min().flatten();
        (0..missed.len()).map(|index: usize| shortest(index).unwrap_or_default()).collect()
    }

    /// Waits until none of `missed` can act on the predecessor of the committed `record`.
    #[boxed]
    pub(super) async fn outlast_leases(
        &self,
        layout: &Layout,
        missed: Vec<NodeId>,
        (row, record): (&RowKey, &Bytes),
    ) {
        if missed.is_empty() || is_one_process(layout) {
            return;
        }
        let clock = &*self.coordinator.context().clock;
        let committed = clock.monotonic();
        self.note_members_behind(&missed);
        let silence = self.silence_toward_voters(layout, &missed);
        let Some(silence) = timeout_at(clock, committed + LEASE_END, silence).await else { return };
        let (replied, offer_end) = (clock.monotonic(), deadline_in(clock, OFFER_TIMEOUT));
        let outlast = |(node, silence): (NodeId, Duration)| async move {
            let behind = self.lease.state.lock().behind.get(&node).copied().unwrap_or(committed);
            let lease_end = (behind.min(committed) + LEASE_END)
                .min(replied + LEASE_END.saturating_sub(silence));
            let offer = self.coordinator.replicate(node, row, ALL_MEMBERS, record.clone());
            if !matches!(timeout_at(clock, lease_end.max(offer_end), offer).await, Some(Ok(_))) {
                return clock.sleep_until(lease_end).await;
            }
            self.lease.state.lock().behind.remove(&node);
        };
        join_all(missed.into_iter().zip(silence).map(outlast)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Moment, Monotonic, State, UnixMillis};

    #[test]
    fn lease_ends_by_either_clock() {
        let at = |running, wall: u64| {
            Moment(Monotonic(Duration::from_secs(running)), UnixMillis(wall * 1_000))
        };
        let state = State { start: Some(at(10, 100)), ..State::default() };

        assert!(state.covers(at(14, 104)));
        assert!(!state.covers(at(15, 100)), "the wall clock was set back");
        assert!(!state.covers(at(10, 105)), "the machine was suspended");
    }
}
