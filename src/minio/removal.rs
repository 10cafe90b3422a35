//! The sweep over MinIO's files. It removes those that a version accounts for, or only passes over
//! them, and reports all others as leftovers.
//!
//! # Invariants
//! 1. An `xl.meta` is removed only if a read quorum has each object in it, or a later version with
//!    the same ID. A part is removed only if the record of such an object names it.
//! 2. No link is followed.
//! 3. A removal can be repeated after a crash. It renames a key's `xl.meta` to [`MARKER`] on every
//!    drive, removes the parts, and then removes the markers, whose records need no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use crate::drives::{DIRECTORY_SUFFIX, Drives, FORMAT_FILE, Format, METADATA_DIRECTORY, path_of};
use crate::error::{DriveError, is_absence};
use crate::own_files::{OwnFile, key_of_file};
use crate::xl_meta::{self, BACKUP_NAME, Contents, FILE_NAME, Record, is_uuid, uuid};

/// The name of an `xl.meta` whose removal has begun.
pub(crate) const MARKER: &str = "xl.meta.quorate-removal";

/// A receiver of the path and the size of each file that stays.
pub type Report<'a> = &'a mut dyn FnMut(&Path, u64);

/// Some drives of an erasure set, with one bit for each.
type Mask = u32;
/// The files that versions account for, by their paths below the drives.
type Accounted = BTreeMap<OsString, Mask>;
type Listing = BTreeMap<OsString, Entry>;

/// The drives on which a name exists.
#[derive(Clone, Copy, Default)]
struct Entry {
    directories: Mask,
    files: Mask,
    /// The drives on which it is a link or a special file.
    others: Mask,
}

/// The rule by which the files in a tree are accounted for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Bucket,
    Metadata,
    /// No file is accounted for.
    Foreign,
}

fn unless_absent(path: &Path, result: io::Result<()>) -> Result<(), DriveError> {
    result.or_else(
        |error| if is_absence(&error) { Ok(()) } else { Err(DriveError::at(path, &error)) },
    )
}

/// A pass over the drives of one erasure set.
struct Sweep<'a> {
    roots: Vec<&'a Path>,
    /// The size of the set, including the missing drives.
    size: usize,
    /// The drives whose files can be accounted for. The others only vote.
    cleaned: Mask,
    removes: bool,
    /// Whether the other files of a key are accounted for if some of its files are not.
    splits: bool,
    /// The time from which a change has not been verified.
    compared: Option<SystemTime>,
    has_found_change: bool,
    report: Report<'a>,
}

impl<'a> Sweep<'a> {
    fn new(roots: Vec<&'a Path>, size: usize, report: Report<'a>) -> Self {
        let (cleaned, (removes, compared, has_found_change)) = (Mask::MAX, <_>::default());
        Self { roots, size, cleaned, removes, splits: true, compared, has_found_change, report }
    }

    /// Returns the bit of each of `drives`, and the path of `relative` on that drive.
    fn paths(&self, relative: &Path, drives: Mask) -> Vec<(Mask, PathBuf)> {
        let roots = (0..Mask::BITS).map(|index| 1 << index).zip(&self.roots);
        roots.filter(|it| drives & it.0 != 0).map(|(bit, it)| (bit, it.join(relative))).collect()
    }

    /// Merges a directory of several drives. One that cannot be read is a leftover.
    fn list(&mut self, relative: &Path, drives: Mask) -> Listing {
        let mut listing = Listing::new();
        for (bit, directory) in self.paths(relative, drives) {
            let mut add = |found: io::Result<fs::DirEntry>| {
                let (kind, name) = found.and_then(|it| Ok((it.file_type()?, it.file_name())))?;
                let entry = listing.entry(name).or_default();
                match (kind.is_dir(), kind.is_file()) {
                    (true, _) => entry.directories |= bit,
                    (_, true) => entry.files |= bit,
                    _ => entry.others |= bit,
                }
                Ok(())
            };
            let listed = fs::read_dir(&directory).and_then(|mut it| it.try_for_each(&mut add));
            if listed.is_err_and(|it| it.kind() != io::ErrorKind::NotFound) {
                (self.report)(&directory, 0);
            }
        }
        listing
    }

    /// Returns whether a file was written after the comparison on any of `drives`.
    fn is_changed(&mut self, relative: &Path, drives: Mask) -> bool {
        let time = |path: &Path| fs::symlink_metadata(path).ok()?.modified().ok();
        let is_changed = self.compared.is_some()
            && self.paths(relative, drives).iter().any(|it| time(&it.1) >= self.compared);
        self.has_found_change |= is_changed;
        is_changed
    }

    fn unlink(&self, relative: &Path, drives: Mask) -> Result<(), DriveError> {
        let paths = self.paths(relative, if self.removes { drives & self.cleaned } else { 0 });
        paths.iter().try_for_each(|(_, path)| unless_absent(path, fs::remove_file(path)))
    }

    /// Removes a directory wherever it is empty.
    fn prune(&self, relative: &Path, drives: Mask) {
        let paths = self.paths(relative, if self.removes { drives & self.cleaned } else { 0 });
        paths.iter().for_each(|(_, path)| drop(fs::remove_dir(path)));
    }

    /// Returns the records of a key that are accounted for, and the drives whose `xl.meta` has
    /// another object. A damaged file has no records.
    fn judge(&self, relative: &Path, [stored, marked]: [Mask; 2]) -> (Vec<Record>, Mask) {
        let read = |name: &str, drives: Mask| {
            let records = |path| xl_meta::read(File::open(path).ok()?).ok();
            let files = self.paths(&relative.join(name), drives).into_iter();
            files.flat_map(move |(bit, it)| {
                records(it).into_iter().flatten().map(move |it| (it, bit))
            })
        };
        let mut copies: BTreeMap<_, Vec<(Record, Mask)>> = BTreeMap::new();
        let unanimous = read(MARKER, marked).map(|(record, _)| (record, Mask::MAX));
        for (record, bit) in read(FILE_NAME, stored).chain(unanimous) {
            let variants = copies.entry((record.id, record.modified)).or_default();
            match variants.iter_mut().find(|it| it.0.contents == record.contents) {
                Some((_, drives)) => *drives |= bit,
                None => variants.push((record, bit)),
            }
        }
        let (mut records, mut doubtful) = (Vec::<Record>::new(), 0);
        // The latest record with each ID comes first.
        for (record, drives) in copies.into_values().rev().flatten() {
            let is_replaced = records
                .last()
                .is_some_and(|it| it.id == record.id && it.modified > record.modified);
            let exists = drives.count_ones() as usize >= record.needed(self.size);
            match record.contents {
                Contents::Legacy => doubtful |= drives,
                _ if exists || is_replaced => records.push(record),
                Contents::DeleteMarker => {}
                Contents::Object(_) => doubtful |= drives,
            }
        }
        (records, doubtful)
    }

    /// Accounts for the files of the key whose directory has this `listing`, and removes them if
    /// the sweep does that.
    fn key(&mut self, relative: &Path, listing: &Listing) -> Result<Accounted, DriveError> {
        let entry = |name: &str| listing.get(OsStr::new(name)).copied().unwrap_or_default();
        let (stored, marked) = (entry(FILE_NAME).files, entry(MARKER).files);
        let (file, marker) = (relative.join(FILE_NAME), relative.join(MARKER));
        if stored | marked == 0 || entry(MARKER).directories != 0 || self.is_changed(&file, stored)
        {
            return Ok(Accounted::new());
        }
        let (records, doubtful) = self.judge(relative, [stored, marked]);
        if (records.is_empty() && marked == 0) || (doubtful != 0 && !self.splits) {
            return Ok(Accounted::new());
        }
        let data = listing.iter().filter(|(name, _)| name.to_str().is_some_and(is_uuid));
        let mut accounted = Accounted::new();
        let mut add = |path: PathBuf, drives| accounted.insert(path.into_os_string(), drives);
        add(relative.join(BACKUP_NAME), entry(BACKUP_NAME).files);
        for (name, entry) in data.clone() {
            add(relative.join(name).join(BACKUP_NAME), entry.directories);
        }
        for record in &records {
            let Contents::Object(layout) = &record.contents else { continue };
            let name = uuid(layout.directory);
            for part in &layout.parts {
                add(
                    relative.join(format!("{name}/part.{}", part.number)),
                    entry(&name).directories,
                );
            }
        }
        let settled = stored & !doubtful;
        for (_, path) in self.paths(&file, if self.removes { settled & self.cleaned } else { 0 }) {
            unless_absent(&path, fs::rename(&path, path.with_file_name(MARKER)))?;
        }
        accounted.iter().try_for_each(|(path, drives)| self.unlink(path.as_ref(), *drives))?;
        data.for_each(|(name, entry)| self.prune(&relative.join(name), entry.directories));
        self.unlink(&marker, settled | marked)?;
        accounted.extend([(file.into(), settled), (marker.into(), marked)]);
        Ok(accounted)
    }

    /// Accounts for a file below [`METADATA_DIRECTORY`], and returns the drives on which it did.
    fn own_file(&mut self, relative: &Path, drives: Mask) -> Result<Mask, DriveError> {
        let name = relative.strip_prefix(METADATA_DIRECTORY).ok().and_then(Path::to_str);
        match name.map(|it| OwnFile::of(key_of_file(it))) {
            // This file identifies the drive for a repetition, so the caller removes it last.
            _ if name == Some(FORMAT_FILE) => Ok(drives),
            Some(OwnFile::Migrated) if self.is_changed(relative, drives) => Ok(0),
            Some(OwnFile::Migrated | OwnFile::Harmless | OwnFile::TemporaryCredential) => {
                self.unlink(relative, drives).map(|()| drives)
            }
            _ => Ok(0),
        }
    }

    /// Sweeps a file or a tree. `outer` has the files of the keys in the two directories above it.
    fn entry(
        &mut self,
        (relative, entry): (&Path, Entry),
        scope: Scope,
        outer: [&Accounted; 2],
    ) -> Result<(), DriveError> {
        let accounted = match scope {
            Scope::Metadata if entry.files != 0 => self.own_file(relative, entry.files)?,
            _ => outer.iter().filter_map(|it| it.get(relative.as_os_str())).fold(0, |a, b| a | b),
        };
        let remaining = (entry.files & !(accounted & self.cleaned)) | entry.others;
        for (_, path) in self.paths(relative, remaining) {
            if let Ok(metadata) = fs::symlink_metadata(&path) {
                (self.report)(&path, metadata.len());
            }
        }
        if entry.directories == 0 {
            return Ok(());
        }
        let listing = self.list(relative, entry.directories);
        let inner = match scope {
            Scope::Bucket if is_listed(relative) => self.key(relative, &listing)?,
            _ => Accounted::new(),
        };
        for (name, child) in listing {
            self.entry((&relative.join(name), child), scope, [&inner, outer[0]])?;
        }
        self.prune(relative, if scope == Scope::Foreign { 0 } else { entry.directories });
        Ok(())
    }

    /// Sweeps those entries at the top of the drives for which `scope_of` returns a scope.
    fn run(&mut self, scope_of: &dyn Fn(&str) -> Option<Scope>) -> Result<(), DriveError> {
        let (mut ignore, none) = (|_: &Path, _| {}, Accounted::new());
        // A drive that has failed has no files to report.
        let listing = Sweep::new(self.roots.clone(), 0, &mut ignore).list(Path::new(""), Mask::MAX);
        for (name, entry) in listing {
            if let Some(scope) = scope_of(&name.to_string_lossy()) {
                self.entry((name.as_ref(), entry), scope, [&none; 2])?;
            }
        }
        Ok(())
    }
}

/// Returns whether a directory, which starts with its bucket, belongs to a key that a walk can find.
fn is_listed(relative: &Path) -> bool {
    let path = relative.to_str().and_then(|it| it.split_once('/'));
    let name = path.map(|(_, it)| it.strip_suffix(DIRECTORY_SUFFIX).unwrap_or(it));
    name.is_some_and(|it| !it.ends_with('/') && path_of(it).is_some())
}

/// The extent of the removal at the end of a takeover.
pub struct Cleanup<'a> {
    /// The name of Quorate's directory. A drive without it is not changed.
    pub own_directory: &'a str,
    /// The buckets that were verified.
    pub buckets: &'a [String],
    /// Whether [`METADATA_DIRECTORY`] stays, because other buckets do.
    pub keeps_metadata: bool,
    /// The start of the comparison. A key that was written since then stays.
    pub compared: SystemTime,
}

/// Returns the scope of an entry at the top of a drive, unless it is one of `buckets` or not MinIO's
/// concern.
fn outside(name: &str, buckets: &BTreeSet<String>, own_directory: &str) -> Option<Scope> {
    let is_skipped = buckets.contains(name) || [own_directory, "lost+found"].contains(&name);
    (!is_skipped).then_some(if name == METADATA_DIRECTORY {
        Scope::Metadata
    } else {
        Scope::Foreign
    })
}

impl Drives {
    /// Sweeps all drives, and returns whether a file has changed since the comparison.
    fn sweep(
        &self,
        (cleanup, removes): (Option<&Cleanup<'_>>, bool),
        scope_of: &dyn Fn(&str) -> Option<Scope>,
        report: Report<'_>,
    ) -> Result<bool, DriveError> {
        let mut has_found_change = false;
        for set in &self.sets {
            let mut sweep = Sweep::new(set.paths(), set.size, report);
            if let Some(cleanup) = cleanup {
                let own = sweep.paths(cleanup.own_directory.as_ref(), Mask::MAX);
                sweep.cleaned = own.iter().filter(|it| it.1.is_dir()).map(|it| it.0).sum();
                (sweep.removes, sweep.compared) = (removes, Some(cleanup.compared));
            }
            sweep.run(scope_of)?;
            has_found_change |= sweep.has_found_change;
        }
        for stray in &self.strays {
            Sweep::new(vec![stray], 1, report).run(&|it| scope_of(it).map(|_| Scope::Foreign))?;
        }
        Ok(has_found_change)
    }

    /// Reports the files that a removal would leave in `bucket`. The empty name stands for everything
    /// outside the buckets and `own_directory`.
    ///
    /// # Errors
    /// Returns an error if too few drives can be listed.
    pub fn leftovers(
        &self,
        bucket: &str,
        own_directory: &str,
        report: Report<'_>,
    ) -> Result<(), DriveError> {
        let buckets = if bucket.is_empty() { self.buckets()? } else { Vec::new() };
        let buckets = BTreeSet::from_iter(buckets);
        let scope_of = |name: &str| match bucket {
            "" => outside(name, &buckets, own_directory),
            _ => (name == bucket).then_some(Scope::Bucket),
        };
        self.sweep((None, false), &scope_of, report)?;
        self.check_mounted()
    }

    /// Makes the entry of Quorate's directory durable, because it is about to hold the only copy.
    fn sync_once(&self) -> Result<(), DriveError> {
        if !self.is_synced.load(Ordering::Acquire) {
            let all = self.paths().chain(self.strays.iter().map(PathBuf::as_path));
            for drive in all.filter(|it| fs::read_dir(it).is_ok()) {
                unless_absent(drive, File::open(drive).and_then(|it| it.sync_all()))?;
            }
            self.is_synced.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Removes the files of a key whose versions were verified.
    ///
    /// # Errors
    /// Returns an error if a file cannot be removed.
    pub fn remove(&self, bucket: &str, key: &str) -> Result<(), DriveError> {
        let Some(relative) = path_of(key) else { return Ok(()) };
        let (relative, mut ignore) = (Path::new(bucket).join(relative), |_: &Path, _| {});
        self.sync_once()?;
        for set in &self.sets {
            let mut sweep = Sweep::new(set.paths(), set.size, &mut ignore);
            // While the source is still read, the remains of a key could look like a damaged key.
            (sweep.removes, sweep.splits) = (true, false);
            let is_real = |path: &Path| fs::symlink_metadata(path).is_ok_and(|it| it.is_dir());
            let depth = relative.iter().count();
            let paths = sweep.paths(&relative, Mask::MAX).into_iter();
            let real = paths.filter(|(_, path)| path.ancestors().take(depth).all(is_real));
            let drives = real.map(|(bit, _)| bit).sum();
            let listing = sweep.list(&relative, drives);
            sweep.key(&relative, &listing)?;
            sweep.prune(&relative, drives);
        }
        self.note_removal(&relative);
        Ok(())
    }
}

/// Removes the files that are accounted for from those of `paths` that are drives of the
/// installation `id`, and reports the others. The call can be repeated.
///
/// # Errors
/// Returns an error if a file cannot be removed.
pub fn remove_installation(
    paths: &[PathBuf],
    id: &str,
    cleanup: &Cleanup<'_>,
    report: Report<'_>,
) -> Result<(), DriveError> {
    let drives = Drives::assemble(paths, id)?;
    drives.sync_once()?;
    let mut buckets: BTreeSet<String> = cleanup.buckets.iter().cloned().collect();
    let verified = |name: &str| buckets.contains(name).then_some(Scope::Bucket);
    let metadata = |name: &str| (name == METADATA_DIRECTORY).then_some(Scope::Metadata);
    // If MinIO has run again, it needs its metadata to serve what it wrote.
    let has_run = drives.sweep((Some(cleanup), true), &verified, report)?
        || drives.sweep((Some(cleanup), false), &metadata, &mut |_, _| {})?;
    if cleanup.keeps_metadata {
        buckets.extend(drives.buckets().unwrap_or_default());
    }
    let removes = !cleanup.keeps_metadata && !has_run;
    let rest = |name: &str| {
        let scope = outside(name, &buckets, cleanup.own_directory);
        scope.map(|it| if has_run { Scope::Foreign } else { it })
    };
    drives.sweep((Some(cleanup), removes), &rest, report)?;
    for drive in paths.iter().filter(|it| removes && it.join(cleanup.own_directory).is_dir()) {
        let directory = drive.join(METADATA_DIRECTORY);
        if Format::read(drive).is_ok_and(|it| it.id == id) && !directory.is_symlink() {
            unless_absent(&directory, fs::remove_file(directory.join(FORMAT_FILE)))?;
        }
        drop(fs::remove_dir(directory));
    }
    Ok(())
}
