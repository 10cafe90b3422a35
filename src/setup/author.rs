//! The identity and the age of the file that is being applied, which decide what it may override and
//! withdraw. This module performs no I/O.
//!
//! A file is identified by its `name`, or else by its path. The files with which one node starts are
//! versions of one another wherever they are stored, and so are those of nodes that declare a common
//! entity. A node's variables count as a file without a path and without a modification time.

use serde::{Deserialize, Serialize};

use super::file::Declaration;
use super::history::{Digest, History, Origin, Record};
use super::plan::Reason;

/// Build systems give their files a constant time near the Unix epoch, which says nothing about age.
const DATED_FROM_UNIX_MS: u64 = 946_684_800_000;

/// The label of all files that have neither a name nor a path.
const UNNAMED: &str = "standard input";

/// The identity of a file across its versions. The lowest bit is set for a file with a `name`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct FileId(u32);

impl FileId {
    pub(super) fn of_path(path: &str) -> Self {
        let [a, b, c, d, ..] = twox_hash::XxHash64::oneshot(0, path.as_bytes()).to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]) & !1)
    }

    fn of_name(name: &str) -> Self {
        Self(Self::of_path(name).0 | 1)
    }

    pub(super) const fn is_named(self) -> bool {
        self.0 & 1 == 1
    }
}

/// A value that a starting node did not store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Skip {
    /// The key of the item's record.
    pub(super) key: String,
    /// The value that the field should have; `None` if the entity is missing.
    pub(super) wanted: Option<Digest>,
    pub(super) reason: Reason,
}

/// The file with which a node last started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Start {
    pub(super) file: FileId,
    pub(super) content: Digest,
    /// The digests of the names and of the values of the variables that the file refers to.
    variables: [Digest; 2],
    /// The file's modification time in Unix milliseconds, or 0 if that is meaningless.
    pub(super) mtime: u64,
    /// The time at which the file got this content, in Unix milliseconds.
    pub(super) changed: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) skipped: Vec<Skip>,
}

impl Start {
    fn time(&self) -> u64 {
        self.mtime.max(self.changed)
    }
}

/// The relation between the file that is being applied and the files that declared an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// A version of this file declared the item.
    Own,
    /// So did another file with a `name`, which now decides about the item.
    Shared,
    /// The other file shares an entity with this one, so it may be this file at another path.
    Similar,
    /// The history does not say which file it was.
    Unknown,
    Foreign,
}

/// A file that a node has read.
#[derive(Clone, Copy)]
pub(super) struct Edition<'a> {
    pub(super) file: &'a Declaration,
    pub(super) path: Option<&'a str>,
    /// The modification time in Unix milliseconds, or 0.
    pub(super) mtime: u64,
}

/// The file that is being applied, as the history sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Author {
    pub(super) origin: Origin,
    /// The IDs that the file leaves on what it declares.
    pub(super) claims: Vec<FileId>,
    /// The name or path under which reports show the file.
    pub(super) label: Option<(FileId, String)>,
    /// The ID of the starting node, and its new entry in the history.
    pub(super) start: Option<(String, Start)>,
    own: Vec<FileId>,
    similar: Vec<FileId>,
    /// The digest under which a history without file IDs knows this text.
    text: Option<Digest>,
    /// The digest under which such a history knows the previous version of this file.
    predecessor: Option<Digest>,
    /// Whether another node has started with a newer version.
    is_superseded: bool,
}

impl Edition<'_> {
    pub(super) fn label(self) -> (FileId, String) {
        match (&self.file.name, self.path.unwrap_or(UNNAMED)) {
            (Some(name), _) => (FileId::of_name(name), name.clone()),
            (None, path) => (FileId::of_path(path), path.to_owned()),
        }
    }

    /// Returns the records of the declared entities.
    fn records(self, history: &History) -> Vec<&Record> {
        self.file.state.keys().filter_map(|entity| history.local(entity, "")).collect()
    }

    fn similar(self, history: &History) -> Vec<FileId> {
        let mut files: Vec<FileId> =
            self.records(history).iter().flat_map(|it| it.files.iter().copied()).collect();
        files.retain(|it| !it.is_named() || self.file.name.is_none());
        files.sort_by_key(|it| it.0);
        files.dedup();
        files
    }

    /// Returns the ID that this file shares with its versions on other nodes.
    fn lineage(self, history: &History, previous: Option<&Start>) -> FileId {
        if self.file.name.is_some() {
            return self.label().0;
        }
        let similar = self.similar(history);
        let shared = history.starts.values().filter(|it| similar.contains(&it.file));
        let known = previous.into_iter().chain(shared).map(|it| it.file).find(|it| !it.is_named());
        let content = || FileId::of_path(&format!("{:?}", self.file.content));
        known.or(self.path.map(FileId::of_path)).unwrap_or_else(content)
    }
}

/// Returns the time at which a node's file got its content. `next` has the new content and `mtime`.
fn time_of_change(next: &Start, previous: Option<&Start>, newest: Option<&Start>, now: u64) -> u64 {
    let now = now.max(newest.map_or(0, |it| it.time() + 1));
    let has_new_values =
        |it: &Start| it.variables[0] == next.variables[0] && it.variables[1] != next.variables[1];
    match (previous, newest) {
        (Some(it), _) if it.content == next.content => it.changed,
        (_, Some(it)) if it.content == next.content => it.changed,
        // Neither a variable nor a file of a build system has a date.
        _ if next.mtime == 0 || previous.is_some_and(has_new_values) => now,
        (Some(it), _) if it.mtime == next.mtime => now,
        // A rollback replaces the newest version with a file that has kept its old date.
        (Some(it), Some(newest)) if it.content == newest.content && next.mtime <= newest.time() => {
            now
        }
        _ => next.mtime,
    }
}

impl Author {
    pub(super) fn of_command(edition: Edition<'_>, history: &History, now: u64) -> Self {
        let label = edition.label();
        let is_identified = edition.path.is_some() || label.0.is_named();
        Self {
            origin: Origin { modified: now, text: edition.file.content, is_command: true },
            claims: vec![label.0],
            own: is_identified.then_some(label.0).into_iter().collect(),
            similar: edition.similar(history),
            label: Some(label),
            ..Self::default()
        }
    }

    pub(super) fn of_start(
        edition: Edition<'_>,
        history: &History,
        node: String,
        now: u64,
    ) -> Self {
        let previous = history.starts.get(&node);
        let (file, content) = (edition.lineage(history, previous), edition.file.content);
        // A time in the future would make all later files look older.
        let mtime = Some(edition.mtime).filter(|it| (DATED_FROM_UNIX_MS..=now).contains(it));
        let mut start = Start { file, content, mtime: mtime.unwrap_or(0), ..Start::default() };
        start.variables = edition.file.variables;
        let newest =
            history.starts.values().filter(|it| it.file == file).max_by_key(|it| it.time());
        start.changed = time_of_change(&start, previous, newest, now);
        let label = edition.path.map(|_| edition.label());
        let mut claims = vec![file];
        claims.extend(label.as_ref().map(|it| it.0).filter(|it| *it != file));
        let is_abandoned = |former: &FileId| {
            !former.is_named()
                || history.starts.values().filter(|it| it.file == *former).count() == 1
        };
        let former = previous.map(|it| it.file).filter(is_abandoned);
        let records = edition.records(history);
        let is_common = |text: &Digest| records.iter().all(|it| it.origin.text == *text);
        Self {
            origin: Origin { modified: start.time(), text: content, is_command: false },
            own: claims.iter().copied().chain(former).collect(),
            similar: edition.similar(history),
            text: previous.is_none().then_some(edition.file.digest),
            predecessor: records.first().map(|it| it.origin.text).filter(is_common),
            is_superseded: newest
                .is_some_and(|it| it.content != content && it.time() > start.time()),
            claims,
            label,
            start: Some((node, start)),
        }
    }

    /// Returns whether a starting node's file is older than the one that last declared an item.
    pub(super) fn is_older_than(&self, other: Origin) -> bool {
        let Some((_, start)) = &self.start else { return false };
        // Deployment tools rewrite a file at every start, which must not undo an operator's command.
        let time = if other.is_command { start.changed } else { start.time() };
        let is_same = other.text == start.content || Some(other.text) == self.text;
        self.is_superseded || (time < other.modified && !is_same)
    }

    /// Returns whether this file had the name `file` until this start.
    pub(super) fn is_former_name(&self, file: FileId) -> bool {
        file.is_named() && self.own.contains(&file) && !self.claims.contains(&file)
    }

    pub(super) fn disclaim(&self, record: &mut Record) {
        record.files.retain(|it| !self.own.contains(it));
    }

    pub(super) fn relation_to(&self, record: &Record) -> Relation {
        let has = |files: &[FileId]| record.files.iter().any(|it| files.contains(it));
        if record.files.is_empty() {
            let is_own = Some(record.origin.text) == self.predecessor;
            if is_own { Relation::Own } else { Relation::Unknown }
        } else if has(&self.own) {
            let is_other = |it: &FileId| it.is_named() && !self.own.contains(it);
            if record.files.iter().any(is_other) { Relation::Shared } else { Relation::Own }
        } else if has(&self.similar) {
            Relation::Similar
        } else {
            Relation::Foreign
        }
    }
}
