//! The server's knowledge of which disk is in which directory. This module performs no I/O.

use std::path::{Path, PathBuf};

use quorate_admin::admin_api::ServerDiskState;
use quorate_base::types::SortedMap;
use quorate_node::drive_of;

use super::directory::{Contents, Inspection, LabelEvidence};
use super::label::{DiskEntry, Label, ServerRecord};

/// The server's record, and the latest inspection of each directory.
pub(super) struct Inventory {
    pub(super) record: ServerRecord,
    configured: Vec<PathBuf>,
    found: SortedMap<PathBuf, Inspection>,
}

impl Inventory {
    pub(super) fn new(
        record: ServerRecord,
        configured: Vec<PathBuf>,
        found: SortedMap<PathBuf, Inspection>,
    ) -> Self {
        let mut inventory = Self { record, configured, found };
        inventory.follow_moves();
        inventory
    }

    /// Returns the configured directories, followed by those that only the record names.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let recorded = self.record.active().map(|(_, entry)| &entry.path);
        let added = recorded.filter(|path| !self.configured.contains(path));
        self.configured.iter().chain(added).cloned().collect()
    }

    /// Returns the directory of the disk that an operator calls `path`. The node of a drive that was
    /// taken over runs in a subdirectory.
    pub(super) fn directory_of(&self, path: PathBuf) -> PathBuf {
        let active = self.record.active().map(|(_, entry)| &entry.path);
        let former = self.record.disks.values().map(|entry| &entry.path);
        let mut known = active.chain(&self.configured).chain(former);
        known.find(|it| drive_of(it) == drive_of(&path)).cloned().unwrap_or(path)
    }

    pub(super) fn observe(&mut self, path: PathBuf, found: Inspection) {
        if let Some(Label { server, .. }) = &found.label {
            // A label without a checksum needs an identical one on another disk.
            let others = self.found.iter().filter(|(other, _)| **other != path);
            let mut records = others.filter_map(|(_, it)| Some(&it.label.as_ref()?.server));
            if found.evidence == LabelEvidence::Verified || records.any(|it| it == server) {
                self.record.merge(server);
            }
        }
        self.found.insert(path, found);
        self.follow_moves();
    }

    /// Returns the number of the disk that belongs in `path`.
    pub(super) fn expected_at(&self, path: &Path) -> Option<u16> {
        self.record.active().find(|(_, entry)| entry.path == path).map(|(number, _)| number)
    }

    /// Returns the number of the disk that is in `path`.
    pub(super) fn found_at(&self, path: &Path) -> Option<u16> {
        let label = self.found.get(path)?.label.as_ref()?;
        self.record.owns(label).then_some(label.disk)
    }

    /// Returns the device number and the inode number of the directory at `path`.
    pub(super) fn inode_at(&self, path: &Path) -> Option<(u64, u64)> {
        self.found.get(path)?.inode
    }

    /// Returns whether the failed disk in `path` has accepted a write again.
    pub(super) fn has_recovered(&self, path: &Path) -> bool {
        self.found.get(path).is_some_and(|it| it.has_recovered)
    }

    /// Records the new directories of disks whose mount points have changed.
    fn follow_moves(&mut self) {
        let (paths, generation) = (self.paths(), self.record.generation);
        let disks: Vec<_> =
            self.record.active().map(|(it, entry)| (it, entry.path.clone())).collect();
        let mut absent = Vec::new();
        for (number, path) in disks {
            let current = self.configured.contains(&path).then_some(&path);
            let found =
                current.into_iter().chain(&paths).find(|it| self.found_at(it) == Some(number));
            match found.cloned() {
                Some(found) if found == path => {}
                Some(found) => self.record.update_disk(number, |entry| entry.path = found),
                None => absent.push((number, path)),
            }
        }
        if self.record.generation == generation {
            return;
        }
        // An absent disk gets one of the remaining directories, in which it can be replaced.
        for (number, path) in absent {
            let candidates = match self.found_at(&path) {
                Some(_) => &paths,
                None if self.configured.contains(&path) => continue,
                None => &self.configured,
            };
            let is_free = |it: &&PathBuf| self.expected_at(it).or(self.found_at(it)).is_none();
            if let Some(free) = candidates.iter().find(is_free).cloned() {
                self.record.update_disk(number, |entry| entry.path = free);
            }
        }
    }

    /// Returns the state of a disk that is not in its directory, and the cause.
    pub(super) fn absence(
        &self,
        number: u16,
        entry: &DiskEntry,
    ) -> Option<(ServerDiskState, String)> {
        if self.found_at(&entry.path) == Some(number) {
            return None;
        }
        let state = match self.found.get(&entry.path).map(|it| (&it.contents, &it.label)) {
            None | Some((Contents::Unknown, _)) => ServerDiskState::Hung,
            Some((Contents::Missing, _)) => ServerDiskState::Missing,
            Some((Contents::Unreadable(_), _)) => ServerDiskState::Failed,
            Some((Contents::Empty, None)) => ServerDiskState::Empty,
            Some(_) => ServerDiskState::Foreign,
        };
        let (cause, path) = (self.describe(&entry.path), drive_of(&entry.path).display());
        let remedy = "mount the disk, or mount an empty one and run: quorate disk replace";
        Some((state, format!("{cause}; {remedy} {path}")))
    }

    /// Describes a directory on which no node can run.
    pub(super) fn describe(&self, path: &Path) -> String {
        let Some(found) = self.found.get(path) else { return Contents::Unknown.describe() };
        let Some(label) = &found.label else { return found.contents.describe() };
        let name = label.server.node_name(label.disk);
        match label.server.id == self.record.id {
            true => format!("the directory holds a former disk or a copy of {name}"),
            false => format!("the directory holds the disk {name} of another server"),
        }
    }

    /// Returns the directory of another disk on the same file system as the disk in `path`.
    pub(super) fn shares_device_with(&self, path: &Path) -> Option<&Path> {
        let device =
            |path: &Path| self.found_at(path).and(self.found.get(path)?.inode).map(|it| it.0);
        let own = device(path)?;
        let mut others = self.record.active().map(|(_, entry)| entry.path.as_path());
        others.find(|other| *other != path && device(other) == Some(own))
    }
}
