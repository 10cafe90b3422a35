//! Replica responses to Paxos requests, and their conversion into proposer input.

use bytes::Bytes;

use crate::consensus::{AcceptorResponse, Ballot};
use crate::net::PeerError;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::table::Schema;
use crate::types::{FailureCause, NodeId};

use crate::replication::copy::votes::message::{Objection, VoteAnswer};
use crate::replication::copy::votes::value::{Value, accepted};

/// The result of sending a request to one replica.
pub(super) enum Told {
    Answer(Box<AcceptorResponse<Value>>, Option<Objection>),
    /// The request definitely did not reach the replica.
    Unsent(FailureCause),
    /// The replica may or may not have processed the request.
    Silent(FailureCause),
}

/// One replica's response, with the sequence number of its request.
pub(super) struct Heard {
    pub(super) from: NodeId,
    pub(super) request: u32,
    pub(super) told: Told,
}

impl Heard {
    /// Returns the ballot of the accepted value reported in a promise, if there is one.
    pub(super) fn holds(&self) -> Option<Ballot> {
        match &self.told {
            Told::Answer(answer, _) => match &**answer {
                AcceptorResponse::Promised { accepted, .. } => {
                    accepted.as_ref().map(|held| held.ballot)
                }
                _ => None,
            },
            Told::Unsent(_) | Told::Silent(_) => None,
        }
    }
}

/// Classifies a transport error by whether the request may have been processed.
pub(super) fn failed(error: PeerError) -> Told {
    match error.certainly_not_done() {
        true => Told::Unsent(error.into()),
        false => Told::Silent(error.into()),
    }
}

/// Converts a wire response into the proposer's [`Answer`].
pub(super) fn answer_of(
    schema: &dyn Schema,
    answer: VoteAnswer,
    inline: Bytes,
) -> Result<(AcceptorResponse<Value>, Option<Objection>), ReplicationError> {
    Ok(match answer {
        VoteAnswer::Promised { ballot, record, testimony } => {
            let accepted = record.map(|record| accepted(schema, record, inline)).transpose()?;
            (AcceptorResponse::Promised { ballot, accepted, testimony }, None)
        }
        VoteAnswer::Accepted { ballot, .. } => (AcceptorResponse::Accepted { ballot }, None),
        VoteAnswer::Refused { refusal, objection } => {
            (AcceptorResponse::Refused(refusal), objection)
        }
    })
}
