//! In-memory request bodies for tests that do not depend on how a body is streamed.

use bytes::Bytes;
use quorate_catalog::{BodyError, BodyMd5, BodySource, VerifiedBody};
use quorate_macros::boxed;

/// A body that is available immediately. It reports a constant MD5, regardless of its content.
pub struct ReadyBody(Option<Bytes>);

impl ReadyBody {
    /// Creates a body that contains `bytes`.
    #[must_use]
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self(Some(bytes.into()))
    }
}

#[boxed]
impl BodySource for ReadyBody {
    fn length(&self) -> Option<u64> {
        self.0.as_ref().map(|bytes| bytes.len() as u64)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        Ok(self.0.take())
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        Ok(VerifiedBody { md5: BodyMd5::Known([7; 16]), checksums: Vec::new() })
    }
}
