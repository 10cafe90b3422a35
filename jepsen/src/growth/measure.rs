//! Error and latency statistics for each stage of the benchmark. This module performs no I/O.

use std::fmt::{self, Write as _};

use crate::checker::call::Call;
use crate::report::quantiles::{Quantiles, format_duration};

/// At most one in this many requests may return status 503.
const BUSY_ONE_IN: usize = 10_000;

/// Maximum ratio of a stage's p99 latency to the steady-state p99 latency.
const SLOWDOWN_MAX: u64 = 3;

/// One stage of the benchmark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stage {
    /// The display name.
    pub name: String,
    /// Whether the stage is a steady state with no membership change.
    pub is_quiet: bool,
    /// The start time in nanoseconds on the history's clock.
    pub from: u64,
    /// The end time in nanoseconds on the history's clock.
    pub until: u64,
}

/// The statistics of one stage.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    stage: Stage,
    requests: usize,
    busy: usize,
    failed: usize,
    p99: Option<u64>,
}

/// The statistics of all stages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(Vec<Row>);

impl Row {
    fn of(stage: &Stage, calls: &[Call<'_>]) -> Self {
        let span = stage.from..stage.until;
        let (mut times, mut busy, mut failed) = (Vec::new(), 0, 0);
        for call in calls.iter().filter(|call| span.contains(&call.begin.time)) {
            let error = call.end.and_then(|end| end.error.as_deref()).unwrap_or("no response");
            times.push(call.end.map_or(u64::MAX, |end| end.time) - call.begin.time);
            match call.was_served() {
                true => {}
                false if error.starts_with("503") => busy += 1,
                false => failed += 1,
            }
        }
        let p99 = Quantiles::of(&mut times).map(|quantiles| quantiles.p99);
        Self { stage: stage.clone(), requests: times.len(), busy, failed, p99 }
    }
}

impl Table {
    /// Computes the statistics of `calls` for each stage.
    #[must_use]
    pub fn of(stages: &[Stage], calls: &[Call<'_>]) -> Self {
        Self(stages.iter().map(|stage| Row::of(stage, calls)).collect())
    }

    /// Returns the higher p99 latency of the two adjacent steady-state stages.
    fn baseline(&self, index: usize) -> Option<u64> {
        let before = self.0[..index].iter().rev().find(|row| row.stage.is_quiet);
        let after = self.0[index..].iter().find(|row| row.stage.is_quiet);
        before.into_iter().chain(after).filter_map(|row| row.p99).max()
    }

    /// Returns a message for each exceeded limit.
    #[must_use]
    pub fn broken(&self) -> Vec<String> {
        let sum = |of: fn(&Row) -> usize| self.0.iter().map(of).sum::<usize>();
        let (requests, busy, failed) =
            (sum(|row| row.requests), sum(|row| row.busy), sum(|row| row.failed));
        let mut violations = Vec::new();
        if requests == 0 {
            violations.push("no requests were sent".to_owned());
        }
        if busy * BUSY_ONE_IN > requests {
            violations.push(format!("{busy} of {requests} requests returned status 503"));
        }
        if failed > 0 {
            violations.push(format!("{failed} of {requests} requests failed with other errors"));
        }
        for (index, row) in self.0.iter().enumerate() {
            if let (Some(p99), Some(baseline)) = (row.p99, self.baseline(index))
                && p99 > baseline.saturating_mul(SLOWDOWN_MAX)
            {
                let (name, p99, baseline) =
                    (&row.stage.name, format_duration(p99), format_duration(baseline));
                violations.push(format!(
                    "{name}: p99 latency was {p99}, compared with {baseline} in the steady state"
                ));
            }
        }
        violations
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = ["stage", "took", "requests", "503", "other", "p99"];
        let mut text = String::new();
        let mut line = |[stage, took, requests, busy, failed, p99]: [&str; 6]| {
            writeln!(text, "{stage:<34} {took:>8} {requests:>9} {busy:>5} {failed:>6} {p99:>8}")
        };
        line(header)?;
        for row in &self.0 {
            line([
                &row.stage.name,
                &format_duration(row.stage.until - row.stage.from),
                &row.requests.to_string(),
                &row.busy.to_string(),
                &row.failed.to_string(),
                &row.p99.map_or_else(String::new, format_duration),
            ])?;
        }
        f.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::{Row, Stage, Table};

    fn row(name: &str, busy: usize, failed: usize, p99: u64) -> Row {
        let stage = Stage { name: name.to_owned(), is_quiet: name == "quiet", from: 0, until: 1 };
        Row { stage, requests: 10_000, busy, failed, p99: Some(p99) }
    }

    #[test]
    fn limits_are_inclusive() {
        let baseline = row("quiet", 0, 0, 5);
        let table = |moving: Row| Table(vec![baseline.clone(), moving, row("quiet", 0, 0, 7)]);

        assert!(table(row("busy", 3, 0, 21)).broken().is_empty());
        assert_eq!(table(row("busy", 4, 0, 21)).broken().len(), 1);
        assert_eq!(table(row("busy", 0, 1, 21)).broken().len(), 1);
        assert_eq!(table(row("busy", 0, 0, 22)).broken().len(), 1);
        assert_eq!(Table::default().broken().len(), 1);
    }
}
