//! Mutation testing: runs scenarios with a planted bug, which is a deliberate defect in production
//! code that a test build can enable. [`bugs::ALL`] lists the bugs.

use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::Context;

use crate::bugs::{self, Bug};
use crate::entropy::Seed;
use crate::scenario::{self, Plan, Report, RunOptions, Scenario};
use crate::trace::TextLog;

/// The check that detects a planted bug.
#[derive(Clone, Copy, Debug)]
pub enum Detector {
    /// At least one seed in a range fails.
    Seeds(SeedRange),
    /// A test fails.
    Test(TestName),
}

/// A range of seeds in which a bug must be detected.
#[derive(Clone, Copy, Debug)]
pub struct SeedRange {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The first seed.
    pub first: u64,
    /// The last seed, inclusive.
    pub last: u64,
    /// The duration of the fault phase, in simulated seconds.
    pub seconds: u64,
}

/// The [`TestName::target`] of the unit tests of the libraries.
pub const LIBRARY: &str = "lib";

/// The name of a test in this workspace.
#[derive(Clone, Copy, Debug)]
pub struct TestName {
    /// The module of `simulation/tests/`, or [`LIBRARY`].
    pub target: &'static str,
    /// The test's name, including its module path.
    pub name: &'static str,
}

impl TestName {
    /// Returns the name that the test has in its executable.
    #[must_use]
    pub fn path(&self) -> String {
        match self.target {
            LIBRARY => self.name.to_owned(),
            module => format!("{module}::{}", self.name),
        }
    }
}

/// A single run that tries to detect a bug.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The seed.
    pub seed: u64,
    /// The duration of the fault phase, in simulated seconds.
    pub seconds: u64,
}

/// Formats the list of planted bugs: the effect of each bug, the check that detects it, and the
/// reported violation.
#[must_use]
pub fn list() -> String {
    let mut text = String::new();
    for Bug { name, about, detector, symptom, .. } in bugs::ALL {
        let by = match detector {
            Detector::Seeds(SeedRange { scenario, first, last, seconds }) => {
                format!("scenario {scenario}, seeds {first} to {last}, {seconds} s")
            }
            Detector::Test(TestName { target, name }) => format!("test {target}: {name}"),
        };

        let _infallible =
            writeln!(text, "{name}: {about}\n    found by {by}\n    reported as {symptom}");
    }
    text
}

/// The result of one run with a planted bug.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The bug was detected. Contains the first violation.
    Caught(String),
    /// The run reported no violation.
    Survived,
    /// The run also fails without the bug. Contains the first violation of that run.
    Unclean(String),
}

/// Runs a plan, with `bug` planted if it is set.
///
/// # Errors
/// Returns an error if the binary was built without planted bugs or the run cannot complete.
pub fn run_plan(
    bug: Option<&'static str>,
    scenario: Scenario,
    (seed, plan): (Seed, &Plan),
    options: RunOptions,
) -> anyhow::Result<Report> {
    // Without `bug`, a bug from `QUORATE_PLANT` or from the caller stays active.
    bug.map_or(Ok(()), |it| plant(Some(it)))?;
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| (scenario.run)(seed, plan, options)));
    bug.map_or(Ok(()), |_| plant(None))?;
    match result {
        Ok(report) => report,
        Err(_) => anyhow::bail!("seed {} of {} panicked", seed.0, scenario.name),
    }
}

#[cfg(feature = "mutations")]
fn plant(mutation: Option<&'static str>) -> anyhow::Result<()> {
    quorate_base::env::mutation::plant_bug(mutation);
    Ok(())
}

#[cfg(not(feature = "mutations"))]
fn plant(mutation: Option<&'static str>) -> anyhow::Result<()> {
    match mutation {
        None => Ok(()),
        Some(_) => anyhow::bail!("build with --features mutations to plant bugs"),
    }
}

/// Checks that a run fails with the bug and passes without it. A run that cannot complete counts as
/// a failure.
///
/// # Errors
/// Returns an error if the binary was built without planted bugs or the scenario does not exist.
pub fn evaluate(name: &'static str, trial: Trial) -> anyhow::Result<Verdict> {
    let scenario = scenario_of(trial.scenario)?;
    let span = Duration::from_secs(trial.seconds);
    let options = RunOptions { span, text: TextLog::Off };
    let run = |bug| {
        plant(bug)?;
        let seed = Seed(trial.seed);
        let plan = (scenario.draw)(seed, span);
        let failure = first_failure(run_plan(None, scenario, (seed, &plan), options));
        plant(None).map(|()| failure)
    };
    let Some(failure) = run(Some(name))? else { return Ok(Verdict::Survived) };
    Ok(run(None)?.map_or(Verdict::Caught(failure), Verdict::Unclean))
}

/// Returns the first line of the run's first violation or error.
fn first_failure(result: anyhow::Result<Report>) -> Option<String> {
    let failure = match result {
        Ok(report) => report.violations.into_iter().next()?,
        Err(error) => error.to_string(),
    };
    Some(failure.lines().next().unwrap_or_default().to_owned())
}

/// Looks up a scenario by name.
///
/// # Errors
/// Returns an error if no scenario has this name.
pub fn scenario_of(name: &str) -> anyhow::Result<Scenario> {
    scenario::find(name)
        .with_context(|| format!("unknown scenario '{name}'; use --list to list the scenarios"))
}
