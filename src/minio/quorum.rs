//! The agreement of the drives about the versions of a key.
//!
//! A drive can be stale, so it may lack a version or retain a deleted one. A version exists if as
//! many drives have it as a read needs. With fewer copies, it is *undecided* if the drives that cannot
//! be read could complete a write quorum, and otherwise a remnant that no client could see.

use std::cell::OnceCell;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::types::{SortSmall as _, SortedMap, SortedSet};

use crate::drives::{Drives, Set, path_of};
use crate::error::{DriveError, is_absence};
use crate::kms::StaticKey;
use crate::removal::MARKER;
use crate::xl_meta::{self, Contents, Record, legacy_record};

/// The location of one drive's shard of a version.
pub(crate) struct Shard {
    pub(crate) number: usize,
    /// The directory of the key.
    pub(crate) directory: PathBuf,
    /// The position in that directory's `xl.meta`, if the shard is there.
    pub(crate) inline: Option<Range<u64>>,
}

/// A version or a delete marker.
pub struct Version {
    /// The record that most drives have.
    pub(crate) record: Record,
    pub(crate) shards: Vec<Shard>,
    pub(crate) is_undecided: bool,
    pub(crate) spare: usize,
    /// The bucket and the key, joined by a slash.
    pub(crate) path: String,
    pub(crate) kms: Option<Arc<StaticKey>>,
}

impl Version {
    /// Returns the version ID, which is a UUID or `null`.
    #[must_use]
    pub fn id(&self) -> String {
        self.record.version_id()
    }

    /// Returns the modification time, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn modified(&self) -> u64 {
        self.record.modified / 1_000_000
    }

    /// Returns the number of drives that the version could lose if no drive of its set were missing
    /// or incomplete.
    #[must_use]
    pub const fn spare(&self) -> usize {
        self.spare
    }

    /// Returns whether the version is certain to be a delete marker.
    #[must_use]
    pub fn is_delete_marker(&self) -> bool {
        self.record.contents == Contents::DeleteMarker && !self.is_undecided
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Exists,
    Undecided,
    Remnant,
}

/// The answers of a set's drives about one version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Votes {
    /// The number of drives of the set.
    pub(crate) drives: usize,
    /// The number of drives that a read needs.
    pub(crate) needed: usize,
    pub(crate) copies: usize,
    /// The number of drives that are missing, damaged or incomplete.
    pub(crate) unknown: usize,
}

impl Votes {
    pub(crate) fn verdict(self) -> Verdict {
        let write_quorum = self.needed.max(self.drives / 2 + 1);
        match self.copies {
            copies if copies >= self.needed => Verdict::Exists,
            copies if copies + self.unknown >= write_quorum => Verdict::Undecided,
            _ => Verdict::Remnant,
        }
    }
}

/// Returns the records in the directory of a key, which may not exist.
fn records_in(directory: &Path) -> Result<Vec<Record>, DriveError> {
    let path = directory.join(xl_meta::FILE_NAME);
    match File::open(&path) {
        // A key can have the name of the file.
        Ok(file) => xl_meta::read(file).or_else(|it| path.is_dir().then(Vec::new).ok_or(it)),
        Err(error) if is_absence(&error) => {
            Ok(directory.join("xl.json").is_file().then(legacy_record).into_iter().collect())
        }
        Err(error) => Err(DriveError::at(&path, &error)),
    }
}

/// The copies of one version, each with the position of its drive in the set.
type Copies = Vec<(Record, usize)>;

/// Returns the record whose metadata most drives have, because a stale drive has older tags or locks.
fn most_common(copies: &Copies) -> Option<&Record> {
    let support = |one: &Record| copies.iter().filter(|it| it.0.metadata == one.metadata).count();
    let first = &copies.first()?.0;
    match support(first) * 2 > copies.len() {
        true => Some(first),
        false => copies.iter().map(|(record, _)| record).max_by_key(|record| support(record)),
    }
}

impl Drives {
    /// Returns the versions of a key, newest first. A key that does not exist has none.
    ///
    /// # Errors
    /// Returns an error if so many drives are unreadable that a version could be overlooked.
    pub fn versions(&self, bucket: &str, key: &str) -> Result<Vec<Version>, DriveError> {
        let Some(relative) = path_of(key) else { return Ok(Vec::new()) };
        let (relative, mut versions) = (Path::new(bucket).join(relative), Vec::new());
        let path = format!("{bucket}/{}", key.trim_end_matches('/'));
        for set in &self.sets {
            versions.extend(self.versions_in(set, &relative, &path)?);
        }
        versions.sort_small_by_key(|it| (std::cmp::Reverse(it.record.modified), it.is_undecided));
        // Another pool may have an overwritten `null` version, or a version that was being moved.
        let mut seen = SortedSet::new();
        versions.retain(|it| seen.insert(it.record.id) && !it.record.is_hidden());
        Ok(versions)
    }

    fn versions_in(
        &self,
        set: &Set,
        relative: &Path,
        path: &str,
    ) -> Result<Vec<Version>, DriveError> {
        let mut groups: SortedMap<([u8; 16], u64), Vec<Copies>> = SortedMap::new();
        let mut faults = Vec::new();
        for (index, drive) in set.drives.iter().enumerate() {
            let records = records_in(&drive.path.join(relative));
            faults.push(records.as_ref().err().cloned());
            for record in records.unwrap_or_default() {
                let variants = groups.entry((record.id, record.modified)).or_default();
                match variants.iter_mut().find(|it| it[0].0.contents == record.contents) {
                    Some(copies) => copies.push((record, index)),
                    None => variants.push(vec![(record, index)]),
                }
            }
        }
        // A drive is examined after the read, because it may have been erased in the meantime.
        let states = vec![OnceCell::new(); set.drives.len()];
        let is_lost = |it: usize| *states[it].get_or_init(|| !set.drives[it].is_complete());
        let is_unknown = |it: usize| faults[it].is_some() || is_lost(it);
        let count_without = |copies: &[(Record, usize)], counts: &dyn Fn(usize) -> bool| {
            let others = (0..set.drives.len()).filter(|it| copies.iter().all(|copy| copy.1 != *it));
            set.size - set.drives.len() + others.filter(|it| counts(*it)).count()
        };
        if let Some(fault) = faults.iter().flatten().next()
            && count_without(&[], &is_unknown) > set.size / 2
        {
            return Err(fault.clone());
        }
        let is_freed = || set.drives.iter().any(|it| it.path.join(relative).join(MARKER).is_file());
        let version = |copies: Copies| {
            let record = most_common(&copies)?.clone();
            let (needed, unknown) = (record.needed(set.size), count_without(&copies, &is_unknown));
            let verdict =
                Votes { drives: set.size, needed, copies: copies.len(), unknown }.verdict();
            let is_undecided = verdict == Verdict::Undecided && !is_freed();
            let shard = |(it, index): (Record, usize)| Shard {
                number: it.shard,
                directory: set.drives[index].path.join(relative),
                inline: it.inline,
            };
            (verdict == Verdict::Exists || is_undecided).then(|| Version {
                record,
                spare: (copies.len() + count_without(&copies, &is_lost)).saturating_sub(needed),
                shards: copies.into_iter().map(shard).collect(),
                is_undecided,
                path: path.to_owned(),
                kms: self.kms.clone(),
            })
        };
        Ok(groups.into_iter().flat_map(|(_, variants)| variants).filter_map(version).collect())
    }
}
