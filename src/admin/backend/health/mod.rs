//! The health checks behind `quorate status` and `/health/cluster`.
//!
//! Each check turns gossip, the layout or local state into findings. A finding has a stable code
//! from the table in `codes`, a severity, a summary and a suggested next step. `advice` then adapts
//! the next steps to the state of the cluster.

pub(super) mod advice;
pub(crate) mod availability;
pub(super) mod backup;
mod clocks;
pub(crate) mod codes;
pub(crate) mod damage;
pub(super) mod diagnosis;
pub(crate) mod disks;
pub(super) mod healing;
mod imports;
mod links;
mod media;
pub(super) mod node_checks;
mod objects;
mod placements;
pub(super) mod providers;
pub(super) mod proxies;
pub(super) mod ranges;
pub(super) mod repair;
mod secrets;
pub(super) mod servers;
mod sites;
mod slow_disks;
mod stalls;
mod targets;
pub mod vault;
mod voters;

#[cfg(test)]
mod codes_tests;
