//! Gauges for the state of RocksDB: its files, its compaction backlog and its write stalls.

use prometheus::{IntGauge, IntGaugeVec};
use rocksdb::{DB, properties};

use super::descriptors::table_files_max;
use super::meta::Family;
use quorate_base::env::PerNode;
use quorate_base::env::metrics::{gauge, gauges};

/// The property for the size of a column family's blob files, including their garbage.
pub(super) const BLOB_BYTES: &str = "rocksdb.total-blob-file-size";
pub(super) const BLOB_GARBAGE_BYTES: &str = "rocksdb.live-blob-file-garbage-size";
const BLOB_FILES: &str = "rocksdb.num-blob-files";
/// The number of levels in each column family, which is RocksDB's default.
const LEVELS: usize = 7;

static FILES: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_store_files",
        "Number of files with rows in the metadata store. The kind label is table or blob.",
        &["kind"],
    )
});
static OPEN_FILES_MAX: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_store_open_files_max",
        "Number of files that the metadata store may keep open, which is an eighth of the open \
         file limit, divided among the disks of a server. Reads are slower if the store has more \
         files.",
    )
});
static PENDING_COMPACTION: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_store_table_compaction_pending_bytes",
        "Estimated bytes that RocksDB must rewrite to finish its pending compactions.",
    )
});
static STALLED: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_store_writes_stalled",
        "1 if RocksDB delays or blocks writes until flushes and compactions catch up, or 0 \
         otherwise.",
    )
});
static BLOB_GARBAGE: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_store_blob_garbage_bytes",
        "Bytes of deleted and overwritten bodies that compactions have found in blob files and \
         that are not freed yet.",
    )
});

/// A sample of RocksDB's properties, summed over all column families.
#[derive(Debug)]
pub(super) struct EngineStats {
    pub(super) table_files: u64,
    pub(super) blob_files: u64,
    pub(super) blob_garbage_bytes: u64,
    pub(super) pending_compaction_bytes: u64,
    pub(super) is_stalled: bool,
}

impl EngineStats {
    pub(super) fn of(database: &DB) -> Self {
        let is_set = |property: &properties::PropName| {
            database.property_int_value(property).ok().flatten().is_some_and(|value| value > 0)
        };
        let files_at =
            |level| sum_property(database, &format!("rocksdb.num-files-at-level{level}"));
        let pending = properties::ESTIMATE_PENDING_COMPACTION_BYTES.as_str();
        Self {
            table_files: (0..LEVELS).map(files_at).sum(),
            blob_files: sum_property(database, BLOB_FILES),
            blob_garbage_bytes: sum_property(database, BLOB_GARBAGE_BYTES),
            pending_compaction_bytes: sum_property(database, pending),
            is_stalled: is_set(properties::IS_WRITE_STOPPED)
                || is_set(properties::ACTUAL_DELAYED_WRITE_RATE),
        }
    }

    pub(super) fn publish(&self) {
        let set = |gauge: &IntGauge, value: u64| gauge.set(value.try_into().unwrap_or(i64::MAX));
        set(&FILES.with_label_values(&["table"]), self.table_files);
        set(&FILES.with_label_values(&["blob"]), self.blob_files);
        set(&OPEN_FILES_MAX, table_files_max() as u64);
        set(&BLOB_GARBAGE, self.blob_garbage_bytes);
        set(&PENDING_COMPACTION, self.pending_compaction_bytes);
        set(&STALLED, self.is_stalled.into());
    }
}

/// Returns the sum of a numeric property over all column families.
pub(super) fn sum_property(database: &DB, property: &str) -> u64 {
    let value = |family: &Family| {
        database.property_int_value_cf(database.cf_handle(family.name())?, property).ok()?
    };
    Family::ALL.iter().filter_map(value).sum()
}
