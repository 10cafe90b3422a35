//! Fault mixes: named sets of fault kinds. The letters follow Garage's Jepsen scenarios.

use std::fmt;
use std::str::FromStr;

use super::fault::Kind;

/// A set of fault kinds. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    name: String,
    kinds: Vec<Kind>,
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

impl Mix {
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
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl FromStr for Mix {
    type Err = anyhow::Error;

    /// Parses letters (`scmdp`), names joined by `+` (`halves+kill`), or `none`.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        let name = text.to_owned();
        if text == "none" {
            return Ok(Self { name, kinds: Vec::new() });
        }
        let letter = |letter: char| LETTERS.iter().find(|(other, _)| *other == letter);
        let mut kinds: Vec<Kind> = if text.chars().all(|one| letter(one).is_some()) {
            text.chars().filter_map(letter).flat_map(|(_, kinds)| kinds.iter().copied()).collect()
        } else {
            text.split('+').map(str::parse).collect::<Result<_, _>>()?
        };
        kinds.sort_unstable();
        kinds.dedup();
        Ok(Self { name, kinds })
    }
}

#[cfg(test)]
mod tests {
    use super::{Kind, LETTERS, Mix};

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
