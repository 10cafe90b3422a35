//! The topology service: state shared by the rebalance workers, and the RPCs that report progress
//! between members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_base::consensus::majority;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Worker, deadline_in, log};
use quorate_base::reconfiguration::Reencoder;
use quorate_base::reconfiguration::{MoveProgress, ReplicaAssignments};
use quorate_base::ring::{Epoch, Layout, LayoutVersion, Partition, Reassignment};
use quorate_base::types::{NodeId, SortedMap};
use quorate_blob::Blobs;
use quorate_cluster::membership::Membership;
use quorate_cluster::tables::{Coordinator, Hints, Repair};
use quorate_network::net::{HandlerError, Message, ServiceId};
use quorate_registry::Registry;

use super::handoff::{CompletedSweep, HandoffState};
use super::healing::{Healer, VoterView};
use super::report::TransferProgress;
use super::splitter::SplitSize;
use super::uncounted::UncountedReplicas;

/// The RPC service ID for rebalance progress requests.
pub const TOPOLOGY_SERVICE: ServiceId = ServiceId(10);

/// The default replication factor of a bucket.
pub(super) const DEFAULT_REPLICATION_FACTOR: usize = 3;

/// The timeout of a progress request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A request between members.
#[derive(Debug, Serialize, Deserialize)]
enum TopologyRequest {
    /// Requests the node's progress as of this layout version.
    #[serde(rename = "Tell")]
    GetProgress { version: LayoutVersion },
    /// Requests the partitions in which the node's replica does not count toward quorums.
    Uncounted,
    /// Requests the node's view of the members that are down.
    View,
}

#[derive(Debug, Serialize, Deserialize)]
enum TopologyResponse {
    #[serde(rename = "Told")]
    Progress {
        #[serde(rename = "told")]
        progress: MoveProgress,
        transfer: TransferProgress,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_stalled: bool,
    },
    /// The node has a different active layout version. Its progress is only for display.
    #[serde(rename = "Elsewhere")]
    OtherLayout {
        version: LayoutVersion,
        transfer: TransferProgress,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_stalled: bool,
    },
    Uncounted {
        partitions: BTreeSet<Partition>,
    },
    View {
        view: VoterView,
    },
}

/// A member's response to a progress request.
pub(super) struct MemberProgress {
    /// The progress, or `None` if the member has a different layout version than requested.
    pub(super) progress: Option<MoveProgress>,
    pub(super) transfer: TransferProgress,
    /// Whether the member's disk does not finish its commits.
    pub(super) is_stalled: bool,
}

/// This node's in-memory rebalance state. All of it can be rebuilt after a restart.
#[derive(Default)]
pub(super) struct RebalanceState {
    /// The partitions that this node will gain and has copied at least once.
    pub(super) copied_once: BTreeSet<Partition>,
    /// The partitions that this node will gain, with the time at which each was last fully copied.
    pub(super) precopied: BTreeMap<Partition, quorate_base::env::Monotonic>,
    /// Assigned partitions, with the epoch in which this node merged the rows of the previous
    /// replicas.
    pub(super) settled: BTreeMap<Partition, Epoch>,
    /// The handoff state of partitions that this node has left.
    pub(super) handoffs: BTreeMap<Partition, HandoffState>,
    /// The last sweep that found no non-owned rows.
    pub(super) swept: Option<CompletedSweep>,
    /// A human-readable reason for each partition that is waiting.
    pub(super) wait_reasons: BTreeMap<Partition, String>,
    /// The time at which each unfinished join was first seen.
    pub(super) joining_since: BTreeMap<(Partition, Epoch), quorate_base::env::Monotonic>,
    /// The number of shards beyond which buckets share ranges, if it is not the default.
    pub(super) sharing_threshold: Option<usize>,
    /// The responses to the last survey of uncounted replicas.
    pub(super) uncounted: UncountedReplicas,
    /// The current layout version, and when it was first seen.
    pub(super) last_step: Option<(LayoutVersion, quorate_base::env::Monotonic)>,
}

/// The service that runs this node's part of membership changes. Cloning is cheap.
#[derive(Clone)]
pub struct Topology {
    pub(super) coordinator: Coordinator,
    pub(super) registry: Registry,
    pub(super) blobs: Blobs,
    pub(super) repair: Arc<Repair>,
    pub(super) hints: Arc<Hints>,
    pub(super) membership: Arc<Membership>,
    pub(super) state: Arc<Mutex<RebalanceState>>,
    /// The lock for copying rows to this node. Each copy task acquires it in shared mode before the
    /// task reads the layout. Acquiring the lock exclusively guarantees that no more rows arrive
    /// for an earlier layout.
    pub(super) copying: Arc<RwLock<()>>,
    /// The size at which this node splits index shards and ranges.
    pub(super) split_size: Arc<SplitSize>,
    /// One notifier per worker, signalled when the active layout changes.
    pub(super) layout_changed: [Arc<Notify>; 4],
    /// The job that a membership change waits for before it shortens the preference lists.
    pub(super) reencoder: Arc<OnceLock<Arc<dyn Reencoder>>>,
    pub(super) healer: Arc<Healer>,
}

impl Topology {
    /// Creates the service from the node's other components.
    #[must_use]
    pub fn new(
        registry: &Registry,
        blobs: &Blobs,
        repair: &Arc<Repair>,
        hints: &Arc<Hints>,
        membership: &Arc<Membership>,
    ) -> Self {
        let (state, copying, layout_changed) = <_>::default();
        Self {
            coordinator: blobs.coordinator().clone(),
            registry: registry.clone(),
            blobs: blobs.clone(),
            repair: Arc::clone(repair),
            hints: Arc::clone(hints),
            membership: Arc::clone(membership),
            state,
            copying,
            split_size: Arc::default(),
            layout_changed,
            reencoder: Arc::default(),
            healer: Arc::default(),
        }
    }

    /// Returns the background workers.
    #[must_use]
    pub fn workers(&self) -> [Worker; 4] {
        [self.catch_up_worker(), self.precopy_worker(), self.handoff_worker(), self.driver_worker()]
    }

    /// Wakes the workers after the active layout has changed.
    pub fn heed_layout(&self) {
        self.layout_changed.iter().for_each(|layout_changed| layout_changed.notify_one());
    }

    pub(super) fn me(&self) -> NodeId {
        self.coordinator.context().node
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.coordinator.is_live(node)
    }

    /// Returns false if a member's disk is known to reject writes.
    pub(super) fn takes_writes(&self, node: NodeId) -> bool {
        match node == self.me() {
            true => {
                self.coordinator.replica().rows().stopped().is_none()
                    && self.coordinator.peers().takes_writes(node)
            }
            false => self.coordinator.peers().takes_writes(node),
        }
    }

    /// Synchronizes the registry with a majority of the metadata voters. Returns whether this node
    /// then knows every bucket that was created before the call.
    pub(super) async fn knows_all_buckets(&self, layout: &Layout) -> bool {
        let voters = layout.voters().nodes;
        let mut missing = majority(voters.len());
        for voter in voters {
            if missing > 0
                && self.is_up(voter)
                && (voter == self.me() || self.registry.agrees_with(voter).await.unwrap_or(false))
            {
                missing -= 1;
            }
        }
        missing == 0 && self.registry.are_buckets_decided().await
    }

    /// Returns the replication factors in use. Deleted buckets are included, because their
    /// tombstones remain.
    pub(super) fn replication_factors(&self) -> BTreeSet<usize> {
        let used = self.registry.copies_ever().into_iter().map(usize::from);
        used.chain([DEFAULT_REPLICATION_FACTOR]).filter(|factor| *factor > 0).collect()
    }

    /// Collects the progress of all live members as of `layout`.
    pub(super) async fn query_members(&self, layout: &Layout) -> SortedMap<NodeId, MemberProgress> {
        self.query_nodes(layout, layout.members().iter().map(|member| member.node)).await
    }

    /// Collects the progress of those `nodes` that are up.
    pub(super) async fn query_nodes(
        &self,
        layout: &Layout,
        nodes: impl Iterator<Item = NodeId>,
    ) -> SortedMap<NodeId, MemberProgress> {
        let up = nodes.filter(|node| self.is_up(*node));
        let queries =
            up.map(|node| async move { Some((node, self.query_progress(node, layout).await?)) });
        join_all(queries).await.into_iter().flatten().collect()
    }

    async fn query_progress(&self, node: NodeId, layout: &Layout) -> Option<MemberProgress> {
        if node == self.me() {
            let is_stalled = self.coordinator.is_disk_stalled().await;
            let (progress, transfer) = self.local_progress(layout);
            return Some(MemberProgress { progress: Some(progress), transfer, is_stalled });
        }
        match self.call(node, &TopologyRequest::GetProgress { version: layout.version() }).await? {
            TopologyResponse::Progress { progress, transfer, is_stalled } => {
                Some(MemberProgress { progress: Some(progress), transfer, is_stalled })
            }
            TopologyResponse::OtherLayout { version, transfer, is_stalled } => {
                log::debug!(%node, %version, "a member reported a different layout version");
                Some(MemberProgress { progress: None, transfer, is_stalled })
            }
            TopologyResponse::Uncounted { .. } | TopologyResponse::View { .. } => None,
        }
    }

    /// Returns the partitions in which a node's replica does not count toward quorums, or `None` if
    /// the node does not respond.
    pub(super) async fn query_uncounted(
        &self,
        node: NodeId,
        layout: &Layout,
    ) -> Option<BTreeSet<Partition>> {
        if node == self.me() {
            return Some(self.own_uncounted(layout));
        }
        match self.call(node, &TopologyRequest::Uncounted).await? {
            TopologyResponse::Uncounted { partitions } => Some(partitions),
            _ => None,
        }
    }

    /// Returns a voter's view of the members that are down, or `None` if it does not respond.
    pub(super) async fn query_view(&self, node: NodeId, layout: &Layout) -> Option<VoterView> {
        if node == self.me() {
            return Some(self.own_view(layout));
        }
        match self.call(node, &TopologyRequest::View).await? {
            TopologyResponse::View { view } => Some(view),
            _ => None,
        }
    }

    async fn call(
        &self,
        node: NodeId,
        topology_request: &TopologyRequest,
    ) -> Option<TopologyResponse> {
        let request = encode_message(topology_request).ok()?;
        let deadline = deadline_in(&*self.coordinator.context().clock, REQUEST_TIMEOUT);
        let transport = self.coordinator.transport();
        let response =
            transport.call(node, TOPOLOGY_SERVICE, Message::from(request), deadline).await;
        decode_message::<TopologyResponse>(&response.ok()?.body).ok()
    }

    /// Handles a request from another member.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or served.
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let topology_request = decode_message::<TopologyRequest>(&request.body);
        let layout =
            || self.coordinator.layout().map_err(|error| HandlerError::Refused(error.to_string()));
        let reply = match topology_request
            .map_err(|error| HandlerError::Refused(error.to_string()))?
        {
            TopologyRequest::GetProgress { version } => self.progress_reply(version).await,
            TopologyRequest::Uncounted => {
                TopologyResponse::Uncounted { partitions: self.own_uncounted(&*layout()?) }
            }
            TopologyRequest::View => TopologyResponse::View { view: self.own_view(&*layout()?) },
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }

    async fn progress_reply(&self, version: LayoutVersion) -> TopologyResponse {
        let is_stalled = self.coordinator.is_disk_stalled().await;
        let own = self.membership.holder().current();
        let (progress, transfer) =
            own.as_ref().map(|own| self.local_progress(own)).unwrap_or_default();
        match own.map_or(LayoutVersion(0), |own| own.version()) {
            own if own == version => TopologyResponse::Progress { progress, transfer, is_stalled },
            own => {
                self.membership.holder().hear(version);
                TopologyResponse::OtherLayout { version: own, transfer, is_stalled }
            }
        }
    }

    /// Returns this node's progress, for the rebalance driver and for operators.
    pub(super) fn local_progress(&self, layout: &Layout) -> (MoveProgress, TransferProgress) {
        let (me, replication_factors) = (self.me(), self.replication_factors());
        let assignments = &self.coordinator.replica().local_status().catch_up;
        // A rebuild may need an abandoned replica, so a plan that abandons nodes cannot wait for it.
        let rebuilt = &self.coordinator.replica().local_status().rebuilt;
        let is_intact = |partition| rebuilt.has(partition) || !layout.rebalance().lost.is_empty();
        let decides = layout.voters().nodes.contains(&me) && !self.is_voter_behind(layout);
        let state = self.state.lock();
        let mut progress = MoveProgress {
            learned: state.precopied.keys().copied().collect(),
            decides,
            is_idle: self.hints.stats().values().all(|stats| stats.rows == 0)
                && self.is_swept(layout, state.swept),
            ..MoveProgress::default()
        };
        let reassignments = layout.rebalance().reassignments.iter();
        for (&partition, reassignment) in
            reassignments.filter(|(_, reassignment)| !Reassignment::is_over(reassignment))
        {
            if assignments.joining(partition).is_none() && is_intact(partition) {
                progress.counting.insert(partition);
            }
            let needs_settling = replication_factors
                .iter()
                .any(|n| ReplicaAssignments::of(layout, partition, *n).needs_settling());
            if !needs_settling || state.settled.get(&partition) == Some(&reassignment.epoch) {
                progress.settled.insert(partition);
            }
            if state
                .handoffs
                .get(&partition)
                .is_some_and(|handoff| handoff.is_done(reassignment.epoch))
            {
                progress.emptied.insert(partition);
            }
        }
        let transfer = self.local_transfer(layout, &state, &replication_factors);
        (progress, transfer)
    }
}
