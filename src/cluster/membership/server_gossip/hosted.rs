//! One node's part in the gossip of its server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId, DeletionStatus, VersionedValue};
use tokio::sync::watch;

use quorate_base::types::NodeId;

use super::Shared;
use crate::membership::gossip::{Gossip, PeerState};
use crate::membership::gossip_admission::has_room_for;
use crate::membership::gossip_engine::fits_in_gossip;
use crate::membership::gossip_view::{DuplicateNodeIds, MOVED_TO};

/// A node and its boot counter.
pub(super) type Start = (NodeId, u32);

/// The state of one start of a node.
pub(super) struct Hosted {
    pub(super) address: SocketAddr,
    pub(super) seeds: Vec<SocketAddr>,
    /// The ID under which chitchat knows the node, once it does.
    pub(super) id: Option<ChitchatId>,
    /// Published facts that have not been passed to chitchat yet.
    pub(super) unpublished: BTreeMap<String, String>,
    pub(super) has_withdrawn: bool,
    pub(super) duplicate: Option<SocketAddr>,
    pub(super) duplicates: DuplicateNodeIds,
}

impl Hosted {
    /// Passes the new facts to chitchat. The node's ID has `address` if it is created now.
    pub(super) fn flush(
        &mut self,
        (node, boot): Start,
        address: SocketAddr,
        chitchat: &mut Chitchat,
    ) {
        if self.id.is_none() {
            let id = ChitchatId::new(node.to_string(), u64::from(boot), address);
            self.id = has_room_for(chitchat, &id).then_some(id);
        }
        let Some(id) = self.id.as_ref().filter(|_| !self.unpublished.is_empty()) else { return };
        let state = chitchat.node_state(id);
        let (collected, before) = state.map_or((0, 0), |state| state.monotonic_property());
        let known = state.into_iter().flat_map(|state| state.key_values_including_deleted());
        let mut facts: BTreeMap<_, _> =
            known.map(|(key, it)| (key.to_owned(), it.clone())).collect();
        let mut version = before;
        for (fact, value) in std::mem::take(&mut self.unpublished) {
            if facts.get(&fact).is_none_or(|known| known.value != value) {
                version += 1;
                facts.insert(fact, VersionedValue { value, version, status: DeletionStatus::Set });
            }
        }
        if version > before {
            chitchat.reset_node_state_if_update(id, facts.into_iter(), version, collected);
        }
    }
}

/// The [`Gossip`] of one node with the other servers. Dropping this value withdraws the node.
pub struct HostedGossip {
    pub(super) shared: Arc<Shared>,
    pub(super) start: Start,
}

impl HostedGossip {
    /// Starts a gossip round with the node at `address`, which need not be known yet.
    pub fn contact(&self, address: SocketAddr) {
        if let Some(running) = self.shared.running.get().and_then(Weak::upgrade) {
            // This fails only if gossip has terminated, in which case the node stops.
            drop(running.0.gossip(address));
        }
    }

    /// Tells the peers that this node is now reached at `address`.
    pub fn advertise(&self, address: SocketAddr) {
        self.publish(MOVED_TO, address.to_string());
    }

    /// Returns a receiver for the reason why gossip terminated. Once it is set, the node can no
    /// longer detect failures and must stop.
    #[must_use]
    pub fn ended(&self) -> watch::Receiver<Option<String>> {
        self.shared.ended.subscribe()
    }
}

impl Drop for HostedGossip {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl Gossip for HostedGossip {
    fn publish(&self, fact: &str, value: String) {
        let mut hosted = self.shared.hosted.lock();
        let own = hosted.get_mut(&self.start).filter(|it| !it.has_withdrawn);
        if let Some(own) = own.filter(|_| fits_in_gossip(fact, &value)) {
            own.unpublished.insert(fact.to_owned(), value);
            self.shared.published.notify_one();
        }
    }

    fn peers(&self) -> Vec<PeerState> {
        self.shared.peers.get()
    }

    fn duplicate(&self) -> Option<SocketAddr> {
        self.shared.hosted.lock().get(&self.start)?.duplicate
    }

    fn round_interval(&self) -> Duration {
        self.shared.interval
    }

    fn withdraw(&self) {
        let mut hosted = self.shared.hosted.lock();
        // The last facts of a node that other servers know still reach them.
        hosted.entry(self.start).and_modify(|own| own.has_withdrawn = true);
        hosted.retain(|_, it| !it.has_withdrawn || it.id.is_some());
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.peers.changes()
    }
}
