//! Fault mixes: named sets of fault kinds. The letters follow Garage's Jepsen scenarios.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::{anyhow, ensure};

use super::fault::Kind;
use crate::gray::GrayFault;

/// A set of fault kinds. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    name: String,
    kinds: Vec<Kind>,
    /// The gray failures, in the order of their injection. They exclude all other kinds.
    gray: Vec<GrayFault>,
}

/// The fault kinds that each letter selects.
const LETTERS: [(char, &[Kind]); 9] = [
    ('c', &[Kind::Clock]),
    ('d', &[Kind::Kill, Kind::KillSeveral, Kind::KillAll, Kind::Pause]),
    ('g', &[Kind::Split, Kind::Double]),
    ('m', &[Kind::Power, Kind::PowerAll, Kind::FullDisk]),
    ('o', &[Kind::Out]),
    ('p', &[Kind::Halves, Kind::Ring, Kind::Bridge, Kind::OneWay]),
    ('r', &[Kind::Add, Kind::Remove, Kind::Replace, Kind::Lose, Kind::Cancel]),
    ('s', &[Kind::Loss, Kind::Delay, Kind::TcpBlackhole, Kind::Flap]),
    ('x', &[Kind::BitFlips, Kind::Truncate, Kind::Wipe]),
];

/// The mix of all gray failures.
const ALL_GRAY: &str = "gray";

impl Mix {
    /// Returns the gray failures.
    pub(crate) fn gray(&self) -> &[GrayFault] {
        &self.gray
    }

    /// Removes the gray failures that match `is_removed`.
    pub(crate) fn remove_gray(&mut self, is_removed: fn(GrayFault) -> bool) {
        self.gray.retain(|fault| !is_removed(*fault));
    }

    /// Returns the kinds that were requested by name. A letter requests only a sample of its kinds.
    pub(crate) fn named_kinds(&self) -> Vec<Kind> {
        let named = self.name.split('+').filter_map(|name| name.parse().ok());
        named.filter(|kind| self.has(*kind)).collect()
    }

    /// Returns the fault kinds, without duplicates.
    #[must_use]
    pub fn kinds(&self) -> &[Kind] {
        &self.kinds
    }

    /// Returns whether the mix contains `kind`.
    #[must_use]
    pub fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Removes `kind` from the mix.
    #[must_use]
    pub fn without(mut self, kind: Kind) -> Self {
        self.kinds.retain(|other| *other != kind);
        self
    }

    /// Returns whether the mix contains a membership change.
    #[must_use]
    pub fn changes_members(&self) -> bool {
        self.kinds.iter().any(|kind| kind.changes_members())
    }

    /// Returns whether the mix contains range splits or a ring doubling.
    #[must_use]
    pub fn adds_partitions(&self) -> bool {
        self.kinds.iter().any(|kind| kind.adds_partitions())
    }

    /// Returns whether the mix contains a fault that destroys stored data.
    #[must_use]
    pub fn destroys(&self) -> bool {
        self.kinds.iter().any(|kind| kind.destroys())
            || self.gray.iter().any(|fault| fault.destroys())
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl FromStr for Mix {
    type Err = anyhow::Error;

    /// Parses letters (`scmdp`), names joined by `+` (`halves+kill`), `gray` or `none`.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        let name = text.to_owned();
        if text == "none" {
            return Ok(Self { name, ..Self::default() });
        }
        if text == ALL_GRAY {
            return Ok(Self { name, kinds: Vec::new(), gray: GrayFault::all() });
        }
        let letter = |letter: char| LETTERS.iter().find(|(other, _)| *other == letter);
        let mut gray: Vec<GrayFault> = text.split('+').filter_map(GrayFault::named).collect();
        let mut seen = BTreeSet::new();
        gray.retain(|fault| seen.insert(*fault));
        let mut kinds: Vec<Kind> = if text.chars().all(|one| letter(one).is_some()) {
            text.chars().filter_map(letter).flat_map(|(_, kinds)| kinds.iter().copied()).collect()
        } else {
            let others = text.split('+').filter(|name| GrayFault::named(name).is_none());
            others.map(str::parse::<Kind>).collect::<Result<_, _>>().map_err(|error| {
                let names: Vec<String> = GrayFault::all().iter().map(ToString::to_string).collect();
                anyhow!("{error}, {}", names.join(", "))
            })?
        };
        ensure!(
            gray.is_empty() || kinds.is_empty(),
            "cannot combine gray failures with other faults, because their checks need all other \
             nodes to be healthy; use separate runs"
        );
        kinds.sort_unstable();
        kinds.dedup();
        Ok(Self { name, kinds, gray })
    }
}

#[cfg(test)]
mod tests {
    use super::{GrayFault, Kind, LETTERS, Mix};

    #[test]
    fn gray_failures_keep_their_order_and_exclude_other_faults() {
        let mix: Mix = "clone+rollback+clone".parse().unwrap();

        assert_eq!(mix.gray(), [GrayFault::Clone, GrayFault::Rollback]);
        assert_eq!("gray".parse::<Mix>().unwrap().gray(), GrayFault::all());
        assert!("clone+kill".parse::<Mix>().is_err());
    }

    #[test]
    fn only_named_kinds_are_required() {
        assert_eq!("kill+ring".parse::<Mix>().unwrap().named_kinds(), [Kind::Kill, Kind::Ring]);
        assert!("dp".parse::<Mix>().unwrap().named_kinds().is_empty());
    }

    #[test]
    fn letters_cover_all_fault_kinds() {
        let letters: String = LETTERS.iter().map(|(letter, _)| *letter).collect();

        assert_eq!(letters.parse::<Mix>().unwrap().kinds(), Kind::all());
    }

    #[test]
    fn kinds_may_be_named_one_by_one() {
        let mix: Mix = "kill+halves+kill".parse().unwrap();

        assert_eq!(mix.kinds(), [Kind::Halves, Kind::Kill]);
        assert!(!mix.destroys());
        assert!("x".parse::<Mix>().unwrap().destroys());
        assert!("kill+nothing".parse::<Mix>().is_err());
        assert!("pr".parse::<Mix>().unwrap().changes_members());
        assert!(!"scmdpx".parse::<Mix>().unwrap().changes_members());
        assert!("ring".parse::<Mix>().is_ok());
        assert!("none".parse::<Mix>().unwrap().kinds().is_empty());
    }
}
