//! Time series of call outcomes per node, and of latency.

use std::collections::BTreeMap;

use super::quantiles::Quantiles;
use crate::checker::call::Call;
use crate::history::Kind;

/// Maximum number of time steps. A longer history uses longer steps.
const STEPS_MAX: u64 = 180;

/// Minimum length of a time step in nanoseconds.
const STEP: u64 = 1_000_000_000;

/// Call counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls with a valid response, including a failed precondition.
    pub served: usize,
    /// Calls that definitely failed.
    pub refused: usize,
    /// Indeterminate calls.
    pub unknown: usize,
}

impl Counts {
    /// Counts one call.
    pub fn count(&mut self, call: &Call<'_>) {
        if call.was_served() {
            self.served += 1;
        } else if call.outcome() == Kind::Fail {
            self.refused += 1;
        } else {
            self.unknown += 1;
        }
    }

    /// Returns the total number of calls.
    #[must_use]
    pub const fn asked(&self) -> usize {
        self.served + self.refused + self.unknown
    }

    /// Returns the percentage of calls served, or `None` if there were no calls.
    #[must_use]
    pub fn percent(&self) -> Option<f64> {
        let total = self.asked();
        (total > 0).then(|| 100.0 * ratio(self.served, total))
    }

    /// Formats the percentage served. The value is rounded down, so 100 % means all calls.
    #[must_use]
    pub fn percent_told(&self) -> String {
        let floor = |percent: f64| (percent * 10.0).floor() / 10.0;
        self.percent().map_or_else(|| "none".to_owned(), |of| format!("{:.1} %", floor(of)))
    }

    /// Returns the sum of both sets of counts.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self {
            served: self.served + other.served,
            refused: self.refused + other.refused,
            unknown: self.unknown + other.unknown,
        }
    }
}

/// Returns `part` as a fraction of `whole`.
#[must_use]
pub fn ratio(part: usize, whole: usize) -> f64 {
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    number(part) / number(whole.max(1))
}

/// Returns the latency of a served call in nanoseconds.
#[must_use]
pub fn served_latency(call: &Call<'_>) -> Option<u64> {
    let end = call.end.filter(|_| call.was_served())?;
    Some(end.time.saturating_sub(call.begin.time))
}

/// A time series of calls. Each call belongs to the step in which it was invoked.
#[derive(Clone, Debug)]
pub struct Series {
    /// The length of a step in nanoseconds.
    pub step: u64,
    /// The outcome counts per node and step. Node 0 holds the calls that name no node.
    pub nodes: BTreeMap<usize, Vec<Counts>>,
    /// The latency of served calls per step.
    pub times: Vec<Option<Quantiles>>,
}

impl Series {
    /// Builds the time series of all calls of a history.
    #[must_use]
    pub fn of(calls: &[Call<'_>], begins: u64, ends: u64) -> Self {
        let span = ends.saturating_sub(begins);
        let step = span.div_ceil(STEPS_MAX).max(1).next_multiple_of(STEP);
        let step_index = |time: u64| {
            usize::try_from(time.saturating_sub(begins).min(span) / step).unwrap_or_default()
        };
        let steps = step_index(ends) + 1;
        let mut nodes: BTreeMap<usize, Vec<Counts>> = BTreeMap::new();
        let mut times = vec![Vec::new(); steps];
        for call in calls {
            let at = step_index(call.begin.time);
            let node = nodes.entry(call.begin.node.unwrap_or(0));
            let counts = node.or_insert_with(|| vec![Counts::default(); steps]);
            if let Some(counts) = counts.get_mut(at) {
                counts.count(call);
            }
            if let Some(times) = times.get_mut(at) {
                times.extend(served_latency(call));
            }
        }
        let times = times.iter_mut().map(|times| Quantiles::of(times)).collect();
        Self { step, nodes, times }
    }

    /// Returns the number of steps.
    #[must_use]
    pub const fn steps(&self) -> usize {
        self.times.len()
    }

    /// Returns the start of a step in nanoseconds since the first entry.
    #[must_use]
    pub const fn begin_of(&self, step: usize) -> u64 {
        self.step.saturating_mul(step as u64)
    }
}

/// Returns the display name of a node.
#[must_use]
pub fn name(node: usize) -> String {
    if node == 0 { "any".to_owned() } else { format!("n{node}") }
}
