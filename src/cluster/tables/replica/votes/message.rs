//! Wire messages of the Paxos path. A value is sent as its record, whose version holds the ballot
//! and the lineage. The inline bytes are sent as the attachment.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::ReplicationError;
use quorate_base::consensus::{
    AcceptorRejection, AttemptQuery, AttemptReport, Ballot, VoterConfigNumber,
};
use quorate_base::types::FailureCause;
use quorate_store::StoreError;

/// A Paxos request to a replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PaxosRequest {
    /// Asks the replica to promise to reject lower ballots and to return its accepted value.
    Prepare { ballot: Ballot, inquiry: Option<AttemptQuery> },
    /// Asks the replica to accept this record with the ballot in its version. `next` is always
    /// `None` and remains only for wire compatibility.
    Accept { record: Bytes, next: Option<Ballot> },
    /// Asks the replica to accept this record only if its current value has the ballot `base` (rule
    /// 15). Replicas without Paxos offers cannot decode this request.
    Offer { record: Bytes, base: Option<Ballot> },
}

impl PaxosRequest {
    /// Returns the proposed record, which is empty for a `Prepare`.
    pub(crate) fn record(&self) -> &Bytes {
        static EMPTY: Bytes = Bytes::new();
        match self {
            Self::Prepare { .. } => &EMPTY,
            Self::Accept { record, .. } | Self::Offer { record, .. } => record,
        }
    }
}

/// A replica's response to a Paxos request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PaxosResponse {
    /// The replica made the promise. `record` is its accepted value.
    Promised { ballot: Ballot, record: Option<Bytes>, testimony: Option<AttemptReport> },
    /// The record is on the replica's stable storage. `next` is unused, as in
    /// [`PaxosRequest::Accept`].
    Accepted { ballot: Ballot, next: Option<Ballot> },
    /// The replica rejected the request and changed nothing.
    Refused { refusal: AcceptorRejection, objection: Option<Objection> },
    /// The replica cannot confirm the base of an offer, and changed nothing.
    Declined,
}

/// A reason outside the Paxos protocol for which a replica rejects a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Objection {
    /// The bucket is being deleted or was changed.
    StaleBucket,
    /// The replica is out of disk space.
    Full(String),
    /// The replica is overloaded.
    Busy(String),
    /// The request started too long ago.
    TooLate(String),
    /// Any other reason.
    Other(String),
}

impl Objection {
    /// Returns the error for the client when this objection caused its request to fail without
    /// effect.
    pub(crate) fn into_error(self) -> Option<ReplicationError> {
        match self {
            Self::StaleBucket => Some(ReplicationError::StaleBucket),
            Self::Full(reason) => Some(ReplicationError::Full(reason)),
            Self::Busy(reason) => Some(ReplicationError::Busy(reason)),
            Self::TooLate(reason) => Some(ReplicationError::TooLate(reason)),
            Self::Other(_) => None,
        }
    }
}

impl From<Objection> for FailureCause {
    fn from(objection: Objection) -> Self {
        match objection {
            Objection::StaleBucket => {
                Self::Rejected("the bucket was deleted or changed".to_owned())
            }
            Objection::Full(reason) => Self::DiskFull(reason),
            Objection::Busy(reason) | Objection::TooLate(reason) | Objection::Other(reason) => {
                Self::Rejected(reason)
            }
        }
    }
}

impl From<ReplicationError> for Objection {
    fn from(error: ReplicationError) -> Self {
        match error {
            ReplicationError::StaleBucket => Self::StaleBucket,
            ReplicationError::Full(reason) => Self::Full(reason),
            ReplicationError::Store(StoreError::Full { path }) => {
                Self::Full(path.display().to_string())
            }
            ReplicationError::Busy(reason) => Self::Busy(reason),
            ReplicationError::TooLate(reason) => Self::TooLate(reason),
            error => Self::Other(error.to_string()),
        }
    }
}

/// A voter configuration request. The member responds with the highest number that it knew before
/// the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum VoterConfigRequest {
    /// Queries the number without changing anything.
    #[serde(rename = "Tell")]
    Query,
    /// Announces that this configuration is about to start.
    Learn(VoterConfigNumber),
    /// Tells the member to vote in this configuration, which all members already know.
    Follow(VoterConfigNumber),
}
