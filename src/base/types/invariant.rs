//! Assertions of documented invariants, which development builds check and releases skip.
//!
//! `debug_assert!` is not used, because its profile setting also enables the precondition checks of
//! the standard library in every generic function, which lengthens the build.

/// Whether this build checks invariants. `config/quick.toml` enables the checks for the simulation,
/// the tests and the development binary.
pub const CHECKS_INVARIANTS: bool =
    cfg!(debug_assertions) || option_env!("CHECK_QUORATE_INVARIANTS").is_some();

/// Panics in a development build if a condition is false. It takes the arguments of `assert!`.
///
/// Only a bug may falsify the condition. Input from a client, a peer, a disk or a clock needs an
/// error instead. The condition must have no side effect, because a release does not evaluate it.
#[macro_export]
macro_rules! check_invariant {
    ($condition:expr, $($message:tt)+) => {
        if $crate::types::CHECKS_INVARIANTS {
            assert!($condition, $($message)+);
        }
    };
}

pub use check_invariant as invariant;

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "a quorum has 2 members")]
    fn a_development_build_checks_invariants() {
        let members = std::hint::black_box(2);

        super::invariant!(members == 3, "a quorum has {members} members");
    }
}
