//! Planted bugs for mutation testing, which verify that the simulation can detect real bugs.
//!
//! Each bug violates one design rule behind a check of the form `if has_bug("name")`, and has one
//! entry in `simulation/src/bugs.rs`. Release binaries are built without the `mutations` feature,
//! which makes that check the constant `false`. With the feature, the simulation enables one bug
//! per thread, and `QUORATE_PLANT` enables one for an entire test binary.
//!
//! Only bugs that guard the core rules are planted. Any other test is proven by running it without
//! its fix, and [`invariant!`](crate::types::invariant) asserts the documented invariants.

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

    /// Sets or clears the active bug for this thread, by its name.
    pub fn plant_bug(name: Option<&'static str>) {
        PLANTED.set(name);
    }
}

#[cfg(feature = "mutations")]
pub use planted::{has_bug, plant_bug};
