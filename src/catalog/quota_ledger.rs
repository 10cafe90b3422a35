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

/// Writes that end within so long are remembered as one.
const TOGETHER: Duration = Duration::from_millis(100);

/// Whom a quota is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    Bucket(BucketId),
    Owner(OwnerId),
}

/// Writes that were done.
struct Done {
    first: Monotonic,
    last: Monotonic,
    amount: Amount,
}

/// What is known of what a holder holds.
#[derive(Default)]
pub(super) struct Known {
    /// What was said of each index shard last.
    shards: BTreeMap<Bytes, Amount>,
    /// When the owners began to be asked the last time that they were.
    pub(super) asked: Option<Monotonic>,
    /// What is on its way through this node.
    pub(super) under_way: Amount,
    /// What came through this node and may not have been counted yet.
    done: VecDeque<Done>,
}

impl Known {
    pub(super) fn amount(&self) -> Amount {
        let counted: Amount = self.shards.values().copied().sum();
        let done: Amount = self.done.iter().map(|done| done.amount).sum();
        counted + self.under_way + done
    }

    /// Takes in what was counted at that time or later, of all index shards that there are; what was done before is in
    /// there. A shard of which nobody says anything holds what it held.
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

/// One holder's book. Who asks the owners holds the lock of `asking`.
#[derive(Default)]
pub(super) struct Book {
    pub(super) known: Mutex<Known>,
    pub(super) asking: tokio::sync::Mutex<()>,
}

/// What this node knows of holders that have quotas.
#[derive(Default)]
pub(super) struct Quotas(pub(super) Mutex<BTreeMap<Holder, Arc<Book>>>);

/// A write that was let in, for as long as it is under way. Unless it is [`LetIn::done`], nothing is left of it.
pub(super) struct LetIn {
    pub(super) books: Vec<Arc<Book>>,
    pub(super) amount: Amount,
    pub(super) clock: Arc<dyn Clock>,
}

impl LetIn {
    /// What was let in is there: it counts until the owners have counted it.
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
        assert_eq!(known.amount(), Amount { bytes: 12, objects: 2 }, "nobody said anything");
        known.take(vec![(shard, Some(Amount::default()))], at(6));
        assert_eq!(known.amount(), Amount::default(), "all was deleted");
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
