//! A snapshot of gossip state that the request path can read without locking.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use futures_util::future::{Either, pending, select};

use quorate_admin::admin_api::DiskState;
use quorate_admin::backend::published::{is_draining, published_disk_state};
use quorate_base::env::{Clock, Tasks};
use quorate_base::types::NodeId;
use quorate_cluster::membership::facts::{self, PREVIOUS_REVISION};
use quorate_cluster::membership::{AddressBook, Gossip, Liveness, PeerState};
use quorate_cluster::tables::PeerView;
use quorate_network::net::Transport;

use quorate_admin::backend::is_idle;

use super::older_peers::RefusedPeers;

/// Maximum age of a snapshot when gossip reports no change. The round-trip times to other servers
/// change independently of gossip.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

struct PeerSnapshot {
    liveness: Liveness,
    is_connected: bool,
    round_trip_micros: u64,
    takes_writes: bool,
    has_vote: bool,
    is_idle: bool,
    is_draining: bool,
    has_corrupt_rows: bool,
    /// The peer's feature revision. `None` while the peer is starting.
    revision: Option<u32>,
    /// The feature revisions that the peer knows for the members that are out.
    out_revisions: BTreeMap<NodeId, u32>,
}

type Snapshot = BTreeMap<NodeId, PeerSnapshot>;

/// The latest state of all peers, according to gossip and the transport.
pub(crate) struct GossipPeerView {
    snapshot: ArcSwap<Snapshot>,
    gossip: Arc<dyn Gossip>,
    address_book: Arc<AddressBook>,
    pub(crate) refused: RefusedPeers,
}

impl GossipPeerView {
    /// Creates the view, and spawns the task that keeps it up to date.
    pub(crate) fn follow(
        (gossip, address_book): (Arc<dyn Gossip>, Arc<AddressBook>),
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        tasks: &Arc<dyn Tasks>,
    ) -> Arc<Self> {
        let snapshot = ArcSwap::from_pointee(Snapshot::new());
        let refused = Arc::new(ArcSwap::from_pointee(older_peers(&gossip.peers(), &address_book)));
        let view = Arc::new(Self { snapshot, gossip: Arc::clone(&gossip), address_book, refused });
        let follower = Arc::clone(&view);
        let mut changes = gossip.changes();
        let follow = async move {
            loop {
                let peers = gossip.peers();
                follower.refused.store(Arc::new(older_peers(&peers, &follower.address_book)));
                let snapshot = take_snapshot(peers, &*transport);
                // The snapshot always includes this node.
                let is_alone =
                    snapshot.len() == 1 || snapshot.keys().all(|it| transport.is_local(*it));
                let refresh = match is_alone {
                    true => pending().boxed(),
                    false => clock.sleep(REFRESH_INTERVAL),
                };
                follower.snapshot.store(Arc::new(snapshot));
                let changed = std::pin::pin!(changes.changed());
                if let Either::Left((Err(_), _)) = select(changed, refresh).await {
                    return;
                }
            }
        };
        tasks.spawn("known peers", follow.boxed()).detach();
        view
    }
}

/// Returns the nodes whose last known revision is too old. The address book covers the moment in which
/// such a node has returned, but gossip does not show its revision yet.
fn older_peers(peers: &[PeerState], address_book: &AddressBook) -> BTreeSet<NodeId> {
    let mut older = address_book.below_revision(PREVIOUS_REVISION);
    for peer in peers {
        match facts::announced_revision(&peer.facts) {
            Some(..PREVIOUS_REVISION) => older.insert(peer.node),
            Some(_) => older.remove(&peer.node),
            None => continue,
        };
    }
    older
}

fn take_snapshot(peers: Vec<PeerState>, transport: &dyn Transport) -> Snapshot {
    peers
        .into_iter()
        .map(|peer| {
            let micros = transport
                .round_trip(peer.node)
                .and_then(|round_trip| u64::try_from(round_trip.as_micros()).ok());
            // Round-trip times are truncated to milliseconds, so that measurement noise does not
            // permanently favor one nearby peer.
            let snapshot = PeerSnapshot {
                liveness: peer.liveness,
                is_connected: micros.is_some(),
                round_trip_micros: micros.unwrap_or(1_000_000) / 1_000,
                takes_writes: published_disk_state(&peer) != DiskState::Stopped,
                has_vote: peer.facts.get(facts::VOTES).is_some_and(|it| it == "yes"),
                is_idle: is_idle(&peer),
                is_draining: is_draining(&peer),
                has_corrupt_rows: quorate_admin::backend::has_corrupt_rows(&peer),
                revision: peer
                    .facts
                    .contains_key(facts::ZONE)
                    .then(|| facts::revision(&peer.facts)),
                out_revisions: facts::out_revisions(&peer.facts),
            };
            (peer.node, snapshot)
        })
        .collect()
}

impl PeerView for GossipPeerView {
    fn liveness(&self, node: NodeId) -> Liveness {
        // A member that gossip has not seen since this node started is unreachable.
        self.snapshot.load().get(&node).map_or(Liveness::Down, |known| known.liveness)
    }

    fn takes_writes(&self, node: NodeId) -> bool {
        self.snapshot.load().get(&node).is_none_or(|known| known.takes_writes)
    }

    fn has_vote(&self, node: NodeId) -> bool {
        self.snapshot.load().get(&node).is_none_or(|known| known.has_vote)
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.snapshot.load().get(&node).is_some_and(|known| known.is_connected)
    }

    fn has_corrupt_rows(&self, node: NodeId) -> bool {
        self.snapshot.load().get(&node).is_some_and(|known| known.has_corrupt_rows)
    }

    fn is_restarting(&self, node: NodeId) -> bool {
        self.snapshot.load().get(&node).is_some_and(|it| it.is_draining || it.revision.is_none())
    }

    fn are_idle(&self) -> bool {
        self.snapshot.load().values().all(|known| known.is_idle || known.liveness == Liveness::Down)
    }

    fn revision(&self, node: NodeId) -> u32 {
        let snapshot = self.snapshot.load();
        let reported = snapshot.get(&node).and_then(|known| known.revision);
        // If the peers disagree, the lowest revision is the safe one.
        let relayed =
            || snapshot.values().filter_map(|it| it.out_revisions.get(&node).copied()).min();
        reported
            .or_else(|| Some(self.address_book.get(node)?.revision))
            .or_else(relayed)
            .unwrap_or(0)
            .max(PREVIOUS_REVISION)
    }

    fn names(&self) -> BTreeMap<NodeId, String> {
        let mut names: BTreeMap<NodeId, String> =
            self.address_book.all().into_iter().map(|known| (known.node, known.name)).collect();
        for peer in self.gossip.peers() {
            names.extend(peer.facts.get(facts::NAME).map(|name| (peer.node, name.clone())));
        }
        names
    }

    fn round_trip_micros(&self, node: NodeId) -> u64 {
        self.snapshot.load().get(&node).map_or(u64::MAX, |known| known.round_trip_micros)
    }
}
