//! The entry point for a Paxos operation on one row. It takes the coordinator's lock for the row
//! and starts the proposer's driver.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;

use crate::consensus::{Proposer, VoterConfig};
use crate::env::{Monotonic, timeout_at};
use crate::replication::quorum::level::Level;
use crate::replication::quorum::plan::ReplicaPlan;
use crate::replication::replica::error::{Outcome as Certainty, ReplicationError};
use crate::replication::replica::row_key::RowKey;
use crate::types::{OperationId, ReplicaFailures};

use super::Coordinator;
use super::driver::{OPERATIONS, ProposerDriver, SafetyRules};
use super::operation::{PaxosOperation, PaxosReceipt, Resolution};

impl Coordinator {
    /// Runs an operation on a row through Paxos. The operation is linearizable with all other
    /// operations on the row.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the operation may have taken
    /// effect. Returns the replicas' reason instead if they rejected the operation and nothing was
    /// changed.
    pub async fn resolve(
        &self,
        row: &RowKey,
        operation: PaxosOperation,
    ) -> Result<PaxosReceipt, ReplicationError> {
        let deadline = self.deadline();
        let row_lock = self.paxos_state.row_lock(row);
        let row_guard = timeout_at(&*self.context.clock, deadline, row_lock.lock_owned()).await;
        let Some(row_guard) = row_guard else {
            let reason = "timed out waiting for other requests on the same key".to_owned();
            return Err(ReplicationError::Busy(reason));
        };
        let mut number = self.replica.electorates().voting();
        let mut retry = self.new_retry_state();
        let had_no_effect = |error: &ReplicationError| {
            matches!(error, ReplicationError::Unavailable { outcome: Certainty::None, .. })
        };
        let resolved = loop {
            let resolved = self.resolve_locked(row, operation.clone(), deadline).await;
            if !resolved.as_ref().is_err_and(had_no_effect) {
                break resolved;
            }
            // If the voter configuration or the replica set has changed, retry as a new operation.
            let voting = self.replica.electorates().voting();
            if voting <= number && !self.should_retry(&mut retry).await {
                break resolved;
            }
            number = voting;
        };
        drop(row_guard);
        let outcome = match &resolved {
            Ok(PaxosReceipt { resolution: Resolution::Mismatch(_), .. }) => "mismatch",
            Ok(_) => "done",
            Err(ReplicationError::Unavailable { outcome: Certainty::Unknown, .. }) => "unknown",
            Err(_) => "none",
        };
        OPERATIONS.with_label_values(&[outcome]).inc();
        resolved
    }

    async fn resolve_locked(
        &self,
        row: &RowKey,
        request: PaxosOperation,
        deadline: Monotonic,
    ) -> Result<PaxosReceipt, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, request.n, Level::Strong)?;
        let schema = Arc::clone(self.replica.schema(row.table)?);
        let number = self.replica.electorates().voting();
        let electorate = VoterConfig::new(number, plan.owners.iter().copied().collect());
        let operation_id = OperationId::from_bytes(self.context.entropy.next_id());
        let intent = request.wanted.intent(&schema)?;
        let proposer = Proposer::new(SafetyRules, operation_id, intent, Arc::new(electorate));
        let mut driver = ProposerDriver {
            coordinator: self.clone(),
            schema,
            plan,
            row: row.clone(),
            operation: request,
            proposer,
            responses: FuturesUnordered::new(),
            request_number: 0,
            last_ballot_time: self.paxos_state.latest(row),
            until: deadline,
            is_preparing: false,
            sent: None,
            own_record: None,
            accepted: BTreeSet::new(),
            voting: BTreeSet::new(),
            objection: None,
            objectors: BTreeSet::new(),
            objections: ReplicaFailures::default(),
            reasons: ReplicaFailures::default(),
            newer_config: None,
        };
        let outcome = driver.run(deadline).await?;
        self.paxos_state.record_latest(row, driver.last_ballot_time, self.context.now());
        if let Some(newer_config) = driver.newer_config {
            // A replica already votes in the newer configuration, so all members know its number.
            // This node must adopt it, or all its future rounds would be rejected.
            self.replica.electorates().follow(newer_config).await?;
        }
        driver.finish(outcome)
    }
}
