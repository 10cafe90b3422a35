//! The state of an entry that another cluster receives, and the acknowledgement of its delivery.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::handle::{KeyInBucket, KvStore};
use quorate_base::causality::{Dot, HybridTime, VersionVector};
use quorate_base::codec::encode_message;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_catalog::operations::{ReplicationParams, read_row};
use quorate_catalog::recording::{Mark, settled_term};
use quorate_catalog::stored::{
    Entry, KeyRecord, KvRow, KvSibling, KvValue, Outbox, RegisterRow, RegisterStamp, register_row,
};
use quorate_cluster::tables::{Level, ReadDetail, ServiceLevel};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, EventKind, KvMode, Subscription, SubscriptionId};

use super::subscribers::{rule_for, selects_entry};

/// The maximum size of an encoded entry with all its siblings, in bytes.
pub const ENTRY_BYTES_MAX: usize = 16 << 20;

/// The state of a register at the sender.
#[derive(Serialize, Deserialize)]
pub(crate) struct RegisterState {
    pub(crate) value: Option<KvValue>,
    pub(crate) stamp: RegisterStamp,
    /// `Put` for a client's write or deletion, `Expire` for an expiry, or `Existing` for a backfill.
    pub(crate) kind: EventKind,
    /// The creation time of the sender's bucket, which is the same at all of its sites.
    pub(crate) bucket_created: UnixMillis,
    /// The sender's term, if the change is a repair by a home that awaits no failed site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settled_term: Option<u64>,
}

/// The state of a key with siblings at the sender.
#[derive(Serialize, Deserialize)]
pub(crate) struct SiblingState {
    pub(crate) seen: VersionVector,
    pub(crate) siblings: Vec<KvSibling>,
    /// Whether the state is a deletion that the rule does not replicate. It takes effect only when the
    /// key is created again, so that a counter does not continue its old sum.
    pub(crate) is_deferred: bool,
    /// The values that come from a backup. The receiver may have deleted and purged them since.
    #[serde(default)]
    pub(crate) restored: BTreeSet<Dot>,
}

/// The state of an entry. Its values travel as plaintext, because ciphertext is bound to a bucket.
#[derive(Serialize, Deserialize)]
pub(crate) enum EntryState {
    Register(Box<RegisterState>),
    Siblings(SiblingState),
}

impl EntryState {
    pub(crate) fn deletes_entry(&self) -> bool {
        match self {
            Self::Register(state) => state.value.is_none(),
            Self::Siblings(state) => {
                !state.is_deferred && state.siblings.iter().all(|it| it.value.is_none())
            }
        }
    }

    pub(crate) fn stored_values(&mut self) -> Vec<&mut KvValue> {
        match self {
            Self::Register(state) => state.value.iter_mut().collect(),
            Self::Siblings(state) => {
                state.siblings.iter_mut().filter_map(|it| it.value.as_mut()).collect()
            }
        }
    }
}

/// An entry for another cluster.
pub struct OutgoingEntry {
    /// The encoded state.
    pub state: Bytes,
    /// Whether the entry has no value.
    pub is_deletion: bool,
    /// Whether the sender stores a value of the entry encrypted.
    pub is_encrypted: bool,
    /// The write to set aside if the receiver reports a conflict.
    pub if_lost: Option<LostEntry>,
}

/// A write of a register that lost to a write of a later home.
pub struct LostEntry {
    /// The time of the write in Unix milliseconds, and a number that distinguishes the write.
    pub write: (u64, u64),
    /// The plaintext, or `None` for a deletion.
    pub value: Option<Bytes>,
    /// The headers of the object that stores the value.
    pub headers: Vec<(String, String)>,
    /// Whether the object must be encrypted.
    pub is_encrypted: bool,
}

/// A stored record, with a time from before it was read.
pub struct EntrySnapshot {
    /// The record of the key.
    pub record: KeyRecord,
    /// The time at which the read started.
    pub begun: HybridTime,
}

impl EntrySnapshot {
    /// Returns the changes that subscribers have yet to receive.
    pub fn pending_changes(&self) -> Outbox {
        match &self.record {
            KeyRecord::Missing => Outbox::default(),
            KeyRecord::Register(row) => row.outbox.as_deref().cloned().unwrap_or_default(),
            KeyRecord::Siblings(row) => {
                row.marks.to_outbox(row.state_digest(), row.version.stamp.time)
            }
        }
    }
}

/// One entry to deliver to one subscription.
#[derive(Clone, Copy)]
pub struct EntryDelivery<'a> {
    /// The current record of the bucket.
    pub bucket: &'a BucketRecord,
    /// The subscription.
    pub subscription: &'a Subscription,
    /// The key of the entry.
    pub key: &'a Key,
    /// The time up to which the local values come from an outdated backup, if they do.
    pub stale_until: Option<UnixMillis>,
    /// The store that has the entry.
    pub store: KvStore<'a>,
    /// The latest read, which is the state that a successful delivery acknowledges.
    pub snapshot: &'a Mutex<EntrySnapshot>,
}

impl EntryDelivery<'_> {
    /// Returns whether the entry has a value that was written up to `time`.
    #[must_use]
    pub fn has_value_from_before(&self, time: UnixMillis) -> bool {
        self.snapshot
            .lock()
            .record
            .live(UnixMillis(0))
            .iter()
            .any(|it| it.stamp.time.millis() <= time.0)
    }

    /// Returns whether the entry has a sibling, even a tombstone, that was written after `time`.
    #[must_use]
    pub fn has_sibling_from_after(&self, time: UnixMillis) -> bool {
        let snapshot = self.snapshot.lock();
        let KeyRecord::Siblings(row) = &snapshot.record else { return false };
        row.siblings.iter().any(|it| it.stamp.time.millis() > time.0)
    }

    /// Returns the values from up to `time` if the entry was already pending then.
    ///
    /// # Errors
    /// Returns an error if a value cannot be decrypted.
    pub fn values_pending_at(&self, time: UnixMillis) -> Result<Vec<LostEntry>, CatalogError> {
        let (snapshot, mut now) = (self.snapshot.lock(), self.store.now());
        if snapshot.pending_changes().pending(self.subscription.id).all(|it| it.time > time) {
            return Ok(Vec::new());
        }
        let served = ServiceLevel { level: Level::Strict, degraded: false };
        let mut record = snapshot.record.clone();
        if let KeyRecord::Siblings(row) = &mut record {
            // A later update may have renewed the old parts of a counter or a set.
            let old = row.live(now).filter(|it| it.stamp.time.millis() <= time.0);
            let old: BTreeSet<Dot> = old.map(|it| it.dot).collect();
            row.siblings.retain(|it| old.contains(&it.dot));
            now = UnixMillis(0);
        }
        let state = self.store.state_of((self.bucket, self.key), &record, (now, served))?;
        state.undecryptable.map_or(Ok(()), Err)?;
        let live = record.live(now);
        let saved = state.items.into_iter().zip(0..).map(|(item, index)| LostEntry {
            write: (item.read.stamp.time.millis(), index),
            headers: headers_of(live.iter().find(|it| it.dot == item.read.dot).map(|it| it.value)),
            value: Some(item.read.value),
            is_encrypted: live.iter().any(|it| it.value.generation.is_some()),
        });
        Ok(saved.collect())
    }

    /// Returns whether the entry has no value.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.snapshot.lock().record.live(UnixMillis(0)).is_empty()
    }

    /// Reads the current state, or returns `None` if there is nothing to send.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond or a value cannot be decrypted.
    #[boxed]
    pub async fn read_outgoing(&self) -> Result<Option<OutgoingEntry>, CatalogError> {
        let snapshot = Box::pin(self.store.read_snapshot((self.bucket, self.key))).await?;
        let outgoing = self.encode_record(&snapshot.record)?;
        *self.snapshot.lock() = snapshot;
        Ok(outgoing)
    }

    fn encode_record(&self, record: &KeyRecord) -> Result<Option<OutgoingEntry>, CatalogError> {
        let rule = rule_for(self.subscription.replication_rules(), self.key);
        let withholds_deletions = rule.is_some_and(|rule| !rule.delete_markers);
        let state = match record {
            KeyRecord::Missing => None,
            KeyRecord::Register(row) => {
                self.register_state(row).map(Box::new).map(EntryState::Register)
            }
            KeyRecord::Siblings(row) => {
                let (seen, siblings) = (row.version.seen.clone(), row.siblings.clone());
                let is_deferred = withholds_deletions && row.values().next().is_none();
                let is_restored = |it: &&KvSibling| {
                    it.value.is_some()
                        && self.stale_until.is_some_and(|until| it.stamp.time.millis() <= until.0)
                };
                let restored = siblings.iter().filter(is_restored).map(|it| it.dot).collect();
                Some(EntryState::Siblings(SiblingState { seen, siblings, is_deferred, restored }))
            }
        };
        let Some(mut state) = state.filter(|_| selects_entry(self.subscription, self.key)) else {
            return Ok(None);
        };
        let (is_deletion, mut is_encrypted) = (state.deletes_entry(), false);
        if is_deletion && withholds_deletions {
            return Ok(None);
        }
        for value in state.stored_values().into_iter().filter(|it| it.generation.is_some()) {
            let (_, plaintext) = self.store.decrypt_value(self.bucket, self.key, value)?;
            *value = KvValue { attributes: value.attributes.take(), ..KvValue::new(plaintext) };
            is_encrypted = true;
        }
        let if_lost = match &state {
            EntryState::Register(state) => Some(LostEntry {
                write: (state.stamp.order.time.millis(), state.stamp.order.time.0),
                value: state.value.as_ref().and_then(|value| value.bytes.clone()),
                headers: headers_of(state.value.as_ref()),
                is_encrypted,
            }),
            EntryState::Siblings(_) => None,
        };
        Ok(Some(OutgoingEntry {
            state: encode_message(&state)?.into(),
            is_deletion,
            is_encrypted,
            if_lost,
        }))
    }

    fn register_state(&self, row: &RegisterRow) -> Option<RegisterState> {
        let change =
            row.outbox.as_ref()?.pending(self.subscription.id).last().and_then(Entry::change)?;
        Some(RegisterState {
            value: row.value.clone(),
            stamp: RegisterStamp {
                write: Some((row.dot(), row.stamp())),
                ..*row.stamped.as_deref()?
            },
            kind: change.summary.kind,
            bucket_created: self.bucket.created,
            settled_term: settled_term(self.bucket, &change.summary),
        })
    }
}

/// Returns the headers that describe a value when it is saved as an object.
fn headers_of(value: Option<&KvValue>) -> Vec<(String, String)> {
    let headers = [
        ("content-type", value.and_then(KvValue::content_type).map(str::to_owned)),
        ("x-amz-meta-kv-expires", value.and_then(KvValue::expires).map(|it| it.0.to_string())),
        ("x-amz-meta-kv-type", Some(value.map_or("deletion", |it| it.kind().name()).to_owned())),
    ];
    headers.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect()
}

impl KvStore<'_> {
    /// Reads a record from a majority of its replicas, and leaves expired values in it.
    pub async fn read_snapshot(self, name: KeyInBucket<'_>) -> Result<EntrySnapshot, CatalogError> {
        self.read_snapshot_at(name, Level::Strict).await
    }

    /// Works like [`Self::read_snapshot`], and reads siblings at `sibling_level`.
    pub async fn read_snapshot_at(
        self,
        name: KeyInBucket<'_>,
        sibling_level: Level,
    ) -> Result<EntrySnapshot, CatalogError> {
        let begun = self.start();
        let record = match name.0.settings.kv {
            KvMode::Siblings => {
                self.read_sibling_row(name, sibling_level).await?.0.map(KeyRecord::Siblings)
            }
            KvMode::Strong => {
                let replication = ReplicationParams { n: name.0.n.into(), level: Level::Strong };
                let row = register_row(name.0, name.1);
                read_row(self.coordinator, &row, replication, ReadDetail::Record)
                    .await?
                    .row
                    .map(KeyRecord::Register)
            }
        };
        Ok(EntrySnapshot { record: record.unwrap_or(KeyRecord::Missing), begun })
    }

    /// Records that a subscription no longer needs the state in `snapshot`.
    pub async fn acknowledge_entry(
        self,
        (bucket, key): KeyInBucket<'_>,
        id: SubscriptionId,
        snapshot: EntrySnapshot,
    ) -> Result<(), CatalogError> {
        let through = snapshot.pending_changes().sequencer;
        match snapshot.record {
            KeyRecord::Missing => Ok(()),
            KeyRecord::Register(_) => {
                let edit = move |outbox: &mut Outbox| outbox.acknowledge(id, through);
                self.catalog
                    .edit_outbox::<RegisterRow>(bucket, &register_row(bucket, key), Arc::new(edit))
                    .await
            }
            KeyRecord::Siblings(mut row) => {
                let subscription = bucket.settings.subscriptions.get(id);
                let mark =
                    subscription.map_or(Mark::Closed, |_| Mark::Delivered(row.state_digest()));
                row.marks.set(id, snapshot.begun, mark);
                self.store_marks((bucket, key), row, snapshot.begun).await
            }
        }
    }

    /// Stores a row that was read after `begun`, and in which only the marks were changed.
    pub(crate) async fn store_marks(
        self,
        name: KeyInBucket<'_>,
        mut row: KvRow,
        begun: HybridTime,
    ) -> Result<(), CatalogError> {
        // No sibling has the new time, so a full disk accepts the request.
        row.version.stamp.time.0 = row.version.stamp.time.0.saturating_add(1);
        row.is_merge = true;
        Box::pin(self.send_from(&ChangeSource::Lifecycle, name, row, (Level::Strict, begun)))
            .await
            .map(drop)
    }
}
