//! The fresh evidence about disks and links that `quorate node ok-to-stop` requires.
//!
//! A health finding appears only after a fault has lasted for a while. The stop check cannot wait
//! for that, so each remaining member syncs its disks and pings its peers during the check.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::admin_api::StopObstacle;
use crate::backend::LocalNode;
use quorate_base::ring::Layout;
use quorate_base::types::{NodeId, SortedMap};

use super::health::node_checks::abbreviated_list;
use super::stop_check::obstacle;

/// The result of a fresh test of a node's disks and links.
#[derive(Clone, Serialize, Deserialize)]
pub struct SelfCheck {
    /// Whether every disk completed a sync in time.
    pub do_disks_respond: bool,
    /// Whether the node has looked for missing and truncated files since its start.
    pub are_files_checked: bool,
    /// The peers that are up, but did not respond.
    pub unreachable: BTreeSet<NodeId>,
}

/// The reason why a query has no response.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// Gossip reports the node as down.
    #[error("the node is down")]
    Down,
    /// The call failed for this reason.
    #[error("{0}")]
    Failed(String),
}

/// The results of the tests of the remaining members.
#[derive(Default)]
pub(super) struct StopEvidence {
    /// The members that are up, but did not respond.
    pub(super) silent: BTreeSet<NodeId>,
    /// The members with a disk that did not respond.
    pub(super) hung: BTreeSet<NodeId>,
    /// The members that may have damaged files of which they do not know yet.
    unchecked: BTreeSet<NodeId>,
    /// Each set of unreachable peers, with the members that reported it.
    unreachable: SortedMap<BTreeSet<NodeId>, BTreeSet<NodeId>>,
}

impl dyn LocalNode {
    /// Tests the disks and links of all members other than `stopping`.
    pub(super) async fn stop_evidence(&self, stopping: &BTreeSet<NodeId>) -> StopEvidence {
        let layout = self.membership.holder().current();
        let members: BTreeSet<NodeId> =
            layout.iter().flat_map(|it| it.members()).map(|it| it.node).collect();
        let remaining = &members - stopping;
        let checks = remaining.iter().map(|it| self.check_member(*it));
        let (checks, mut evidence) = (join_all(checks).await, StopEvidence::default());
        for (&node, check) in remaining.iter().zip(checks) {
            match check {
                Ok(check) => {
                    evidence.hung.extend((!check.do_disks_respond).then_some(node));
                    evidence.unchecked.extend((!check.are_files_checked).then_some(node));
                    let peers = &check.unreachable & &remaining;
                    evidence.unreachable.entry(peers).or_default().insert(node);
                }
                Err(QueryError::Down) => {}
                Err(QueryError::Failed(_)) => evidence.silent.extend([node]),
            }
        }
        evidence
    }

    /// Returns an obstacle if a remaining member would reach too few replicas as a gateway. Without
    /// `stopping` and `absent`, the cluster as a whole must still have its quorums.
    pub(super) fn link_obstacle(
        &self,
        layout: &Layout,
        (stopping, absent): (&BTreeSet<NodeId>, &BTreeSet<NodeId>),
        evidence: &StopEvidence,
        ignored: &[String],
    ) -> Option<StopObstacle> {
        evidence.unreachable.iter().find_map(|(peers, gateways)| {
            if peers.is_subset(absent) {
                return None;
            }
            let lost = self.quorum_obstacles(layout, stopping, &(absent | peers), ignored).pop()?;
            let [from, to] = [gateways, peers].map(|it| abbreviated_list(&self.sorted_names(it)));
            let summary = format!("{from} cannot reach {to}, so {}", lost.summary);
            let next = "repair the network between these nodes; see 'quorate node links'";
            Some(StopObstacle { buckets: lost.buckets, ..obstacle("LINK_BROKEN", summary, next) })
        })
    }

    /// Returns an obstacle while a remaining member is still checking its files.
    pub(super) fn unchecked_obstacle(&self, evidence: &StopEvidence) -> Option<StopObstacle> {
        (!evidence.unchecked.is_empty()).then(|| {
            let names = abbreviated_list(&self.sorted_names(&evidence.unchecked));
            let summary =
                format!("the segment files of {names} are still being checked after a start");
            obstacle("NOT_VERIFIED", summary, "repeat this command with --wait")
        })
    }

    /// Returns the obstacle that explains why members that are up count as down.
    pub(super) fn hung_obstacle(&self, evidence: &StopEvidence) -> Option<StopObstacle> {
        (!evidence.hung.is_empty()).then(|| {
            let names = abbreviated_list(&self.sorted_names(&evidence.hung));
            let next = "check the disks and the kernel log there; 'quorate status' names the disk";
            obstacle("DISK_HUNG", format!("a disk does not respond on {names}"), next)
        })
    }
}
