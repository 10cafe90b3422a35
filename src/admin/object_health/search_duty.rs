//! The durable decision whether all objects must be searched for lost data.
//!
//! Only a search finds an extent whose rows were destroyed together with its bytes. A node therefore
//! owes a search from the time that it sees a member lose its disks or leave the cluster, until a
//! complete search finds no damage. A reboot causes no such duty.
//!
//! # Failure handling
//! - *A node is down while another one is wiped and rebuilt.* The rebuilt node publishes a new data
//!   generation, which differs from the one that the first node has stored.
//! - *A node that owes a search goes down.* Every node searches the shards that it leads while any
//!   member owes a search, and stores which members do.
//! - *The stored state is missing or corrupt.* The node owes a search.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::{PeerState, facts};

/// The gossip key of a node's [`Duty`], as JSON.
pub(super) const DUTY_FACT: &str = "object_search";

/// One node's part of the decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Duty {
    /// The boot count at which the node last started without its data, or zero if it is unknown.
    generation: u32,
    pub(super) owes_search: bool,
}

/// The duties of this node and of the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SearchDuties {
    pub(super) own: Duty,
    others: BTreeMap<NodeId, Duty>,
}

impl SearchDuties {
    /// Returns whether any member owes a search. The duty of a member that is out has passed to the
    /// others.
    pub(super) fn is_search_owed(&self) -> bool {
        self.own.owes_search || self.others.values().any(|duty| duty.owes_search)
    }

    /// Updates the duties from the gossip of the members that are not out, including `me`.
    pub(super) fn observe(&mut self, me: NodeId, layout: &Layout, peers: &[PeerState]) {
        let members: BTreeSet<NodeId> = layout.members().iter().map(|it| it.node).collect();
        let is_out = |node: NodeId| layout.rebalance().is_out(node);
        self.others.retain(|node, duty| {
            let has_left = !members.contains(node);
            self.own.owes_search |=
                has_left || (is_out(*node) && std::mem::take(&mut duty.owes_search));
            !has_left
        });
        for peer in peers {
            let is_rebuilding = peer.facts.get(facts::REBUILDING).is_some_and(|it| !it.is_empty());
            self.own.owes_search |= is_rebuilding;
            if peer.node == me {
                if is_rebuilding || self.own.generation == 0 {
                    self.own = Duty { generation: peer.boot.max(1), owes_search: true };
                }
                continue;
            }
            let known = self.others.entry(peer.node).or_default();
            let published = peer.facts.get(DUTY_FACT);
            if let Some(duty) =
                published.and_then(|it| serde_json::from_slice::<Duty>(it.as_bytes()).ok())
            {
                self.own.owes_search |= ![0, duty.generation].contains(&known.generation);
                *known = duty;
            }
        }
    }
}
