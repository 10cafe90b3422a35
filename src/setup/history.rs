//! The record of the values that setup files have declared for an account.
//!
//! The record never decides what the cluster does. It only tells a declared value from an operator's,
//! and names the files that declared it. It holds digests, and is encrypted like every registry document.
//!
//! Each cluster writes its own record, so the records of sites never conflict. A cluster also reads
//! the records of other sites and of an imported export, because it has their entities.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use quorate_registry::OwnerId;

use super::author::{Author, FileId, Relation, Start};
use super::grants;
use super::plan::DISABLED;
use super::schema::{Entity, Kind, State};

/// The number of earlier values that are remembered for each field.
const VALUES_MAX: usize = 50;

/// The number of files that are remembered for each field.
const FILES_MAX: usize = 6;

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

/// The identity and the age of a setup file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The time of the file's last change, or of the command that applied it, in Unix milliseconds.
    #[serde(rename = "m")]
    pub(super) modified: u64,
    #[serde(rename = "t")]
    pub(super) text: Digest,
    #[serde(rename = "c", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_command: bool,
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
    /// The files that have declared the field since it was last released.
    #[serde(rename = "f", skip_serializing_if = "Vec::is_empty")]
    pub(super) files: Vec<FileId>,
    /// The grants in the value that a file last declared.
    #[serde(rename = "g", skip_serializing_if = "Vec::is_empty")]
    pub(super) grants: Vec<Digest>,
    /// Whether the field is `disabled`, and was set because a file omitted the entity.
    #[serde(rename = "w", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_withdrawn: bool,
}

impl Record {
    fn set(&mut self, current: Option<Digest>, file: Origin) {
        let is_news = self.current != current || self.origin.text != file.text;
        if is_news && file.modified > self.origin.modified {
            self.origin = file;
        }
        (self.current, self.is_withdrawn) = (current, false);
    }

    fn claim(&mut self, author: &Author) {
        self.files.retain(|it| !author.is_former_name(*it));
        for file in &author.claims {
            if !self.files.contains(file) {
                self.files.push(*file);
            }
        }
        // The first files are usually those of starting nodes, which outlast temporary checkouts.
        while self.files.len() > FILES_MAX {
            self.files.remove(FILES_MAX / 2);
        }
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
    /// The account that owns the entities.
    pub(super) owner: Option<OwnerId>,
    /// The file with which each member last started, by node ID.
    pub(super) starts: BTreeMap<String, Start>,
    /// The names or paths of the files that the records refer to.
    pub(super) labels: Vec<(FileId, String)>,
    /// The records of other clusters.
    #[serde(skip)]
    pub(super) others: Vec<Arc<History>>,
    /// The history of the variables if this is that of files, and conversely.
    #[serde(skip)]
    pub(super) peers: Vec<Arc<History>>,
    /// The file that is being applied.
    #[serde(skip)]
    pub(super) author: Author,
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

pub(super) fn key(entity: &Entity, field: &str) -> String {
    format!("{}/{}/{field}", entity.kind.section(), entity.name)
}

/// Returns the entity and the field of a record's key.
pub(super) fn parse_key(key: &str) -> Option<(Entity, &str)> {
    let (section, rest) = key.split_once('/')?;
    let (name, field) = rest.rsplit_once('/')?;
    Some((Kind::ALL.into_iter().find(|it| it.section() == section)?.named(name), field))
}

impl History {
    /// Returns the record that this history itself has of a field, while some file declares it.
    pub(super) fn local(&self, entity: &Entity, field: &str) -> Option<&Record> {
        self.items.get(&key(entity, field)).filter(|it| it.current.is_some())
    }

    /// Returns the record of a field, with the earlier values and the age from all clusters.
    pub(super) fn of(&self, entity: &Entity, field: &str) -> Record {
        let key = key(entity, field);
        let histories = std::iter::once(self).chain(self.others.iter().map(|it| &**it));
        let mut records = histories.filter_map(|it| it.items.get(&key));
        let mut merged = records.next().cloned().unwrap_or_default();
        for record in records {
            if record.origin.modified > merged.origin.modified {
                merged.origin = record.origin;
            }
            merged.applied.extend(&record.applied);
            merged.declined.extend(&record.declined);
        }
        merged
    }

    /// Returns whether `value` is what a file or a variable, of any cluster, last gave a field.
    pub(super) fn has_declared(&self, entity: &Entity, field: &str, value: &Value) -> bool {
        let others = self.others.iter().chain(&self.peers).map(|it| &**it);
        let mut records =
            std::iter::once(self).chain(others).filter_map(|it| it.local(entity, field));
        records.any(|it| it.current == Some(Digest::of(field, value)))
    }

    pub(super) fn is_declared_by_peer(&self, entity: &Entity, field: &str) -> bool {
        self.peers.iter().any(|it| it.local(entity, field).is_some())
    }

    /// Returns the names or paths of the other files that have declared a field.
    pub(super) fn other_files(&self, entity: &Entity, field: &str) -> Vec<&str> {
        let files = self.local(entity, field).map(|it| &it.files[..]).unwrap_or_default();
        let is_other = |id: &FileId| files.contains(id) && !self.author.claims.contains(id);
        self.labels.iter().filter(|it| is_other(&it.0)).map(|it| it.1.as_str()).collect()
    }

    /// Returns whether a field was declared, but not by a known version of this file.
    pub(super) fn is_of_other_file(&self, entity: &Entity, field: &str) -> bool {
        let relation = self.local(entity, field).map(|it| self.author.relation_to(it));
        relation.is_some_and(|it| it != Relation::Own)
    }

    /// Takes over what `file` has done more recently at other sites, so that it can withdraw that. Sites
    /// may keep unrelated files at one path, so one without a name counts as another file.
    pub(super) fn adopt(&mut self, (file, label): (FileId, String), declared: &State) {
        let is_own = |it: &Record| it.current.is_some() && it.files.contains(&file);
        let label = if file.is_named() { label } else { format!("{label} at another site") };
        let alias = if file.is_named() { file } else { FileId::of_path(&label) };
        for other in &self.others {
            let is_shared = |it: &Entity| other.local(it, "").is_some_and(is_own);
            if !file.is_named() && !declared.keys().any(is_shared) {
                continue;
            }
            for (key, theirs) in &other.items {
                let ours = self.items.get(key);
                // A site can only release a value that it has applied.
                let was_applied =
                    |it: &Record| it.current.is_some_and(|it| theirs.applied.contains(&it));
                let is_released = file.is_named()
                    && theirs.current.is_none()
                    && ours.is_some_and(|it| is_own(it) && was_applied(it));
                if !(is_own(theirs) || is_released)
                    || ours.is_some_and(|it| it.origin.modified >= theirs.origin.modified)
                {
                    continue;
                }
                let (mut record, former) = (theirs.clone(), ours.cloned().unwrap_or_default());
                former.applied.into_iter().for_each(|it| remember(&mut record.applied, it));
                record.files.iter_mut().filter(|it| **it == file).for_each(|it| *it = alias);
                let kept = former.files.into_iter().filter(|it| !record.files.contains(it));
                record.files.extend(kept.filter(|_| !is_released).collect::<Vec<_>>());
                self.items.insert(key.clone(), record);
            }
            for it in other.labels.iter().cloned().chain([(alias, label.clone())]) {
                if !self.labels.contains(&it) {
                    self.labels.push(it);
                }
            }
        }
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
        self.labels.extend(self.author.label.clone().filter(|it| !self.labels.contains(it)));
        self.labels.retain(|(id, _)| self.items.values().any(|it| it.files.contains(id)));
        let steps: [fn(&str, &mut Record) -> bool; 5] = [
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
            |_, record| {
                record.applied.truncate(1);
                record.files.truncate(1);
                record.grants.clear();
                true
            },
        ];
        for keeps in steps {
            if serde_json::to_vec(self).is_ok_and(|it| it.len() <= BYTES_MAX) {
                return;
            }
            self.items.retain(|key, record| keeps(key, record));
            self.starts.values_mut().for_each(|it| it.skipped.truncate(1));
        }
    }

    /// Records that the registry has the value that a file declares.
    pub(super) fn record(&mut self, entity: &Entity, field: &str, value: &Value) {
        let (record, digest) =
            (self.items.entry(key(entity, field)).or_default(), Digest::of(field, value));
        record.set(Some(digest), self.author.origin);
        record.claim(&self.author);
        record.grants = grants::of(entity.kind, field, value);
        remember(&mut record.applied, digest);
    }

    /// Records that an entity was disabled because the file omits it.
    pub(super) fn record_disabling(&mut self, entity: &Entity) {
        self.record(entity, DISABLED, &Value::Bool(true));
        self.items.entry(key(entity, DISABLED)).or_default().is_withdrawn = true;
    }

    /// Records that the file declares a field that is already known.
    pub(super) fn claim(&mut self, entity: &Entity, field: &str) {
        if let Some(record) = self.items.get_mut(&key(entity, field)) {
            record.claim(&self.author);
        }
    }

    /// Records that the file leaves a field to the other files that declare it.
    pub(super) fn disclaim(&mut self, entity: &Entity, field: &str) {
        if let Some(record) = self.items.get_mut(&key(entity, field)) {
            self.author.disclaim(record);
        }
    }

    /// Records that the file declares a value, and that the field keeps an operator's.
    pub(super) fn decline(&mut self, entity: &Entity, field: &str, value: &Value) {
        let (record, digest) =
            (self.items.entry(key(entity, field)).or_default(), Digest::of(field, value));
        record.set(record.current.or(Some(digest)), self.author.origin);
        record.claim(&self.author);
        record.grants = grants::of(entity.kind, field, value);
    }

    /// Records that no file declares a field any more. Its earlier values stay known.
    pub(super) fn release(&mut self, entity: &Entity, field: &str) {
        if let Some(record) = self.items.get_mut(&key(entity, field)) {
            record.set(None, self.author.origin);
            record.files.clear();
            record.grants.clear();
            record.declined.clear();
        }
    }

    /// Returns the entities that files have declared and not pruned.
    pub(super) fn entities(&self) -> Vec<Entity> {
        let declared = self.items.iter().filter(|it| it.1.current.is_some());
        declared
            .filter_map(|it| parse_key(it.0))
            .filter(|it| it.1.is_empty())
            .map(|it| it.0)
            .collect()
    }
}
