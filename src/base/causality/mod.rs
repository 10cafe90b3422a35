//! Causality tracking (Dynamo §4.4): version vectors, siblings and hybrid logical clocks (HLC),
//! which determine whether one write supersedes another. The module performs no I/O and takes
//! wall-clock time as an argument.
//!
//! # Invariants
//! 1. A [`Dot`] permanently identifies one write. The dot's issuer, called an actor, combines a
//!    node id, a boot counter and an actor epoch.
//! 2. A [`VersionVector`] entry covers only writes that the holder of the vector has seen (Riak's
//!    kv679).
//! 3. The timestamps of a [`HybridClock`] strictly increase, even across restarts. A peer cannot
//!    advance the clock beyond the wall clock by more than the allowed drift.
//! 4. Merging version vectors or sibling sets is commutative, associative and idempotent.
//! 5. A dot is assigned only once. A node that has lost its record of a key switches to a new
//!    actor.
//! 6. A client's causal context is accepted only for the key that it was issued for.

mod actor_epochs;
mod context;
mod dot;
mod hybrid_clock;
mod siblings;
mod vector;

#[cfg(test)]
mod model_tests;

pub use actor_epochs::ActorEpochs;
pub use context::{CONTEXT_TEXT_MAX, CausalContext, ContextTooLong, InvalidContext};
pub use dot::{Actor, Dot};
pub use hybrid_clock::{ClockAhead, HybridClock, HybridTime, Stamp};
pub use siblings::Siblings;
pub use vector::VersionVector;

#[cfg(test)]
#[path = "../../../tests/fuzz/causality.rs"]
mod fuzz;
