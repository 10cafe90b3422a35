//! A model of packet loss, duplication, reordering, corruption and delay on a link. This module
//! performs no I/O.

use std::time::Duration;

use quorate_base::env::Monotonic;

use crate::content::mix;

/// The quality of a link in one direction. Rates are in thousandths of all packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkQuality {
    /// Rate of lost packets.
    pub loss: u64,
    /// Whether every TCP packet is lost, while other protocols pass.
    pub drops_tcp: bool,
    /// Rate of duplicated packets.
    pub duplicates: u64,
    /// Rate of packets that are delayed so that later packets overtake them.
    pub reorder: u64,
    /// Rate of packets with a flipped bit.
    pub damage: u64,
    /// Base delay of every packet.
    pub delay: Duration,
    /// Maximum additional random delay.
    pub jitter: Duration,
}

/// The delivery of one copy of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Delivery {
    /// The delay before delivery.
    pub after: Duration,
    /// A random number that selects the bit to flip, if the copy is corrupted.
    pub corruption: Option<u64>,
}

/// Minimum additional delay of a reordered packet.
const REORDER_DELAY: Duration = Duration::from_millis(5);

/// The random number generator of one link. Its sequence is independent of the traffic on other
/// links.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinkRng(u64);

impl LinkRng {
    /// Creates the generator for the link from `from` to `to`.
    #[must_use]
    pub(super) const fn of(seed: u64, from: usize, to: usize) -> Self {
        Self(mix(seed ^ mix((from as u64) << 32 | to as u64)))
    }

    /// Returns the next random number.
    pub(super) const fn next(&mut self) -> u64 {
        self.0 = mix(self.0);
        self.0
    }

    fn chance(&mut self, thousandths: u64) -> bool {
        thousandths > 0 && self.next() % 1_000 < thousandths
    }

    fn random_duration(&mut self, span: Duration) -> Duration {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(if micros == 0 { 0 } else { self.next() % (micros + 1) })
    }
}

impl LinkQuality {
    /// Returns the copies of a packet to deliver. The result is empty if the packet is lost.
    pub(super) fn deliveries(&self, rng: &mut LinkRng) -> Vec<Delivery> {
        if rng.chance(self.loss) {
            return Vec::new();
        }
        let copies = if rng.chance(self.duplicates) { 2 } else { 1 };
        (0..copies).map(|_| self.delivery(rng)).collect()
    }

    fn delivery(&self, rng: &mut LinkRng) -> Delivery {
        let mut after = self.delay + rng.random_duration(self.jitter);
        if rng.chance(self.reorder) {
            after += REORDER_DELAY + rng.random_duration(REORDER_DELAY);
        }
        Delivery { after, corruption: rng.chance(self.damage).then(|| rng.next()) }
    }
}

/// Longest time that a packet waits in the queue of a bottleneck.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(400);

/// A link with limited bandwidth and a tail-drop queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bottleneck {
    bytes_per_second: u32,
    /// The time at which the queue will be empty.
    idle_at: Monotonic,
}

impl Bottleneck {
    pub(super) const fn new(bytes_per_second: u32) -> Self {
        Self { bytes_per_second, idle_at: Monotonic(Duration::ZERO) }
    }

    /// Queues a packet and returns its time of arrival, or `None` if the queue is full.
    pub(super) fn admit(&mut self, now: Monotonic, bytes: usize) -> Option<Monotonic> {
        let wait = self.idle_at.since(now);
        if wait > QUEUE_DELAY_MAX {
            return None;
        }
        self.idle_at = now + wait + Duration::from_secs(bytes as u64) / self.bytes_per_second;
        Some(self.idle_at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Bottleneck, LinkQuality, LinkRng, Monotonic};

    const PACKETS: usize = 20_000;

    fn deliveries(quality: LinkQuality) -> Vec<Vec<super::Delivery>> {
        let mut rng = LinkRng::of(7, 1, 2);
        (0..PACKETS).map(|_| quality.deliveries(&mut rng)).collect()
    }

    fn share(count: usize) -> usize {
        count * 1_000 / PACKETS
    }

    #[test]
    fn bottleneck_spaces_packets_and_drops_them_when_its_queue_is_full() {
        let at = |millis| Monotonic(Duration::from_millis(millis));
        let mut link = Bottleneck::new(1_000);

        assert_eq!(link.admit(at(0), 300), Some(at(300)));
        assert_eq!(link.admit(at(0), 300), Some(at(600)));
        assert_eq!(link.admit(at(0), 300), None);
        assert_eq!(link.admit(at(1_000), 100), Some(at(1_100)));
    }

    #[test]
    fn perfect_link_delivers_once_without_delay() {
        for copies in deliveries(LinkQuality::default()) {
            assert_eq!(copies.len(), 1);
            assert_eq!((copies[0].after, copies[0].corruption), (Duration::ZERO, None));
        }
    }

    #[test]
    fn fault_rates_match_the_configuration() {
        let quality =
            LinkQuality { loss: 200, duplicates: 100, damage: 50, ..LinkQuality::default() };

        let all = deliveries(quality);

        let lost = share(all.iter().filter(|copies| copies.is_empty()).count());
        let twice = share(all.iter().filter(|copies| copies.len() == 2).count());
        let corrupted =
            share(all.iter().flatten().filter(|copy| copy.corruption.is_some()).count());
        assert!((190..=210).contains(&lost), "{lost}");
        assert!((72..=88).contains(&twice), "{twice}");
        assert!((38..=50).contains(&corrupted), "{corrupted}");
    }

    #[test]
    fn reordering_delays_packets_and_jitter_is_bounded() {
        let ms = Duration::from_millis;
        let quality =
            LinkQuality { reorder: 300, delay: ms(20), jitter: ms(4), ..LinkQuality::default() };

        let times: Vec<Duration> =
            deliveries(quality).into_iter().flatten().map(|copy| copy.after).collect();

        assert!(times.iter().all(|time| (ms(20)..=ms(34)).contains(time)));
        let held = share(times.iter().filter(|time| **time >= ms(25)).count());
        assert!((280..=320).contains(&held), "{held}");
    }

    #[test]
    fn link_rng_depends_on_the_seed_and_endpoints() {
        let first = |seed, from, to| LinkRng::of(seed, from, to).next();

        assert_eq!(first(1, 2, 3), first(1, 2, 3));
        assert_ne!(first(1, 2, 3), first(1, 3, 2));
        assert_ne!(first(1, 2, 3), first(2, 2, 3));
    }
}
