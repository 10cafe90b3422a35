//! Reads and writes of keys with siblings, which use the quorum path.
//!
//! # Invariants
//! 1. An update of a counter or a set is sent once. It is repeated only after an error that proves
//!    that no replica stored it.
//! 2. A write that carries the result of a read starts before that read, so the fence of a tombstone
//!    purge rejects it if the read is too old.
//! 3. A write with a condition is rejected, because concurrent writers could all satisfy it (I15).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::handle::{KeyInBucket, KvStore};
use super::state::KvState;
use quorate_base::causality::{CausalContext, Dot, HybridTime};
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::operations::{ReplicationParams, read_row};
use quorate_catalog::recording::Mark;
use quorate_catalog::stored::{
    Attributes, CounterSum, KeyRecord, KvRow, KvSibling, KvValue, LiveValue, SiblingUpdate, kv_row,
    totals_by_actor,
};
use quorate_catalog::{CatalogError, KvType};
use quorate_cluster::membership::ConfirmedTime;
use quorate_cluster::tables::{
    Level, NewWrite, Outcome, ReadDetail, ReplicationError, ServiceLevel,
};
use quorate_registry::settings::ChangeSource;
use quorate_registry::{BucketRecord, NamedKey};

use super::data_types::{check_members, decode_amount, encode_amount, incremented, member_of};
use super::kv::KvBase;
use super::subscribers::{check_entry_write, without_fallbacks, write_level};
use super::write::{KvChange, KvConditions, KvWrite, KvWriteError, check_type};

/// A row with the consistency level that its read or write achieved.
type ServedRow = (KvRow, ServiceLevel);

/// The changes that an update makes to the row that the gateway has read.
#[derive(Default)]
pub(crate) struct Edits {
    /// The siblings to remove.
    pub(crate) removed: BTreeSet<Dot>,
    /// The values to add. An update without values adds a tombstone.
    pub(crate) added: Vec<KvValue>,
    pub(crate) sums: Vec<CounterSum>,
}

impl Edits {
    /// Returns the request that applies the edits to `read`.
    pub(crate) fn request(
        self,
        bucket: &BucketRecord,
        read: Option<KvRow>,
        now: UnixMillis,
    ) -> KvRow {
        let context = read.as_ref().map(KvRow::context).unwrap_or_default();
        let mut request = KvRow::from_request((bucket.id, bucket.epoch), context, None);
        let (dot, stamp) = (request.version.dot, request.version.stamp);
        if !self.added.is_empty() {
            let sibling = |value| KvSibling::new(dot, stamp, Some(value));
            request.siblings = self.added.into_iter().map(sibling).collect();
        }
        request.foreign.extend(read.iter().flat_map(|read| &read.foreign));
        let mut retained = read.map_or_else(Vec::new, |read| read.siblings);
        retained.retain(|sibling| !self.removed.contains(&sibling.dot));
        request.update =
            Some(Box::new(SiblingUpdate { retained, sums: self.sums, now, has_lifetimes: true }));
        request
    }
}

impl KvStore<'_> {
    pub(crate) async fn read_sibling_row(
        self,
        (bucket, key): KeyInBucket<'_>,
        level: Level,
    ) -> Result<(Option<KvRow>, ServiceLevel), CatalogError> {
        let (row, n) = (kv_row(bucket, key), usize::from(bucket.n));
        let replication = ReplicationParams { n, level };
        let read = read_row(self.coordinator, &row, replication, ReadDetail::Record).await?;
        Ok((read.row, read.served))
    }

    pub(crate) async fn write_siblings(
        self,
        name: KeyInBucket<'_>,
        mut write: KvWrite,
        attributes: Attributes,
    ) -> Result<KvState, KvWriteError> {
        let (bucket, level) = (name.0, write.level);
        if write.base == KvBase::Nothing || write.conditions != KvConditions::default() {
            return Err(CatalogError::Unconditional { level }.into());
        }
        if attributes.kind != KvType::Bytes {
            let written = Box::pin(self.update_siblings(name, &write, attributes)).await?;
            return Ok(self.state_after_write(name, written)?);
        }
        if write.change == KvChange::Delete && write.context().is_none() {
            let (row, served, now) = self.read_siblings(name, level).await?;
            let context = row.as_ref().map(KvRow::context);
            let record = row.map_or(KeyRecord::Missing, KeyRecord::Siblings);
            if record.live(now).is_empty() {
                // There is nothing to delete.
                return Ok(self.state_of(name, &record, (now, served))?);
            }
            write.base = context.into();
        }
        let mut context = write.context().cloned().unwrap_or_default();
        // A value that the versioning replica lacks would reappear when the new one expires.
        if write.overwrites && write.ttl.is_some() {
            let read = match Box::pin(self.read_sibling_row(name, level)).await {
                Err(CatalogError::Unavailable { .. }) if level == Level::Eventual => None,
                read => read?.0,
            };
            read.iter().for_each(|row| context.seen.merge(&row.version.seen));
        }
        let value = match &write.change {
            KvChange::Put { value, .. } => {
                let key = self.encryption_key(name.0).await?;
                Some(self.encrypt_value(name, key.as_ref(), value.clone())?.with(attributes))
            }
            _ => None,
        };
        let request = KvRow::from_request((bucket.id, bucket.epoch), context, value.clone());
        let request = KvRow { overwrites: write.overwrites, ..request };
        let written = match self.send(name, request, (level, self.start())).await {
            Err(refusal @ CatalogError::Refused { .. }) => {
                Box::pin(self.write_without_hidden(name, &write, value)).await?.ok_or(refusal)?
            }
            written => written?,
        };
        let mut state = self.state_after_write(name, written)?;
        // The context may omit a replaced value, which would reappear after a deletion with it.
        state.context = state.context.filter(|_| !write.overwrites);
        Ok(state)
    }

    /// Repeats a write that the sibling limit rejected, and removes the siblings that clients cannot
    /// see: expired values, and encrypted copies of the new value, which a replica cannot recognize.
    /// Returns `None` if the key has no such siblings.
    async fn write_without_hidden(
        self,
        name: KeyInBucket<'_>,
        write: &KvWrite,
        value: Option<KvValue>,
    ) -> Result<Option<ServedRow>, CatalogError> {
        let begun = self.start();
        let Ok((Some(row), _)) = self.read_sibling_row(name, write.level).await else {
            return Ok(None);
        };
        let now = self.expiry_time();
        let plaintext = |value| self.decrypt_value(name.0, name.1, value).ok();
        let is_copy = |new: &KvValue, old: &KvValue| {
            (old.kind(), old.content_type()) == (KvType::Bytes, new.content_type())
                && new.outlives(old)
        };
        let new = value.as_ref().and_then(|value| Some((value, plaintext(value)?)));
        let copies = row.live(now).filter(|old| {
            new.as_ref().is_some_and(|(new, bytes)| {
                is_copy(new, old.value) && plaintext(old.value).as_ref() == Some(bytes)
            })
        });
        let mut removed: BTreeSet<Dot> = copies.map(|copy| copy.dot).collect();
        let has_hidden = !removed.is_empty() || !row.disposable(now).is_empty();
        if !has_hidden {
            return Ok(None);
        }
        let context = write.context().cloned().unwrap_or_default();
        removed
            .extend(row.siblings.iter().map(|it| it.dot).filter(|it| context.seen.contains(*it)));
        let edits = Edits { removed, added: value.into_iter().collect(), sums: Vec::new() };
        let mut request = edits.request(name.0, Some(row), now);
        request.version.seen.merge(&context.seen);
        request.version.stamp.time = request.version.stamp.time.max(context.time);
        self.send(name, request, (write.level, begun)).await.map(Some)
    }

    /// Updates a counter or a set.
    async fn update_siblings(
        self,
        name: KeyInBucket<'_>,
        write: &KvWrite,
        attributes: Attributes,
    ) -> Result<ServedRow, KvWriteError> {
        let (begun, key) = (self.start(), self.encryption_key(name.0).await?);
        let removes =
            matches!(&write.change, KvChange::Members { remove, .. } if !remove.is_empty());
        let mut read = self.read_siblings(name, write.level).await;
        let context = self.coordinator.context();
        // An update without a read would vanish with a value that has in fact expired.
        if matches!(read, Err(CatalogError::Unavailable { .. }))
            && !removes
            && (context.agreed_time().is_err() || context.may_have_been_suspended())
        {
            let mut found = Box::pin(self.read_sibling_row(name, write.level)).await;
            if found.is_err() && write.level != Level::Eventual {
                found = Box::pin(self.read_sibling_row(name, Level::Eventual)).await;
            }
            if let Ok((row, served)) = found {
                let expiry = || row.as_ref()?.live(UnixMillis(0)).filter_map(|it| it.expires).min();
                let now = context.time_for_read(expiry).map_err(CatalogError::from)?;
                read = Ok((row, served, now.get()));
            }
        }
        let (row, now) = match read {
            Ok((row, _, now)) => (row, now),
            // A write can succeed on fallback nodes, although a read needs a replica. They have no row
            // in which anything could have expired, so the write does not need the time.
            Err(CatalogError::Unavailable { .. }) if !removes => {
                (None, context.agreed_time().unwrap_or(ConfirmedTime::EPOCH.get()))
            }
            Err(CatalogError::Unavailable { reason, .. }) => {
                let outcome = Outcome::None;
                return Err(CatalogError::Unavailable { outcome, reason }.into());
            }
            Err(error) => return Err(error.into()),
        };
        let live: Vec<_> = row.iter().flat_map(|row| row.live(now)).collect();
        // The gateway cannot remove an addition that the client has observed but its own read lacks.
        let is_known = |(actor, counter)| {
            row.as_ref().is_some_and(|row| row.version.seen.contains(Dot { actor, counter }))
        };
        let is_behind = removes && write.context().is_some_and(|it| !it.seen.iter().all(is_known));
        if is_behind {
            return Err(CatalogError::ConditionFailed.into());
        }
        check_type(&live, attributes.kind)?;
        let edits = self.plan_edits((name, key.as_ref()), &live, write, &attributes)?;
        match self.send(name, edits.request(name.0, row, now), (write.level, begun)).await {
            Err(CatalogError::Refused { reason }) => Err(KvWriteError::LimitExceeded { reason }),
            written => Ok(written?),
        }
    }

    fn plan_edits(
        self,
        (name, key): (KeyInBucket<'_>, Option<&NamedKey>),
        live: &[LiveValue<'_>],
        write: &KvWrite,
        attributes: &Attributes,
    ) -> Result<Edits, KvWriteError> {
        let mut parts = Vec::new();
        for live in live.iter().filter(|live| live.value.kind() == attributes.kind) {
            parts.push((live.dot, self.decrypt_value(name.0, name.1, live.value)?.1));
        }
        let encrypt = |bytes| Ok(self.encrypt_value(name, key, bytes)?.with(attributes.clone()));
        match &write.change {
            KvChange::Increment(amount) => plan_increment(&parts, *amount, encrypt),
            KvChange::Members { add, remove } => {
                plan_members(&parts, (add, remove), write.context(), encrypt)
            }
            KvChange::Put { .. } | KvChange::Delete => Ok(Edits::default()),
        }
    }

    pub(crate) fn start(self) -> HybridTime {
        self.coordinator.context().now()
    }

    /// Sends a client's request to the replicas.
    fn send(
        self,
        name: KeyInBucket<'_>,
        request: KvRow,
        options: (Level, HybridTime),
    ) -> impl Future<Output = Result<ServedRow, CatalogError>> {
        self.send_from(&ChangeSource::Client, name, request, options)
    }

    /// Sends a request to the replicas. Retries once if the bucket changed concurrently.
    pub(crate) async fn send_from(
        self,
        source: &ChangeSource,
        (bucket, key): (&BucketRecord, &Key),
        mut request: KvRow,
        (level, begun): (Level, HybridTime),
    ) -> Result<ServedRow, CatalogError> {
        let (row, n) = (kv_row(bucket, key), usize::from(bucket.n));
        if let Some(update) = &mut request.update {
            update.has_lifetimes = true;
        }
        let mut fresh: Option<Box<BucketRecord>> = None;
        loop {
            let bucket = fresh.as_deref().unwrap_or(bucket);
            check_entry_write(bucket, source)?;
            request.bucket_epoch = bucket.epoch;
            if !request.is_merge {
                for id in self.entry_subscribers((bucket, key), source) {
                    request.marks.set(id, begun, Mark::Queued);
                }
            }
            let record = encode_format(&request)?.into();
            let mut level = self.level_for_targets((bucket, key), write_level(bucket, level));
            // A write at any level marks the bucket, so that a later outage finds the mark in place.
            if !bucket.settings.has_site_copies()
                && !self.registry.admit_sloppy_values(bucket)
                && !self.registry.await_sloppy_values(bucket).await
            {
                level = without_fallbacks(level, n);
            }
            let write = NewWrite { record, inline: Bytes::new(), n, level, begun };
            match self.coordinator.write(&row, write).await {
                Ok(receipt) => return Ok((decode_format(&receipt.record)?, receipt.served)),
                // The marks of a merge were derived from the former subscriptions.
                Err(ReplicationError::StaleBucket) if fresh.is_none() && !request.is_merge => {
                    fresh = Some(Box::new(self.registry.refresh_bucket(bucket).await?));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn state_after_write(
        self,
        name: KeyInBucket<'_>,
        (row, served): ServedRow,
    ) -> Result<KvState, CatalogError> {
        self.written_state(name, &KeyRecord::Siblings(row), served)
    }
}

/// Returns the edits that add `amount` to the counter with these decrypted siblings.
pub(crate) fn plan_increment(
    parts: &[(Dot, Bytes)],
    amount: i64,
    encrypt: impl Fn(Bytes) -> Result<KvValue, CatalogError>,
) -> Result<Edits, KvWriteError> {
    let increments = parts.iter().map(|(dot, bytes)| decode_amount(bytes).map(|it| (*dot, it)));
    let increments = increments.collect::<Result<Vec<_>, _>>()?;
    incremented(increments.iter().fold(0, |sum: i128, (_, it)| sum.saturating_add(*it)), amount)?;
    let mut sums = Vec::new();
    for (dots, total) in totals_by_actor(&increments) {
        let value = encrypt(encode_amount(total.saturating_add(amount.into())))?;
        sums.push(CounterSum { dots, value });
    }
    Ok(Edits { sums, added: vec![encrypt(encode_amount(amount.into()))?], ..Edits::default() })
}

/// Returns the edits that change the set with these decrypted siblings. A removal applies only to
/// the additions that `observed` covers, if it is given.
pub(crate) fn plan_members(
    parts: &[(Dot, Bytes)],
    (add, remove): (&BTreeSet<String>, &BTreeSet<String>),
    observed: Option<&CausalContext>,
    encrypt: impl Fn(Bytes) -> Result<KvValue, CatalogError>,
) -> Result<Edits, KvWriteError> {
    let mut edits = Edits::default();
    let mut members: BTreeSet<&str> = add.iter().map(String::as_str).collect();
    for (dot, member) in parts.iter().filter_map(|(dot, bytes)| Some((*dot, member_of(bytes)?))) {
        let is_observed = observed.is_none_or(|context| context.seen.contains(dot));
        // A member that is added again gets a new dot, which concurrent removals have not observed.
        if add.contains(member) || (is_observed && remove.contains(member)) {
            edits.removed.insert(dot);
        } else {
            members.insert(member);
        }
    }
    check_members(members.into_iter(), add)?;
    let added = add.iter().map(|member| Bytes::from(member.clone()));
    let marker = Bytes::new();
    edits.added = added.chain([marker]).map(encrypt).collect::<Result<_, _>>()?;
    Ok(edits)
}
