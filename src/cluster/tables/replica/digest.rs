//! Record digests, which let replicas compare records without transferring them.

use bytes::Bytes;

use quorate_base::codec::murmur128;

/// A 128-bit hash of an encoded record, or `None` if there is no record.
pub type Digest = Option<[u8; 16]>;

/// Returns the digest of an encoded record.
#[must_use]
pub(crate) fn digest_of(record: &[u8]) -> [u8; 16] {
    murmur128(record).to_le_bytes()
}

/// Returns the digest of a record that may be absent.
#[must_use]
pub(crate) fn optional_digest(record: Option<&Bytes>) -> Digest {
    record.map(|record| digest_of(record))
}
