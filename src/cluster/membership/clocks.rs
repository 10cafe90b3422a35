//! The offsets between the system clocks of this node and its peers, which the status reports. The
//! time that a node uses comes from `cluster_clock`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::RwLock;

use quorate_base::env::{Clock, Monotonic, UnixMillis};
use quorate_base::types::NodeId;

/// The largest difference between two clocks that agree.
pub const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(5);
/// The minimum number of peers needed to conclude that this node's clock is wrong.
const PEERS_MIN: usize = 2;
/// The maximum age of a reading. Older readings are ignored, because the clocks may have been
/// adjusted since.
const READING_AGE_MAX: Duration = Duration::from_secs(30);

/// The error for a local wall clock that is too far from the peers' median.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node's clock differs by {lead_ms:+} ms from the median of its {peers} peers, and the \
     limit is {} ms; synchronize the clock (chrony, ntp)",
    CLOCK_OFFSET_MAX.as_millis()
)]
pub struct ClockFault {
    /// The offset of this node's clock in milliseconds, positive if it is ahead.
    pub lead_ms: i64,
    /// The number of peers with a recent reading.
    pub peers: usize,
}

#[derive(Clone, Copy)]
struct ClockReading {
    ahead_ms: i64,
    taken_at: Monotonic,
    /// The local wall time of the reading. The local clock may have been adjusted since.
    wall: UnixMillis,
}

impl ClockReading {
    /// Estimates the peer's wall time at `now`, independently of later adjustments to the local
    /// clock.
    fn peer_time(&self, now: Monotonic) -> i128 {
        let elapsed = i128::try_from(now.since(self.taken_at).as_millis()).unwrap_or(0);
        i128::from(self.wall.0) + i128::from(self.ahead_ms) + elapsed
    }
}

/// The latest reading of each peer's wall clock.
#[derive(Default)]
pub struct PeerClocks {
    readings: RwLock<BTreeMap<NodeId, ClockReading>>,
}

/// Returns how far a peer's clock is ahead, in milliseconds. The peer reported `peer_time` in
/// response to a request that was sent at `sent` and completed at `received`.
#[must_use]
pub(super) fn clock_offset(sent: UnixMillis, received: UnixMillis, peer_time: UnixMillis) -> i64 {
    let midpoint = sent.0 / 2 + received.0 / 2;
    i64::try_from(i128::from(peer_time.0) - i128::from(midpoint)).unwrap_or(0)
}

impl PeerClocks {
    /// Records that the clock of `peer` was `ahead_ms` milliseconds ahead at monotonic time `now`
    /// and local wall time `wall`.
    pub fn note(&self, peer: NodeId, ahead_ms: i64, (wall, now): (UnixMillis, Monotonic)) {
        let mut readings = self.readings.write();
        readings.retain(|_, reading| now.since(reading.taken_at) <= READING_AGE_MAX);
        readings.insert(peer, ClockReading { ahead_ms, taken_at: now, wall });
    }

    /// Returns the earlier of the local time `wall` and the peers' median time. A single peer is
    /// enough here, because either of the two clocks could be the wrong one.
    #[must_use]
    pub fn time_of_day(&self, wall: UnixMillis, now: Monotonic) -> UnixMillis {
        let readings = self.readings.read();
        let fresh = readings.values().filter(|r| now.since(r.taken_at) <= READING_AGE_MAX);
        let ahead = |reading: &ClockReading| reading.peer_time(now) - i128::from(wall.0);
        let ahead = median_offset(fresh.map(ahead).collect()).unwrap_or(0).min(0);
        UnixMillis(wall.0.saturating_sub(u64::try_from(-ahead).unwrap_or(u64::MAX)))
    }

    /// Returns the peers' median time if the local clock is [wrong](Self::check). Otherwise,
    /// returns the local time `wall`.
    #[must_use]
    pub fn agreed(&self, wall: UnixMillis, now: Monotonic) -> UnixMillis {
        let readings = self.readings.read();
        let fresh = readings.values().filter(|r| now.since(r.taken_at) <= READING_AGE_MAX);
        let ahead = fresh.map(|r| r.peer_time(now) - i128::from(wall.0));
        // Every request calls this method, so the usual case neither allocates nor sorts.
        if ahead.clone().all(|ahead| ahead.unsigned_abs() <= CLOCK_OFFSET_MAX.as_millis()) {
            return wall;
        }
        let ahead: Vec<i128> = ahead.collect();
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
        self.readings.read().values().any(|r| now.since(r.taken_at) <= READING_AGE_MAX)
    }

    /// Returns how far the clock of `peer` is ahead in milliseconds, or `None` without a recent
    /// reading.
    #[must_use]
    pub fn ahead(&self, peer: NodeId, now: Monotonic) -> Option<i64> {
        let readings = self.readings.read();
        let reading = readings.get(&peer)?;
        (now.since(reading.taken_at) <= READING_AGE_MAX).then_some(reading.ahead_ms)
    }

    /// Returns the median offset of the peers' clocks in milliseconds and the number of readings,
    /// or `None` if there are too few readings. With an even number of readings, the median is
    /// whichever middle value is closer to the local clock.
    #[must_use]
    pub fn median(&self, now: Monotonic) -> Option<(i64, usize)> {
        let offsets: Vec<i128> = {
            let readings = self.readings.read();
            let fresh = readings.values().filter(|r| now.since(r.taken_at) <= READING_AGE_MAX);
            fresh.map(|reading| reading.ahead_ms.into()).collect()
        };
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
    offsets.sort_unstable();
    let low = *offsets.get(offsets.len().checked_sub(1)? / 2)?;
    let high = *offsets.get(offsets.len() / 2)?;
    Some(if low.unsigned_abs() <= high.unsigned_abs() { low } else { high })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ClockFault, PeerClocks, clock_offset};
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

    #[test]
    fn offset_is_measured_at_the_round_trip_midpoint() {
        assert_eq!(clock_offset(UnixMillis(1_000), UnixMillis(1_200), UnixMillis(1_150)), 50);
        assert_eq!(clock_offset(UnixMillis(1_000), UnixMillis(1_200), UnixMillis(900)), -200);
    }
}
