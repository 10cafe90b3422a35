//! The wait for a copy to be filled, and the comparison that completes it.
//!
//! The comparison repairs the copy, which also hides whatever the source has deleted while it had no
//! rule, or has left out in a restore.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::Monotonic;

use crate::bucket_replication::{
    ReplicaComparison, ReplicationCondition as Condition, ReplicationState, Replicator,
    VerifyReplicasRequest,
};

/// The error of a reported lag, which has whole seconds and comes from a periodic census.
const LAG_ERROR: Duration = Duration::from_secs(5);
/// The number of comparisons after which the remaining differences are a problem.
const ROUNDS_MAX: u32 = 3;

pub(super) enum Progress {
    Waiting,
    Failing(String),
    /// The comparisons have failed, and should not be repeated soon.
    Failed(String),
    Verified,
}

/// The state of the verification of one copy on this node.
pub(super) struct Verification {
    /// The time before which the changes that it waits for were queued.
    queued: Monotonic,
    is_running: bool,
    rounds: u32,
}

impl Verification {
    pub(super) const fn new(now: Monotonic) -> Self {
        Self { queued: now, is_running: false, rounds: 0 }
    }

    pub(super) fn advance(
        &mut self,
        replicator: &Arc<Replicator>,
        state: &ReplicationState,
        now: Monotonic,
    ) -> Progress {
        if self.is_running {
            let report = replicator.latest_verification(&state.bucket).ok();
            if report.as_ref().is_some_and(|it| it.running) {
                return Progress::Waiting;
            }
            (self.is_running, self.queued) = (false, now);
            let mut results = report.iter().flat_map(|it| &it.targets);
            let own = results.find(|it| it.target == state.target && it.repair);
            return own.map_or(Progress::Waiting, |it| self.judge(it));
        }
        if state.backfill.is_some() {
            self.queued = now;
        }
        if matches!(state.condition, Condition::Failing | Condition::Unknown) {
            let cause = state.last_error.as_deref().unwrap_or("the backup or a node is silent");
            return Progress::Failing(cause.to_owned());
        }
        // A busy bucket never catches up, so only the older changes must have been delivered.
        let lag = Duration::from_secs(state.lag_seconds).saturating_add(LAG_ERROR);
        let is_drained = state.pending == 0 && state.condition != Condition::Replicating;
        if state.backfill.is_none() && (is_drained || lag < now.since(self.queued)) {
            let target = Some(state.target.clone());
            let request = VerifyReplicasRequest { target, repair: true, deep: false };
            self.is_running = replicator.verify_replicas(&state.bucket, request).is_ok();
        }
        Progress::Waiting
    }

    fn judge(&mut self, result: &ReplicaComparison) -> Progress {
        self.rounds += 1;
        match result.describe_gap() {
            None if result.queued == 0 || self.rounds > 1 => Progress::Verified,
            Some(fault) if self.rounds >= ROUNDS_MAX => Progress::Failed(fault),
            _ => Progress::Waiting,
        }
    }
}
