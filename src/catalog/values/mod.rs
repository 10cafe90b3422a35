//! The key-value store. Depending on its bucket, a key holds either concurrent values (siblings) or
//! a single value that is updated with Paxos (a register).

mod encryption;
mod handle;
mod kv;
mod kv_row;
mod register_row;
mod registers;

pub use handle::KvStore;
pub use kv::{
    KV_VALUE_MAX, KvBase, KvBodyPermit, KvEntry, KvPage, KvRead, KvScan, KvValueRead,
    KvWriteReceipt, kv_after_prefix, kv_context_scope,
};

pub(crate) use kv::PartialRead;
pub(super) use kv_row::{KvRow, KvValue};
pub(super) use register_row::RegisterRow;
