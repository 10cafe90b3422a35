//! Disk discovery. It determines which disk each configured directory holds.
//!
//! A disk is identified by the *label* file in its directory, so it is recognized at any mount
//! point. An unmounted disk leaves an empty directory behind. An empty directory is therefore
//! initialized as a new disk only if it has never held a disk and no disk is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::DisksParts;
use super::emptying::UNFLAGGED_KEY;
use super::roster::{self, Entry, Role, Roster};
use crate::store::disk::{Create, Disk};
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Durability, Family};
use crate::store::segment::SegmentNumber;
use crate::types::DiskId;

pub(super) const LABEL_FILE: &str = "disk.json";
const LABEL_BEING_WRITTEN: &str = "disk.json.new";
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
pub(super) enum Found {
    /// A disk that is in the roster.
    Known(DiskId, Arc<dyn Disk>),
    /// The directory is empty.
    Blank(Arc<dyn Disk>),
    /// The directory is unusable for the given reason.
    Unusable(String),
}

/// A disk in the roster, with the result of looking for it.
pub(super) struct Surveyed {
    pub(super) id: DiskId,
    pub(super) entry: Entry,
    /// The disk's open directory, or the reason why the disk was not found.
    pub(super) found: Result<Arc<dyn Disk>, String>,
}

/// The result of disk discovery at startup.
pub(super) struct Survey {
    pub(super) disks: Vec<Surveyed>,
    /// Directories that neither hold a disk nor belong to a missing one, with the reason why each
    /// is unused.
    pub(super) unused: BTreeMap<String, String>,
}

/// Examines every configured directory, initializes new disks and updates the roster. Blocks.
pub(super) fn survey(parts: &DisksParts, mut roster: Roster) -> Result<Survey, StoreError> {
    let mut changes = Batch::new();
    // If the roster is empty after this start, no later step would clear this flag.
    changes.delete(Family::Local, UNFLAGGED_KEY);
    let home = home(parts, roster.remove(&parts.home_id), &mut changes)?;
    let (mut disks, mut others) = (vec![home], BTreeMap::new());
    for name in parts.folders.others() {
        match examine(parts, name, &roster) {
            Found::Known(id, folder) => {
                if let Some(twin) = disks.iter().find(|disk| disk.id == id) {
                    return Err(twins(&twin.entry.folder, name));
                }
                let role = roster.get(&id).map_or(Role::InUse, |entry| entry.role);
                let entry = Entry { folder: name.clone(), role };
                roster::put(id, &entry, &mut changes)?;
                disks.push(Surveyed { id, entry, found: Ok(folder) });
            }
            other => drop(others.insert(name.clone(), other)),
        }
    }
    roster.retain(|id, _| disks.iter().all(|disk| disk.id != *id));
    disks.extend(not_found(parts, roster, &mut others, &mut changes));
    let is_missed = |disk: &&Surveyed| disk.found.is_err() && disk.entry.role == Role::InUse;
    let missed = disks.iter().find(is_missed).map(|disk| disk.entry.folder.clone());
    let mut unused = BTreeMap::new();
    for (name, found) in others {
        let taken = match (found, &missed) {
            (Found::Blank(folder), None) => {
                take_in(parts, &name, folder, &mut changes).map_err(|error| error.to_string())
            }
            (Found::Unusable(reason), _) => Err(reason),
            (_, missed) => Err(format!(
                "the directory is empty and may be the mount point of the missing disk {}",
                missed.as_deref().unwrap_or_default()
            )),
        };
        match taken {
            Ok(disk) => disks.push(disk),
            Err(reason) => drop(unused.insert(name, reason)),
        }
    }
    parts.meta.write(&[changes], Durability::Synced)?;
    Ok(Survey { disks, unused })
}

/// Returns the disk of the data directory, which is never missing.
fn home(
    parts: &DisksParts,
    known: Option<Entry>,
    changes: &mut Batch,
) -> Result<Surveyed, StoreError> {
    let (id, folders) = (parts.home_id, &parts.folders);
    let mut role = known.map_or(Role::InUse, |entry| entry.role);
    if role == Role::Retired {
        // A crash may have interrupted the retirement before the segments were removed.
        clear(&*parts.home)?;
    }
    let is_all_there_is = folders.others().next().is_none();
    if is_all_there_is || (role == Role::Retired && !folders.takes_bytes(&folders.home)) {
        role = Role::InUse;
        roster::strike(id, changes);
    }
    let entry = Entry { folder: folders.home.clone(), role };
    Ok(Surveyed { id, entry, found: Ok(Arc::clone(&parts.home)) })
}

/// Returns the disks that were not found in any directory, and removes their last known directories
/// from `others`.
fn not_found(
    parts: &DisksParts,
    roster: Roster,
    others: &mut BTreeMap<String, Found>,
    changes: &mut Batch,
) -> Vec<Surveyed> {
    let mut entries: Vec<(DiskId, Entry)> = roster.into_iter().collect();
    // If two disks shared a directory, the one in use is the more recent, so it is matched first.
    entries.sort_by_key(|(_, entry)| entry.role);
    let mut disks = Vec::new();
    for (id, entry) in entries {
        let reason = match others.remove(&entry.folder) {
            Some(Found::Unusable(reason)) => reason,
            Some(_) => "the disk's directory is empty; check that the disk is mounted".to_owned(),
            None if entry.role == Role::Retired => {
                roster::strike(id, changes);
                continue;
            }
            None if parts.folders.takes_bytes(&entry.folder) => {
                "the directory now holds a different disk".to_owned()
            }
            None => "the disk was not found in any directory of node.disks".to_owned(),
        };
        disks.push(Surveyed { id, entry, found: Err(reason) });
    }
    disks
}

fn twins(one: &str, other: &str) -> StoreError {
    let reason = format!(
        "it holds the same disk as {one}, or a copy of that disk; list only one of them in \
         node.disks"
    );
    StoreError::Io { action: "use", path: other.into(), reason }
}

/// Determines the contents of the directory `name` without writing to it. Blocks.
pub(super) fn examine(parts: &DisksParts, name: &str, roster: &Roster) -> Found {
    let examined = parts.mounts.open(name).and_then(|folder| {
        let files = folder.list()?;
        let is_labelled = files.iter().any(|file| file == LABEL_FILE);
        let label = is_labelled.then(|| read_label(&*folder)).transpose()?;
        let is_trifle =
            |file: &&String| [LABEL_FILE, LABEL_BEING_WRITTEN, PROBE_FILE].contains(&file.as_str());
        Ok(match (label, files.iter().find(|file| !is_trifle(file))) {
            (Some(label), _) if label.data_folder != parts.home_id => Found::Unusable(
                "the directory holds a disk of another node, or of a data directory that has \
                 since been emptied"
                    .into(),
            ),
            (Some(label), _) if roster.contains_key(&label.disk) => {
                Found::Known(label.disk, folder)
            }
            (Some(_), Some(_)) => {
                Found::Unusable("the directory holds a disk that this node no longer uses".into())
            }
            (None, Some(file)) => Found::Unusable(format!(
                "the directory has no {LABEL_FILE} but contains other files, such as {file}"
            )),
            (_, None) => Found::Blank(folder),
        })
    });
    examined.unwrap_or_else(|error| Found::Unusable(error.to_string()))
}

/// Reads the label file of a directory. Blocks.
pub(super) fn read_label(folder: &dyn Disk) -> Result<Label, StoreError> {
    let bytes = folder.open(LABEL_FILE, Create::MustExist)?.read_new(0, LABEL_BYTES_MAX)?;
    let label: Label = serde_json::from_slice(&bytes).map_err(|error| damaged(&error))?;
    match label.format {
        FORMAT => Ok(label),
        other => Err(damaged(&format!(
            "label format {other} was written by a newer release; upgrade this node"
        ))),
    }
}

fn damaged(reason: &dyn std::fmt::Display) -> StoreError {
    StoreError::Damaged { path: LABEL_FILE.into(), reason: reason.to_string() }
}

/// Initializes a directory without segments as a new disk. The disk joins the roster when `changes`
/// is written, and until then the directory still counts as empty. Blocks.
pub(super) fn take_in(
    parts: &DisksParts,
    name: &str,
    folder: Arc<dyn Disk>,
    changes: &mut Batch,
) -> Result<Surveyed, StoreError> {
    let id = DiskId::from_bytes(parts.entropy.next_id());
    let label = Label { format: FORMAT, disk: id, data_folder: parts.home_id };
    let text = serde_json::to_vec_pretty(&label).map_err(|error| damaged(&error))?;
    let file = folder.open(LABEL_BEING_WRITTEN, Create::IfMissing)?;
    file.truncate(0)?;
    file.write_at(0, &[&text, b"\n"])?;
    file.sync()?;
    folder.rename(LABEL_BEING_WRITTEN, LABEL_FILE)?;
    folder.sync_folder()?;
    let entry = Entry { folder: name.to_owned(), role: Role::InUse };
    roster::put(id, &entry, changes)?;
    tracing::info!(folder = name, disk = %id, "initialized an empty directory as a new disk");
    Ok(Surveyed { id, entry, found: Ok(folder) })
}

/// Removes the segments of a retired disk. Blocks.
pub(super) fn clear(folder: &dyn Disk) -> Result<(), StoreError> {
    for file in folder.list()?.iter().filter(|file| SegmentNumber::parse(file).is_some()) {
        folder.remove(file)?;
    }
    folder.sync_folder()
}
