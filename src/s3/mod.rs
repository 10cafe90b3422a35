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

mod acl;
mod addressing;
mod authorize;
mod body;
mod call;
mod caller;
mod circumstances;
mod conditions;
mod cors;
mod encryption;
mod error;
mod form;
mod front;
mod headers;
mod health;
mod kms;
mod lifecycle;
mod metrics;
mod neighbours;
mod objects;
mod operation;
mod ops;
mod permission;
mod range;
mod reply;
mod request;
mod router;
mod shares;
mod slow;
mod tagging;
mod upload_creation;
mod welcome;
mod xml;

use crate::auth::{dates, percent};

pub use front::{S3Config, S3Front};
pub use health::Health;
pub use welcome::ConsolePorts;

#[cfg(test)]
#[path = "../../tests/fuzz/s3.rs"]
mod fuzz;
