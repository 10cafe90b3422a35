//! The node's active layout and its durable copy.
//!
//! # Invariants
//! 1. The local replica and all workers follow only the active layout, which is durable. A worker may
//!    judge a reassignment by that layout, and relies on replicas to reject a read from another one.
//! 2. If a hung or failed disk cannot store a decided layout, the node's requests use it anyway.
//!    The local replica rejects their epochs like any other replica that is behind.

use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedMutexGuard, watch};

use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::is_in_worker;
use quorate_base::ring::{Layout, LayoutVersion};
use quorate_store::{Batch, Durability, Family, MetaStore, StoreError};

/// The key of the active layout in the local column family.
pub const LAYOUT_KEY: &[u8] = b"layout";

/// A lock that a [`LayoutPreparer`] holds until the layout is active.
pub(crate) type ActivationGuard = Option<OwnedMutexGuard<()>>;

/// A component that must store state before a layout becomes active on this node.
pub(crate) trait LayoutPreparer: Send + Sync {
    /// Prepares for the change from `current` to `next`. An error prevents the activation.
    fn prepare<'a>(
        &'a self,
        current: &'a Layout,
        next: &'a Layout,
    ) -> BoxFuture<'a, Result<ActivationGuard, StoreError>>;
}

/// The holder of the active layout. Reads are lock-free.
pub struct LayoutHolder {
    current: ArcSwapOption<Layout>,
    /// The latest decided layout that the disk has failed to store in time, until it is stored.
    unstored: ArcSwapOption<Layout>,
    meta: Arc<dyn MetaStore>,
    installed: watch::Sender<u64>,
    /// The highest layout version that any node is known to have.
    highest_known: watch::Sender<u64>,
    preparer: OnceLock<Weak<dyn LayoutPreparer>>,
}

impl LayoutHolder {
    /// Loads the stored layout, if there is one.
    ///
    /// # Errors
    /// Returns an error if the stored layout is corrupt or was written by a newer release.
    pub fn open(meta: Arc<dyn MetaStore>) -> Result<Arc<Self>, StoreError> {
        let stored = meta.get(Family::Local, LAYOUT_KEY)?;
        let current = stored
            .map(|bytes| {
                decode_format::<Layout>(&bytes).map(Arc::new).map_err(|error| StoreError::Damaged {
                    path: "meta/local/layout".into(),
                    reason: error.to_string(),
                })
            })
            .transpose()?;
        let version = current.as_ref().map_or(0, |layout| layout.version().0);
        let (installed, _) = watch::channel(version);
        let (highest_known, _) = watch::channel(version);
        let (current, preparer) = (ArcSwapOption::from(current), OnceLock::new());
        let unstored = ArcSwapOption::empty();
        Ok(Arc::new(Self { current, unstored, meta, installed, highest_known, preparer }))
    }

    /// Returns the active layout, or `None` before `cluster init`.
    #[must_use]
    pub fn current(&self) -> Option<Arc<Layout>> {
        self.current.load_full()
    }

    /// Returns the layout by which requests find their replicas. It may be later than the active one.
    pub(crate) fn for_requests(&self) -> Option<Arc<Layout>> {
        self.unstored().filter(|_| !is_in_worker()).or_else(|| self.current())
    }

    /// Returns the layout of requests if it is later than the active one.
    pub(super) fn unstored(&self) -> Option<Arc<Layout>> {
        let unstored = self.unstored.load_full()?;
        self.inspect(|current| current.version() < unstored.version())?.then_some(unstored)
    }

    /// Lets requests use the decided `layout` before it is stored. The first layout has to be stored.
    pub(super) fn anticipate(&self, layout: &Arc<Layout>) {
        let follows = |earlier: &Layout| {
            earlier.cluster() == layout.cluster() && earlier.version() < layout.version()
        };
        if self.inspect(follows) == Some(true) {
            let later =
                |known: &Arc<Layout>| Arc::clone(if follows(known) { layout } else { known });
            self.unstored
                .rcu(|known| Some(known.as_ref().map_or_else(|| Arc::clone(layout), later)));
        }
    }

    /// Calls `inspect` with the active layout, which is cheaper than [`LayoutHolder::current`].
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(&Layout) -> T) -> Option<T> {
        self.current.load().as_deref().map(inspect)
    }

    /// Registers the component that prepares for each new layout. Only the first call has an effect.
    pub(crate) fn prepare_with(&self, preparer: Weak<dyn LayoutPreparer>) {
        self.preparer.get_or_init(|| preparer);
    }

    /// Prepares for the activation of `next`. The caller must hold the result until
    /// [`LayoutHolder::install`] returns.
    pub(super) async fn prepare(&self, next: &Layout) -> Result<ActivationGuard, StoreError> {
        let (Some(preparer), Some(current)) = (self.preparer.get(), self.current()) else {
            return Ok(None);
        };
        preparer.upgrade().ok_or(StoreError::Stopping)?.prepare(&current, next).await
    }

    /// Returns a receiver for the active layout version, which is 0 before `cluster init`.
    #[must_use]
    pub fn versions(&self) -> watch::Receiver<u64> {
        self.installed.subscribe()
    }

    /// Records that another node has this layout version, which triggers a fetch if the version is
    /// new.
    pub fn hear(&self, LayoutVersion(version): LayoutVersion) {
        let raise = |highest_known: &mut u64| {
            let is_later = version > *highest_known;
            *highest_known = version.max(*highest_known);
            is_later
        };
        self.highest_known.send_if_modified(raise);
    }

    /// Resets the highest known version to the installed version.
    pub(super) fn reset_highest_known(&self) {
        self.highest_known.send_if_modified(|highest_known| {
            *highest_known = *self.installed.borrow();
            false
        });
    }

    /// Returns a receiver for the highest layout version that any node is known to have.
    pub(super) fn watch_highest_known(&self) -> watch::Receiver<u64> {
        self.highest_known.subscribe()
    }

    /// Stores `layout` durably and then activates it. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if the write fails, in which case the layout is not activated.
    pub fn install(&self, layout: Arc<Layout>) -> Result<(), StoreError> {
        let bytes = encode_format(&*layout).map_err(|error| StoreError::Damaged {
            path: "meta/local/layout".into(),
            reason: error.to_string(),
        })?;
        let mut batch = Batch::new();
        batch.put(Family::Local, LAYOUT_KEY, bytes);
        self.meta.write(&[batch], Durability::Synced)?;
        let version = layout.version().0;
        self.current.store(Some(layout));
        self.unstored.rcu(|known| known.clone().filter(|known| known.version().0 > version));
        self.installed.send_replace(version);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    use quorate_base::env::{NextStep, OsClock, Step, TokioTasks, Worker, Workers};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_store::{MetaOptions, RocksMeta};

    use super::LayoutHolder;

    fn three_layouts() -> [Arc<Layout>; 3] {
        let member = |number| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let members = |count: u8| (1..=count).map(member).collect();
        let partitions = PartitionCount::new(16).unwrap();
        let first = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members(3)).unwrap();
        let second = first.next(members(4)).unwrap();
        let third = second.next(members(5)).unwrap();
        [first, second, third].map(Arc::new)
    }

    fn version_for_requests(holder: &LayoutHolder) -> Option<u64> {
        Some(holder.for_requests()?.version().0)
    }

    async fn version_for_a_worker(holder: &Arc<LayoutHolder>) -> Option<u64> {
        let workers = Workers::new(Arc::new(OsClock::new()), Arc::new(TokioTasks::current()));
        let (sender, mut versions) = mpsc::channel(1);
        let step: Step<(Arc<LayoutHolder>, mpsc::Sender<Option<u64>>)> = |(holder, sender)| {
            async move { sender.send(version_for_requests(holder)).await.ok().and(None) }.boxed()
        };
        workers.start([Worker::new("test", NextStep::now(), (Arc::clone(holder), sender), step)]);
        versions.recv().await.unwrap()
    }

    #[tokio::test]
    async fn only_requests_use_the_latest_unstored_layout() {
        let (directory, [first, second, third]) = (tempfile::tempdir().unwrap(), three_layouts());
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let holder = LayoutHolder::open(Arc::new(meta)).unwrap();
        holder.anticipate(&first);
        assert_eq!(version_for_requests(&holder), None);
        holder.install(first).unwrap();

        holder.anticipate(&third);
        holder.anticipate(&second);

        assert_eq!(version_for_requests(&holder), Some(3));
        assert_eq!(version_for_a_worker(&holder).await, Some(1));
        holder.install(second).unwrap();
        assert_eq!(version_for_requests(&holder), Some(3));
        holder.install(third).unwrap();
        assert!(holder.unstored.load().is_none());
    }
}
