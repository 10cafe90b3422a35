//! Storage format for compressed bodies. The module performs no I/O.
//!
//! Each body of an object, such as a part, is stored as one *section*:
//!
//! ```text
//! section = prefix frame* offset*
//! frame   = length:u32 checksum:u32 payload
//! ```
//!
//! The prefix is the unchanged data before the first frame that shrinks, so a body that never shrinks
//! is stored exactly as without compression. A frame holds 256 KiB of the body, or the rest of it. Its
//! payload is a Zstandard frame, or the data itself if the length equals the size of that data. The
//! *seek table* has one `u64` for each frame but the first: its offset from the first frame. All
//! integers are little-endian.
//!
//! # Invariants
//! 1. The size of a frame's data follows from the record, never from stored bytes. The decoder
//!    therefore holds at most one frame of input and one of output.
//! 2. A checksum covers the uncompressed data and the number of its frame, so a wrong offset cannot
//!    select another frame.
//! 3. These formats are stored on disk, so the test vector must always decode.

mod compress;
mod decompress;
mod sections;
mod seek;

pub use compress::{Compressor, compress_body};
pub use decompress::Decompressor;
pub use sections::{CannotDecompress, Compression};
pub use seek::RangeRead;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../../tests/fuzz/compression.rs"]
mod fuzz;
