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

    /// Returns the prefix of the initial connection id. It is part of the wire format.
    const fn cid_prefix(self) -> [u8; 4] {
        match self {
            Self::Control => *b"Qctl",
            Self::NearBulk => *b"Qblk",
            Self::FarBulk => *b"Qfar",
        }
    }

    /// Generates the initial id for a new connection.
    pub(super) fn initial_cid(self, entropy: &dyn Entropy) -> ConnectionId {
        ConnectionId::new(&[&self.cid_prefix()[..], &entropy.next_id()].concat())
    }

    /// Decodes the purpose from an initial connection id.
    pub(super) fn from_initial_cid(id: &ConnectionId) -> Self {
        Self::ALL.into_iter().find(|it| id.starts_with(&it.cid_prefix())).unwrap_or(Self::Control)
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
            let id = purpose.initial_cid(&entropy);

            assert_eq!(ConnectionPurpose::from_initial_cid(&id), purpose);
            assert_ne!(purpose.initial_cid(&entropy), id);
        }
    }

    #[test]
    fn unknown_id_prefix_means_control() {
        for id in [&[][..], b"Qfa", &[7; 20]] {
            assert_eq!(
                ConnectionPurpose::from_initial_cid(&ConnectionId::new(id)),
                ConnectionPurpose::Control
            );
        }
    }
}
