//! The disk set of a node. Each disk has its own segment log, and all logs share one index in the
//! metadata store.
//!
//! The data directory always has a log, in `segments/`. Each additional disk is identified by an
//! id, never by its path. The id is stored in the disk's label file and in the roster, which is the
//! list of disks in the metadata store.
//!
//! # Failure handling
//! - *A write or sync fails, or a disk hangs or disappears.* Its log stops and the disk goes
//!   *offline*. The other disks take all new writes. Lookups of its extents return `Damaged`, so
//!   that repair fetches them again. In the meantime, chunks that are still readable are served.
//! - *A disk is missing at startup.* It is also offline. Its index rows remain until their extents
//!   are sealed on another disk or deleted. A disk that was merely unmounted therefore loses
//!   nothing, even if it holds the last replica.
//! - *An empty directory is found in place of a disk.* It is used only after an operator confirms
//!   that it replaces the disk.
//! - *The node crashes while extents are being moved.* A move writes a seal (the extent's commit
//!   record) on another disk, and recovery replays that seal like any other.
//! - *The node has only one disk.* That disk never goes offline. If it stops, the node rejects
//!   writes and continues to serve reads.
//!
//! # Invariants
//! 1. No index row is deleted because of the state of its disk.
//! 2. A disk is retired only when no row points to it and no row can point to it later. Its files
//!    are removed only after the retirement is durable.

mod capacity;
mod damage;
mod discovery;
mod drain;
mod media;
mod misplaced;
mod operations;
mod read;
mod roster;
mod slot;
mod stalls;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};

pub use capacity::CapacityUse;
pub use drain::{DrainingDisk, has_unflagged_missing_extents};
pub use operations::DiskChangeError;
pub use slot::{DiskCondition, DiskDetails};

use quorate_macros::boxed;

use super::files::SegmentFiles;
use super::headroom::{Headroom, Reserve, WriteSource};
use super::log::SegmentLog;
use super::shared_index::{LogGroup, SharedIndex};
use super::{FragmentKey, SegmentOptions, SegmentStats};
use crate::descriptors::{nodes, thread_share};
use crate::disk::{Disk, DiskSpace, Mounts};
use crate::error::StoreError;
use crate::file_system::SpaceSum;
use crate::meta::MetaStore;
use capacity::CapacityLimit;
use discovery::{DiscoveredDisk, Discovery};
use quorate_base::env::{Entropy, Tasks, blocking, log};
use quorate_base::types::{ByteCount, DiskId, Medium, SortedMap};
use roster::{Entry, Role};
use slot::{Fault, Slot};
use write::Route;

/// The smallest write queue of a disk. Half of it holds a full run of deferred chunks.
const QUEUE_BYTES_MIN: ByteCount = ByteCount::mib(4);

/// The directories in which a node is configured to store extents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskDirectories {
    /// The path of the data directory.
    pub home: String,
    /// The directories that receive new extents, which may include the data directory. If the list
    /// is empty, the data directory receives them.
    pub named: Vec<String>,
}

impl DiskDirectories {
    fn accepts_extents(&self, name: &str) -> bool {
        self.named.iter().any(|named| named == name) || (self.named.is_empty() && name == self.home)
    }

    /// Returns the configured directories other than the data directory.
    fn others(&self) -> impl Iterator<Item = &String> {
        self.named.iter().filter(|name| **name != self.home)
    }
}

/// The dependencies and configuration for opening a node's disks.
pub struct DisksDependencies {
    /// The configured directories.
    pub folders: DiskDirectories,
    /// The segment directory inside the data directory.
    pub home: Arc<dyn Disk>,
    /// The data directory's disk id.
    pub home_id: DiskId,
    /// The opener for the other directories.
    pub mounts: Arc<dyn Mounts>,
    /// The node's metadata store.
    pub meta: Arc<dyn MetaStore>,
    /// The task spawner.
    pub tasks: Arc<dyn Tasks>,
    /// The source of ids for new disks.
    pub entropy: Arc<dyn Entropy>,
    /// A function that returns the segment size for a disk of the given size in bytes.
    pub segment_size: Box<dyn Fn(u64) -> ByteCount + Send + Sync>,
}

/// The extent storage of one node, across all its disks. Cloning is cheap.
#[derive(Clone)]
pub struct Disks {
    inner: Arc<Inner>,
    /// The origin of the writes made through this handle.
    source: WriteSource,
}

struct Inner {
    dependencies: Arc<DisksDependencies>,
    log_group: LogGroup,
    /// The log of a node that has no other disk. That disk never goes offline.
    only_log: Option<SegmentLog>,
    slots: RwLock<Vec<Slot>>,
    /// Configured directories that are not in use, with the reason for each.
    unused: Mutex<SortedMap<String, String>>,
    /// The target disk of each extent that is being written.
    routes: Mutex<BTreeMap<FragmentKey, Route>>,
    /// Per-disk limits on concurrent reads.
    reads: Mutex<SortedMap<DiskId, Arc<Semaphore>>>,
    /// The limit on concurrent lookups that wait for the metadata store.
    lookups: Arc<Semaphore>,
    /// The online disks that currently do not respond.
    stalled: Mutex<BTreeSet<DiskId>>,
    /// Notified while a disk is stalled.
    stall_signal: Notify,
    /// The free space of the disk that holds the metadata store.
    metadata_headroom: Arc<Headroom>,
    limit: CapacityLimit,
    /// The fast disks, if the node has any.
    media: OnceLock<media::Media>,
    /// Whether any node in the cluster is full.
    is_reclaim_urgent: AtomicBool,
    /// The age at which dead chunks are overwritten with zeros.
    zero_after: Mutex<Option<Duration>>,
    /// A lock that serializes roster changes.
    roster_lock: tokio::sync::Mutex<()>,
    /// A lock that keeps mass damage from occupying all blocking threads.
    damage_lock: tokio::sync::Mutex<()>,
    /// Notified when a write fails, so that the disks are probed immediately.
    troubled: Arc<Notify>,
}

impl Disks {
    /// Discovers the node's disks, initializes new ones and recovers their logs. An unusable disk
    /// does not make this call fail. It is logged and reported by [`Disks::facts`].
    ///
    /// # Errors
    /// Returns an error if the data directory or the metadata store fails, or if two directories
    /// hold the same disk.
    #[boxed]
    pub async fn open(dependencies: DisksDependencies) -> Result<Self, StoreError> {
        Self::open_within(dependencies, ByteCount(u64::MAX)).await
    }

    /// Behaves like [`Disks::open`]. The nodes of this process that have a single disk divide
    /// `queue_budget` among their write queues, so a hung disk holds only its own share.
    ///
    /// # Errors
    /// Returns the errors of [`Disks::open`].
    #[boxed]
    pub async fn open_within(
        dependencies: DisksDependencies,
        queue_budget: ByteCount,
    ) -> Result<Self, StoreError> {
        let dependencies = Arc::new(dependencies);
        let roster = roster::read(&*dependencies.meta)?;
        if roster.is_empty() && dependencies.folders.others().next().is_none() {
            return Self::open_single(dependencies, queue_budget).await;
        }
        let Discovery { disks, unused } = discovery::discover(&dependencies, roster).await?;
        let logs = dependencies.folders.others().count() + 1;
        let log_group = LogGroup::new(&dependencies.meta, dependencies.home_id, logs);
        log_group.shared_index.locations.load_progress()?;
        dependencies.attach_all(&disks, &log_group.shared_index).await;
        let mut slots = Vec::new();
        for disk in disks {
            slots.push(dependencies.open_slot(disk, &log_group).await?);
        }
        for (directory, reason) in &unused {
            log::error!(directory, reason, "skipped a directory listed in node.disks");
        }
        let metadata_headroom = Arc::clone(&dependencies).open_metadata_headroom().await?;
        let disks = Self::assemble(dependencies, log_group, None, slots, metadata_headroom);
        *disks.inner.unused.lock() = unused;
        disks.note_unflagged(disks.to_empty().iter().filter(|disk| disk.is_out).count()).await?;
        Ok(disks)
    }

    async fn open_single(
        dependencies: Arc<DisksDependencies>,
        queue_budget: ByteCount,
    ) -> Result<Self, StoreError> {
        let options = SegmentOptions::new(dependencies.home_id);
        let share =
            ByteCount(queue_budget.0 / nodes()).clamp(QUEUE_BYTES_MIN, options.queue_bytes_max);
        let options = SegmentOptions { queue_bytes_max: share, ..options };
        let log_group = LogGroup::new(&dependencies.meta, dependencies.home_id, 1);
        let log =
            dependencies.open_log(options, Arc::clone(&dependencies.home), &log_group).await?;
        let entry = Entry { directory: dependencies.folders.home.clone(), role: Role::InUse };
        let slot = Slot { log: Some(log.clone()), ..Slot::closed(dependencies.home_id, entry) };
        let metadata_headroom = Arc::clone(&log.inner.headroom);
        Ok(Self::assemble(dependencies, log_group, Some(log), vec![slot], metadata_headroom))
    }

    fn assemble(
        dependencies: Arc<DisksDependencies>,
        log_group: LogGroup,
        only_log: Option<SegmentLog>,
        slots: Vec<Slot>,
        metadata_headroom: Arc<Headroom>,
    ) -> Self {
        let inner = Inner {
            dependencies,
            log_group,
            only_log,
            slots: RwLock::new(slots),
            unused: Mutex::default(),
            routes: Mutex::default(),
            reads: Mutex::default(),
            lookups: Arc::new(Semaphore::new(thread_share(read::CONCURRENT_LOOKUPS_MAX))),
            stalled: Mutex::default(),
            stall_signal: Notify::new(),
            metadata_headroom,
            limit: CapacityLimit::default(),
            media: OnceLock::new(),
            is_reclaim_urgent: AtomicBool::new(false),
            zero_after: Mutex::default(),
            roster_lock: tokio::sync::Mutex::default(),
            damage_lock: tokio::sync::Mutex::default(),
            troubled: Arc::default(),
        };
        Self { inner: Arc::new(inner), source: WriteSource::Client }
    }

    /// Makes all further appends, disk failures and suspect segments count as `activity`.
    pub fn report_to(&self, activity: &Arc<quorate_base::env::Activity>) {
        self.inner.log_group.activity.connect(activity);
    }

    /// Returns a handle for repair writes, which may use part of the free space reserve.
    #[must_use]
    pub fn for_repairs(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), source: WriteSource::Repair }
    }

    /// Returns whether the node has disks besides the data directory. Only then can a disk go
    /// offline.
    #[must_use]
    pub fn are_several(&self) -> bool {
        self.inner.only_log.is_none()
    }

    /// Returns the logs of the online disks that are not retiring, for compaction. Do not retain
    /// them, because a disk is released only when its log is dropped.
    #[must_use]
    pub fn logs(&self) -> Vec<SegmentLog> {
        let slots = self.inner.slots.read();
        let in_use = slots.iter().filter(|slot| slot.entry.role == Role::InUse);
        in_use.filter_map(Slot::online_log).cloned().collect()
    }

    /// Returns an error if no disk can accept writes. A disk that is merely full does not count as
    /// stopped.
    #[must_use]
    pub fn stopped(&self) -> Option<StoreError> {
        match &self.inner.only_log {
            Some(log) => log.stopped(),
            None => self.writable_logs().is_empty().then(|| self.no_usable_disk_error()),
        }
    }

    /// Stops all disks as after a failed sync. This method does not block.
    pub fn stop(&self, reason: &str) {
        for log in self.online_logs() {
            let disk = log.inner.files.disk();
            disk.stop_writes(reason);
            let path = disk.location();
            log.inner.stop(&StoreError::Stopped { path, reason: reason.to_owned() });
        }
    }

    /// Makes the derived rows durable, which shortens the next recovery.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be synced.
    #[boxed]
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        self.blocking(|disks| {
            let saved = disks.index().trackers().iter().try_for_each(|usage| usage.save());
            saved.and(disks.meta().sync())
        })
        .await
    }

    /// Returns the number of extents with chunks on `disk` according to its totals, or `None` while
    /// they are unknown. The disk may be offline.
    #[must_use]
    pub fn extents_on(&self, disk: DiskId) -> Option<u64> {
        let usage = self.index().tracker(disk)?;
        let totals = usage.totals();
        let sealed = totals.segments.values().map(|segment| segment.sealed);
        totals.are_complete().then(|| sealed.fold(0, u64::saturating_add))
    }

    fn index(&self) -> &SharedIndex {
        &self.inner.log_group.shared_index
    }

    /// Returns whether one point lookup finds any extent, whatever its disk.
    #[must_use]
    pub fn is_index_converted(&self) -> bool {
        self.index().locations.is_converted()
    }

    /// Converts the next `rows` rows of the index. Only one task may call this method.
    ///
    /// # Errors
    /// Returns an error if the metadata store fails or lacks free space.
    pub async fn convert_index(&self, rows: usize) -> Result<(), StoreError> {
        self.inner.metadata_headroom.check(WriteSource::Repair)?;
        self.blocking(move |disks| disks.index().convert_page(rows)).await
    }

    /// Sets the age at which compaction overwrites dead chunks with zeros. Zero disables that.
    pub fn set_zero_after(&self, age: Duration) {
        *self.inner.zero_after.lock() = Some(age).filter(|age| !age.is_zero());
    }

    /// Returns the age that [`Disks::set_zero_after`] has set, if any.
    #[must_use]
    pub fn zero_after(&self) -> Option<Duration> {
        *self.inner.zero_after.lock()
    }

    /// Returns the combined size statistics of all online disks.
    #[must_use]
    pub fn stats(&self) -> SegmentStats {
        let mut all = SegmentStats::default();
        for one in self.online_logs().iter().map(SegmentLog::stats) {
            all.segments += one.segments;
            all.bytes = all.bytes.saturating_add(one.bytes);
            all.live_bytes = all.live_bytes.saturating_add(one.live_bytes);
            all.dead_bytes = all.dead_bytes.saturating_add(one.dead_bytes);
            all.open_extents += one.open_extents;
        }
        all
    }

    /// Returns the combined size and free space of all disks that accept writes. The result is
    /// an estimate from the last measurements, so async code may call this directly.
    ///
    /// # Errors
    /// This method does not fail.
    pub fn space(&self) -> Result<DiskSpace, StoreError> {
        if let Some(log) = &self.inner.only_log {
            return Ok(log.inner.headroom.space());
        }
        Ok(combined_space(self.writable_logs()))
    }

    /// Works like [`Disks::space`] for the disks of one medium.
    #[must_use]
    pub fn space_on(&self, medium: Medium) -> DiskSpace {
        let mut logs = self.writable_logs();
        logs.retain(|log| self.medium_of(log.disk()) == medium);
        combined_space(logs)
    }

    /// Returns the logs of the online disks.
    fn online_logs(&self) -> Vec<SegmentLog> {
        match &self.inner.only_log {
            Some(log) => vec![log.clone()],
            None => self.inner.slots.read().iter().filter_map(Slot::online_log).cloned().collect(),
        }
    }

    /// Returns the logs that accept new extents.
    fn writable_logs(&self) -> Vec<SegmentLog> {
        let (slots, directories) = (self.inner.slots.read(), &self.inner.dependencies.folders);
        let is_writable = |slot: &&Slot| {
            slot.entry.role == Role::InUse && directories.accepts_extents(&slot.entry.directory)
        };
        let logs = slots.iter().filter(is_writable).filter_map(Slot::online_log);
        logs.map(|log| log.with_source(self.source)).collect()
    }

    fn no_usable_disk_error(&self) -> StoreError {
        let reason =
            "no disk in node.disks is usable; run quorate disk list for details".to_owned();
        StoreError::Stopped { path: self.inner.dependencies.folders.home.clone().into(), reason }
    }

    fn meta(&self) -> &dyn MetaStore {
        &*self.inner.dependencies.meta
    }

    /// Calls `read` with the slot of `disk`, if the disk exists.
    fn with_slot<T>(&self, disk: DiskId, read: impl FnOnce(&Slot) -> T) -> Option<T> {
        self.inner.slots.read().iter().find(|slot| slot.id == disk).map(read)
    }

    /// Calls `update` with the mutable slot of `disk`, if the disk exists.
    fn with_slot_mut<T>(&self, disk: DiskId, update: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        self.inner.slots.write().iter_mut().find(|slot| slot.id == disk).map(update)
    }

    /// Runs `work` on a blocking thread.
    async fn blocking<T: Send + 'static, E: From<StoreError> + Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let disks = self.clone();
        let done = blocking(&self.inner.dependencies.tasks, move || work(&disks)).await;
        done.unwrap_or_else(|| Err(StoreError::Stopping.into()))
    }
}

/// Iterates over one log of each file system, because its directories share their space.
fn one_per_file_system(
    logs: impl IntoIterator<Item = SegmentLog>,
) -> impl Iterator<Item = SegmentLog> {
    let mut seen = BTreeSet::new();
    logs.into_iter()
        .filter(move |log| log.inner.files.disk().file_system().is_none_or(|it| seen.insert(it)))
}

fn combined_space(logs: Vec<SegmentLog>) -> DiskSpace {
    let mut sum = SpaceSum::default();
    for log in logs {
        let disk = log.inner.files.disk();
        sum.include(disk.file_system(), disk.dataset(), log.inner.headroom.space());
    }
    sum.space()
}

impl DisksDependencies {
    async fn open_metadata_headroom(self: Arc<Self>) -> Result<Arc<Headroom>, StoreError> {
        let tasks = Arc::clone(&self.tasks);
        let open = move || {
            let segment = (self.segment_size)(self.home.space()?.total).0;
            let reserve = Reserve { segment, metadata: self.meta.working_room() };
            let files = Arc::new(SegmentFiles::new(Arc::clone(&self.home), 1));
            Headroom::open(files, reserve, Arc::clone(&self.tasks)).map(Arc::new)
        };
        blocking(&tasks, open).await.unwrap_or(Err(StoreError::Stopping))
    }

    /// Loads the totals of all disks, because the recovery of one disk may take extents from another.
    /// An error recurs, and is reported, when the disk's log is opened.
    async fn attach_all(&self, disks: &[DiscoveredDisk], shared_index: &Arc<SharedIndex>) {
        let in_use = disks.iter().filter(|disk| disk.entry.role != Role::Retired);
        let ids: Vec<DiskId> = in_use.map(|disk| disk.id).collect();
        let shared_index = Arc::clone(shared_index);
        let attach = move || ids.into_iter().for_each(|id| drop(shared_index.attach(id)));
        blocking(&self.tasks, attach).await;
    }

    /// Opens the log of a discovered disk. A failure is fatal only for the data directory.
    async fn open_slot(
        &self,
        disk: DiscoveredDisk,
        log_group: &LogGroup,
    ) -> Result<Slot, StoreError> {
        let DiscoveredDisk { id, entry, found } = disk;
        let mut slot = Slot::closed(id, entry);
        if slot.entry.role == Role::Retired {
            return Ok(slot);
        }
        match found {
            Err(reason) => slot.fault = Some(Fault::Missing(reason)),
            Ok(directory) => {
                match self.open_log(SegmentOptions::new(id), directory, log_group).await {
                    Ok(log) => slot.log = Some(log),
                    Err(error) if id == self.home_id => return Err(error),
                    Err(error) => slot.fault = Some(Fault::Failed(error.to_string())),
                }
            }
        }
        if let Some(Fault::Missing(reason) | Fault::Failed(reason)) = &slot.fault {
            let directory = &slot.entry.directory;
            log::error!(directory, disk = %id, reason, "took a disk offline; its extents will be fetched again");
        }
        Ok(slot)
    }

    async fn open_log(
        &self,
        options: SegmentOptions,
        directory: Arc<dyn Disk>,
        log_group: &LogGroup,
    ) -> Result<SegmentLog, StoreError> {
        let measured = Arc::clone(&directory);
        let space = blocking(&self.tasks, move || measured.space()).await;
        let segment_size = (self.segment_size)(space.ok_or(StoreError::Stopping)??.total);
        let options = SegmentOptions { segment_size, ..options };
        let (meta, tasks) = (Arc::clone(&self.meta), Arc::clone(&self.tasks));
        let (log, report) =
            SegmentLog::open_in_group(directory, meta, tasks, options, log_group.clone()).await?;
        log::info!(disk = %options.disk, ?report, "recovered the segment log");
        Ok(log)
    }
}
