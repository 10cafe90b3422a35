//! Serialization and checksums: peer messages, versioned storage formats, deltas and hash
//! functions.
//!
//! # Invariants
//! 1. Every stored value starts with its format number. A value with an unknown, newer number is
//!    never decoded. Reading it returns an error that names the type (`tests/formats.rs`).
//! 2. Trailing bytes are an error, so a decoded value always spans the entire input.
//! 3. Integers are little-endian, except in keys whose byte order must match their numeric order.

mod crc32c;
mod delta;
mod field;
mod format;
mod md5;
mod message;
mod msgpack_scan;
pub mod multipart_checksum;
mod murmur;
pub mod object_checksum;
mod reader;
mod text_checksum;

pub use crc32c::Crc32c;
pub use delta::{DeltaError, apply_delta, encode_delta};
pub use field::Field;
pub use format::{Format, FormatError, decode_format, encode_format, payload_of};
pub use md5::{LaneUsage, Md5, SharedMd5};
pub use message::{DecodeError, EncodeError, decode_message, encode_message};
pub use msgpack_scan::{MapField, map_fields};
pub use murmur::murmur128;
pub use text_checksum::{ChecksumMismatch, TextIntegrity, TextSyntax};

#[cfg(test)]
#[path = "../../../tests/fuzz/codec.rs"]
mod fuzz;
