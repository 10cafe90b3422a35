//! Object bodies derived from the write number, so that a reader can verify every byte.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::env::{Clock, Entropy};
use quorate_catalog::{BodyError, BodyMd5, BodySource, VerifiedBody};
use quorate_macros::boxed;

use super::history::WriteId;
use crate::entropy::mix;

/// Generates the content of a write.
#[must_use]
pub(in crate::scenario) fn bytes_of(write: WriteId, length: usize) -> Bytes {
    let mut bytes = Vec::with_capacity(length + 8);
    let mut index = 0_u64;
    while bytes.len() < length {
        bytes.extend_from_slice(&mix(mix(write.0) ^ index).to_le_bytes());
        index += 1;
    }
    bytes.truncate(length);
    bytes.into()
}

/// Returns a cheap substitute for the MD5 of a body, which still distinguishes writes.
#[must_use]
pub(in crate::scenario) fn md5_of(write: WriteId, part: u16) -> [u8; 16] {
    let mut md5 = [0; 16];
    md5[..8].copy_from_slice(&mix(write.0).to_le_bytes());
    md5[8..].copy_from_slice(&mix(mix(write.0) ^ u64::from(part) ^ 0x9a27).to_le_bytes());
    md5
}

/// The way in which a client's body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::scenario) enum BodyEnd {
    /// The body is complete and valid.
    Complete,
    /// The client disconnects halfway.
    Disconnected,
    /// The digest does not match.
    BadDigest,
}

/// A request body that arrives in pieces, with delays between them.
pub(in crate::scenario) struct SimBody {
    remaining: Bytes,
    length: usize,
    md5: [u8; 16],
    end: BodyEnd,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    delay_max_millis: u64,
}

impl SimBody {
    pub(in crate::scenario) fn new(
        bytes: Bytes,
        md5: [u8; 16],
        end: BodyEnd,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let length = bytes.len();
        // One in eight clients is slow.
        let delay_max_millis = if entropy.below(8) == 0 { 400 } else { 1 };
        Self { remaining: bytes, length, md5, end, clock, entropy, delay_max_millis }
    }
}

#[boxed]
impl BodySource for SimBody {
    fn length(&self) -> Option<u64> {
        u64::try_from(self.length).ok()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.end == BodyEnd::Disconnected && self.remaining.len() <= self.length / 2 {
            return Err(BodyError::Broken { reason: "the client disconnected".to_owned() });
        }
        if self.remaining.is_empty() {
            return Ok(None);
        }
        let max = (self.length / 3).max(1) as u64;
        let wanted = usize::try_from(1 + self.entropy.below(max)).unwrap_or(1);
        let piece = self.remaining.split_to(wanted.min(self.remaining.len()));
        self.clock.sleep(Duration::from_millis(self.entropy.below(self.delay_max_millis))).await;
        Ok(Some(piece))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        if self.end == BodyEnd::BadDigest {
            return Err(BodyError::Rejected("the digest does not match".into()));
        }
        Ok(VerifiedBody { md5: BodyMd5::Known(self.md5), checksums: Vec::new() })
    }
}
