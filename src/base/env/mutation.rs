//! Planted bugs for mutation testing, which verify that the simulation can detect real bugs.
//!
//! Each bug violates one design rule behind a check of the form `if has_bug("name")`, and has one
//! entry in `simulation/src/bugs/`. Release binaries are built without the `mutations` feature,
//! which makes that check the constant `false`. With the feature, the simulation enables one bug
//! per thread, and `QUORATE_PLANT` enables one for an entire test binary.
//!
//! Only the bugs of the exported [`Mutation`] and a few that guard consensus, quorums, repair,
//! collection and time are planted. Any other test is proven by running it without its fix, and
//! [`invariant!`](crate::types::invariant) asserts the documented invariants.

pub use super::exported_mutations::Mutation;

#[cfg(not(feature = "mutations"))]
/// Returns false, because this build has no planted bugs.
#[inline]
#[must_use]
pub const fn is_planted(_mutation: Mutation) -> bool {
    false
}

#[cfg(not(feature = "mutations"))]
/// Returns false, because this build has no planted bugs.
#[inline]
#[must_use]
pub const fn has_bug(_name: &str) -> bool {
    false
}

#[cfg(feature = "mutations")]
mod planted {
    use std::cell::Cell;
    use std::sync::LazyLock;

    use super::Mutation;

    /// The bug named by `QUORATE_PLANT`, which lets any test run with a planted bug.
    static FROM_ENVIRONMENT: LazyLock<Option<String>> =
        LazyLock::new(|| std::env::var("QUORATE_PLANT").ok());

    std::thread_local! {
        /// The active bug. It is thread-local because each simulation runs on one thread.
        static PLANTED: Cell<Option<&'static str>> = Cell::new(FROM_ENVIRONMENT.as_deref());
    }

    /// Returns whether the bug with this name is active on this thread.
    #[must_use]
    pub fn has_bug(name: &str) -> bool {
        PLANTED.get() == Some(name)
    }

    /// Returns whether `mutation` is active on this thread.
    #[must_use]
    pub fn is_planted(mutation: Mutation) -> bool {
        has_bug(mutation.name())
    }

    /// Sets or clears the active bug for this thread.
    pub fn plant(mutation: Option<Mutation>) {
        plant_bug(mutation.map(Mutation::name));
    }

    /// Sets or clears the active bug for this thread, by its name.
    pub fn plant_bug(name: Option<&'static str>) {
        PLANTED.set(name);
    }
}

#[cfg(feature = "mutations")]
pub use planted::{has_bug, is_planted, plant, plant_bug};
