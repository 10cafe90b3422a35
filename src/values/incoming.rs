//! The validation and the merge of an entry that another cluster has sent.
//!
//! The write starts at the sender's ticket, so the replicas reject a state that was delayed beyond
//! the purge of a later deletion.
//!
//! A received sibling keeps its timestamp, which can be below the purge watermark, so the watermark
//! is compared with its arrival time. If two buckets of one cluster exchange siblings, the row
//! lists the received actors as foreign, so that no node assigns the same dot in both buckets.

use bytes::Bytes;

use super::handle::{KeyInBucket, KvStore};
use quorate_base::causality::{CausalContext, HybridTime, Siblings, VersionVector};
use quorate_base::codec::{decode_message, encode_format};
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortedMap};
use quorate_catalog::operations::QuotaReservation;
use quorate_catalog::recording::Mark;
use quorate_catalog::stored::{KvRow, KvSibling, KvValue, RegisterRow, register_row};
use quorate_catalog::{CatalogError, KvType};
use quorate_cluster::tables::{ChangeOutcome, Level, NewRow};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, EventKind, KvMode, Purpose, StorageAmount};

use super::data_types::{decode_amount, decode_members};
use super::kv::KV_VALUE_MAX;
use super::outgoing::{ENTRY_BYTES_MAX, EntryState, RegisterState, SiblingState};
use super::register_merge::register_to_change;
use super::subscribers::check_entry_write;

/// The furthest that a timestamp may be ahead of the receiver's clock, in milliseconds.
const CLOCK_LEAD_MILLIS_MAX: u64 = 15 * 60_000;
/// The exclusive limit on the counters of dots, which a causal context also has.
const DOT_COUNTER_MAX: u64 = 1 << 48;
/// The maximum length of a content type in bytes, and of a list of lifetimes.
const ATTRIBUTE_LENGTH_MAX: usize = 1024;
/// The maximum size of a register's set, in bytes. JSON needs up to six bytes for one character.
const ENCODED_SET_BYTES_MAX: usize = 2 << 20;

/// An entry as it arrives from another cluster.
pub struct ReceivedEntry {
    /// The authenticated origin.
    pub source: ChangeSource,
    /// A time of this cluster from before the sender read the state.
    pub ticket: HybridTime,
    /// Whether the request was authorized as a deletion.
    pub is_deletion: bool,
    /// Whether the sender stores the values encrypted, in which case the receiver does so too.
    pub is_encrypted: bool,
    /// The encoded state.
    pub state: Bytes,
}

/// The result of applying a [`ReceivedEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryOutcome {
    /// The local state changed.
    Applied,
    /// The local state already includes or supersedes the entry.
    Ignored,
    /// The register was written here in a later term.
    Conflict,
    /// The entry cannot be applied at present, for this reason.
    Deferred(&'static str),
    /// No cluster can have stored this entry.
    Invalid,
}

/// Returns whether a client could have written `value`.
fn is_valid_value(value: &KvValue, mode: KvMode) -> bool {
    let Some(bytes) = value.bytes.as_ref().filter(|_| value.generation.is_none()) else {
        return false;
    };
    let content_type = value.content_type().unwrap_or_default();
    let lifetimes = value.attributes.as_ref().map_or(0, |it| it.lifetimes.len());
    content_type.len().max(lifetimes) <= ATTRIBUTE_LENGTH_MAX
        && content_type.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control())
        && match (value.kind(), mode) {
            (KvType::Set, KvMode::Strong) => {
                bytes.len() <= ENCODED_SET_BYTES_MAX && decode_members(bytes).is_ok()
            }
            (KvType::Counter, _) if decode_amount(bytes).is_err() => false,
            _ => bytes.len() <= KV_VALUE_MAX.as_usize(),
        }
}

/// Decodes and validates an entry for a bucket with this mode.
fn admit_entry(
    entry: &ReceivedEntry,
    mode: KvMode,
    now: UnixMillis,
) -> Result<EntryState, EntryOutcome> {
    let mut state: EntryState = decode_message(&entry.state).map_err(|_| EntryOutcome::Invalid)?;
    let latest = match (&state, mode) {
        (EntryState::Register(it), KvMode::Strong) => {
            it.stamp.write.map(|(_, stamp)| stamp.time).max(Some(it.stamp.order.time))
        }
        (EntryState::Siblings(SiblingState { seen, siblings, .. }), KvMode::Siblings)
            if seen.iter().all(|(_, counter)| counter < DOT_COUNTER_MAX)
                && siblings.iter().all(|it| seen.contains(it.dot)) =>
        {
            siblings.iter().map(|it| it.stamp.time).max()
        }
        _ => return Err(EntryOutcome::Invalid),
    };
    if state.deletes_entry() != entry.is_deletion
        || !state.stored_values().iter().all(|it| is_valid_value(it, mode))
    {
        return Err(EntryOutcome::Invalid);
    }
    if latest.is_some_and(|time| time.millis().saturating_sub(now.0) > CLOCK_LEAD_MILLIS_MAX) {
        let reason =
            "the entry is more than 15 minutes in the future; check the clocks of both clusters";
        return Err(EntryOutcome::Deferred(reason));
    }
    Ok(state)
}

/// Removes the values from a backup that this site has no record of. They also leave the version
/// vector, because they may still be on their way from a third site.
fn without_unknown_restored(mut state: SiblingState, known: &VersionVector) -> SiblingState {
    state.restored.retain(|dot| !known.contains(*dot));
    if state.restored.is_empty() {
        return state;
    }
    state.siblings.retain(|it| !state.restored.contains(&it.dot));
    let mut counters: SortedMap<_, u64> = state.seen.iter().collect();
    for dot in &state.restored {
        if let Some(counter) = counters.get_mut(&dot.actor) {
            *counter = dot.counter.saturating_sub(1).min(*counter);
        }
    }
    state.seen = counters.into_iter().filter(|it| it.1 > 0).collect::<Vec<_>>().into();
    state
}

impl<'a> KvStore<'a> {
    /// Merges an entry of another cluster. The call may be repeated, and in any order.
    ///
    /// # Errors
    /// Returns an error if the bucket rejects the write or too few replicas respond.
    #[boxed('a)]
    pub async fn apply_entry(
        self,
        bucket: &BucketRecord,
        key: &Key,
        entry: ReceivedEntry,
    ) -> Result<EntryOutcome, CatalogError> {
        let (name, source, now) = ((bucket, key), &entry.source, self.start());
        check_entry_write(bucket, source)?;
        let mut state = match admit_entry(&entry, bucket.settings.kv, self.now()) {
            Ok(state) => state,
            Err(outcome) => return Ok(outcome),
        };
        let size = state.stored_values().iter().map(|value| u64::from(value.length)).sum();
        // The home of a bucket has already checked the key and the quota for its copies.
        let reservation =
            match *source == ChangeSource::Replication && !state.stored_values().is_empty() {
                true => {
                    self.check_encryption_key(bucket)?;
                    Box::pin(self.reserve_replica(name, size)).await?
                }
                false => None,
            };
        let secret = match entry.is_encrypted && bucket.settings.encryption.is_none() {
            true => Some(self.registry.default_key().await?),
            false => self.encryption_key(bucket).await?,
        };
        for value in state.stored_values() {
            let stored =
                self.encrypt_value(name, secret.as_ref(), value.bytes.take().unwrap_or_default())?;
            *value = KvValue { attributes: value.attributes.take(), ..stored };
        }
        let begun = entry.ticket.min(now);
        let outcome = match state {
            EntryState::Register(state) => {
                Box::pin(self.merge_register(name, state, (source, begun))).await?
            }
            EntryState::Siblings(state) => {
                Box::pin(self.merge_siblings(name, state, (source, begun))).await?
            }
        };
        reservation
            .filter(|_| outcome == EntryOutcome::Applied)
            .into_iter()
            .for_each(QuotaReservation::done);
        Ok(outcome)
    }

    /// Reserves the amount by which an entry of `size` bytes exceeds the stored one.
    async fn reserve_replica(
        self,
        name: KeyInBucket<'_>,
        size: u64,
    ) -> Result<Option<QuotaReservation>, CatalogError> {
        if name.0.settings.quota.is_none() && self.registry.quota_of(&name.0.owner).is_none() {
            return Ok(None);
        }
        let stored = self.read_snapshot(name).await?.record.summary(self.now()).map(|it| it.bytes);
        let growth = StorageAmount {
            bytes: size.saturating_sub(stored.unwrap_or(0)),
            objects: stored.is_none().into(),
        };
        if growth == StorageAmount::default() {
            return Ok(None);
        }
        self.catalog.reserve_quota(name.0, growth).await.map(Some)
    }

    async fn merge_register(
        self,
        (bucket, key): KeyInBucket<'_>,
        state: Box<RegisterState>,
        (source, begun): (&ChangeSource, HybridTime),
    ) -> Result<EntryOutcome, CatalogError> {
        let (subscriptions, mut recorder) =
            (&bucket.settings.subscriptions, self.register_recorder((bucket, key), source));
        // A replica is not replicated again, even if it arrives through another site.
        if state.stamp.source.is_some() {
            recorder
                .subscribers
                .retain(|id| subscriptions.of(Purpose::Site).any(|it| it.id == *id));
        }
        let site = match source {
            ChangeSource::Site(name) => {
                Some(subscriptions.find(Purpose::Site, name).map(|it| it.id))
            }
            _ => None,
        };
        let overrides = state.kind == EventKind::Existing
            && state.value.is_some()
            && !subscriptions.has_copies();
        let build = move |current: Option<&RegisterRow>, _: &Bytes| {
            let merged = match site {
                Some(sender) => recorder.merge_from_site(current, &state, sender),
                None => recorder.merge_from_bucket(current, (&state, overrides)),
            };
            merged.map(|record| NewRow { record, inline: Bytes::new() })
        };
        let row = register_row(bucket, key);
        Ok(
            match self
                .coordinator
                .change_row(register_to_change(bucket, &row, begun), build)
                .await?
            {
                ChangeOutcome::Written { .. } => EntryOutcome::Applied,
                ChangeOutcome::Refused { why, .. } => why,
            },
        )
    }

    pub(crate) async fn merge_siblings(
        self,
        name: KeyInBucket<'_>,
        state: SiblingState,
        (source, begun): (&ChangeSource, HybridTime),
    ) -> Result<EntryOutcome, CatalogError> {
        let empty = || KvRow {
            siblings: Vec::new(),
            ..KvRow::from_request((name.0.id, name.0.epoch), CausalContext::default(), None)
        };
        let mut row = self.read_sibling_row(name, Level::Strict).await?.0.unwrap_or_else(empty);
        let (before, layout, mut version) =
            (row.state_digest(), self.coordinator.layout()?, row.version.clone());
        let now = self.start().max(HybridTime(version.stamp.time.0.saturating_add(1)));
        version.stamp.time = now;
        let SiblingState { mut seen, mut siblings, is_deferred, .. } =
            without_unknown_restored(state, &version.seen);
        let is_new =
            |it: &KvSibling| !version.seen.contains(it.dot) && !row.deferred.contains(it.dot);
        if is_deferred {
            row.deferred.merge(&std::mem::take(&mut seen));
            siblings.clear();
        } else if siblings.iter().any(is_new) {
            seen.merge(&row.deferred);
        }

        let new_actors =
            seen.iter().map(|(actor, _)| actor).filter(|it| version.seen.counter(*it) == 0);
        row.foreign.extend(
            new_actors.filter(|actor| layout.members().iter().any(|it| it.node == actor.node)),
        );
        let received = siblings.into_iter().map(|it| {
            let is_replica = it.is_replica || *source == ChangeSource::Replication;
            (it.dot, KvSibling { arrived: Some(now), is_replica, ..it })
        });
        let merged = row.sibling_set().merge(Siblings::new(received, seen));
        let mut row = KvRow { is_merge: true, ..row.with_set(merged, version) };
        if encode_format(&row)?.len() > ENTRY_BYTES_MAX {
            return Ok(EntryOutcome::Deferred(
                "the entry would have too many siblings; resolve them at the destination",
            ));
        }

        let (after, subscribers) = (row.state_digest(), self.entry_subscribers(name, source));
        for id in name.0.settings.subscriptions.iter().map(|it| it.id).filter(|_| after != before) {
            if subscribers.contains(&id) {
                row.marks.queue(id, before, now);
            } else if row.marks.is_delivered_since(id, before, UnixMillis(0)) {
                // The mark keeps its time, because nothing was delivered.
                row.marks.set(id, HybridTime::default(), Mark::Delivered(after));
            }
        }
        // A known state is written too, because the read may have found it on only one replica.
        self.send_from(source, name, row, (Level::Strict, begun)).await?;
        Ok(if after == before { EntryOutcome::Ignored } else { EntryOutcome::Applied })
    }
}
