//! What a connection is for, as far as that must be known before its handshake: quinn fixes its windows then, and
//! starts its task.
//!
//! Who dials says it in the first connection id, which is otherwise random (RFC 9000 §7.2). An id that says nothing is
//! taken for that of small requests, whose windows do for bulk too. Anybody may send any id; no stream is read
//! before its certificate is checked.

use std::time::Duration;

use quinn::ConnectionId;

use super::endpoint::Class;
use crate::env::Entropy;

/// From this round trip on a peer is far: the windows of near ones would allow a transfer less than 8 Gbit/s.
const FAR_FROM: Duration = Duration::from_millis(2);

/// Whether a peer with that shortest round trip is far.
pub(super) fn is_far(round_trip: Duration) -> bool {
    round_trip >= FAR_FROM
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Small requests and gossip.
    Control,
    /// Bulk within a site.
    NearBulk,
    /// Bulk between sites.
    FarBulk,
}

/// Bytes that may be on their way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    /// Of one stream, towards this node.
    pub(super) stream: u32,
    /// Of all streams, towards the peer; they stay in memory until it has them.
    pub(super) sent: u64,
}

impl Purpose {
    pub(super) const ALL: [Self; 3] = [Self::Control, Self::NearBulk, Self::FarBulk];

    /// Of a connection to a peer whose shortest round trip was that, if any was measured.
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
            // More would only wait in memory.
            Self::Control | Self::NearBulk => Windows { stream: 2 << 20, sent: 8 << 20 },
            // At 30 ms that is 2 Gbit/s for one transfer, and 10 for all.
            Self::FarBulk => Windows { stream: 8 << 20, sent: 40 << 20 },
        }
    }

    /// How its first id begins. Part of the wire format.
    const fn mark(self) -> [u8; 4] {
        match self {
            Self::Control => *b"Qctl",
            Self::NearBulk => *b"Qblk",
            Self::FarBulk => *b"Qfar",
        }
    }

    /// The first id of a new connection.
    pub(super) fn first_id(self, entropy: &dyn Entropy) -> ConnectionId {
        ConnectionId::new(&[&self.mark()[..], &entropy.next_id()].concat())
    }

    /// What the first id of a connection says.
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
