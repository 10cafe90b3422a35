//! Cluster-wide counts of degraded, unreadable and lost objects, and of unreadable key-value entries.
//!
//! Each index shard, or each range of a split shard, is counted by the first running node in its
//! preference list. That node uses stored totals (`count`), and examines the objects that the fetch
//! queues name (`missing`). It reads all objects only if an outage exceeds what their write quorum
//! can spare (`exposure`), if data may have been destroyed (`search_duty`), and in the paced
//! `verification`. The writes of sloppy buckets are checked individually (`sloppy`). An entry
//! has no data apart from its row, so entries are always counted from the totals.
//!
//! `quorate status` gathers the counts of all nodes, together with their records of shards that
//! lost all replicas.
//!
//! # Invariants
//! 1. Scans start from object records, so data that no object refers to is never counted.
//! 2. Counts of degraded and unreadable objects are discarded whenever a node goes down or returns.
//! 3. A result that does not cover every object is marked as incomplete, and its counts are lower
//!    bounds.
//!
//! # Failure handling
//! - *A scan takes hours.* Partial counts are reported while the scan runs, so the first unreadable
//!   object makes the health critical.
//! - *A node does not respond.* Its shards are missing from the result,
//!   which is marked as incomplete.
//! - *The node that recorded a loss fails.* The record of the loss survives, because each member
//!   forwards its loss records to the next member.

mod count;
mod exposure;
mod listing;
mod missing;
mod monitor;
mod range_tally;
mod scanner;
mod search_duty;
mod sloppy;
mod tally;
mod verification;

pub use listing::{InvalidCursor, ListCursor, ListPage, ListQuery};
pub use monitor::{ClusterObjects, Evidence, OBJECT_HEALTH_SERVICE, ObjectMonitor};
pub use tally::{ShardTally, Tally};
