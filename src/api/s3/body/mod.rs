//! Streaming request bodies. This module removes the chunk framing and verifies the length,
//! checksums and signatures that the client declared, without buffering the body.
//!
//! # Invariants
//! 1. A body holds at most one socket buffer, one stored chunk and one bounded framing line in
//!    memory, regardless of the lengths that the client declares.
//! 2. `verify` succeeds only if the length, digests, chunk signatures and trailers all match.
//! 3. The returned buffers are slices of the socket buffers. Data is copied only if the caller
//!    requests chunks, which it would otherwise assemble itself.

mod chunked;
mod digests;
mod expectations;
mod incoming;

pub(crate) use digests::{
    Digests, element_name, header_name, name as algorithm_name, parse as parse_algorithm,
};
pub(crate) use expectations::{BodyExpectations, BodyKind};
pub(crate) use incoming::{BODY_BYTES_MAX, UnreadBody, read_document};

#[cfg(test)]
#[path = "../../../../tests/fuzz/s3_body.rs"]
pub(in crate::s3) mod fuzz;
