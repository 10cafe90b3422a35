//! The entry point for a Paxos operation on one row. It takes the coordinator's lock for the row
//! and starts the proposer's driver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_macros::boxed;

use crate::tables::quorum::catch_up_watch::CatchUpWatch;
use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::error::{Outcome as Certainty, ReplicationError};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::consensus::rules::ProductionRules;
use quorate_base::consensus::{Proposer, VoterConfig, labelled};
use quorate_base::env::{FutureSet, Monotonic, deadline_in, log, timeout_at};
use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::types::{FailureCause, NodeId, OperationId, ReplicaFailures};

use super::Coordinator;
use super::batch::is_batchable;
use super::driver::{OPERATIONS, ProposerDriver};
use super::offers::OfferUse;
use super::operation::{PaxosOperation, PaxosReceipt, Resolution};
use super::turns::Turn;

/// Returns the error for an operation that waited too long behind other operations on its row.
pub(super) fn busy_error() -> ReplicationError {
    ReplicationError::Busy("timed out waiting for other requests on the same key".to_owned())
}

/// The replicas of which an operation needs a majority.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::tables) enum Voters {
    All,
    /// All except the [spare voter](ReplicaAssignments::spare_voter). The result may be on only half
    /// of the replicas, so no client may receive it.
    WithoutSpare,
    /// The [previous replicas](ReplicaAssignments::previous_voters). Only the catch-up of the joining
    /// replica may use them, because that replica must not count before the operation has ended.
    Previous,
    /// All except the [spare reader](ReplicaAssignments::spare_reader). Only a read may use them.
    SurvivingHalf,
}

/// The conditions under which an operation runs while its coordinator holds the row lock.
pub(super) struct LockedRun {
    pub(super) deadline: Monotonic,
    pub(super) turn: Option<Turn>,
    pub(super) voters: Voters,
}

impl Coordinator {
    /// Runs an operation on a row through Paxos. The operation is linearizable with all other
    /// operations on the row.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Unavailable`], which states whether the operation may have taken
    /// effect. Returns the replicas' reason instead if they rejected the operation and nothing was
    /// changed.
    #[boxed]
    pub async fn resolve(
        &self,
        row: &RowKey,
        operation: PaxosOperation,
    ) -> Result<PaxosReceipt, ReplicationError> {
        self.resolve_among(row, operation, Voters::All).await
    }

    pub(super) async fn resolve_among(
        &self,
        row: &RowKey,
        operation: PaxosOperation,
        voters: Voters,
    ) -> Result<PaxosReceipt, ReplicationError> {
        self.context.check_clock()?;
        let deadline = self.deadline();
        let row_lock = self.paxos_state.row_lock(row);
        let may_share = row.table == TableId::Registers
            && voters == Voters::All
            && is_batchable(&operation.wanted);
        let row_guard = match may_share {
            true => row_lock.try_lock_owned().ok().filter(|_| !self.is_contended(row)),
            false => match Arc::clone(&row_lock).try_lock_owned() {
                Ok(guard) => Some(guard),
                Err(_) => timeout_at(&*self.context.clock, deadline, row_lock.lock_owned()).await,
            },
        };
        let resolved = match row_guard {
            Some(_row_guard) => {
                let turn = match self.is_contended(row) {
                    true => self.acquire_turn(row, operation.n).await,
                    false => None,
                };
                self.run_locked(row, operation, LockedRun { deadline, turn, voters }).await
            }
            None if may_share => Box::pin(self.resolve_in_batch(row, operation)).await,
            None => return Err(busy_error()),
        };
        let outcome = match &resolved {
            Ok(PaxosReceipt { resolution: Resolution::Mismatch(_), .. }) => "mismatch",
            Ok(_) => "done",
            Err(ReplicationError::Unavailable { outcome: Certainty::Unknown, .. }) => "unknown",
            Err(_) => "none",
        };
        OPERATIONS.with_label_values(&[outcome]).inc();
        resolved
    }

    /// Runs an operation while the caller holds the row lock. An operation that certainly had no
    /// effect is repeated as a new operation if that can help.
    pub(super) async fn run_locked(
        &self,
        row: &RowKey,
        operation: PaxosOperation,
        mut run: LockedRun,
    ) -> Result<PaxosReceipt, ReplicationError> {
        let deadline = run.deadline;
        let mut number = self.replica.voter_state().voting();
        let mut retry = self.new_retry_state();
        let mut offer_use = OfferUse::Unused;
        // A repetition needs enough time to finish, or its outcome would be unknown.
        let has_time = || deadline_in(&*self.context.clock, self.timeouts.answer / 2) < deadline;
        loop {
            let before = offer_use;
            let resolved =
                self.resolve_locked(row, operation.clone(), &mut run, &mut offer_use).await;
            let voting = self.replica.voter_state().voting();
            let may_retry = match &resolved {
                Err(ReplicationError::Overtaken) => row.table.is_index() && has_time(),
                // A lost offer must not fail a request, because a lost `Prepare` would not.
                Err(ReplicationError::Unavailable { outcome: Certainty::None, .. })
                    if offer_use != before && has_time() =>
                {
                    true
                }
                // The voter configuration or the replica set may have changed.
                Err(ReplicationError::Unavailable { outcome: Certainty::None, .. }) => {
                    voting > number || self.should_retry(&mut retry).await
                }
                _ => false,
            };
            if !may_retry {
                return resolved.map_err(|error| self.blame_abstentions(error, row, operation.n));
            }
            number = voting;
        }
    }

    /// Returns how many of `replicas` can vote, and a failure for each of the others.
    pub(super) fn abstentions(&self, replicas: &[NodeId]) -> (usize, ReplicaFailures) {
        let (mut voters, mut failures) = (replicas.len(), ReplicaFailures::default());
        for &node in replicas.iter().filter(|node| !self.paxos_state.can_all_vote(&[**node])) {
            voters -= 1;
            let reason = "the replica cannot vote until it has recovered".to_owned();
            failures.push(node, FailureCause::Rejected(reason));
        }
        (voters, failures)
    }

    /// Corrects the error of a client's operation that did not lose a race but lacked voters.
    fn blame_abstentions(
        &self,
        error: ReplicationError,
        row: &RowKey,
        n: usize,
    ) -> ReplicationError {
        if !matches!(error, ReplicationError::Overtaken) || !row.table.is_index() {
            return error;
        }
        let Ok(plan) = ReplicaPlan::for_row(&self.layout, row, n, Level::Strong) else {
            return error;
        };
        let ((answered, failures), needed) = (self.abstentions(&plan.owners), plan.writes());
        if answered >= needed {
            return error;
        }
        let causes = failures.render(&self.peers.names());
        let reason = format!("partition {}: {causes}", plan.partition.as_u32());
        ReplicationError::Unavailable { answered, needed, outcome: Certainty::None, reason }
    }

    /// Returns the plan of a rewrite among the previous replicas, if this node alone is joining the
    /// replicas of `row`.
    pub(in crate::tables) fn plan_before_join(
        &self,
        row: &RowKey,
        n: usize,
    ) -> Option<ReplicaPlan> {
        let (layout, status) = (self.layout.current()?, self.replica.local_status());
        let plan = ReplicaPlan::for_row_in(&layout, row, n, Level::Strong).ok()?;
        // A wiped replica may have voted in this epoch.
        let has_never_counted = status.catch_up.joining(plan.partition)
            == Some(plan.replica_set.epoch())
            && status.rebuilt.has(plan.partition);
        if !has_never_counted || !row.table.is_index() {
            return None;
        }
        let assignments = ReplicaAssignments::of(&layout, plan.partition, n);
        let owners = assignments.previous_voters(self.context.node)?.into_iter().collect();
        Some(ReplicaPlan { owners, ..plan })
    }

    /// Returns the nodes that receive the requests of an operation among `voters`.
    fn plan_among(
        &self,
        row: &RowKey,
        n: usize,
        voters: Voters,
    ) -> Result<ReplicaPlan, ReplicationError> {
        let plan = ReplicaPlan::for_row(&self.layout, row, n, Level::Strong)?;
        Ok(match voters {
            Voters::All | Voters::WithoutSpare => plan,
            Voters::SurvivingHalf => self.surviving_half(row.table, &plan).unwrap_or(plan),
            Voters::Previous => self.plan_before_join(row, n).unwrap_or(plan),
        })
    }

    /// Returns the voters of an operation on the replicas of `plan`.
    pub(super) fn voter_config(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        voters: Voters,
    ) -> VoterConfig {
        let mut nodes: BTreeSet<NodeId> = plan.owners.iter().copied().collect();
        if voters == Voters::WithoutSpare
            && row.table.is_index()
            && let Some(layout) = self.layout.for_requests()
        {
            let assignments = ReplicaAssignments::of(&layout, plan.partition, plan.n.into());
            // The layout may have changed since the plan was made.
            let is_planned = assignments.epoch == plan.replica_set.epoch()
                && *assignments.voter_config().members() == nodes;
            if let Some(spare) = assignments.spare_voter().filter(|_| is_planned) {
                nodes.remove(&spare);
            }
        }
        let config = VoterConfig::new(self.replica.voter_state().voting(), nodes);
        if row.table.is_index() && self.spans_servers(plan) {
            config.without_half_reads()
        } else {
            config
        }
    }

    /// Returns whether the replicas are not all disks of one server. Unlike the number of servers in
    /// the layout, this also rules out rule 16 for a gateway that still has an older layout.
    fn spans_servers(&self, plan: &ReplicaPlan) -> bool {
        let Some(layout) = self.layout.for_requests() else { return false };
        let mut servers = plan.owners.iter().filter_map(|it| Some(layout.member(*it)?.server()));
        servers.next().is_some_and(|first| first.is_none() || servers.any(|it| it != first))
    }

    async fn resolve_locked(
        &self,
        row: &RowKey,
        request: PaxosOperation,
        run: &mut LockedRun,
        offer_use: &mut OfferUse,
    ) -> Result<PaxosReceipt, ReplicationError> {
        let plan = self.plan_among(row, request.n, run.voters)?;
        let schema = Arc::clone(self.replica.schema(row.table)?);
        let electorate = self.voter_config(&plan, row, run.voters);
        let operation_id = OperationId::from_bytes(self.context.entropy.next_id());
        let intent = request.wanted.intent(&schema);
        let operation_id = labelled(operation_id, intent.kind(), request.era);
        let proposer = Proposer::new(ProductionRules, operation_id, intent, Arc::new(electorate));
        let mut driver = ProposerDriver {
            coordinator: self.clone(),
            schema,
            plan,
            row: row.clone(),
            operation: request,
            proposer,
            responses: FutureSet::new(),
            request_number: 0,
            last_ballot_time: self.paxos_state.latest(row),
            until: run.deadline,
            is_preparing: false,
            sent: None,
            own_record: None,
            accepted: BTreeSet::new(),
            voting: BTreeMap::new(),
            blind_ballot: None,
            inquiries: 0,
            watch: CatchUpWatch::default(),
            restarts: 0,
            strong_era: 0,
            withdrawal_rounds: 0,
            was_reassigned: false,
            objection: None,
            objectors: BTreeSet::new(),
            objections: ReplicaFailures::default(),
            reasons: ReplicaFailures::default(),
            newer_config: None,
            rival: None,
            was_preempted: false,
            offer: None,
            offer_use: *offer_use,
        };
        let outcome = driver.run(run.deadline, &mut run.turn).await?;
        if std::mem::replace(offer_use, driver.offer_use) != driver.offer_use {
            driver.count_offer(&outcome);
        }
        self.paxos_state.record_latest(row, driver.last_ballot_time, self.context.now());
        if let Some(newer_config) = driver.newer_config {
            // A replica already votes in the newer configuration, so all members know its number.
            // This node must adopt it, or all its future rounds would be rejected. The outcome
            // of this operation stands even if the local disk has failed.
            let follow = Box::pin(self.replica.voter_state().follow(newer_config));
            if let Some(Err(error)) =
                timeout_at(&*self.context.clock, self.deadline(), follow).await
            {
                log::debug!(%error, "failed to adopt a newer voter configuration");
            }
        }
        driver.finish(outcome)
    }
}
