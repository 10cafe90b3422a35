//! The shutdown of a server. Its nodes take each step together, because the last requests and the
//! access logs of one node need the others as replicas.

use std::time::Duration;

use quorate_node::supervision::{Progress, StopStep};

use super::event_loop::{Event, EventLoop};
use super::hosted_node::Phase;
use super::machine::Ending;

/// The time that nodes get for their final checkpoint, after the drain and their last requests.
const EXIT_TIME: Duration = Duration::from_secs(25);
/// The time for which the server waits for the stores of its stopped nodes to close.
const CLOSE_TIME: Duration = Duration::from_secs(2);

/// A shutdown in progress.
pub(super) struct Shutdown {
    ending: Ending,
    step: StopStep,
    has_closed_ports: bool,
    elapsed: Duration,
    /// The time since the last node ended.
    closing: Duration,
}

impl EventLoop {
    pub(super) fn begin_shutdown(&mut self, ending: Ending) {
        let shutdown = self.shutdown.get_or_insert(Shutdown {
            ending,
            // New connections wait for the next process, so a restart needs no drain.
            step: if ending == Ending::Restart { StopStep::EndDrain } else { StopStep::Drain },
            has_closed_ports: false,
            elapsed: Duration::ZERO,
            closing: Duration::ZERO,
        });
        if ending == Ending::Stop {
            shutdown.ending = ending;
        }
    }

    pub(super) fn end_drain(&mut self) {
        self.reach(StopStep::EndDrain);
    }

    /// Continues after the listeners have finished their requests.
    pub(super) fn finish_requests(&mut self) {
        self.reach(StopStep::FlushLogs);
    }

    fn reach(&mut self, step: StopStep) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.step = shutdown.step.max(step);
        }
    }

    pub(super) fn advance_shutdown(&mut self, elapsed: Duration) {
        let Some(mut shutdown) = self.shutdown.take() else { return };
        shutdown.elapsed += elapsed;
        for node in self.slots.values_mut().filter_map(|slot| slot.node.as_mut()) {
            let is_superfluous = node.phase == Phase::Retiring && shutdown.step == StopStep::Close;
            if node.is_before(Progress::Serving) || is_superfluous {
                node.end();
            }
        }
        let have_all_reached = |progress| !self.nodes().any(|node| node.is_before(progress));
        if have_all_reached(Progress::Drained) && !shutdown.has_closed_ports {
            shutdown.has_closed_ports = true;
            let stopped = self.machine.stop_listening(shutdown.ending);
            let events = self.view.events.clone();
            let report = async move {
                stopped.await;
                drop(events.send(Event::ListenersStopped).await);
            };
            self.tasks.spawn("stop listeners", Box::pin(report)).detach();
        }
        if shutdown.step == StopStep::FlushLogs && have_all_reached(Progress::Flushed) {
            shutdown.step = StopStep::Close;
        }
        for node in self.nodes() {
            let raise = |it: &mut StopStep| std::mem::replace(it, shutdown.step) != shutdown.step;
            node.link.orders.send_if_modified(|orders| raise(&mut orders.stop));
        }
        if self.nodes().all(|node| node.phase >= Phase::Ended) {
            shutdown.closing += elapsed;
        }
        self.shutdown = Some(shutdown);
    }

    /// Returns the reason for the shutdown once it is complete.
    pub(super) fn ending(&self) -> Option<Ending> {
        let shutdown = self.shutdown.as_ref()?;
        let is_closed = self.nodes().next().is_none() || shutdown.closing >= CLOSE_TIME;
        let is_late = shutdown.elapsed >= self.stop_time.saturating_add(EXIT_TIME);
        (is_closed || is_late).then_some(shutdown.ending)
    }
}
