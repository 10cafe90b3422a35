//! The stored records of the key-value API, their merge rules and their expiry index.

mod expiry_index;
mod key_record;
mod kv_row;
mod lifetimes;
mod register_row;
mod sibling_update;
mod value;

#[cfg(test)]
mod replica_tests;

pub(crate) use expiry_index::index_expiry;
pub(crate) use key_record::stored_size;

pub use expiry_index::{EXPIRY_PREFIX, expiry_key, expiry_position, parse_expiry_key};
pub use key_record::{KeyRecord, KvSummary, KvTag, LiveValue, later, tag_of};
pub use kv_row::{KV_SET_MEMBERS_MAX, KvRow, KvSibling};
pub use register_row::{RegisterRow, RegisterStamp};
pub use sibling_update::{CounterSum, SiblingUpdate, is_set_marker, totals_by_actor};
pub use value::{ATTRIBUTES_FORMAT, Attributes, KvType, KvValue};
