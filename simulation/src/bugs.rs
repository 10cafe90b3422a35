//! The list of all planted bugs. New bugs are added here, because the exported enum behind
//! [`TABLE`] cannot gain variants.

use crate::mutations::{Detector, TABLE};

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

/// Returns all planted bugs.
#[must_use]
pub fn all() -> Vec<Bug> {
    let variants = TABLE.iter().map(|entry| Bug {
        name: entry.mutation.name(),
        about: entry.mutation.about(),
        detector: entry.finder,
        seconds: entry.seconds,
        symptom: entry.says,
    });
    variants.chain(NAMED.iter().copied()).collect()
}

/// The bugs that the code tests for with `has_bug`.
pub const NAMED: &[Bug] = &[];
