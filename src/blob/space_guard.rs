//! The free space guard for client data that is stored in rows, such as inline objects and
//! key-value entries.
//!
//! # Failure handling
//! - *Clients fill the disk with small objects.* Like extents, small objects could use up the space
//!   that deletion needs. New objects are therefore rejected when only the free space reserve is
//!   left.
//! - *An object is deleted while the disk is full.* The deletion also writes a row, and that row is
//!   accepted. Delete markers are also accepted, as are object records that make an older version
//!   current. Only writes that carry client data are rejected.
//! - *Other replicas accepted a write that this node rejected.* Repair delivers the write, and this
//!   node accepts it under the same space limit as repaired extents. Beyond that limit the write
//!   must wait, because the remaining space is needed for deletions.

use std::sync::Arc;

use quorate_cluster::tables::{Guard, IncomingWrite, ReplicationError, TableId, Verdict};
use quorate_store::Disks;

/// Write amplification of a row, which is written to the write-ahead log and later to an SST file.
const WRITE_AMPLIFICATION: u64 = 2;

/// A guard that rejects inline client data when only the disk's reserve is left.
pub struct InlineSpaceGuard(Disks);

impl InlineSpaceGuard {
    /// Creates a guard that checks the metadata store's disk and the node's capacity limit.
    #[must_use]
    pub fn beside(segments: &Disks) -> Arc<dyn Guard> {
        Arc::new(Self(segments.clone()))
    }
}

impl Guard for InlineSpaceGuard {
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError> {
        if !incoming.brings_bytes || incoming.is_rewritten {
            return Ok(Verdict::Take);
        }
        let bytes = incoming.bytes.saturating_mul(WRITE_AMPLIFICATION);
        match (incoming.row.table, incoming.purpose.begun()) {
            (TableId::Objects | TableId::Kv | TableId::Registers, Some(_)) => {
                self.0.check_room_for_rows(bytes)?;
            }
            // The rows of larger objects are small, but their number is unbounded.
            (
                TableId::Objects
                | TableId::Kv
                | TableId::Registers
                | TableId::Extents
                | TableId::Versions,
                None,
            ) => self.0.for_repairs().check_room_for_rows(bytes)?,
            _ => {}
        }
        Ok(Verdict::Take)
    }
}
