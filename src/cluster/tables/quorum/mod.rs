//! The quorum path, which coordinates last-write-wins requests across the replicas of a partition
//! (Dynamo §4.5). The coordinator plans a request, sends it, tallies the responses and returns the
//! result. Each write has an HLC timestamp, and the later timestamp wins.
//!
//! # Invariants
//! 1. A write is acknowledged only when it is on stable storage on as many replicas as its
//!    consistency level requires (I1).
//! 2. An uncertain outcome is reported as unknown. A replica that may have a write is never counted
//!    as not having it (I9).
//! 3. A replica assigns each write a version above every write that its quorum has seen. A write
//!    that starts after another write was acknowledged therefore supersedes it, regardless of clock
//!    skew.

pub(super) mod catch_up_watch;
mod failed_disks;
mod fanout;
mod feature_gate;
pub(super) mod inspect;
pub(super) mod level;
pub(super) mod plan;
mod read;
mod read_repair;
mod read_state;
mod replicate;
mod reserve;
pub(super) mod response_times;
mod retry;
mod revise;
pub(super) mod row_batch;
pub(super) mod row_locks;
mod scan;
mod scan_conflicts;
mod scan_fetch;
mod scan_page;
mod scan_query;
mod search;
mod serve;
mod serve_batch;
pub(super) mod stored_values;
pub(super) mod tally;
mod witnessing;
mod write;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;

use quorate_macros::boxed;

use crate::membership::{LayoutHolder, Liveness};
use quorate_base::codec::encode_message;
use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_base::ring::{Epoch, Layout, Partition};
use quorate_base::types::NodeId;
use quorate_network::net::{HandlerError, Message, PeerError, Transport, call_in_bulk, call_large};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hint_ledger::{HintLedger, HintStats};
use crate::tables::replica::local::Replica;
use crate::tables::replica::message::{
    QuorumStatus, REPLICA_SERVICE, ReplicaReply, ReplicaRequest,
};
use crate::tables::replica::node_context::NodeContext;
use plan::PeerView;

use response_times::ResponseTimes;
use retry::EpochMismatches;

pub use fanout::{Fanout, Payload, QuorumFailure, WriteResponse};
pub(super) use read::count_read;
pub use read::{HeldBy, ReadReceipt};
pub(super) use scan::RowReader;
pub use scan_query::{ScanEntry, ScanGaps, ScanPage, ScanQuery};
pub use write::{NewWrite, WriteReceipt};

/// The longest delay that [`QuorumCoordinator::unresponsive_at`] adds.
const UNRESPONSIVE_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The way in which a request reaches a replica.
#[derive(Clone, Copy, Debug)]
pub(in crate::tables) enum CallRoute {
    /// In one frame if the request and its response fit. Otherwise, as a bulk transfer.
    BySize,
    /// As a bulk transfer, so that the request runs only once even if its response is large.
    Bulk,
}

/// The timeouts of a coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The timeout for one replica's response to a read or write. The default is 10 s.
    pub answer: Duration,
    /// The delay before a read sends a hedged request to an additional replica, until response
    /// times have been measured. The default is 100 ms.
    pub hedge: Duration,
    /// The shortest delay before a sloppy write uses a fallback node for a replica that has not
    /// responded. Until response times have been measured, it is also the timeout of a preempted or
    /// declined Paxos request. The default is 250 ms.
    pub silent: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            answer: Duration::from_secs(10),
            hedge: Duration::from_millis(100),
            silent: Duration::from_millis(250),
        }
    }
}

/// The maximum number of acknowledged writes that are still waiting for their remaining replicas.
/// Each holds its record and up to 16 KiB of inline bytes.
const LATE_WRITES_MAX: usize = 2048;

/// The maximum number of concurrent read repairs.
const REPAIRS_MAX: usize = 256;

/// The coordinator for the quorum path, which also provides access to the replicas of any row. It
/// is cheap to clone.
#[derive(Clone)]
pub struct QuorumCoordinator {
    shared: Arc<CoordinatorState>,
}

impl Deref for QuorumCoordinator {
    type Target = CoordinatorState;

    fn deref(&self) -> &CoordinatorState {
        &self.shared
    }
}

/// The state that all clones of a coordinator share. It has one reference count, because every
/// request to a replica clones the coordinator.
pub struct CoordinatorState {
    pub(in crate::tables) context: Arc<NodeContext>,
    pub(in crate::tables) replica: Arc<Replica>,
    pub(in crate::tables) layout: Arc<LayoutHolder>,
    pub(in crate::tables) transport: Arc<dyn Transport>,
    pub(in crate::tables) peers: Arc<dyn PeerView>,
    pub(in crate::tables) timeouts: Timeouts,
    /// Permits for writes that wait for responses after reaching their quorum.
    pub(in crate::tables) background_permits: Arc<Semaphore>,
    /// Permits for read repairs.
    pub(in crate::tables) repair_permits: Arc<Semaphore>,
    /// The ledger of hints stored on this node.
    pub(in crate::tables) hint_ledger: Arc<HintLedger>,
    response_times: ResponseTimes,
    epoch_mismatches: Arc<EpochMismatches>,
}

/// The dependencies of a coordinator.
pub struct CoordinatorParts {
    /// The local replica.
    pub replica: Arc<Replica>,
    /// The ledger of hints stored on this node. It is also a guard of the local replica, so it can
    /// reject writes.
    pub hint_ledger: Arc<HintLedger>,
    /// The current layout.
    pub layout: Arc<LayoutHolder>,
    /// The transport to peers.
    pub transport: Arc<dyn Transport>,
    /// The liveness and latency of peers.
    pub peers: Arc<dyn PeerView>,
    /// The timeouts.
    pub timeouts: Timeouts,
}

impl QuorumCoordinator {
    /// Creates a coordinator for the quorum path.
    #[must_use]
    pub(super) fn new(parts: CoordinatorParts) -> Self {
        let CoordinatorParts { replica, hint_ledger, layout, transport, peers, timeouts } = parts;
        let context = Arc::clone(&replica.context);
        let state = CoordinatorState {
            context,
            replica,
            layout,
            transport,
            peers,
            timeouts,
            background_permits: Arc::new(Semaphore::new(LATE_WRITES_MAX)),
            repair_permits: Arc::new(Semaphore::new(REPAIRS_MAX)),
            hint_ledger,
            response_times: ResponseTimes::default(),
            epoch_mismatches: Arc::default(),
        };
        Self { shared: Arc::new(state) }
    }

    /// Returns the ledger with approximate totals of the hints stored on this node.
    #[must_use]
    pub fn hint_ledger(&self) -> &Arc<HintLedger> {
        &self.hint_ledger
    }

    /// Returns statistics on the hints that `peer` stores, or `None` if it does not respond in
    /// time.
    #[boxed]
    pub async fn hint_stats_of(&self, peer: NodeId) -> Option<BTreeMap<NodeId, HintStats>> {
        match self.call_replica(peer, &ReplicaRequest::HintStats, Bytes::new()).await {
            Ok((ReplicaReply::HintStats { owners }, _)) => Some(owners.into_iter().collect()),
            _ => None,
        }
    }

    /// Returns whether the local replica of `partition` counts toward quorums.
    pub(in crate::tables) fn quorum_status(&self, partition: Partition) -> QuorumStatus {
        self.replica.local_status().of(partition).counts
    }

    /// Returns whether this node is rebuilding `partition`.
    pub fn is_rebuilding(&self, partition: Partition) -> bool {
        self.quorum_status(partition) == QuorumStatus::Rebuilding
    }

    /// Returns the timeouts.
    #[must_use]
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    /// Returns the node context.
    #[must_use]
    pub fn context(&self) -> &Arc<NodeContext> {
        &self.context
    }

    /// Returns the local replica.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Returns the transport to peers.
    #[must_use]
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// Returns the view of peer liveness and latency.
    #[must_use]
    pub fn peers(&self) -> &Arc<dyn PeerView> {
        &self.peers
    }

    /// Returns whether `node` is this node or a peer that appears to be up.
    #[must_use]
    pub fn is_live(&self, node: NodeId) -> bool {
        node == self.context.node || self.peers.liveness(node) == Liveness::Up
    }

    /// Returns the first live node of `nodes`, which is responsible for work that only one of them
    /// should do. Liveness views can differ, so several nodes may select themselves at once.
    #[must_use]
    pub fn first_live<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Option<NodeId> {
        nodes.into_iter().copied().find(|node| self.is_live(*node))
    }

    /// Records that a peer uses this partition epoch. If the local layout is older, this node
    /// fetches the layout that started the epoch.
    pub(in crate::tables) fn observe_epoch(&self, epoch: Epoch) {
        self.layout.hear(epoch.version());
    }

    /// Returns the current layout.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn layout(&self) -> Result<Arc<Layout>, ReplicationError> {
        self.layout.current().ok_or(ReplicationError::NoLayout)
    }

    /// Returns the layout by which requests find their replicas. While the disk hangs, it may be later
    /// than the local replica's layout, so it must not justify a change to local data.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn request_layout(&self) -> Result<Arc<Layout>, ReplicationError> {
        self.layout.for_requests().ok_or(ReplicationError::NoLayout)
    }

    /// Returns the deadline for a replica that was queried at `sent_at`. If the replica has not
    /// responded by then, it counts as down, even if it seems alive. The delay matches the failure
    /// detection time of gossip. Before the deadline, an empty response from a fallback node does
    /// not count toward a quorum.
    pub(in crate::tables) fn unresponsive_at(&self, sent_at: Monotonic) -> Monotonic {
        sent_at + UNRESPONSIVE_TIMEOUT_MAX.min(self.timeouts.answer / 2)
    }

    pub(in crate::tables) fn deadline(&self) -> Monotonic {
        deadline_in(&*self.context.clock, self.timeouts.answer)
    }

    /// Sends a request to one node's replica. The message may have any size, because a row must be
    /// merged as a whole. A request to this node is handled in the same way as a request from a
    /// peer.
    pub(in crate::tables) async fn call_replica(
        &self,
        peer: NodeId,
        request: &ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), PeerError> {
        self.call_replica_by(CallRoute::BySize, peer, request, attachment).await
    }

    /// Works like [`Self::call_replica`], but lets the caller choose the route.
    pub(in crate::tables) async fn call_replica_by(
        &self,
        route: CallRoute,
        peer: NodeId,
        request: &ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), PeerError> {
        if peer == self.context.node {
            return self.call_local_replica(request.clone(), attachment).await;
        }
        let mut body = encode_message(request)
            .map_err(|error| PeerError::Refused { peer, reason: error.to_string() })?;
        let testimony = self.testify(peer, &mut body);
        let message = Message { body: body.into(), attachment };
        let (transport, clock) = (&*self.transport, &*self.context.clock);
        let (service, deadline) = ((peer, REPLICA_SERVICE), self.deadline());
        let response = match route {
            CallRoute::BySize => call_large(transport, clock, service, message, deadline).await,
            CallRoute::Bulk => call_in_bulk(transport, clock, service, message, deadline).await,
        }?;
        let reply = self.decode_response(peer, testimony, &response.body)?;
        self.observe_reply(&reply);
        Ok((reply, response.attachment))
    }

    /// Boxes the handler outside an async body, so that the calling crates do not compile it again.
    fn handle_boxed(
        &self,
        request: ReplicaRequest,
        attachment: Bytes,
    ) -> BoxFuture<'_, Result<(ReplicaReply, Bytes), HandlerError>> {
        self.handle_request(request, attachment).boxed()
    }

    async fn call_local_replica(
        &self,
        request: ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), PeerError> {
        let peer = self.context.node;
        let mut response = self.handle_boxed(request, attachment);
        let result = match (&mut response).now_or_never() {
            Some(result) => Some(result),
            // Treat a hung local disk like a replica that does not respond.
            None => timeout_at(&*self.context.clock, self.deadline(), response).await,
        };
        let result = result.ok_or(PeerError::TimedOut { peer })?;
        let result = result.inspect(|(reply, _)| self.witness_own_reply(reply));
        result.inspect(|(reply, _)| self.observe_reply(reply)).map_err(|error| match error {
            HandlerError::Refused(reason) => PeerError::Refused { peer, reason },
            HandlerError::Failed(reason) => PeerError::Failed { peer, reason },
        })
    }
}
