//! An empty crate that depends on every third-party crate.
//!
//! Cargo derives the features of a dependency from the packages that a command selects. Every make
//! target selects this crate, so builds, tests and single packages share one build of the
//! dependencies. No other crate depends on it, so release builds are not affected.
