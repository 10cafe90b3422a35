//! The drives of one installation, and their erasure sets.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;

use quorate_base::types::{SortedMap, SortedSet, counted};

use crate::error::{DriveError, is_absence, unsupported};
use crate::kms::StaticKey;
use crate::message_pack::{decode, elements, field};
use crate::walk::DirectoryCache;
use crate::xl_meta::SET_DRIVES_MAX;

/// The directory in which MinIO stores its own metadata, at the top of every drive.
pub const METADATA_DIRECTORY: &str = ".minio.sys";
/// The file that identifies a drive, below [`METADATA_DIRECTORY`].
pub(crate) const FORMAT_FILE: &str = "format.json";
/// The file that exists while MinIO fills a replaced drive.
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
    /// Whether the drive may lack acknowledged writes for another reason than an outage.
    pub(crate) is_healing: bool,
}

impl Drive {
    pub(crate) fn is_mounted(&self) -> bool {
        self.path.join(METADATA_DIRECTORY).join(FORMAT_FILE).exists()
    }
}

/// An erasure set.
pub(crate) struct Set {
    /// The number of drives, including the missing ones.
    pub(crate) size: usize,
    pub(crate) drives: Vec<Drive>,
}

/// A stopped MinIO installation.
pub struct Drives {
    id: String,
    pub(crate) sets: Vec<Set>,
    pub(crate) kms: Option<Arc<StaticKey>>,
    pub(crate) root: Option<String>,
    pub(crate) directories: DirectoryCache,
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

/// Groups the drives into the sets of their pools, and returns the number of pools.
fn group(found: Vec<(PathBuf, Format)>) -> Result<(Vec<Set>, usize), DriveError> {
    let mut sets: SortedMap<Vec<String>, Vec<Drive>> = SortedMap::new();
    let (mut pools, mut seen) = (SortedSet::new(), SortedSet::new());
    for (path, Format { xl: Membership { this, sets: pool }, .. }) in found {
        if !seen.insert(this.clone()) {
            let problem = format!("'{}' is listed twice, or is a copy", path.display());
            return Err(DriveError::Unsupported(problem));
        }
        for set in &pool {
            let drives = sets.entry(set.clone()).or_default();
            let is_healing = path.join(METADATA_DIRECTORY).join(HEALING_FILE).exists();
            drives.extend(set.contains(&this).then(|| Drive { path: path.clone(), is_healing }));
        }
        pools.insert(pool);
    }
    let checked = sets.into_iter().map(|(members, drives)| {
        let (size, complete) = (members.len(), drives.iter().filter(|it| !it.is_healing).count());
        // With fewer drives, a key could exist although none of them has it.
        if complete * 2 >= size {
            return Ok(Set { size, drives });
        }
        Err(DriveError::Damaged(format!(
            "an erasure set has only {complete} of its {size} drives; list and mount all drives, \
             or migrate from the running servers"
        )))
    });
    Ok((checked.collect::<Result<_, _>>()?, pools.len()))
}

impl Drives {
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
        let (sets, pools) = group(found)?;
        let missing: usize = sets.iter().map(|set| set.size - set.drives.len()).sum();
        warnings.extend(
            (missing > 0).then(|| format!("MinIO lacks {}", counted(missing as u64, "drive"))),
        );
        let kms = secrets.kms_key.as_deref().map(StaticKey::parse).transpose()?.map(Arc::new);
        let (root, directories) = (secrets.root, DirectoryCache::default());
        let drives = Self { id, sets, kms, root, directories, warnings };
        drives.check_pools(pools).map(|()| drives)
    }

    /// Fails if MinIO has recorded more pools than were `found`.
    fn check_pools(&self, found: usize) -> Result<(), DriveError> {
        let file = self.read_own("pool.bin")?.unwrap_or_default();
        let Some(root) = decode(&mut file.get(4..).unwrap_or_default()) else { return Ok(()) };
        let is_drained = |pool| *field(field(pool, "dec"), "cmp") == rmpv::ValueRef::Boolean(true);
        let recorded = elements(field(&root, "pls")).iter().filter(|it| !is_drained(it)).count();
        match recorded <= found {
            true => Ok(()),
            false => Err(DriveError::Damaged(format!(
                "MinIO has {recorded} pools, but the directories belong to {found}; list all drives"
            ))),
        }
    }

    /// Confirms an answer that rests on missing files. A drive that was unmounted looks empty.
    ///
    /// # Errors
    /// Returns an error if so many drives have vanished that a key could be overlooked.
    pub fn check_mounted(&self) -> Result<(), DriveError> {
        let is_complete =
            |set: &Set| set.drives.iter().filter(|it| it.is_mounted()).count() * 2 >= set.size;
        let vanished =
            || DriveError::Io("too many of MinIO's drives have vanished; mount them".to_owned());
        self.sets.iter().all(is_complete).then_some(()).ok_or_else(vanished)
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
        self.check_mounted()?;
        let names = self.subdirectories(Path::new(""))?;
        let exists = |name: &&String| {
            self.sets.iter().any(|set| {
                let lacks = |drive: &&Drive| {
                    !drive.is_healing
                        && drive.is_mounted()
                        && fs::metadata(drive.path.join(name)).is_err_and(|it| is_absence(&it))
                };
                // The deletion of a bucket needs a majority, which a stale drive may have missed.
                let lacking = set.drives.iter().filter(lacks).count();
                lacking * 2 <= set.drives.len()
            })
        };
        let is_bucket = |name: &&String| !name.starts_with('.') && *name != "lost+found";
        Ok(names.iter().filter(is_bucket).filter(exists).cloned().collect())
    }
}
