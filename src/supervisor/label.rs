//! The label that each disk of a server stores. This module performs no I/O.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use quorate_base::env::{Entropy, OsEntropy};
use quorate_base::types::SortedMap;
use quorate_node::config::GeneratedSettings;

/// The format of the labels that this release reads and writes.
pub(super) const FORMAT: u16 = 1;

/// The contents of a label file. The type does not implement `Debug`, because it holds secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    pub(super) format: u16,
    /// The number of the disk that has this label.
    pub disk: u16,
    /// The server to which the disk belongs.
    pub server: ServerRecord,
}

/// The description of a whole server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRecord {
    pub(super) id: String,
    pub(super) name: String,
    /// The number of changes. It is 0 until the first start has labelled every disk.
    pub(super) generation: u64,
    pub(super) settings: GeneratedSettings,
    /// The disks by number. A number is never reused.
    pub(super) disks: SortedMap<u16, DiskEntry>,
}

/// One disk of a server.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEntry {
    /// The ID that distinguishes the disk from those that it replaced.
    pub(super) id: String,
    /// The directory in which the disk was last seen.
    pub path: PathBuf,
    pub(super) replacements: u32,
    pub(super) stage: Stage,
}

/// The stages in the life of a disk, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// No member of the cluster has run on the disk yet.
    New,
    /// The disk holds the data of a member.
    Joined,
    /// The disk is no longer part of the server.
    Forgotten,
}

pub(super) fn random_id() -> String {
    hex::encode(OsEntropy::new().next_id())
}

impl DiskEntry {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { id: random_id(), path, replacements: 0, stage: Stage::New }
    }

    /// Returns the entry of a new disk that takes this disk's place.
    pub(super) fn replacement(&self) -> Self {
        Self { replacements: self.replacements.saturating_add(1), ..Self::new(self.path.clone()) }
    }

    /// Returns whether the disk's node must take over the identity of the disk that it replaced.
    pub(super) fn awaits_rebuild(&self) -> bool {
        self.stage == Stage::New && self.replacements > 0
    }

    /// Returns a value that only grows over the life of a disk number.
    fn progress(&self) -> (bool, u32, Stage) {
        (self.stage == Stage::Forgotten, self.replacements, self.stage)
    }
}

impl ServerRecord {
    /// Creates the record of a simulated server whose disks are about to get their first labels.
    #[must_use]
    pub fn new(name: String, paths: &[PathBuf]) -> Self {
        let disks = (1..).zip(paths.iter().cloned().map(DiskEntry::new)).collect();
        Self { id: random_id(), name, generation: 1, settings: GeneratedSettings::default(), disks }
    }

    /// Returns the label of a disk.
    #[must_use]
    pub fn label(&self, disk: u16) -> Label {
        Label { format: FORMAT, disk, server: self.clone() }
    }

    /// Returns the name of a disk's node.
    #[must_use]
    pub fn node_name(&self, disk: u16) -> String {
        format!("{}-d{disk}", self.name)
    }

    /// Returns the disks that have not been forgotten.
    pub(super) fn active(&self) -> impl Iterator<Item = (u16, &DiskEntry)> {
        let disks = self.disks.iter().map(|(number, entry)| (*number, entry));
        disks.filter(|(_, entry)| entry.stage != Stage::Forgotten)
    }

    /// Returns whether `label` is on a disk of this server that has not been replaced.
    #[must_use]
    pub fn owns(&self, label: &Label) -> bool {
        let entries = self.disks.get(&label.disk).zip(label.server.disks.get(&label.disk));
        self.id == label.server.id && entries.is_some_and(|(ours, theirs)| ours.id == theirs.id)
    }

    /// Applies `change`, and starts a new generation if it had an effect.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut Self)) {
        let before = self.clone();
        change(self);
        if *self != before {
            self.generation = self.generation.saturating_add(1);
        }
    }

    pub(super) fn update_disk(&mut self, disk: u16, change: impl FnOnce(&mut DiskEntry)) {
        self.update(|record| {
            if let Some(entry) = record.disks.get_mut(&disk) {
                change(entry);
            }
        });
    }

    /// Merges the record from another label. The older record matters too, because the server may
    /// have run with different subsets of its disks.
    pub fn merge(&mut self, other: &Self) {
        if other.id != self.id || other == self {
            return;
        }
        let mut older = other.clone();
        if older.generation > self.generation {
            std::mem::swap(self, &mut older);
        }
        self.update(|record| {
            for (number, entry) in older.disks {
                if record.disks.get(&number).is_none_or(|it| it.progress() < entry.progress()) {
                    record.disks.insert(number, entry);
                }
            }
        });
    }
}
