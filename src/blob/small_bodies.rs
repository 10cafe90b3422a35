//! Room for the bytes that clients put into rows: those of small objects, and values.
//!
//! # What can go wrong, and what answers it
//! - *Clients fill the disk with small objects.* These take the room that is needed to forget any,
//!   as extents would. So new ones are refused while there is still a reserve.
//! - *An object is deleted then.* That is a row too: it passes, also if it is a delete marker, or a head
//!   that names an older version as the current one. Only what brings a client's bytes is refused.
//! - *Other owners took in what this node refused.* It is brought here, and passes as long as bytes of
//!   extents would. Then it waits as these do: nothing could be deleted here without the last room.

use std::sync::Arc;

use crate::replication::{Guard, Incoming, ReplicationError, TableId, Verdict};
use crate::store::Disks;

/// Rows are written to a log, and to a table from there.
const WRITTEN_TIMES: u64 = 2;

/// Refuses clients' small bodies when only the reserve is left of the disk.
pub struct SmallBodies(Disks);

impl SmallBodies {
    /// Looks at the disk that has the tables, and at what the node may hold.
    #[must_use]
    pub fn beside(segments: &Disks) -> Arc<dyn Guard> {
        Arc::new(Self(segments.clone()))
    }
}

impl Guard for SmallBodies {
    fn judge(&self, incoming: &Incoming<'_>) -> Result<Verdict, ReplicationError> {
        if !incoming.brings_bytes || incoming.is_rewritten {
            return Ok(Verdict::Take);
        }
        let bytes = incoming.bytes.saturating_mul(WRITTEN_TIMES);
        match (incoming.row.table, incoming.purpose.begun()) {
            (TableId::Objects | TableId::Kv | TableId::Registers, Some(_)) => {
                self.0.check_room_for_rows(bytes)?;
            }
            // Rows of larger objects are small, but there is no end of them.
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
