//! The [`Transport`] of one node of a server, which calls siblings in memory, and other servers
//! through the shared endpoint. It delegates all other traffic.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;

use quorate_base::env::timeline::{self, Resource};
use quorate_base::env::{Monotonic, timeout_at};
use quorate_base::types::{ByteCount, NodeId};
use quorate_macros::boxed;

use super::directory::{LocalNetwork, Location};
use super::envelope::{Envelope, Label};
use super::pipe::unshared;
use super::relay::Relay;
use super::sibling::{LocalNode, Sibling, Stage, not_running, peer_error};
use crate::net::metrics;
use crate::net::quic::{UNKNOWN_NODE, check_header, check_request};
use crate::net::timed_stream::timed;
use crate::net::transport::{
    BulkStream, Handler, HandlerError, LinkStats, Message, PeerError, RequestContext, ServiceId,
    Transport,
};

/// The transport of a node that shares its process with other nodes.
pub struct LocalTransport {
    network: LocalNetwork,
    own: Arc<Sibling>,
    /// The transport to other servers, or `None` once this node has detached.
    remote: RwLock<Option<Arc<dyn Transport>>>,
}

impl LocalTransport {
    /// Adds `node` to `network`, where it replaces any earlier start of the same node.
    #[must_use]
    pub fn attach(
        network: &LocalNetwork,
        node: LocalNode,
        address: SocketAddr,
        remote: Arc<dyn Transport>,
    ) -> Arc<Self> {
        let own = Sibling::new(node);
        network.insert(&own, address);
        Arc::new(Self { network: network.clone(), own, remote: RwLock::new(Some(remote)) })
    }

    /// Drops the handler, and rejects all further requests. The node's own calls still work.
    pub fn stop_serving(&self) {
        let before = std::mem::replace(&mut *self.own.stage.write(), Stage::Stopped);
        drop(before);
        if let Some(remote) = self.remote() {
            refuse_requests(&*remote);
        }
    }

    /// Returns whether a handler is still running for the call of a sibling.
    #[must_use]
    pub fn has_calls(&self) -> bool {
        self.own.has_calls()
    }

    /// Stops serving, leaves the network and releases the transport to other servers. A handler
    /// refers to its node's transport, so dropping the transport could not have this effect.
    pub fn detach(&self) {
        self.stop_serving();
        self.network.remove(&self.own);
        let remote = self.remote.write().take();
        drop(remote);
    }

    fn remote(&self) -> Option<Arc<dyn Transport>> {
        self.remote.read().clone()
    }

    fn remote_for(&self, peer: NodeId) -> Result<Arc<dyn Transport>, PeerError> {
        self.remote().ok_or_else(|| unreachable(peer, "this node has stopped"))
    }

    /// Returns the sibling at `location`, and the envelope of a request to it.
    fn address_to(
        &self,
        (peer, location): (NodeId, Location),
        service: ServiceId,
        timeout: Duration,
    ) -> Result<(Arc<Sibling>, Envelope), PeerError> {
        let Location::Attached(sibling) = location else { return Err(not_running(peer)) };
        let LocalNode { id: from, metadata, .. } = &self.own.node;
        if peer == *from {
            return Err(unreachable(peer, "a node cannot call itself"));
        }
        if self.remote.read().is_none() {
            return Err(unreachable(peer, "this node has stopped"));
        }
        metrics::record_local_request();
        let (metadata, callers) = (metadata.outgoing(), self.network.callers());
        Ok((sibling, Envelope { from: *from, service, timeout, metadata, callers }))
    }

    /// Returns the label of a request to the node `to` on another server.
    fn label_for(&self, to: NodeId) -> Result<Label, PeerError> {
        if self.remote.read().is_none() {
            return Err(unreachable(to, "this node has stopped"));
        }
        Ok(Label { from: self.own.node.id, to, metadata: self.own.node.metadata.outgoing() })
    }

    async fn call_sibling(
        &self,
        (peer, location): (NodeId, Location),
        service: ServiceId,
        request: Message,
        (now, deadline): (Monotonic, Monotonic),
    ) -> Result<Message, PeerError> {
        check_request(peer, &request)?;
        let (sibling, envelope) =
            self.address_to((peer, location), service, deadline.since(now))?;
        let reply = sibling.start_call(envelope, request)?;
        match timeout_at(&*self.own.node.clock, deadline, reply).await {
            Some(Ok((result, (layout_version, hybrid_time)))) => {
                self.own.node.metadata.incoming(peer, layout_version, hybrid_time);
                let response = result.map_err(|error| peer_error(peer, error))?;
                Ok(Message { attachment: unshared(response.attachment), ..response })
            }
            Some(Err(_)) => Err(PeerError::Lost { peer, reason: "the node stopped".to_owned() }),
            None => Err(PeerError::TimedOut { peer }),
        }
    }

    async fn open_stream(
        &self,
        bytes: Option<ByteCount>,
        (peer, service): (NodeId, ServiceId),
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let location = self.network.locate(peer);
        let timeout = deadline.since(self.own.node.clock.monotonic());
        if let Location::OtherServer(relay) = &location
            && Relay::carries_header(&header)
        {
            return relay.open(self.label_for(peer)?, bytes, service, &header, timeout).await;
        }
        if matches!(location, Location::Remote | Location::OtherServer(_)) {
            let remote = self.remote_for(peer)?;
            return match bytes {
                Some(bytes) => remote.open_for(bytes, peer, service, header, deadline).await,
                None => remote.open(peer, service, header, deadline).await,
            };
        }
        check_header(peer, &header)?;
        let (sibling, envelope) = self.address_to((peer, location), service, timeout)?;
        let stream = sibling.start_stream(envelope, header, bytes.map(|bytes| bytes.0))?;
        Ok(timed(stream, Resource::Peer(peer, service.0)))
    }
}

fn unreachable(peer: NodeId, reason: &str) -> PeerError {
    PeerError::Unreachable { peer, reason: reason.to_owned() }
}

#[boxed]
impl Transport for LocalTransport {
    async fn call(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let location = match self.network.locate(peer) {
            Location::OtherServer(_) if !Relay::carries(&request) => Location::Remote,
            location => location,
        };
        if matches!(location, Location::Remote) {
            return self.remote_for(peer)?.call(peer, service, request, deadline).await;
        }
        let started = self.own.node.clock.monotonic();
        let _wait = timeline::wait(Resource::Peer(peer, service.0));
        let result = match location {
            Location::OtherServer(relay) => {
                let (label, metadata) = (self.label_for(peer)?, &*self.own.node.metadata);
                Box::pin(relay.call(label, metadata, service, request, deadline.since(started)))
                    .await
            }
            _ => self.call_sibling((peer, location), service, request, (started, deadline)).await,
        };
        metrics::record_call(service, &result, self.own.node.clock.monotonic().since(started));
        result
    }

    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.open_stream(None, (peer, service), header, deadline).await
    }

    async fn open_for(
        &self,
        bytes: ByteCount,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.open_stream(Some(bytes), (peer, service), header, deadline).await
    }

    async fn identify(
        &self,
        address: SocketAddr,
        deadline: Monotonic,
    ) -> Result<NodeId, PeerError> {
        if self.network.has_address(address) {
            return self.network.node_at(address).ok_or_else(|| not_running(UNKNOWN_NODE));
        }
        self.remote_for(UNKNOWN_NODE)?.identify(address, deadline).await
    }

    fn learn(&self, peer: NodeId, address: SocketAddr) {
        if let Some(remote) = self.remote() {
            remote.learn(peer, address);
        }
    }

    fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        match self.network.locate(peer) {
            Location::Attached(sibling) if peer != self.own.node.id => {
                let is_stopped = matches!(*sibling.stage.read(), Stage::Stopped);
                (!is_stopped).then_some(Duration::ZERO)
            }
            Location::Attached(_) | Location::Absent => None,
            Location::OtherServer(relay) => relay.round_trip(),
            Location::Remote => self.remote()?.round_trip(peer),
        }
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        match self.network.locate(peer) {
            Location::Attached(sibling) => peer != self.own.node.id && !sibling.is_serving(),
            Location::Absent => true,
            Location::OtherServer(relay) => relay.endpoint.is_silent(relay.route.server),
            Location::Remote => self.remote().is_none_or(|remote| remote.is_silent(peer)),
        }
    }

    fn secret_mismatches(&self) -> Vec<SocketAddr> {
        let shared = self.network.endpoint().map(|endpoint| endpoint.secret_mismatches());
        let own = self.remote().map(|remote| remote.secret_mismatches());
        let addresses: BTreeSet<_> = shared.into_iter().chain(own).flatten().collect();
        addresses.into_iter().collect()
    }

    fn is_local(&self, peer: NodeId) -> bool {
        self.network.has_node(peer)
    }

    fn link_stats(&self, peer: NodeId) -> LinkStats {
        match (self.network.locate(peer), self.remote()) {
            (Location::OtherServer(relay), _) => relay.endpoint.link_stats(relay.route.server),
            (Location::Remote, Some(remote)) => remote.link_stats(peer),
            _ => LinkStats::default(),
        }
    }

    fn uses_bulk_port(&self) -> bool {
        self.remote().is_some_and(|remote| remote.uses_bulk_port())
    }

    async fn is_bulk_port_blocked(&self, peer: NodeId) -> bool {
        match (self.network.locate(peer), self.remote()) {
            (Location::OtherServer(relay), _) => relay.is_bulk_port_blocked().await,
            (Location::Remote, Some(remote)) => remote.is_bulk_port_blocked(peer).await,
            _ => false,
        }
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        // The lock orders this call with `stop_serving`, which must have the last word.
        let mut stage = self.own.stage.write();
        if let (Stage::Starting | Stage::Serving(_), Some(remote)) = (&*stage, self.remote()) {
            remote.serve(Arc::clone(&handler));
            let replaced = std::mem::replace(&mut *stage, Stage::Serving(handler));
            drop(stage);
            drop(replaced);
        }
    }
}

/// Replaces the handler of `transport` with one that rejects every request.
pub fn refuse_requests(transport: &dyn Transport) {
    transport.serve(Arc::new(Stopped));
}

struct Stopped;

impl Stopped {
    fn rejection() -> HandlerError {
        HandlerError::Refused("the node has stopped serving".to_owned())
    }
}

#[boxed]
impl Handler for Stopped {
    async fn call(
        &self,
        _context: RequestContext,
        _service: ServiceId,
        _request: Message,
    ) -> Result<Message, HandlerError> {
        Err(Self::rejection())
    }

    async fn bulk(
        &self,
        _context: RequestContext,
        _service: ServiceId,
        _header: Bytes,
        _stream: BulkStream,
    ) -> Result<(), HandlerError> {
        Err(Self::rejection())
    }
}
