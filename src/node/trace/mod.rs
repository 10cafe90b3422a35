//! Request tracing, which is behind `quorate trace`, `quorate top` and `mc admin trace`.
//!
//! A client polls one node, and that node polls all members. Each poll renews the lease of a
//! *session*, in which a member collects its finished audit events, and empties that session.
//!
//! # Invariants
//!
//! 1. Without a session, a request pays for one atomic load and records nothing.
//! 2. A request never waits for a reader. Sessions are bounded, and they count what they drop.
//! 3. A report names each member whose requests it lacks.
//!
//! # Failure cases
//!
//! - *The client disappears.* The first request after the end of the lease removes the session.
//! - *A member is down or runs an earlier release.* The other members are still traced.
//! - *A response is lost.* Its requests are lost, and the report names the member.

mod description;
mod peers;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use quorate_access::audit::trace::TraceQuery;
use quorate_access::audit::{Api, Event, Observer};
use quorate_base::env::timeline::{Resource, Stopwatch, Timeline};
use quorate_base::env::{Clock, Monotonic};
use quorate_base::types::{SortedMap, invariant};

pub(crate) use peers::TracedHandler;
use session::Session;

/// The time for which a session outlives its last poll.
const LEASE: Duration = Duration::from_secs(15);

const SESSIONS_MAX: usize = 16;

/// The duration from which a disk operation is reported.
const SLOW_DISK: Duration = Duration::from_millis(100);

/// The reason why a node rejected a poll.
#[derive(Debug, thiserror::Error)]
#[error("{SESSIONS_MAX} traces are already running; end one, and retry after 15 seconds")]
struct TooManySessions;

/// The trace sessions of one node.
pub(crate) struct Tracer {
    clock: Arc<dyn Clock>,
    has_sessions: AtomicBool,
    sessions: Mutex<SortedMap<u64, Session>>,
}

impl Tracer {
    pub(crate) fn new(clock: &Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock: Arc::clone(clock),
            has_sessions: false.into(),
            sessions: Mutex::default(),
        })
    }

    /// Calls `change` with the sessions that have not expired.
    fn with_sessions<T>(&self, change: impl FnOnce(&mut SortedMap<u64, Session>) -> T) -> T {
        let (now, mut sessions) = (self.now(), self.sessions.lock());
        sessions.retain(|_, session| now.since(session.started) < LEASE);
        let result = change(&mut sessions);
        invariant!(sessions.len() <= SESSIONS_MAX, "{} trace sessions exist", sessions.len());
        self.has_sessions.store(!sessions.is_empty(), Ordering::Relaxed);
        result
    }

    /// Returns a timeline for a new request, if a trace is running.
    fn timeline(self: &Arc<Self>) -> Option<Arc<Timeline>> {
        let is_running =
            self.has_sessions.load(Ordering::Relaxed) && self.with_sessions(|it| !it.is_empty());
        is_running.then(|| Timeline::new(Arc::clone(self) as Arc<dyn Stopwatch>))
    }

    fn record(&self, event: &Event) {
        if event.timeline.is_some() && !matches!(event.api, Api::Admin | Api::Console) {
            self.with_sessions(|sessions| sessions.values_mut().for_each(|it| it.add(event)));
        }
    }

    /// Starts or renews a session with a buffer of `bytes_max`, and returns its earlier contents.
    fn renew(
        &self,
        query: &TraceQuery,
        bytes_max: usize,
    ) -> Result<Option<Session>, TooManySessions> {
        self.with_sessions(|sessions| {
            let earlier = sessions.remove(&query.session);
            if sessions.len() >= SESSIONS_MAX {
                return Err(TooManySessions);
            }
            if !query.end {
                sessions.insert(query.session, Session::new(query.clone(), bytes_max, self.now()));
            }
            Ok(earlier.filter(|it| it.query.filter == query.filter && it.query.by == query.by))
        })
    }
}

impl Stopwatch for Tracer {
    fn now(&self) -> Monotonic {
        self.clock.monotonic()
    }

    fn waited(&self, resource: Resource, duration: Duration) {
        // A long metadata read is usually a large scan, which says nothing about the disk.
        let is_disk = matches!(
            resource,
            Resource::DiskRead(_) | Resource::DiskWrite(_) | Resource::MetadataWrite
        );
        if is_disk && duration >= SLOW_DISK {
            for session in self.sessions.lock().values_mut() {
                let longest = session.slow_disks.entry(resource).or_default();
                *longest = duration.max(*longest);
            }
        }
    }
}

/// An observer that passes events to the tracer and to another observer.
pub(crate) struct TracedObserver(pub(crate) Arc<Tracer>, pub(crate) Arc<dyn Observer>);

impl Observer for TracedObserver {
    fn is_interested(&self, api: Api) -> bool {
        self.1.is_interested(api)
    }

    fn timeline(&self) -> Option<Arc<Timeline>> {
        self.0.timeline()
    }

    fn observe(&self, event: &Event) {
        self.0.record(event);
        self.1.observe(event);
    }
}
