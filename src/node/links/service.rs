//! The RPC service through which nodes test their links and report on them. It changes no state.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use quorate_admin::backend::{QueryError, SelfCheck};
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::NodeId;
use quorate_network::net::{HandlerError, Message, PeerError, ServiceId};

use crate::start::Node;

/// The ID of the service.
pub(crate) const LINK_SERVICE: ServiceId = ServiceId(21);

/// The time that a peer or a disk gets to respond to a test.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The validity of a round of pings, for each peer. Anonymous clients can cause checks, so this limits
/// a node to 100 pings per second in a cluster of any size.
const VALIDITY_PER_PING: Duration = Duration::from_millis(10);

/// A request. An empty message is a ping.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum LinkQuery {
    /// Asks for the node's row of the peer matrix.
    Row,
    /// Asks for a [`SelfCheck`].
    Check,
}

/// The expiry of the last round of pings, and the peers that did not respond to it.
pub(super) type PingCache = tokio::sync::Mutex<Option<(Monotonic, BTreeSet<NodeId>)>>;

fn failed(error: impl std::fmt::Display) -> QueryError {
    QueryError::Failed(error.to_string())
}

impl Node {
    pub(crate) async fn serve_links(&self, request: Message) -> Result<Message, HandlerError> {
        if request.body.is_empty() {
            return Ok(request);
        }
        let response = match decode_message(&request.body) {
            Ok(LinkQuery::Row) => encode_message(&self.link_row()),
            Ok(LinkQuery::Check) => encode_message(&self.check_self().await),
            Err(error) => return Err(HandlerError::Refused(error.to_string())),
        };
        response.map(Message::from).map_err(|error| HandlerError::Failed(error.to_string()))
    }

    /// Sends `query` to `node`, which may be this node.
    pub(crate) async fn query_links<R: DeserializeOwned>(
        &self,
        node: NodeId,
        query: LinkQuery,
    ) -> Result<R, QueryError> {
        let request = Message::from(encode_message(&query).map_err(failed)?);
        let response = if node == self.coordinator.context().node {
            Box::pin(self.serve_links(request)).await.map_err(failed)?
        } else if self.coordinator.is_live(node) {
            let deadline = deadline_in(&*self.environment().clock, QUERY_TIMEOUT);
            let transport = self.coordinator.transport();
            transport.call(node, LINK_SERVICE, request, deadline).await.map_err(failed)?
        } else {
            return Err(QueryError::Down);
        };
        decode_message(&response.body).map_err(failed)
    }

    /// Returns whether `peer` responds. A rejection by a busy peer also proves the link.
    pub(super) async fn reaches(&self, peer: NodeId) -> bool {
        if self.coordinator.transport().is_local(peer) {
            return true;
        }
        let (ping, clock) = (Message::default(), &*self.environment().clock);
        let deadline = deadline_in(clock, TEST_TIMEOUT);
        let response = self.coordinator.transport().call(peer, LINK_SERVICE, ping, deadline).await;
        matches!(response, Ok(_) | Err(PeerError::Refused { .. }))
    }

    /// Tests all disks and links.
    async fn check_self(&self) -> SelfCheck {
        let are_files_checked = self.blobs.are_files_checked();
        let disks = self.do_disks_respond(TEST_TIMEOUT);
        let (do_disks_respond, unreachable) = join(disks, self.unreachable_peers()).await;
        SelfCheck { do_disks_respond, are_files_checked, unreachable }
    }

    /// Pings all peers that are up, unless a recent result is still valid.
    async fn unreachable_peers(&self) -> BTreeSet<NodeId> {
        let clock = &*self.environment().clock;
        let asked = clock.monotonic();
        let mut last = self.links.last_pings.lock().await;
        if let Some((_, unreachable)) = last.as_ref().filter(|(expiry, _)| *expiry > asked) {
            return unreachable.clone();
        }
        let peers: Vec<NodeId> = self.live_peers().iter().map(|peer| peer.node).collect();
        let validity = VALIDITY_PER_PING * u32::try_from(peers.len()).unwrap_or(u32::MAX);
        let ping = |peer| async move { (!self.reaches(peer).await).then_some(peer) };
        let unreachable = join_all(peers.into_iter().map(ping)).await.into_iter().flatten();
        last.insert((deadline_in(clock, validity), unreachable.collect())).1.clone()
    }
}
