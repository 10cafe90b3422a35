//! The adapter that carries chitchat's messages over the peer transport, or in memory between the
//! nodes of one server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport as ChitchatTransport};
use chitchat::{Chitchat, ChitchatMessage, Deserializable, Serializable};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use quorate_base::env::{NodeSlot, log};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_network::net::{GossipPacket, LocalNetwork, QuicTransport};

use super::gossip_admission::admit;

/// The current address of each live node that has moved, by the address in its chitchat ID.
pub(super) type MovedAddresses = Arc<Mutex<BTreeMap<SocketAddr, SocketAddr>>>;

/// The socket of one node.
pub(super) struct GossipSocket {
    pub(super) node: NodeId,
    pub(super) cluster_id: String,
    /// chitchat's state, which exists only after chitchat has opened its socket.
    pub(super) state: Arc<OnceLock<Arc<tokio::sync::Mutex<Chitchat>>>>,
    pub(super) transport: Arc<QuicTransport>,
    pub(super) inbox: mpsc::Receiver<GossipPacket>,
    /// The other nodes of the server, which is empty for a separate node.
    pub(super) siblings: LocalNetwork,
    pub(super) moved: MovedAddresses,
    /// The node's slot. chitchat spawns its task outside the node's scope.
    pub(super) slot: NodeSlot,
}

/// The factory from which chitchat takes its socket.
pub(super) struct GossipTransport(pub(super) Mutex<Option<GossipSocket>>);

#[boxed]
impl ChitchatTransport for GossipTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.0.lock().take().context("gossip socket is already open")?;
        Ok(Box::new(socket))
    }
}

#[boxed]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        // All other messages are replies, which go to the address that a message came from.
        let is_first = matches!(message, ChitchatMessage::Syn { .. });
        let to = self.moved.lock().get(&to).copied().filter(|_| is_first).unwrap_or(to);
        let message = Bytes::from(message.serialize_to_vec());
        match self.siblings.has_address(to) {
            true => self.siblings.send_gossip(self.node, to, message),
            false => self.slot.enter(|| self.transport.send_gossip(to, message)),
        }
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let packet = self.inbox.recv().await.context("peer transport stopped")?;
            // The next round makes up for a message that is dropped here.
            let Some(state) = self.state.get() else { continue };
            let admitted = admit(&*state.lock().await, &packet.message);
            let mut bytes = admitted.as_deref().unwrap_or(&packet.message[..]);
            match ChitchatMessage::deserialize(&mut bytes) {
                // The cluster name is derived from the cluster secret, so it differs between nodes
                // during a rotation of that secret. The TLS handshake has already proven that the
                // sender shares a secret with this node.
                Ok(ChitchatMessage::Syn { digest, .. }) => {
                    let cluster_id = self.cluster_id.clone();
                    return Ok((packet.address, ChitchatMessage::Syn { cluster_id, digest }));
                }
                Ok(message) => return Ok((packet.address, message)),
                Err(error) => {
                    log::warn!(peer = %packet.peer, %error, "failed to decode a gossip message");
                }
            }
        }
    }
}
