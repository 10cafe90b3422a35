//! Fast detection of unresponsive peers, for callers that are waiting on a transfer or request.

use std::time::Duration;

use parking_lot::Mutex;

use crate::env::Monotonic;

/// Time without incoming packets after which a peer counts as silent. A peer that is merely slow
/// and applies backpressure still acknowledges keep-alive packets once a second
/// (`QuicLimits::keep_alive`).
const SILENT_AFTER: Duration = Duration::from_millis(1_200);

/// Interval at which waiting callers must poll the detector. A longer gap between polls is not
/// evidence of silence, because nothing may have been sent to the peer during the gap.
pub const SILENCE_ASKED_EVERY: Duration = Duration::from_millis(200);

/// Silence detector for one peer.
#[derive(Debug, Default)]
pub struct Silence(Mutex<Option<Watch>>);

#[derive(Clone, Copy, Debug)]
struct Watch {
    heard: u64,
    since: Monotonic,
    asked: Monotonic,
    is_silent: bool,
}

impl Silence {
    /// Returns whether the peer is silent at `now`. `heard` is a counter of the packets received
    /// from the peer. A silent peer remains silent until that counter changes.
    pub fn judge(&self, heard: u64, now: Monotonic) -> bool {
        let mut watch = self.0.lock();
        let fresh = Watch { heard, since: now, asked: now, is_silent: false };
        let kept = watch.filter(|watch| {
            watch.heard == heard
                && (watch.is_silent || now.since(watch.asked) <= SILENCE_ASKED_EVERY * 2)
        });
        let mut judged = Watch { asked: now, ..kept.unwrap_or(fresh) };
        judged.is_silent |= now.since(judged.since) >= SILENT_AFTER;
        *watch = Some(judged);
        judged.is_silent
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Silence;
    use crate::env::Monotonic;

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    #[test]
    fn a_peer_is_silent_when_nothing_arrives_while_it_is_asked_after() {
        let silence = Silence::default();

        let judged: Vec<bool> = (0..8).map(|step| silence.judge(7, at(step * 200))).collect();

        assert_eq!(judged, [false, false, false, false, false, false, true, true]);
        assert!(silence.judge(7, at(60_000)), "the peer stays silent until a packet arrives");
        assert!(!silence.judge(8, at(60_200)));
    }

    #[test]
    fn a_peer_that_nobody_asked_after_is_not_silent() {
        let silence = Silence::default();

        assert!(!silence.judge(7, at(0)));
        assert!(!silence.judge(7, at(900)), "a gap between polls does not count as silence");
    }
}
