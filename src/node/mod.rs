//! Composition: configuration, wiring, start, orderly stop.
//!
//! # Invariants
//! 1. Every seam is chosen here, once, at the start, and handed down.
//! 2. A node answers nothing before its identity, its tables and its segments are recovered.

pub mod config;

mod addresses;
mod admin;
mod beginning;
mod certificates;
mod console;
mod discovery;
mod disk;
mod disks;
mod figures;
mod fullness;
mod handler;
mod layout_overrides;
mod memory;
mod minio_volume;
mod peer_readiness;
mod peers;
mod preflight;
mod quorum;
mod rebuild;
mod reencoding;
mod rejoin;
mod reserve;
mod secrets;
mod serve;
mod sizes;
mod start;
mod vault;
mod workers;

pub use preflight::preflight;
pub use rejoin::EmptyFolder;
pub use serve::{Start, serve};
pub use start::{Foundation, Node, NodeSettings, Seams, StartError};
