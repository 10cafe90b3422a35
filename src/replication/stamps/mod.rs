//! One request over a partition's owners: plan, send, tally, answer (Dynamo §4.5). Writes carry stamps, and of two
//! the later stays.
//!
//! # Invariants
//! 1. A write is answered when the owners that its level asks for have it on stable storage (I1).
//! 2. What is not known is answered as unknown: an owner that may have a write is never counted
//!    as one that has not (I9).
//! 3. A write is minted by an owner, above every write that its quorum has seen: a write that
//!    began after another was acknowledged supersedes it, whatever the clocks say.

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
use crate::net::{HandlerError, Message, PeerError, Transport, call_at_length};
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

/// See [`Stamps::silent_from`].
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// How long a coordinator waits.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// For one owner's answer to a write or read.
    pub answer: Duration,
    /// Before a read asks one owner more than it needs.
    pub hedge: Duration,
    /// Before a sloppy write lets another node stand in for an owner that has not answered.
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

/// Acknowledged writes whose last owners are still waited for; each holds its record and up to
/// 16 KiB of inline bytes.
const LATE_WRITES_MAX: usize = 2048;

/// Read repairs under way.
const REPAIRS_MAX: usize = 256;

/// The way to the owners of rows, and requests over them by stamps. Cheap to clone.
#[derive(Clone)]
pub struct Stamps {
    pub(in crate::replication) site: Arc<Site>,
    pub(in crate::replication) replica: Arc<Replica>,
    pub(in crate::replication) layout: Arc<LayoutHolder>,
    pub(in crate::replication) transport: Arc<dyn Transport>,
    pub(in crate::replication) peers: Arc<dyn PeerView>,
    pub(in crate::replication) patience: Patience,
    /// Places for answers that come after their quorum.
    pub(in crate::replication) late: Arc<Semaphore>,
    /// Places for read repairs.
    pub(in crate::replication) repairs: Arc<Semaphore>,
    /// What this node keeps for others.
    pub(in crate::replication) kept: Arc<HintLedger>,
    /// Partitions whose owners are known to have parted.
    pub(in crate::replication) parted: Arc<Parted>,
    /// When which peer answered last.
    heard: Arc<Heard>,
    strays: Arc<Strays>,
}

/// What a coordinator is made of.
pub struct CoordinatorParts {
    /// This node's copies.
    pub replica: Arc<Replica>,
    /// What this node keeps for others; it guards the replica.
    pub kept: Arc<HintLedger>,
    /// Who owns what.
    pub layout: Arc<LayoutHolder>,
    /// The way to peers.
    pub transport: Arc<dyn Transport>,
    /// What is known of peers.
    pub peers: Arc<dyn PeerView>,
    /// How long it waits.
    pub patience: Patience,
}

impl Stamps {
    /// The way over these parts.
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

    /// These owners have not got something of a partition that others may have, nor has anybody
    /// for them: those that are there are brought up soon, those that are away when they return.
    pub(crate) fn note_missed(&self, partition: Partition, owners: &[NodeId]) {
        let me = self.site.node;
        let there = |owner: &NodeId| *owner == me || self.peers.liveness(*owner) == Liveness::Up;
        if owners.iter().any(there) {
            self.parted.note(partition);
        }
    }

    /// What this node keeps for owners that were away, near enough.
    #[must_use]
    pub fn kept(&self) -> &Arc<HintLedger> {
        &self.kept
    }

    /// What `peer` keeps for owners that were away; `None` if it does not tell in time.
    pub async fn kept_by(&self, peer: NodeId) -> Option<BTreeMap<NodeId, HintFigures>> {
        match self.ask(peer, &ReplicaRequest::Kept, Bytes::new()).await {
            Ok((ReplicaReply::Kept { owners }, _)) => Some(owners.into_iter().collect()),
            _ => None,
        }
    }

    /// Whether this node's copy of `partition` counts.
    pub(in crate::replication) fn standing(&self, partition: Partition) -> ReplicaStanding {
        self.replica.standings().of(partition).counts
    }

    /// Whether this node is being rebuilt in `partition`.
    pub(crate) fn is_rebuilding(&self, partition: Partition) -> bool {
        self.standing(partition) == ReplicaStanding::Rebuilding
    }

    /// How long it waits for what.
    #[must_use]
    pub fn patience(&self) -> Patience {
        self.patience
    }

    /// This node.
    #[must_use]
    pub fn site(&self) -> &Arc<Site> {
        &self.site
    }

    /// This node's copies.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// The way to peers.
    #[must_use]
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// What is known of peers.
    #[must_use]
    pub fn peers(&self) -> &Arc<dyn PeerView> {
        &self.peers
    }

    /// The name of the first member of a release from before
    /// [`facts::KEPT`](crate::membership::facts::KEPT). As long as there is one, nothing is stored that it could
    /// not read, or would drop when it writes the row anew.
    ///
    /// # Errors
    /// [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_behind(&self) -> Result<Option<String>, ReplicationError> {
        let layout = self.layout()?;
        let mut members = layout.members().iter().map(|member| member.node);
        let behind = members.find(|node| !self.peers.knows_kept(*node));
        Ok(behind.map(|node| self.peers.names().remove(&node).unwrap_or_else(|| node.short())))
    }

    /// The name of the first member whose [feature revision](crate::membership::facts::REVISION) is below `revision`.
    /// A member that is down counts with the revision that it reported last.
    ///
    /// # Errors
    /// [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn member_below(&self, revision: u32) -> Result<Option<String>, ReplicationError> {
        let layout = self.layout()?;
        let mut members = layout.members().iter().map(|member| member.node);
        let older = members.find(|node| self.peers.revision(*node) < revision);
        Ok(older.map(|node| self.peers.names().remove(&node).unwrap_or_else(|| node.short())))
    }

    /// Somebody serves that epoch of a partition: this node looks for the layout that began it, if it has none so
    /// late.
    pub(in crate::replication) fn hear_of(&self, epoch: Epoch) {
        self.layout.hear(epoch.version());
    }

    /// The layout in force.
    ///
    /// # Errors
    /// [`ReplicationError::NoLayout`] before `cluster init`.
    pub fn layout(&self) -> Result<Arc<Layout>, ReplicationError> {
        self.layout.current().ok_or(ReplicationError::NoLayout)
    }

    /// When an owner that was asked and says nothing counts as away, though it seems alive: as long as gossip
    /// takes to miss one. Until then a stand-in that was given nothing answers for nobody.
    pub(in crate::replication) fn silent_from(&self, asked: Monotonic) -> Monotonic {
        asked + SILENCE_MAX.min(self.patience.answer / 2)
    }

    pub(in crate::replication) fn deadline(&self) -> Monotonic {
        deadline_in(&*self.site.clock, self.patience.answer)
    }

    /// Asks one node's replica, at whatever length: a row is merged whole. This node's own answers as a peer's
    /// does.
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
        let answer = call_at_length(transport, clock, service, message, self.deadline()).await?;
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
            // A disk that hangs is an owner that does not answer.
            None => timeout_at(&*self.site.clock, self.deadline(), answer).await,
        };
        let answered = answered.ok_or(PeerError::TimedOut { peer })?;
        answered.inspect(|(reply, _)| self.heed(reply)).map_err(|error| match error {
            HandlerError::Refused(reason) => PeerError::Refused { peer, reason },
            HandlerError::Failed(reason) => PeerError::Failed { peer, reason },
        })
    }
}
