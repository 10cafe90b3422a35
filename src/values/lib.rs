//! The key-value store. Depending on its bucket, a key holds either concurrent values (siblings) or
//! a single value that is updated with Paxos (a register).
//!
//! # Invariants
//! 1. An acknowledged value of the key-value API is retained until a client that has seen it
//!    supersedes it. In a register (a key with a single value), the value is retained until any
//!    later write replaces it.

mod data_types;
mod encryption;
mod expiry;
mod handle;
mod hinted_writes;
mod incoming;
mod inventory;
mod kv;
mod listing;
mod outgoing;
mod page_start;
mod register_merge;
mod registers;
mod saved;
mod sibling_expiry;
mod siblings;
mod state;
mod subscribers;
mod write;

#[cfg(test)]
mod data_type_tests;
#[cfg(test)]
mod future_size_tests;

pub use data_types::KV_MEMBER_BYTES_MAX;
pub use handle::{ENTRY_COVERAGE_PREFIX, KvStore, Values};
pub use incoming::{EntryOutcome, ReceivedEntry};
pub use kv::{
    KV_VALUE_MAX, KvBase, KvRead, KvScan, KvValueRead, KvWriteReceipt, kv_after_prefix,
    kv_context_scope,
};
pub use listing::{KV_PAGE_BYTES_MAX, KvListed, KvListedPage, KvListing};
pub use outgoing::{ENTRY_BYTES_MAX, EntryDelivery, LostEntry, OutgoingEntry};
pub use saved::{EntryRestore, SavedEntry};
pub use state::{KvData, KvItem, KvState, decrypted_state};
pub use write::{KvChange, KvConditions, KvTags, KvWrite, KvWriteError};
