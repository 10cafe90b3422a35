//! Timeouts that count only the time during which this node was able to run.
//!
//! A process that lacks CPU time delays a transfer and the timer that supervises it alike. Such a
//! delay says nothing about the replica, so a wait is divided into short pauses, and the time by
//! which a pause ends late is not counted.

use std::pin::pin;
use std::time::Duration;

use quorate_base::env::{Clock, timeout_at};

/// The time by which a pause may end late on an idle machine, because timers count milliseconds.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// The longest pause of [`patiently`].
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Awaits `future` for at most `pause`. Also returns the time that counts as waiting for it.
pub(super) async fn wait_once<F: Future>(
    clock: &dyn Clock,
    pause: Duration,
    future: F,
) -> (Option<F::Output>, Duration) {
    let start = clock.monotonic();
    let output = timeout_at(clock, start + pause, future).await;
    (output, clock.monotonic().since(start).min(pause + TIMER_SLACK))
}

/// Awaits `future`. Returns `None` once the counted time has reached `patience`.
pub(super) async fn patiently<F: Future>(
    clock: &dyn Clock,
    mut patience: Duration,
    future: F,
) -> Option<F::Output> {
    let mut future = pin!(future);
    loop {
        let (output, waited) = wait_once(clock, patience.min(PAUSE_MAX), &mut future).await;
        patience = patience.saturating_sub(waited);
        if output.is_some() || patience.is_zero() {
            return output;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::{PAUSE_MAX, patiently};
    use quorate_base::env::OsClock;

    /// Returns how often a wait of twenty pauses is polled before it ends, with `gap` between polls.
    async fn polls_until_timeout(gap: Duration) -> usize {
        let clock = OsClock::new();
        let mut wait = pin!(patiently(&clock, PAUSE_MAX * 20, pending::<()>()));
        let mut polls = 0;
        while (&mut wait).now_or_never().is_none() {
            tokio::time::advance(gap).await;
            polls += 1;
        }
        polls
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_the_cpu_does_not_count() {
        assert_eq!(polls_until_timeout(PAUSE_MAX).await, 20);
        assert_eq!(polls_until_timeout(Duration::from_secs(60)).await, 20);
    }
}
