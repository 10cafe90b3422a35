//! Tests of the leases and the bounds of trace sessions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, pending};
use parking_lot::Mutex;

use quorate_access::audit::Event;
use quorate_access::audit::trace::{LoadGrouping, LoadOrder, TraceQuery};
use quorate_base::env::{Clock, Monotonic, UnixMillis};

use super::session::NAMES_MAX;
use super::{LEASE, SESSIONS_MAX, Tracer};

#[derive(Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic(*self.0.lock())
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(0)
    }

    fn sleep_until(&self, _: Monotonic) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

fn tracer() -> (Arc<Tracer>, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::default());
    (Tracer::new(&(Arc::clone(&clock) as Arc<dyn Clock>)), clock)
}

fn request(tracer: &Arc<Tracer>, bucket: &str) {
    tracer.record(&Event {
        bucket: Some(bucket.to_owned()),
        timeline: tracer.timeline(),
        ..Event::default()
    });
}

#[test]
fn requests_are_timed_only_while_a_session_has_a_lease() {
    let (tracer, clock) = tracer();
    let start = |session| tracer.renew(&TraceQuery { session, ..TraceQuery::default() }, 1).is_ok();
    assert!(tracer.timeline().is_none());
    assert!((0..SESSIONS_MAX as u64).all(start));
    assert!(start(0) && !start(99) && tracer.timeline().is_some());
    *clock.0.lock() += LEASE;
    assert!(tracer.timeline().is_none() && start(0));
    tracer.renew(&TraceQuery { end: true, ..TraceQuery::default() }, 1).unwrap();
    assert!(tracer.timeline().is_none());
}

#[test]
fn a_stalled_reader_loses_requests_and_learns_how_many() {
    let (tracer, query) = (tracer().0, TraceQuery::default());
    tracer.renew(&query, 10_000).unwrap();
    (0..100).for_each(|_| request(&tracer, "b"));
    let session = tracer.renew(&query, 10_000).unwrap().unwrap();
    assert_eq!((session.requests.len(), session.dropped, session.total.requests), (10, 90, 100));
}

#[test]
fn a_busy_name_that_appears_late_is_found_among_many_others() {
    let tracer = tracer().0;
    let query = TraceQuery { by: Some(LoadGrouping::Bucket), ..TraceQuery::default() };
    tracer.renew(&query, 1).unwrap();
    for number in 0..10_000 {
        let name = number.to_string();
        request(&tracer, if number >= 5_000 && number % 100 == 0 { "busy" } else { &name });
    }
    let mut session = tracer.renew(&query, 1).unwrap().unwrap();
    let rows = session.counts.take_highest(LoadOrder::Requests, usize::MAX);
    assert!(rows.len() <= NAMES_MAX && rows[0].name == "busy" && rows[0].requests >= 49);
    assert_eq!(session.total.requests, 10_000);
}
