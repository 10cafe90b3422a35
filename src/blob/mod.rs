//! Bytes too large to lie beside their record: extents of checked chunks on their owners.
//!
//! # Invariants
//! 1. An extent is written once and never changes; its id is never used again.
//! 2. An extent counts as written when W of its owners have synced its chunks and its seal.
//! 3. A chunk leaves a disk checked and is checked again by the gateway that serves it (I5).
//! 4. Missing or damaged bytes under a live head are an error, never an empty answer.
//!
//! # What can go wrong, and what answers it
//! - *An owner dies in the middle of an extent.* Its lane fails; the writer goes on while W
//!   lanes are left, and the head is committed only after W seals.
//! - *An owner hangs.* Its lane's queue fills; after [`STALL_MAX`] the lane is given up.
//! - *The gateway dies in the middle.* The stream breaks off without a seal; owners forget the
//!   chunks, which no index ever named.
//! - *The client sends a bad digest.* The writer is dropped before the last seal; nothing was
//!   committed.
//! - *A reader's source dies or its chunk is damaged.* The reader goes on at the same chunk with
//!   the next owner.
//! - *A client reads slowly, or not at all.* Its reader asks for no more than there is room for, so
//!   that nothing of it is in the way of other transfers; and what was read ahead for it is dropped.
//! - *Bytes are missing, or rot, at an owner.* Its row of the extent is flagged in the same batch
//!   that queues a fetch; the fetcher brings a good copy from whoever has one.
//! - *Nothing names an extent any more.* Its row is made to say so, and whoever merges that
//!   forgets the bytes in the same batch; compaction gives their room back.
//!
//! Two tables are about extents. `extents` and `chunks` say which bytes this disk *has*, and are
//! derived from its segments. The replicated table of [`ExtentRow`]s says which bytes *should*
//! exist: an owner keeps an extent's bytes if and only if its own live row says so.

mod at_hand;
mod attached;
mod availability;
mod coded;
mod compaction;
mod compat;
mod context;
mod disk_care;
mod error;
mod extent;
mod extent_row;
mod fetch_pace;
mod fetcher;
mod hot;
mod lane;
mod outbox;
mod pace;
mod peer_query;
mod probe;
mod push;
mod reader;
mod registrar;
mod release;
mod scrubber;
mod server;
mod service;
mod sink;
mod small_bodies;
mod stranded;
mod wanted;
mod wire;
mod writer;

pub use availability::{Availability, ExtentHealth};
pub(crate) use coded::needed_for;
pub use error::BlobError;
pub use extent::{
    CHUNK_BYTES, Coded, EXTENT_BYTES_MAX, ExtentRecord, ExtentRef, NewBytes, ObjectName, Origin,
    extent_of, extent_row,
};
pub use extent_row::{ExtentRow, ExtentState};
pub use fetcher::{ExtentFetcher, Fetches};
pub use probe::{ExtentProber, RoutedExtent, Share};
pub use reader::BlobReader;
pub use registrar::ExtentRegistrar;
pub use server::BlobServer;
pub use service::{Blobs, UpkeepSettings};
pub use small_bodies::SmallBodies;
pub use stranded::{Reference, StrandedExtent};
pub use wanted::ExtentCompanion;
pub use wire::{BLOB_SERVICE, STALL_MAX};
pub use writer::BlobWriter;

#[cfg(test)]
#[path = "../../tests/fuzz/blob.rs"]
mod fuzz;
