//! The drives of one installation, and their erasure sets.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rmpv::ValueRef;
use serde::Deserialize;

use quorate_base::types::{SortedMap, SortedSet, counted};

use crate::error::{DriveError, is_absence, unsupported};
use crate::kms::StaticKey;
use crate::message_pack::{decode, elements, field};
use crate::walk::DirectoryCache;
use crate::xl_meta::{FILE_NAME, SET_DRIVES_MAX};

/// The directory in which MinIO stores its own metadata, at the top of every drive.
pub const METADATA_DIRECTORY: &str = ".minio.sys";
/// The directory in which RustFS stores its own metadata. It also serves drives that MinIO wrote.
pub const RUSTFS_DIRECTORY: &str = ".rustfs.sys";
/// The file that identifies a drive, below [`METADATA_DIRECTORY`].
pub(crate) const FORMAT_FILE: &str = "format.json";
/// The progress with which MinIO fills a replaced drive. Newer releases keep it after the end.
const HEALING_FILE: &str = "buckets/.healing.bin";
/// The suffix that replaces the final slash of a key.
pub(crate) const DIRECTORY_SUFFIX: &str = "__XLDIR__";
const FORMAT_BYTES_MAX: u64 = 1 << 20;

/// The secrets with which MinIO ran.
#[derive(Clone, Default)]
pub struct Secrets {
    /// The value of `MINIO_KMS_SECRET_KEY`.
    pub kms_key: Option<String>,
    /// The root user and its password, separated by a colon.
    pub root: Option<String>,
}

/// The contents of [`FORMAT_FILE`].
#[derive(Deserialize)]
pub(crate) struct Format {
    format: String,
    #[serde(default)]
    pub(crate) id: String,
    #[serde(default)]
    xl: Membership,
}

#[derive(Default, Deserialize)]
struct Membership {
    /// The UUID of this drive.
    this: String,
    /// The UUIDs of the drives of each set in this drive's pool.
    sets: Vec<Vec<String>>,
}

impl Format {
    pub(crate) fn read(drive: &Path) -> Result<Self, DriveError> {
        let (path, mut bytes) = (drive.join(METADATA_DIRECTORY).join(FORMAT_FILE), Vec::new());
        let read =
            File::open(&path).and_then(|it| it.take(FORMAT_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(|error| DriveError::at(&path, &error))?;
        Self::parse(&bytes)
            .ok_or_else(|| DriveError::Damaged(format!("'{}' is malformed", path.display())))
    }

    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let format: Self = serde_json::from_slice(bytes).ok()?;
        let Membership { this, sets } = &format.xl;
        let is_member = sets.iter().any(|set| set.contains(this))
            && sets.iter().all(|set| (1..=SET_DRIVES_MAX).contains(&set.len()));
        (is_member || format.format == "fs").then_some(format)
    }
}

pub(crate) struct Drive {
    pub(crate) path: PathBuf,
    uuid: String,
}

impl Drive {
    /// Returns whether the drive is in place now, and lacks no writes except those of its outages.
    /// A drive that was unmounted, erased or replaced looks empty.
    pub(crate) fn is_complete(&self) -> bool {
        let is_healed = match fs::read(self.path.join(METADATA_DIRECTORY).join(HEALING_FILE)) {
            Ok(file) => decode(&mut &file[..])
                .is_some_and(|it| *field(&it, "Finished") == ValueRef::Boolean(true)),
            Err(error) => is_absence(&error),
        };
        is_healed && Format::read(&self.path).is_ok_and(|it| it.xl.this == self.uuid)
    }
}

/// An erasure set.
pub(crate) struct Set {
    /// The number of drives, including the missing ones.
    pub(crate) size: usize,
    pub(crate) drives: Vec<Drive>,
    /// The UUID of the first drive of its pool.
    pool: String,
}

impl Set {
    pub(crate) fn paths(&self) -> Vec<&Path> {
        self.drives.iter().map(|drive| drive.path.as_path()).collect()
    }
}

/// A stopped MinIO installation.
pub struct Drives {
    id: String,
    pub(crate) sets: Vec<Set>,
    /// The listed directories that have lost their [`FORMAT_FILE`].
    pub(crate) strays: Vec<PathBuf>,
    pub(crate) kms: Option<Arc<StaticKey>>,
    pub(crate) root: Option<String>,
    pub(crate) directories: DirectoryCache,
    pub(crate) is_synced: AtomicBool,
    warnings: Vec<String>,
}

/// Returns the path of a key below its bucket, or `None` if MinIO cannot store the key.
pub(crate) fn path_of(key: &str) -> Option<String> {
    let name = key.strip_suffix('/').unwrap_or(key);
    let is_plain = |segment| !matches!(segment, "" | "." | "..");
    let is_valid =
        name.split('/').all(is_plain) && !key.contains('\0') && !key.ends_with(DIRECTORY_SUFFIX);
    is_valid.then(|| if name == key { key.to_owned() } else { format!("{name}{DIRECTORY_SUFFIX}") })
}

/// Returns whether MinIO lists a directory with this name as a bucket.
fn is_bucket_name(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    (3..=63).contains(&name.len())
        && name.chars().all(|it| is_plain(it) || ".-_:".contains(it))
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name != "minio"
}

/// Returns whether there is any object below `directory`.
fn has_objects(directory: &Path) -> bool {
    fs::read_dir(directory).into_iter().flatten().flatten().any(|it| {
        it.file_name() == FILE_NAME
            || (it.file_type().is_ok_and(|it| it.is_dir()) && has_objects(&it.path()))
    })
}

impl Drives {
    /// Groups the drives of the installation `id` into their sets, however few they are.
    pub(crate) fn assemble(paths: &[PathBuf], id: &str) -> Result<Self, DriveError> {
        let mut sets: SortedMap<Vec<String>, Set> = SortedMap::new();
        let (mut strays, mut seen) = (Vec::new(), SortedSet::new());
        for path in paths {
            let Some(Format { xl, .. }) = Format::read(path).ok().filter(|it| it.id == id) else {
                strays.push(path.clone());
                continue;
            };
            if !seen.insert(xl.this.clone()) {
                let problem = format!("'{}' is listed twice, or is a copy", path.display());
                return Err(DriveError::Unsupported(problem));
            }
            for members in &xl.sets {
                let pool = xl.sets.iter().flatten().next().cloned().unwrap_or_default();
                let empty = Set { size: members.len(), drives: Vec::new(), pool };
                let drives = &mut sets.entry(members.clone()).or_insert(empty).drives;
                let drive = || Drive { path: path.clone(), uuid: xl.this.clone() };
                drives.extend(members.contains(&xl.this).then(drive));
            }
        }
        let (id, sets) = (id.to_owned(), sets.into_iter().map(|(_, set)| set).collect());
        let (kms, root, directories, is_synced, warnings) = <_>::default();
        Ok(Self { id, sets, strays, kms, root, directories, is_synced, warnings })
    }

    /// Opens the installation on the drives at `paths`, in any order. Some of them may have failed.
    ///
    /// # Errors
    /// Returns an error if the paths are not the drives of one installation, or if so many drives
    /// are missing that keys could be overlooked.
    pub fn open(paths: &[PathBuf], secrets: Secrets) -> Result<Self, DriveError> {
        let (mut found, mut warnings) = (Vec::new(), Vec::new());
        for path in paths {
            match Format::read(path) {
                Ok(format) => found.push((path.clone(), format)),
                Err(error) => warnings.push(error.to_string()),
            }
        }
        let Some(id) = found.first().map(|(_, format)| format.id.clone()) else {
            let cause = warnings.first().map_or("", String::as_str);
            return Err(DriveError::Unsupported(format!("found no drive of MinIO: {cause}")));
        };
        if found.iter().any(|(_, format)| !matches!(format.format.as_str(), "xl" | "xl-single")) {
            return Err(unsupported(
                "the directory has the file system layout that MinIO used until 2022; migrate \
                 from the running server instead",
            ));
        }
        if let Some((path, _)) = found.iter().find(|(_, format)| format.id != id) {
            let problem = format!("'{}' belongs to another MinIO installation", path.display());
            return Err(DriveError::Unsupported(problem));
        }
        let kms = secrets.kms_key.as_deref().map(StaticKey::parse).transpose()?.map(Arc::new);
        let mut drives = Self { kms, root: secrets.root, warnings, ..Self::assemble(paths, &id)? };
        drives.check_mounted()?;
        let missing: usize = drives.sets.iter().map(|set| set.size - set.drives.len()).sum();
        drives.warnings.extend(
            (missing > 0).then(|| format!("MinIO lacks {}", counted(missing as u64, "drive"))),
        );
        match (drives.recorded_pools().unwrap_or_default().0, drives.count_pools(&|_| true)) {
            (active, found) if active <= found => Ok(drives),
            (active, found) => Err(DriveError::Damaged(format!(
                "MinIO has {active} pools, but the directories belong to {found}; list all drives"
            ))),
        }
    }

    /// Returns the number of pools that MinIO has recorded, without and with the decommissioned ones.
    /// MinIO does not heal this record, so it can be unreadable while all data is intact.
    fn recorded_pools(&self) -> Option<(usize, usize)> {
        let file = self.read_own("pool.bin").ok()?.unwrap_or_default();
        let root = decode(&mut file.get(4..).unwrap_or_default()).unwrap_or(ValueRef::Nil);
        let is_drained = |pool| *field(field(pool, "dec"), "cmp") == ValueRef::Boolean(true);
        let pools = elements(field(&root, "pls"));
        Some((pools.iter().filter(|it| !is_drained(it)).count(), pools.len()))
    }

    /// Returns the number of pools with a drive that `counts`.
    fn count_pools(&self, counts: &dyn Fn(&Path) -> bool) -> usize {
        let sets = self.sets.iter().filter(|set| set.paths().into_iter().any(counts));
        sets.map(|set| set.pool.as_str()).collect::<SortedSet<_>>().len()
    }

    /// Returns whether the number of pools is unknown, or a decommissioned pool may have been listed in
    /// place of an active one. Only its emptiness tells such a pool from the others.
    ///
    /// # Errors
    /// Returns an error if the list of buckets cannot be read.
    pub fn may_lack_pool(&self) -> Result<bool, DriveError> {
        let Some((active, all)) = self.recorded_pools() else { return Ok(true) };
        let mut trees = self.buckets()?;
        trees.push(format!("{METADATA_DIRECTORY}/config"));
        let is_used = |drive: &Path| trees.iter().any(|it| has_objects(&drive.join(it)));
        Ok(self.count_pools(&|_| true) < all && self.count_pools(&is_used) < active)
    }

    /// Confirms an answer that rests on missing files.
    ///
    /// # Errors
    /// Returns an error if so many drives are missing or incomplete that a key could be overlooked.
    pub fn check_mounted(&self) -> Result<(), DriveError> {
        for Set { size, drives, .. } in &self.sets {
            let needed = size.div_ceil(2);
            let complete = drives.iter().filter(|it| it.is_complete()).take(needed).count();
            if complete < needed {
                return Err(DriveError::Damaged(format!(
                    "an erasure set has only {complete} of its {size} drives; list and mount all \
                     drives, or migrate from the running servers"
                )));
            }
        }
        Ok(())
    }

    /// Returns the number of drives that the worst set lacks now, and how many of those are `usable`
    /// although MinIO's data is gone or incomplete.
    #[must_use]
    pub fn losses(&self, usable: &dyn Fn(&Path) -> bool) -> (usize, usize) {
        // Nothing tells to which set a stray directory belonged.
        let strays = self.strays.iter().filter(|it| usable(it)).count();
        let of_set = |set: &Set| {
            let lost: Vec<_> = set.drives.iter().filter(|it| !it.is_complete()).collect();
            let missing = set.size - set.drives.len();
            let replaced = lost.iter().filter(|it| usable(&it.path)).count();
            (missing + lost.len(), missing.min(strays) + replaced)
        };
        self.sets.iter().map(of_set).max().unwrap_or_default()
    }

    /// Returns the deployment ID, which identifies the installation.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the faults of drives, for which the other drives compensate.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Iterates over the drives that are present.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.sets.iter().flat_map(|set| &set.drives).map(|drive| drive.path.as_path())
    }

    /// Returns the names of the buckets, in ascending order.
    ///
    /// # Errors
    /// Returns an error if too few drives can be listed.
    pub fn buckets(&self) -> Result<Vec<String>, DriveError> {
        let names = self.subdirectories(Path::new(""))?;
        let exists = |name: &&String| {
            self.sets.iter().any(|set| {
                let lacks = |drive: &&Drive| {
                    fs::metadata(drive.path.join(name)).is_err_and(|it| is_absence(&it))
                        && drive.is_complete()
                };
                // The deletion of a bucket needs a majority, which a stale drive may have missed.
                let lacking = set.drives.iter().filter(lacks).count();
                lacking * 2 <= set.drives.len()
            })
        };
        let buckets =
            names.iter().filter(|it| is_bucket_name(it)).filter(exists).cloned().collect();
        self.check_mounted().map(|()| buckets)
    }
}
