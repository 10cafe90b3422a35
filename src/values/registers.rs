//! Linearizable reads, writes and deletions of registers, which are keys with a single value.
//!
//! # Invariants
//! 1. A write's precondition is evaluated in the Paxos round that commits it. Of two writers that
//!    read the same value, only one replaces it.
//! 2. A key's causal context identifies the write that stored its value, no matter how often later
//!    rounds rewrite that value. The empty context identifies the absence of the key.
//! 3. No response reveals that a value has expired until a round has replaced that value. Expiry is
//!    therefore a linearizable deletion, whatever the clocks of the nodes show.

use std::convert::Infallible;

use bytes::Bytes;

use super::handle::{KeyInBucket, KvStore, Values};
use super::state::KvState;
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{UnixMillis, probe};
use quorate_base::types::{Key, boxed_future};
use quorate_catalog::stored::{Attributes, KeyRecord, KvValue, RegisterRow, register_row, tag_of};
use quorate_catalog::{Catalog, CatalogError, KvType};
use quorate_cluster::membership::ConfirmedTime;
use quorate_cluster::tables::{
    ChangeOutcome, Level, NewRow, OperationKind, Outcome, PaxosOperation, PaxosReceipt, ReadDetail,
    ReplicationError, Resolution, ServiceLevel, era_of,
};
use quorate_registry::settings::ChangeSource;
use quorate_registry::{BucketRecord, NamedKey};

use super::data_types::{
    check_members, decode_amount, decode_members, encode_amount, encode_members, incremented,
};
use super::expiry::EXPIRED_KEYS;
use super::kv::KvBase;
use super::register_merge::register_to_change;
use super::subscribers::check_entry_write;
use super::write::{KvChange, KvConditions, KvWrite, KvWriteError, check_type};

/// A register's record with the consistency level that its read or write achieved.
type ServedRow = (Option<RegisterRow>, ServiceLevel);

/// The result of a round that evaluates the current value.
enum RoundResult<E> {
    Written(ServedRow),
    /// The change was rejected for this reason, given this decided record.
    Refused(E, Option<RegisterRow>),
}

/// The source of the value that a write stores.
#[derive(Clone)]
enum NewValue {
    /// A value or deletion that does not depend on the current value.
    Fixed(Option<KvValue>),
    Computed(Box<TypedUpdate>),
}

/// The data that a round needs to compute the next value of a counter or a set.
#[derive(Clone)]
struct TypedUpdate {
    catalog: Catalog,
    bucket: BucketRecord,
    key: Key,
    encryption_key: Option<NamedKey>,
    attributes: Attributes,
}

impl TypedUpdate {
    fn apply(&self, change: &KvChange, current: Option<&KvValue>) -> Result<KvValue, KvWriteError> {
        let store = self.catalog.kv();
        let decrypt = |value| store.decrypt_value(&self.bucket, &self.key, value).map(|it| it.1);
        let plaintext = current.map(decrypt).transpose()?;
        let bytes = match change {
            KvChange::Increment(amount) => {
                let value = plaintext.as_deref().map_or(Ok(0), decode_amount)?;
                encode_amount(incremented(value, *amount)?)
            }
            KvChange::Members { add, remove } => {
                let members = plaintext.as_deref().map(decode_members).transpose()?;
                let mut members = members.unwrap_or_default();
                members.retain(|member| !remove.contains(member));
                members.extend(add.iter().cloned());
                check_members(members.iter().map(String::as_str), add)?;
                encode_members(&members)?
            }
            KvChange::Put { value, .. } => value.clone(),
            KvChange::Delete => Bytes::new(),
        };
        let expires = self.attributes.expires.or(current.and_then(KvValue::expires));
        let name = (&self.bucket, &self.key);
        let value = store.encrypt_value(name, self.encryption_key.as_ref(), bytes)?;
        Ok(value.with(Attributes { expires, ..self.attributes.clone() }))
    }
}

/// Returns the value that `write` stores, given the current record at `now`.
fn evaluate(
    (write, new): (&KvWrite, &NewValue),
    current: Option<&RegisterRow>,
    now: UnixMillis,
) -> Result<Option<KvValue>, KvWriteError> {
    let live = current.and_then(|row| row.live(now));
    let matches_base = match &write.base {
        KvBase::Anything => true,
        KvBase::Nothing => live.is_none(),
        KvBase::Seen(context) => {
            *context == live.and(current).and_then(RegisterRow::context).unwrap_or_default()
        }
    };
    if !matches_base || !write.conditions.hold_for(tag_of(live.as_slice())) {
        return Err(CatalogError::ConditionFailed.into());
    }
    match new {
        NewValue::Fixed(value) => Ok(value.clone()),
        NewValue::Computed(update) => {
            check_type(live.as_slice(), update.attributes.kind)?;
            update.apply(&write.change, live.map(|live| live.value)).map(Some)
        }
    }
}

fn has_expired(row: Option<&RegisterRow>, now: ConfirmedTime) -> bool {
    row.and_then(|row| row.value.as_ref()).is_some_and(|value| value.is_expired(now.get()))
        && !has_bug("expiry-not-recorded")
}

/// Maps a lost race to `SlowDown`. The precondition was never evaluated, so the client can simply
/// retry.
fn slow_down_if_preempted(error: ReplicationError) -> CatalogError {
    match error {
        ReplicationError::Overtaken => CatalogError::SlowDown { reason: error.to_string() },
        other => other.into(),
    }
}

impl<'a> KvStore<'a> {
    /// Reads a register, and deletes it first if its value has expired. Also returns the time at
    /// which that was checked.
    #[cfg_attr(not(test), quorate_macros::boxed('a))]
    pub(crate) async fn read_register(
        self,
        name: KeyInBucket<'_>,
    ) -> Result<(Option<RegisterRow>, ServiceLevel, UnixMillis), CatalogError> {
        let (row, n) = (register_row(name.0, name.1), usize::from(name.0.n));
        let receipt = self.coordinator.read(&row, n, Level::Strong, ReadDetail::Record).await;
        let receipt = receipt.map_err(slow_down_if_preempted)?;
        let mut current: Option<RegisterRow> =
            receipt.record.as_ref().map(|record| decode_format(record)).transpose()?;
        let expiry = || current.as_ref()?.value.as_ref()?.expires();
        let now = self.coordinator.context().time_for_read(expiry)?;
        if has_expired(current.as_ref(), now) {
            current = match boxed_future(|| self.delete_if_expired(name, now)).await? {
                RoundResult::Written((row, _)) | RoundResult::Refused((), row) => row,
            };
        }
        Ok((current, receipt.served, now.get()))
    }

    async fn delete_if_expired(
        self,
        name: KeyInBucket<'_>,
        now: ConfirmedTime,
    ) -> Result<RoundResult<()>, CatalogError> {
        probe::sometimes("a request deletes an expired register");
        let delete =
            move |row: Option<&RegisterRow>| has_expired(row, now).then_some(None).ok_or(());
        let result = self.change_register(name, &ChangeSource::Lifecycle, delete).await?;
        EXPIRED_KEYS.inc_by(matches!(result, RoundResult::Written(_)).into());
        Ok(result)
    }

    /// Applies a write in one linearizable step.
    pub(crate) async fn write_register(
        self,
        name: KeyInBucket<'_>,
        write: KvWrite,
        attributes: Attributes,
    ) -> Result<KvState, KvWriteError> {
        let new = match (&write.change, attributes.kind) {
            (KvChange::Put { value, .. }, _) => {
                let key = self.encryption_key(name.0).await?;
                let value = self.encrypt_value(name, key.as_ref(), value.clone())?;
                NewValue::Fixed(Some(value.with(attributes)))
            }
            (_, KvType::Bytes) => NewValue::Fixed(None),
            _ => {
                let encryption_key = self.encryption_key(name.0).await?;
                let (catalog, bucket, key) = (self.catalog.clone(), name.0.clone(), name.1.clone());
                let update = TypedUpdate { catalog, bucket, key, encryption_key, attributes };
                NewValue::Computed(Box::new(update))
            }
        };
        let is_blind =
            write.base == KvBase::Anything && write.conditions == KvConditions::default();
        let (row, served) = match new {
            NewValue::Fixed(value) if is_blind => {
                boxed_future(|| self.overwrite_register(name, value)).await?
            }
            new => boxed_future(|| self.write_conditionally(name, write, new)).await?,
        };
        let record = row.map_or(KeyRecord::Missing, KeyRecord::Register);
        Ok(self.written_state(name, &record, served)?)
    }

    async fn write_conditionally(
        self,
        name: KeyInBucket<'_>,
        write: KvWrite,
        new: NewValue,
    ) -> Result<ServedRow, KvWriteError> {
        let now = self.coordinator.context().confirmed_time();
        let unconfirmed = (now == ConfirmedTime::EPOCH).then(|| self.coordinator.clone());
        let update = move |row: Option<&RegisterRow>| {
            let mut now = now;
            // An update of a value that has in fact expired would vanish with that value.
            if let Some(coordinator) = &unconfirmed {
                let expiry = || row?.value.as_ref()?.expires();
                let time = coordinator.context().time_for_read(expiry);
                now = time.map_err(CatalogError::from)?;
            }
            evaluate((&write, &new), row, now.get())
        };
        let (why, standing) =
            match self.change_register(name, &ChangeSource::Client, update).await? {
                RoundResult::Written(written) => return Ok(written),
                RoundResult::Refused(why, standing) => (why, standing),
            };
        // The time may have been confirmed during the round.
        let now = if now == ConfirmedTime::EPOCH {
            self.coordinator.context().confirmed_time()
        } else {
            now
        };
        if !has_expired(standing.as_ref(), now) {
            return Err(why);
        }
        // The rejection reveals the expiry, so it must wait until that value is replaced.
        match boxed_future(|| self.delete_if_expired(name, now)).await {
            Ok(RoundResult::Written(_)) => Err(why),
            Ok(RoundResult::Refused((), row))
                if row.as_ref().is_none_or(|it| it.value.is_none()) =>
            {
                Err(why)
            }
            // A node with a slower clock may have renewed the value, so the key was never absent.
            Ok(RoundResult::Refused((), _)) => {
                Err(CatalogError::Overtaken.without_condition().into())
            }
            Err(CatalogError::Unavailable { reason, .. }) => {
                Err(CatalogError::Unavailable { outcome: Outcome::None, reason }.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the value without reading it. Retries once if the bucket changed concurrently.
    async fn overwrite_register(
        self,
        (bucket, key): KeyInBucket<'_>,
        value: Option<KvValue>,
    ) -> Result<ServedRow, CatalogError> {
        let (row, n) = (register_row(bucket, key), usize::from(bucket.n));
        let mut fresh: Option<Box<BucketRecord>> = None;
        loop {
            let bucket = fresh.as_deref().unwrap_or(bucket);
            check_entry_write(bucket, &ChangeSource::Client)?;
            // The stamp and the outbox depend on the current row.
            if bucket.settings.subscriptions.has_copies() {
                let update = move |_: Option<&RegisterRow>| Ok::<_, Infallible>(value.clone());
                let change = self.change_register((bucket, key), &ChangeSource::Client, update);
                let RoundResult::Written(written) = Box::pin(change).await?;
                return Ok(written);
            }
            let epoch = bucket.epoch;
            let encode =
                |value| encode_format(&RegisterRow::from_request((bucket.id, epoch), value));
            let wanted = OperationKind::Write(encode(value.clone())?.into(), Bytes::new());
            let (era, begun) = (era_of(epoch), self.coordinator.context().now());
            let operation =
                PaxosOperation { n, era, begun, wanted, tombstone: encode(None)?.into() };
            match self.coordinator.resolve(&row, operation).await {
                Ok(PaxosReceipt { resolution: Resolution::Written(record), served }) => {
                    return Ok((Some(decode_format(&record)?), served));
                }
                Ok(_) => return Err(ReplicationError::Contested.into()),
                Err(ReplicationError::StaleBucket) if fresh.is_none() => {
                    fresh = Some(boxed_future(|| self.current_bucket(bucket)).await?);
                }
                Err(error) => return Err(slow_down_if_preempted(error)),
            }
        }
    }

    /// Replaces the value with the result of `update`. Retries once if the bucket changed
    /// concurrently.
    async fn change_register<E, F>(
        self,
        (bucket, key): KeyInBucket<'_>,
        source: &ChangeSource,
        update: F,
    ) -> Result<RoundResult<E>, CatalogError>
    where
        E: Send + 'static,
        F: Fn(Option<&RegisterRow>) -> Result<Option<KvValue>, E> + Clone + Send + Sync + 'static,
    {
        let (row, deadline) = (register_row(bucket, key), self.catalog.retry_deadline());
        let mut fresh: Option<Box<BucketRecord>> = None;
        loop {
            let bucket = fresh.as_deref().unwrap_or(bucket);
            check_entry_write(bucket, source)?;
            let (recorder, update) =
                (self.register_recorder((bucket, key), source), update.clone());
            let build = move |current: Option<&RegisterRow>, _: &Bytes| {
                let record = recorder.record_local(current, update(current)?);
                Ok::<_, E>(NewRow { record, inline: Bytes::new() })
            };
            match self
                .coordinator
                .change_row(register_to_change(bucket, &row, self.start()), build)
                .await
            {
                Ok(ChangeOutcome::Written { record, served }) => {
                    return Ok(RoundResult::Written((Some(decode_format(&record)?), served)));
                }
                Ok(ChangeOutcome::Refused { why, standing }) => {
                    let standing = standing.record.map(|it| decode_format(&it)).transpose()?;
                    return Ok(RoundResult::Refused(why, standing));
                }
                Err(ReplicationError::StaleBucket) if fresh.is_none() => {
                    fresh = Some(boxed_future(|| self.current_bucket(bucket)).await?);
                }
                // The dispatcher's acknowledgements must not fail a client's write.
                Err(ReplicationError::Overtaken)
                    if bucket.settings.subscriptions.has_copies()
                        && self.coordinator.context().clock.monotonic() < deadline =>
                {
                    self.catalog.back_off().await;
                }
                Err(error) => return Err(slow_down_if_preempted(error)),
            }
        }
    }

    async fn current_bucket(
        self,
        bucket: &BucketRecord,
    ) -> Result<Box<BucketRecord>, CatalogError> {
        probe::sometimes("a register write finds that the bucket changed");
        Ok(Box::new(self.registry.refresh_bucket(bucket).await?))
    }
}
