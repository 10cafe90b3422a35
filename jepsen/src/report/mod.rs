//! Text and HTML reports on a history. They show the verdicts, availability, latency and faults.
//!
//! # Invariants
//! 1. All external text is escaped wherever it is displayed (tested in `report/page.rs`).
//! 2. An HTML report is self-contained: it uses no scripts, fonts, images or external URLs.
//! 3. The information in each chart is also available as text or numbers.
//! 4. A text report has fewer than [`text::LINES_MAX`] lines.

pub mod chart;
pub mod directory;
pub mod errors;
pub mod fault_summary;
pub mod markup;
pub mod page;
pub mod quantiles;
pub mod series;
pub mod text;
pub mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::checker::call::{Call, calls};
use crate::checker::progress::faults;
use crate::checker::suite::worst;
use crate::checker::{Finding, Verdict};
use crate::history::Entry;

use errors::ErrorGroup;
use fault_summary::FaultSummary;
use quantiles::Quantiles;
use series::{Counts, Series};

/// The data of a report.
#[derive(Clone, Debug)]
pub struct Report {
    /// The title.
    pub title: String,
    /// A description of the guarantees that were checked.
    pub promised: String,
    /// The time of the first entry, in nanoseconds.
    pub begins: u64,
    /// The time of the last entry, in nanoseconds.
    pub ends: u64,
    /// The number of client processes.
    pub processes: usize,
    /// The outcome counts of all calls.
    pub total: Counts,
    /// The verdicts of the checkers.
    pub verdicts: Vec<Verdict>,
    /// The faults, ordered by start time.
    pub strikes: Vec<FaultSummary>,
    /// The time series of the calls.
    pub series: Series,
    /// The outcome counts and the latency of served calls, by function.
    pub functions: BTreeMap<String, (Counts, Option<Quantiles>)>,
    /// The error groups, most frequent first.
    pub mishaps: Vec<ErrorGroup>,
}

impl Report {
    /// Builds the report of a history with the given `verdicts`.
    ///
    /// # Errors
    /// Returns an error if the history is malformed.
    pub fn of(title: &str, entries: &[Entry], verdicts: Vec<Verdict>) -> anyhow::Result<Self> {
        let calls = calls(entries)?;
        let begins = entries.first().map_or(0, |first| first.time);
        let ends = entries.last().map_or(begins, |last| last.time).max(begins);
        let processes: BTreeSet<&str> =
            calls.iter().map(|call| call.begin.process.as_str()).collect();
        let mut total = Counts::default();
        for call in &calls {
            total.count(call);
        }
        let faults = faults(entries);
        let fault_summaries = (1..)
            .zip(&faults)
            .map(|(number, fault)| FaultSummary::of(number, fault, &calls))
            .collect();
        Ok(Self {
            title: title.to_owned(),
            promised: String::new(),
            begins,
            ends,
            processes: processes.len(),
            total,
            verdicts,
            strikes: fault_summaries,
            series: Series::of(&calls, begins, ends),
            functions: functions(&calls),
            mishaps: errors::group_errors(&calls),
        })
    }

    /// Returns the worst finding of all checkers.
    #[must_use]
    pub fn finding(&self) -> Finding {
        worst(&self.verdicts)
    }

    /// Returns the seconds from the first entry to `time`.
    #[must_use]
    pub fn seconds(&self, time: u64) -> f64 {
        seconds(time.saturating_sub(self.begins))
    }
}

/// Converts nanoseconds to seconds.
#[must_use]
pub fn seconds(nanos: u64) -> f64 {
    std::time::Duration::from_nanos(nanos).as_secs_f64()
}

/// Returns the one-word label of a finding.
#[must_use]
pub const fn finding_label(finding: Finding) -> &'static str {
    match finding {
        Finding::Holds => "holds",
        Finding::Violated => "VIOLATED",
        Finding::Unknown => "unknown",
    }
}

/// Writes a file.
pub(crate) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the label of a finding with a symbol, so that the report does not rely on color alone.
#[must_use]
pub const fn finding_badge(finding: Finding) -> &'static str {
    match finding {
        Finding::Holds => "\u{2713} holds",
        Finding::Violated => "\u{2717} violated",
        Finding::Unknown => "? unknown",
    }
}

/// Formats a count with thousands separators.
#[must_use]
pub fn count(number: usize) -> String {
    let digits = number.to_string();
    let mut formatted = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

fn functions(calls: &[Call<'_>]) -> BTreeMap<String, (Counts, Option<Quantiles>)> {
    let mut found: BTreeMap<&str, (Counts, Vec<u64>)> = BTreeMap::new();
    for call in calls {
        let (counts, times) = found.entry(call.f()).or_default();
        counts.count(call);
        times.extend(series::served_latency(call));
    }
    let rows = found
        .into_iter()
        .map(|(name, (counts, mut times))| (name.to_owned(), (counts, Quantiles::of(&mut times))));
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::count;

    #[test]
    fn counts_have_thousands_separators() {
        let formatted = [0, 999, 1_000, 65_536, 1_234_567].map(count);

        assert_eq!(formatted, ["0", "999", "1,000", "65,536", "1,234,567"]);
    }
}
