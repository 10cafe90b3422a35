//! The nemesis. It generates a fault schedule from a seed, injects the faults, and records them in
//! the history.
//!
//! # Invariants
//! 1. The same seed, fault kinds, node count and duration produce the same schedule.
//! 2. All faults that destroy data target the same node throughout a run, so data with W replicas
//!    retains W − 1 intact replicas. Only that node may be removed from the cluster while it is
//!    down.
//! 3. The effect of each fault is measured, not assumed. The nemesis counts dropped packets and
//!    flipped bits, asks the kernel whether processes are stopped, and reads clock offsets from
//!    other nodes.
//! 4. When faults overlap on a node or link, the node or link is healed when the last of them ends.

mod corruption;
mod coverage;
mod effect;
mod executor;
mod fault;
mod members;
mod mix;
mod scaling;
mod schedule;

pub use effect::{Effect, summarize};
pub use executor::{Nemesis, NemesisResult};
pub use fault::{Fault, Kind};
pub use mix::Mix;
pub use schedule::{Event, Schedule};
