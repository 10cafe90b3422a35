//! The local replica: this node's rows, their merge rules, the guards and write hooks that run on
//! each change, and this node's Paxos acceptor state.

pub(super) mod catch_up;
pub(super) mod digest;
pub(super) mod diverged;
mod erase;
pub(super) mod error;
pub(super) mod hint;
pub(super) mod hint_ledger;
pub(super) mod hooks;
pub(super) mod inheritance;
pub(super) mod key_intervals;
pub(super) mod last_keys;
pub(super) mod local;
pub(super) mod merge;
pub(super) mod message;
pub(super) mod mode;
pub(super) mod node_context;
pub(super) mod non_owned;
pub(super) mod purge_watermarks;
pub(super) mod read;
pub(super) mod rebuild;
pub(super) mod repair_queue;
pub(super) mod replica_set;
pub(super) mod revision;
pub(super) mod row_format;
pub(super) mod row_key;
pub(super) mod scan_codec;
pub(super) mod slice_scan;
pub(super) mod status;
pub(super) mod table;
mod tombstone_spans;
pub(super) mod version;
pub(super) mod votes;
pub(super) mod watermarks;
