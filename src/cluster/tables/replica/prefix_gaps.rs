//! A cache of the seeks between common prefixes, which a listing with a delimiter makes in every shard.
//!
//! A *gap* extends from the end of one common prefix to the next row, which is live. It contains no other
//! row, so writes within the prefixes leave it valid.

use bytes::Bytes;

use super::message::{ScanRequest, ScanVisibility};
use quorate_store::{ScanCache, ScanSummary};

/// The cached gaps for one visibility.
pub(super) struct GapCache<'a> {
    cache: &'a dyn ScanCache,
    /// The first byte of the entries. Those of tombstone spans start with 0 or 1.
    tag: u8,
}

impl<'a> GapCache<'a> {
    pub(super) fn of(scan: &ScanRequest, cache: &'a dyn ScanCache) -> Self {
        Self { cache, tag: 2 + u8::from(scan.visibility == ScanVisibility::Ordinary) }
    }

    /// Returns the stored key and the digest of the first row at or after `start`.
    pub(super) fn get(&self, start: &[u8]) -> Option<(Bytes, [u8; 16])> {
        let ScanSummary { last, text, .. } = self.cache.find(start)?;
        Some((last, text.strip_prefix(&[self.tag])?.try_into().ok()?))
    }

    /// Records that the first row at or after `start` is live, and has the stored key `last`.
    pub(super) fn insert(&self, start: Bytes, last: Bytes, digest: [u8; 16]) {
        let text = [&[self.tag][..], &digest].concat().into();
        self.cache.leave(start, ScanSummary { last, text, is_minor: true });
    }
}
