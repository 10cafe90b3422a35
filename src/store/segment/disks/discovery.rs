//! Disk discovery. It determines which disk each configured directory holds.
//!
//! A disk is identified by the *label* file in its directory, so it is recognized at any mount
//! point. An unmounted disk leaves an empty directory behind. An empty directory is therefore
//! initialized as a new disk only if it has never held a disk and no disk is missing.

use std::sync::Arc;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::DisksDependencies;
use super::drain::UNFLAGGED_KEY;
use super::roster::{self, Entry, Role, Roster};
use crate::disk::{Create, DISK_LABEL_FILE, Disk};
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family};
use crate::segment::SegmentNumber;
use crate::segment::summary::summarized_segment;
use quorate_base::codec::TextSyntax;
use quorate_base::env::{blocking, log};
use quorate_base::types::{DiskId, SortSmall, SortedMap};

pub(super) const LABEL_FILE: &str = DISK_LABEL_FILE;
const LABEL_TEMP_FILE: &str = "disk.json.new";
/// A file that is created and removed to check that the directory is writable.
pub(super) const PROBE_FILE: &str = "probe";

const FORMAT: u16 = 1;
/// Maximum bytes read from a label file. A valid label is much smaller.
const LABEL_BYTES_MAX: usize = 4096;

/// The label that identifies a disk. It is stored as JSON so that operators can read it.
#[derive(Serialize, Deserialize)]
pub(super) struct Label {
    format: u16,
    pub(super) disk: DiskId,
    /// The id of the data directory whose metadata store holds this disk's index.
    data_folder: DiskId,
}

/// The contents of a configured directory.
pub(super) enum DirectoryContents {
    /// A disk that is in the roster, which is the node's stored list of disks.
    Known(DiskId, Arc<dyn Disk>),
    /// The directory is empty.
    Blank(Arc<dyn Disk>),
    /// The directory is unusable for the given reason.
    Unusable(String),
}

/// A disk in the roster, with the result of looking for it.
pub(super) struct DiscoveredDisk {
    pub(super) id: DiskId,
    pub(super) entry: Entry,
    /// The disk's open directory, or the reason why the disk was not found.
    pub(super) found: Result<Arc<dyn Disk>, String>,
}

/// The result of disk discovery at startup.
pub(super) struct Discovery {
    pub(super) disks: Vec<DiscoveredDisk>,
    /// Unused directories, each with the reason why it is unused. The directory of a missing disk
    /// is not included.
    pub(super) unused: SortedMap<String, String>,
}

/// Examines every configured directory, initializes new disks and updates the roster.
pub(super) async fn discover(
    dependencies: &Arc<DisksDependencies>,
    roster: Roster,
) -> Result<Discovery, StoreError> {
    // Listing a full hard disk takes seconds, so all disks are listed at the same time.
    let examinations = dependencies.folders.others().map(|name| {
        let (shared, name, roster) = (Arc::clone(dependencies), name.clone(), roster.clone());
        blocking(&dependencies.tasks, move || examine(&shared, &name, &roster))
    });
    let examinations: Vec<_> = examinations.collect();
    let contents: Option<Vec<_>> = join_all(examinations).await.into_iter().collect();
    let (shared, contents) = (Arc::clone(dependencies), contents.ok_or(StoreError::Stopping)?);
    let discovered =
        blocking(&dependencies.tasks, move || update_roster(&shared, roster, contents));
    discovered.await.unwrap_or(Err(StoreError::Stopping))
}

/// Matches the roster with the `contents` of the configured directories. Blocks the calling thread.
fn update_roster(
    dependencies: &DisksDependencies,
    mut roster: Roster,
    contents: Vec<DirectoryContents>,
) -> Result<Discovery, StoreError> {
    let mut changes = Batch::new();
    // If the roster is empty after this start, no later step would clear this flag.
    changes.delete(Family::Local, UNFLAGGED_KEY);
    let home = home(dependencies, roster.remove(&dependencies.home_id), &mut changes)?;
    let (mut disks, mut others) = (vec![home], SortedMap::new());
    for (name, contents) in dependencies.folders.others().zip(contents) {
        match contents {
            DirectoryContents::Known(id, directory) => {
                if let Some(duplicate) = disks.iter().find(|disk| disk.id == id) {
                    return Err(duplicate_disk_error(&duplicate.entry.directory, name));
                }
                let role = roster.get(&id).map_or(Role::InUse, |entry| entry.role);
                let entry = Entry { directory: name.clone(), role };
                roster::put(id, &entry, &mut changes)?;
                disks.push(DiscoveredDisk { id, entry, found: Ok(directory) });
            }
            other => drop(others.insert(name.clone(), other)),
        }
    }
    roster.retain(|id, _| disks.iter().all(|disk| disk.id != *id));
    disks.extend(missing_disks(dependencies, roster, &mut others, &mut changes));
    let is_missing = |disk: &&DiscoveredDisk| disk.found.is_err() && disk.entry.role == Role::InUse;
    let missing = disks.iter().find(is_missing).map(|disk| disk.entry.directory.clone());
    let mut unused = SortedMap::new();
    for (name, found) in others {
        let initialized = match (found, &missing) {
            (DirectoryContents::Blank(directory), None) => {
                initialize_disk(dependencies, &name, directory, &mut changes)
                    .map_err(|error| error.to_string())
            }
            (DirectoryContents::Unusable(reason), _) => Err(reason),
            (_, missing) => Err(format!(
                "the directory is empty and may be the mount point of the missing disk {}",
                missing.as_deref().unwrap_or_default()
            )),
        };
        match initialized {
            Ok(disk) => disks.push(disk),
            Err(reason) => drop(unused.insert(name, reason)),
        }
    }
    dependencies.meta.write(&[changes], Durability::Synced)?;
    Ok(Discovery { disks, unused })
}

/// Returns the disk of the data directory, which is never missing.
fn home(
    dependencies: &DisksDependencies,
    known: Option<Entry>,
    changes: &mut Batch,
) -> Result<DiscoveredDisk, StoreError> {
    let (id, directories) = (dependencies.home_id, &dependencies.folders);
    let mut role = known.map_or(Role::InUse, |entry| entry.role);
    if role == Role::Retired {
        // A crash may have interrupted the retirement before the segments were removed.
        remove_segments(&*dependencies.home)?;
    }
    let is_only_disk = directories.others().next().is_none();
    if is_only_disk || (role == Role::Retired && !directories.accepts_extents(&directories.home)) {
        role = Role::InUse;
        roster::remove(id, changes);
    }
    let entry = Entry { directory: directories.home.clone(), role };
    Ok(DiscoveredDisk { id, entry, found: Ok(Arc::clone(&dependencies.home)) })
}

/// Returns the disks that were not found in any directory, and removes their last known directories
/// from `others`.
fn missing_disks(
    dependencies: &DisksDependencies,
    roster: Roster,
    others: &mut SortedMap<String, DirectoryContents>,
    changes: &mut Batch,
) -> Vec<DiscoveredDisk> {
    let mut entries: Vec<(DiskId, Entry)> = roster.into_iter().collect();
    // If two disks shared a directory, the one in use is the more recent, so it is matched first.
    entries.sort_small_by_key(|(_, entry)| entry.role);
    let mut disks = Vec::new();
    for (id, entry) in entries {
        let reason = match others.remove(&entry.directory) {
            Some(DirectoryContents::Unusable(reason)) => reason,
            Some(_) => "the disk's directory is empty; check that the disk is mounted".to_owned(),
            None if entry.role == Role::Retired => {
                roster::remove(id, changes);
                continue;
            }
            None if dependencies.folders.accepts_extents(&entry.directory) => {
                "the directory now holds a different disk".to_owned()
            }
            None => "the disk was not found in any directory of node.disks".to_owned(),
        };
        disks.push(DiscoveredDisk { id, entry, found: Err(reason) });
    }
    disks
}

fn duplicate_disk_error(one: &str, other: &str) -> StoreError {
    let reason = format!(
        "it holds the same disk as {one}, or a copy of that disk; list only one of them in \
         node.disks"
    );
    StoreError::Io { action: "use", path: other.into(), reason }
}

/// Determines the contents of the directory `name` without writing to it. Blocks the calling
/// thread.
pub(super) fn examine(
    dependencies: &DisksDependencies,
    name: &str,
    roster: &Roster,
) -> DirectoryContents {
    let examined = dependencies.mounts.open(name).and_then(|directory| {
        let files = directory.list()?;
        let is_labelled = files.iter().any(|file| file == LABEL_FILE);
        let label = is_labelled.then(|| read_label(&*directory)).transpose()?;
        let is_bookkeeping_file =
            |file: &&String| [LABEL_FILE, LABEL_TEMP_FILE, PROBE_FILE].contains(&file.as_str());
        Ok(match (label, files.iter().find(|file| !is_bookkeeping_file(file))) {
            (Some(label), _) if label.data_folder != dependencies.home_id => {
                DirectoryContents::Unusable(
                    "the directory holds a disk of another node, or of a data directory that has \
                 since been emptied"
                        .into(),
                )
            }
            (Some(label), _) if roster.contains_key(&label.disk) => {
                DirectoryContents::Known(label.disk, directory)
            }
            (Some(_), Some(_)) => DirectoryContents::Unusable(
                "the directory holds a disk that this node no longer uses".into(),
            ),
            (None, Some(file)) => DirectoryContents::Unusable(format!(
                "the directory has no {LABEL_FILE} but contains other files, such as {file}"
            )),
            (_, None) => DirectoryContents::Blank(directory),
        })
    });
    examined.unwrap_or_else(|error| DirectoryContents::Unusable(error.to_string()))
}

/// Reads the label file of a directory. Blocks the calling thread.
pub(super) fn read_label(directory: &dyn Disk) -> Result<Label, StoreError> {
    let bytes = directory.open(LABEL_FILE, Create::MustExist)?.read_new(0, LABEL_BYTES_MAX)?;
    TextSyntax::Json.verify(&bytes).map_err(|error| corruption_error(&error))?;
    let label: Label = serde_json::from_slice(&bytes).map_err(|error| corruption_error(&error))?;
    match label.format {
        FORMAT => Ok(label),
        other => Err(corruption_error(&format!(
            "label format {other} was written by a newer release; upgrade this node"
        ))),
    }
}

fn corruption_error(reason: &dyn std::fmt::Display) -> StoreError {
    StoreError::Damaged { path: LABEL_FILE.into(), reason: reason.to_string() }
}

/// Initializes a directory without segments as a new disk. The disk joins the roster when `changes`
/// is written, and until then the directory still counts as empty. Blocks the calling thread.
pub(super) fn initialize_disk(
    dependencies: &DisksDependencies,
    name: &str,
    directory: Arc<dyn Disk>,
    changes: &mut Batch,
) -> Result<DiscoveredDisk, StoreError> {
    let id = DiskId::from_bytes(dependencies.entropy.next_id());
    let label = Label { format: FORMAT, disk: id, data_folder: dependencies.home_id };
    let json = serde_json::to_string_pretty(&label).map_err(|error| corruption_error(&error))?;
    let json = TextSyntax::Json.add_checksum(&json);
    let file = directory.open(LABEL_TEMP_FILE, Create::IfMissing)?;
    file.truncate(0)?;
    file.write_at(0, &[json.as_bytes(), b"\n"])?;
    file.sync()?;
    directory.rename(LABEL_TEMP_FILE, LABEL_FILE)?;
    directory.sync_folder()?;
    let entry = Entry { directory: name.to_owned(), role: Role::InUse };
    roster::put(id, &entry, changes)?;
    log::info!(folder = name, disk = %id, "initialized an empty directory as a new disk");
    Ok(DiscoveredDisk { id, entry, found: Ok(directory) })
}

/// Removes the segments of a retired disk. Blocks the calling thread.
pub(super) fn remove_segments(directory: &dyn Disk) -> Result<(), StoreError> {
    let segment_of = |file: &str| SegmentNumber::parse(file).or_else(|| summarized_segment(file));
    for file in directory.list()?.iter().filter(|file| segment_of(file).is_some()) {
        directory.remove(file)?;
    }
    directory.sync_folder()
}
