//! One disk of a running node, and what is told of it.

use serde::{Deserialize, Serialize};

use super::roster::{Entry, Role};
use super::{DiskFolders, Disks};
use crate::store::disk::DiskSpace;
use crate::store::error::StoreError;
use crate::store::segment::headroom::Source;
use crate::store::segment::{SegmentFigures, SegmentLog};
use crate::types::DiskId;

/// How a disk stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskCondition {
    /// It takes bytes.
    Ok,
    /// It has no room for more bytes of clients.
    Full,
    /// It is the data folder's, which `node.disks` does not name: it has the tables, and keeps the bytes that it has.
    Tables,
    /// Nothing lies on it any more: it may be taken out.
    Retired,
    /// It takes no bytes, and those that it had go to the others.
    Retiring,
    /// Its folder is named, and is none of the node's disks.
    Unused,
    /// It was not found when the node was started.
    Missing,
    /// It was stopped, for it failed.
    Failed,
}

impl DiskCondition {
    /// All of them, the worst last.
    pub const ALL: [Self; 8] = [
        Self::Ok,
        Self::Full,
        Self::Tables,
        Self::Retired,
        Self::Retiring,
        Self::Unused,
        Self::Missing,
        Self::Failed,
    ];

    /// Its name, as in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Full => "full",
            Self::Tables => "tables",
            Self::Retired => "retired",
            Self::Retiring => "retiring",
            Self::Unused => "unused",
            Self::Missing => "missing",
            Self::Failed => "failed",
        }
    }
}

/// One disk, or one folder that is named and holds none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    /// Where it is, or was last.
    pub folder: String,
    /// Its id; `None` if it is unused.
    pub id: Option<DiskId>,
    /// How it stands.
    pub condition: DiskCondition,
    /// Why it cannot be used, if so.
    pub reason: Option<String>,
    /// Its room, if it works.
    pub space: Option<DiskSpace>,
    /// Its segments, if it works.
    pub figures: Option<SegmentFigures>,
    /// Extents that are still to be brought to other disks, as they were counted last.
    pub extents_left: Option<u64>,
}

/// Why a disk has no log.
#[derive(Clone)]
pub(super) enum Fault {
    Missing(String),
    Failed(String),
}

#[derive(Clone)]
pub(super) struct Slot {
    pub(super) id: DiskId,
    pub(super) entry: Entry,
    /// A log that has stopped is kept while it has extents, for they may still be read.
    pub(super) log: Option<SegmentLog>,
    pub(super) fault: Option<Fault>,
    /// Its extents as they were counted last, if it is being emptied.
    pub(super) left: Option<u64>,
    /// How often in a row there were none.
    pub(super) empty_looks: u32,
}

impl Slot {
    pub(super) const fn closed(id: DiskId, entry: Entry) -> Self {
        Self { id, entry, log: None, fault: None, left: None, empty_looks: 0 }
    }

    /// Its log, unless the disk is out.
    pub(super) fn working(&self) -> Option<&SegmentLog> {
        self.log.as_ref().filter(|log| matches!(log.stopped(), None | Some(StoreError::Stopping)))
    }

    /// Why the disk is out, if it is.
    pub(super) fn trouble(&self) -> Option<Fault> {
        match self.log.as_ref().and_then(SegmentLog::stopped) {
            None | Some(StoreError::Stopping) => self.fault.clone(),
            Some(StoreError::Stopped { reason, .. }) => Some(Fault::Failed(reason)),
            Some(error) => Some(Fault::Failed(error.to_string())),
        }
    }

    fn facts(&self, folders: &DiskFolders) -> DiskFacts {
        let (trouble, log) = (self.trouble(), self.working());
        let is_full = || log.is_some_and(|log| log.inner.headroom.room(Source::Client) == 0);
        let condition = match (self.entry.role, &trouble) {
            (Role::InUse, Some(Fault::Missing(_))) => DiskCondition::Missing,
            (Role::InUse, Some(Fault::Failed(_))) => DiskCondition::Failed,
            (Role::Retiring, _) => DiskCondition::Retiring,
            _ if !folders.takes_bytes(&self.entry.folder) => DiskCondition::Tables,
            (Role::Retired, _) => DiskCondition::Retired,
            _ if is_full() => DiskCondition::Full,
            _ => DiskCondition::Ok,
        };
        DiskFacts {
            folder: self.entry.folder.clone(),
            id: Some(self.id),
            condition,
            reason: trouble.map(|(Fault::Missing(reason) | Fault::Failed(reason))| reason),
            space: log.and_then(|log| log.inner.files.disk().space().ok()),
            figures: log.map(SegmentLog::figures),
            extents_left: self.left.filter(|_| self.entry.role != Role::Retired),
        }
    }
}

impl Disks {
    /// Every disk and every folder that is named, by folder. The data folder is among them.
    #[must_use]
    pub fn facts(&self) -> Vec<DiskFacts> {
        let (slots, parts) = (self.inner.slots.read().clone(), &self.inner.parts);
        let is_replaced = |old: &Slot| {
            let there = |slot: &&Slot| slot.entry.folder == old.entry.folder;
            slots.iter().filter(there).any(|slot| slot.entry.role != Role::Retired)
        };
        let is_of_interest = |slot: &&Slot| {
            let is_named = parts.folders.takes_bytes(&slot.entry.folder) && !is_replaced(slot);
            slot.entry.role != Role::Retired || slot.id == parts.home_id || is_named
        };
        let mut all: Vec<DiskFacts> =
            slots.iter().filter(is_of_interest).map(|slot| slot.facts(&parts.folders)).collect();
        for home in all.iter_mut().filter(|facts| facts.id == Some(parts.home_id)) {
            // The tables lie there, whatever became of its log.
            home.space = parts.home.space().ok();
        }
        all.extend(self.inner.unused.lock().iter().map(|(folder, reason)| DiskFacts {
            folder: folder.clone(),
            id: None,
            condition: DiskCondition::Unused,
            reason: Some(reason.clone()),
            space: None,
            figures: None,
            extents_left: None,
        }));
        all.sort_by(|one, other| one.folder.cmp(&other.folder));
        all
    }
}
