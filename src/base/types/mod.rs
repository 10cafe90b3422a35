//! Basic types shared by all layers: ids, zones, keys, byte counts, buffers, backoff, and input
//! parsers.
//!
//! # Invariants
//! 1. Ids are never reused. They are 128 random bits from the injected entropy source.
//! 2. A [`Key`] is 1 to 1,024 bytes of UTF-8 and may contain any character.

mod backoff;
mod boxed_future;
mod bytecount;
mod cut;
mod duration;
mod erasure_code;
mod id;
mod invariant;
mod key;
mod medium;
mod naming;
mod network;
mod plural;
mod pooled_buffer;
mod reencoding;
mod regrouper;
mod replica_failures;
mod slab;
mod sorted;
mod user_input;
mod version_id;
pub mod wide_extent;
mod zone;

pub use backoff::ExponentialBackoff;
pub use boxed_future::boxed_future;
pub use bytecount::{ByteCount, ParseByteCountError};
pub use cut::{Cut, Dated, Lifetime};
pub use duration::{ParseDurationError, format_duration, format_seconds, parse_duration};
pub use erasure_code::{Code, ParseCodeError};
pub use id::{BucketId, ClusterId, DiskId, ExtentId, NodeId, OperationId, ParseIdError, UploadId};
pub use invariant::{CHECKS_INVARIANTS, invariant};
pub use key::{InvalidKey, KEY_BYTES_MAX, Key};
pub use medium::Medium;
pub use naming::{name_of, with_causes};
pub use network::{Network, ParseNetworkError};
pub use plural::counted;
pub use pooled_buffer::PooledBuffer;
pub use reencoding::ReencodingProgress;
pub use regrouper::Regrouper;
pub use replica_failures::{FailureCause, ReplicaFailures};
pub use sorted::{SortSmall, SortedEntry, SortedMap, SortedSet};
pub use user_input::{StringOrNumber, TextDecodeError, decode_text, decode_text_lossy, trim_value};
pub use version_id::{InvalidVersionId, VersionId, VersionName};
pub use zone::Zone;
