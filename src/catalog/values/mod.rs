//! The key-value store. Depending on its bucket, a key holds either concurrent values (siblings) or
//! a single value that is updated with Paxos (a register).

mod data_types;
mod encryption;
mod expiry;
mod handle;
mod hinted_writes;
mod incoming;
mod inventory;
mod kv;
mod kv_row;
mod lifetimes;
mod listing;
mod outgoing;
mod page_start;
mod register_merge;
mod register_row;
mod registers;
mod sibling_expiry;
mod sibling_update;
mod siblings;
mod state;
mod subscribers;
mod value;
mod write;

#[cfg(test)]
mod data_type_tests;

pub use data_types::{KV_MEMBER_BYTES_MAX, KV_SET_MEMBERS_MAX};
pub use handle::{ENTRY_COVERAGE_PREFIX, KvStore};
pub use incoming::{EntryOutcome, ReceivedEntry};
pub use kv::{
    KV_VALUE_MAX, KvBase, KvRead, KvScan, KvValueRead, KvWriteReceipt, kv_after_prefix,
    kv_context_scope,
};
pub use outgoing::{ENTRY_BYTES_MAX, EntryDelivery, LostEntry, OutgoingEntry};
pub use state::{KeyRecord, KvData, KvItem, KvState, KvTag};
pub use value::KvType;
pub use write::{KvChange, KvConditions, KvTags, KvWrite, KvWriteError};

pub(super) use expiry::index_expiry;
pub use kv_row::KvRow;
pub use listing::{KV_PAGE_BYTES_MAX, KvListed, KvListedPage, KvListing};
pub(super) use page_start::LastKeysQuery;
pub use register_row::RegisterRow;
pub(super) use state::stored_size;
pub(super) use value::KvValue;
