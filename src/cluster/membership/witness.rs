//! The witness, which remembers the commits that peers have reported as durable, and checks this
//! node's data directory against what the peers remember.
//!
//! A coordinator reports its own copy of a write shortly after the write, so that commit is briefly
//! unwitnessed. A machine that is reverted with its memory escapes detection if it has run for
//! longer than the lost period by its first exchange, and either 4,096 commits have followed or the
//! response is lost.
//!
//! # Invariants
//! 1. A node processes the testimony of a message before the message. An acknowledgement is thus
//!    witnessed before it counts, and a rolled-back node never votes for one of its witnesses.
//! 2. Only the node itself judges whether it has lost a commit. A delayed or relayed testimony is
//!    still true, so it cannot cause a false alarm.
//! 3. A node that may be a clone reports no commits, because its original would lack them. For the
//!    same reason, a node reports none before it has checked the testimony of some peer.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;

use quorate_base::types::{NodeId, SortedMap};
use quorate_store::{
    Batch, CommitHistory, CommitId, Durability, Family, KeyRange, MetaStore, StoreError, Visit,
};

use super::testimony::{Testimony, WitnessedCommits};

/// The prefix of a peer's row in [`Family::Local`]. The peer's node ID follows it.
const PREFIX: &[u8] = b"witnessed|";

/// This node's part in the detection of rollbacks.
pub struct Witness {
    meta: Arc<dyn MetaStore>,
    history: Arc<CommitHistory>,
    state: Mutex<State>,
    /// Held while rows are written, so that they are stored in order.
    saving: Mutex<()>,
    may_be_clone: AtomicBool,
    /// Whether this node may be a clone, and gossip shows its original.
    has_original: AtomicBool,
    /// Whether this start has been checked against any testimony.
    is_checked: AtomicBool,
    /// The first peer that remembered a commit which this node has lost.
    reporter: OnceLock<NodeId>,
    /// Notified after a vote for this node's own proposal, and when a rollback is found.
    pub(super) wake: Arc<Notify>,
}

#[derive(Default)]
struct State {
    peers: SortedMap<NodeId, WitnessedCommits>,
    unsaved: BTreeSet<NodeId>,
    /// Notified when a peer is added to `unsaved`.
    changed: Arc<Notify>,
    /// The record of this node's new address, which is stored once a clone is ruled out.
    new_address: Option<Batch>,
    /// The commit number after the last vote for this node's own proposal.
    voted: u64,
    /// The highest commit number that a peer is known to have received, and that peer.
    delivered: Option<(u64, NodeId)>,
}

impl State {
    fn update(&mut self, peer: NodeId, change: impl FnOnce(&mut WitnessedCommits)) {
        let known = self.peers.entry(peer).or_default();
        let before = *known;
        change(known);
        if *known != before && self.unsaved.insert(peer) {
            self.changed.notify_one();
        }
    }
}

impl Witness {
    /// Loads the commits of the peers. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(meta: Arc<dyn MetaStore>, history: CommitHistory) -> Result<Self, StoreError> {
        let mut state = State::default();
        meta.scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, row| {
            if let Some(id) = key.last_chunk() {
                state.peers.insert(NodeId::from_bytes(*id), CommitId::decode_all(row).collect());
            }
            Visit::Next
        })?;
        Ok(Self {
            meta,
            history: Arc::new(history),
            state: Mutex::new(state),
            saving: Mutex::default(),
            may_be_clone: AtomicBool::new(false),
            has_original: AtomicBool::new(false),
            is_checked: AtomicBool::new(false),
            reporter: OnceLock::new(),
            wake: Arc::default(),
        })
    }

    /// Returns the history of this node's own commits.
    #[must_use]
    pub const fn history(&self) -> &Arc<CommitHistory> {
        &self.history
    }

    /// Records that this data directory last ran at another address, and may still run there.
    /// `new_address` is written once that is ruled out.
    pub fn suspect_clone(&self, new_address: Batch) {
        self.may_be_clone.store(true, Ordering::Release);
        self.state.lock().new_address = Some(new_address);
    }

    pub(super) fn note_original(&self, address: Option<SocketAddr>) {
        self.has_original.store(address.is_some(), Ordering::Release);
    }

    /// Returns whether this data directory is likely to be discarded, with all that it acknowledges.
    pub(crate) fn is_disputed(&self) -> bool {
        self.has_original.load(Ordering::Acquire) || self.reporter().is_some()
    }

    pub(super) fn rule_out_clone(&self) {
        self.may_be_clone.store(false, Ordering::Release);
    }

    pub(super) fn may_be_clone(&self) -> bool {
        self.may_be_clone.load(Ordering::Acquire)
    }

    /// Returns the peer that proved a rollback of this node, if any did.
    pub(crate) fn reporter(&self) -> Option<NodeId> {
        self.reporter.get().copied()
    }

    /// Returns the testimony for a message to `peer`.
    pub(crate) fn testimony_for(&self, peer: NodeId) -> Testimony {
        let is_genuine = self.is_checked.load(Ordering::Acquire)
            && !self.may_be_clone()
            && self.reporter().is_none();
        let witnessed = self.state.lock().peers.get(&peer).copied().unwrap_or_default();
        Testimony { own: is_genuine.then(|| self.history.latest()), witnessed }
    }

    /// Processes the testimony in a request from `peer`, and returns the one for the response. The
    /// result predates the request, whose number could hide a commit that a reverted process skipped.
    pub(crate) fn receive_request(&self, peer: NodeId, received: Testimony) -> Testimony {
        self.check(peer, received.witnessed);
        let response = self.testimony_for(peer);
        if let Some(commit) = received.own {
            self.observe(peer, commit);
        }
        response
    }

    /// Updates a testimony with the commits that this node has made since.
    pub(crate) fn with_latest_commit(&self, testimony: Testimony) -> Testimony {
        Testimony { own: testimony.own.map(|_| self.history.latest()), ..testimony }
    }

    /// Processes the testimony in the response to a request that carried `sent`.
    pub(crate) fn receive_response(&self, peer: NodeId, sent: Testimony, received: Testimony) {
        self.check(peer, received.witnessed);
        let mut state = self.state.lock();
        if let Some(latest) = received.own {
            state.update(peer, |known| known.supersede(sent.witnessed, latest));
        }
        if let Some(own) = sent.own
            && state.delivered.is_none_or(|(number, _)| number <= own.number)
        {
            state.delivered = Some((own.number, peer));
        }
    }

    fn check(&self, peer: NodeId, witnessed: WitnessedCommits) {
        let is_rolled_back = witnessed.iter().any(|commit| self.history.has_lost(commit));
        if is_rolled_back && self.reporter.set(peer).is_ok() {
            self.wake.notify_one();
        }
        self.is_checked.store(true, Ordering::Release);
    }

    /// Records that `peer` has reported `commit` as durable.
    pub fn observe(&self, peer: NodeId, commit: CommitId) {
        if commit.number > 0 {
            self.state.lock().update(peer, |known| known.observe(commit));
        }
    }

    /// Returns the remembered commits of all peers.
    pub(super) fn all(&self) -> Vec<(NodeId, CommitId)> {
        let state = self.state.lock();
        state.peers.iter().flat_map(|(peer, known)| known.iter().map(|it| (*peer, it))).collect()
    }

    /// Records a vote or write for this node as the coordinator, which no message acknowledges.
    pub(crate) fn note_own_vote(&self) {
        let number = self.history.latest().number;
        let mut state = self.state.lock();
        state.voted = state.voted.max(number);
        self.wake.notify_one();
    }

    /// Returns the commit number that covers all votes for this node's own proposals.
    pub(super) fn own_votes(&self) -> u64 {
        self.state.lock().voted
    }

    /// Returns a responsive peer, unless some peer has already received the commit `number`.
    pub(super) fn peer_to_notify(&self, number: u64) -> Option<NodeId> {
        let delivered = self.state.lock().delivered;
        delivered.filter(|(known, _)| *known < number).map(|(_, peer)| peer)
    }

    /// Returns the signal that there are commits to store.
    pub(super) fn changed(&self) -> Arc<Notify> {
        Arc::clone(&self.state.lock().changed)
    }

    pub(super) fn has_unsaved(&self) -> bool {
        let state = self.state.lock();
        !state.unsaved.is_empty() || (state.new_address.is_some() && !self.may_be_clone())
    }

    /// Stores the commits that have changed. The write has no commit number, because idle nodes
    /// would otherwise keep each other busy. Blocks the calling thread.
    pub(super) fn save(&self) -> Result<(), StoreError> {
        let _saving = self.saving.lock();
        let mut state = self.state.lock();
        // If this write fails, the next start only repeats the search for an original.
        let mut batch = state.new_address.take_if(|_| !self.may_be_clone()).unwrap_or_default();
        let changed = std::mem::take(&mut state.unsaved);
        for (peer, known) in changed.iter().filter_map(|peer| state.peers.get_key_value(peer)) {
            let row: Vec<u8> = known.iter().flat_map(CommitId::encode).collect();
            batch.put(Family::Local, [PREFIX, &peer.as_bytes()[..]].concat(), row);
        }
        drop(state);
        let written = self.meta.write(&[batch], Durability::Synced);
        written.inspect_err(|_| self.state.lock().unsaved.extend(changed))
    }
}
