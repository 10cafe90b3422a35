//! The timeline of a traced request, which adds up the time that it waits for each resource.
//!
//! The timeline is a task-local value that spawned tasks inherit. Tasks refer to it weakly, so a task
//! that outlives the request stops recording. Without a timeline, [`wait`] reads no clock and
//! allocates nothing.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;

use crate::types::{DiskId, NodeId, SortedMap};

use super::clock::Monotonic;

tokio::task_local! {
    static CURRENT: Weak<Timeline>;
}

/// A resource for which a request can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// The client, which sends or receives a body.
    Client,
    /// A bandwidth limit.
    RateLimit,
    /// A lookup or scan in the local metadata store.
    MetadataRead,
    /// A commit of the local metadata store.
    MetadataWrite,
    /// A read of object data from a local disk.
    DiskRead(DiskId),
    /// A write of object data to a local disk.
    DiskWrite(DiskId),
    /// A peer, with the number of the service that was called.
    Peer(NodeId, u8),
}

/// The owner of timelines, which provides their clock.
pub trait Stopwatch: Send + Sync {
    /// Returns the current time.
    fn now(&self) -> Monotonic;

    /// Receives each finished wait, even if its request has already ended.
    fn waited(&self, resource: Resource, duration: Duration);
}

/// The waits for one resource. Time during which several of them overlap counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waited {
    /// The time during which at least one wait was open.
    pub total: Duration,
    /// The number of waits that have not ended.
    pub open: u32,
    updated: Duration,
}

impl Waited {
    fn advance(&mut self, now: Monotonic) -> &mut Self {
        if self.open > 0 {
            self.total += now.0.saturating_sub(self.updated);
        }
        self.updated = now.0;
        self
    }
}

/// The waits of one request.
pub struct Timeline {
    stopwatch: Arc<dyn Stopwatch>,
    /// The waits for any resource, and for each one.
    waits: Mutex<(Waited, SortedMap<Resource, Waited>)>,
}

impl fmt::Debug for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Timeline")
    }
}

impl Timeline {
    /// Creates an empty timeline.
    #[must_use]
    pub fn new(stopwatch: Arc<dyn Stopwatch>) -> Arc<Self> {
        Arc::new(Self { stopwatch, waits: Mutex::default() })
    }

    /// Starts a wait.
    #[must_use]
    pub fn wait(self: &Arc<Self>, resource: Resource) -> Box<Wait> {
        let started = self.count(resource, 1);
        let (timeline, stopwatch) = (Arc::downgrade(self), Arc::clone(&self.stopwatch));
        Box::new(Wait { timeline, stopwatch, resource, started })
    }

    /// Returns the time spent waiting so far, in total and for each resource.
    #[must_use]
    pub fn summary(&self) -> (Duration, Vec<(Resource, Waited)>) {
        let (any, each) = &mut *self.waits.lock();
        let now = self.stopwatch.now();
        let each = each.iter_mut().map(|(resource, waited)| (*resource, *waited.advance(now)));
        (any.advance(now).total, each.collect())
    }

    fn count(&self, resource: Resource, change: i32) -> Monotonic {
        let (any, each) = &mut *self.waits.lock();
        let now = self.stopwatch.now();
        for waited in [any, each.entry(resource).or_default()] {
            waited.open = waited.advance(now).open.saturating_add_signed(change);
        }
        now
    }
}

/// A wait in progress, which ends when it is dropped. It is boxed to keep untraced futures small.
pub struct Wait {
    timeline: Weak<Timeline>,
    stopwatch: Arc<dyn Stopwatch>,
    resource: Resource,
    started: Monotonic,
}

impl Drop for Wait {
    fn drop(&mut self) {
        let ended = self.timeline.upgrade().map(|timeline| timeline.count(self.resource, -1));
        let ended = ended.unwrap_or_else(|| self.stopwatch.now());
        self.stopwatch.waited(self.resource, ended.since(self.started));
    }
}

/// Returns the timeline of the current task, if its request is traced and has not ended.
#[must_use]
pub fn current() -> Option<Arc<Timeline>> {
    CURRENT.try_with(Weak::upgrade).ok().flatten()
}

/// Starts a wait on the current timeline, if there is one.
#[must_use]
pub fn wait(resource: Resource) -> Option<Box<Wait>> {
    Some(current()?.wait(resource))
}

/// Makes `timeline` the current timeline of `future`.
pub fn scope<F: Future>(
    timeline: Option<&Arc<Timeline>>,
    future: F,
) -> TaskLocalFuture<Weak<Timeline>, F> {
    CURRENT.scope(timeline.map(Arc::downgrade).unwrap_or_default(), future)
}

/// Makes `timeline` the current timeline while `work` runs.
pub fn sync_scope<T>(timeline: Option<&Arc<Timeline>>, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(timeline.map(Arc::downgrade).unwrap_or_default(), work)
}

/// Passes the current timeline on to a task that is about to be spawned.
pub(super) fn inherit(task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    match current() {
        Some(timeline) => Box::pin(scope(Some(&timeline), task)),
        None => task,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::FutureExt as _;
    use parking_lot::Mutex;

    use super::{Monotonic, Resource, Stopwatch, Timeline, inherit, sync_scope, wait};

    /// The time, and the durations of the finished waits, in seconds.
    #[derive(Default)]
    struct Manual(Mutex<u64>, Mutex<Vec<u64>>);

    impl Stopwatch for Manual {
        fn now(&self) -> Monotonic {
            Monotonic(Duration::from_secs(*self.0.lock()))
        }

        fn waited(&self, _: Resource, duration: Duration) {
            self.1.lock().push(duration.as_secs());
        }
    }

    #[test]
    fn overlapping_waits_count_once_and_a_late_wait_is_still_reported() {
        let watch = Arc::new(Manual::default());
        let timeline = Timeline::new(watch.clone());
        let both = [timeline.wait(Resource::Client), timeline.wait(Resource::Client)];
        *watch.0.lock() = 2;
        let late = timeline.wait(Resource::MetadataWrite);
        *watch.0.lock() = 3;
        drop(both);
        *watch.0.lock() = 7;
        let (any, each) = timeline.summary();
        let each: Vec<_> = each.iter().map(|(_, it)| (it.total.as_secs(), it.open)).collect();
        assert_eq!((any.as_secs(), each), (7, vec![(3, 0), (5, 1)]));
        drop(timeline);
        *watch.0.lock() = 10;
        drop(late);
        assert_eq!(*watch.1.lock(), [3, 3, 8]);
    }

    #[test]
    fn a_spawned_task_records_only_until_its_request_ends() {
        let watch = Arc::new(Manual::default());
        let timeline = Timeline::new(watch.clone());
        let task = || inherit(async { drop(wait(Resource::Client)) }.boxed());
        let [early, late] = sync_scope(Some(&timeline), || [task(), task()]);
        task().now_or_never().unwrap();
        early.now_or_never().unwrap();
        assert_eq!(watch.1.lock().len(), 1);
        drop(timeline);
        late.now_or_never().unwrap();
        assert_eq!(watch.1.lock().len(), 1);
    }
}
