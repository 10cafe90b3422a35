//! The *archive*, which holds a backup as opaque files at any S3 provider. `docs/internals/archive.md`
//! specifies its format. This module reads and writes those files, and reads a cluster in the same terms.
//!
//! # Invariants
//! 1. A file never changes, and every reference to its contents includes their digest. Only the choice of a
//!    commit depends on the provider's word.
//! 2. A commit is stored after all files that it refers to, and describes a whole state.
//! 3. A commit refers only to files of its own sequence number, and to those that its parent refers to.

mod cipher;
mod commit;
mod error;
mod history;
mod item;
mod leader;
pub(crate) mod live;
mod manifest;
mod packer;
mod provider;
mod runs;

pub use cipher::{ArchiveKey, Blob, FileId};
pub use commit::{ArchivedBucket, Commit, CommitName};
pub(crate) use commit::{Run, Work};
pub use error::ArchiveError;
pub use history::{History, LAG_SECONDS_MAX, Snapshot};
pub(crate) use item::split_item_key;
pub use item::{Facts, Item, SavedVersion, item_key};
pub(crate) use leader::{is_leader, leader};
pub use manifest::{Manifest, ManifestBucket};
pub(crate) use packer::{BLOB_BYTES, Packer, Throttle};
pub use provider::Provider;
pub use runs::Cursor;
pub(crate) use runs::{Row, RunWriter, runs_to_merge};
