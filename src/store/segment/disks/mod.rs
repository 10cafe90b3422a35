//! The disks of a node: a segment log on each, and one index for all in the node's tables.
//!
//! The data folder always has a log, in `segments/`. Further folders are known by an id that is written into them
//! (`survey.rs`) and into the tables (`roster.rs`), never by their paths.
//!
//! # What can go wrong, and what answers it
//! - *A write or sync fails, or a disk hangs or is gone.* Its log stops, and the disk is *out*: the others take all new
//!   bytes. What lay on it answers `Damaged` to who asks whether it is here, so that it is fetched again; what can still
//!   be read of it is served meanwhile.
//! - *A disk is not there at a start.* It is out as well. Its rows stay until their extents are sealed on another disk
//!   or forgotten, so a disk that was only not mounted has lost nothing when it is back, even if it has the last copy.
//! - *An empty folder stands where a disk was.* It is used only once an operator says that it replaces the disk.
//! - *A crash while extents are moved.* A move is a seal on another disk, which is replayed as any other.
//! - *The node has one disk.* It is never out: if it stops, the node takes no writes, and goes on serving what it has.
//!
//! # Invariants
//! 1. No row is deleted because of what became of its disk.
//! 2. A disk is retired only when no row names it and none can come to, and its files go only when that is durable.

mod changes;
mod emptying;
mod limit;
mod reading;
mod roster;
mod slot;
mod survey;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};

pub use changes::DiskRefusal;
pub use emptying::{DiskToEmpty, lacks_unflagged};
pub use limit::CapacityUse;
pub use slot::{DiskCondition, DiskFacts};

use super::files::SegmentFiles;
use super::headroom::{Headroom, Reserve, Source};
use super::log::SegmentLog;
use super::neighbours::{Company, Neighbours};
use super::{FragmentKey, SegmentFigures, SegmentOptions};
use crate::env::{Entropy, Tasks, blocking};
use crate::store::disk::{Disk, DiskSpace, Mounts};
use crate::store::error::StoreError;
use crate::store::meta::MetaStore;
use crate::types::{ByteCount, DiskId};
use limit::Limit;
use roster::{Entry, Role};
use slot::{Fault, Slot};
use survey::{Survey, Surveyed};
use writing::Route;

/// The folders that a node is told to keep bytes in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskFolders {
    /// The name of its data folder.
    pub home: String,
    /// The folders that take new bytes, which the data folder may be one of. Without any the data folder takes them.
    pub named: Vec<String>,
}

impl DiskFolders {
    fn takes_bytes(&self, name: &str) -> bool {
        self.named.iter().any(|named| named == name) || (self.named.is_empty() && name == self.home)
    }

    /// Those besides the data folder.
    fn others(&self) -> impl Iterator<Item = &String> {
        self.named.iter().filter(|name| **name != self.home)
    }
}

/// What a node's disks are opened with.
pub struct DisksParts {
    /// Where they are.
    pub folders: DiskFolders,
    /// The segments of the data folder.
    pub home: Arc<dyn Disk>,
    /// The data folder's id.
    pub home_id: DiskId,
    /// The way to the other folders.
    pub mounts: Arc<dyn Mounts>,
    /// The node's tables.
    pub meta: Arc<dyn MetaStore>,
    /// Tasks.
    pub tasks: Arc<dyn Tasks>,
    /// For the ids of new disks.
    pub entropy: Arc<dyn Entropy>,
    /// The size of a segment on a disk of so many bytes.
    pub segment_size: Box<dyn Fn(u64) -> ByteCount + Send + Sync>,
}

/// All bytes of one node, whichever disk has them. Cheap to clone.
#[derive(Clone)]
pub struct Disks {
    inner: Arc<Inner>,
    /// Who has the bytes that are written by this handle.
    source: Source,
}

struct Inner {
    parts: Arc<DisksParts>,
    company: Company,
    spread: Spread,
    slots: RwLock<Vec<Slot>>,
    /// Folders that are named and not used, and why not.
    unused: Mutex<BTreeMap<String, String>>,
    /// Where the extents go that are being written.
    routes: Mutex<BTreeMap<FragmentKey, Route>>,
    /// The turns of those who read each disk.
    reads: Mutex<BTreeMap<DiskId, Arc<Semaphore>>>,
    /// The room of the disk that has the tables.
    tables: Arc<Headroom>,
    limit: Limit,
    /// Whether a node of the cluster is full.
    is_reclaim_urgent: AtomicBool,
    /// Held by the one change of the roster that is under way.
    changing: tokio::sync::Mutex<()>,
    /// Told when a write failed, so that the disks are probed at once.
    troubled: Arc<Notify>,
}

/// How it is found out where an extent lies.
enum Spread {
    /// There is this log only, and none was ever beside it.
    One(SegmentLog),
    /// The index tells.
    Several(Arc<Neighbours>),
}

impl Disks {
    /// Finds the node's disks, takes new ones in, and recovers their logs. A disk that cannot be used is no error: it is
    /// told in the log and by [`Disks::facts`].
    ///
    /// # Errors
    /// If the data folder or the tables fail, or two folders are the same disk.
    pub async fn open(parts: DisksParts) -> Result<Self, StoreError> {
        let parts = Arc::new(parts);
        let roster = roster::read(&*parts.meta)?;
        if roster.is_empty() && parts.folders.others().next().is_none() {
            return Self::open_alone(parts).await;
        }
        let surveying = Arc::clone(&parts);
        let survey = blocking(&parts.tasks, move || survey::survey(&surveying, roster));
        let Survey { disks, unused } = survey.await.unwrap_or(Err(StoreError::Stopping))?;
        let neighbours = Arc::new(Neighbours::new(Arc::clone(&parts.meta)));
        let logs = parts.folders.others().count() + 1;
        let company =
            Company { neighbours: Some(Arc::clone(&neighbours)), logs, ..Company::none() };
        let mut slots = Vec::new();
        for disk in disks {
            slots.push(parts.open_slot(disk, &company).await?);
        }
        for (folder, reason) in &unused {
            tracing::error!(folder, reason, "a folder of node.disks is not used");
        }
        let segment = (parts.segment_size)(parts.home.space()?.total).0;
        let reserve = Reserve { segment, tables: parts.meta.working_room() };
        let files = Arc::new(SegmentFiles::new(Arc::clone(&parts.home), logs));
        let tables = Arc::new(Headroom::open(files, reserve)?);
        let disks = Self::of(parts, company, Spread::Several(neighbours), slots, tables);
        *disks.inner.unused.lock() = unused;
        disks.note_unflagged(disks.to_empty().iter().filter(|disk| disk.is_out).count()).await?;
        Ok(disks)
    }

    async fn open_alone(parts: Arc<DisksParts>) -> Result<Self, StoreError> {
        let company = Company::none();
        let log = parts.open_log(parts.home_id, Arc::clone(&parts.home), &company).await?;
        let entry = Entry { folder: parts.folders.home.clone(), role: Role::InUse };
        let slot = Slot { log: Some(log.clone()), ..Slot::closed(parts.home_id, entry) };
        let tables = Arc::clone(&log.inner.headroom);
        Ok(Self::of(parts, company, Spread::One(log), vec![slot], tables))
    }

    fn of(
        parts: Arc<DisksParts>,
        company: Company,
        spread: Spread,
        slots: Vec<Slot>,
        tables: Arc<Headroom>,
    ) -> Self {
        let inner = Inner {
            parts,
            company,
            spread,
            slots: RwLock::new(slots),
            unused: Mutex::default(),
            routes: Mutex::default(),
            reads: Mutex::default(),
            tables,
            limit: Limit::default(),
            is_reclaim_urgent: AtomicBool::new(false),
            changing: tokio::sync::Mutex::default(),
            troubled: Arc::default(),
        };
        Self { inner: Arc::new(inner), source: Source::Client }
    }

    /// The same disks for bytes that other nodes have: these may use a part of the room that is kept from clients.
    #[must_use]
    pub fn for_repairs(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), source: Source::Peers }
    }

    /// Whether there are disks besides the data folder's, so that one can be out.
    #[must_use]
    pub fn are_several(&self) -> bool {
        matches!(self.inner.spread, Spread::Several(_))
    }

    /// The logs that work and are to stay, for compactions. They are not to be kept: a disk is let go with its log.
    #[must_use]
    pub fn logs(&self) -> Vec<SegmentLog> {
        let slots = self.inner.slots.read();
        let staying = slots.iter().filter(|slot| slot.entry.role == Role::InUse);
        staying.filter_map(Slot::working).cloned().collect()
    }

    /// Why no disk takes bytes, if none does. Want of room is no reason.
    #[must_use]
    pub fn stopped(&self) -> Option<StoreError> {
        match &self.inner.spread {
            Spread::One(log) => log.stopped(),
            Spread::Several(_) => self.takers().is_empty().then(|| self.no_disk()),
        }
    }

    /// Makes the derived rows durable, which shortens the next recovery.
    ///
    /// # Errors
    /// Those of the tables.
    pub async fn checkpoint(&self) -> Result<(), StoreError> {
        self.blocking(|disks| disks.meta().sync()).await
    }

    /// Sizes of all disks that work, together.
    #[must_use]
    pub fn figures(&self) -> SegmentFigures {
        let mut all = SegmentFigures::default();
        for one in self.working().iter().map(SegmentLog::figures) {
            all.segments += one.segments;
            all.bytes = all.bytes.saturating_add(one.bytes);
            all.live_bytes = all.live_bytes.saturating_add(one.live_bytes);
            all.dead_bytes = all.dead_bytes.saturating_add(one.dead_bytes);
            all.open_extents += one.open_extents;
        }
        all
    }

    /// Room on all disks that take bytes, together. Short enough for async code.
    ///
    /// # Errors
    /// If the node has one disk, and the system does not tell.
    pub fn space(&self) -> Result<DiskSpace, StoreError> {
        if let Spread::One(log) = &self.inner.spread {
            return log.inner.files.disk().space();
        }
        let mut all = DiskSpace { free: 0, total: 0 };
        for one in self.takers().iter().filter_map(|log| log.inner.files.disk().space().ok()) {
            all.free = all.free.saturating_add(one.free);
            all.total = all.total.saturating_add(one.total);
        }
        Ok(all)
    }

    /// The logs whose bytes count.
    fn working(&self) -> Vec<SegmentLog> {
        match &self.inner.spread {
            Spread::One(log) => vec![log.clone()],
            Spread::Several(_) => {
                self.inner.slots.read().iter().filter_map(Slot::working).cloned().collect()
            }
        }
    }

    /// The logs that new bytes may go to.
    fn takers(&self) -> Vec<SegmentLog> {
        let (slots, folders) = (self.inner.slots.read(), &self.inner.parts.folders);
        let takes = |slot: &&Slot| {
            slot.entry.role == Role::InUse && folders.takes_bytes(&slot.entry.folder)
        };
        let logs = slots.iter().filter(takes).filter_map(Slot::working);
        logs.map(|log| log.writing_for(self.source)).collect()
    }

    fn no_disk(&self) -> StoreError {
        let reason = "no disk of node.disks can be used: see quorate disk list".to_owned();
        StoreError::Stopped { path: self.inner.parts.folders.home.clone().into(), reason }
    }

    fn meta(&self) -> &dyn MetaStore {
        &*self.inner.parts.meta
    }

    /// Looks at the slot of a disk, if there is one.
    fn look<T>(&self, disk: DiskId, look: impl FnOnce(&Slot) -> T) -> Option<T> {
        self.inner.slots.read().iter().find(|slot| slot.id == disk).map(look)
    }

    /// Changes the slot of a disk, if there is one.
    fn change<T>(&self, disk: DiskId, change: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        self.inner.slots.write().iter_mut().find(|slot| slot.id == disk).map(change)
    }

    /// Runs `work` off the async threads.
    async fn blocking<T: Send + 'static, E: From<StoreError> + Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let disks = self.clone();
        let done = blocking(&self.inner.parts.tasks, move || work(&disks)).await;
        done.unwrap_or_else(|| Err(StoreError::Stopping.into()))
    }
}

impl DisksParts {
    /// Opens the log of a disk that was found. Only that of the data folder must open.
    async fn open_slot(&self, disk: Surveyed, company: &Company) -> Result<Slot, StoreError> {
        let Surveyed { id, entry, found } = disk;
        let mut slot = Slot::closed(id, entry);
        if slot.entry.role == Role::Retired {
            return Ok(slot);
        }
        match found {
            Err(reason) => slot.fault = Some(Fault::Missing(reason)),
            Ok(folder) => match self.open_log(id, folder, company).await {
                Ok(log) => slot.log = Some(log),
                Err(error) if id == self.home_id => return Err(error),
                Err(error) => slot.fault = Some(Fault::Failed(error.to_string())),
            },
        }
        if let Some(Fault::Missing(reason) | Fault::Failed(reason)) = &slot.fault {
            let folder = &slot.entry.folder;
            tracing::error!(folder, disk = %id, reason, "a disk is out: its bytes are fetched again");
        }
        Ok(slot)
    }

    async fn open_log(
        &self,
        id: DiskId,
        folder: Arc<dyn Disk>,
        company: &Company,
    ) -> Result<SegmentLog, StoreError> {
        let segment_size = (self.segment_size)(folder.space()?.total);
        let options = SegmentOptions { segment_size, ..SegmentOptions::new(id) };
        let (meta, tasks) = (Arc::clone(&self.meta), Arc::clone(&self.tasks));
        let (log, report) =
            SegmentLog::open_among(folder, meta, tasks, options, company.clone()).await?;
        tracing::info!(disk = %id, ?report, "segments recovered");
        Ok(log)
    }
}
