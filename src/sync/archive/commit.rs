//! A *commit*, which is one saved state of a cluster, and its name. This module performs no I/O.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;

use super::cipher::Blob;
use super::item::Item;

/// The start of the path of every commit.
pub(super) const COMMITS: &str = "archive/commits/";

/// The number of deleted buckets that a commit lists.
const DELETED_MAX: usize = 2_000;

/// The parts of a commit's path. Names sort by lineage and then by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitName {
    /// The series of commits that one cluster wrote under one key: its start time and the key's salt.
    pub lineage: String,
    /// The time at which the source had read everything in the commit.
    pub time: UnixMillis,
    /// The number of the commit's ancestors, plus one. A writer that fails can leave two with one number.
    pub sequence: u64,
    /// The first half of the file's SHA-256 hash, in hexadecimal.
    pub(super) digest: String,
}

impl CommitName {
    /// Parses a path.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let (lineage, name) = path.strip_prefix(COMMITS)?.split_once('/')?;
        let (sequence, rest) = name.split_once('-')?;
        let (time, digest) = rest.split_once('-')?;
        let (time, sequence) = (UnixMillis(time.parse().ok()?), sequence.parse().ok()?);
        let name = Self { lineage: lineage.to_owned(), time, sequence, digest: digest.to_owned() };
        (name.to_string() == path).then_some(name)
    }

    /// Returns the salt with which the passphrase yields the lineage's key.
    #[must_use]
    pub fn salt(&self) -> &str {
        self.lineage.split_once('-').map_or("", |it| it.1)
    }
}

impl fmt::Display for CommitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lineage, time, sequence, digest } = self;
        write!(f, "{COMMITS}{lineage}/{sequence:012}-{:013}-{digest}", time.0)
    }
}

/// A sorted list of items and deletions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The list of its blocks, each with its first key.
    pub(crate) table: Blob,
    pub(super) rows: u64,
}

/// An item that may have changed, and is not saved yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Work {
    /// A time before which the change did not happen.
    pub(crate) since: UnixMillis,
    /// Whether the data must be uploaded even if the archive has it.
    pub(crate) is_forced: bool,
    /// Whether the data is too large to be read together with that of other items.
    pub(crate) is_large: bool,
    /// The reason that the last attempt failed.
    pub(crate) error: Option<String>,
}

impl Work {
    /// The time of an item that has not changed, and only moves to another file.
    pub(crate) const NEVER: UnixMillis = UnixMillis(u64::MAX);

    /// Returns whether the archive may lack the item.
    pub(crate) fn is_change(&self) -> bool {
        self.since != Self::NEVER
    }
}

/// A bucket in a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedBucket {
    /// The start of the keys of its items. A lineage never uses a slot again.
    pub slot: u32,
    /// The bucket's ID at the source.
    pub(crate) id: BucketId,
    /// The name.
    pub name: String,
    /// The number of versions and entries.
    pub items: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The position from which the bucket has yet to be compared with the archive.
    pub(crate) scan: Option<Bytes>,
    /// Whether more items have failed than the queue holds, so that another scan is needed.
    pub(crate) has_gaps: bool,
    /// The reason that the commit lacks changes.
    pub problem: Option<String>,
    /// The time before which the commit has every acknowledged change.
    pub saved_until: UnixMillis,
    /// The time before which the parent commit has every acknowledged change.
    pub(crate) parent_until: UnixMillis,
    /// The checksum of the bucket's settings in the manifest.
    #[serde(default)]
    pub(crate) checksum: Option<u32>,
}

/// A function that returns the checksum of a bucket's present or last settings, if they are known.
pub(crate) type ChecksumOf<'a> = &'a dyn Fn(BucketId, &str) -> Option<u32>;

/// A bucket that was deleted. A restore of an earlier state needs its last restrictions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedBucket {
    pub(super) slot: u32,
    pub(super) name: String,
    /// The path of the last commit whose settings have the bucket.
    pub(super) commit: String,
}

/// One saved state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The path of the previous commit.
    pub(crate) parent: Option<String>,
    /// The time at which the source collected the marks of its nodes.
    pub collected: UnixMillis,
    /// The runs, oldest first. A later row replaces an earlier one with its key.
    pub(crate) runs: Vec<Run>,
    /// The settings, and the descriptions of the exact copies.
    pub manifest: Option<Blob>,
    /// The time before which the parent's settings were current.
    pub(crate) parent_settings_until: UnixMillis,
    /// The buckets, ordered by slot.
    pub buckets: Vec<ArchivedBucket>,
    /// The slots that only the parent has, each with the time before which the parent has every change.
    #[serde(default)]
    pub(crate) dropped: Vec<(u32, UnixMillis)>,
    /// The latest deletions, oldest first. The provider can keep their commits beyond the retention.
    #[serde(default)]
    pub(crate) deleted: Vec<DeletedBucket>,
    /// The existing buckets that have the name of a deleted one, and may be its restored form, with the checksums of
    /// their settings.
    #[serde(default)]
    pub(crate) namesakes: Vec<(BucketId, String, Option<u32>)>,
    pub(crate) next_slot: u32,
    /// The items that are not saved yet, by key.
    pub(crate) queue: Vec<(Bytes, Work)>,
    /// The key and the first pieces of a large item whose upload continues.
    pub(crate) transfer: Option<(Bytes, Item)>,
}

impl Commit {
    /// Returns the bucket with this name.
    #[must_use]
    pub fn bucket(&self, name: &str) -> Option<&ArchivedBucket> {
        self.buckets.iter().find(|it| it.name == name)
    }

    /// Returns the blobs of the manifest and of the runs' tables.
    #[must_use]
    pub fn lists(&self) -> Vec<Blob> {
        self.runs.iter().map(|it| &it.table).chain(&self.manifest).cloned().collect()
    }

    /// Lists a deletion if the parent has the bucket's `last` settings. Otherwise, no earlier deletion of that name
    /// may count as the last one.
    fn note_deletion(&mut self, (slot, name): (u32, &str), saved: Option<u32>, last: Option<u32>) {
        let Some(commit) = self.parent.clone() else { return };
        let deletion = DeletedBucket { slot, name: name.to_owned(), commit };
        if saved.is_none() || saved != last {
            self.deleted.retain(|it| it.name != name);
        } else if !self.deleted.contains(&deletion) {
            self.deleted.push(deletion);
        }
        self.deleted.drain(..self.deleted.len().saturating_sub(DELETED_MAX));
    }

    /// Lists the deleted buckets of `parent`, and the deleted namesakes, which have no slot unless the plan covers
    /// them. Then records the present checksums. `find` returns the existing bucket with a name.
    pub(crate) fn note_deletions(
        &mut self,
        parent: &Self,
        find: &dyn Fn(&str) -> Option<BucketId>,
        checksum_of: ChecksumOf<'_>,
    ) {
        for it in parent.buckets.iter().filter(|it| find(&it.name) != Some(it.id)) {
            // A bucket that is deleted during a round keeps its slot for one more commit.
            if self.deleted.iter().all(|known| known.slot != it.slot) {
                self.note_deletion((it.slot, &it.name), it.checksum, checksum_of(it.id, &it.name));
            }
        }
        for (id, name, saved) in parent.namesakes.iter().filter(|it| find(&it.1) != Some(it.0)) {
            if let Some(slot) = self.deleted.iter().rfind(|it| it.name == *name).map(|it| it.slot) {
                self.note_deletion((slot, name), *saved, checksum_of(*id, name));
            }
        }
        for it in &mut self.buckets {
            it.checksum = checksum_of(it.id, &it.name).filter(|_| find(&it.name) == Some(it.id));
        }
        let names = BTreeSet::from_iter(self.deleted.iter().map(|it| &it.name));
        let existing = names.into_iter().filter_map(|it| Some((find(it)?, it)));
        self.namesakes =
            existing.map(|(id, name)| (id, name.clone(), checksum_of(id, name))).collect();
    }

    /// Returns the index of the bucket with this slot.
    pub(crate) fn index_of(&self, slot: u32) -> Option<usize> {
        self.buckets.binary_search_by_key(&slot, |it| it.slot).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchivedBucket, BucketId, Commit, CommitName};

    #[test]
    fn a_deletion_names_the_last_commit_with_the_settings() {
        let path = |sequence: u64| format!("archive/commits/l/{sequence:012}-0000000000009-d");
        let (items, bytes, scan, has_gaps, problem, saved_until, parent_until) = <_>::default();
        let (slot, id, name) = (0, BucketId::from_bytes([1; 16]), "b".to_owned());
        let gone = ArchivedBucket {
            slot,
            id,
            name,
            items,
            bytes,
            scan,
            has_gaps,
            problem,
            saved_until,
            parent_until,
            checksum: Some(1),
        };
        let follow = |commit: &mut Commit, steps: &[(u64, Option<BucketId>, u32)]| {
            for (sequence, existing, checksum) in steps {
                let parent = commit.clone();
                commit.parent = Some(path(*sequence));
                commit.note_deletions(&parent, &|_| *existing, &|_, _| Some(*checksum));
            }
            commit.buckets.clear();
            Vec::from_iter(commit.deleted.iter().map(|it| it.commit.clone()))
        };
        let mut commit = Commit { buckets: vec![gone], ..Commit::default() };

        // Its settings have changed since the parent.
        assert_eq!(follow(&mut commit.clone(), &[(4, None, 2), (5, None, 2)]), [""; 0]);
        assert_eq!(follow(&mut commit, &[(4, None, 1), (5, None, 1)]), [path(4)]);
        // It is restored outside the plan, and deleted again.
        assert_eq!(follow(&mut commit.clone(), &[(6, Some(id), 2), (7, None, 3)]), [""; 0]);
        let again = [(6, Some(id), 2), (7, Some(id), 3), (8, None, 3), (9, None, 3)];
        assert_eq!(follow(&mut commit, &again), [path(4), path(8)]);
    }

    #[test]
    fn only_the_generated_spelling_is_a_name() {
        let path = "archive/commits/0000000000005-ab/000000000007-0000000000009-cd";

        let name = CommitName::parse(path).unwrap();

        assert_eq!((name.salt(), name.sequence, name.time.0), ("ab", 7, 9));
        assert_eq!(CommitName::parse(&path.replace("/000000000007", "/7")), None);
        assert!((0..path.len() - 2).all(|end| CommitName::parse(&path[..end]).is_none()));
    }
}
