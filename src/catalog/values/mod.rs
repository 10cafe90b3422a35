//! Keys of the key-value API: concurrent values side by side, or one value that rounds decide.

mod covering;
mod handle;
mod kv;
mod kv_row;
mod register_row;
mod registers;

pub use handle::KvStore;
pub use kv::{
    KV_VALUE_MAX, KvBase, KvEntry, KvPage, KvPlace, KvRead, KvScan, KvValueRead, KvWritten,
    kv_after_prefix, kv_context_scope,
};

pub(crate) use kv::PartialRead;
pub(super) use kv_row::{KvRow, KvValue};
pub(super) use register_row::RegisterRow;
