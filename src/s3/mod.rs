//! The Amazon S3 front: requests in, catalogue calls, S3's answers out.
//!
//! # Invariants
//! 1. A signature is verified or refused (`auth`); who has none is nobody in particular. Nothing is
//!    done in a bucket but through `authorize::authorize`: operations get their buckets and
//!    objects from its answer only.
//! 2. A header, condition or sub-resource that is not served is refused, never ignored
//!    (`headers`, `router`).
//! 3. No body is polled before its request is authenticated and authorised, so a client that
//!    waits for `100 Continue` is refused before it sends; no object's body is ever held whole.
//!    Of a browser's `form` only the fields are read before, which carry its signature.
//! 4. Every answer carries its request id; error bodies carry the same one.
//!
//! Objects without a checksum given or asked for are stored without one: S3's newer habit of
//! adding a CRC64NVME of its own is not followed, since every byte is checked against a CRC32C
//! of ours anyway.

mod access;
mod admission;
mod body;
mod call;
mod endpoints;
mod error;
mod features;
mod form;
mod front;
mod metrics;
mod operation;
mod ops;
mod reply;
mod request;
mod xml;

use crate::auth::{dates, percent};

pub use endpoints::health::Health;
pub use endpoints::welcome::ConsolePorts;
pub use front::{S3Config, S3Front};

#[cfg(test)]
#[path = "../../tests/fuzz/s3.rs"]
mod fuzz;
