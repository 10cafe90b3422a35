//! The quota ledger: a gateway's estimate of the usage of each bucket and bucket owner that has a
//! quota.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic};
use quorate_base::types::BucketId;
use quorate_registry::OwnerId;
use quorate_registry::settings::StorageAmount;

/// The window within which completed writes are merged into one entry.
const BATCH_WINDOW: Duration = Duration::from_millis(100);

/// The bucket or bucket owner to which a quota applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QuotaScope {
    Bucket(BucketId),
    Owner(OwnerId),
}

/// A batch of completed writes.
struct CompletedWrites {
    first: Monotonic,
    last: Monotonic,
    amount: StorageAmount,
}

/// The estimated usage of a bucket or bucket owner.
#[derive(Default)]
pub(crate) struct UsageEstimate {
    /// The last reported usage of each scan range, by name.
    shards: BTreeMap<Bytes, StorageAmount>,
    /// The start time of the last query to the replicas.
    pub(crate) queried_at: Option<Monotonic>,
    /// The writes in flight through this node.
    pub(crate) in_flight: StorageAmount,
    /// The writes completed through this node that may not have been counted yet.
    done: VecDeque<CompletedWrites>,
}

impl UsageEstimate {
    pub(crate) fn amount(&self) -> StorageAmount {
        let counted: StorageAmount = self.shards.values().copied().sum();
        let done: StorageAmount = self.done.iter().map(|done| done.amount).sum();
        counted + self.in_flight + done
    }

    /// Applies the counts of all current scan ranges. The counts were taken at the time `counted`
    /// or later. A scan range without a count retains its previous value. If every scan range has a
    /// count, writes completed before `counted` are dropped, because the counts include them.
    pub(crate) fn apply_counts(
        &mut self,
        counts: Vec<(Bytes, Option<StorageAmount>)>,
        counted: Monotonic,
    ) {
        let is_complete = counts.iter().all(|(_, amount)| amount.is_some());
        let mut before = std::mem::take(&mut self.shards);
        for (shard, amount) in counts {
            if let Some(amount) = amount.or_else(|| before.remove(&shard)) {
                self.shards.insert(shard, amount);
            }
        }
        while is_complete && self.done.front().is_some_and(|done| done.last < counted) {
            self.done.pop_front();
        }
    }

    fn record_completed(&mut self, amount: StorageAmount, now: Monotonic) {
        match self.done.back_mut() {
            Some(done) if now.since(done.first) < BATCH_WINDOW => {
                (done.last, done.amount) = (now, done.amount + amount);
            }
            _ => self.done.push_back(CompletedWrites { first: now, last: now, amount }),
        }
    }
}

/// The ledger of one bucket or bucket owner. A task holds `query_lock` while it queries the
/// replicas.
#[derive(Default)]
pub(crate) struct QuotaLedger {
    pub(crate) estimate: Mutex<UsageEstimate>,
    pub(crate) query_lock: tokio::sync::Mutex<()>,
}

/// This node's ledgers for all buckets and bucket owners that have quotas.
#[derive(Default)]
pub(crate) struct QuotaLedgers(pub(crate) Mutex<BTreeMap<QuotaScope, Arc<QuotaLedger>>>);

/// The quota reserved for a write in flight. Dropping it without calling [`QuotaReservation::done`]
/// releases the amount.
pub struct QuotaReservation {
    pub(crate) ledgers: Vec<Arc<QuotaLedger>>,
    pub(crate) amount: StorageAmount,
    pub(crate) clock: Arc<dyn Clock>,
}

impl QuotaReservation {
    /// Marks the write as completed. The ledger adds the write's amount to the usage until a
    /// replica reports a count that includes the write.
    pub fn done(self) {
        for ledger in &self.ledgers {
            ledger.estimate.lock().record_completed(self.amount, self.clock.monotonic());
        }
    }
}

impl Drop for QuotaReservation {
    fn drop(&mut self) {
        for ledger in &self.ledgers {
            let mut estimate = ledger.estimate.lock();
            estimate.in_flight = estimate.in_flight - self.amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::{StorageAmount, UsageEstimate};
    use quorate_base::env::Monotonic;

    #[test]
    fn admitted_write_counts_until_a_recount_includes_it() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let shard = Bytes::from_static(b"s");
        let mut estimate = UsageEstimate::default();
        estimate.record_completed(StorageAmount::one(5), at(1));
        estimate.record_completed(StorageAmount::one(7), at(4));
        assert_eq!(estimate.amount(), StorageAmount { bytes: 12, objects: 2 });

        estimate.apply_counts(vec![(shard.clone(), Some(StorageAmount::one(5)))], at(3));
        assert_eq!(estimate.amount(), StorageAmount { bytes: 12, objects: 2 });
        estimate.apply_counts(vec![(shard.clone(), None)], at(6));
        assert_eq!(
            estimate.amount(),
            StorageAmount { bytes: 12, objects: 2 },
            "no replica responded"
        );
        estimate.apply_counts(vec![(shard, Some(StorageAmount::default()))], at(6));
        assert_eq!(estimate.amount(), StorageAmount::default(), "all objects were deleted");
    }

    #[test]
    fn shards_of_a_deleted_bucket_no_longer_count() {
        let shards = [Bytes::from_static(b"a"), Bytes::from_static(b"b")];
        let counts = |shards: &[Bytes]| {
            shards.iter().map(|shard| (shard.clone(), Some(StorageAmount::one(5)))).collect()
        };
        let mut estimate = UsageEstimate::default();

        estimate.apply_counts(counts(&shards), Monotonic(Duration::ZERO));
        estimate.apply_counts(counts(&shards[..1]), Monotonic(Duration::ZERO));

        assert_eq!(estimate.amount(), StorageAmount::one(5));
    }
}
