//! The backend of the admin API, and the health checks behind `quorate status`.
//!
//! `router` checks the token, and `handlers` serves the endpoints that `admin_api` declares. Most
//! commands have a file of their own. `local_node` declares what the backend needs from a running
//! node, and `published` declares the gossip values from which `health` derives its findings.

mod backlogs;
mod compression;
mod control;
mod diagnostics;
mod disks;
mod dispatch;
mod encryption;
mod errors;
mod handlers;
mod health;
mod hints;
mod history;
mod iam_import;
mod init;
mod levels;
mod limits;
mod local_node;
mod members;
mod object_health;
mod owners;
mod partitions;
mod peer_queries;
pub mod published;
mod rebuild_approval;
mod rebuild_state;
mod repair;
mod router;
#[cfg(test)]
mod router_tests;
mod secret_rotation;
mod server_protection;
mod settings;
mod sites;
mod status;
mod stop_check;
mod stop_evidence;
mod storage;
mod survival;
mod targets;
mod time;
mod traffic;
mod upgrade;
mod workers;

pub use control::AdminBackend;
pub use disks::normalized_path;
pub use handlers::find_account;
pub use health::availability::{
    NodeAbility, PartitionShortfall, QuorumAvailability, QuorumRequirements, RangeQuorum,
    availability,
};
pub use health::damage::has_corrupt_rows;
pub use health::disks::worst_disk_gossip_value;
pub use health::providers::Provider;
pub use health::proxies::proxy_reporter;
pub use health::vault;
pub use iam_import::{import_identities, rejected_identities};
pub use init::any_peer_has_layout;
pub use local_node::{LocalNode, NodeParts, ProcessControl};
pub use peer_queries::{QUERY_SERVICE, QueryServer};
pub use router::AdminToken;
pub use sites::{STORED_SECRETS, cipher_of_secret};
pub use stop_check::StopCache;
pub use stop_evidence::{QueryError, SelfCheck};
pub use storage::RedundancyRisk;
pub use traffic::{TrafficHistory, is_idle};

/// The default replication factor of a bucket.
pub const DEFAULT_REPLICATION_FACTOR: usize = 3;
