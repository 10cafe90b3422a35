//! Bytes to values and back: message encoding, numbered stored formats, checksums.
//!
//! # Invariants
//! 1. Every stored value starts with its format number; an unknown newer number is refused
//!    with its name, never guessed at (`tests/upgrade.rs`).
//! 2. Trailing bytes are an error: a value that decodes is the whole input.
//! 3. Integers are little-endian, except where byte order must equal key order.

mod crc32c;
mod encoded;
mod field;
mod format;
mod md5;
mod message;
mod murmur;

pub use crc32c::Crc32c;
pub use encoded::{Named, fields};
pub use field::Field;
pub use format::{Format, FormatError, decode_format, encode_format, payload_of};
pub use md5::{Md5, SharedMd5};
pub use message::{DecodeError, EncodeError, decode_message, encode_message};
pub use murmur::murmur128;
