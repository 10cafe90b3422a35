//! Short names of what replicas hold, so that copies are compared without being sent.

use bytes::Bytes;

use crate::codec::murmur128;

/// A short name for a record's whole contents; `None` stands for no record.
pub type Digest = Option<[u8; 16]>;

/// The short name of a record's contents.
#[must_use]
pub(crate) fn digest_of(record: &[u8]) -> [u8; 16] {
    murmur128(record).to_le_bytes()
}

/// The digest of what a replica holds.
#[must_use]
pub(crate) fn digest_of_held(record: Option<&Bytes>) -> Digest {
    record.map(|record| digest_of(record))
}
