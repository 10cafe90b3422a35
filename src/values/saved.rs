//! The form in which a backup stores an entry, and its restore.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{Actor, Dot, Stamp, VersionVector};
use quorate_base::codec::encode_message;
use quorate_base::env::UnixMillis;
use quorate_base::types::{NodeId, SortSmall};
use quorate_catalog::stored::{KeyRecord, KvSibling, KvValue, RegisterRow, register_row};
use quorate_catalog::{CatalogError, KvType};
use quorate_cluster::tables::NewRow;
use quorate_macros::boxed;
use quorate_registry::settings::{ChangeSource, KvMode};

use super::handle::{KeyInBucket, KvStore};
use super::incoming::EntryOutcome;
use super::outgoing::SiblingState;
use super::register_merge::register_to_change;
use super::subscribers::check_entry_write;

/// The writes of an entry, with their values in plaintext. The default value is a deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SavedEntry {
    seen: VersionVector,
    siblings: Vec<KvSibling>,
    is_encrypted: bool,
}

/// The treatment of the writes that a restored entry meets.
#[derive(Clone, Copy)]
pub enum EntryRestore {
    /// The entry keeps its identity, and a current value stays.
    Former,
    /// The entry supersedes a deletion.
    New {
        /// Whether it also supersedes current values.
        overwrites: bool,
    },
}

impl SavedEntry {
    /// Returns bytes that are equal for entries with the same values and attributes.
    #[must_use]
    pub fn content(&self) -> Vec<u8> {
        let values = self.siblings.iter().filter_map(|it| encode_message(it.value.as_ref()?).ok());
        let mut values: Vec<Vec<u8>> = values.collect();
        values.sort_small();
        values.concat()
    }

    /// Returns the bytes of an entry that has exactly one opaque value.
    #[must_use]
    pub fn only_value(&self) -> Option<Bytes> {
        let mut values = self.siblings.iter().filter_map(|it| it.value.as_ref());
        values
            .next()
            .filter(|it| it.kind() == KvType::Bytes && values.next().is_none())?
            .bytes
            .clone()
    }

    /// Gives the writes unique actors, which no tombstone covers. A counter needs its actors to stay apart.
    fn with_new_actors(self, random: [u8; 16]) -> Self {
        let mut renamed = Self { is_encrypted: self.is_encrypted, ..Self::default() };
        for mut sibling in self.siblings {
            let node = sibling.dot.actor.node.as_bytes();
            let node = NodeId::from_bytes(std::array::from_fn(|at| node[at] ^ random[at]));
            sibling.dot.actor.node = node;
            renamed.seen.add(sibling.dot);
            renamed.siblings.push(sibling);
        }
        renamed
    }
}

impl<'a> KvStore<'a> {
    /// Returns `record` in the form for a backup.
    ///
    /// # Errors
    /// Returns an error if a value cannot be decrypted.
    pub fn saved_entry(
        self,
        (bucket, key): KeyInBucket<'_>,
        record: KeyRecord,
    ) -> Result<SavedEntry, CatalogError> {
        let (seen, siblings) = match record {
            KeyRecord::Missing => <_>::default(),
            KeyRecord::Register(row) => {
                (<_>::default(), vec![KvSibling::new(row.dot(), row.stamp(), row.value)])
            }
            KeyRecord::Siblings(row) => (row.version.seen, row.siblings),
        };
        let mut saved = SavedEntry { seen, ..SavedEntry::default() };
        for KvSibling { dot, stamp, mut value, .. } in siblings {
            if let Some(value) = value.as_mut().filter(|it| it.generation.is_some()) {
                let (_, plaintext) = self.decrypt_value(bucket, key, value)?;
                *value = KvValue { attributes: value.attributes.take(), ..KvValue::new(plaintext) };
                saved.is_encrypted = true;
            }
            saved.siblings.push(KvSibling::new(dot, stamp, value));
        }
        Ok(saved)
    }

    /// Writes an entry from a backup. Its entity tag stays the same, unless it is a new write of siblings.
    ///
    /// # Errors
    /// Returns an error if the bucket rejects the write or too few replicas respond.
    #[boxed('a)]
    pub async fn restore_entry(
        self,
        name: KeyInBucket<'_>,
        mut saved: SavedEntry,
        how: EntryRestore,
    ) -> Result<(), CatalogError> {
        let source = &match how {
            EntryRestore::Former => ChangeSource::Import("(restore)".to_owned()),
            EntryRestore::New { .. } => ChangeSource::Client,
        };
        let (bucket, begun) = (name.0, self.start());
        check_entry_write(bucket, source)?;
        let secret = match saved.is_encrypted && bucket.settings.encryption.is_none() {
            true => Some(self.registry.default_key().await?),
            false => self.encryption_key(bucket).await?,
        };
        for value in saved.siblings.iter_mut().filter_map(|it| it.value.as_mut()) {
            let stored =
                self.encrypt_value(name, secret.as_ref(), value.bytes.take().unwrap_or_default())?;
            *value = KvValue { attributes: value.attributes.take(), ..stored };
        }
        let (overwrites, now) =
            (matches!(how, EntryRestore::New { overwrites: true }), self.expiry_time());
        if bucket.settings.kv == KvMode::Strong {
            let (recorder, written) = (self.register_recorder(name, source), saved.siblings.pop());
            let build = move |current: Option<&RegisterRow>, _: &Bytes| {
                if !overwrites && current.is_some_and(|row| row.live(now).is_some()) {
                    return Err(EntryOutcome::Ignored);
                }
                let record = recorder.record_restored(current, written.as_ref());
                Ok(NewRow { record, inline: Bytes::new() })
            };
            let row = register_row(bucket, name.1);
            self.coordinator.change_row(register_to_change(bucket, &row, begun), build).await?;
            return Ok(());
        }
        if let EntryRestore::New { .. } = how {
            let Some(superseding) =
                self.superseding(name, saved, (!overwrites).then_some(now)).await?
            else {
                return Ok(());
            };
            saved = superseding;
        }
        let SavedEntry { seen, siblings, .. } = saved;
        let state = SiblingState { seen, siblings, is_deferred: false, restored: <_>::default() };
        match Box::pin(self.merge_siblings(name, state, (source, begun))).await? {
            EntryOutcome::Deferred(reason) => {
                Err(CatalogError::Refused { reason: reason.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Returns `saved` as writes that supersede the stored siblings, unless a value is live at `kept_at`.
    async fn superseding(
        self,
        name: KeyInBucket<'_>,
        mut saved: SavedEntry,
        kept_at: Option<UnixMillis>,
    ) -> Result<Option<SavedEntry>, CatalogError> {
        let (current, context) =
            (self.read_snapshot(name).await?.record, self.coordinator.context());
        if kept_at.is_some_and(|now| !current.live(now).is_empty()) {
            return Ok(None);
        }
        if saved.siblings.is_empty() {
            let dot = Dot { actor: Actor { node: context.node, boot: 0, stint: 0 }, counter: 1 };
            let stamp = Stamp { time: context.now(), node: context.node };
            saved.siblings.push(KvSibling::new(dot, stamp, None));
        }
        let mut saved = saved.with_new_actors(context.entropy.next_id());
        saved.seen.merge(&current.context().unwrap_or_default().seen);
        Ok(Some(saved))
    }
}
