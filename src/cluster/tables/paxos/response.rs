//! Replica responses to Paxos requests, and their conversion into proposer input.

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::table::Schema;
use quorate_base::consensus::{AcceptorResponse, Ballot};
use quorate_base::types::{FailureCause, NodeId};
use quorate_network::net::PeerError;

use crate::tables::replica::votes::message::{Objection, PaxosResponse};
use crate::tables::replica::votes::value::{Value, decode_accepted};

/// The result of sending a request to one replica.
pub(super) enum VoteResult {
    Answer(Box<AcceptorResponse<Value>>, Option<Objection>),
    /// The replica declined an offer and stored nothing.
    Declined,
    /// The request definitely did not reach the replica.
    NotDelivered(FailureCause),
    /// The replica uses another partition epoch, and stored nothing.
    OtherEpoch(FailureCause),
    /// The replica may or may not have processed the request.
    Unknown(FailureCause),
}

/// One replica's response, with the sequence number of its request.
pub(super) struct VoteResponse {
    pub(super) from: NodeId,
    pub(super) request: u32,
    pub(super) result: VoteResult,
    /// The ballot of an attempt whose value the replica has replaced unobserved (R13).
    pub(super) unobserved: Option<Box<Ballot>>,
}

impl VoteResponse {
    /// Returns the ballot of the accepted value reported in a promise, if there is one.
    pub(super) fn accepted_ballot(&self) -> Option<Ballot> {
        match &self.result {
            VoteResult::Answer(response, _) => match &**response {
                AcceptorResponse::Promised { accepted, .. } => {
                    accepted.as_ref().map(|held| held.ballot)
                }
                _ => None,
            },
            VoteResult::Declined
            | VoteResult::NotDelivered(_)
            | VoteResult::OtherEpoch(_)
            | VoteResult::Unknown(_) => None,
        }
    }
}

/// Classifies a transport error by whether the request may have been processed.
pub(super) fn classify_failure(error: PeerError) -> VoteResult {
    match error.certainly_not_done() {
        true => VoteResult::NotDelivered(error.into()),
        false => VoteResult::Unknown(error.into()),
    }
}

/// Converts a wire response into the [`AcceptorResponse`] that the proposer consumes.
pub(super) fn decode_response(
    schema: &dyn Schema,
    response: PaxosResponse,
    inline: Bytes,
) -> Result<VoteResult, ReplicationError> {
    let (answer, objection) = match response {
        PaxosResponse::Declined => return Ok(VoteResult::Declined),
        PaxosResponse::Promised { ballot, record, testimony } => {
            let accepted =
                record.map(|record| decode_accepted(schema, record, inline)).transpose()?;
            (AcceptorResponse::Promised { ballot, accepted, testimony }, None)
        }
        PaxosResponse::Accepted { ballot, .. } => (AcceptorResponse::Accepted { ballot }, None),
        PaxosResponse::Refused { refusal, objection } => {
            (AcceptorResponse::Refused(refusal), objection)
        }
    };
    Ok(VoteResult::Answer(Box::new(answer), objection))
}
