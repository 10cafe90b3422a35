//! The periodic membership worker. Every few seconds, it compares clocks with the peers, checks for
//! a rolled-back data directory, updates the address book and publishes a liveness marker.
//!
//! An idle node of a server asks only one node of each other server, whose nodes share a clock. It
//! does not leave that request to a sibling, because the response also reveals its own rollback. Any
//! peer can reveal that, because a node asks all peers after each commit until it is idle again.
//!
//! The nodes of one process share their clocks, so they never compare them. A node asks a sibling
//! only for its records and for the time that it carries: after a start, and while their times differ.
//! A busy node also asks one sibling in each round, so that its commits have several witnesses.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use quorate_base::env::{Idleness, NextStep, Step, Worker, blocking, deadline_in, log, timeout_at};
use quorate_base::types::{NodeId, SortedMap};
use quorate_store::StoreError;

use super::bootstrap::{Membership, MembershipReply, MembershipRequest};
use super::clocks::CLOCK_OFFSET_MAX;
use super::cluster_clock::TimeVote;
use super::facts;
use super::gossip::{Liveness, PeerState};
use super::incarnations::{LivenessMarker, StartupState};

/// The interval between rounds once the peers have confirmed that the data directory was not rolled
/// back.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// That interval on an idle node whose peers respond. A confirmation of the time outlasts two of them.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(12);
/// The interval between rounds until the data directory is confirmed. It is short so that clock
/// skew or a rollback is detected early.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for reading a peer's clock. With a longer round trip, network delay would dominate
/// the reading.
const CLOCK_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of rounds between updates of the liveness marker and the stored address book.
const ROUNDS_PER_MARKER: u64 = 4;
/// The time for which a round waits for its writes. A hung disk must not stop the clock readings.
const WRITE_WAIT: Duration = Duration::from_secs(1);

/// The writes of an earlier round that have not finished.
type PendingWrites = Option<BoxFuture<'static, ()>>;

/// Returns the item whose turn it is in `round`.
fn in_turn<T: Copy>(items: &[T], round: u64) -> Option<T> {
    items.get(round.checked_rem(items.len() as u64)? as usize).copied()
}

impl Membership {
    /// Returns the worker, which runs until the membership service is dropped.
    pub fn worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u64, PendingWrites)> = |(membership, round, writes)| {
            async move {
                let membership = membership.upgrade()?;
                let have_all_responded = membership.round(*round, writes).await;
                *round += 1;
                let next = membership.next_run();
                let may_rest = have_all_responded && writes.is_none() && membership.is_idle();
                Some(if may_rest { next.unless_idle_for(IDLE_CHECK_INTERVAL) } else { next })
            }
            .boxed()
        };
        Worker::new("membership rounds", self.next_run(), (Arc::downgrade(self), 0, None), step)
    }

    fn next_run(&self) -> NextStep {
        let is_confirmed = *self.confirmed.borrow() && !self.awaits_first_time();
        NextStep::after(if is_confirmed { CHECK_INTERVAL } else { STARTUP_CHECK_INTERVAL })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.idleness().is_some_and(Idleness::is_idle)
    }

    /// Runs one round, and returns whether all live peers responded.
    async fn round(self: &Arc<Self>, round: u64, writes: &mut PendingWrites) -> bool {
        let me = self.identity().node;
        let peers = self.env.gossip.peers();
        self.log_foreign_nodes(&peers);
        self.log_refused_nodes(&peers);
        let up = peers.iter().filter(|peer| peer.node != me && peer.liveness == Liveness::Up);
        let groups = self.group_by_clock(up.collect(), round);
        let started = self.env.clock.monotonic();
        // Check the peers' records of this node first, because publishing a new marker would change
        // those records.
        let responses = join_all(groups.iter().map(|it| self.read_group(me, it, round))).await;
        self.agree_on_time(started);
        let is_newly_confirmed = self.confirm_data_directory().await;
        if let Some(idleness) = self.idleness().filter(|_| is_newly_confirmed) {
            idleness.activity().note();
        }
        self.state.book.note(me, &peers);
        let is_marker_due = is_newly_confirmed || round.is_multiple_of(ROUNDS_PER_MARKER);
        let (membership, clock) = (Arc::clone(self), &*self.env.clock);
        let store = async move {
            membership.checkpoint_time().await;
            if is_marker_due && let Err(error) = membership.save_and_publish_marker().await {
                log::warn!(%error, "failed to store the address book or the liveness marker");
            }
        };
        let pending = writes.get_or_insert_with(|| store.boxed());
        if timeout_at(clock, deadline_in(clock, WRITE_WAIT), pending).await.is_some() {
            *writes = None;
        }
        responses.iter().all(Option::is_some)
    }

    /// Divides `peers` into groups that need one request each, and renews the votes of the siblings
    /// that need none. A busy or separate node asks every peer of another process.
    fn group_by_clock<'a>(
        &self,
        mut peers: Vec<&'a PeerState>,
        round: u64,
    ) -> Vec<Vec<&'a PeerState>> {
        let is_local = |peer: &PeerState| self.env.transport.is_local(peer.node);
        let siblings: Vec<_> = peers.iter().filter(|it| is_local(it)).map(|it| it.node).collect();
        let may_share = !siblings.is_empty() && self.is_idle();
        let witness = in_turn(&siblings, round).filter(|_| !may_share);
        if may_share || *self.confirmed.borrow() {
            peers.retain(|peer| Some(peer.node) == witness || !self.renew_local_vote(peer.node));
        }
        let (mut groups, mut servers) = (Vec::new(), SortedMap::<_, Vec<_>>::new());
        for peer in peers {
            match peer.facts.get(facts::SERVER).filter(|_| may_share && !is_local(peer)) {
                Some(server) => servers.entry(server).or_default().push(peer),
                None => groups.push(vec![peer]),
            }
        }
        groups.extend(servers.into_values());
        groups
    }

    /// Reads the clock of the peer whose turn it is in `group`, and then the clocks of the peers whose
    /// last reading differs from it. Returns `None` if any of them did not respond.
    async fn read_group(&self, me: NodeId, group: &[&PeerState], round: u64) -> Option<()> {
        let first = in_turn(group, round)?;
        let response = self.read_clock(me, first).await;
        let (clocks, now) = (self.peer_clocks(), self.env.clock.monotonic());
        let mut readings = Vec::new();
        for peer in group {
            if peer.node != first.node && !clocks.renew_from(peer.node, first.node, now) {
                readings.push(self.read_clock(me, peer));
            }
        }
        let responses = join_all(readings).await;
        response.filter(|()| responses.iter().all(Option::is_some))
    }

    /// Reads one peer's clock, and checks its records of this node.
    async fn read_clock(&self, me: NodeId, peer: &PeerState) -> Option<()> {
        let clock = &self.env.clock;
        let sent = (self.time_vote().system, clock.monotonic());
        let deadline = deadline_in(&**clock, CLOCK_READ_TIMEOUT);
        let query = self.commit_query(peer.node);
        let request = MembershipRequest::Clock { about: me, commits: query };
        let MembershipReply::Clock { wall, time, is_reset, remembered, commits } =
            self.call_with_deadline(peer.node, &request, deadline).await.ok()?
        else {
            return None;
        };
        let first = self.peer_clocks().ahead(peer.node, clock.monotonic()).is_none();
        let vote = TimeVote { system: wall, agreed: time, is_reset };
        let ahead = self.note_time_vote(peer.node, vote, sent);
        if first && u128::from(ahead.unsigned_abs()) > CLOCK_OFFSET_MAX.as_millis() {
            let name = peer.facts.get(facts::NAME);
            log::warn!(peer = %peer.node, name, ahead_ms = ahead, "detected clock skew with a peer");
        }
        self.check_peer_records(peer.node, remembered, query.zip(commits)).await;
        Some(())
    }

    /// Saves the address book, and publishes a new liveness marker once the data directory is
    /// confirmed. Until then, the stored marker must not change, because peers check it again at
    /// the next start. After the first peer's check, the old marker is republished so that peers
    /// record this start, unless it may be that of a clone.
    async fn save_and_publish_marker(&self) -> Result<(), StoreError> {
        let is_rolled_back = self.stop_reason.borrow().is_some();
        let is_confirmed = *self.confirmed.borrow() && !is_rolled_back;
        let is_compared = !self.confirmation.lock().confirmers.is_empty()
            && !is_rolled_back
            && !self.may_be_clone();
        let (markers, book) = (Arc::clone(&self.state.markers), Arc::clone(&self.state.book));
        let (wall, is_idle) = (self.env.clock.wall().0, self.is_idle());
        let marker_time = blocking(&self.env.tasks, move || {
            book.save()?;
            match is_confirmed {
                // The last marker is later than the last commit, so a rollback to it loses nothing.
                true if is_idle => Ok(None),
                true => markers.give(wall).map(Some),
                false => Ok(is_compared.then(|| markers.last())),
            }
        });
        let marker_time = marker_time.await.unwrap_or(Err(StoreError::Stopping))?;
        let Some(alive) = marker_time else { return Ok(()) };
        let StartupState { boot, life, .. } = self.state.startup;
        let marker = LivenessMarker { boot, life, alive };
        self.env.gossip.publish(facts::ALIVE, marker.to_string());
        Ok(())
    }

    /// Logs one error for each node that has this cluster's secret but belongs to another cluster.
    fn log_foreign_nodes(&self, peers: &[PeerState]) {
        let foreign_peers = self.strangers_among(peers);
        let now: BTreeSet<NodeId> = foreign_peers.iter().map(|peer| peer.node).collect();
        let before = std::mem::replace(&mut *self.foreign_nodes.lock(), now);
        for peer in foreign_peers.into_iter().filter(|peer| !before.contains(&peer.node)) {
            let theirs = peer.facts.get(facts::CLUSTER);
            let name = peer.facts.get(facts::NAME);
            let address = peer.peer_address;
            log::error!(
                peer = %peer.node, name, %address, theirs,
                "found a node of another cluster that uses this cluster's secret"
            );
        }
    }

    /// Logs one error for each older peer that appears.
    fn log_refused_nodes(&self, peers: &[PeerState]) {
        let is_older = |peer: &PeerState| {
            facts::announced_revision(&peer.facts).is_some_and(|it| it < facts::PREVIOUS_REVISION)
        };
        // The lookup copies the facts of all peers.
        let refused =
            if peers.iter().any(is_older) { self.env.gossip.refused() } else { Vec::new() };
        let now = refused.iter().map(|peer| peer.node).collect();
        let before = std::mem::replace(&mut *self.refused_nodes.lock(), now);
        for reason in refused.iter().filter(|peer| !before.contains(&peer.node)) {
            log::error!(%reason, "refused a peer that runs an older release");
        }
    }

    /// Returns the live peers that report a different cluster ID.
    pub fn strangers_among<'a>(&self, peers: &'a [PeerState]) -> Vec<&'a PeerState> {
        let Some(own) = self.identity().cluster.map(|cluster| cluster.to_string()) else {
            return Vec::new();
        };
        let foreign = |peer: &&PeerState| {
            let cluster_id =
                peer.facts.get(facts::CLUSTER).filter(|cluster_id| !cluster_id.is_empty());
            peer.liveness == Liveness::Up && cluster_id.is_some_and(|cluster_id| *cluster_id != own)
        };
        peers.iter().filter(foreign).collect()
    }
}
