//! Staleness tracking for the local replica of the registry.
//!
//! The *freshness time* is the last time at which the local replica had all rows of a majority of
//! the metadata voters. Only voters count, because other members may have just joined and may lack
//! the same rows as this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_base::causality::HybridTime;
use quorate_base::env::{IoMutex, UnixMillis};
use quorate_base::types::{NodeId, SortedMap};
use quorate_store::{Batch, Durability, Family, MetaStore, StoreError};

/// Key under which the freshness time is stored in the node's local metadata.
const FRESHNESS_KEY: &[u8] = b"full_copies_compared";
/// Minimum change of the freshness time, in milliseconds, before it is stored again.
const PERSIST_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
struct State {
    /// Time of the last comparison with each member.
    last_comparisons: SortedMap<NodeId, UnixMillis>,
    stored: u64,
}

/// Tracker for the staleness of the local replica of the registry.
pub(super) struct Freshness {
    meta: Arc<dyn MetaStore>,
    max_staleness: Duration,
    state: IoMutex<State>,
    /// Freshness time in Unix milliseconds, or zero if this node has never synced with a majority.
    /// Every request reads it, so it is outside of `state`, which stays locked during an fsync.
    fresh_as_of: AtomicU64,
    /// Whether this node is still fetching the changes that it missed while it was down.
    is_restarting: AtomicBool,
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
        let state = IoMutex::new(State { stored, ..State::default() });
        let (fresh_as_of, is_restarting) = (AtomicU64::new(stored), AtomicBool::new(stored > 0));
        Ok(Arc::new(Self { meta, max_staleness, state, fresh_as_of, is_restarting }))
    }

    pub(super) fn is_restarting(&self) -> bool {
        self.is_restarting.load(Ordering::Acquire)
    }

    pub(super) fn finish_restart(&self) {
        self.is_restarting.store(false, Ordering::Release);
    }

    /// Returns whether this node has compared its replica with that of `peer` since it started.
    pub(super) fn has_compared(&self, peer: NodeId) -> bool {
        self.state.lock().last_comparisons.contains_key(&peer)
    }

    /// Records that the local replica held everything that `peer` held at `now`.
    pub(super) fn record_comparison(&self, peer: NodeId, now: UnixMillis) {
        self.state.lock().last_comparisons.insert(peer, now);
    }

    /// Recomputes the freshness time for `voters`, counting `me` as synced at `now`. Stores that
    /// time periodically, so this call may block.
    ///
    /// # Errors
    /// Returns an error if the time cannot be stored. The new time still applies until the node
    /// restarts.
    pub(super) fn update(
        &self,
        voters: &[NodeId],
        me: NodeId,
        now: UnixMillis,
    ) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        state.last_comparisons.insert(me, now);
        let times = voters.iter().filter_map(|member| state.last_comparisons.get(member));
        let mut times: Vec<u64> = times.map(|time| time.0).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        let Some(&time) = times.get(voters.len() / 2) else { return Ok(()) };
        let result = self.persist(&mut state, time);
        self.fresh_as_of.store(time, Ordering::Release);
        result
    }

    /// Stores `time`, unless it is close to the stored time.
    fn persist(&self, state: &mut State, time: u64) -> Result<(), StoreError> {
        if time.abs_diff(state.stored) < PERSIST_INTERVAL_MS {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, FRESHNESS_KEY, time.to_le_bytes().to_vec());
        self.meta.write(&[batch], Durability::Synced)?;
        state.stored = time;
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
