//! The counts and the list of changes that `quorate bucket restore` reports.

use serde::Serialize;

use crate::terminal::escape;
use quorate_base::types::{ByteCount, counted};

/// The maximum number of changes, and of failures, that a summary lists.
const LISTED_MAX: usize = 1_000;

/// The treatment of one key.
#[derive(Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
pub(super) enum Action {
    Unchanged,
    Restore {
        version_id: String,
        bytes: u64,
    },
    Delete,
    /// The key has no version from that time, and `--delete` is absent.
    Keep,
    Fail {
        reason: String,
    },
}

#[derive(Serialize)]
struct Entry {
    key: String,
    #[serde(flatten)]
    action: Action,
}

/// The plan or the result of a restore.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    pub(super) to: String,
    pub(super) dry_run: bool,
    pub(super) keys: u64,
    unchanged: u64,
    restored: u64,
    bytes: u64,
    deleted: u64,
    kept: u64,
    pub(super) failed: u64,
    /// The number of keys that had an object at the time to restore.
    #[serde(skip)]
    pub(super) past_objects: u64,
    changes: Vec<Entry>,
    failures: Vec<Entry>,
}

impl Summary {
    pub(super) fn add(&mut self, key: String, action: Action) {
        self.keys += 1;
        let (count, list) = match action {
            Action::Unchanged => (&mut self.unchanged, None),
            Action::Restore { bytes, .. } => {
                self.bytes = self.bytes.saturating_add(bytes);
                (&mut self.restored, Some(&mut self.changes))
            }
            Action::Delete => (&mut self.deleted, Some(&mut self.changes)),
            Action::Keep => (&mut self.kept, Some(&mut self.changes)),
            Action::Fail { .. } => (&mut self.failed, Some(&mut self.failures)),
        };
        *count += 1;
        if let Some(list) = list.filter(|it| it.len() < LISTED_MAX) {
            list.push(Entry { key, action });
        }
    }

    /// Returns a warning if the plan hides more objects than it leaves, as a mistyped time does.
    pub(super) fn danger(&self) -> Option<String> {
        (self.deleted > self.past_objects).then(|| {
            let hidden = counted(self.deleted, "object");
            format!("--delete would hide {hidden} and leave {}", self.past_objects)
        })
    }

    /// Returns whether no key has an object from the time to restore, and newer objects stay in place.
    pub(super) const fn has_found_nothing(&self) -> bool {
        self.past_objects == 0 && self.kept > 0
    }

    pub(super) fn counts(&self) -> String {
        let Self { restored, deleted, kept, unchanged, failed, .. } = self;
        let (keys, bytes) = (counted(self.keys, "key"), ByteCount(self.bytes));
        let [restore, delete, keep, fail] = match self.dry_run {
            true => ["to restore", "to mark as deleted", "to keep", "not restorable"],
            false => ["restored", "marked as deleted", "kept", "failed"],
        };
        format!(
            "{keys}: {restored} {restore} ({bytes}), {deleted} {delete}, {kept} {keep}, {unchanged} \
             unchanged, {failed} {fail}"
        )
    }

    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        for Entry { key, action } in
            self.changes.iter().filter(|_| self.dry_run).chain(&self.failures)
        {
            let key = escape(key);
            text += &match action {
                Action::Restore { version_id, .. } => {
                    format!("restore  {key} (version {version_id})\n")
                }
                Action::Delete => format!("delete   {key}\n"),
                Action::Keep | Action::Unchanged => format!("keep     {key}\n"),
                Action::Fail { reason } => format!("FAILED   {key}: {}\n", escape(reason)),
            };
        }
        if (self.dry_run && self.changes.len() == LISTED_MAX) || self.failures.len() == LISTED_MAX {
            text += &format!("The list ends after {LISTED_MAX} keys. Narrow it with --prefix.\n");
        }
        text += &format!("{}\n", self.counts());
        if self.has_found_nothing() {
            text += "Warning: no key has a version from that time, so nothing can be restored.\n";
        }
        if self.kept > 0 {
            text += "The kept keys did not exist at that time, or their versions have expired. To \
                     hide them behind delete markers, add --delete.\n";
        }
        if self.dry_run {
            text += &format!(
                "Nothing was changed.\nNext: repeat the command with --to '{}' and without --dry-run\n",
                self.to
            );
        } else if self.failed > 0 {
            text += &format!(
                "Next: remove the causes, and repeat the command with --to '{}'\n",
                self.to
            );
        }
        text
    }
}
