//! Hints whose rows are corrupt. They are retried with backoff, so that they do not delay other
//! hints, and are finally reported and discarded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hint::{HintKey, HintRow};
use crate::tables::replica::message::{ReadDetail, ReplicaReply, ReplicaRequest, WireRowKey};
use crate::tables::replica::row_format::RowFlags;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::env::Monotonic;
use quorate_base::ring::Epoch;
use quorate_base::types::{ExponentialBackoff, NodeId};
use quorate_store::{MetaStore, StoreError};

use super::delivery::{HintDelivery, Hints, unacknowledged};

/// The number of attempts after which a corrupt row is discarded. They take about ten minutes, in
/// which repair normally brings another copy of the write to the target.
const ATTEMPTS_MAX: u32 = 8;

/// The delays between attempts to deliver a corrupt row.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(3600));

#[derive(Clone, Copy, Debug)]
struct Attempts {
    failures: u32,
    not_before: Monotonic,
}

/// The hints with corrupt rows, by stored key. Each key starts with the ID of the target replica.
#[derive(Debug, Default)]
pub(super) struct CorruptHints {
    hints: BTreeMap<Bytes, Attempts>,
}

impl CorruptHints {
    /// Records that the row of a hint is corrupt.
    pub(super) fn record_failure(&mut self, key: Bytes, now: Monotonic) {
        let failures = self.hints.get(&key).map_or(0, |attempts| attempts.failures);
        let pause = BACKOFF.delay(failures);
        let attempts = Attempts { failures: failures.saturating_add(1), not_before: now + pause };
        self.hints.insert(key, attempts);
    }

    /// Clears the backoff of a hint that was deleted or whose row is readable again.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.hints.remove(key);
    }

    /// Returns whether a hint is still in its backoff period.
    pub(super) fn is_backing_off(&self, key: &[u8], now: Monotonic) -> bool {
        self.hints.get(key).is_some_and(|attempts| now < attempts.not_before)
    }

    /// Makes the hints for `target` due immediately. Writes stored while it was down may have
    /// replaced the corrupt rows.
    pub(super) fn wake(&mut self, target: NodeId) {
        for (key, attempts) in &mut self.hints {
            if key.starts_with(target.as_bytes()) {
                attempts.not_before = Monotonic(Duration::ZERO);
            }
        }
    }

    /// Returns whether any corrupt hint for `target` is due for a retry.
    pub(super) fn is_due(&self, target: NodeId, now: Monotonic) -> bool {
        let mut hints = self.hints.iter();
        hints
            .any(|(key, attempts)| key.starts_with(target.as_bytes()) && now >= attempts.not_before)
    }

    /// Returns the number of corrupt hints for `target`.
    pub(super) fn count(&self, target: NodeId) -> u64 {
        self.hints.keys().filter(|key| key.starts_with(target.as_bytes())).count() as u64
    }

    fn is_exhausted(&self, key: &[u8]) -> bool {
        self.hints.get(key).is_some_and(|attempts| attempts.failures >= ATTEMPTS_MAX)
    }

    /// Returns the keys of all corrupt hints.
    pub(super) fn keys(&self) -> BTreeSet<Bytes> {
        self.hints.keys().cloned().collect()
    }
}

/// Derives a hint that cannot be decoded from its row. Blocks the calling thread.
pub(super) fn reconstruct_hint(meta: &dyn MetaStore, key: &HintKey) -> Result<HintRow, StoreError> {
    let value = meta.get(key.row.table.family(), &key.row.stored(key.partition))?;
    let n = value.map_or(0, |value| RowFlags::of(&value).n);
    Ok(HintRow { n, since: HybridTime(0), bytes: None })
}

impl Hints {
    /// Deletes each of these hints if its target already holds the write or a newer one, or if its
    /// attempts are exhausted.
    pub(super) async fn handle_corrupt(
        &self,
        corrupt: Vec<(HintKey, HintRow)>,
    ) -> Result<(), ReplicationError> {
        for (hint_key, hint) in corrupt {
            let key = hint_key.key();
            let is_exhausted = self.corrupt.lock().is_exhausted(&key);
            let covered = match self.coordinator.is_live(hint_key.target) {
                true => self.covered_by_target(hint_key.clone(), hint).await?,
                false if self.is_member(hint_key.target) => continue,
                false => None,
            };
            let is_deleted = match covered {
                Some(delivery) => self.delete_delivered_hint(&delivery).await?,
                None => is_exhausted && self.discard(hint_key, hint).await?,
            };
            if is_deleted {
                self.corrupt.lock().forget(&key);
            }
        }
        Ok(())
    }

    /// Reports a possible loss and deletes the hint, provided that its row still fails its checksum.
    async fn discard(&self, hint_key: HintKey, hint: HintRow) -> Result<bool, ReplicationError> {
        let (replica, row, partition) =
            (self.coordinator.replica(), &hint_key.row, hint_key.partition);
        // The record is read first, so that its digest protects a write that replaces it.
        let record = replica.fetch(row, partition, ReadDetail::Record).await.map(|it| it.record);
        let verified = replica.fetch(row, partition, ReadDetail::RecordAndBytes).await;
        let (Ok(Some(record)), Err(ReplicationError::Damaged(_))) = (record, verified) else {
            return Ok(false);
        };
        if row.table == TableId::Extents {
            // The extent's data may be intact, so it stays. Object health reports missing data.
            return replica.retire_hint(&hint_key, digest_of(&record), None).await;
        }
        replica.record_discarded(row).await?;
        self.delete_delivered_hint(&HintDelivery { hint_key, hint, record, inline: Bytes::new() })
            .await
    }

    /// Returns the corrupt local row if its target already has every write in it.
    async fn covered_by_target(
        &self,
        hint_key: HintKey,
        hint: HintRow,
    ) -> Result<Option<HintDelivery>, ReplicationError> {
        let replica = self.coordinator.replica();
        // The target may have an extent's row and still need the data from this node.
        if hint_key.row.table == TableId::Extents {
            return Ok(None);
        }
        // This kind of read skips the checksums. The record's version may still be intact.
        let contents = replica.fetch(&hint_key.row, hint_key.partition, ReadDetail::Record).await;
        let Some(record) = contents.ok().and_then(|contents| contents.record) else {
            return Ok(None);
        };
        let Epoch(layout) = self.coordinator.layout()?.epoch(hint_key.partition);
        let row = WireRowKey::of(&hint_key.row);
        let request = ReplicaRequest::Read { layout, row, want: ReadDetail::RecordAndBytes };
        let response = self.coordinator.call_replica(hint_key.target, &request, Bytes::new()).await;
        let (reply, _) = response.map_err(|error| unacknowledged(error.to_string()))?;
        let ReplicaReply::Row { record: Some(remote) } = reply else { return Ok(None) };
        let is_covered = replica.schema(hint_key.row.table)?.covers(&remote, &record);
        Ok(is_covered.then(|| HintDelivery { hint_key, hint, record, inline: Bytes::new() }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::CorruptHints;
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

    const TARGET: NodeId = NodeId::from_bytes([1; 16]);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn key(index: u8) -> Bytes {
        [&TARGET.as_bytes()[..], &[index]].concat().into()
    }

    #[test]
    fn corrupt_row_is_retried_forever_with_backoff() {
        let mut corrupt = CorruptHints::default();
        let (mut now, mut pauses) = (0, Vec::new());
        for _ in 0..12 {
            corrupt.record_failure(key(1), at(now));
            let failed_at = now;
            while corrupt.is_backing_off(&key(1), at(now)) {
                now += 5;
            }
            pauses.push(now - failed_at);
        }

        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
    }

    #[test]
    fn backoff_does_not_affect_other_hints_of_the_target() {
        let mut corrupt = CorruptHints::default();
        corrupt.record_failure(key(1), at(0));

        assert!(corrupt.is_backing_off(&key(1), at(1)) && !corrupt.is_backing_off(&key(2), at(1)));
        assert!(!corrupt.is_due(TARGET, at(1)) && corrupt.is_due(TARGET, at(5)));
        assert!(!corrupt.is_due(NodeId::from_bytes([2; 16]), at(5)));
        corrupt.wake(TARGET);
        assert!(corrupt.is_due(TARGET, at(1)) && !corrupt.is_backing_off(&key(1), at(1)));
        corrupt.forget(&key(1));
        assert!(!corrupt.is_due(TARGET, at(5)));
    }
}
