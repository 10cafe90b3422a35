//! The backend of the admin API.
//!
//! `quorate_admin::admin_api` defines the endpoints, the JSON types and the `ClusterControl` trait.
//! `control` implements that trait for a running node, and `routes` serves the endpoints that the
//! trait does not cover. Most commands have a file of their own. The health checks behind `quorate
//! status` are in `health`.

mod backlogs;
mod compression;
pub(super) mod control;
mod diagnostics;
mod disks;
mod encryption;
mod errors;
pub(super) mod health;
mod hints;
mod history;
mod iam_import;
pub(super) mod init;
mod levels;
mod limits;
mod members;
mod object_health;
mod owners;
mod partitions;
pub(super) mod peer_queries;
mod readiness;
mod rebuild_approval;
mod rebuild_state;
mod repair;
pub(super) mod routes;
mod secret_rotation;
mod settings;
mod sites;
pub(super) mod status;
mod stop_check;
mod stop_evidence;
mod storage;
mod survival;
mod targets;
mod time;
pub(super) mod traffic;
mod upgrade;
mod workers;
pub use sites::cipher_of_secret;
