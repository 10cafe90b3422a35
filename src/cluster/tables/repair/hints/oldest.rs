//! The search for the oldest hint of a partition, which limits tombstone purging.

use std::cmp::Ordering;

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hint::{HintKey, HintRow};
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_store::{Family, KeyRange, Visit, next_prefix};

use super::delivery::Hints;

impl Hints {
    /// Returns the start time of the oldest hinted write in `partition`, or `None` if there is
    /// none. The result is exact, because tombstone purging relies on it.
    ///
    /// # Errors
    /// Returns an error if storage fails or a hint is corrupt.
    #[boxed]
    pub async fn oldest(
        &self,
        partition: Partition,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        // Wait for pending commits, so that the scan sees every write admitted before this call.
        self.coordinator.replica().rows().barrier().await?;
        let (layout, home) = (self.coordinator.layout()?, partition.home());
        let mut oldest = None;
        let mut corrupt = None;
        let found = self.coordinator.replica().rows().scan_with(move |meta| {
            let everything = KeyRange { start: Vec::new(), end: None };
            meta.scan(Family::Hints, &everything, &mut |key, value| {
                let (hint_key, hint) = match (HintKey::parse(key), HintRow::decode(value)) {
                    (Some(hint_key), Ok(hint)) => (hint_key, hint),
                    _ => {
                        corrupt = Some("a stored hint is corrupt".to_owned());
                        return Visit::Next;
                    }
                };
                // The hints of each target are sorted by home.
                let target = hint_key.target.as_bytes();
                match hint_key.partition.cmp(&home) {
                    Ordering::Less => Visit::Seek([&target[..], &home.to_be_bytes()].concat()),
                    Ordering::Greater => next_prefix(target).map_or(Visit::Stop, Visit::Seek),
                    Ordering::Equal if hint_key.row.partition_near(&layout, home) != partition => {
                        Visit::Next
                    }
                    Ordering::Equal => {
                        let least =
                            oldest.map_or(hint.since, |oldest: HybridTime| oldest.min(hint.since));
                        oldest = Some(least);
                        Visit::Next
                    }
                }
            })?;
            Ok((oldest, corrupt))
        });
        match found.await? {
            (_, Some(corrupt)) => Err(ReplicationError::Damaged(corrupt)),
            (oldest, None) => Ok(oldest),
        }
    }
}
