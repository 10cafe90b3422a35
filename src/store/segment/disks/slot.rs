//! The runtime state of one disk, and the status reported for it.

use serde::{Deserialize, Serialize};

use super::roster::{Entry, Role};
use super::{DiskDirectories, Disks};
use crate::disk::DiskSpace;
use crate::error::StoreError;
use crate::segment::headroom::WriteSource;
use crate::segment::{SegmentLog, SegmentStats};
use quorate_base::types::{DiskId, SortSmall};

/// The reported state of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskCondition {
    /// The disk accepts writes.
    Ok,
    /// The disk has no free space for client writes.
    Full,
    /// The disk is the data directory and is not listed in `node.disks`. It holds the metadata
    /// store and retains its existing extents.
    Tables,
    /// The disk is empty and can be removed.
    Retired,
    /// The disk accepts no new extents, and its extents are being moved to the other disks.
    Retiring,
    /// The directory is configured but does not hold one of the node's disks.
    Unused,
    /// The disk was not found at startup.
    Missing,
    /// The disk was stopped after a failure.
    Failed,
}

impl DiskCondition {
    /// All conditions, in order of increasing severity.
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

    /// Returns the name used in JSON.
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

/// The status of one disk, or of a configured directory that holds no disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskDetails {
    /// The disk's current or last known directory.
    pub folder: String,
    /// The disk id, or `None` for an unused directory.
    pub id: Option<DiskId>,
    /// The disk's state.
    pub condition: DiskCondition,
    /// The reason why the disk is unusable, if it is.
    pub reason: Option<String>,
    /// The size and free space, if the disk is online.
    pub space: Option<DiskSpace>,
    /// The segment statistics, if the disk is online.
    pub figures: Option<SegmentStats>,
    /// Number of extents that must still be transferred to other disks, as of the last count.
    pub extents_left: Option<u64>,
}

/// The reason why a disk is offline.
#[derive(Clone)]
pub(super) enum Fault {
    Missing(String),
    Failed(String),
}

#[derive(Clone)]
pub(super) struct Slot {
    pub(super) id: DiskId,
    pub(super) entry: Entry,
    /// The disk's log. A stopped log is retained while it has extents, because they may still be
    /// readable.
    pub(super) log: Option<SegmentLog>,
    pub(super) fault: Option<Fault>,
    /// Number of extents at the last count, if the disk is draining.
    pub(super) extents_left: Option<u64>,
    /// Number of consecutive counts that found no extents.
    pub(super) empty_checks: u32,
}

impl Slot {
    pub(super) const fn closed(id: DiskId, entry: Entry) -> Self {
        Self { id, entry, log: None, fault: None, extents_left: None, empty_checks: 0 }
    }

    /// Returns the disk's log, or `None` if the disk is offline.
    pub(super) fn online_log(&self) -> Option<&SegmentLog> {
        self.log.as_ref().filter(|log| matches!(log.stopped(), None | Some(StoreError::Stopping)))
    }

    /// Returns the reason why the disk is offline, if it is.
    pub(super) fn current_fault(&self) -> Option<Fault> {
        match self.log.as_ref().and_then(SegmentLog::stopped) {
            None | Some(StoreError::Stopping) => self.fault.clone(),
            Some(StoreError::Stopped { reason, .. }) => Some(Fault::Failed(reason)),
            Some(error) => Some(Fault::Failed(error.to_string())),
        }
    }

    fn facts(&self, directories: &DiskDirectories) -> DiskDetails {
        let (fault, log) = (self.current_fault(), self.online_log());
        let is_full =
            || log.is_some_and(|log| log.inner.headroom.available(WriteSource::Client) == 0);
        let condition = match (self.entry.role, &fault) {
            (Role::InUse, Some(Fault::Missing(_))) => DiskCondition::Missing,
            (Role::InUse, Some(Fault::Failed(_))) => DiskCondition::Failed,
            (Role::Retiring, _) => DiskCondition::Retiring,
            _ if !directories.accepts_extents(&self.entry.directory) => DiskCondition::Tables,
            (Role::Retired, _) => DiskCondition::Retired,
            _ if is_full() => DiskCondition::Full,
            _ => DiskCondition::Ok,
        };
        DiskDetails {
            folder: self.entry.directory.clone(),
            id: Some(self.id),
            condition,
            reason: fault.map(|(Fault::Missing(reason) | Fault::Failed(reason))| reason),
            space: log.map(|log| log.inner.headroom.space()),
            figures: log.map(SegmentLog::stats),
            extents_left: self.extents_left.filter(|_| self.entry.role != Role::Retired),
        }
    }
}

/// Corrects the status of the disks whose directory now holds a replacement. Their faults no longer
/// apply to that directory, and they are omitted once nothing remains to be restored.
fn describe_replaced_disks(slots: &[Slot], all: &mut Vec<DiskDetails>) {
    all.retain_mut(|old| {
        let is_replaced = old.condition == DiskCondition::Retiring
            && slots
                .iter()
                .any(|new| new.entry.role == Role::InUse && new.entry.directory == old.folder);
        if is_replaced {
            old.reason = Some("the disk was replaced, and its data is being restored".to_owned());
        }
        !is_replaced || old.extents_left != Some(0)
    });
}

impl Disks {
    /// Returns the status of every disk and configured directory, including the data directory,
    /// sorted by path.
    #[must_use]
    pub fn facts(&self) -> Vec<DiskDetails> {
        let (slots, dependencies) = (self.inner.slots.read().clone(), &self.inner.dependencies);
        let is_replaced = |old: &Slot| {
            let same_directory = |slot: &&Slot| slot.entry.directory == old.entry.directory;
            slots.iter().filter(same_directory).any(|slot| slot.entry.role != Role::Retired)
        };
        let is_reported = |slot: &&Slot| {
            let is_configured =
                dependencies.folders.accepts_extents(&slot.entry.directory) && !is_replaced(slot);
            slot.entry.role != Role::Retired || slot.id == dependencies.home_id || is_configured
        };
        let mut all: Vec<DiskDetails> = slots
            .iter()
            .filter(is_reported)
            .map(|slot| slot.facts(&dependencies.folders))
            .collect();
        describe_replaced_disks(&slots, &mut all);
        for home in all.iter_mut().filter(|facts| facts.id == Some(dependencies.home_id)) {
            // The metadata store is on this disk, so its space is reported even if its log has
            // stopped.
            home.space = Some(self.metadata_space());
        }
        all.extend(self.inner.unused.lock().iter().map(|(directory, reason)| DiskDetails {
            folder: directory.clone(),
            id: None,
            condition: DiskCondition::Unused,
            reason: Some(reason.clone()),
            space: None,
            figures: None,
            extents_left: None,
        }));
        all.sort_small_by(|one, other| one.folder.cmp(&other.folder));
        all
    }
}
