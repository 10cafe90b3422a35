//! The node process: configuration, wiring of the components, startup and graceful shutdown.
//!
//! The backend of the admin API is in `admin`, and the Vault client is in `vault`.
//!
//! # Invariants
//! 1. Every injected dependency (clock, randomness, tasks, disks, network) is chosen here once, at
//!    startup, and passed down.
//! 2. A node serves no request until it has recovered its identity, its tables and its segments.

mod brokers;
pub mod config;

mod addresses;
mod admin;
mod admin_port;
mod audit;
mod certificates;
mod console;
mod deliveries;
mod directory_check;
mod discovery;
mod disk_probe;
mod disk_watcher;
mod disks;
mod drain;
mod federation;
mod full_disk_detector;
mod imports;
mod layout_overrides;
mod links;
mod listeners;
mod media;
mod memory;
mod metrics;
mod minio_admin;
mod minio_volume;
mod notifications;
mod peer_readiness;
mod peers;
mod placements;
mod preflight;
mod provisioning;
mod quorum;
mod rebuild;
mod rejoin;
mod reloader;
mod reloading;
mod reserve;
mod rpc_dispatcher;
mod s3_port;
mod secrets;
mod serve;
mod services;
mod sites;
mod sizes;
mod start;
mod trace;
mod upgrade;
mod usage_exporter;
mod vault;
mod websites;
mod workers;

pub use media::MediaSettings;
pub use preflight::{preflight, preflight_extensions};
pub use rejoin::EmptyDirectory;
pub use reloader::Reloader;
pub use serve::{ServeExtras, ServeOptions, serve, serve_with};
pub use services::Services;
pub use start::{Node, NodeEnvironment, NodeSettings, StartError, StoredState};
