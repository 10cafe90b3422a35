//! The requests and responses of the membership service.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::NodeId;
use quorate_store::CommitId;

use super::incarnations::IncarnationRecord;
use super::layout_delta::{LayoutDelta, LayoutId};
use super::rejoin::MemberLookup;
use super::testimony::Testimony;

/// The commit numbers in a request.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct CommitQuery {
    #[serde(rename = "t")]
    pub(super) testimony: Testimony,
    /// Whether the sender has just started, and needs the commits of the other nodes too.
    #[serde(rename = "o")]
    pub(super) wants_others: bool,
}

/// The response to a [`CommitQuery`].
#[derive(Serialize, Deserialize)]
pub(super) struct CommitReport {
    #[serde(rename = "t")]
    pub(super) testimony: Testimony,
    #[serde(rename = "o")]
    pub(super) others: Vec<(NodeId, CommitId)>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum MembershipRequest {
    Install {
        layout: bytes::Bytes,
    },
    Fetch,
    /// Asks the peer to install the layout that `delta` produces from the peer's active layout.
    InstallDelta {
        delta: LayoutDelta,
    },
    /// Requests the peer's layout if it is later than `base`, preferably as a delta.
    FetchAfter {
        base: LayoutId,
    },
    /// Asks the proposer to create the first layout with these numbers of nodes and partitions.
    Propose {
        expected: u32,
        partitions: u32,
        patience_millis: u64,
    },
    /// Requests the peer's wall time and its record of the node `about`.
    Clock {
        about: NodeId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        commits: Option<CommitQuery>,
    },
    /// Asks whether `node` responds to the peer.
    Locate {
        node: NodeId,
    },
    /// Requests the member that has this name and address.
    WhoWas {
        name: String,
        address: SocketAddr,
    },
    /// Asks whether an operator approved the rebuild of `node`, whose last boot counter was `boot`.
    RebuildApproval {
        node: NodeId,
        boot: u32,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum MembershipReply {
    Installed,
    /// The first layout is active on all of its members.
    Proposed {
        layout: bytes::Bytes,
    },
    Layout {
        layout: Option<bytes::Bytes>,
    },
    Delta {
        delta: LayoutDelta,
    },
    Refused {
        reason: String,
    },
    Clock {
        /// The time of the system clock.
        wall: UnixMillis,
        /// The cluster time, if the members have agreed on one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<UnixMillis>,
        /// Whether the system clock has been reset, so that it has no vote.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_reset: bool,
        remembered: Option<IncarnationRecord>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        commits: Option<Box<CommitReport>>,
    },
    Located {
        address: Option<SocketAddr>,
    },
    Was {
        recollection: MemberLookup,
    },
    RebuildApproval {
        is_approved: bool,
    },
}
