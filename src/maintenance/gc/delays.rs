//! The times at which entries of the garbage collection queue become due. This module performs no I/O.

use std::time::Duration;

use bytes::Bytes;

use quorate_base::codec::decode_format;
use quorate_catalog::index::{GcEntry, GcEntryKey, GcEntryKind};
use quorate_store::{NEVER, PageSummary};

/// The longest period from which the turns of the replicas are derived. A replica should have its turn
/// before the tombstone of a freed extent is purged, which by default takes this long.
const STAGGER_BASE_MAX: Duration = Duration::from_secs(3_600);

/// The delays before queue entries become due.
#[derive(Clone, Copy)]
pub(super) struct GcDelays {
    /// The delay for extents and for the parts of closed uploads.
    pub(super) grace: Duration,
    /// The full read grace period, regardless of free space.
    pub(super) full_grace: Duration,
    /// The delay for unfinished completions. It only needs to outlast the request that started the
    /// completion.
    pub(super) completing: Duration,
    /// The delay for the records of closed uploads.
    pub(super) upload_retention: Duration,
    /// Whether free space is low, so that the collector does not pause for clients.
    pub(super) is_urgent: bool,
}

impl GcDelays {
    /// Returns the delay of an entry on the first replica.
    pub(super) const fn of(&self, entry: &GcEntry) -> Duration {
        match entry.kind {
            GcEntryKind::Upload => self.upload_retention,
            GcEntryKind::Completing => self.completing,
            GcEntryKind::Parts | GcEntryKind::Extent { .. } | GcEntryKind::Version => self.grace,
        }
    }

    /// Returns the additional delay on a node that `rank` live replicas precede. The first replica
    /// gets time for several passes, so that the others normally find its work done.
    pub(super) fn stagger(&self, rank: u32) -> Duration {
        let base = self.grace.min(STAGGER_BASE_MAX);
        if rank == 0 { Duration::ZERO } else { base / 4 + base / 60 * rank }
    }

    /// Returns the summary of a page of the queue, or `None` if the page is empty.
    pub(super) fn summarize(&self, rows: &[(GcEntryKey, Bytes)]) -> Option<PageSummary> {
        let due = rows.iter().map(|(_, value)| {
            let Ok(entry) = decode_format::<GcEntry>(value) else { return NEVER };
            let delay = u64::try_from(self.of(&entry).as_millis()).unwrap_or(NEVER);
            entry.since.millis().saturating_add(delay)
        });
        Some(PageSummary { due: due.min()?, amount: rows.len() as u64 })
    }
}
