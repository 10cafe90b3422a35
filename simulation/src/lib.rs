//! Deterministic simulation testing: runs production nodes on simulated clocks, disks, networks and
//! task schedulers.
//!
//! # Invariants
//! 1. A run is a function of its seed. The same seed produces the same [`trace::Trace`] hash, even
//!    in another process (`tests/determinism.rs`).
//! 2. Time comes from Tokio's paused clock, which advances only when every task is waiting. An hour
//!    of an idle cluster therefore takes milliseconds.
//! 3. This crate does not use unbiased `select!`, hash map iteration order, or threads. Each of
//!    these three has been observed to break invariant 1.
//! 4. A simulated component only rejects or loses what its production counterpart may reject or
//!    lose. It returns only the errors that `quorate_network::net::PeerError` documents.

mod seeks;
mod stalls;

pub mod body;
pub mod bugs;
pub mod chunks;
pub mod clock;
pub mod cluster;
pub mod costs;
pub mod coverage;
pub mod disk;
pub mod entropy;
pub mod faults;
pub mod gossip;
pub mod io_counters;
pub mod meta;
pub mod mounts;
pub mod mutations;
pub mod network;
pub mod power;
pub mod recording;
pub mod scenario;
pub mod shrink;
pub mod sites;
pub mod tasks;
pub mod trace;
pub mod work_counters;
pub mod world;
