//! The adapter that carries chitchat's messages over the peer transport of a separate node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use bytes::Bytes;
use chitchat::transport::Socket;
use chitchat::{Chitchat, ChitchatMessage, Deserializable, Serializable};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use quorate_base::env::{NodeSlot, log};
use quorate_macros::boxed;
use quorate_network::net::{GossipPacket, QuicTransport};

use super::gossip_admission::admit;

/// The current address of each live node that has moved, by the address in its chitchat ID.
pub(super) type MovedAddresses = Arc<Mutex<BTreeMap<SocketAddr, SocketAddr>>>;

/// chitchat's state, which exists only after chitchat has opened its socket.
pub(super) type SharedState = Arc<OnceLock<Arc<tokio::sync::Mutex<Chitchat>>>>;

/// The socket of one node.
pub(super) struct GossipSocket {
    pub(super) cluster_id: String,
    pub(super) state: SharedState,
    pub(super) transport: Arc<QuicTransport>,
    pub(super) inbox: mpsc::Receiver<GossipPacket>,
    pub(super) moved: MovedAddresses,
    /// The node's slot. chitchat spawns its task outside the node's scope.
    pub(super) slot: NodeSlot,
}

#[boxed]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        // All other messages are replies, which go to the address that a message came from.
        let is_first = matches!(message, ChitchatMessage::Syn { .. });
        let to = self.moved.lock().get(&to).copied().filter(|_| is_first).unwrap_or(to);
        let message = Bytes::from(message.serialize_to_vec());
        self.slot.enter(|| self.transport.send_gossip(to, message));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let packet = self.inbox.recv().await.context("peer transport stopped")?;
            if let Some(message) = decode(&self.state, &self.cluster_id, &packet.message).await {
                return Ok((packet.address, message));
            }
        }
    }
}

/// Returns a received message as chitchat may see it. The next round makes up for a dropped one.
pub(super) async fn decode(
    state: &SharedState,
    cluster_id: &str,
    bytes: &[u8],
) -> Option<ChitchatMessage> {
    let admitted = admit(&*state.get()?.lock().await, bytes);
    match ChitchatMessage::deserialize(&mut admitted.as_deref().unwrap_or(bytes)) {
        // The cluster name is derived from the cluster secret, so it differs between nodes during a
        // rotation of that secret. The TLS handshake has already proven that the sender shares a
        // secret with this node.
        Ok(ChitchatMessage::Syn { digest, .. }) => {
            Some(ChitchatMessage::Syn { cluster_id: cluster_id.to_owned(), digest })
        }
        Ok(message) => Some(message),
        Err(error) => {
            log::warn!(%error, "failed to decode a gossip message");
            None
        }
    }
}
