//! Cluster-wide client traffic over the last hour, for deployments without Prometheus.
//!
//! Each node publishes the counts of its last sampling interval through gossip, and sums the counts
//! of all nodes. The intervals of different nodes are not aligned, so the result is suitable for
//! charts but not for billing. The sampler rests while the cluster has no traffic, and the samples
//! that it skips count as zero.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use prometheus::proto::Metric;

use crate::admin_api::{TrafficReport, TrafficSample};
use crate::backend::LocalNode;
use quorate_base::env::metrics::{LATENCY_BUCKETS, gather};
use quorate_base::env::{NextStep, Step, UnixMillis, Worker};
use quorate_cluster::membership::{Liveness, PeerState};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of samples retained, which covers one hour.
const SAMPLES_MAX: usize = 360;
/// The gossip key under which a node publishes the counts of its last interval.
const TRAFFIC_GOSSIP_KEY: &str = "traffic";

/// Request and byte counts, either since startup or for one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TrafficCounts {
    requests: u64,
    rejected: u64,
    failed: u64,
    bytes_in: u64,
    bytes_out: u64,
    /// Cumulative number of requests that completed within each bound of [`LATENCY_BUCKETS`].
    within: [u64; LATENCY_BUCKETS.len()],
}

impl TrafficCounts {
    /// Reads the totals of this node from its metrics.
    fn now() -> Self {
        let mut counts = Self::default();
        for family in gather() {
            family.get_metric().iter().for_each(|metric| counts.add_metric(family.name(), metric));
        }
        counts
    }

    fn add_metric(&mut self, name: &str, metric: &Metric) {
        let count = || metric.get_counter().get_value() as u64;
        let has = |class: &str| metric.get_label().iter().any(|label| label.value() == class);
        match name {
            // Probes would change the published counts, and thus keep the other nodes awake.
            _ if has("HealthCheck") => {}
            "quorate_s3_requests_total" | "quorate_kv_requests_total" => {
                self.requests += count();
                self.rejected += if has("4xx") { count() } else { 0 };
                self.failed += if has("5xx") { count() } else { 0 };
            }
            "quorate_s3_bytes_in_total" => self.bytes_in += count(),
            "quorate_s3_bytes_out_total" => self.bytes_out += count(),
            "quorate_s3_request_seconds" | "quorate_kv_request_seconds" => {
                let buckets = metric.get_histogram().get_bucket();
                for (within, bucket) in self.within.iter_mut().zip(buckets) {
                    *within += bucket.cumulative_count();
                }
            }
            _ => {}
        }
    }

    /// Returns all counters in the order in which they are published.
    fn counters_mut(&mut self) -> impl Iterator<Item = &mut u64> {
        let Self { requests, rejected, failed, bytes_in, bytes_out, within } = self;
        [requests, rejected, failed, bytes_in, bytes_out].into_iter().chain(within)
    }

    fn combined(mut self, mut other: Self, by: fn(u64, u64) -> u64) -> Self {
        self.counters_mut()
            .zip(other.counters_mut())
            .for_each(|(own, other)| *own = by(*own, *other));
        self
    }

    fn to_gossip_value(mut self) -> String {
        self.counters_mut().map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Parses a published value, or returns `None` if it is malformed. Trailing numbers that a
    /// later release may add are ignored.
    fn from_gossip_value(value: &str) -> Option<Self> {
        let (mut counts, mut words) = (Self::default(), value.split(' '));
        for number in counts.counters_mut() {
            *number = words.next()?.parse().ok()?;
        }
        Some(counts)
    }

    /// Estimates the latency quantile `fraction` in seconds, by linear interpolation within a
    /// histogram bucket.
    fn quantile(&self, fraction: f64) -> Option<f64> {
        if self.requests == 0 {
            return None;
        }
        let rank = self.requests as f64 * fraction;
        let (mut lower_bound, mut before) = (0.0, 0.0);
        for (bound, within) in LATENCY_BUCKETS.into_iter().zip(self.within) {
            let within = within as f64;
            if within >= rank {
                return Some(
                    lower_bound + (bound - lower_bound) * (rank - before) / (within - before),
                );
            }
            (lower_bound, before) = (bound, within);
        }
        Some(lower_bound)
    }

    fn sample(self, at: UnixMillis) -> TrafficSample {
        let Self { requests, rejected, failed, bytes_in, bytes_out, .. } = self;
        let (p50_seconds, p99_seconds) = (self.quantile(0.5), self.quantile(0.99));
        let unix_ms = at.0;
        TrafficSample {
            unix_ms,
            requests,
            refused: rejected,
            failed,
            bytes_in,
            bytes_out,
            p50_seconds,
            p99_seconds,
        }
    }
}

/// Returns whether `peer` reports no client traffic in its last interval. A peer that reports
/// nothing is not considered idle.
pub fn is_idle(peer: &PeerState) -> bool {
    let counts = peer
        .facts
        .get(TRAFFIC_GOSSIP_KEY)
        .and_then(|value| TrafficCounts::from_gossip_value(value));
    counts.is_some_and(|counts| counts == TrafficCounts::default())
}

/// The traffic samples of the last hour. Cloning is cheap.
#[derive(Clone, Default)]
pub struct TrafficHistory(Arc<Mutex<VecDeque<TrafficSample>>>);

struct Sampler {
    node: Weak<dyn LocalNode>,
    traffic: TrafficHistory,
    before: TrafficCounts,
    published: Option<TrafficCounts>,
}

/// Appends `sample`, and drops the oldest sample if there are too many.
fn push(samples: &mut VecDeque<TrafficSample>, sample: TrafficSample) {
    if samples.len() >= SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back(sample);
}

/// Appends the samples that a resting sampler has skipped, except for the one that is due at `now`.
fn fill_rest(samples: &mut VecDeque<TrafficSample>, now: UnixMillis) {
    let is_zero = |it: &&TrafficSample| (it.requests, it.bytes_in, it.bytes_out) == (0, 0, 0);
    let Some(last) = samples.back().filter(is_zero).map(|it| it.unix_ms) else { return };
    let step = SAMPLE_INTERVAL.as_secs() * 1_000;
    let due = now.0.saturating_sub(last).saturating_add(step / 2) / step;
    for number in due.saturating_sub(SAMPLES_MAX as u64).max(1)..due {
        push(samples, TrafficCounts::default().sample(UnixMillis(last + number * step)));
    }
}

impl TrafficHistory {
    /// Starts a worker that takes samples for as long as `node` exists.
    pub fn start(node: &Arc<dyn LocalNode>) -> Self {
        let traffic = Self::default();
        let sampler = Sampler {
            node: Arc::downgrade(node),
            traffic: traffic.clone(),
            before: TrafficCounts::now(),
            published: None,
        };
        let step: Step<Sampler> = |sampler| async move { sampler.step() }.boxed();
        node.workers().start([Worker::new(
            "traffic",
            NextStep::after(SAMPLE_INTERVAL),
            sampler,
            step,
        )]);
        traffic
    }

    pub(super) fn report(&self, now: UnixMillis) -> TrafficReport {
        let mut samples = self.0.lock().clone();
        fill_rest(&mut samples, now);
        TrafficReport { step_seconds: SAMPLE_INTERVAL.as_secs(), samples: samples.into() }
    }
}

impl Sampler {
    fn step(&mut self) -> Option<NextStep> {
        let node = self.node.upgrade()?;
        let now = TrafficCounts::now();
        let own = now.combined(std::mem::replace(&mut self.before, now), u64::saturating_sub);
        let (gossip, me) = (node.membership.gossip(), node.coordinator.context().node);
        if self.published.replace(own) != Some(own) {
            gossip.publish(TRAFFIC_GOSSIP_KEY, own.to_gossip_value());
        }
        let peers = gossip.peers();
        let others = peers.iter().filter(|peer| peer.node != me && peer.liveness == Liveness::Up);
        let published = others.filter_map(|peer| {
            TrafficCounts::from_gossip_value(peer.facts.get(TRAFFIC_GOSSIP_KEY)?)
        });
        let all = published.fold(own, |sum, counts| sum.combined(counts, u64::saturating_add));
        let (mut samples, time) = (self.traffic.0.lock(), node.clock.wall());
        fill_rest(&mut samples, time);
        push(&mut samples, all.sample(time));
        let next = NextStep::after(SAMPLE_INTERVAL);
        Some(if all == TrafficCounts::default() { next.unless_idle() } else { next })
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Liveness, PeerState, SAMPLES_MAX, TRAFFIC_GOSSIP_KEY, TrafficCounts, UnixMillis, fill_rest,
        is_idle,
    };
    use quorate_base::types::NodeId;

    /// Returns the counts of 100 requests: 80 took between 1 and 2.5 ms, and 20 between 50 and 100
    /// ms.
    fn example() -> TrafficCounts {
        let mut within = [100; 16];
        within[..8].copy_from_slice(&[0, 0, 0, 80, 80, 80, 80, 80]);
        TrafficCounts { requests: 100, rejected: 2, failed: 1, bytes_in: 7, bytes_out: 9, within }
    }

    #[test]
    fn skipped_samples_count_as_zero_only_after_a_sample_without_traffic() {
        let times = |last: TrafficCounts, now| {
            let mut samples = [last.sample(UnixMillis(0))].into();
            fill_rest(&mut samples, UnixMillis(now));
            samples.iter().map(|it| it.unix_ms).collect::<Vec<_>>()
        };
        assert_eq!(times(TrafficCounts::default(), 10_020), [0]);
        assert_eq!(times(TrafficCounts::default(), 29_990), [0, 10_000, 20_000]);
        assert_eq!(times(example(), 29_990), [0]);
        let week = times(TrafficCounts::default(), 604_800_000);
        assert_eq!((week.len(), week.last()), (SAMPLES_MAX, Some(&604_790_000)));
    }

    #[test]
    fn published_counts_round_trip_and_malformed_ones_are_rejected() {
        assert_eq!(TrafficCounts::from_gossip_value(&example().to_gossip_value()), Some(example()));
        assert_eq!(
            TrafficCounts::from_gossip_value(&format!("{} 5", example().to_gossip_value())),
            Some(example())
        );
        assert_eq!(TrafficCounts::from_gossip_value("1 2 3"), None);
        assert_eq!(
            TrafficCounts::from_gossip_value(&example().to_gossip_value().replace('7', "-7")),
            None
        );
    }

    #[test]
    fn node_is_idle_only_if_it_reports_zero_traffic() {
        let peer_with = |counts: Option<TrafficCounts>| PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: ([127, 0, 0, 1], 1).into(),
            liveness: Liveness::Up,
            facts: counts
                .map(|counts| (TRAFFIC_GOSSIP_KEY.to_owned(), counts.to_gossip_value()))
                .into_iter()
                .collect(),
        };
        let long_download = TrafficCounts { bytes_out: 1, ..TrafficCounts::default() };

        let published =
            [Some(TrafficCounts::default()), Some(long_download), Some(example()), None];

        assert_eq!(
            published.map(|counts| is_idle(&peer_with(counts))),
            [true, false, false, false]
        );
    }

    #[test]
    fn quantiles_are_interpolated_within_buckets() {
        let micros = |part| example().quantile(part).map(|seconds| (seconds * 1e6).round());

        assert_eq!(micros(0.4), Some(1_750.0));
        assert_eq!(micros(0.99), Some(97_500.0));
        assert_eq!(TrafficCounts::default().quantile(0.5), None);
        assert_eq!(
            TrafficCounts { requests: 1, ..TrafficCounts::default() }.quantile(0.5),
            Some(30.0)
        );
    }
}
