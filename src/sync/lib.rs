//! Notifications, bucket replication, backups, bucket import and sites.

pub mod archive;
pub mod backup;
pub mod bucket_import;
pub mod bucket_replication;
pub mod events;
pub mod restore;
pub mod sites;
mod target_clients;
