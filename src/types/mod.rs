//! The vocabulary that every floor shares: ids, zones, keys, byte counts, what people write.
//!
//! # Invariants
//! 1. An id is never reused: ids are random, 128 bits wide, drawn behind the entropy seam.
//! 2. A [`Key`] is 1 to 1,024 bytes of UTF-8, whatever characters they are.

mod bytecount;
mod code;
mod id;
mod key;
mod naming;
mod network;
mod plural;
mod reencoding;
mod written;
mod zone;

pub use bytecount::{ByteCount, ParseByteCountError};
pub use code::{Code, ParseCodeError};
pub use id::{BucketId, ClusterId, DiskId, ExtentId, NodeId, OperationId, ParseIdError, UploadId};
pub use key::{InvalidKey, KEY_BYTES_MAX, Key};
pub use naming::{with_causes, with_names};
pub use network::{Network, ParseNetworkError};
pub use plural::counted;
pub use reencoding::ReencodingProgress;
pub use written::{NotText, Written, bare, text_of, times};
pub use zone::Zone;
