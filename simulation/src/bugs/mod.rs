//! The table of planted bugs, with the check that detects each of them. It shows which bugs
//! a passing run rules out.
//!
//! The table has the exported bugs, and those that guard the core rules of consensus, quorums,
//! repair, garbage collection and time. Prove any other test by running it without its fix.

mod catalog;
mod cluster;
mod multi_site;
mod registry;
mod repair;
mod replication;
mod storage;
mod tables;

use anyhow::Context;

use crate::mutations::{Detector, SeedRange, TestName};

pub use self::ALL as NAMED;

/// A planted bug and the check that detects it.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    /// The name that `has_bug` and `QUORATE_PLANT` use.
    pub name: &'static str,
    /// The faulty behaviour.
    pub about: &'static str,
    /// The check that fails with the bug.
    pub detector: Detector,
    /// The approximate duration of the check, in seconds.
    pub seconds: u32,
    /// The violation that the check reports.
    pub symptom: &'static str,
}

impl Bug {
    /// Sets the duration of a check that takes more than one second.
    const fn taking(self, seconds: u32) -> Self {
        Self { seconds, ..self }
    }
}

/// Returns all planted bugs.
#[must_use]
pub fn all() -> Vec<Bug> {
    ALL.to_vec()
}

/// Returns the table's copy of the bug name `name`.
///
/// # Errors
/// Returns an error if no bug has this name.
pub fn known_name(name: &str) -> anyhow::Result<&'static str> {
    ALL.iter().map(|bug| bug.name).find(|it| *it == name).with_context(|| {
        format!("unknown mutation '{name}'; run 'mutations --list' to list the mutations")
    })
}

/// The name of a bug and its faulty behaviour, or the module of a test and its name.
type Pair = (&'static str, &'static str);

const fn test((name, about): Pair, (target, test): Pair, symptom: &'static str) -> Bug {
    Bug {
        name,
        about,
        detector: Detector::Test(TestName { target, name: test }),
        seconds: 1,
        symptom,
    }
}

/// Describes a bug that a range of seeds detects. The tuple has the fields of [`SeedRange`].
const fn seeds(
    (name, about): Pair,
    (scenario, first, last, seconds): (&'static str, u64, u64, u64),
    symptom: &'static str,
) -> Bug {
    let detector = Detector::Seeds(SeedRange { scenario, first, last, seconds });
    Bug { name, about, detector, seconds: 1, symptom }
}

/// The parts of the table, by the area of the code that contains the bug.
const AREAS: &[&[Bug]] = &[
    storage::BUGS,
    repair::BUGS,
    tables::BUGS,
    multi_site::BUGS,
    replication::BUGS,
    catalog::BUGS,
    registry::BUGS,
    cluster::BUGS,
];

/// The number of bugs in all areas.
const COUNT: usize = {
    let (mut count, mut area) = (0, 0);
    while area < AREAS.len() {
        count += AREAS[area].len();
        area += 1;
    }
    count
};

/// All bugs that the code tests for with `has_bug`.
pub const ALL: &[Bug] = &{
    let mut table = [AREAS[0][0]; COUNT];
    let (mut start, mut area) = (0, 0);
    while area < AREAS.len() {
        let mut index = 0;
        while index < AREAS[area].len() {
            table[start + index] = AREAS[area][index];
            index += 1;
        }
        start += index;
        area += 1;
    }
    table
};
