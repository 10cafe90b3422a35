//! Composition: configuration, wiring, start, orderly stop.
//!
//! # Invariants
//! 1. Every seam is chosen here, once, at the start, and handed down.
//! 2. A node answers nothing before its identity, its tables and its segments are recovered.

pub mod config;

mod addresses;
mod advice;
mod beginning;
mod certificates;
mod console;
mod control;
mod discovery;
mod disk;
mod disks;
mod encryption;
mod figures;
mod findings;
mod founding;
mod fullness;
mod handler;
mod history;
mod kept;
mod levels;
mod members;
mod memory;
mod minio_volume;
mod object_health;
mod partitions;
mod peer_readiness;
mod peers;
mod preflight;
mod quorum;
mod reach;
mod rebuild;
mod rebuild_approval;
mod redundancy;
mod reencoding;
mod rejoin;
mod reserve;
mod secret_findings;
mod secret_rotation;
mod serve;
mod sizes;
mod start;
mod status;
mod traffic;
mod vault;
mod vault_health;
mod vault_token;
mod workers;

pub use preflight::preflight;
pub use rejoin::EmptyFolder;
pub use serve::{Start, serve};
pub use start::{Foundation, Node, NodeSettings, Seams, StartError};
