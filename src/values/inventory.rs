//! The existing entries of a replicated bucket: their backfill, and their digests for comparisons.

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::handle::{KeyInBucket, KvStore};
use quorate_base::causality::VersionVector;
use quorate_base::codec::{encode_message, murmur128};
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortedSet};
use quorate_catalog::stored::{KeyRecord, RegisterRow, is_set_marker, register_row};
use quorate_catalog::{CatalogError, ChangeSummary, KvType, Requester};
use quorate_cluster::tables::{CLOCK_DRIFT_MAX, Level, NewRow};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{
    ChangeSource, Purpose, ReplicationRule, Subscription, SubscriptionId,
};

use super::outgoing::EntrySnapshot;
use super::register_merge::register_to_change;
use super::subscribers::{rule_for, selects_entry};

/// The number of entries that are queued concurrently.
const CONCURRENT_KEYS: usize = 16;

/// The digest of an entry, or `None` if it has no live value or no rule selects it.
pub(crate) type EntryDigest = Option<[u8; 16]>;

/// Returns a digest of the writes that clients see. It does not depend on the encryption.
fn digest_of(
    key: &Key,
    record: &KeyRecord,
    rules: Option<&[ReplicationRule]>,
    now: UnixMillis,
) -> Result<EntryDigest, CatalogError> {
    let live = record.live(now);
    if live.is_empty() || rules.is_some_and(|rules| rule_for(rules, key).is_none()) {
        return Ok(None);
    }
    let writes: Vec<_> = live
        .iter()
        .map(|it| (it.dot, it.stamp, it.value.plaintext_length(), &it.value.attributes))
        .collect();
    Ok(Some(murmur128(&encode_message(&(key, writes))?).to_le_bytes()))
}

impl<'a> KvStore<'a> {
    /// Queues the current state of an entry for a subscription, as a repair. Clients see no change.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn queue_entry(
        self,
        bucket: &BucketRecord,
        key: &Key,
        id: SubscriptionId,
    ) -> Result<(), CatalogError> {
        self.queue_at((bucket, key), id, Level::Strict, Some(ChangeSummary::repairer())).await
    }

    #[boxed('a)]
    async fn queue_at(
        self,
        (bucket, key): KeyInBucket<'_>,
        id: SubscriptionId,
        sibling_level: Level,
        requester: Option<Requester>,
    ) -> Result<(), CatalogError> {
        let EntrySnapshot { record, begun } =
            Box::pin(self.read_snapshot_at((bucket, key), sibling_level)).await?;
        match record {
            KeyRecord::Siblings(mut row) if !row.marks.is_pending(id, row.state_digest()) => {
                row.marks.queue(id, row.state_digest(), begun);
                self.store_marks((bucket, key), row, begun).await
            }
            KeyRecord::Register(_) => {
                let mut recorder = self.register_recorder((bucket, key), &ChangeSource::Client);
                recorder.subscribers = vec![id];
                recorder.requester = requester.map(Box::new);
                let build = move |current: Option<&RegisterRow>, _: &Bytes| {
                    let record = current.and_then(|row| recorder.record_existing(row));
                    record.map(|record| NewRow { record, inline: Bytes::new() }).ok_or(())
                };
                let row = register_row(bucket, key);
                Box::pin(
                    self.coordinator.annotate_row(register_to_change(bucket, &row, begun), build),
                )
                .await?;
                Ok(())
            }
            KeyRecord::Siblings(_) | KeyRecord::Missing => Ok(()),
        }
    }

    /// Queues one page of the entries that a subscription selects. Returns their number and the
    /// start of the next page.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn queue_entries(
        self,
        bucket: &BucketRecord,
        subscription: &Subscription,
        (prefix, from): (&str, Bytes),
        sibling_level: Level,
    ) -> Result<(u64, Option<Bytes>), CatalogError> {
        let (mut records, next) = self.scan_records(bucket, prefix, from, sibling_level).await?;
        records.retain(|(key, _)| selects_entry(subscription, key));
        for batch in records.chunks(CONCURRENT_KEYS) {
            let writes: Vec<_> = batch
                .iter()
                .map(|(key, _)| self.queue_at((bucket, key), subscription.id, sibling_level, None))
                .collect();
            try_join_all(writes).await?;
        }
        Ok((records.len() as u64, next))
    }

    /// Returns whether the bucket has an entry that a subscription selects.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn has_entries_for(
        self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<bool, CatalogError> {
        let has_values = Box::pin(self.catalog.has_values(bucket)).await?;
        if !has_values || subscription.purpose() == Purpose::Site {
            return Ok(has_values);
        }
        for rule in subscription.replication_rules() {
            let mut from = (rule.enabled && rule.tags.is_empty()).then(Bytes::new);
            while let Some(start) = from {
                let (records, next) =
                    self.scan_records(bucket, &rule.prefix, start, Level::Strict).await?;
                if !records.is_empty() {
                    return Ok(true);
                }
                from = next;
            }
        }
        Ok(false)
    }

    /// Returns the digests of the next stored entries after `after`, and whether more may follow.
    pub async fn entry_digests(
        self,
        bucket: &BucketRecord,
        (prefix, rules): (&str, Option<&[ReplicationRule]>),
        after: Option<&Key>,
    ) -> Result<(Vec<(Key, EntryDigest)>, bool), CatalogError> {
        let mut from =
            Some(after.map_or_else(Bytes::new, |key| [key.as_bytes(), &[0]].concat().into()));
        let mut digests = Vec::new();
        while let Some(start) = from.take_if(|_| digests.is_empty()) {
            let (records, next) = self.scan_records(bucket, prefix, start, Level::Strict).await?;
            for (key, record) in records {
                let digest = digest_of(&key, &record, rules, self.now())?;
                digests.push((key, digest));
            }
            from = next;
        }
        Ok((digests, from.is_some()))
    }

    /// Returns the version vector of an entry with siblings, and a digest of the values that `known`
    /// covers. `known` defaults to that vector. Two clusters get the same digest for the vector of
    /// the first if the second differs only by additional siblings, members or increments.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn digest_of_known(
        self,
        bucket: &BucketRecord,
        key: &Key,
        known: Option<&VersionVector>,
    ) -> Result<Option<(VersionVector, [u8; 16])>, CatalogError> {
        let record = Box::pin(self.read_snapshot((bucket, key))).await?.record;
        let KeyRecord::Siblings(row) = &record else { return Ok(None) };
        let seen = &row.version.seen;
        let known = known.unwrap_or(seen);
        if known.iter().any(|(actor, counter)| seen.counter(actor) < counter) {
            return Ok(None);
        }
        let mut writes = SortedSet::new();
        // A later update replaces the marker of a set, and the increments of its own actor.
        for live in record.live(self.now()).iter().filter(|it| !is_set_marker(it.value)) {
            let counter = if live.value.kind() == KvType::Counter { 1 } else { live.dot.counter };
            if counter <= known.counter(live.dot.actor) {
                writes.insert((live.dot.actor, counter));
            }
        }
        Ok(Some((seen.clone(), murmur128(&encode_message(&writes)?).to_le_bytes())))
    }

    /// Returns the digest of an entry, and whether a pending change or the clocks can explain a
    /// difference.
    pub async fn entry_status(
        self,
        name: KeyInBucket<'_>,
        rules: Option<&[ReplicationRule]>,
        subscriptions: &[SubscriptionId],
    ) -> Result<(EntryDigest, bool), CatalogError> {
        let snapshot = Box::pin(self.read_snapshot(name)).await?;
        let (outbox, now) = (snapshot.pending_changes(), self.now());
        let expiry = snapshot.record.summary(now).and_then(|it| it.next_expiry);
        let is_changing = subscriptions.iter().any(|id| outbox.pending(*id).next().is_some())
            || expiry
                .is_some_and(|it| u128::from(it.0.abs_diff(now.0)) <= CLOCK_DRIFT_MAX.as_millis());
        Ok((digest_of(name.1, &snapshot.record, rules, now)?, is_changing))
    }
}
