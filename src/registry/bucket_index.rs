//! Summaries of the bucket rows, which let periodic jobs avoid a loop over all buckets.

use std::collections::BTreeSet;

use quorate_base::types::SortedMap;

use super::rows::{BucketRow, BucketState};

/// Summaries that are updated with each change to a bucket row.
#[derive(Default)]
pub(super) struct BucketIndex {
    /// The number of changes since the node started.
    pub(super) changes: u64,
    /// The names of the buckets that are being deleted, or whose writes may exist only as hints.
    pub(super) unsettled: BTreeSet<String>,
    /// The number of uses of each replication factor and fragment count, including deleted buckets.
    pub(super) widths: SortedMap<u8, isize>,
    /// The number of existing buckets with each replication factor.
    pub(super) factors: SortedMap<u8, isize>,
}

impl BucketIndex {
    /// Replaces the row `old` with `new`, which has the same name.
    pub(super) fn replace(&mut self, old: Option<&BucketRow>, new: &BucketRow) {
        self.changes += 1;
        for (row, step) in old.map(|row| (row, -1)).into_iter().chain([(new, 1)]) {
            let codes = row.settings.codes.iter();
            let fragments = codes.map(|code| u8::try_from(code.fragments()).unwrap_or(u8::MAX));
            for width in fragments.chain([row.n]) {
                *self.widths.entry(width).or_default() += step;
            }
            if row.state != BucketState::Deleted {
                *self.factors.entry(row.n).or_default() += step;
            }
        }
        self.widths.retain(|_, count| *count > 0);
        self.factors.retain(|_, count| *count > 0);
        let is_unsettled = match new.state {
            BucketState::Active => new.may_be_under_replicated(),
            BucketState::Deleting => true,
            BucketState::Deleted => false,
        };
        match is_unsettled {
            true => self.unsettled.insert(new.name.to_string()),
            false => self.unsettled.remove(new.name.as_str()),
        };
    }
}
