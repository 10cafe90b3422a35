//! The rebalance driver. One member at a time computes and proposes the steps toward the target
//! layout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::consensus::majority;
use quorate_base::env::{NextStep, Step, Worker, log};
use quorate_base::reconfiguration::{
    MoveProgress, StepInput, StepLimits, VoterCandidates, advance_within,
};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_cluster::tables::ReplicaSet;

use super::catch_up::is_rebalancing;
use super::proposal::TopologyError;
use super::service::{DEFAULT_REPLICATION_FACTOR, Topology};

/// The polling interval of the driving member during a rebalance.
const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// The polling interval of all other members during a rebalance.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns whether `partition` has a bare majority because a replica that it keeps is down or has a
/// stalled disk.
///
/// A joining replica does not count, so a join could cost that majority. The join might then never
/// finish, because it needs a majority to resolve an interrupted write. The replacement of a member
/// that is abandoned or out is never delayed.
fn must_delay_join(layout: &Layout, partition: Partition, responding: &BTreeSet<NodeId>) -> bool {
    let (rebalance, list) = (layout.rebalance(), ReplicaSet::of(layout, partition));
    let replicas = list.owners(DEFAULT_REPLICATION_FACTOR);
    let down = || replicas.iter().filter(|node| !responding.contains(*node));
    let stays = |node: &NodeId| {
        ReplicaSet::of(layout.target(), partition).owners(DEFAULT_REPLICATION_FACTOR).contains(node)
    };
    replicas.len() - down().count() == majority(replicas.len())
        && down().any(stays)
        && !down().any(|node| rebalance.lost.contains(node) || rebalance.is_out(*node))
        && layout.absences().sole_holders_of(partition).next().is_none()
}

impl Topology {
    pub(super) fn driver_worker(&self) -> Worker {
        let step: Step<Self> = |topology| topology.run_driver().map(Some).boxed();
        Worker::new("moves", NextStep::now(), self.clone(), step)
    }

    async fn run_driver(&self) -> NextStep {
        let next = NextStep::called(&self.layout_changed[3]);
        let Ok(layout) = self.coordinator.layout() else { return next.within(IDLE_INTERVAL) };
        self.record_layout_version(&layout);
        if !is_rebalancing(&layout) {
            let recovered = self.recover_undistributed_layout(&layout).await;
            if self.has_returned_leaver(&layout) && self.driving_member(&layout) == Some(self.me())
            {
                // No plan waits for the handoff by this member, but tombstone purges do.
                return NextStep::after(STANDBY_INTERVAL).with_error_of(&self.step(&layout).await);
            }
            return next.within(IDLE_INTERVAL).unless_idle().with_error_of(&recovered);
        }
        if self.driving_member(&layout) != Some(self.me()) {
            return next.within(STANDBY_INTERVAL);
        }
        let result = self.step(&layout).await;
        match &result {
            Ok(true) | Err(TopologyError::Overtaken) => NextStep::after(STEP_INTERVAL / 4),
            Ok(false) => NextStep::after(STEP_INTERVAL),
            Err(error) => {
                log::debug!(%error, "failed to decide the next layout; will retry");
                NextStep::after(STANDBY_INTERVAL).with_error_of(&result)
            }
        }
    }

    /// Returns the member that drives the rebalance: the first metadata voter that is up and has a
    /// writable disk.
    pub(super) fn driving_member(&self, layout: &Layout) -> Option<NodeId> {
        let mut voters = layout.voters().nodes.into_iter();
        voters.find(|node| self.is_up(*node) && self.takes_writes(*node))
    }

    /// Proposes the next step. Returns false if no step is possible now.
    async fn step(&self, layout: &Layout) -> Result<bool, TopologyError> {
        let responses = self.query_members(layout).await;
        if let Some(next) =
            self.with_updated_sole_holders(layout, |node| responses.contains_key(&node))?
        {
            return self.propose(layout, next).await.map(|_| true);
        }
        let length_min = self.list_length_min(layout, &responses);
        let is_layout_spreading = responses.values().any(|response| response.progress.is_none());
        let responding: BTreeSet<NodeId> = responses.keys().copied().collect();
        let storing = responses.iter().filter(|(_, response)| !response.is_stalled);
        let storing: BTreeSet<NodeId> = storing.map(|(node, _)| *node).collect();
        let reports =
            responses.into_iter().filter_map(|(node, response)| Some((node, response.progress?)));
        let mut reports: BTreeMap<NodeId, MoveProgress> = reports.collect();
        // One slow commit must not make a bare majority look lost, which would end the delay.
        let is_delayed = |partition| {
            [&responding, &storing].iter().any(|it| must_delay_join(layout, partition, it))
        };
        for report in reports.values_mut() {
            report.learned.retain(|partition| !is_delayed(*partition));
        }
        let (replication_factors, nonce) = (self.replication_factors(), self.layout_nonce());
        let input = StepInput { told: &reports, copies: &replication_factors, nonce };
        let limits = StepLimits {
            length_min,
            voters_min: self.widest_bucket(),
            sources: self.source_rule(layout),
        };
        let Some(next) = advance_within(layout, &input, limits) else {
            return Ok(false);
        };
        // A member that has not received this layout yet seems down, which would end the plan
        // before that member can become a voter.
        if next.rebalance.goal.is_none() && is_layout_spreading && self.can_improve_voters(layout) {
            return Ok(false);
        }
        self.propose_layout(layout, next).await?;
        Ok(true)
    }

    /// Returns the highest replication factor of a bucket.
    fn widest_bucket(&self) -> usize {
        self.registry.buckets().iter().map(|bucket| usize::from(bucket.n)).max().unwrap_or(0)
    }

    /// Returns the members that may be metadata voters.
    #[must_use]
    pub fn voter_candidates<'a>(&self, layout: &'a Layout) -> VoterCandidates<'a> {
        VoterCandidates::of(layout, self.widest_bucket())
    }

    /// Generates the random nonce that distinguishes layouts with the same version number. It is
    /// never zero, because zero marks a first layout.
    pub(super) fn layout_nonce(&self) -> u32 {
        let random = self.coordinator.context().entropy.next_u64();
        u32::try_from(random >> 32).unwrap_or(u32::MAX).max(1)
    }
}
