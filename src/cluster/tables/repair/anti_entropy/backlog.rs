//! The repair that must finish before nodes may stop.
//!
//! A replica that has returned counts toward quorums at once, but it lacks the object data that was
//! written during its outage. One successful round after its return settles that. Later writes do
//! not reopen the question, so the backlog also empties under continuous load.
//!
//! # Failure handling
//! - *A node was cut off and did not restart.* The driver of each partition saw it return.
//! - *A node restarted unnoticed.* The verification must
//!   also be later than the start of every replica. If it is not, the check requests a round.
//! - *A driver has not noticed the return yet.* It disagrees about which members are down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::replica_set::ReplicaSet;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;

use super::inventory::NodeReport;
use super::message::{OperatorCommand, RepairOperation};
use super::service::{PartitionScope, Repair};

/// The maximum number of rounds that one check or comparison requests.
pub(super) const ROUND_REQUESTS_MAX: usize = 64;

const ROUND_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The outages that one node's scheduler has observed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OutageReport {
    /// The members that are down.
    down: BTreeSet<NodeId>,
    /// The partitions that the node drives, and has not verified since a replica returned.
    unverified: Vec<Partition>,
    /// Those of them whose last full verification predates a return that the node saw.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) outdated: Vec<Partition>,
}

/// The unfinished repair in the partitions of some nodes.
#[derive(Debug, Default)]
pub struct RepairBacklog {
    /// The live members that did not respond, or that disagree about which members are down.
    pub uncertain: BTreeSet<NodeId>,
    /// The number of partitions that have not been verified since a replica returned.
    pub unverified: u64,
    /// The other replicas that lack object data.
    pub lacking_data: BTreeSet<NodeId>,
    /// Whether repair is paused on any node.
    pub is_paused: bool,
}

impl Repair {
    pub(super) fn outage_report(&self, layout: &Layout) -> OutageReport {
        let mut unverified: Vec<Partition> = self.driven_partitions(layout).collect();
        let (factor, schedule) = (self.max_replication_factor(), self.schedule.lock());
        unverified.retain(|partition| schedule.had_outage(*partition));
        let is_outdated = |partition: &Partition| {
            let replica_set = ReplicaSet::of(layout, *partition);
            let returned =
                replica_set.owners(factor).iter().filter_map(|it| schedule.returned.get(it));
            self.verifications.inspect(*partition, |state| state?.full) < returned.max().copied()
        };
        let outdated = unverified.iter().copied().filter(is_outdated).collect();
        OutageReport { down: schedule.down.clone(), unverified, outdated }
    }

    /// Asks all live members for the unfinished repair in the partitions of `nodes`.
    ///
    /// # Errors
    /// Returns the errors of [`Repair::inventory`].
    #[boxed]
    pub async fn backlog(
        &self,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<RepairBacklog, ReplicationError> {
        let (layout, factor) = (self.coordinator.layout()?, self.max_replication_factor());
        let reports = self.gather_reports(&layout, OperatorCommand::Tell).await?;
        let affected: BTreeSet<Partition> = nodes
            .iter()
            .flat_map(|node| ReplicaSet::partitions_of(&layout, *node, factor))
            .collect();
        let mut backlog = RepairBacklog {
            uncertain: self.uncertain_members(&layout, &reports),
            ..<_>::default()
        };
        let mut unverified = BTreeSet::new();
        for (node, report) in &reports {
            backlog.is_paused |= report.repair.paused;
            unverified.extend(report.outages.unverified.iter().copied());
            let lacks_data =
                report.partitions.iter().any(|it| it.5 > 0 && affected.contains(&it.0));
            backlog.lacking_data.extend((lacks_data && !nodes.contains(node)).then_some(*node));
        }
        let inventory = self.assemble_inventory(&layout, reports);
        let mut unscheduled: Vec<Partition> = Vec::new();
        for state in inventory.partitions.iter().filter(|it| it.fully_proven_at.is_none()) {
            // While a replica is down, a verification can cover only the others.
            let replicas = ReplicaSet::of(&layout, state.partition);
            let live = || replicas.owners(factor).iter().filter_map(|it| inventory.nodes.get(it));
            if usize::from(state.copies) < live().count()
                || state.proven_at < live().map(|it| it.awake_since).max()
            {
                unscheduled.extend(unverified.insert(state.partition).then_some(state.partition));
            }
        }
        unscheduled.retain(|partition| affected.contains(partition));
        unscheduled.truncate(ROUND_REQUESTS_MAX);
        // The next check repeats a failed request.
        join_all(unscheduled.into_iter().map(|it| self.request_round(&layout, it))).await;
        backlog.unverified = unverified.intersection(&affected).count() as u64;
        Ok(backlog)
    }

    /// Asks the driver of a partition for an early round. Returns whether the driver has agreed.
    pub(super) async fn request_round(&self, layout: &Arc<Layout>, partition: Partition) -> bool {
        let replicas = ReplicaSet::of(layout, partition);
        let Some(driver) =
            self.coordinator.first_live(replicas.owners(self.max_replication_factor()))
        else {
            return false;
        };
        if driver == self.me() {
            self.expedite_partition(partition);
            return true;
        }
        let scope = PartitionScope { layout: Arc::clone(layout), partition };
        let request = self.call_with_timeout(
            &scope,
            driver,
            RepairOperation::Expedite,
            Bytes::new(),
            ROUND_REQUEST_TIMEOUT,
        );
        request.await.is_ok()
    }

    fn uncertain_members(
        &self,
        layout: &Layout,
        reports: &BTreeMap<NodeId, NodeReport>,
    ) -> BTreeSet<NodeId> {
        let members = layout.members().iter().map(|member| member.node);
        let (mut live, down): (BTreeSet<_>, BTreeSet<_>) = members.partition(|it| self.is_up(*it));
        let disagrees = |report: &NodeReport| report.outages.down != down;
        live.retain(|node| reports.get(node).is_none_or(disagrees));
        live
    }
}
