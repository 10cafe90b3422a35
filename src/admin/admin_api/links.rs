//! API types for the peer matrix, which shows the network links between all nodes.

use serde::{Deserialize, Serialize};

use super::settings::MissingResponse;

/// The state of the link from one node to another, as the first node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// No fault was detected.
    Ok,
    /// The peer's TCP port is unreachable, so large objects use QUIC.
    TcpBlocked,
    /// The round-trip time is persistently high.
    Slow,
    /// Packets to the peer are lost persistently.
    Lossy,
    /// The peer is up, but there is no connection to it.
    Broken,
    /// The link is broken, but the peer's packets still arrive.
    OneWay,
}

impl LinkState {
    /// All states, in order of increasing severity.
    pub const ALL: [Self; 6] =
        [Self::Ok, Self::TcpBlocked, Self::Slow, Self::Lossy, Self::Broken, Self::OneWay];

    /// Returns the name used in JSON and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::TcpBlocked => "tcp_blocked",
            Self::Slow => "slow",
            Self::Lossy => "lossy",
            Self::Broken => "broken",
            Self::OneWay => "one_way",
        }
    }
}

/// The peer matrix.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LinksReport {
    /// The members and the other nodes that are up, sorted by name.
    pub nodes: Vec<NodeLinks>,
    /// The links whose state is not `ok`.
    pub faults: Vec<LinkFault>,
    /// The nodes whose row is unknown.
    pub missing: Vec<MissingResponse>,
}

/// One row of the peer matrix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLinks {
    /// The node's name.
    pub name: String,
    /// The round-trip time to each entry of `nodes` in microseconds, or null if it is unknown.
    pub round_trip_micros: Vec<Option<u32>>,
}

/// A faulty link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFault {
    /// The name of the node that detected the fault.
    pub from: String,
    /// The name of its peer.
    pub to: String,
    /// The kind of fault.
    pub state: LinkState,
    /// The recent packet loss of a lossy link in percent, if the first node responded.
    pub loss_percent: Option<u8>,
}
