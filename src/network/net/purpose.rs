//! The purpose of a connection, which is the kind of traffic that it carries. The purpose must be
//! known before the handshake, because quinn fixes the flow control windows and spawns the
//! connection's driver task at that point.
//!
//! The dialler encodes the purpose in the initial connection id, which is otherwise random (RFC
//! 9000 §7.2). A connection whose id has no known prefix is treated as a control connection, whose
//! windows also work for bulk data. The id is not authenticated, but no stream is read before the
//! peer's certificate is verified.
//!
//! The windows follow the shortest round trip measured so far, so a node that is very busy at
//! startup may classify a nearby peer as distant.

use std::time::Duration;

use quinn::ConnectionId;

use super::endpoint::ConnectionClass;
use quorate_base::env::Entropy;

/// Minimum round-trip time (RTT) at which a peer counts as far. At this RTT or above, the windows
/// for near peers would limit a transfer to about 8 Gbit/s or less.
const FAR_RTT_MIN: Duration = Duration::from_millis(2);

/// Returns whether a peer with this minimum RTT counts as far.
pub(super) fn is_far(round_trip: Duration) -> bool {
    round_trip >= FAR_RTT_MIN
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionPurpose {
    /// Small requests and gossip.
    Control,
    /// Bulk data within a data centre.
    NearBulk,
    /// Bulk data between data centres.
    FarBulk,
}

/// The party that a dialler wants to reach. A server shares its first peer port with the node of its
/// first disk, and must choose the certificate before the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Addressee {
    /// The node that has the port.
    Node,
    /// The server that has the port.
    Server,
    /// The node, or its server while the node does not run.
    Anyone,
}

impl Addressee {
    /// Returns the first byte of the initial connection id. It is part of the wire format.
    const fn tag(self) -> u8 {
        match self {
            Self::Node => b'Q',
            Self::Server => b'S',
            Self::Anyone => b'A',
        }
    }

    /// Decodes the addressee from an initial connection id.
    pub(super) fn from_initial_cid(id: &ConnectionId) -> Self {
        let is_tagged = |it: &Self| id.first() == Some(&it.tag());
        let found = [Self::Server, Self::Anyone].into_iter().find(is_tagged);
        // The id of another dialler may be entirely random.
        found.filter(|_| ConnectionPurpose::declared_in(id).is_some()).unwrap_or(Self::Node)
    }
}

/// Flow control windows, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    /// Receive window of one stream.
    pub(super) stream: u32,
    /// Send window of the connection. Sent data stays in memory until the peer acknowledges it.
    pub(super) send: u64,
}

impl ConnectionPurpose {
    pub(super) const ALL: [Self; 3] = [Self::Control, Self::NearBulk, Self::FarBulk];

    /// Selects the purpose from the connection class and the peer's minimum RTT, if it has been
    /// measured.
    pub(super) fn of(class: ConnectionClass, round_trip: Option<Duration>) -> Self {
        match class {
            ConnectionClass::Control => Self::Control,
            ConnectionClass::Bulk if round_trip.is_some_and(is_far) => Self::FarBulk,
            ConnectionClass::Bulk => Self::NearBulk,
        }
    }

    pub(super) const fn class(self) -> ConnectionClass {
        match self {
            Self::Control => ConnectionClass::Control,
            Self::NearBulk | Self::FarBulk => ConnectionClass::Bulk,
        }
    }

    pub(super) const fn windows(self) -> Windows {
        match self {
            // Larger windows would only buffer more data in memory.
            Self::Control | Self::NearBulk => Windows { stream: 2 << 20, send: 8 << 20 },
            // At an RTT of 30 ms, this allows 2 Gbit/s per transfer and 10 Gbit/s in total.
            Self::FarBulk => Windows { stream: 8 << 20, send: 40 << 20 },
        }
    }

    /// Returns the bytes that follow the addressee in the initial connection id. They are part of
    /// the wire format.
    const fn tag(self) -> [u8; 3] {
        match self {
            Self::Control => *b"ctl",
            Self::NearBulk => *b"blk",
            Self::FarBulk => *b"far",
        }
    }

    /// Generates the initial id for a new connection.
    pub(super) fn initial_cid(self, addressee: Addressee, entropy: &dyn Entropy) -> ConnectionId {
        ConnectionId::new(&[&[addressee.tag()][..], &self.tag(), &entropy.next_id()].concat())
    }

    /// Decodes the purpose from an initial connection id.
    pub(super) fn from_initial_cid(id: &ConnectionId) -> Self {
        Self::declared_in(id).unwrap_or(Self::Control)
    }

    fn declared_in(id: &ConnectionId) -> Option<Self> {
        Self::ALL.into_iter().find(|it| id.get(1..4) == Some(&it.tag()[..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::env::OsEntropy;

    #[test]
    fn initial_ids_encode_purpose_and_are_unique() {
        let entropy = OsEntropy::new();
        for purpose in ConnectionPurpose::ALL {
            for addressee in [Addressee::Node, Addressee::Server, Addressee::Anyone] {
                let id = purpose.initial_cid(addressee, &entropy);

                assert_eq!(ConnectionPurpose::from_initial_cid(&id), purpose);
                assert_eq!(Addressee::from_initial_cid(&id), addressee);
                assert_ne!(purpose.initial_cid(addressee, &entropy), id);
            }
        }
        let released = ConnectionPurpose::FarBulk.initial_cid(Addressee::Node, &entropy);
        assert!(released.starts_with(b"Qfar"));
    }

    #[test]
    fn unknown_id_prefix_means_control() {
        for id in [&[][..], b"Qfa", &[7; 20], &[b'S'; 20]] {
            assert_eq!(Addressee::from_initial_cid(&ConnectionId::new(id)), Addressee::Node);
            assert_eq!(
                ConnectionPurpose::from_initial_cid(&ConnectionId::new(id)),
                ConnectionPurpose::Control
            );
        }
    }
}
