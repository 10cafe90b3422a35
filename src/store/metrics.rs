//! Prometheus metrics of the local storage engine.

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge};

use quorate_base::env::{PerNode, metrics};

pub(super) static COMMITS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_store_commits_total", "Number of row commits that were made durable.")
});

pub(super) static COMMIT_GROUPS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_commit_groups_total",
        "Number of group commits, each of which is one synced write. Divide row commits by this \
         value for the mean group size.",
    )
});

pub(super) static COMMIT_QUEUE: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_store_commit_queue", "Number of row commits waiting to become durable.")
});

static WRITE_LATENCY: PerNode<HistogramVec> = PerNode::new(|| {
    metrics::latencies(
        "quorate_store_write_seconds",
        "Time in seconds to write and sync one group. The label `what` is `rows` for the \
         metadata store or `segments` for the segment log.",
        &["what"],
    )
});

/// Latency of one group commit of rows.
pub(super) static COMMIT_LATENCY: PerNode<Histogram> =
    PerNode::new(|| WRITE_LATENCY.with_label_values(&["rows"]));

/// Latency of one group of segment writes.
pub(super) static SEGMENT_LATENCY: PerNode<Histogram> =
    PerNode::new(|| WRITE_LATENCY.with_label_values(&["segments"]));

static ROW_READS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_store_row_reads_total",
        "Number of row lookups by requests. The cache label is hit (served from the write buffers \
         or the block cache) or miss (needed a file read).",
        &["cache"],
    )
});

pub(super) static CACHED_ROW_READS: PerNode<IntCounter> =
    PerNode::new(|| ROW_READS.with_label_values(&["hit"]));

pub(super) static UNCACHED_ROW_READS: PerNode<IntCounter> =
    PerNode::new(|| ROW_READS.with_label_values(&["miss"]));

pub(super) static SEGMENT_SYNCS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_store_segment_syncs_total", "Number of segment file syncs.")
});

pub(super) static SEALS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_extents_sealed_total",
        "Number of extents that were sealed (made durable).",
    )
});

pub(super) static BYTES_APPENDED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_segment_bytes_written_total",
        "Chunk bytes written to segment files.",
    )
});

pub(super) static BYTES_STAGED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_bytes_staged_total",
        "Bytes that were copied into an aligned buffer for a direct write.",
    )
});

pub(super) static BYTES_READ: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_segment_bytes_read_total",
        "Chunk bytes read from segment files and verified.",
    )
});

/// The part of `BYTES_READ` that was read without switching to a blocking thread.
pub(super) static BYTES_READ_CACHED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_segment_bytes_read_cached_total",
        "Chunk bytes read directly from the page cache and verified.",
    )
});

pub(super) static CORRUPT_READS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_damaged_reads_total",
        "Number of chunk reads that failed with an I/O error or a checksum mismatch.",
    )
});

pub(super) static CORRUPT_ROWS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_damaged_rows_total",
        "Number of row reads that failed because the metadata store is corrupt.",
    )
});

pub(super) static CORRUPT_SPANS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_damaged_spans_total",
        "Number of corrupt byte ranges found in segment files at startup.",
    )
});

pub(super) static BYTES_COMPACTED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_compaction_bytes_written_total",
        "Chunk bytes rewritten by segment compaction.",
    )
});

pub(super) static BYTES_FREED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_compaction_bytes_freed_total",
        "Total size in bytes of the segment files removed by compaction.",
    )
});

pub(super) static SEGMENTS_REMOVED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_segments_removed_total",
        "Number of segment files removed by compaction.",
    )
});

pub(super) static BYTES_ZEROED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_segment_bytes_zeroed_total",
        "Bytes of deleted chunks that were overwritten with zeros in segment files.",
    )
});

pub(super) static EXTENTS_RECOUNTED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_extents_recounted_total",
        "Number of extents counted to rebuild the segment totals, for example after an upgrade.",
    )
});

pub(super) static INDEX_SCANS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_store_index_scans_total",
        "Number of scans of the whole chunk index, which only a corrupt segment or total causes.",
    )
});
