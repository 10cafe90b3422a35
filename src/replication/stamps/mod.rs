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

mod anew;
mod differing;
mod forward;
mod holdings;
pub(super) mod level;
pub(super) mod message;
mod page;
pub(super) mod plan;
mod read;
mod read_repair;
mod reading;
mod replicate;
mod revise;
mod scan;
mod serve;
mod spread;
pub(super) mod tally;
pub(super) mod turns;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::Semaphore;

use crate::codec::{decode_message, encode_message};
use crate::env::{Monotonic, deadline_in, timeout_at};
use crate::membership::{LayoutHolder, Liveness};
use crate::net::{HandlerError, Message, PeerError, Transport, call_large};
use crate::ring::{Epoch, Layout, Partition};
use crate::types::NodeId;

use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::hint_ledger::{HintFigures, HintLedger};
use crate::replication::copy::message::{
    REPLICA_SERVICE, ReplicaReply, ReplicaRequest, ReplicaStanding,
};
use crate::replication::copy::parted::Parted;
use crate::replication::copy::replica::Replica;
use crate::replication::copy::site::Site;
use plan::PeerView;

use anew::Strays;
use forward::Heard;

pub(super) use read::count_read;
pub use read::{HeldBy, ReadReceipt};
pub(super) use scan::RowReader;
pub use scan::{ScanEntry, ScanPage, ScanQuery};
pub use spread::{Answered, Cargo, Refused, Spreading};
pub use write::{NewWrite, WriteReceipt};

/// The upper bound for [`Stamps::silent_from`].
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The timeouts of a coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// The timeout for one replica's response to a read or write. The default is 10 s.
    pub answer: Duration,
    /// The delay before a read sends a hedged request to an additional replica. The default is 100
    /// ms.
    pub hedge: Duration,
    /// The delay before a sloppy write uses a fallback node for a replica that has not responded.
    /// The default is 250 ms.
    pub silent: Duration,
}

impl Default for Patience {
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
pub struct Stamps {
    pub(in crate::replication) site: Arc<Site>,
    pub(in crate::replication) replica: Arc<Replica>,
    pub(in crate::replication) layout: Arc<LayoutHolder>,
    pub(in crate::replication) transport: Arc<dyn Transport>,
    pub(in crate::replication) peers: Arc<dyn PeerView>,
    pub(in crate::replication) patience: Patience,
    /// Permits for writes that wait for responses after reaching their quorum.
    pub(in crate::replication) late: Arc<Semaphore>,
    /// Permits for read repairs.
    pub(in crate::replication) repairs: Arc<Semaphore>,
    /// The ledger of hints stored on this node.
    pub(in crate::replication) kept: Arc<HintLedger>,
    /// The partitions whose replicas may have diverged.
    pub(in crate::replication) parted: Arc<Parted>,
    /// The time of each peer's last response.
    heard: Arc<Heard>,
    strays: Arc<Strays>,
}

/// The dependencies of a coordinator.
pub struct CoordinatorParts {
    /// The local replica.
    pub replica: Arc<Replica>,
    /// The ledger of hints stored on this node. It is also a guard of the local replica.
    pub kept: Arc<HintLedger>,
    /// The current layout.
    pub layout: Arc<LayoutHolder>,
    /// The transport to peers.
    pub transport: Arc<dyn Transport>,
    /// The liveness and latency of peers.
    pub peers: Arc<dyn PeerView>,
    /// The timeouts.
    pub patience: Patience,
}

impl Stamps {
    /// Creates a coordinator for the quorum path.
    #[must_use]
    pub(super) fn new(parts: CoordinatorParts) -> Self {
        let CoordinatorParts { replica, kept, layout, transport, peers, patience } = parts;
        let site = Arc::clone(&replica.site);
        Self {
            parted: Parted::new(Arc::clone(&site.clock)),
            site,
            replica,
            layout,
            transport,
            peers,
            patience,
            late: Arc::new(Semaphore::new(LATE_WRITES_MAX)),
            repairs: Arc::new(Semaphore::new(REPAIRS_MAX)),
            kept,
            heard: Arc::default(),
            strays: Arc::default(),
        }
    }

    /// Records that these replicas may have missed a write for which no hint exists. Live replicas
    /// are repaired soon, and the others are repaired when they return.
    pub(crate) fn note_missed(&self, partition: Partition, owners: &[NodeId]) {
        let me = self.site.node;
        let there = |owner: &NodeId| *owner == me || self.peers.liveness(*owner) == Liveness::Up;
        if owners.iter().any(there) {
            self.parted.note(partition);
        }
    }

    /// Returns the ledger with approximate totals of the hints stored on this node.
    #[must_use]
    pub fn kept(&self) -> &Arc<HintLedger> {
        &self.kept
    }

    /// Returns statistics on the hints that `peer` stores, or `None` if it does not respond in
    /// time.
    pub async fn kept_by(&self, peer: NodeId) -> Option<BTreeMap<NodeId, HintFigures>> {
        match self.ask(peer, &ReplicaRequest::Kept, Bytes::new()).await {
            Ok((ReplicaReply::Kept { owners }, _)) => Some(owners.into_iter().collect()),
            _ => None,
        }
    }

    /// Returns whether the local replica of `partition` counts toward quorums.
    pub(in crate::replication) fn standing(&self, partition: Partition) -> ReplicaStanding {
        self.replica.standings().of(partition).counts
    }

    /// Returns whether this node is rebuilding `partition`.
    pub(crate) fn is_rebuilding(&self, partition: Partition) -> bool {
        self.standing(partition) == ReplicaStanding::Rebuilding
    }

    /// Returns the timeouts.
    #[must_use]
    pub fn patience(&self) -> Patience {
        self.patience
    }

    /// Returns the node context.
    #[must_use]
    pub fn site(&self) -> &Arc<Site> {
        &self.site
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

    /// Returns the name of the first member that runs a release older than
    /// [`facts::KEPT`](crate::membership::facts::KEPT). While such a member exists, callers must
    /// not store anything that it could not read or would drop when it rewrites a row.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_behind(&self) -> Result<Option<String>, ReplicationError> {
        let layout = self.layout()?;
        let mut members = layout.members().iter().map(|member| member.node);
        let behind = members.find(|node| !self.peers.knows_kept(*node));
        Ok(behind.map(|node| self.peers.name_of(node)))
    }

    /// Returns the name of the first member whose [feature
    /// revision](crate::membership::facts::REVISION) is below `revision`. For a member that is
    /// down, its last reported revision is used.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_below(&self, revision: u32) -> Result<Option<String>, ReplicationError> {
        let layout = self.layout()?;
        let mut members = layout.members().iter().map(|member| member.node);
        let older = members.find(|node| self.peers.revision(*node) < revision);
        Ok(older.map(|node| self.peers.name_of(node)))
    }

    /// Records that a peer uses this partition epoch. If the local layout is older, this node
    /// fetches the layout that started the epoch.
    pub(in crate::replication) fn hear_of(&self, epoch: Epoch) {
        self.layout.hear(epoch.version());
    }

    /// Returns the current layout.
    ///
    /// # Errors
    /// Returns [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn layout(&self) -> Result<Arc<Layout>, ReplicationError> {
        self.layout.current().ok_or(ReplicationError::NoLayout)
    }

    /// Returns the time at which a replica that was queried at `asked` and has not responded counts
    /// as down, even if it seems alive. The delay matches the failure detection time of gossip.
    /// Before then, an empty response from a fallback node does not count toward a quorum.
    pub(in crate::replication) fn silent_from(&self, asked: Monotonic) -> Monotonic {
        asked + SILENCE_MAX.min(self.patience.answer / 2)
    }

    pub(in crate::replication) fn deadline(&self) -> Monotonic {
        deadline_in(&*self.site.clock, self.patience.answer)
    }

    /// Sends a request to one node's replica. The message may have any size, because a row must be
    /// merged as a whole. A request to this node is handled in the same way as a request from a
    /// peer.
    pub(in crate::replication) async fn ask(
        &self,
        peer: NodeId,
        request: &ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), PeerError> {
        if peer == self.site.node {
            return self.ask_here(request.clone(), attachment).await;
        }
        let body = encode_message(request)
            .map_err(|error| PeerError::Refused { peer, reason: error.to_string() })?;
        let message = Message { body: body.into(), attachment };
        let (transport, clock) = (&*self.transport, &*self.site.clock);
        let service = (peer, REPLICA_SERVICE);
        let answer = call_large(transport, clock, service, message, self.deadline()).await?;
        self.heard.note(peer, self.site.clock.monotonic());
        let reply = decode_message::<ReplicaReply>(&answer.body)
            .map_err(|error| PeerError::Failed { peer, reason: error.to_string() })?;
        self.heed(&reply);
        Ok((reply, answer.attachment))
    }

    async fn ask_here(
        &self,
        request: ReplicaRequest,
        attachment: Bytes,
    ) -> Result<(ReplicaReply, Bytes), PeerError> {
        let peer = self.site.node;
        let mut answer = self.answer(request, attachment).boxed();
        let answered = match (&mut answer).now_or_never() {
            Some(answered) => Some(answered),
            // Treat a hung local disk like a replica that does not respond.
            None => timeout_at(&*self.site.clock, self.deadline(), answer).await,
        };
        let answered = answered.ok_or(PeerError::TimedOut { peer })?;
        answered.inspect(|(reply, _)| self.heed(reply)).map_err(|error| match error {
            HandlerError::Refused(reason) => PeerError::Refused { peer, reason },
            HandlerError::Failed(reason) => PeerError::Failed { peer, reason },
        })
    }
}
