//! The directory of a server's nodes and of their peer addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use quorate_base::types::NodeId;

use super::relay::{Relay, ServerRoute};
use super::sibling::Sibling;
use crate::net::connection_manager::canonical_address;
use crate::net::quic::QuicTransport;

/// The nodes that are reached through the endpoints of their servers.
pub(super) type Routes = BTreeMap<NodeId, Arc<ServerRoute>>;

#[derive(Clone, Default)]
struct Directory {
    /// All siblings. One that has detached or has not started is `None`.
    nodes: BTreeMap<NodeId, Option<Arc<Sibling>>>,
    /// The peer addresses of the server, each with the node that last attached there.
    addresses: BTreeMap<SocketAddr, Option<NodeId>>,
    endpoint: Weak<QuicTransport>,
    routes: Arc<Routes>,
}

impl Directory {
    fn attached_at(&self, address: SocketAddr) -> Option<&Arc<Sibling>> {
        let node = self.addresses.get(&canonical_address(address))?.as_ref()?;
        self.nodes.get(node)?.as_ref()
    }

    fn relay_to(&self, node: NodeId) -> Option<Relay> {
        let (route, endpoint) = (self.routes.get(&node)?, self.endpoint.upgrade()?);
        endpoint.is_connected(route.server).then(|| Relay { endpoint, route: Arc::clone(route) })
    }
}

/// The place where a node runs.
pub(super) enum Location {
    Attached(Arc<Sibling>),
    /// The node belongs to this server, but does not run.
    Absent,
    /// The node belongs to a server to whose endpoint this server is connected.
    OtherServer(Relay),
    /// The node is reached at its own port.
    Remote,
}

/// The nodes of one server. Clones refer to the same nodes.
#[derive(Clone, Default)]
pub struct LocalNetwork(Arc<ArcSwap<Directory>>);

impl LocalNetwork {
    /// Records that `node` belongs to this server, even before it attaches.
    pub fn expect_node(&self, node: NodeId) {
        self.change(|directory| {
            directory.nodes.entry(node).or_default();
        });
    }

    /// Records that `address` belongs to this server, even before a node attaches there.
    pub fn expect_address(&self, address: SocketAddr) {
        self.change(|directory| {
            directory.addresses.entry(canonical_address(address)).or_default();
        });
    }

    /// Treats `node` as a node of another server from now on, unless it is attached.
    pub fn forget(&self, node: NodeId) {
        self.change(|directory| directory.nodes.retain(|id, it| *id != node || it.is_some()));
    }

    /// Replaces the host of all addresses.
    pub fn move_to(&self, host: IpAddr) {
        self.change(|directory| {
            for (address, node) in std::mem::take(&mut directory.addresses) {
                let moved = directory.addresses.entry(SocketAddr::new(host, address.port()));
                let moved = moved.or_default();
                *moved = node.or(*moved);
            }
        });
    }

    /// Returns whether `node` belongs to this server.
    #[must_use]
    pub fn has_node(&self, node: NodeId) -> bool {
        self.0.load().nodes.contains_key(&node)
    }

    /// Returns whether `address` belongs to this server.
    #[must_use]
    pub fn has_address(&self, address: SocketAddr) -> bool {
        self.0.load().addresses.contains_key(&canonical_address(address))
    }

    /// Returns the nodes of this server that are not attached.
    #[must_use]
    pub fn absent_nodes(&self) -> Vec<NodeId> {
        let directory = self.0.load();
        directory.nodes.iter().filter(|(_, it)| it.is_none()).map(|(node, _)| *node).collect()
    }

    pub(super) fn locate(&self, node: NodeId) -> Location {
        let directory = self.0.load();
        match directory.nodes.get(&node) {
            Some(Some(sibling)) => Location::Attached(Arc::clone(sibling)),
            Some(None) => Location::Absent,
            None => directory.relay_to(node).map_or(Location::Remote, Location::OtherServer),
        }
    }

    /// Returns the transport that this server's nodes share.
    pub(super) fn endpoint(&self) -> Option<Arc<QuicTransport>> {
        self.0.load().endpoint.upgrade()
    }

    pub(super) fn set_endpoint(&self, endpoint: &Arc<QuicTransport>) {
        self.change(|directory| directory.endpoint = Arc::downgrade(endpoint));
    }

    pub(super) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.0.load().routes)
    }

    pub(super) fn set_routes(&self, routes: Routes) {
        let routes = Arc::new(routes);
        self.change(|directory| directory.routes = Arc::clone(&routes));
    }

    pub(super) fn node_at(&self, address: SocketAddr) -> Option<NodeId> {
        self.0.load().attached_at(address).map(|sibling| sibling.node.id)
    }

    /// Returns the number of nodes that share the limits of one node, which is at least 1.
    pub(super) fn callers(&self) -> usize {
        let directory = self.0.load();
        directory.nodes.len().max(2) - 1 + directory.routes.len()
    }

    pub(super) fn insert(&self, sibling: &Arc<Sibling>, address: SocketAddr) {
        let node = sibling.node.id;
        self.change(|directory| {
            directory.nodes.insert(node, Some(Arc::clone(sibling)));
            directory.addresses.retain(|_, known| *known != Some(node));
            directory.addresses.insert(canonical_address(address), Some(node));
        });
    }

    /// Marks `sibling` as absent, unless a later start of the same node has replaced it.
    pub(super) fn remove(&self, sibling: &Arc<Sibling>) {
        self.change(|directory| {
            if let Some(entry) = directory.nodes.get_mut(&sibling.node.id) {
                entry.take_if(|known| Arc::ptr_eq(known, sibling));
            }
        });
    }

    fn change(&self, change: impl Fn(&mut Directory)) {
        self.0.rcu(|current| {
            let mut directory = Directory::clone(current);
            change(&mut directory);
            directory
        });
    }
}
