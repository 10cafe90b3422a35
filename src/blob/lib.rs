//! Blob storage for bodies that are too large to store inline. A body is split into extents of
//! checksummed chunks, and each extent is stored on its replicas.
//!
//! [`Blobs`] creates the components. [`BlobWriter`] writes extents, [`BlobReader`] reads them and
//! [`BlobServer`] serves peers. [`ExtentRegistrar`] maintains the extent rows, [`ExtentFetcher`]
//! repairs missing or corrupt extents, and [`ExtentProber`] reports their health.
//!
//! # Invariants
//! 1. An extent is written once and never changes. Its id is never reused.
//! 2. An extent counts as written when W of its replicas have synced its chunks and its seal, which
//!    is the extent's commit record. W is the write quorum.
//! 3. A chunk is verified when it is read from disk, and again after a transfer between
//!    processes (I5).
//! 4. If the bytes of a live object record are missing or corrupt, the read fails. It never returns
//!    an empty body.
//!
//! # Failure handling
//! - *A replica crashes during the write of an extent.* Its lane (the stream of chunks to that
//!   replica) fails. The writer continues while W lanes remain, and the object record is committed
//!   only after W seals.
//! - *A replica is slow or hangs.* Its lane's queue fills up. The lane is abandoned soon if a
//!   majority can continue without it, and otherwise after [`STALL_MAX`].
//! - *The gateway crashes during the write.* The stream ends without a seal, and the replicas
//!   discard the chunks, which were never indexed.
//! - *The client sends a wrong digest.* The writer is dropped before the last seal, and nothing is
//!   committed.
//! - *The source of a read crashes or has a corrupt chunk.* The reader resumes at the same chunk on
//!   the next replica.
//! - *The source of a read is slow.* The reader also asks another replica, within a budget.
//! - *A client reads slowly or stops reading.* The reader requests only the chunks that it can
//!   buffer, so the client does not block other transfers. If the client stops reading, the
//!   read-ahead buffer is dropped.
//! - *A replica's bytes are missing or corrupt.* One batch flags the replica's extent row and
//!   queues a fetch. The fetcher then copies the bytes from any node that has them intact.
//! - *An extent is no longer referenced.* Its row is marked as deleted. Each replica deletes the
//!   bytes in the batch that merges that row, and compaction reclaims the space.
//!
//! Two kinds of tables describe extents. The local `extents` and `chunks` tables are derived from
//! the segments and record the bytes that a node *has*. The replicated table of [`ExtentRow`]s
//! records the bytes that *should* exist. A replica stores an extent's bytes if and only if its own
//! row for the extent is live.

mod availability;
mod cached_read;
mod compaction;
mod compaction_trend;
mod context;
mod disk_latency;
mod disk_recovery;
mod erasure;
mod error;
mod extent;
mod extent_row;
mod extent_write;
mod fetch_order;
mod fetch_queue;
mod fetch_stats;
mod fetch_throttle;
mod fetcher;
mod flow_control;
mod handoff;
mod hedging;
mod lane;
mod media_mover;
mod patience;
mod peer_query;
mod placement;
mod probe;
mod read_ahead;
mod read_cache;
mod read_group;
mod read_load;
mod reader;
mod registrar;
mod release;
mod replica_stream;
mod replicated_read;
mod reserve_lane;
mod scrubber;
mod segment_check;
mod server;
mod service;
mod sink;
mod small_body;
mod space_guard;
mod stragglers;
mod stranded;
mod wire;
mod writer;

pub use availability::{Availability, ExtentHealth};
pub use disk_latency::DiskLatency;
pub use erasure::OfflineExtent;
pub use erasure::fragment_write_quorum;
pub use error::BlobError;
pub use extent::{
    BlobWriteParams, CHUNK_BYTES, EXTENT_BYTES_MAX, ErasureCoding, ExtentRecord, ExtentRef,
    ObjectName, Origin, extent_of, extent_row,
};
pub use extent_row::{ExtentRow, ExtentState};
pub use fetch_order::RepairOrder;
pub use fetch_queue::ExtentWriteHook;
pub use fetch_stats::FetchStats;
pub use fetcher::ExtentFetcher;
pub use placement::protective_copies;
pub use probe::{ExtentProber, RoutedExtent, Share};
pub use read_group::SharedReadCache;
pub use reader::BlobReader;
pub use registrar::ExtentRegistrar;
pub use server::BlobServer;
pub use service::{BlobRepairSettings, Blobs};
pub use space_guard::InlineSpaceGuard;
pub use stranded::{Reference, StrandedExtent};
pub use wire::{BLOB_SERVICE, STALL_MAX};
pub use writer::BlobWriter;

#[cfg(test)]
#[path = "../../tests/fuzz/blob.rs"]
mod fuzz;
