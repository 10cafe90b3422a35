//! The node process: configuration, wiring of the components, startup and graceful shutdown.
//!
//! `local_node` and `process::control` connect a node to the backend of the admin API.
//!
//! # Invariants
//! 1. Every injected dependency (clock, randomness, tasks, disks, network) is chosen here once, at
//!    startup, and passed down.
//! 2. A node serves no request until it has recovered its identity, its tables and its segments.

pub mod config;
pub mod server;

mod audit;
mod brokers;
mod cluster;
mod disk_probe;
mod federation;
mod links;
mod local_node;
mod metadata_backups;
mod monitoring;
mod open;
mod ports;
mod process;
mod release;
mod running;
mod serve;
mod services;
mod start;
mod startup;
mod storage;
mod sync;
mod trace;
mod vault;
mod workers;

pub use cluster::addresses::is_local_address;
pub use cluster::join::PeerLinks;
pub use cluster::siblings::Siblings;
pub use monitoring::server_metrics;
pub use open::OpenedNode;
pub use ports::listeners::{HttpPort, Listeners, Service};
pub use process::reloader::Reloader;
pub use process::signals::StopSignals;
pub use process::stop_marker::has_stop_marker;
pub use process::supervision;
pub use quorate_admin::backend::cipher_of_secret;
pub use serve::{ServeOptions, serve, serve_disk};
pub use services::Services;
pub use start::{Node, NodeEnvironment, NodeSettings, StartError, StoredState};
pub use startup::completeness::SegmentLoss;
pub use startup::minio_volume::{drive_of, minio_drive_fault};
pub use startup::preflight::preflight;
pub use startup::provisioning::InitialSetup;
pub use startup::rejoin::EmptyDirectory;
pub use storage::media::MediaSettings;
pub use vault::VaultServer;
