//! The released methods that no node calls any more. The clock methods judge the local clock by
//! the median of the peers. New code uses [`ClusterClock`](super::ClusterClock) instead.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use quorate_base::env::{Clock, Monotonic, UnixMillis};
use quorate_base::types::{NodeId, SortSmall};

use super::clocks::{CLOCK_OFFSET_MAX, ClockFault, PEERS_MIN, PeerClocks, Sample};
use super::cluster_clock::{millis, origin_of};
use super::identity::Identity;
use super::incarnations::DataDirectoryState;
use super::time_agreement::Reading;

impl Identity {
    #[doc(hidden)]
    pub const fn folder(&self) -> DataDirectoryState {
        self.directory_state()
    }
}

impl PeerClocks {
    /// Records that the clock of `peer` was `ahead_ms` milliseconds ahead at monotonic time `now`
    /// and local wall time `wall`.
    pub fn note(&self, peer: NodeId, ahead_ms: i64, (wall, now): (UnixMillis, Monotonic)) {
        let system = origin_of(wall, now).saturating_add(ahead_ms);
        let reading = Reading { system, agreed: None, uncertainty: 0, is_reset: false };
        self.record(peer, Sample { reading, ahead_ms, taken_at: now, is_vote: false });
    }

    /// Returns how far each recent peer's clock is ahead of `wall`, independently of adjustments
    /// to the local clock since the reading.
    fn offsets_from(&self, wall: UnixMillis, now: Monotonic) -> Vec<i128> {
        let own = i128::from(wall.0) - i128::from(millis(now.0));
        self.recent(now).iter().map(|it| i128::from(it.reading.system) - own).collect()
    }

    /// Returns the earlier of the local time `wall` and the peers' median time. A single peer is
    /// enough here, because either of the two clocks could be the wrong one.
    #[must_use]
    pub fn time_of_day(&self, wall: UnixMillis, now: Monotonic) -> UnixMillis {
        let ahead = median_offset(self.offsets_from(wall, now)).unwrap_or(0).min(0);
        UnixMillis(wall.0.saturating_sub(u64::try_from(-ahead).unwrap_or(u64::MAX)))
    }

    /// Returns the peers' median time if the local clock is [wrong](Self::check). Otherwise,
    /// returns the local time `wall`.
    #[must_use]
    pub fn agreed(&self, wall: UnixMillis, now: Monotonic) -> UnixMillis {
        let ahead = self.offsets_from(wall, now);
        let has_enough_peers = ahead.len() >= PEERS_MIN;
        match median_offset(ahead)
            .filter(|ahead| has_enough_peers && ahead.unsigned_abs() > CLOCK_OFFSET_MAX.as_millis())
        {
            Some(ahead) => UnixMillis(u64::try_from(i128::from(wall.0) + ahead).unwrap_or(wall.0)),
            None => wall,
        }
    }

    /// Returns whether there is a recent reading of any peer's clock.
    #[must_use]
    pub fn is_heard(&self, now: Monotonic) -> bool {
        !self.recent(now).is_empty()
    }

    /// Returns the median offset of the peers' clocks in milliseconds and the number of readings,
    /// or `None` if there are too few readings. With an even number of readings, the median is
    /// whichever middle value is closer to the local clock.
    #[must_use]
    pub fn median(&self, now: Monotonic) -> Option<(i64, usize)> {
        let offsets: Vec<i128> = self.recent(now).iter().map(|it| it.ahead_ms.into()).collect();
        let peers = offsets.len();
        let median = median_offset(offsets).and_then(|median| i64::try_from(median).ok());
        median.filter(|_| peers >= PEERS_MIN).map(|median| (median, peers))
    }

    /// Checks that the local clock agrees with the peers' median.
    ///
    /// # Errors
    /// Returns [`ClockFault`] if the offset from the peers' median exceeds [`CLOCK_OFFSET_MAX`].
    pub fn check(&self, now: Monotonic) -> Result<(), ClockFault> {
        match self.median(now) {
            Some((median, peers))
                if u128::from(median.unsigned_abs()) > CLOCK_OFFSET_MAX.as_millis() =>
            {
                Err(ClockFault { lead_ms: -median, peers })
            }
            _ => Ok(()),
        }
    }
}

/// A clock that uses the peers' median wall time while the local clock is wrong.
pub struct AgreedClock {
    /// The local clock.
    pub own: Arc<dyn Clock>,
    /// The readings of the peers' clocks.
    pub peers: Arc<PeerClocks>,
}

impl Clock for AgreedClock {
    fn monotonic(&self) -> Monotonic {
        self.own.monotonic()
    }

    fn wall(&self) -> UnixMillis {
        self.peers.agreed(self.own.wall(), self.own.monotonic())
    }

    fn sleep_until(&self, moment: Monotonic) -> BoxFuture<'static, ()> {
        self.own.sleep_until(moment)
    }
}

/// Returns the median offset. With an even number of offsets, returns the middle value closer to
/// zero.
fn median_offset(mut offsets: Vec<i128>) -> Option<i128> {
    offsets.sort_small();
    let low = *offsets.get(offsets.len().checked_sub(1)? / 2)?;
    let high = *offsets.get(offsets.len() / 2)?;
    Some(if low.unsigned_abs() <= high.unsigned_abs() { low } else { high })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ClockFault, PeerClocks};
    use quorate_base::env::{Monotonic, UnixMillis};
    use quorate_base::types::NodeId;

    const NOW: Monotonic = Monotonic(Duration::from_secs(100));
    const WALL: UnixMillis = UnixMillis(1_000_000);

    fn clocks(offsets: &[i64]) -> PeerClocks {
        let clocks = PeerClocks::default();
        for (peer, offset) in (1..).zip(offsets) {
            clocks.note(NodeId::from_bytes([peer; 16]), *offset, (WALL, NOW));
        }
        clocks
    }

    #[test]
    fn clock_far_from_the_median_is_a_fault() {
        let behind = clocks(&[9_000, 8_000]).check(NOW);
        let ahead = clocks(&[-7_000, 10, -6_500]).check(NOW);

        assert_eq!(behind, Err(ClockFault { lead_ms: -8_000, peers: 2 }));
        assert_eq!(ahead, Err(ClockFault { lead_ms: 6_500, peers: 3 }));
    }

    #[test]
    fn one_skewed_peer_causes_no_fault() {
        clocks(&[60_000, 3]).check(NOW).unwrap();
        clocks(&[60_000]).check(NOW).unwrap();
        clocks(&[-60_000, 20, -4]).check(NOW).unwrap();
        clocks(&[]).check(NOW).unwrap();
    }

    #[test]
    fn time_of_day_is_never_later_than_the_peer_median() {
        for (offsets, peer_time) in [
            (&[][..], WALL),
            (&[9_000], WALL),
            // With only two clocks, either could be the wrong one.
            (&[-9_000], UnixMillis(991_000)),
            (&[-900_000, 20], WALL),
            (&[-9_000, -8_000, 5], UnixMillis(992_000)),
        ] {
            assert_eq!(clocks(offsets).time_of_day(WALL, NOW), peer_time, "{offsets:?}");
        }
    }

    #[test]
    fn skewed_node_uses_the_peer_median() {
        for (offsets, agreed) in [
            (&[-600_000, -600_010][..], UnixMillis(400_000)),
            (&[1_200_000, 1_200_000, 4], UnixMillis(2_200_000)),
            // The offset is within the limit, or a single peer is not enough to overrule the local
            // clock.
            (&[4_000, 4_000], WALL),
            (&[1_200_000], WALL),
            (&[], WALL),
        ] {
            assert_eq!(clocks(offsets).agreed(WALL, NOW), agreed, "{offsets:?}");
        }
    }

    #[test]
    fn forward_clock_jump_is_detected_before_the_next_reading() {
        let later = NOW + Duration::from_secs(2);
        let set = UnixMillis(WALL.0 + 3_600_000);

        assert_eq!(clocks(&[0, 0]).time_of_day(set, later), UnixMillis(WALL.0 + 2_000));
    }

    #[test]
    fn old_readings_are_ignored() {
        let clocks = clocks(&[9_000, 9_000]);
        let later = NOW + Duration::from_secs(31);

        clocks.check(later).unwrap();
        assert_eq!(clocks.ahead(NodeId::from_bytes([1; 16]), later), None);
    }
}
