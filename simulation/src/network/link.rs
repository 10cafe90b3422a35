//! A one-way link between two nodes, which models latency, packet loss and throughput.

use std::time::Duration;

use crate::entropy::Seed;

/// The latency, loss rate and throughput of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkQuality {
    /// The minimum one-way latency. Values below the timer resolution of one millisecond are
    /// rounded up.
    pub latency_min: Duration,
    /// The maximum one-way latency.
    pub latency_max: Duration,
    /// The number of transmissions per 1,000 that are lost and later retransmitted.
    pub loss_permille: u16,
    /// The throughput limit, or `None` for no limit.
    pub bytes_per_second: Option<u64>,
}

impl Default for LinkQuality {
    /// Returns a latency of 1 to 5 ms, with no loss and no throughput limit.
    fn default() -> Self {
        Self {
            latency_min: Duration::from_millis(1),
            latency_max: Duration::from_millis(5),
            loss_permille: 0,
            bytes_per_second: None,
        }
    }
}

impl LinkQuality {
    /// Returns this quality with a latency between `min_latency` and twice `min_latency`.
    #[must_use]
    pub fn slow(self, min_latency: Duration) -> Self {
        Self { latency_min: min_latency, latency_max: min_latency * 2, ..self }
    }

    /// Returns this quality with a loss rate of `permille` in 1,000.
    #[must_use]
    pub const fn lossy(self, permille: u16) -> Self {
        Self { loss_permille: permille, ..self }
    }
}

/// The sampled delay and loss of one transmission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transmission {
    pub(super) delay: Duration,
    pub(super) lost: bool,
}

#[derive(Debug)]
pub(super) struct Link {
    seed: Seed,
    pub(super) quality: LinkQuality,
    pub(super) cut: bool,
    /// The number of times that the link was partitioned, which distinguishes consecutive
    /// partitions.
    pub(super) cuts: u64,
    /// The number of transmissions.
    pub(super) samples: u64,
    /// The number of transmissions that were lost at random.
    pub(super) losses: u64,
    /// The number of handshake packets that arrived.
    pub(super) handshakes: u64,
    /// The time at which a throughput-limited link finishes sending its queued bytes.
    free_at: Duration,
}

impl Link {
    pub(super) fn new(seed: Seed, quality: LinkQuality) -> Self {
        Self {
            seed,
            quality,
            cut: false,
            cuts: 0,
            samples: 0,
            losses: 0,
            handshakes: 0,
            free_at: Duration::ZERO,
        }
    }

    pub(super) fn sample(&mut self, now: Duration, bytes: usize) -> Transmission {
        self.samples += 1;
        let sample = self.seed.with(self.samples);
        let latency = sample.of("latency").between(
            micros(self.quality.latency_min).max(1_000),
            micros(self.quality.latency_max).max(1_000),
        );
        let queued = self.queue(now, bytes);
        let lost = sample.of("loss").happens(self.quality.loss_permille);
        self.losses += u64::from(lost);
        Transmission { delay: queued + Duration::from_micros(latency), lost }
    }

    /// Returns the least delay of a transmission that starts at `now`.
    pub(super) fn least_delay(&self, now: Duration) -> Duration {
        let queued = self.quality.bytes_per_second.map(|_| self.free_at.saturating_sub(now));
        self.quality.latency_min + queued.unwrap_or_default()
    }

    fn queue(&mut self, now: Duration, bytes: usize) -> Duration {
        let Some(rate) = self.quality.bytes_per_second else {
            return Duration::ZERO;
        };
        let micros = (bytes as u64).saturating_mul(1_000_000) / rate.max(1);
        self.free_at = self.free_at.max(now) + Duration::from_micros(micros);
        self.free_at - now
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Link, LinkQuality};
    use crate::entropy::Seed;

    #[test]
    fn throughput_limit_queues_transmissions() {
        let quality = LinkQuality { bytes_per_second: Some(1_000_000), ..LinkQuality::default() };
        let mut link = Link::new(Seed(1), quality);

        let first = link.sample(Duration::ZERO, 500_000).delay;
        let second = link.sample(Duration::ZERO, 500_000).delay;

        assert!((500..=505).contains(&first.as_millis()), "{first:?}");
        assert!((1_000..=1_005).contains(&second.as_millis()), "{second:?}");
    }

    #[test]
    fn loss_matches_the_configured_rate() {
        let mut link = Link::new(Seed(2), LinkQuality::default().lossy(100));

        let lost = (0..10_000).filter(|_| link.sample(Duration::ZERO, 1).lost).count();

        assert!((850..=1_150).contains(&lost), "{lost}");
    }
}
