//! Latency histogram with a precision of 1%, and a series of such histograms over time.

use std::time::Duration;

use serde::Serialize;

/// The largest latency that a histogram resolves: one day, which exceeds any request timeout.
const MICROS_MAX: u64 = 86_400_000_000;
const INTERVALS_MAX: u64 = 60;

/// Histogram of latencies in microseconds. It uses 30 KiB regardless of the number of samples.
#[derive(Clone)]
pub(super) struct Histogram {
    counts: hdrhistogram::Histogram<u64>,
    /// The exact sum and maximum, which `counts` would round.
    sum: u64,
    max: u64,
}

/// Summary statistics of a histogram, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Latencies {
    pub(super) mean: f64,
    pub(super) p50: f64,
    pub(super) p90: f64,
    pub(super) p99: f64,
    pub(super) p99_9: f64,
    pub(super) max: f64,
}

impl Histogram {
    #[expect(clippy::expect_used, reason = "the bounds are constants")]
    pub(super) fn new() -> Self {
        let counts = hdrhistogram::Histogram::new_with_max(MICROS_MAX, 2);
        Self { counts: counts.expect("the bounds are valid"), sum: 0, max: 0 }
    }

    pub(super) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).min(MICROS_MAX);
        self.counts.saturating_record(micros);
        self.sum += micros;
        self.max = self.max.max(micros);
    }

    /// Adds all samples of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.counts += &other.counts;
        self.sum += other.sum;
        self.max = self.max.max(other.max);
    }

    /// Returns the number of samples.
    pub(super) fn count(&self) -> u64 {
        self.counts.len()
    }

    /// Returns the latency in microseconds at quantile `fraction`, which is between 0 and 1.
    fn quantile(&self, fraction: f64) -> u64 {
        self.counts.value_at_quantile(fraction).min(self.max)
    }

    /// Returns the mean, the percentiles and the maximum.
    pub(super) fn latencies(&self) -> Latencies {
        if self.count() == 0 {
            return Latencies::default();
        }
        let millis = |micros: u64| micros as f64 / 1_000.0;
        Latencies {
            mean: millis(self.sum) / self.count() as f64,
            p50: millis(self.quantile(0.5)),
            p90: millis(self.quantile(0.9)),
            p99: millis(self.quantile(0.99)),
            p99_9: millis(self.quantile(0.999)),
            max: millis(self.max),
        }
    }
}

/// The requests of a run, by the time of their completion.
pub(super) struct Timeline {
    width: Duration,
    histograms: Vec<Histogram>,
}

/// Throughput and latency in one interval of a run.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Interval {
    /// The end of the interval, measured from the start of the run.
    seconds: f64,
    operations_per_second: f64,
    /// The p99 latency, or `None` if no request completed.
    p99_ms: Option<f64>,
}

impl Timeline {
    /// Divides `duration` into equal intervals.
    pub(super) fn new(duration: Duration) -> Self {
        let count = duration.as_secs().clamp(1, INTERVALS_MAX) as u32;
        let width = (duration / count).max(Duration::from_millis(1));
        Self { width, histograms: vec![Histogram::new(); count as usize] }
    }

    /// Records a request, unless it completed after the last interval.
    pub(super) fn record(&mut self, completed: Duration, latency: Duration) {
        let index = completed.div_duration_f64(self.width) as usize;
        if let Some(histogram) = self.histograms.get_mut(index) {
            histogram.record(latency);
        }
    }

    pub(super) fn intervals(&self) -> Vec<Interval> {
        let width = self.width.as_secs_f64();
        let summarize = |(histogram, number): (&Histogram, u32)| Interval {
            seconds: width * f64::from(number),
            operations_per_second: histogram.count() as f64 / width,
            p99_ms: (histogram.count() > 0).then(|| histogram.latencies().p99),
        };
        self.histograms.iter().zip(1..).map(summarize).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Histogram, Interval, Timeline};

    #[test]
    fn timeline_shows_a_stall_and_omits_late_requests() {
        let mut timeline = Timeline::new(Duration::from_secs(120));
        for completed in [2, 3, 3, 120] {
            timeline.record(Duration::from_secs(completed), Duration::from_millis(completed));
        }

        let found = timeline.intervals();

        let stall = |seconds| Interval { seconds, operations_per_second: 0.0, p99_ms: None };
        let busy = Interval { seconds: 4.0, operations_per_second: 1.5, p99_ms: Some(3.0) };
        assert_eq!(found[..2], [stall(2.0), busy]);
        assert_eq!(found.last(), Some(&stall(120.0)));
    }

    #[test]
    fn quantiles_of_uniform_latencies() {
        let mut histogram = Histogram::new();
        for millis in 1..=1_000 {
            histogram.record(Duration::from_millis(millis));
        }

        let found = histogram.latencies();

        for (value, expected) in
            [(found.p50, 500.0), (found.p90, 900.0), (found.p99, 990.0), (found.p99_9, 999.0)]
        {
            assert!((value - expected).abs() <= expected * 0.017, "{value} is not {expected}");
        }
        assert_eq!(found.max, 1_000.0);
        assert_eq!(found.mean, 500.5);
    }

    #[test]
    fn merge_combines_samples() {
        let (mut one, mut other) = (Histogram::new(), Histogram::new());
        one.record(Duration::from_micros(10));
        other.record(Duration::from_micros(30));

        one.merge(&other);

        assert_eq!((one.count(), one.quantile(0.5), one.quantile(1.0)), (2, 10, 30));
    }

    #[test]
    fn empty_histogram_has_zero_mean() {
        assert_eq!(Histogram::new().latencies().mean, 0.0);
    }
}
