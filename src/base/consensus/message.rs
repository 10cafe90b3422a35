//! Paxos requests and responses.

use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;

use super::acceptor::Accepted;
use super::ballot::Ballot;
use super::cell::RegisterValue;
use super::history::{AttemptQuery, AttemptReport};
use super::voter_config::VoterConfigNumber;

/// A request to one acceptor of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AcceptorRequest<V> {
    /// The voter configuration of the round (rule 12).
    pub electorate: VoterConfigNumber,
    /// The prepare or accept request.
    pub request: Request<V>,
}

/// A Paxos request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request<V> {
    /// Asks the acceptor to promise to reject earlier ballots and to return its accepted value.
    Prepare {
        /// The ballot of the round.
        ballot: Ballot,
        /// A query about the operation's earlier attempts, if there were any.
        inquiry: Option<AttemptQuery>,
    },
    /// Asks the acceptor to accept a value unless it has promised a later ballot. Anti-entropy uses
    /// the same request to copy a value from another replica (rule 10).
    Accept {
        /// The ballot of the round.
        ballot: Ballot,
        /// The proposed value.
        cell: RegisterValue<V>,
    },
}

/// An acceptor's response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AcceptorResponse<V> {
    /// The acceptor will reject all earlier ballots.
    Promised {
        /// The promised ballot.
        ballot: Ballot,
        /// The accepted value. A purged tombstone is reported as `None`, like a key that never
        /// existed.
        accepted: Option<Accepted<V>>,
        /// The acceptor's evidence about the operation's earlier attempts, if it was requested.
        testimony: Option<AttemptReport>,
    },
    /// The value is accepted and on stable storage.
    Accepted {
        /// The accepted ballot.
        ballot: Ballot,
    },
    /// The acceptor rejected the request.
    Refused(AcceptorRejection),
}

/// An acceptor's rejection of a request. The rejection itself is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AcceptorRejection {
    /// The rejected request.
    pub of: RejectedRequest,
    /// The reason for the rejection.
    pub why: RejectionReason,
}

/// The request that an acceptor rejected.
///
/// Only a rejected accept carries evidence about the past. The rejection of a duplicate prepare
/// proves nothing about the accept that follows the original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RejectedRequest {
    /// A prepare with this ballot.
    Prepare(Ballot),
    /// An accept.
    Accept {
        /// The ballot of the accept.
        ballot: Ballot,
        /// Whether the acceptor had accepted this ballot earlier.
        past: PriorAcceptance,
    },
}

/// The reason for a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RejectionReason {
    /// The acceptor has promised or accepted a later ballot.
    Overtaken {
        /// The highest ballot that the acceptor has seen.
        seen: Ballot,
    },
    /// The ballot is at or below the partition's fence (rule 11).
    Fenced {
        /// The time of the fence.
        fence: HybridTime,
    },
    /// The acceptor is in a different voter configuration (rule 12). If the acceptor's
    /// configuration number is lower than the request's, the acceptor must learn the later
    /// configuration before it can vote.
    OtherElectorate {
        /// The acceptor's configuration number.
        number: VoterConfigNumber,
    },
    /// The acceptor does not vote, for example because its record of the key is corrupt and its
    /// promises are unknown (rule 9).
    Abstains,
}

impl RejectionReason {
    /// Returns whether the rejection is permanent. A permanent rejection also applies to every
    /// duplicate of the request, including one that another node sends.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Overtaken { .. } | Self::Fenced { .. })
    }

    /// Returns the time that the ballot of the next attempt must exceed.
    #[must_use]
    pub const fn above(self) -> HybridTime {
        match self {
            Self::Overtaken { seen } => seen.time,
            Self::Fenced { fence } => fence,
            Self::OtherElectorate { .. } | Self::Abstains => HybridTime(0),
        }
    }
}

/// Whether an acceptor had accepted a ballot before it rejected that ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PriorAcceptance {
    /// The acceptor never accepted the ballot.
    Never,
    /// The acceptor accepted the ballot, or can no longer rule that out.
    Perhaps,
}
