//! The start of a migration, and the readers of its directories. `quorate_sync` copies the objects.
//!
//! # Invariants
//! 1. Nothing is created until the operator has accepted everything that cannot be kept.
//! 2. A bucket has all its settings before its import starts.
//! 3. A repeated start imports no identities, so it revives no key.
//! 4. A server that takes drives over serves no S3 request until all imports have started.

mod bucket_plan;
mod changed_settings;
mod check;
mod drives;
mod inventory;
mod minio_config;
mod minio_rules;
mod namesakes;
mod salvaged;
mod second_copy;
mod server_settings;
mod start;
mod take_over;
mod unrecorded;

pub use check::{CheckReport, SpaceEstimate, check};
pub use inventory::{OPENER, source_of};
pub use minio_config::{COMPRESSION_SWITCHES, MinioSettings, https_remedy};
pub use minio_rules::{is_minio_variable, minio_remedy, parse_switch, requests_feature};
pub use salvaged::{BUCKETS_FILE, INDEX_DIRECTORY, SalvagedBucket};
pub use start::Migrator;
pub use take_over::{MIGRATION_GUIDE, OWN_DIRECTORY, TakeOver};
