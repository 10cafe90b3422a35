//! The test matrix. It runs each workload under each fault mix on a new cluster and summarizes the
//! results.

use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::Context;
use quorate_base::env::{Clock, OsClock};

use crate::checker::Finding;
use crate::content::mix as scramble;
use crate::gray::GrayFault;
use crate::nemesis::{Kind, Mix};
use crate::report::directory::IndexEntry;
use crate::run::{RunConfig, RunResult, run};
use crate::testbed::{DiskProxy, faketime_library};
use crate::workload::Workload;

/// The reasons for skipping a fault.
const SINGLE_COPY: &str =
    "a write acknowledged by a single node cannot survive the loss of that node's data";
const NO_FAKETIME: &str = "clock faults require the Debian package libfaketime";
const NO_DISK_PROXY: &str =
    "hung and slow disks require /dev/fuse and the Debian packages bindfs and strace";

/// The runs to perform.
#[derive(Clone, Debug)]
pub struct Matrix {
    /// The workloads, which form the rows.
    pub workloads: Vec<Workload>,
    /// The fault mixes, which form the columns.
    pub mixes: Vec<Mix>,
    /// The settings shared by all runs. Each run overrides the workload, the mix and the seed.
    pub base: RunConfig,
}

/// The outcome of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Result {
    /// All checks passed.
    Held,
    /// A check failed or was inconclusive.
    Broke,
    /// No check failed, but no fault took effect, so the run is inconclusive.
    Idle,
    /// The run was skipped for the given reason.
    Skipped(String),
}

impl Result {
    /// Classifies the result of a run.
    #[must_use]
    pub fn of(run_result: &RunResult) -> Self {
        match (run_result.is_whole(), run_result.is_idle()) {
            (false, _) => Self::Broke,
            (true, true) => Self::Idle,
            (true, false) => Self::Held,
        }
    }
}

impl Matrix {
    /// Performs all runs in sequence and calls `on_result` after each run.
    ///
    /// # Errors
    /// Returns an error if a cluster cannot be created or controlled.
    pub async fn run(
        &self,
        clock: &Arc<OsClock>,
        on_result: &mut dyn FnMut(&RunConfig, &RunResult),
    ) -> anyhow::Result<Vec<(String, Result)>> {
        let mut results: Vec<(String, Result)> = Vec::new();
        let mut entries = Vec::new();
        let pairs = self.mixes.iter().flat_map(|mix| self.workloads.iter().map(move |w| (w, mix)));
        for (number, (workload, mix)) in (0..).zip(pairs) {
            let name = format!("{workload} {mix}");
            // Skip aliases of a workload that has already run.
            if results.iter().any(|(other, _)| *other == name) {
                continue;
            }
            let mut config = self.base.clone();
            config.workload = *workload;
            // Derive a separate seed, because all runs would otherwise have the same fault
            // schedule.
            config.seed = scramble(self.base.seed ^ scramble(number)) % 1_000_000;
            match supported_mix(*workload, mix) {
                Ok(mix) => config.mix = mix,
                Err(reason) => {
                    println!("=== {name}: SKIPPED, {reason}");
                    let skipped = Result::Skipped(reason);
                    entries.push(index_entry(&name, &skipped, None));
                    results.push((name, skipped));
                    self.write_index(&entries)?;
                    continue;
                }
            }
            println!("=== {name}, seed {}", config.seed);
            let began = clock.monotonic();
            let run_result = run(&config, Arc::clone(clock)).await;
            let run_result = run_result.with_context(|| format!("{name}, seed {}", config.seed))?;
            on_result(&config, &run_result);
            let took = clock.monotonic().since(began).as_secs();
            let result = Result::of(&run_result);
            println!("=== {name}: {} in {took} s", label(&result));
            entries.push(index_entry(&name, &result, Some(config.stem())));
            results.push((name, result));
            self.write_index(&entries)?;
        }
        Ok(results)
    }

    /// Writes the index of the runs so far, so that it exists even if the matrix is interrupted.
    fn write_index(&self, entries: &[IndexEntry]) -> anyhow::Result<()> {
        let listed =
            self.base.shelf.as_ref().map(|reports| reports.list("Partition tests", entries));
        listed.transpose().map(drop)
    }
}

/// Returns the part of a mix that applies to this workload on this machine.
///
/// # Errors
/// Returns the reason if the run must be skipped.
pub fn supported_mix(workload: Workload, requested: &Mix) -> std::result::Result<Mix, String> {
    let mut mix = requested.clone();
    if !mix.gray().is_empty() {
        return supported_gray_mix(workload, mix);
    }
    if workload.copies() < 2 {
        // The other membership changes are still safe.
        mix = mix.without(Kind::Lose);
        if mix.destroys() || mix.kinds().is_empty() && !requested.kinds().is_empty() {
            return Err(SINGLE_COPY.to_owned());
        }
    }
    if mix.has(Kind::Split) && workload.split_size().is_none() {
        mix = mix.without(Kind::Split);
        if mix.kinds().is_empty() {
            return Err("the workload has too few keys to be split".to_owned());
        }
        println!("SKIPPED in {mix}: the workload has too few keys to be split");
    }
    if !mix.has(Kind::Clock) || faketime_library().is_some() {
        return Ok(mix);
    }
    let rest = mix.clone().without(Kind::Clock);
    if rest.kinds().is_empty() {
        return Err(NO_FAKETIME.to_owned());
    }
    println!("SKIPPED in {mix}: {NO_FAKETIME}");
    Ok(rest)
}

fn supported_gray_mix(workload: Workload, mut mix: Mix) -> std::result::Result<Mix, String> {
    let obstacles = [
        (workload.copies() < 2, GrayFault::destroys as fn(GrayFault) -> bool, SINGLE_COPY),
        (faketime_library().is_none(), GrayFault::sets_clock, NO_FAKETIME),
        (!DiskProxy::is_available(), GrayFault::stalls_disk, NO_DISK_PROXY),
    ];
    for (applies, is_affected, reason) in obstacles {
        if applies && mix.gray().iter().copied().any(is_affected) {
            mix.remove_gray(is_affected);
            if mix.gray().is_empty() {
                return Err(reason.to_owned());
            }
            println!("SKIPPED in {mix}: {reason}");
        }
    }
    Ok(mix)
}

fn index_entry(name: &str, result: &Result, stem: Option<String>) -> IndexEntry {
    let finding = match result {
        Result::Held => Finding::Holds,
        Result::Broke => Finding::Violated,
        Result::Idle | Result::Skipped(_) => Finding::Unknown,
    };
    let outcome = match result {
        Result::Skipped(reason) => format!("skipped: {reason}"),
        other => label(other).to_owned(),
    };
    IndexEntry { name: name.to_owned(), outcome, finding, stem }
}

const fn label(result: &Result) -> &'static str {
    match result {
        Result::Held => "passed",
        Result::Broke => "FAILED",
        Result::Idle => "NO FAULT TOOK EFFECT",
        Result::Skipped(_) => "skipped",
    }
}

/// Formats the results as a table.
#[must_use]
pub fn table(results: &[(String, Result)]) -> String {
    let mut text = String::new();
    for (name, result) in results {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name:<32} {}", label(result));
    }
    let count =
        |wanted: &Result| results.iter().filter(|(_, one)| label(one) == label(wanted)).count();
    let _ = writeln!(
        text,
        "passed: {}, failed: {}, no effective fault: {}, skipped: {}",
        count(&Result::Held),
        count(&Result::Broke),
        count(&Result::Idle),
        count(&Result::Skipped(String::new()))
    );
    text
}

/// Returns whether at least one run passed and every other run passed or was skipped.
#[must_use]
pub fn all_passed(results: &[(String, Result)]) -> bool {
    let passed = |result: &Result| *result == Result::Held;
    let skipped = |result: &Result| matches!(result, Result::Skipped(_));
    results.iter().any(|(_, result)| passed(result))
        && results.iter().all(|(_, result)| passed(result) || skipped(result))
}

#[cfg(test)]
mod tests {
    use super::{Result, all_passed, supported_mix, table};
    use crate::workload::Workload;

    #[test]
    fn matrix_with_only_skipped_runs_does_not_pass() {
        let skipped = ("a".to_owned(), Result::Skipped("because".to_owned()));
        let passed = ("b".to_owned(), Result::Held);
        let failed = ("c".to_owned(), Result::Broke);

        assert!(!all_passed(std::slice::from_ref(&skipped)));
        assert!(all_passed(&[skipped.clone(), passed.clone()]));
        assert!(!all_passed(&[passed.clone(), failed.clone()]));
        assert!(!all_passed(&[passed.clone(), ("d".to_owned(), Result::Idle)]));
        let table = table(&[skipped, passed, failed]);
        let last = "passed: 1, failed: 1, no effective fault: 0, skipped: 1\n";
        assert!(table.ends_with(last), "{table}");
    }

    #[test]
    fn single_replica_workload_skips_destructive_faults() {
        let destroying = "x".parse().unwrap();

        assert!(supported_mix(Workload::Lww, &destroying).is_err());
        assert!(supported_mix(Workload::Register, &destroying).is_ok());
        assert!(!supported_mix(Workload::Lww, &"r".parse().unwrap()).unwrap().destroys());
    }
}
