//! The parameters and the results of an ordered [scan](super::scan).

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use crate::tables::quorum::level::{Level, ServiceLevel};
use crate::tables::replica::message::ScanVisibility;
use crate::tables::replica::table::TableId;

/// The parameters of a scan.
#[derive(Clone, Debug)]
pub struct ScanQuery {
    /// The table to scan.
    pub table: TableId,
    /// The routing keys of the slices to merge.
    pub slices: Vec<Bytes>,
    /// The prefix that all returned sort keys must have.
    pub prefix: Bytes,
    /// The delimiter that groups sort keys into common prefixes, as in an S3 listing.
    pub delimiter: Option<Bytes>,
    /// The first sort key of the range.
    pub from: Bytes,
    /// The maximum number of entries to return.
    pub max: usize,
    /// The replication factor.
    pub n: usize,
    /// The consistency level.
    pub level: Level,
    /// Whether hidden rows are included.
    pub shown: ScanVisibility,
}

/// One entry of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanEntry {
    /// A live row.
    Row {
        /// The sort key.
        sort: Bytes,
        /// The record.
        record: Bytes,
    },
    /// A common prefix of at least one live row.
    Prefix(Bytes),
}

impl ScanEntry {
    /// Returns the entry's position in listing order.
    #[must_use]
    pub fn position(&self) -> &Bytes {
        match self {
            Self::Row { sort, .. } => sort,
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// One page of a scan.
#[derive(Clone, Debug)]
pub struct ScanPage {
    /// The entries in order.
    pub entries: Vec<ScanEntry>,
    /// The [`ScanQuery::from`] of the next page, or `None` if this is the last page.
    pub next: Option<Bytes>,
    /// The consistency level achieved, and whether service was degraded.
    pub served: ServiceLevel,
}

/// The permission to omit the rows that too few reachable nodes hold, and the record of any omission.
/// Such a scan proves no absence.
#[derive(Debug, Default)]
pub struct ScanGaps(AtomicBool);

impl ScanGaps {
    /// Returns whether rows may have been omitted.
    #[must_use]
    pub fn exist(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn record(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
