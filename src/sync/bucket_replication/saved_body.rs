//! The body of an object that a node writes for itself.

use bytes::Bytes;
use futures_util::TryStreamExt as _;

use quorate_base::codec::Md5;
use quorate_catalog::{BodyError, BodyMd5, BodySource, ByteStream, VerifiedBody};
use quorate_macros::boxed;

/// Stored data as the body of a new object. The read of that data verifies its checksums.
pub(crate) struct SavedBody {
    bytes: ByteStream,
    length: u64,
    md5: Md5,
}

impl SavedBody {
    pub(crate) fn new(bytes: ByteStream, length: u64) -> Self {
        Self { bytes, length, md5: Md5::default() }
    }
}

#[boxed]
impl BodySource for SavedBody {
    fn length(&self) -> Option<u64> {
        Some(self.length)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let next = self.bytes.try_next().await;
        let next = next.map_err(|error| BodyError::Broken { reason: error.to_string() })?;
        next.iter().for_each(|bytes| self.md5.update(bytes));
        Ok(next)
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        Ok(VerifiedBody { md5: BodyMd5::Known(self.md5.clone().finish()), checksums: Vec::new() })
    }
}
