//! Checker selection. It maps a workload and a consistency level to the checkers that apply.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::regular::StalePolicy;
use super::{
    Finding, Verdict, content, counter, gateways, key_types, last_write, linearizable, listing,
    progress, regular, set, siblings, versions,
};
use crate::history::Entry;

/// The classes of workloads that need different checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Workload {
    /// Objects with unique bodies that are written, read, deleted and listed.
    Register,
    /// Keys of the key-value API with causal contexts.
    Siblings,
    /// Sets, with an `add` of one number and a `read` of all numbers.
    Set,
    /// Counters, with an `add` of an amount and a `read` of the sum.
    Counter,
    /// Objects in a versioned bucket.
    Versions,
    /// Counters, sets and expiring keys of the key-value API.
    KeyTypes,
}

impl Workload {
    /// Infers the workload from the operations in a history.
    #[must_use]
    pub fn of_history(entries: &[Entry]) -> Self {
        let mut reads = entries.iter().filter(|entry| entry.f == "read");
        let has_array_reads = reads.any(|read| read.value.is_array());
        let adds = entries.iter().any(|entry| entry.f == "add");
        let has_context = entries.iter().any(|entry| entry.context.is_some());
        let has_function = |f: &str| entries.iter().any(|entry| entry.f == f);
        match (adds, has_array_reads) {
            _ if has_function("increment") => Self::KeyTypes,
            (false, _) if has_function("versions") => Self::Versions,
            // Contexts do not identify the siblings workload, because single-value keys also have
            // them. A `cas` rules that workload out.
            (false, _) if has_function("cas") => Self::Register,
            (true, true) => Self::Set,
            (true, false) => Self::Counter,
            (false, several) if several || has_context => Self::Siblings,
            (false, _) => Self::Register,
        }
    }
}

/// The guarantee that a consistency level gives for registers, sets and listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guarantee {
    /// `strong`: the calls on each key are linearizable.
    Linearizable,
    /// `strict` and `all`: reads observe acknowledged writes.
    Regular,
    /// Sloppy levels: replicas converge to the last write.
    Converging,
}

impl Guarantee {
    /// Returns the guarantee of `level`.
    #[must_use]
    pub fn of_level(level: &str) -> Self {
        match level {
            "strong" => Self::Linearizable,
            "strict" | "all" => Self::Regular,
            _ => Self::Converging,
        }
    }

    /// Returns the weakest guarantee among the levels in a history, or the guarantee of `strict` if
    /// the history has no levels.
    #[must_use]
    pub fn of_history(entries: &[Entry]) -> Self {
        let levels = entries.iter().filter_map(|entry| entry.mode.as_deref());
        levels.map(Self::of_level).max().unwrap_or(Self::Regular)
    }

    const fn stale(self) -> StalePolicy {
        match self {
            Self::Linearizable => StalePolicy::Inversion,
            Self::Regular => StalePolicy::Violation,
            Self::Converging => StalePolicy::Counted,
        }
    }
}

/// The requirements that a history is checked against.
#[derive(Clone, Copy, Debug)]
pub struct Requirements {
    /// The workload that the clients ran.
    pub workload: Workload,
    /// The consistency guarantee.
    pub promise: Guarantee,
    /// The maximum clock skew between nodes.
    pub skew: Duration,
    /// The recovery time after the last fault. Every later request must be served.
    pub progress_within: Duration,
    /// The maximum number of siblings in one read.
    pub siblings_max: usize,
}

impl Requirements {
    /// Returns the default requirements for a run on one machine without clock faults. The skew is
    /// not zero, because two timestamps from the same millisecond may be in either order.
    #[must_use]
    pub const fn usual(workload: Workload, guarantee: Guarantee) -> Self {
        Self {
            workload,
            promise: guarantee,
            skew: Duration::from_millis(20),
            progress_within: Duration::from_secs(30),
            // Each side of a network partition can accumulate 16 siblings.
            siblings_max: 32,
        }
    }

    /// Formats the requirements for reports.
    #[must_use]
    pub fn told(&self) -> String {
        let guarantee = match self.promise {
            Guarantee::Linearizable => "linearizable (strong)",
            Guarantee::Regular => "regular (strict)",
            Guarantee::Converging => "converging (eventual)",
        };
        let workload = format!("{:?}", self.workload).to_lowercase();
        format!(
            "{workload}, {guarantee}; clock skew up to {} ms, available {:.1} s after the last fault",
            self.skew.as_millis(),
            self.progress_within.as_secs_f64()
        )
    }
}

/// Runs all checkers that apply to `requirements` and returns their verdicts.
///
/// # Errors
/// Returns an error if the history is not valid for the workload.
pub fn check(entries: &[Entry], requirements: &Requirements) -> anyhow::Result<Vec<Verdict>> {
    let stale = requirements.promise.stale();
    let lists = entries.iter().any(|entry| entry.f == "list");
    let mut verdicts = match requirements.workload {
        Workload::Register => {
            let mut verdicts = match requirements.promise {
                Guarantee::Linearizable => vec![linearizable::check(entries)?],
                Guarantee::Regular => Vec::new(),
                Guarantee::Converging => vec![last_write::check(entries, requirements.skew)?],
            };
            verdicts.push(regular::check(entries, stale)?);
            verdicts.push(content::check(entries)?);
            verdicts
        }
        Workload::Siblings => vec![siblings::check(entries, requirements.siblings_max)?],
        Workload::Set => vec![set::check(entries, stale)?],
        Workload::KeyTypes => vec![key_types::check(entries, requirements.skew)?],
        Workload::Counter => vec![counter::check(entries)?],
        Workload::Versions => vec![versions::check(entries)?, content::check(entries)?],
    };
    if lists {
        verdicts.push(listing::check(entries, stale)?);
    }
    verdicts.extend(gateways::check(entries, requirements.promise)?);
    verdicts.push(progress::check(entries, requirements.progress_within)?);
    Ok(verdicts)
}

/// Returns the worst finding among `verdicts`.
#[must_use]
pub fn worst(verdicts: &[Verdict]) -> Finding {
    let has = |finding| verdicts.iter().any(|verdict| verdict.finding == finding);
    if has(Finding::Violated) {
        Finding::Violated
    } else if has(Finding::Unknown) || verdicts.is_empty() {
        Finding::Unknown
    } else {
        Finding::Holds
    }
}

/// The error for an unknown workload or guarantee name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownName(String);

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown name '{}'; see --help for the valid values", self.0)
    }
}

impl std::error::Error for UnknownName {}

impl FromStr for Workload {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        Ok(match text {
            "register" | "objects" | "delete-recreate" | "lww" | "list" | "multipart"
            | "cas-register" | "creators" | "kv-register" | "events" => Self::Register,
            "siblings" => Self::Siblings,
            "set" => Self::Set,
            "counter" => Self::Counter,
            "versions" => Self::Versions,
            "key-types" | "strong-key-types" => Self::KeyTypes,
            _ => return Err(UnknownName(text.to_owned())),
        })
    }
}

impl FromStr for Guarantee {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        Ok(match text {
            "linearizable" | "strong" => Self::Linearizable,
            "regular" | "strict" | "all" => Self::Regular,
            "converging" | "quorum" | "eventual" => Self::Converging,
            _ => return Err(UnknownName(text.to_owned())),
        })
    }
}
