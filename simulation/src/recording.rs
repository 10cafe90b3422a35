//! Replay files. A failed seed writes one, and regression tests replay them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::entropy::Seed;
use crate::scenario::{Plan, Report, RunOptions, Scenario};
use crate::trace::TextLog;
use crate::{bugs, mutations};

/// All inputs that are needed to reproduce a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording {
    /// The scenario's name.
    pub scenario: String,
    /// The seed for all random choices that the plan does not specify.
    pub seed: u64,
    /// The duration of the fault and workload phase, in simulated seconds.
    pub seconds: u64,
    /// The name of the planted bug, if any.
    pub mutation: Option<String>,
    /// The cluster configuration, workload size and fault schedule.
    pub plan: Plan,
}

impl Recording {
    /// Creates a recording from the inputs of a run.
    #[must_use]
    pub fn of(
        scenario: Scenario,
        seed: Seed,
        span: Duration,
        mutation: Option<&str>,
        plan: Plan,
    ) -> Self {
        Self {
            scenario: scenario.name.to_owned(),
            seed: seed.0,
            seconds: span.as_secs(),
            mutation: mutation.map(str::to_owned),
            plan,
        }
    }

    /// Replays the run.
    ///
    /// # Errors
    /// Returns an error if the scenario or planted bug does not exist, or the run cannot complete.
    pub fn run(&self, text: TextLog) -> anyhow::Result<Report> {
        let scenario = mutations::scenario_of(&self.scenario)?;
        let mutation = self.mutation.as_deref().map(bugs::known_name).transpose()?;
        let options = RunOptions { span: Duration::from_secs(self.seconds), text };
        mutations::run_plan(mutation, scenario, (Seed(self.seed), &self.plan), options)
    }
}
