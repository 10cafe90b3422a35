//! Cluster-wide counts of degraded, unreadable and lost objects.
//!
//! Each index shard is scanned in the background by the first node of its preference list that is up. `quorate status`
//! gathers the nodes' counts, together with their records of shards that lost all replicas.
//!
//! # Invariants
//! 1. Counts start from object metadata, so bytes that no object refers to are never counted.
//! 2. Counts of degraded and unreadable objects are discarded when the set of nodes that are down changes.
//! 3. A result that does not cover every object is marked as incomplete, and its counts are lower bounds.
//!
//! # Failure handling
//! - *A scan takes hours.* Its counts are reported while it runs, so the first unreadable object makes health critical.
//! - *A node does not respond, or runs an older release.* Its shards are missing from the result, which is incomplete.
//! - *The node that recorded a loss fails.* It has forwarded its records to the next member, which does the same.

mod listing;
mod monitor;
mod scanner;
mod tally;

pub use listing::{InvalidCursor, ListCursor, ListPage, ListQuery};
pub use monitor::{ClusterObjects, Evidence, OBJECT_HEALTH_SERVICE, ObjectMonitor};
pub use tally::{ShardTally, Tally};
