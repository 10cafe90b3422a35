//! A negative control. Under network partitions and clock faults, an `eventual` bucket must fail
//! the linearizability check and a `strong` bucket must pass it.
//!
//! The test confirms the documented limits of `eventual`. It also shows that the linearizability
//! checker finds violations in histories of real processes.

use std::sync::Arc;

use anyhow::Context;
use quorate_base::env::OsClock;

use crate::checker::{Finding, Verdict, linearizable};
use crate::history::parse;
use crate::run::{RunConfig, RunResult, run};
use crate::workload::Workload;

/// The results of the negative control.
pub struct NegativeResult {
    /// The `eventual` run, checked against the guarantees of `eventual`.
    pub ran: RunResult,
    /// The linearizability verdict on the history of the `eventual` run.
    pub order: Verdict,
    /// A run under the same faults in a `strong` bucket.
    pub strong: RunResult,
}

impl NegativeResult {
    /// Returns whether both runs met their own guarantees and the `eventual` run was not
    /// linearizable.
    #[must_use]
    pub fn held(&self) -> bool {
        self.ran.held() && self.order.finding == Finding::Violated && self.strong.held()
    }
}

/// The workload of the first run.
pub const WORKLOAD: Workload = Workload::Lww;

/// The fault mix of both runs. One wrong clock does not suffice, because nodes use cluster time.
pub const MIX: &str = "clock+halves";

/// Performs the `eventual` run, checks its history for linearizability, and repeats the run at
/// level `strong`. The configuration must use [`WORKLOAD`] and [`MIX`].
///
/// # Errors
/// Returns the same errors as [`run`].
pub async fn run_control(
    mut config: RunConfig,
    clock: Arc<OsClock>,
) -> anyhow::Result<NegativeResult> {
    let file = tempfile::NamedTempFile::new().context("cannot create a temporary history file")?;
    let path = match &config.history {
        Some(path) => path.clone(),
        None => file.path().to_owned(),
    };
    config.history = Some(path.clone());
    let eventual = run(&config, Arc::clone(&clock)).await?;
    let entries = parse(&std::fs::read_to_string(&path)?)?;
    let strong = RunConfig { workload: Workload::CasRegister, history: None, ..config };
    let strong = run(&strong, clock).await?;
    Ok(NegativeResult { ran: eventual, order: linearizable::check(&entries)?, strong })
}
