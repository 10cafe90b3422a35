//! The calls of one connection that wait for a response.
//!
//! All calls share one timer, because starting and cancelling a timer takes a lock that all threads
//! of the node share. The timer is not moved when a call completes, so it rarely changes.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::frame::FrameKind;
use super::transport::Message;
use quorate_base::env::{Clock, Monotonic, timeout_at};

/// A response and its frame type, which distinguishes success from errors.
pub(super) type Response = (FrameKind, Message);

/// The way in which a call ends.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CallOutcome {
    Response(Response),
    TimedOut,
    Lost,
}

/// Table of pending calls.
#[derive(Default)]
pub(super) struct PendingCalls {
    state: Mutex<State>,
    timer_moved: Notify,
}

#[derive(Default)]
struct State {
    /// The deadline and the caller of each request id.
    calls: BTreeMap<u64, (Monotonic, oneshot::Sender<CallOutcome>)>,
    last_id: u64,
    /// The time of the next check, which is not later than any deadline.
    timer: Option<Monotonic>,
    is_closed: bool,
}

impl PendingCalls {
    /// Adds a call. Returns `None` if the connection has closed.
    pub(super) fn register(&self, deadline: Monotonic) -> Option<PendingCall<'_>> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if state.is_closed {
            return None;
        }
        state.last_id += 1;
        let id = state.last_id;
        state.calls.insert(id, (deadline, sender));
        if state.timer.is_none_or(|timer| deadline < timer) {
            state.timer = Some(deadline);
            drop(state);
            self.timer_moved.notify_one();
        }
        Some(PendingCall { table: self, id, receiver })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().calls.is_empty()
    }

    /// Returns whether the caller of request `id` is still waiting.
    pub(super) fn contains(&self, id: u64) -> bool {
        self.state.lock().calls.contains_key(&id)
    }

    /// Ends the call `id`, if its caller is still waiting.
    pub(super) fn complete(&self, id: u64, outcome: CallOutcome) {
        let call = self.state.lock().calls.remove(&id);
        if let Some((_, caller)) = call {
            drop(caller.send(outcome));
        }
    }

    /// Reports all calls as lost, and rejects further calls.
    pub(super) fn close(&self) {
        *self.state.lock() = State { is_closed: true, ..State::default() };
    }

    /// Ends each call at its deadline, until the future is dropped.
    pub(super) async fn enforce_deadlines(&self, clock: &dyn Clock) {
        loop {
            let timer = self.state.lock().timer;
            let Some(timer) = timer else {
                self.timer_moved.notified().await;
                continue;
            };
            if timeout_at(clock, timer, self.timer_moved.notified()).await.is_none() {
                self.expire(clock.monotonic());
            }
        }
    }

    fn expire(&self, now: Monotonic) {
        let mut state = self.state.lock();
        let expired: Vec<_> =
            state.calls.extract_if(.., |_, (deadline, _)| *deadline <= now).collect();
        state.timer = state.calls.values().map(|(deadline, _)| *deadline).min();
        drop(state);
        for (_, (_, caller)) in expired {
            drop(caller.send(CallOutcome::TimedOut));
        }
    }
}

/// A pending call. Dropping it removes the call from the table.
pub(super) struct PendingCall<'a> {
    table: &'a PendingCalls,
    pub(super) id: u64,
    receiver: oneshot::Receiver<CallOutcome>,
}

impl PendingCall<'_> {
    /// Waits until the call ends.
    pub(super) async fn outcome(mut self) -> CallOutcome {
        (&mut self.receiver).await.unwrap_or(CallOutcome::Lost)
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if !self.receiver.is_terminated() {
            self.table.state.lock().calls.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use quorate_base::env::OsClock;

    fn second(number: u64) -> Monotonic {
        Monotonic(Duration::from_secs(number))
    }

    #[tokio::test(start_paused = true)]
    async fn each_call_ends_at_its_own_deadline() {
        let (table, clock) = (PendingCalls::default(), OsClock::new());
        let expect_timeout = async |call: Option<PendingCall<'_>>, seconds| {
            assert_eq!(call.unwrap().outcome().await, CallOutcome::TimedOut);
            assert_eq!(clock.monotonic().0.as_secs(), seconds);
        };
        let calls = async {
            let late = table.register(second(10));
            clock.sleep_until(second(1)).await;
            drop(table.register(second(2)));
            expect_timeout(table.register(second(3)), 3).await;
            expect_timeout(table.register(second(0)), 3).await;
            expect_timeout(late, 10).await;
            expect_timeout(table.register(second(20)), 20).await;
        };

        tokio::select! {
            biased;
            () = calls => {}
            _ = timeout_at(&clock, second(60), table.enforce_deadlines(&clock)) => panic!("a call hangs"),
        }
    }

    #[test]
    fn cancelled_call_leaves_the_table() {
        let table = PendingCalls::default();
        let [kept, cancelled] = [(); 2].map(|()| table.register(second(1)).unwrap());
        let ids = [kept.id, cancelled.id];

        drop(cancelled);

        assert_eq!(ids.map(|id| table.contains(id)), [true, false]);
    }
}
