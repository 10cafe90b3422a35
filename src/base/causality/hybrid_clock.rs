//! Hybrid logical clock (HLC). Its timestamps respect causality and stay close to wall-clock time
//! (Kulkarni et al., 2014).

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// An HLC timestamp: 48 bits of Unix time in milliseconds, followed by a 16-bit logical counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HybridTime(pub u64);

impl HybridTime {
    /// Returns the lowest timestamp in the given millisecond.
    #[must_use]
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis << 16)
    }

    /// Returns the physical part, in milliseconds since 1970-01-01 UTC.
    #[must_use]
    pub const fn millis(self) -> u64 {
        self.0 >> 16
    }
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.millis(), self.0 & 0xffff)
    }
}

/// An HLC timestamp and a node id, which totally order concurrent writes. The node id breaks ties
/// between equal timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// HLC timestamp of the write.
    #[serde(rename = "t")]
    pub time: HybridTime,
    /// The node that assigned the timestamp.
    #[serde(rename = "n")]
    pub node: NodeId,
}

/// Error for a peer timestamp that is too far ahead of this node's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a peer's clock is {ahead:?} ahead of this node's clock; check time synchronization (NTP) on \
     both nodes"
)]
pub struct ClockAhead {
    /// Difference between the peer's timestamp and the local wall clock.
    pub ahead: Duration,
}

/// A node's hybrid logical clock. It is a pure state machine that takes wall-clock time as an
/// argument.
#[derive(Debug)]
pub struct HybridClock {
    last: HybridTime,
    drift_max: Duration,
}

impl HybridClock {
    /// Creates a clock that continues above `floor`, the highest timestamp previously stored or
    /// reserved. It accepts peer timestamps up to `drift_max` ahead of the wall clock.
    #[must_use]
    pub const fn new(floor: HybridTime, drift_max: Duration) -> Self {
        Self { last: floor, drift_max }
    }

    /// Returns a timestamp greater than every timestamp that this clock has issued or accepted.
    pub fn tick(&mut self, wall_millis: u64) -> HybridTime {
        self.last =
            HybridTime::from_millis(wall_millis).max(HybridTime(self.last.0.saturating_add(1)));
        self.last
    }

    /// Returns a new timestamp that is also greater than the stored timestamp `seen`. The new write
    /// therefore supersedes the stored one, even if `seen` came from a clock that was far ahead.
    pub fn tick_above(&mut self, wall_millis: u64, seen: HybridTime) -> HybridTime {
        let own = self.tick(wall_millis);
        // The node's clock is not advanced to `seen`. A timestamp from the future therefore affects
        // only this key.
        own.max(HybridTime(seen.0.saturating_add(1)))
    }

    /// Advances the clock to a peer's timestamp.
    ///
    /// # Errors
    /// Returns [`ClockAhead`] and leaves the clock unchanged if the timestamp exceeds the allowed
    /// drift.
    pub fn observe(&mut self, wall_millis: u64, remote: HybridTime) -> Result<(), ClockAhead> {
        let ahead = Duration::from_millis(remote.millis().saturating_sub(wall_millis));
        if ahead > self.drift_max {
            return Err(ClockAhead { ahead });
        }
        self.last = self.last.max(remote);
        Ok(())
    }

    /// Returns the highest timestamp issued or accepted.
    #[must_use]
    pub const fn last(&self) -> HybridTime {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::{HybridClock, HybridTime};
    use std::time::Duration;

    #[test]
    fn timestamps_increase_when_wall_clock_goes_back() {
        let mut clock = HybridClock::new(HybridTime::default(), Duration::from_secs(5));

        let first = clock.tick(1_000);
        let second = clock.tick(400);

        assert!(second > first);
        assert_eq!(second.millis(), 1_000);
    }

    #[test]
    fn timestamp_beyond_drift_limit_is_ignored() {
        let mut clock = HybridClock::new(HybridTime::default(), Duration::from_secs(5));

        let error = clock.observe(1_000, HybridTime::from_millis(3_600_000)).unwrap_err();

        assert_eq!(error.ahead, Duration::from_secs(3_599));
        assert_eq!(clock.tick(1_000).millis(), 1_000);
    }

    #[test]
    fn write_supersedes_record_with_future_timestamp() {
        let mut clock = HybridClock::new(HybridTime::default(), Duration::from_secs(5));
        let stored = HybridTime::from_millis(9_999_999);

        assert!(clock.tick_above(1_000, stored) > stored);
        assert_eq!(clock.tick(1_001).millis(), 1_001);
    }
}
