//! Notifications, bucket replication, bucket import and sites.

pub mod bucket_import;
pub mod bucket_replication;
pub mod compat;
pub mod events;
pub mod sites;
mod target_clients;
