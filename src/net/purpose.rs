//! Connection purpose. It must be known before the handshake, when quinn fixes the flow control
//! windows and spawns the driver task.
//!
//! The dialler encodes the purpose in the initial connection id, which is otherwise random (RFC
//! 9000 §7.2). An id without a known prefix is treated as a control connection, whose windows also
//! work for bulk data. The id is not authenticated, but no stream is read before the peer's
//! certificate is verified.

use std::time::Duration;

use quinn::ConnectionId;

use super::endpoint::Class;
use crate::env::Entropy;

/// Minimum RTT of a far peer. Above it, the windows for near peers would limit a transfer to less
/// than 8 Gbit/s.
const FAR_FROM: Duration = Duration::from_millis(2);

/// Returns whether a peer with this minimum RTT counts as far.
pub(super) fn is_far(round_trip: Duration) -> bool {
    round_trip >= FAR_FROM
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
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
    pub(super) sent: u64,
}

impl Purpose {
    pub(super) const ALL: [Self; 3] = [Self::Control, Self::NearBulk, Self::FarBulk];

    /// Selects the purpose from the connection class and the peer's minimum RTT, if it has been
    /// measured.
    pub(super) fn of(class: Class, round_trip: Option<Duration>) -> Self {
        match class {
            Class::Control => Self::Control,
            Class::Bulk if round_trip.is_some_and(is_far) => Self::FarBulk,
            Class::Bulk => Self::NearBulk,
        }
    }

    pub(super) const fn class(self) -> Class {
        match self {
            Self::Control => Class::Control,
            Self::NearBulk | Self::FarBulk => Class::Bulk,
        }
    }

    pub(super) const fn windows(self) -> Windows {
        match self {
            // Larger windows would only buffer more data in memory.
            Self::Control | Self::NearBulk => Windows { stream: 2 << 20, sent: 8 << 20 },
            // At an RTT of 30 ms, this allows 2 Gbit/s per transfer and 10 Gbit/s in total.
            Self::FarBulk => Windows { stream: 8 << 20, sent: 40 << 20 },
        }
    }

    /// Returns the prefix of the initial connection id. It is part of the wire format.
    const fn mark(self) -> [u8; 4] {
        match self {
            Self::Control => *b"Qctl",
            Self::NearBulk => *b"Qblk",
            Self::FarBulk => *b"Qfar",
        }
    }

    /// Generates the initial id for a new connection.
    pub(super) fn first_id(self, entropy: &dyn Entropy) -> ConnectionId {
        ConnectionId::new(&[&self.mark()[..], &entropy.next_id()].concat())
    }

    /// Decodes the purpose from an initial connection id.
    pub(super) fn told_by(id: &ConnectionId) -> Self {
        Self::ALL.into_iter().find(|it| id.starts_with(&it.mark())).unwrap_or(Self::Control)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::OsEntropy;

    #[test]
    fn first_ids_tell_their_purpose_and_differ() {
        let entropy = OsEntropy::new();
        for purpose in Purpose::ALL {
            let id = purpose.first_id(&entropy);

            assert_eq!(Purpose::told_by(&id), purpose);
            assert_ne!(purpose.first_id(&entropy), id);
        }
    }

    #[test]
    fn an_id_that_says_nothing_is_that_of_small_requests() {
        for id in [&[][..], b"Qfa", &[7; 20]] {
            assert_eq!(Purpose::told_by(&ConnectionId::new(id)), Purpose::Control);
        }
    }
}
