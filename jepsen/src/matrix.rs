//! The test matrix. It runs each workload under each fault mix on a new cluster and summarizes the
//! results.

use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::Context;
use quorate::env::{Clock, OsClock};

use crate::arena::library;
use crate::checker::Finding;
use crate::content::mix as scramble;
use crate::nemesis::{Kind, Mix};
use crate::report::shelf::Item;
use crate::run::{Order, Ran, run};
use crate::workload::Workload;

/// The runs to perform.
#[derive(Clone, Debug)]
pub struct Matrix {
    /// The workloads, which form the rows.
    pub workloads: Vec<Workload>,
    /// The fault mixes, which form the columns.
    pub mixes: Vec<Mix>,
    /// The settings shared by all runs. Each run overrides the workload, the mix and the seed.
    pub base: Order,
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
    pub fn of(ran: &Ran) -> Self {
        match (ran.is_whole(), ran.is_idle()) {
            (false, _) => Self::Broke,
            (true, true) => Self::Idle,
            (true, false) => Self::Held,
        }
    }
}

impl Matrix {
    /// Performs all runs in sequence and calls `tell` after each run.
    ///
    /// # Errors
    /// Returns an error if a cluster cannot be created or controlled.
    pub async fn run(
        &self,
        clock: &Arc<OsClock>,
        tell: &mut dyn FnMut(&Order, &Ran),
    ) -> anyhow::Result<Vec<(String, Result)>> {
        let mut results: Vec<(String, Result)> = Vec::new();
        let mut items = Vec::new();
        let pairs = self.mixes.iter().flat_map(|mix| self.workloads.iter().map(move |w| (w, mix)));
        for (number, (workload, mix)) in (0..).zip(pairs) {
            let name = format!("{workload} {mix}");
            // Skip aliases of a workload that has already run.
            if results.iter().any(|(other, _)| *other == name) {
                continue;
            }
            let mut order = self.base.clone();
            order.workload = *workload;
            // Derive a separate seed, because all runs would otherwise have the same fault
            // schedule.
            order.seed = scramble(self.base.seed ^ scramble(number)) % 1_000_000;
            match possible(*workload, mix) {
                Ok(mix) => order.mix = mix,
                Err(why) => {
                    println!("=== {name}: SKIPPED, {why}");
                    let skipped = Result::Skipped(why);
                    items.push(item(&name, &skipped, None));
                    results.push((name, skipped));
                    self.list(&items)?;
                    continue;
                }
            }
            println!("=== {name}, seed {}", order.seed);
            let began = clock.monotonic();
            let ran = run(&order, Arc::clone(clock)).await;
            let ran = ran.with_context(|| format!("{name}, seed {}", order.seed))?;
            tell(&order, &ran);
            let took = clock.monotonic().since(began).as_secs();
            let result = Result::of(&ran);
            println!("=== {name}: {} in {took} s", word(&result));
            items.push(item(&name, &result, Some(order.stem())));
            results.push((name, result));
            self.list(&items)?;
        }
        Ok(results)
    }

    /// Writes the index of the runs so far, so that it exists even if the matrix is interrupted.
    fn list(&self, items: &[Item]) -> anyhow::Result<()> {
        let listed = self.base.shelf.as_ref().map(|shelf| shelf.list("Partition tests", items));
        listed.transpose().map(drop)
    }
}

/// Returns the part of a mix that applies to this workload on this machine.
///
/// # Errors
/// Returns the reason if the run must be skipped.
pub fn possible(workload: Workload, asked: &Mix) -> std::result::Result<Mix, String> {
    let mut mix = asked.clone();
    if workload.copies() < 2 {
        // The other membership changes are still safe.
        mix = mix.without(Kind::Lose);
        if mix.destroys() || mix.kinds().is_empty() && !asked.kinds().is_empty() {
            return Err(
                "a write acknowledged by a single node cannot survive the loss of that node's data"
                    .to_owned(),
            );
        }
    }
    if !mix.has(Kind::Clock) || library().is_some() {
        return Ok(mix);
    }
    let rest = mix.clone().without(Kind::Clock);
    if rest.kinds().is_empty() {
        return Err("clock faults require the Debian package libfaketime".to_owned());
    }
    println!("SKIPPED in {mix}: clock faults require the Debian package libfaketime");
    Ok(rest)
}

fn item(name: &str, result: &Result, stem: Option<String>) -> Item {
    let finding = match result {
        Result::Held => Finding::Holds,
        Result::Broke => Finding::Violated,
        Result::Idle | Result::Skipped(_) => Finding::Unknown,
    };
    let outcome = match result {
        Result::Skipped(why) => format!("skipped: {why}"),
        other => word(other).to_owned(),
    };
    Item { name: name.to_owned(), outcome, finding, stem }
}

const fn word(result: &Result) -> &'static str {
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
        let _ = writeln!(text, "{name:<32} {}", word(result));
    }
    let count =
        |wanted: &Result| results.iter().filter(|(_, one)| word(one) == word(wanted)).count();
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
pub fn all_held(results: &[(String, Result)]) -> bool {
    let held = |result: &Result| *result == Result::Held;
    let skipped = |result: &Result| matches!(result, Result::Skipped(_));
    results.iter().any(|(_, result)| held(result))
        && results.iter().all(|(_, result)| held(result) || skipped(result))
}

#[cfg(test)]
mod tests {
    use super::{Result, all_held, possible, table};
    use crate::workload::Workload;

    #[test]
    fn what_was_skipped_altogether_did_not_hold() {
        let skipped = ("a".to_owned(), Result::Skipped("because".to_owned()));
        let held = ("b".to_owned(), Result::Held);
        let broke = ("c".to_owned(), Result::Broke);

        assert!(!all_held(std::slice::from_ref(&skipped)));
        assert!(all_held(&[skipped.clone(), held.clone()]));
        assert!(!all_held(&[held.clone(), broke.clone()]));
        assert!(!all_held(&[held.clone(), ("d".to_owned(), Result::Idle)]));
        let table = table(&[skipped, held, broke]);
        let last = "passed: 1, failed: 1, no effective fault: 0, skipped: 1\n";
        assert!(table.ends_with(last), "{table}");
    }

    #[test]
    fn one_copy_is_not_put_to_a_test_that_it_cannot_pass() {
        let destroying = "x".parse().unwrap();

        assert!(possible(Workload::Lww, &destroying).is_err());
        assert!(possible(Workload::Register, &destroying).is_ok());
        assert!(!possible(Workload::Lww, &"r".parse().unwrap()).unwrap().destroys());
    }
}
