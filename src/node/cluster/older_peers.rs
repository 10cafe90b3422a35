//! The transport's part in the refusal of older peers, and the first start on the data directory of
//! an older release.
//!
//! # Invariants
//! 1. No request passes between this node and a peer whose last known revision is too old.
//! 2. Older releases refuse the data directory before this node opens its tables.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};

use quorate_base::env::{Monotonic, blocking};
use quorate_base::types::{ByteCount, NodeId};
use quorate_cluster::membership::{Gossip, OlderPeer, check_member_releases};
use quorate_macros::boxed;
use quorate_network::net::{
    BulkStream, Handler, HandlerError, LinkStats, Message, PeerError, RequestContext, ServiceId,
    Transport,
};
use quorate_store::StoreError;

use crate::start::{StartError, StoredState};

impl StoredState {
    /// Makes older releases refuse the data directory, unless a member still runs one of them.
    pub(crate) async fn bar_older_releases(
        &mut self,
        gossip: &dyn Gossip,
    ) -> Result<(), StartError> {
        let Some(barred) = self.identity.barring_older_releases() else { return Ok(()) };
        let layout = self.holder.current();
        let members = layout.iter().flat_map(|it| it.members()).map(|member| member.node);
        let others: Vec<NodeId> = members.filter(|node| *node != barred.node).collect();
        check_member_releases(gossip, &*self.environment.clock, &others).await?;
        let disk = Arc::clone(&self.environment.disk);
        let saved = blocking(&self.environment.tasks, move || barred.save(&disk).map(|()| barred));
        self.identity = saved.await.unwrap_or(Err(StoreError::Stopping))?;
        Ok(())
    }
}

/// The peers whose last known revision is below that of the previous release.
pub(crate) type RefusedPeers = Arc<ArcSwap<BTreeSet<NodeId>>>;

/// A transport or a request handler that passes no request to or from the `refused` peers.
pub(crate) struct Refusing<T> {
    pub(crate) inner: T,
    pub(crate) refused: RefusedPeers,
}

impl<T> Refusing<T> {
    fn check_receiver(&self, peer: NodeId) -> Result<(), PeerError> {
        match self.refused.load().contains(&peer) {
            true => Err(PeerError::Unreachable { peer, reason: "it runs an older release".into() }),
            false => Ok(()),
        }
    }

    fn check_sender(&self, peer: NodeId) -> Result<(), HandlerError> {
        match self.refused.load().contains(&peer) {
            true => Err(HandlerError::Refused(format!(
                "the sender's release is too old for this node; {}",
                OlderPeer::REMEDY
            ))),
            false => Ok(()),
        }
    }
}

#[boxed]
impl Transport for Refusing<Arc<dyn Transport>> {
    // Returning the inner future saves an allocation for each request.
    fn call<'a, 'f>(
        &'a self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> BoxFuture<'f, Result<Message, PeerError>>
    where
        'a: 'f,
        Self: 'f,
    {
        match self.check_receiver(peer) {
            Ok(()) => self.inner.call(peer, service, request, deadline),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.check_receiver(peer)?;
        self.inner.open(peer, service, header, deadline).await
    }

    async fn open_for(
        &self,
        bytes: ByteCount,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.check_receiver(peer)?;
        self.inner.open_for(bytes, peer, service, header, deadline).await
    }

    async fn identify(
        &self,
        address: SocketAddr,
        deadline: Monotonic,
    ) -> Result<NodeId, PeerError> {
        self.inner.identify(address, deadline).await
    }

    fn learn(&self, peer: NodeId, address: SocketAddr) {
        self.inner.learn(peer, address);
    }

    fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        self.inner.round_trip(peer)
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        self.inner.is_silent(peer)
    }

    fn secret_mismatches(&self) -> Vec<SocketAddr> {
        self.inner.secret_mismatches()
    }

    fn is_local(&self, peer: NodeId) -> bool {
        self.inner.is_local(peer)
    }

    fn link_stats(&self, peer: NodeId) -> LinkStats {
        self.inner.link_stats(peer)
    }

    fn uses_bulk_port(&self) -> bool {
        self.inner.uses_bulk_port()
    }

    async fn is_bulk_port_blocked(&self, peer: NodeId) -> bool {
        self.inner.is_bulk_port_blocked(peer).await
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        self.inner.serve(Arc::new(Refusing { inner: handler, refused: Arc::clone(&self.refused) }));
    }
}

#[boxed]
impl Handler for Refusing<Arc<dyn Handler>> {
    fn call<'a, 'f>(
        &'a self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> BoxFuture<'f, Result<Message, HandlerError>>
    where
        'a: 'f,
        Self: 'f,
    {
        match self.check_sender(context.peer) {
            Ok(()) => self.inner.call(context, service, request),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError> {
        self.check_sender(context.peer)?;
        self.inner.bulk(context, service, header, stream).await
    }
}
