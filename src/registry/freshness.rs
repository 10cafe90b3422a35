//! Staleness tracking for the local replica of the registry.
//!
//! The *freshness time* is the last time at which the local replica had all rows of a majority of
//! the metadata voters. Only voters count, because other members may have just joined and may lack
//! the same rows as this node.
//!
//! An idle node does not store that time. After a restart without a majority, it therefore measures
//! its staleness from its last activity, which errs on the safe side.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::{NodeId, SortedMap};
use quorate_store::{Batch, Durability, Family, MetaStore, StoreError};

/// Key under which the freshness time is stored in the node's local metadata.
const FRESHNESS_KEY: &[u8] = b"full_copies_compared";
/// Minimum change of the freshness time before it is stored again, and the same as a fraction of the
/// maximum staleness.
const PERSIST_INTERVAL_MIN: Duration = Duration::from_secs(60);
const PERSIST_DIVISOR: u32 = 100;

/// Tracker for the staleness of the local replica of the registry.
pub(super) struct Freshness {
    meta: Arc<dyn MetaStore>,
    pub(super) max_staleness: Duration,
    /// Time of the last comparison with each member.
    last_comparisons: Mutex<SortedMap<NodeId, UnixMillis>>,
    /// The freshness time on disk.
    stored: AtomicU64,
    /// Freshness time in Unix milliseconds, or zero if this node has never synced with a majority.
    fresh_as_of: AtomicU64,
    /// Whether this node is still fetching the changes that it missed while it was down.
    is_restarting: AtomicBool,
    /// Whether the replica had caught up before this start.
    pub(super) is_inherited: bool,
}

impl Freshness {
    /// Loads the stored freshness time.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub(super) fn open(
        meta: Arc<dyn MetaStore>,
        max_staleness: Duration,
    ) -> Result<Arc<Self>, StoreError> {
        let stored = meta.get(Family::Local, FRESHNESS_KEY)?;
        let stored = stored
            .and_then(|bytes| Some(u64::from_le_bytes(bytes[..].try_into().ok()?)))
            .unwrap_or_default();
        let (fresh_as_of, is_restarting) = (AtomicU64::new(stored), AtomicBool::new(stored > 0));
        let is_inherited = stored > 0;
        let (last_comparisons, stored) = (Mutex::default(), AtomicU64::new(stored));
        Ok(Arc::new(Self {
            meta,
            max_staleness,
            last_comparisons,
            stored,
            fresh_as_of,
            is_restarting,
            is_inherited,
        }))
    }

    pub(super) fn is_restarting(&self) -> bool {
        self.is_restarting.load(Ordering::Acquire)
    }

    pub(super) fn finish_restart(&self) {
        self.is_restarting.store(false, Ordering::Release);
    }

    /// Returns whether this node has compared its replica with that of `peer` since it started.
    pub(super) fn has_compared(&self, peer: NodeId) -> bool {
        self.last_comparisons.lock().contains_key(&peer)
    }

    /// Records that the local replica held everything that `peer` held at `now`.
    pub(super) fn record_comparison(&self, peer: NodeId, now: UnixMillis) {
        self.last_comparisons.lock().insert(peer, now);
    }

    /// Returns the freshness time for `voters`, unless fewer than `quorum` have been compared.
    pub(super) fn majority_time(&self, voters: &[NodeId], quorum: usize) -> Option<UnixMillis> {
        let comparisons = self.last_comparisons.lock();
        let mut times: Vec<u64> =
            voters.iter().filter_map(|it| Some(comparisons.get(it)?.0)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(quorum.checked_sub(1)?).copied().map(UnixMillis)
    }

    /// Sets the freshness time in memory.
    pub(super) fn advance(&self, time: UnixMillis) {
        self.fresh_as_of.store(time.0, Ordering::Release);
    }

    /// Returns whether `time` is so far from the stored time that it should be stored.
    pub(super) fn should_persist(&self, time: UnixMillis) -> bool {
        let change = Duration::from_millis(time.0.abs_diff(self.stored.load(Ordering::Acquire)));
        change >= PERSIST_INTERVAL_MIN.max(self.max_staleness / PERSIST_DIVISOR)
    }

    /// Stores `time`. This call blocks.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be written.
    pub(super) fn persist(&self, time: UnixMillis) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, FRESHNESS_KEY, time.0.to_le_bytes().to_vec());
        self.meta.write(&[batch], Durability::Synced)?;
        self.stored.store(time.0, Ordering::Release);
        Ok(())
    }

    /// Returns whether the local replica has ever caught up.
    pub(super) fn has_synced(&self) -> bool {
        self.fresh_as_of.load(Ordering::Acquire) > 0
    }

    /// Returns whether the freshness time is later than `time`.
    pub(super) fn is_fresh_as_of(&self, time: HybridTime) -> bool {
        self.fresh_as_of.load(Ordering::Acquire) > time.millis()
    }

    /// Checks whether the local replica is fresh enough at `now` to authorize requests in a cluster
    /// with `members` members.
    ///
    /// # Errors
    /// Returns a message that explains why the replica is too stale.
    pub(super) fn check(&self, members: usize, now: UnixMillis) -> Result<(), String> {
        if members < 2 {
            return Ok(());
        }
        let fresh_as_of = self.fresh_as_of.load(Ordering::Acquire);
        if fresh_as_of == 0 || self.is_restarting() {
            return Err(
                "this node has not yet fetched buckets and credentials from a majority of the \
                 members"
                    .to_owned(),
            );
        }
        let age = Duration::from_millis(now.0.saturating_sub(fresh_as_of));
        if age > self.max_staleness {
            return Err(format!(
                "this node has not reached a majority of the members for {} min, so its buckets \
                 and credentials may be stale (see cluster.auth_stale_max)",
                age.as_secs() / 60
            ));
        }
        Ok(())
    }
}
