//! The commit history, which numbers a node's group commits and knows which ones the store contains.
//!
//! Each start of the node has one row, and every group commit writes its number to that row. The
//! number is the monotonic time of the commit. A process that is reverted with its memory therefore
//! does not repeat the numbers that it lost, as a counter would.
//!
//! # Invariants
//! 1. A number is published only after its commit is durable, so a crash never loses it.
//! 2. The row of an earlier start never changes, so later commits cannot hide a rollback.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::driver::ActivityLink;
use super::error::StoreError;
use super::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use quorate_base::env::{Activity, Clock};
use quorate_base::types::DiskId;

/// The prefix of the rows in [`Family::Local`]. The directory's id and the boot counter follow it.
const PREFIX: &[u8] = b"commits|";
/// Number of earlier starts that are retained.
const STARTS_MAX: usize = 1000;
/// Number of commits of the current start that are known individually.
const RECENT_MAX: usize = 4096;

/// The identifier of one group commit of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommitId {
    /// The node's boot counter.
    #[serde(rename = "b")]
    pub boot: u32,
    /// A random value that distinguishes two starts with the same boot counter.
    #[serde(rename = "i")]
    pub incarnation: u32,
    /// The commit number, which increases during a start. It is 0 before the first commit.
    #[serde(rename = "n")]
    pub number: u64,
}

impl CommitId {
    /// The encoded size in bytes.
    pub const BYTES: usize = 16;

    /// Returns whether both commits belong to the same start.
    #[must_use]
    pub const fn has_start_of(self, other: Self) -> bool {
        self.boot == other.boot && self.incarnation == other.incarnation
    }

    /// Encodes the identifier.
    #[must_use]
    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let mut rest = &mut bytes[..];
        rest.put_u32_le(self.boot);
        rest.put_u32_le(self.incarnation);
        rest.put_u64_le(self.number);
        bytes
    }

    /// Decodes consecutive identifiers.
    pub fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Self> {
        bytes.chunks_exact(Self::BYTES).map(|mut it| Self {
            boot: it.get_u32_le(),
            incarnation: it.get_u32_le(),
            number: it.get_u64_le(),
        })
    }
}

/// The commits that one data directory contains.
pub struct CommitHistory {
    clock: Arc<dyn Clock>,
    key: Bytes,
    start: CommitId,
    /// The last commit of each earlier start, by boot counter.
    earlier: BTreeMap<u32, CommitId>,
    /// The latest durable numbers of this start in ascending order, beginning with 0.
    recent: Mutex<VecDeque<u64>>,
    pub(super) activity: ActivityLink,
}

impl CommitHistory {
    /// Loads the history of the data directory `directory`. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn open(
        meta: &dyn MetaStore,
        clock: Arc<dyn Clock>,
        directory: DiskId,
        (boot, incarnation): (u32, u32),
    ) -> Result<Self, StoreError> {
        let prefix = [PREFIX, &directory.as_bytes()[..]].concat();
        let key_of = |boot: u32| Bytes::from([&prefix[..], &boot.to_be_bytes()[..]].concat());
        let (mut earlier, mut expired) = (BTreeMap::new(), Batch::new());
        meta.scan(Family::Local, &KeyRange::prefix(prefix.clone()), &mut |_, row| {
            earlier.extend(CommitId::decode_all(row).map(|last| (last.boot, last)));
            Visit::Next
        })?;
        while earlier.len() > STARTS_MAX
            && let Some((oldest, _)) = earlier.pop_first()
        {
            expired.delete(Family::Local, key_of(oldest));
        }
        if !expired.is_empty() {
            // A full disk must not prevent startup, and the next start repeats the deletion.
            drop(meta.write(&[expired], Durability::Derived));
        }
        let start = CommitId { boot, incarnation, number: 0 };
        let (recent, activity) = (Mutex::new([0].into()), ActivityLink::default());
        Ok(Self { clock, key: key_of(boot), start, earlier, recent, activity })
    }

    /// Makes all further commits count as `activity`, including those that fail.
    pub fn report_to(&self, activity: &Arc<Activity>) {
        self.activity.connect(activity);
    }

    /// Returns the latest durable commit.
    #[must_use]
    pub fn latest(&self) -> CommitId {
        CommitId { number: self.recent.lock().back().copied().unwrap_or(0), ..self.start }
    }

    /// Returns whether the store has lost `commit`, which this node once reported as durable.
    #[must_use]
    pub fn has_lost(&self, commit: CommitId) -> bool {
        if commit.has_start_of(self.start) {
            // A number before the first known one has merely left the list.
            return self.recent.lock().binary_search(&commit.number).is_err_and(|at| at > 0);
        }
        // Starts before the first known one belong to the directory that a rebuild replaced.
        let first = self.earlier.keys().next().copied().unwrap_or(self.start.boot);
        let last = self.earlier.get(&commit.boot).filter(|last| last.has_start_of(commit));
        commit.boot >= first && commit.number > last.map_or(0, |last| last.number)
    }

    /// Writes `batches` durably, together with their number. Calls must not overlap. Blocks the
    /// calling thread.
    pub(super) fn commit(
        &self,
        meta: &dyn MetaStore,
        batches: &mut [Batch],
    ) -> Result<(), StoreError> {
        let Some(last) = batches.last_mut() else { return Ok(()) };
        let now = u64::try_from(self.clock.monotonic().0.as_nanos()).unwrap_or(0);
        let number = now.max(self.latest().number.saturating_add(1));
        let row = CommitId { number, ..self.start }.encode();
        last.put(Family::Local, self.key.clone(), row.to_vec());
        meta.write(batches, Durability::Synced)?;
        let mut recent = self.recent.lock();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(number);
        Ok(())
    }
}
