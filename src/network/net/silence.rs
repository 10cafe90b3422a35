//! Fast detection of unresponsive peers, for callers that are waiting on a transfer or request.

use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::Monotonic;

/// Time without incoming packets after which a peer counts as silent. A slow peer does not count as
/// silent, because even under backpressure it acknowledges keep-alive packets once a second
/// (`QuicLimits::keep_alive`).
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Interval at which waiting callers must poll the detector. A longer gap between polls is not
/// evidence of silence, because nothing may have been sent to the peer during the gap.
pub const SILENCE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Silence detector for one peer.
#[derive(Debug, Default)]
pub struct SilenceDetector(Mutex<Option<Observation>>);

#[derive(Clone, Copy, Debug)]
struct Observation {
    packets_received: u64,
    since: Monotonic,
    polled_at: Monotonic,
    is_silent: bool,
}

impl SilenceDetector {
    /// Returns whether the peer is silent at `now`. `packets_received` is the total number of
    /// packets received from the peer. A silent peer remains silent until that number changes.
    pub fn judge(&self, packets_received: u64, now: Monotonic) -> bool {
        let mut last = self.0.lock();
        let fresh = Observation { packets_received, since: now, polled_at: now, is_silent: false };
        let previous = last.filter(|last| {
            last.packets_received == packets_received
                && (last.is_silent || now.since(last.polled_at) <= SILENCE_POLL_INTERVAL * 2)
        });
        let mut current = Observation { polled_at: now, ..previous.unwrap_or(fresh) };
        current.is_silent |= now.since(current.since) >= SILENCE_TIMEOUT;
        *last = Some(current);
        current.is_silent
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::SilenceDetector;
    use quorate_base::env::Monotonic;

    fn at(millis: u64) -> Monotonic {
        Monotonic(Duration::from_millis(millis))
    }

    #[test]
    fn peer_is_silent_when_no_packets_arrive_while_polled() {
        let silence = SilenceDetector::default();

        let results: Vec<bool> = (0..8).map(|step| silence.judge(7, at(step * 200))).collect();

        assert_eq!(results, [false, false, false, false, false, false, true, true]);
        assert!(silence.judge(7, at(60_000)), "the peer stays silent until a packet arrives");
        assert!(!silence.judge(8, at(60_200)));
    }

    #[test]
    fn gap_between_polls_is_not_silence() {
        let silence = SilenceDetector::default();

        assert!(!silence.judge(7, at(0)));
        assert!(!silence.judge(7, at(900)), "a gap between polls does not count as silence");
    }
}
