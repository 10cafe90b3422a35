//! Range splits and ring doubling, which proceed while the other faults come and go.
//!
//! The nodes split ranges by themselves, because the run lowers their split size, so the nemesis
//! only counts the new ranges. The operator doubles the ring.
//!
//! Both wait while a plan is in progress, and plans wait for unreachable nodes. If the faults hold
//! them up, they must happen within two minutes afterwards, while the clients are still running.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{Clock, Monotonic, OsClock, Tasks, TokioTasks};
use tokio::sync::oneshot;

use super::effect::Effect;
use super::executor::Nemesis;
use super::fault::Fault;
use super::schedule::Event;
use crate::operator::Operator;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Nemesis<'_> {
    /// Starts a background task if the fault is a split or a doubling. The task reports the effect.
    pub(super) fn start_scaling(&self, event: &Event) -> Option<oneshot::Receiver<Effect>> {
        if !matches!(event.fault, Fault::Split | Fault::Double) {
            return None;
        }
        let (fault, deadline) = (event.fault.clone(), self.clock.monotonic() + event.lasts);
        let (operator, clock) = (Arc::clone(&self.operator), Arc::clone(&self.clock));
        let (sender, result) = oneshot::channel();
        let work = async move {
            let effect = match fault {
                Fault::Split => count_new_ranges(&operator, &clock, deadline).await,
                _ => double_ring(&operator, &clock, deadline).await,
            };
            // The receiver is gone if the run was aborted.
            let _ = sender.send(effect);
        };
        TokioTasks::current().spawn("scaling", Box::pin(work)).detach();
        Some(result)
    }
}

async fn count_new_ranges(operator: &Operator, clock: &OsClock, deadline: Monotonic) -> Effect {
    let mut counts = Vec::new();
    while clock.monotonic() < deadline {
        counts.extend(operator.range_count().await);
        clock.sleep(POLL_INTERVAL).await;
    }
    let mut effect = Effect::of(&Fault::Split);
    if let (Some(first), Some(most)) = (counts.first(), counts.iter().max()) {
        effect.count = (most - first) as u64;
        effect.note("ranges", *most);
    }
    effect
}

async fn double_ring(operator: &Operator, clock: &OsClock, deadline: Monotonic) -> Effect {
    let mut effect = Effect::of(&Fault::Double);
    let began = clock.monotonic();
    match operator.double_ring(deadline).await {
        Ok(()) => {
            effect.count = 1;
            effect.note("seconds until the commit", clock.monotonic().since(began).as_secs());
        }
        Err(reason) => effect.note("refused", reason),
    }
    effect
}
