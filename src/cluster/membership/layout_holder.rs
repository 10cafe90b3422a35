//! The node's active layout and its durable copy.
//!
//! # Invariants
//! 1. The local replica and all background work follow only the active layout, which is durable.
//! 2. If a hung or failed disk cannot store a decided layout, the node's requests use it anyway.
//!    The local replica rejects their epochs like any other replica that is behind.

use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwapOption;
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedMutexGuard, watch};

use quorate_base::codec::{decode_format, encode_format};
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
        self.unstored().or_else(|| self.current())
    }

    /// Returns the layout of requests if it is later than the active one.
    pub(crate) fn unstored(&self) -> Option<Arc<Layout>> {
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
