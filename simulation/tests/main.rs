//! Tests of simulated nodes and clusters.
//!
//! The tests share one executable, because each executable compiles generic and async code again.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod appends;
mod backups;
mod catalog;
mod cluster;
mod costs;
mod coverage;
mod determinism;
mod disks;
mod fixed_seeds;
mod folders;
mod gossip;
mod hangs;
mod healing;
mod health;
mod invariants;
mod lifecycle;
mod long_rows;
mod members;
mod migration;
#[cfg(feature = "mutations")]
mod mutations;
mod network;
mod operator;
mod packing;
mod reencoding;
mod release;
mod repair;
mod server;
mod server_clock;
mod site_backups;
mod site_data;
mod site_entries;
mod site_merge;
mod stopping;
mod store_compaction;
mod store_conformance;
mod store_crash;
mod store_speed;
mod strong;
mod version_deletions;
mod versions;
