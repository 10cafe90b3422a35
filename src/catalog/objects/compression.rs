//! The choice of the bodies to compress. [`quorate_base::compression`] defines the format.
//!
//! # Invariants
//! 1. No body is compressed until every member can read its record. Another site may have changed the
//!    setting, so each write checks this.
//! 2. Inline bodies and SSE-C objects are never compressed, because another cluster must be able to
//!    supply their exact stored bytes.

use prometheus::IntCounterVec;

use crate::encryption::{Encryption, MasterKeyRef};
use crate::service::Catalog;
use quorate_base::compression::Compression;
use quorate_base::env::{PerNode, metrics, probe};
use quorate_registry::{BucketRecord, CompressionMode};

static BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    let help = "Bytes of the bodies that this node has tried to compress. The stage label is input \
                or output.";
    metrics::counters("quorate_compression_bytes_total", help, &["stage"])
});

/// Counts a body of `size` bytes that has passed through the compressor.
pub(super) fn count_compression(size: u64, result: &Compression) {
    BYTES.with_label_values(&["input"]).inc_by(size);
    BYTES.with_label_values(&["output"]).inc_by(result.stored_size(size));
    if !result.is_empty() {
        probe::sometimes("a body is compressed");
    }
}

impl Catalog {
    /// Returns whether a new body with this encryption passes through the compressor.
    pub(super) fn compresses(
        &self,
        bucket: &BucketRecord,
        encryption: Option<&Encryption>,
    ) -> bool {
        match self.registry.compression_of(&bucket.name) {
            CompressionMode::Off => false,
            CompressionMode::On => encryption.is_none(),
            CompressionMode::All => encryption.is_none_or(|it| it.kept_by != MasterKeyRef::Client),
        }
    }
}
