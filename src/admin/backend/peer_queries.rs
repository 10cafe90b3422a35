//! Administrative queries between nodes. They use the peer transport, because admin ports listen on
//! loopback by default and can have different tokens.
//!
//! A node that is down or starting yields a reason instead of a response.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::admin_api::MissingResponse;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{NodeId, name_of};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, PeerError, ServiceId, call_large};

use super::control::AdminBackend;
use crate::backend::LocalNode;

/// The ID of the RPC service for administrative queries.
pub const QUERY_SERVICE: ServiceId = ServiceId(20);

/// Timeout for one node's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A query. Its response is JSON, because the types of the admin API are designed for that format.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum PeerQuery {
    Settings,
    CheckConfiguration,
    Reload,
    Diagnostics,
}

/// The server of queries. The peer transport starts before the admin backend exists.
#[derive(Clone, Default)]
pub struct QueryServer(Arc<OnceLock<Weak<AdminBackend>>>);

impl QueryServer {
    /// Starts answering queries.
    pub fn answer_with(&self, backend: &Arc<AdminBackend>) {
        self.0.get_or_init(|| Arc::downgrade(backend));
    }

    /// Serves a peer's query.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let backend = self.0.get().and_then(Weak::upgrade);
        let backend =
            backend.ok_or_else(|| HandlerError::Refused("the node is starting".to_owned()))?;
        let query = decode_message(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        backend.answer(query).await.map_err(HandlerError::Failed)
    }
}

impl dyn LocalNode {
    /// Returns this node, all members and the other nodes that are up, sorted by name.
    pub fn queried_nodes(&self) -> BTreeSet<(String, NodeId)> {
        let membership = &self.membership;
        let (layout, peers) = (membership.holder().current(), membership.gossip().peers());
        let members = layout.iter().flat_map(|layout| layout.members()).map(|member| member.node);
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up).map(|peer| peer.node);
        let (names, local) = (self.names(), self.coordinator.context().node);
        members.chain(up).chain([local]).map(|node| (name_of(&names, node), node)).collect()
    }
}

impl AdminBackend {
    #[boxed]
    async fn answer(&self, query: PeerQuery) -> Result<Message, String> {
        let json = match query {
            PeerQuery::Settings => serde_json::to_vec(&self.local_settings()),
            PeerQuery::CheckConfiguration => serde_json::to_vec(&self.check_locally().await),
            PeerQuery::Reload => serde_json::to_vec(&self.reload_locally().await),
            PeerQuery::Diagnostics => serde_json::to_vec(&self.local_diagnostics().await),
        };
        json.map(Message::from).map_err(|error| error.to_string())
    }

    /// Sends `query` to all nodes, and returns their responses and the nodes without a response.
    pub(super) async fn ask_all<R: DeserializeOwned>(
        &self,
        query: PeerQuery,
    ) -> (Vec<R>, Vec<MissingResponse>) {
        let (names, nodes): (Vec<_>, Vec<_>) = self.node.queried_nodes().into_iter().unzip();
        let results = join_all(nodes.into_iter().map(|node| self.ask::<R>(node, query))).await;
        let (mut responses, mut missing) = (Vec::new(), Vec::new());
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(response) => responses.push(response),
                Err(reason) => missing.push(MissingResponse { name, reason }),
            }
        }
        (responses, missing)
    }

    /// Sends `query` to `node`, which may be this node.
    pub(super) async fn ask<R: DeserializeOwned>(
        &self,
        node: NodeId,
        query: PeerQuery,
    ) -> Result<R, String> {
        let response = self.send_query(node, query).await?;
        serde_json::from_slice(&response.body)
            .map_err(|error| format!("cannot parse the response: {error}"))
    }

    #[boxed]
    async fn send_query(&self, node: NodeId, query: PeerQuery) -> Result<Message, String> {
        let (coordinator, clock) = (&self.node.coordinator, &*self.node.clock);
        let deadline = deadline_in(clock, RESPONSE_TIMEOUT);
        if node == coordinator.context().node {
            let response = timeout_at(clock, deadline, self.answer(query)).await;
            return response.ok_or_else(|| PeerError::TimedOut { peer: node }.to_string())?;
        }
        if coordinator.peers().liveness(node) == Liveness::Down {
            return Err("the node is down".to_owned());
        }
        let request = Message::from(encode_message(&query).map_err(|error| error.to_string())?);
        let call =
            call_large(&**coordinator.transport(), clock, (node, QUERY_SERVICE), request, deadline);
        call.await.map_err(|error| error.to_string())
    }
}
