//! Parallel seed runner: runs seeds on several threads, prints progress, and aggregates the
//! results.
#![expect(clippy::disallowed_methods, reason = "progress output reports real throughput")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_simulation::coverage::{Counts, MARKS, POINTS};
use quorate_simulation::scenario::Report;

/// The interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// The thread stack size, which is enough for the deeply nested futures of a seven-node cluster.
pub(super) const STACK_BYTES: usize = 16 << 20;

/// Aggregated results of many runs.
#[derive(Default)]
pub(super) struct Totals {
    seeds: u64,
    events: u64,
    simulated: Duration,
    elapsed: Duration,
    faults: Counts,
    operations: Counts,
    hits: Counts,
    crashes: Counts,
    /// The scenarios and seeds that failed.
    pub(super) failed: Vec<(&'static str, u64)>,
}

impl Totals {
    fn count(&mut self, scenario: &'static str, report: &Report) {
        self.seeds += 1;
        self.events += report.trace.events;
        self.simulated += report.trace.simulated;
        add(&mut self.faults, &report.faults());
        add(&mut self.operations, &report.operations);
        add(&mut self.hits, &report.passed);
        add(&mut self.crashes, &report.died);
        if !report.violations.is_empty() {
            self.failed.push((scenario, report.seed.0));
        }
    }

    /// Adds the results of other runs.
    pub(super) fn add(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.simulated += other.simulated;
        self.elapsed += other.elapsed;
        add(&mut self.faults, &other.faults);
        add(&mut self.operations, &other.operations);
        add(&mut self.hits, &other.hits);
        add(&mut self.crashes, &other.crashes);
        self.failed.extend(other.failed);
    }

    fn summary(&self) -> String {
        let hours = self.simulated.as_secs_f64() / 3_600.0;
        let minutes = self.elapsed.as_secs_f64().max(0.001) / 60.0;
        format!(
            "seeds: {}, events: {}, simulated hours: {hours:.2} ({:.2} per minute), failed: {}",
            self.seeds,
            self.events,
            hours / minutes,
            self.failed.len()
        )
    }

    /// Prints the totals and the coverage report.
    pub(super) fn print(&self) {
        println!("\ntotal: {}", self.summary());
        println!("operations  {}", format_counts(&self.operations));
        println!("faults      {}", format_counts(&self.faults));
        println!("crashed at  {}", format_counts(&self.crashes));
        let reached: Counts = self
            .hits
            .iter()
            .filter(|(name, _)| MARKS.contains(name))
            .map(|(name, count)| (*name, *count))
            .collect();
        println!("reached     {}", format_counts(&reached));
        let missed = |all: &[&'static str], seen: &Counts| -> Vec<&'static str> {
            all.iter().copied().filter(|name| !seen.contains_key(name)).collect()
        };
        println!("NOT REACHED {}", list(&missed(MARKS, &self.hits)));
        println!("NO CRASH AT {}", list(&missed(POINTS, &self.crashes)));
        for (scenario, seed) in &self.failed {
            println!("FAILED      --scenario {scenario} --seed {seed}");
        }
    }
}

fn list(names: &[&str]) -> String {
    if names.is_empty() { "(none)".to_owned() } else { names.join("; ") }
}

fn add(sums: &mut Counts, counts: &Counts) {
    for (name, count) in counts {
        *sums.entry(name).or_default() += count;
    }
}

/// Formats counters as a comma-separated list.
pub(super) fn format_counts(counts: &Counts) -> String {
    let entries: Vec<String> =
        counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    entries.join(", ")
}

/// Runs `run_one` for each number in `seeds` and passes the reports to `show` in that order. No run
/// starts after `within`.
///
/// # Errors
/// Returns the first error of any run, after all started runs have finished.
pub(super) fn run(
    scenario: &'static str,
    seeds: Range<u64>,
    (jobs, within): (usize, Duration),
    run_one: &(dyn Fn(u64) -> anyhow::Result<Report> + Sync),
    show: &mut dyn FnMut(&Report),
) -> anyhow::Result<Totals> {
    let count = seeds.end - seeds.start;
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = if jobs == 0 { cores } else { jobs };
    let next = AtomicU64::new(seeds.start);
    let started = Instant::now();
    let mut totals = Totals::default();
    let mut last_progress = started;
    let mut waiting: BTreeMap<u64, Report> = BTreeMap::new();
    let mut next_to_show = seeds.start;
    let mut failure = None;
    thread::scope(|scope| -> anyhow::Result<()> {
        let (sender, results) = mpsc::channel();
        for _ in 0..jobs {
            let (sender, next, end) = (sender.clone(), &next, seeds.end);
            let work = move || loop {
                if started.elapsed() >= within {
                    return;
                }
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= end || sender.send((seed, run_one(seed))).is_err() {
                    return;
                }
            };
            thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work)?;
        }
        drop(sender);
        for (seed, result) in results {
            match result {
                Ok(report) => drop(waiting.insert(seed, report)),
                Err(error) => {
                    next.store(seeds.end, Ordering::Relaxed);
                    failure.get_or_insert(error);
                }
            }
            while let Some(report) = waiting.remove(&next_to_show) {
                show(&report);
                totals.count(scenario, &report);
                next_to_show += 1;
            }
            totals.elapsed = started.elapsed();
            if last_progress.elapsed() >= PROGRESS_INTERVAL {
                last_progress = Instant::now();
                println!("{scenario}: progress (target {count}): {}", totals.summary());
            }
        }
        Ok(())
    })?;
    println!("{scenario}: {}", totals.summary());
    failure.map_or(Ok(totals), Err)
}
