//! Jepsen-style tests of real `quorate` processes. Clients run a workload, a nemesis injects
//! faults, and checkers verify the history.
//!
//! # Invariants
//! 1. The runner signals only processes that it started, by process ID. Dropping a cluster kills
//!    all of its processes.
//! 2. Every HTTP attempt is one operation in the history. Clients never retry silently.
//! 3. An indeterminate operation may take effect at any later time. It is never treated as a
//!    failure.

mod gray;

pub mod checker;
pub mod client;
pub mod cluster;
pub mod content;
pub mod expectation;
pub mod export;
pub mod growth;
pub mod history;
pub mod inspect;
pub mod load;
pub mod matrix;
pub mod negative;
pub mod nemesis;
pub mod node_location;
pub mod operator;
pub mod report;
pub mod run;
pub mod run_directory;
pub mod scenario;
pub mod sites;
pub mod split_sides;
pub mod testbed;
pub mod webhook;
pub mod workload;
