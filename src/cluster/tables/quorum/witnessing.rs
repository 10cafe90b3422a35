//! The exchange of commit numbers in replica messages, by which a coordinator and a replica become
//! each other's witnesses (see `membership/witness.rs`).

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::types::NodeId;
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, PeerError};

use super::QuorumCoordinator;
use crate::membership::{Testimony, Witness};
use crate::tables::replica::message::ReplicaReply;

impl QuorumCoordinator {
    fn witness(&self) -> Option<&Witness> {
        self.replica.voter_state().witness()
    }

    /// Adds a testimony to the encoded request `body`, and returns it.
    pub(super) fn testify(&self, peer: NodeId, body: &mut Vec<u8>) -> Option<Testimony> {
        let witness = self.witness().filter(|it| it.reporter().is_none())?;
        let testimony = witness.testimony_for(peer);
        testimony.prepend_to(body);
        Some(testimony)
    }

    /// Decodes the response to a request that carried `sent`. It fails if this node has learned of
    /// its own rollback since, because the local replica may already count toward the same quorum.
    pub(super) fn decode_response(
        &self,
        peer: NodeId,
        sent: Option<Testimony>,
        mut body: &[u8],
    ) -> Result<ReplicaReply, PeerError> {
        if let Some((witness, sent)) = self.witness().zip(sent)
            && let Some((received, rest)) = Testimony::split(body)
        {
            witness.receive_response(peer, sent, received);
            if witness.reporter().is_some() {
                let reason = "the coordinator's data directory was rolled back".to_owned();
                return Err(PeerError::Failed { peer, reason });
            }
            body = rest;
        }
        decode_message(body).map_err(|error| PeerError::Failed { peer, reason: error.to_string() })
    }

    /// Arranges a witness for a response of the local replica to this node.
    pub(super) fn witness_own_reply(&self, reply: &ReplicaReply) {
        if let (ReplicaReply::Voted { .. } | ReplicaReply::Written { .. }, Some(witness)) =
            (reply, self.witness())
        {
            witness.note_own_vote();
        }
    }

    /// Works like [`QuorumCoordinator::serve_replica`], and exchanges commit numbers with `peer`.
    /// `frame` adapts the response to its transport, so that the caller needs no future of its own.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the message cannot be decoded.
    #[boxed]
    pub async fn serve_replica_of(
        &self,
        peer: NodeId,
        request: Message,
        frame: fn(Message) -> Message,
    ) -> Result<Message, HandlerError> {
        let (mut body, mut witness) = (&request.body[..], None);
        if let Some((own, (received, rest))) = self.witness().zip(Testimony::split(body)) {
            (body, witness) = (rest, Some((own, own.receive_request(peer, received))));
        }
        let decoded = decode_message(body).map_err(|it| HandlerError::Refused(it.to_string()))?;
        let (reply, attachment) = self.handle_request(decoded, request.attachment).await?;
        let mut body = encode_message(&reply).map_err(|it| HandlerError::Failed(it.to_string()))?;
        if let Some((witness, testimony)) = witness {
            witness.with_latest_commit(testimony).prepend_to(&mut body);
        }
        Ok(frame(Message { body: body.into(), attachment }))
    }
}
