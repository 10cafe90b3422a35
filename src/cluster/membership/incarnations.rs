//! Rollback detection by liveness markers. It is coarser than `witness.rs`, but also works after
//! the loss of the whole metadata store.
//!
//! A node stores each liveness marker (an increasing timestamp) before it publishes the marker. If
//! a peer knows a later marker than the data directory holds, the directory must therefore have
//! been rolled back.
//!
//! After a start, the node creates no new marker until a majority of members has compared the
//! stored marker with their own records. The boot counter alone is not enough, because it grows
//! with every start, even while the node is isolated. A new marker would hide a rollback, whereas
//! the old marker reveals it after any number of restarts.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A liveness marker and the incarnation (one start of a node) that published it. Gossip carries
/// both as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LivenessMarker {
    /// The node's boot counter.
    pub boot: u32,
    /// A random incarnation ID, which distinguishes two starts with the same boot counter.
    pub life: u64,
    /// The marker stored in the data directory, in milliseconds since the Unix epoch by the node's
    /// clock.
    pub alive: u64,
}

impl fmt::Display for LivenessMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:016x}.{}", self.boot, self.life, self.alive)
    }
}

/// The error for text that is not a valid liveness marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid liveness marker")]
pub(super) struct InvalidLivenessMarker;

impl FromStr for LivenessMarker {
    type Err = InvalidLivenessMarker;

    fn from_str(text: &str) -> Result<Self, InvalidLivenessMarker> {
        let mut parts = text.splitn(3, '.');
        let mut part = || parts.next().ok_or(InvalidLivenessMarker);
        let boot = part()?.parse().map_err(|_| InvalidLivenessMarker)?;
        let life = u64::from_str_radix(part()?, 16).map_err(|_| InvalidLivenessMarker)?;
        let alive = part()?.parse().map_err(|_| InvalidLivenessMarker)?;
        Ok(Self { boot, life, alive })
    }
}

/// A peer's record of a node's incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncarnationRecord {
    /// The highest boot counter seen.
    #[serde(rename = "b")]
    pub boot: u32,
    /// The incarnation ID last seen with that boot counter.
    #[serde(rename = "l")]
    pub life: u64,
    /// The highest liveness marker of that incarnation.
    #[serde(rename = "a")]
    pub alive: u64,
    /// The highest liveness marker of all earlier incarnations.
    #[serde(rename = "p")]
    pub before: u64,
}

impl IncarnationRecord {
    /// Records a marker. Markers from earlier boots are ignored.
    pub(super) fn observe(&mut self, marker: LivenessMarker) {
        if marker.boot < self.boot {
            return;
        }
        if (marker.boot, marker.life) != (self.boot, self.life) {
            self.before = self.before.max(self.alive);
            self.alive = 0;
        }
        self.boot = marker.boot;
        self.life = marker.life;
        self.alive = self.alive.max(marker.alive);
    }

    /// Returns the highest marker of any incarnation.
    #[must_use]
    pub(super) fn last(&self) -> u64 {
        self.alive.max(self.before)
    }
}

/// The state in which the node's current incarnation started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartupState {
    /// The boot counter, including this start.
    pub boot: u32,
    /// The random incarnation ID generated at this start.
    pub life: u64,
    /// The liveness marker found in the data directory at this start, or 0 if there was none.
    pub found: u64,
}

/// The state of a data directory according to its identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataDirectoryState {
    /// The directory holds everything that this node has acknowledged.
    Whole,
    /// The directory was empty when the node rejoined, and the rebuild has not finished.
    Rebuilding,
}

/// Evidence that a data directory was rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rollback {
    /// A peer has seen a start that the directory does not record.
    #[error(
        "the data directory was rolled back to an earlier state: its boot counter is {own}, but \
         a peer has seen another start with boot counter {remembered}"
    )]
    BootCounter {
        /// The boot counter in the directory.
        own: u32,
        /// The boot counter that the peer has seen.
        remembered: u32,
    },
    /// A peer has seen a later liveness marker than the directory holds.
    #[error(
        "the data directory was rolled back to an earlier state: it is {} s older than the state \
         that a peer last saw",
        missing_ms / 1_000
    )]
    Marker {
        /// The difference between the peer's marker and the stored marker, in milliseconds.
        missing_ms: u64,
    },
}

/// Checks this node's startup state against a peer's record of the node.
///
/// # Errors
/// Returns [`Rollback`] with the evidence if the data directory was rolled back.
pub(super) fn check_for_rollback(
    own: StartupState,
    peer_record: IncarnationRecord,
) -> Result<(), Rollback> {
    let boot_mismatch = Rollback::BootCounter { own: own.boot, remembered: peer_record.boot };
    if peer_record.boot > own.boot {
        return Err(boot_mismatch);
    }
    let is_current_incarnation = peer_record.boot == own.boot && peer_record.life == own.life;
    if peer_record.boot == own.boot && !is_current_incarnation {
        return Err(boot_mismatch);
    }
    let earlier = if is_current_incarnation { peer_record.before } else { peer_record.last() };
    if earlier > own.found {
        return Err(Rollback::Marker { missing_ms: earlier - own.found });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{IncarnationRecord, LivenessMarker, Rollback, StartupState, check_for_rollback};

    const fn marker(boot: u32, life: u64, alive: u64) -> LivenessMarker {
        LivenessMarker { boot, life, alive }
    }

    fn peer_record(markers: &[LivenessMarker]) -> IncarnationRecord {
        let mut peer_record = IncarnationRecord::default();
        markers.iter().for_each(|marker| peer_record.observe(*marker));
        peer_record
    }

    fn startup_state(boot: u32, life: u64, found: u64) -> StartupState {
        StartupState { boot, life, found }
    }

    #[test]
    fn ordinary_restart_is_not_a_rollback() {
        let before = peer_record(&[marker(4, 1, 100), marker(4, 1, 200)]);
        check_for_rollback(startup_state(5, 2, 200), before).unwrap();
        // The directory held a marker that gossip had not spread yet.
        check_for_rollback(startup_state(5, 2, 210), before).unwrap();

        let after = peer_record(&[marker(4, 1, 200), marker(5, 2, 900)]);
        check_for_rollback(startup_state(5, 2, 210), after).unwrap();
    }

    #[test]
    fn lower_boot_counter_is_a_rollback() {
        let peer_record = peer_record(&[marker(9, 1, 100)]);

        let found = check_for_rollback(startup_state(5, 2, 100), peer_record);

        assert_eq!(found, Err(Rollback::BootCounter { own: 5, remembered: 9 }));
    }

    #[test]
    fn rollback_within_an_incarnation_is_detected_after_a_new_marker() {
        // The snapshot was taken at 150, the node ran until 200, and then it restarted from the
        // snapshot.
        let after_publishing = peer_record(&[marker(4, 1, 200), marker(5, 2, 5_000)]);

        assert_eq!(
            check_for_rollback(startup_state(5, 2, 150), after_publishing),
            Err(Rollback::Marker { missing_ms: 50 })
        );
    }

    #[test]
    fn two_incarnations_with_one_boot_counter_are_a_rollback() {
        let peer_record = peer_record(&[marker(5, 1, 100)]);

        let found = check_for_rollback(startup_state(5, 2, 100), peer_record);

        assert_eq!(found, Err(Rollback::BootCounter { own: 5, remembered: 5 }));
    }

    #[test]
    fn start_seen_by_a_minority_is_recorded() {
        // Without a majority, the node could only republish its last marker.
        let peer_record = peer_record(&[marker(4, 1, 200), marker(5, 2, 200)]);
        check_for_rollback(startup_state(6, 3, 200), peer_record).unwrap();

        let found = check_for_rollback(startup_state(5, 3, 200), peer_record);

        assert_eq!(found, Err(Rollback::BootCounter { own: 5, remembered: 5 }));
    }

    #[test]
    fn isolated_restarts_do_not_hide_a_rollback() {
        let peer_record = peer_record(&[marker(4, 1, 200), marker(9, 2, 900)]);

        // Ten starts after the snapshot, the boot counter exceeds any value that peers have seen.
        let found = check_for_rollback(startup_state(14, 3, 200), peer_record);

        assert_eq!(found, Err(Rollback::Marker { missing_ms: 700 }));
    }

    #[test]
    fn rollback_is_detected_after_a_rebuild() {
        let before = peer_record(&[marker(5, 1, 100)]);
        check_for_rollback(startup_state(1_006, 7, 60_100), before).unwrap();

        let after = peer_record(&[marker(5, 1, 100), marker(1_006, 7, 70_000)]);
        let found = check_for_rollback(startup_state(1_007, 8, 60_100), after);

        assert_eq!(found, Err(Rollback::Marker { missing_ms: 9_900 }));
    }

    proptest! {
        #[test]
        fn marker_round_trips_through_text(boot: u32, life: u64, alive: u64, text: String) {
            let original = marker(boot, life, alive);

            prop_assert_eq!(original.to_string().parse(), Ok(original));
            prop_assert!(text.parse::<LivenessMarker>().is_err() || text.contains('.'));
        }

        #[test]
        fn reordered_markers_cause_no_false_rollback(
            markers in prop::collection::vec((0u32..4, 0u64..50), 0..20),
        ) {
            // The markers of each boot are above all markers of earlier boots.
            let markers = markers.iter().map(|(boot, at)| {
                marker(*boot, u64::from(*boot), u64::from(*boot) * 100 + at)
            });
            let record = peer_record(&markers.collect::<Vec<_>>());

            prop_assert!(check_for_rollback(startup_state(4, 4, 400), record).is_ok());
        }
    }
}
