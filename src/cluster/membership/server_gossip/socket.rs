//! The adapter that carries the messages of a server's chitchat instance, and makes that instance
//! speak for the server's nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use chitchat::transport::Socket;
use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};
use tokio::sync::mpsc;

use quorate_macros::boxed;
use quorate_network::net::GossipPath;

use super::Shared;
use super::contacts::{Party, Round};
use crate::membership::gossip_digest::DigestMessage;
use crate::membership::gossip_socket::{SharedState, decode};

pub(super) struct ServerSocket {
    shared: Arc<Shared>,
    /// The ID that chitchat needs for itself. No other party sees it.
    own: ChitchatId,
    cluster_id: String,
    state: SharedState,
    inbox: mpsc::Receiver<(GossipPath, Bytes)>,
    round: Round,
    /// The heartbeat of all running nodes, which grows with every digest.
    heartbeat: u64,
    /// The first message of the current round. chitchat receives it too, because it would otherwise
    /// find the server's nodes dead.
    echo: Option<Bytes>,
    /// The origin of the message that chitchat is processing, or `None` for an echo.
    origin: Option<GossipPath>,
}

impl ServerSocket {
    pub(super) fn new(
        shared: Arc<Shared>,
        own: ChitchatId,
        cluster_id: String,
        state: SharedState,
        inbox: mpsc::Receiver<(GossipPath, Bytes)>,
    ) -> Self {
        let round = Round::default();
        Self {
            shared,
            own,
            cluster_id,
            state,
            inbox,
            round,
            heartbeat: 0,
            echo: None,
            origin: None,
        }
    }

    /// Encodes `message` as the server's nodes would have sent it.
    fn encode(&mut self, message: &ChitchatMessage) -> Bytes {
        let bytes = message.serialize_to_vec();
        let Some(mut digest) = DigestMessage::decode(&bytes) else { return bytes.into() };
        digest.entries.remove(&self.own);
        self.heartbeat += 1;
        for hosted in self.shared.hosted.lock().values().filter(|it| !it.has_withdrawn) {
            hosted.id.iter().for_each(|id| digest.set_heartbeat(id, self.heartbeat));
        }
        digest.encode().into()
    }

    fn send_first(&mut self, to: SocketAddr, message: &ChitchatMessage) {
        let to = self.shared.moved.lock().get(&to).copied().unwrap_or(to);
        let choice = Some(to).filter(|it| !self.shared.hub.network().has_address(*it));
        let chosen = self.shared.contacts.lock().choose(choice, &mut self.round);
        let bytes = self.echo.take().unwrap_or_else(|| self.encode(message));
        let endpoint = &self.shared.endpoint;
        if let Some((Party::Server(server), _)) = chosen {
            endpoint.send_gossip(&GossipPath::Server(server), bytes.clone());
        }
        match chosen {
            Some((Party::Server(server), _)) if endpoint.is_connected(server) => {}
            // The server may have lost only its first port.
            Some((_, address)) => {
                endpoint.send_gossip(&GossipPath::Address(address), bytes.clone())
            }
            None => {}
        }
        self.echo = Some(bytes);
    }
}

#[boxed]
impl Socket for ServerSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if matches!(message, ChitchatMessage::Syn { .. }) {
            self.send_first(to, &message);
        } else if let Some(origin) = self.origin.take() {
            let bytes = self.encode(&message);
            self.shared.endpoint.send_gossip(&origin, bytes);
        }
        Ok(())
    }

    /// chitchat sends all first messages of a round before it calls this again, and its reply to a
    /// message before it receives the next one.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        self.round.end();
        let address = self.own.gossip_advertise_addr;
        if let Some(echo) = self.echo.take() {
            self.origin = None;
            return Ok((address, ChitchatMessage::deserialize(&mut &echo[..])?));
        }
        loop {
            let (origin, bytes) = self.inbox.recv().await.context("peer transport stopped")?;
            if let Some(message) = decode(&self.state, &self.cluster_id, &bytes).await {
                self.origin = Some(origin);
                return Ok((address, message));
            }
        }
    }
}
