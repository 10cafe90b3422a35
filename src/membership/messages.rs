//! The requests and responses of the membership service.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::env::UnixMillis;
use crate::types::NodeId;

use super::lives::Remembered;
use super::rejoin::Recollection;

#[derive(Serialize, Deserialize)]
pub(super) enum MembershipRequest {
    Install {
        layout: bytes::Bytes,
    },
    Fetch,
    /// Make the first layout of so many nodes and so many partitions.
    Propose {
        expected: u32,
        partitions: u32,
        patience_millis: u64,
    },
    /// Tell the wall clock, and what is remembered of that node.
    Clock {
        about: NodeId,
    },
    /// Tell which member has that name and address.
    WhoWas {
        name: String,
        address: SocketAddr,
    },
    /// Report whether an operator approved the rebuild of `node`, whose last boot was `boot`.
    RebuildApproval {
        node: NodeId,
        boot: u32,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) enum MembershipReply {
    Installed,
    /// The first layout is in force on all its members.
    Proposed {
        layout: bytes::Bytes,
    },
    Layout {
        layout: Option<bytes::Bytes>,
    },
    Refused {
        reason: String,
    },
    Clock {
        wall: UnixMillis,
        remembered: Option<Remembered>,
    },
    Was {
        recollection: Recollection,
    },
    RebuildApproval {
        is_approved: bool,
    },
}
