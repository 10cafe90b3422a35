//! The rules that classify the link to one peer. This module performs no I/O.
//!
//! Every rule counts rounds or packets instead of time, so a busy or paused node raises no alarm.

use std::collections::VecDeque;

use quorate_admin::admin_api::LinkState;
use quorate_admin::backend::published::SLOW_ROUND_TRIP;
use quorate_network::net::LinkStats;

/// The number of consecutive failed attempts after which a link or a TCP port is reported.
const FAILURES_MIN: u32 = 3;

/// The number of rounds for which a connection attempt by the peer shows that its packets arrive.
const ATTEMPT_ROUNDS: u32 = 6;

/// The minimum number of packets in a sample of the loss. A sample spans at least one round.
const SAMPLE_PACKETS_MIN: u64 = 25;
const SAMPLES_MAX: usize = 16;
const LOSSY_PERCENT: u64 = 3;

/// The number of lossy samples that makes a link lossy. A burst of congestion affects fewer.
const LOSSY_SAMPLES_MIN: usize = 8;

/// The number of consecutive samples below [`LOSSY_PERCENT`] that clears the state.
const CLEAN_SAMPLES_MIN: usize = 6;

/// The score at which a link becomes slow. A slow round adds one, any other round subtracts two, and
/// the state ends at zero.
const SLOW_SCORE: u32 = 10;

/// The recent observations of one link.
#[derive(Default)]
pub(super) struct LinkHistory {
    /// The number of consecutive rounds without a connection.
    failures: u32,
    inbound_attempts: Option<u64>,
    /// The number of further rounds for which the peer's last connection attempt counts.
    attempt_rounds_left: u32,
    /// The counters at the start of the current sample.
    sample_start: LinkStats,
    /// The loss of each recent sample in percent, newest first.
    losses: VecDeque<u64>,
    is_lossy: bool,
    slow_score: u32,
    is_slow: bool,
    /// The number of consecutive failed probes of the TCP port.
    pub(super) tcp_failures: u32,
    /// The round of the last probe of the TCP port.
    pub(super) tcp_probed_in: u64,
}

impl LinkHistory {
    pub(super) fn observe_connected(&mut self, stats: LinkStats) {
        (self.failures, self.attempt_rounds_left) = (0, 0);
        self.inbound_attempts = Some(stats.inbound_attempts);
        self.slow_score = match stats.round_trip >= SLOW_ROUND_TRIP {
            true => SLOW_SCORE.min(self.slow_score + 1),
            false => self.slow_score.saturating_sub(2),
        };
        self.is_slow = self.slow_score == SLOW_SCORE || (self.is_slow && self.slow_score > 0);
        let Some(sent) = stats.packets_sent.checked_sub(self.sample_start.packets_sent) else {
            // A new connection has new counters.
            self.sample_start = stats;
            return;
        };
        if sent < SAMPLE_PACKETS_MIN {
            return;
        }
        let lost = stats.packets_lost.saturating_sub(self.sample_start.packets_lost);
        self.sample_start = stats;
        self.losses.push_front(lost.min(sent).saturating_mul(100) / sent);
        self.losses.truncate(SAMPLES_MAX);
        let lossy = |newest| self.losses.iter().take(newest).filter(|it| **it >= LOSSY_PERCENT);
        self.is_lossy = lossy(CLEAN_SAMPLES_MIN).count() > 0
            && (self.is_lossy || lossy(SAMPLES_MAX).count() >= LOSSY_SAMPLES_MIN);
    }

    pub(super) fn observe_disconnected(&mut self, stats: LinkStats) {
        self.failures = self.failures.saturating_add(1);
        self.tcp_failures = 0;
        self.attempt_rounds_left = match self.inbound_attempts.replace(stats.inbound_attempts) {
            Some(before) if stats.inbound_attempts > before => ATTEMPT_ROUNDS,
            _ => self.attempt_rounds_left.saturating_sub(1),
        };
    }

    pub(super) fn state(&self) -> LinkState {
        match self.failures >= FAILURES_MIN {
            true if self.attempt_rounds_left > 0 => LinkState::OneWay,
            true => LinkState::Broken,
            false if self.is_lossy => LinkState::Lossy,
            false if self.is_slow => LinkState::Slow,
            false if self.tcp_failures >= FAILURES_MIN => LinkState::TcpBlocked,
            false => LinkState::Ok,
        }
    }

    /// Returns the mean loss of the newest samples, if the link is lossy.
    pub(super) fn loss_percent(&self) -> Option<u8> {
        let sum: u64 = self.losses.iter().take(LOSSY_SAMPLES_MIN).sum();
        let mean = u8::try_from(sum.div_ceil(LOSSY_SAMPLES_MIN as u64)).ok();
        mean.filter(|_| self.state() == LinkState::Lossy)
    }
}
