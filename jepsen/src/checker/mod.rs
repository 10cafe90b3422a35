//! Checkers: pure functions that verify a history against the store's guarantees.
//!
//! # Invariants
//! 1. A reported violation is a violation under *every* possible outcome of the indeterminate
//!    operations.
//! 2. The order of history entries defines real-time order; node clocks are never used. One call
//!    precedes another only if its completion comes before the other's invocation.
//! 3. A check that could not be performed yields [`Finding::Unknown`], never [`Finding::Holds`].

pub mod call;
pub mod content;
pub mod counter;
pub mod events;
pub(crate) mod gateways;
pub mod key_types;
pub mod last_write;
pub mod linearizable;
pub mod listing;
pub mod progress;
pub mod register;
pub mod regular;
pub mod search;
pub mod set;
pub mod siblings;
pub mod sites;
pub mod suite;
pub mod versions;
pub mod witness;

use serde::Serialize;

use crate::history::Entry;

/// Maximum number of violations that a verdict stores. All violations are counted.
const SHOWN_MAX: usize = 50;

/// The result of a checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Finding {
    /// The guarantee holds, and the history had enough data to reveal a violation.
    Holds,
    /// The guarantee was violated.
    Violated,
    /// The history is inconclusive.
    Unknown,
}

/// One violation of a guarantee.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Violation {
    /// The affected key.
    pub key: Option<String>,
    /// A human-readable description.
    pub what: String,
    /// The entries that demonstrate the violation, in history order. The checker stores the
    /// smallest such set that it found.
    pub witness: Vec<Entry>,
}

/// The verdict of one checker on one history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Verdict {
    /// The name of the checker.
    pub checker: &'static str,
    /// The overall result.
    pub finding: Finding,
    /// The first violations found.
    pub violations: Vec<Violation>,
    /// The total number of violations.
    pub violated: usize,
    /// The reasons why the result is fully or partly inconclusive.
    pub doubts: Vec<String>,
    /// Statistics as (name, value) pairs, in display order.
    pub figures: Vec<(String, String)>,
}

impl Verdict {
    /// Creates a verdict with no violations.
    #[must_use]
    pub const fn new(checker: &'static str) -> Self {
        Self {
            checker,
            finding: Finding::Holds,
            violations: Vec::new(),
            violated: 0,
            doubts: Vec::new(),
            figures: Vec::new(),
        }
    }

    /// Records a violation.
    pub fn violate(&mut self, violation: Violation) {
        self.finding = Finding::Violated;
        self.violated += 1;
        if self.violations.len() < SHOWN_MAX {
            self.violations.push(violation);
        }
    }

    /// Records a reason why the check is inconclusive. An existing violation takes precedence.
    pub fn doubt(&mut self, reason: impl Into<String>) {
        if self.finding == Finding::Holds {
            self.finding = Finding::Unknown;
        }
        self.doubts.push(reason.into());
    }

    /// Records a statistic.
    pub fn figure(&mut self, name: &str, value: impl ToString) {
        self.figures.push((name.to_owned(), value.to_string()));
    }
}

impl Violation {
    /// Creates a violation with `calls` as its witness.
    #[must_use]
    pub fn of<'a>(
        key: Option<&str>,
        what: impl Into<String>,
        calls: impl IntoIterator<Item = &'a call::Call<'a>>,
    ) -> Self {
        let mut witness: Vec<Entry> = calls.into_iter().flat_map(call::Call::lines).collect();
        witness.sort_by_key(|entry| entry.index);
        witness.dedup_by_key(|entry| entry.index);
        Self { key: key.map(str::to_owned), what: what.into(), witness }
    }
}
