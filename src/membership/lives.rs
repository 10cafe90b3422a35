//! Rollback detection, which finds a data directory that was restored to an earlier state.
//!
//! A node stores each liveness marker (an increasing timestamp) before it publishes the marker. A
//! peer can therefore know a marker that the data directory lacks only if the directory was rolled
//! back.
//!
//! After a start, the node creates no new marker until a majority of members has compared the
//! stored one with its records. The boot counter alone is not enough, because it grows with every
//! start, even while the node is isolated. A new marker would hide the rollback, whereas the old
//! marker reveals it after any number of restarts.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A liveness marker and its incarnation, which gossip carries as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LifeSign {
    /// The node's boot counter.
    pub boot: u32,
    /// A random incarnation ID, which distinguishes two starts with the same boot counter.
    pub life: u64,
    /// The marker stored in the data directory, in milliseconds since the Unix epoch by the node's
    /// clock.
    pub alive: u64,
}

impl fmt::Display for LifeSign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:016x}.{}", self.boot, self.life, self.alive)
    }
}

/// The error for text that is not a valid liveness marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid liveness marker")]
pub(super) struct NoLifeSign;

impl FromStr for LifeSign {
    type Err = NoLifeSign;

    fn from_str(text: &str) -> Result<Self, NoLifeSign> {
        let mut parts = text.splitn(3, '.');
        let mut part = || parts.next().ok_or(NoLifeSign);
        let boot = part()?.parse().map_err(|_| NoLifeSign)?;
        let life = u64::from_str_radix(part()?, 16).map_err(|_| NoLifeSign)?;
        let alive = part()?.parse().map_err(|_| NoLifeSign)?;
        Ok(Self { boot, life, alive })
    }
}

/// A peer's record of a node's incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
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

impl Remembered {
    /// Records a marker. Markers from earlier boots are ignored.
    pub(super) fn hear(&mut self, sign: LifeSign) {
        if sign.boot < self.boot {
            return;
        }
        if (sign.boot, sign.life) != (self.boot, self.life) {
            self.before = self.before.max(self.alive);
            self.alive = 0;
        }
        self.boot = sign.boot;
        self.life = sign.life;
        self.alive = self.alive.max(sign.alive);
    }

    /// Returns the highest marker of any incarnation.
    #[must_use]
    pub(super) fn last(&self) -> u64 {
        self.alive.max(self.before)
    }
}

/// The state in which the node's current incarnation started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Awakening {
    /// The boot counter, including this start.
    pub boot: u32,
    /// The random incarnation ID generated at this start.
    pub life: u64,
    /// The liveness marker found in the data directory at this start, or 0 if there was none.
    pub found: u64,
}

/// The state of a data directory according to its identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folder {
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
    Starts {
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
    Signs {
        /// The difference between the peer's marker and the stored marker, in milliseconds.
        missing_ms: u64,
    },
}

/// Checks this node's startup state against a peer's record of the node.
///
/// # Errors
/// Returns [`Rollback`] with the evidence if the data directory was rolled back.
pub(super) fn check_folder(own: Awakening, remembered: Remembered) -> Result<(), Rollback> {
    let starts = Rollback::Starts { own: own.boot, remembered: remembered.boot };
    if remembered.boot > own.boot {
        return Err(starts);
    }
    let this_life = remembered.boot == own.boot && remembered.life == own.life;
    if remembered.boot == own.boot && !this_life {
        return Err(starts);
    }
    let earlier = if this_life { remembered.before } else { remembered.last() };
    if earlier > own.found {
        return Err(Rollback::Signs { missing_ms: earlier - own.found });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Awakening, LifeSign, Remembered, Rollback, check_folder};

    const fn sign(boot: u32, life: u64, alive: u64) -> LifeSign {
        LifeSign { boot, life, alive }
    }

    fn memory(signs: &[LifeSign]) -> Remembered {
        let mut memory = Remembered::default();
        signs.iter().for_each(|sign| memory.hear(*sign));
        memory
    }

    fn woken(boot: u32, life: u64, found: u64) -> Awakening {
        Awakening { boot, life, found }
    }

    #[test]
    fn an_ordinary_restart_is_no_rollback() {
        let before = memory(&[sign(4, 1, 100), sign(4, 1, 200)]);
        check_folder(woken(5, 2, 200), before).unwrap();
        // The directory held a marker that gossip had not spread yet.
        check_folder(woken(5, 2, 210), before).unwrap();

        let after = memory(&[sign(4, 1, 200), sign(5, 2, 900)]);
        check_folder(woken(5, 2, 210), after).unwrap();
    }

    #[test]
    fn a_folder_that_was_started_more_often_than_it_knows_was_rolled_back() {
        let memory = memory(&[sign(9, 1, 100)]);

        let found = check_folder(woken(5, 2, 100), memory);

        assert_eq!(found, Err(Rollback::Starts { own: 5, remembered: 9 }));
    }

    #[test]
    fn a_folder_rolled_back_within_one_life_is_found_out_even_after_it_spoke() {
        // The snapshot was taken at 150, the node ran until 200, and then it restarted from the
        // snapshot.
        let spoke = memory(&[sign(4, 1, 200), sign(5, 2, 5_000)]);

        assert_eq!(check_folder(woken(5, 2, 150), spoke), Err(Rollback::Signs { missing_ms: 50 }));
    }

    #[test]
    fn two_lives_of_one_boot_are_a_rollback() {
        let memory = memory(&[sign(5, 1, 100)]);

        let found = check_folder(woken(5, 2, 100), memory);

        assert_eq!(found, Err(Rollback::Starts { own: 5, remembered: 5 }));
    }

    #[test]
    fn a_start_that_most_members_did_not_see_is_remembered_by_the_others() {
        // Without a majority, the node could only republish its last marker.
        let memory = memory(&[sign(4, 1, 200), sign(5, 2, 200)]);
        check_folder(woken(6, 3, 200), memory).unwrap();

        let found = check_folder(woken(5, 3, 200), memory);

        assert_eq!(found, Err(Rollback::Starts { own: 5, remembered: 5 }));
    }

    #[test]
    fn starts_alone_do_not_hide_that_a_folder_was_rolled_back() {
        let memory = memory(&[sign(4, 1, 200), sign(9, 2, 900)]);

        // Ten starts after the snapshot, the boot counter exceeds any value that peers have seen.
        let found = check_folder(woken(14, 3, 200), memory);

        assert_eq!(found, Err(Rollback::Signs { missing_ms: 700 }));
    }

    #[test]
    fn an_emptied_folder_goes_on_above_its_past_and_can_be_rolled_back_like_any_other() {
        let before = memory(&[sign(5, 1, 100)]);
        check_folder(woken(1_006, 7, 60_100), before).unwrap();

        let after = memory(&[sign(5, 1, 100), sign(1_006, 7, 70_000)]);
        let found = check_folder(woken(1_007, 8, 60_100), after);

        assert_eq!(found, Err(Rollback::Signs { missing_ms: 9_900 }));
    }

    proptest! {
        #[test]
        fn signs_are_read_as_they_are_written(boot: u32, life: u64, alive: u64, text: String) {
            let sign = sign(boot, life, alive);

            prop_assert_eq!(sign.to_string().parse(), Ok(sign));
            prop_assert!(text.parse::<LifeSign>().is_err() || text.contains('.'));
        }

        #[test]
        fn no_order_of_hearing_accuses_an_honest_folder(
            signs in prop::collection::vec((0u32..4, 0u64..50), 0..20),
        ) {
            // The markers of each boot are above all markers of earlier boots.
            let signs = signs.iter().map(|(boot, at)| {
                sign(*boot, u64::from(*boot), u64::from(*boot) * 100 + at)
            });
            let memory = memory(&signs.collect::<Vec<_>>());

            prop_assert!(check_folder(woken(4, 4, 400), memory).is_ok());
        }
    }
}
