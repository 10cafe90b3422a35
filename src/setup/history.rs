//! The record of the values that setup files have declared for an account.
//!
//! The record never decides what the cluster does. It only tells a new declaration from one that an
//! operator has since overridden. It holds digests, and is encrypted like every registry document.
//!
//! Each cluster writes its own record, so the records of sites never conflict. A cluster also reads
//! the records of other sites and of an imported export, because it has their entities.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::schema::{Entity, Kind};

/// The number of earlier values that are remembered for each field.
const VALUES_MAX: usize = 50;

/// The size above which old values are forgotten, in bytes. A document holds at most 1 MiB.
const BYTES_MAX: usize = 900 << 10;

/// A digest of a field's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Digest(u64);

impl Digest {
    /// The digests are stored, so this function must not change.
    pub(super) fn of(field: &str, value: &Value) -> Self {
        let mut text = value.to_string();
        if matches!(field, "groups" | "policies" | "user") {
            text.make_ascii_lowercase();
        }
        // Every reader of JSON preserves an integer of 53 bits.
        Self(twox_hash::XxHash64::oneshot(0, text.as_bytes()) >> 11)
    }
}

/// Build systems give their files a constant time near the Unix epoch, which says nothing about age.
const DATED_FROM_UNIX_MS: u64 = 946_684_800_000;

/// The identity and the age of a setup file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The time of the file's last change, or of the command that applied it, in Unix milliseconds.
    #[serde(rename = "m")]
    pub(super) modified: u64,
    #[serde(rename = "t")]
    pub(super) text: Digest,
}

impl Origin {
    /// The same text is never older, because it may come with a new secret in a variable.
    pub(super) fn is_older_than(self, other: Self) -> bool {
        (DATED_FROM_UNIX_MS..other.modified).contains(&self.modified) && self.text != other.text
    }
}

/// The history of one field, or of an entity's existence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The value that a file last stored or found; `None` after the field was pruned.
    #[serde(rename = "c")]
    pub(super) current: Option<Digest>,
    /// The values that files have stored or found.
    #[serde(rename = "a")]
    pub(super) applied: Vec<Digest>,
    /// The values that a starting node did not store, because an operator had changed the field.
    #[serde(rename = "d", skip_serializing_if = "Vec::is_empty")]
    pub(super) declined: Vec<Digest>,
    /// The newest file that declared or pruned the field.
    #[serde(rename = "o")]
    pub(super) origin: Origin,
}

impl Record {
    fn set(&mut self, current: Option<Digest>, file: Origin) {
        let is_news = self.current != current || self.origin.text != file.text;
        if is_news && file.modified > self.origin.modified {
            self.origin = file;
        }
        self.current = current;
    }
}

fn remember(values: &mut Vec<Digest>, value: Digest) {
    if !values.contains(&value) {
        values.insert(0, value);
        values.truncate(VALUES_MAX);
    }
}

/// The stored document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// The records by `section/name/field`. The field is empty for the entity itself.
    pub(super) items: BTreeMap<String, Record>,
    /// The token of the node that is applying a file.
    pub(super) lease: Option<String>,
    /// The secrets that an edit of the account may have stored without recording them.
    pub(super) pending: Option<PendingSecrets>,
    /// The records of other clusters.
    #[serde(skip)]
    pub(super) others: Vec<Arc<History>>,
    /// The file that is being applied.
    #[serde(skip)]
    pub(super) file: Origin,
}

/// The secrets that an edit is about to store. Without this intent, a key that was created just before
/// a crash, and then revoked, would look new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingSecrets {
    /// The account before the edit. Every edit changes the account's revision.
    pub(super) account: Digest,
    /// The digests of the secrets by access key ID.
    pub(super) secrets: BTreeMap<String, Digest>,
}

fn key(entity: &Entity, field: &str) -> String {
    format!("{}/{}/{field}", entity.kind.section(), entity.name)
}

impl History {
    pub(super) fn of(&self, entity: &Entity, field: &str) -> Record {
        let (key, mut merged) = (key(entity, field), Record::default());
        let histories = std::iter::once(self).chain(self.others.iter().map(|it| &**it));
        for (index, record) in histories.filter_map(|it| it.items.get(&key)).enumerate() {
            merged.current = if index == 0 { record.current } else { merged.current };
            if record.origin.modified > merged.origin.modified {
                merged.origin = record.origin;
            }
            merged.applied.extend(&record.applied);
            merged.declined.extend(&record.declined);
        }
        merged
    }

    /// Records the pending secrets as applied, unless `account` shows that no edit followed them.
    pub(super) fn settle(&mut self, account: Digest) {
        let pending = self.pending.take().filter(|it| it.account != account);
        for (id, secret) in pending.into_iter().flat_map(|it| it.secrets) {
            remember(
                &mut self.items.entry(key(&Kind::Key.named(&id), "secret")).or_default().applied,
                secret,
            );
        }
    }

    /// Forgets old values until the record fits into a document, and secrets last.
    pub(super) fn shrink(&mut self) {
        let steps: [fn(&str, &mut Record) -> bool; 4] = [
            |key, record| {
                record.current.is_some() || key.ends_with('/') || key.ends_with("/secret")
            },
            |key, record| {
                record.applied.truncate(if key.ends_with("/secret") { VALUES_MAX } else { 2 });
                record.declined.truncate(2);
                true
            },
            |key, record| record.current.is_some() || key.ends_with("/secret"),
            |_, record| {
                record.applied.truncate(2);
                record.current.is_some()
            },
        ];
        for keeps in steps {
            if serde_json::to_vec(self).is_ok_and(|it| it.len() <= BYTES_MAX) {
                return;
            }
            self.items.retain(|key, record| keeps(key, record));
        }
    }

    /// Records that the registry has the value that a file declares.
    pub(super) fn record(&mut self, entity: &Entity, field: &str, value: &Value) {
        let (record, digest) =
            (self.items.entry(key(entity, field)).or_default(), Digest::of(field, value));
        record.set(Some(digest), self.file);
        remember(&mut record.applied, digest);
    }

    pub(super) fn decline(&mut self, entity: &Entity, field: &str, value: &Value) {
        let (record, digest) =
            (self.items.entry(key(entity, field)).or_default(), Digest::of(field, value));
        if !record.applied.contains(&digest) {
            remember(&mut record.declined, digest);
        }
    }

    /// Records that no file declares a field any more. Its earlier values stay known.
    pub(super) fn release(&mut self, entity: &Entity, field: &str) {
        if let Some(record) = self.items.get_mut(&key(entity, field)) {
            record.set(None, self.file);
        }
    }

    /// Returns the entities that files have declared and not pruned.
    pub(super) fn entities(&self) -> Vec<Entity> {
        let entity = |key: &str| {
            let (section, name) = key.strip_suffix('/')?.split_once('/')?;
            Some(Kind::ALL.into_iter().find(|it| it.section() == section)?.named(name))
        };
        self.items
            .iter()
            .filter(|it| it.1.current.is_some())
            .filter_map(|it| entity(it.0))
            .collect()
    }
}
