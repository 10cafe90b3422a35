//! The quota ledger: a gateway's estimate of the usage of each bucket and bucket owner that has a quota.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::directory::OwnerId;
use crate::directory::settings::Amount;
use crate::env::{Clock, Monotonic};
use crate::types::BucketId;

/// The window within which completed writes are merged into one entry.
const TOGETHER: Duration = Duration::from_millis(100);

/// The bucket or bucket owner to which a quota applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    Bucket(BucketId),
    Owner(OwnerId),
}

/// A batch of completed writes.
struct Done {
    first: Monotonic,
    last: Monotonic,
    amount: Amount,
}

/// The estimated usage of a bucket or bucket owner.
#[derive(Default)]
pub(super) struct Known {
    /// The last reported usage of each index shard.
    shards: BTreeMap<Bytes, Amount>,
    /// The start time of the last query to the replicas.
    pub(super) asked: Option<Monotonic>,
    /// The writes in flight through this node.
    pub(super) under_way: Amount,
    /// The writes completed through this node that may not have been counted yet.
    done: VecDeque<Done>,
}

impl Known {
    pub(super) fn amount(&self) -> Amount {
        let counted: Amount = self.shards.values().copied().sum();
        let done: Amount = self.done.iter().map(|done| done.amount).sum();
        counted + self.under_way + done
    }

    /// Applies the counts of all current index shards, taken at `counted` or later. A shard without
    /// a count retains its previous value. If every shard has a count, writes completed before
    /// `counted` are dropped, because the counts include them.
    pub(super) fn take(&mut self, told: Vec<(Bytes, Option<Amount>)>, counted: Monotonic) {
        let is_whole = told.iter().all(|(_, amount)| amount.is_some());
        let mut before = std::mem::take(&mut self.shards);
        for (shard, amount) in told {
            if let Some(amount) = amount.or_else(|| before.remove(&shard)) {
                self.shards.insert(shard, amount);
            }
        }
        while is_whole && self.done.front().is_some_and(|done| done.last < counted) {
            self.done.pop_front();
        }
    }

    fn note_done(&mut self, amount: Amount, now: Monotonic) {
        match self.done.back_mut() {
            Some(done) if now.since(done.first) < TOGETHER => {
                (done.last, done.amount) = (now, done.amount + amount);
            }
            _ => self.done.push_back(Done { first: now, last: now, amount }),
        }
    }
}

/// The ledger of one bucket or bucket owner. A task holds `asking` while it queries the replicas.
#[derive(Default)]
pub(super) struct Book {
    pub(super) known: Mutex<Known>,
    pub(super) asking: tokio::sync::Mutex<()>,
}

/// This node's ledgers for all buckets and bucket owners that have quotas.
#[derive(Default)]
pub(super) struct Quotas(pub(super) Mutex<BTreeMap<Holder, Arc<Book>>>);

/// The quota reserved for a write in flight. Dropping it without calling [`LetIn::done`] releases
/// the amount.
pub(super) struct LetIn {
    pub(super) books: Vec<Arc<Book>>,
    pub(super) amount: Amount,
    pub(super) clock: Arc<dyn Clock>,
}

impl LetIn {
    /// Marks the write as completed. Its amount counts until a replica's count includes it.
    pub(super) fn done(self) {
        for book in &self.books {
            book.known.lock().note_done(self.amount, self.clock.monotonic());
        }
    }
}

impl Drop for LetIn {
    fn drop(&mut self) {
        for book in &self.books {
            let mut known = book.known.lock();
            known.under_way = known.under_way - self.amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::{Amount, Known};
    use crate::env::Monotonic;

    #[test]
    fn what_was_let_in_counts_until_it_is_counted() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let shard = Bytes::from_static(b"s");
        let mut known = Known::default();
        known.note_done(Amount::one(5), at(1));
        known.note_done(Amount::one(7), at(4));
        assert_eq!(known.amount(), Amount { bytes: 12, objects: 2 });

        known.take(vec![(shard.clone(), Some(Amount::one(5)))], at(3));
        assert_eq!(known.amount(), Amount { bytes: 12, objects: 2 });
        known.take(vec![(shard.clone(), None)], at(6));
        assert_eq!(known.amount(), Amount { bytes: 12, objects: 2 }, "no replica responded");
        known.take(vec![(shard, Some(Amount::default()))], at(6));
        assert_eq!(known.amount(), Amount::default(), "all objects were deleted");
    }

    #[test]
    fn what_was_in_a_bucket_that_is_gone_counts_no_more() {
        let shards = [Bytes::from_static(b"a"), Bytes::from_static(b"b")];
        let told = |shards: &[Bytes]| {
            shards.iter().map(|shard| (shard.clone(), Some(Amount::one(5)))).collect()
        };
        let mut known = Known::default();

        known.take(told(&shards), Monotonic(Duration::ZERO));
        known.take(told(&shards[..1]), Monotonic(Duration::ZERO));

        assert_eq!(known.amount(), Amount::one(5));
    }
}
