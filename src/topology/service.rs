//! The topology service: state shared by the rebalance workers, and the RPCs that report progress
//! between members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock};

use crate::blob::Blobs;
use crate::codec::{decode_message, encode_message};
use crate::directory::Directory;
use crate::env::{Worker, deadline_in};
use crate::membership::{Liveness, Membership};
use crate::net::{HandlerError, Message, ServiceId};
use crate::replication::{Coordinator, EVERYBODY, Hints, Repair};
use crate::ring::{Epoch, Layout, LayoutVersion, Partition, Reassignment};
use crate::seats::{Seats, Told};
use crate::types::NodeId;

use super::leaving::{Cleared, Swept};
use super::reencoding::Reencoder;
use super::report::OwnTransfer;
use super::uncounted::Uncounted;

/// The RPC service ID for rebalance progress requests.
pub const TOPOLOGY_SERVICE: ServiceId = ServiceId(10);

/// The default replication factor of a bucket.
pub(super) const COPIES: usize = 3;

/// The timeout of a progress request.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A request between members.
#[derive(Debug, Serialize, Deserialize)]
enum Question {
    /// Requests the node's progress as of this layout version.
    Tell { version: LayoutVersion },
    /// Requests the partitions in which the node's replica does not count. Earlier releases reject it.
    Uncounted,
}

#[derive(Debug, Serialize, Deserialize)]
enum Reply {
    Told {
        told: Told,
        transfer: OwnTransfer,
    },
    /// The node has a different active layout version. Its progress is only for display.
    Elsewhere {
        version: LayoutVersion,
        transfer: OwnTransfer,
    },
    Uncounted {
        partitions: BTreeSet<Partition>,
    },
}

/// A member's response to a progress request.
pub(super) struct Answer {
    /// The progress, or `None` if the member has a different layout version than requested.
    pub(super) told: Option<Told>,
    pub(super) transfer: OwnTransfer,
}

/// This node's in-memory rebalance state. All of it can be rebuilt after a restart.
#[derive(Default)]
pub(super) struct Way {
    /// Partitions to gain whose rows have been copied at least once.
    pub(super) met: BTreeSet<Partition>,
    /// Partitions to gain, with the time at which each was last fully copied.
    pub(super) learned: BTreeMap<Partition, crate::env::Monotonic>,
    /// Assigned partitions, with the epoch in which this node merged the previous replicas.
    pub(super) settled: BTreeMap<Partition, Epoch>,
    /// The handoff state of partitions that this node has left.
    pub(super) cleared: BTreeMap<Partition, Cleared>,
    /// The last sweep that found no non-owned rows.
    pub(super) swept: Option<Swept>,
    /// A human-readable reason for each partition that is waiting.
    pub(super) waits: BTreeMap<Partition, String>,
    /// The time at which each unfinished join was first seen.
    pub(super) joining_since: BTreeMap<(Partition, Epoch), crate::env::Monotonic>,
    /// The responses to the last survey of uncounted replicas.
    pub(super) uncounted: Uncounted,
    /// The current layout version, and when it was first seen.
    pub(super) last_step: Option<(LayoutVersion, crate::env::Monotonic)>,
}

/// The service that runs this node's part of membership changes. Cloning is cheap.
#[derive(Clone)]
pub struct Topology {
    pub(super) coordinator: Coordinator,
    pub(super) directory: Directory,
    pub(super) blobs: Blobs,
    pub(super) repair: Arc<Repair>,
    pub(super) hints: Arc<Hints>,
    pub(super) membership: Arc<Membership>,
    pub(super) way: Arc<Mutex<Way>>,
    /// A lock that every task that copies rows to this node holds in shared mode, from before it
    /// reads the layout. Acquiring it exclusively guarantees that no more rows arrive for an
    /// earlier layout.
    pub(super) copying: Arc<RwLock<()>>,
    /// One notifier per worker, signalled when the active layout changes.
    pub(super) news: [Arc<Notify>; 4],
    /// The job that a shrinking plan waits for.
    pub(super) reencoder: Arc<OnceLock<Arc<dyn Reencoder>>>,
}

impl Topology {
    /// Creates the service from the node's other components.
    #[must_use]
    pub fn new(
        directory: &Directory,
        blobs: &Blobs,
        repair: &Arc<Repair>,
        hints: &Arc<Hints>,
        membership: &Arc<Membership>,
    ) -> Self {
        let (way, copying, news) = <_>::default();
        Self {
            coordinator: blobs.coordinator().clone(),
            directory: directory.clone(),
            blobs: blobs.clone(),
            repair: Arc::clone(repair),
            hints: Arc::clone(hints),
            membership: Arc::clone(membership),
            way,
            copying,
            news,
            reencoder: Arc::default(),
        }
    }

    /// Returns the background workers.
    #[must_use]
    pub fn workers(&self) -> [Worker; 4] {
        [self.seater(), self.learner(), self.leaver(), self.mover()]
    }

    /// Wakes the workers after the active layout has changed.
    pub fn heed_layout(&self) {
        self.news.iter().for_each(|news| news.notify_one());
    }

    pub(super) fn me(&self) -> NodeId {
        self.coordinator.site().node
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        node == self.me() || self.coordinator.peers().liveness(node) == Liveness::Up
    }

    /// Returns false if a member's disk is known to reject writes.
    pub(super) fn takes_writes(&self, node: NodeId) -> bool {
        match node == self.me() {
            true => self.coordinator.replica().rows().stopped().is_none(),
            false => self.coordinator.peers().takes_writes(node),
        }
    }

    /// Returns the replication factors in use. Deleted buckets are included, because their
    /// tombstones remain.
    pub(super) fn copies(&self) -> BTreeSet<usize> {
        let ever = self.directory.copies_ever().into_iter().map(usize::from);
        ever.chain([COPIES]).filter(|copies| *copies > 0).collect()
    }

    /// Collects the progress of all live members as of `layout`.
    pub(super) async fn ask_members(&self, layout: &Layout) -> BTreeMap<NodeId, Answer> {
        self.ask_all(layout, layout.members().iter().map(|member| member.node)).await
    }

    /// Collects the progress of those `nodes` that are up.
    pub(super) async fn ask_all(
        &self,
        layout: &Layout,
        nodes: impl Iterator<Item = NodeId>,
    ) -> BTreeMap<NodeId, Answer> {
        let up = nodes.filter(|node| self.is_up(*node));
        let asked = up.map(|node| async move { Some((node, self.ask(node, layout).await?)) });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask(&self, node: NodeId, layout: &Layout) -> Option<Answer> {
        if node == self.me() {
            let (told, transfer) = self.tell(layout);
            return Some(Answer { told: Some(told), transfer });
        }
        match self.call(node, &Question::Tell { version: layout.version() }).await? {
            Reply::Told { told, transfer } => Some(Answer { told: Some(told), transfer }),
            Reply::Elsewhere { version, transfer } => {
                tracing::debug!(%node, %version, "a member reported a different layout version");
                Some(Answer { told: None, transfer })
            }
            Reply::Uncounted { .. } => None,
        }
    }

    /// Returns the partitions in which a node's replica does not count, or `None` if the node does
    /// not respond.
    pub(super) async fn query_uncounted(
        &self,
        node: NodeId,
        layout: &Layout,
    ) -> Option<BTreeSet<Partition>> {
        if node == self.me() {
            return Some(self.own_uncounted(layout));
        }
        match self.call(node, &Question::Uncounted).await? {
            Reply::Uncounted { partitions } => Some(partitions),
            Reply::Told { .. } | Reply::Elsewhere { .. } => None,
        }
    }

    async fn call(&self, node: NodeId, question: &Question) -> Option<Reply> {
        let request = encode_message(question).ok()?;
        let deadline = deadline_in(&*self.coordinator.site().clock, ANSWER_MAX);
        let transport = self.coordinator.transport();
        let answer = transport.call(node, TOPOLOGY_SERVICE, Message::from(request), deadline).await;
        decode_message::<Reply>(&answer.ok()?.body).ok()
    }

    /// Handles a request from another member.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or served.
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let question = decode_message::<Question>(&request.body);
        let reply = match question.map_err(|error| HandlerError::Refused(error.to_string()))? {
            Question::Tell { version } => self.progress_reply(version),
            Question::Uncounted => {
                let layout = self.coordinator.layout();
                let layout = layout.map_err(|error| HandlerError::Refused(error.to_string()))?;
                Reply::Uncounted { partitions: self.own_uncounted(&layout) }
            }
        };
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }

    fn progress_reply(&self, version: LayoutVersion) -> Reply {
        let own = self.membership.holder().current();
        let (told, transfer) = own.as_ref().map(|own| self.tell(own)).unwrap_or_default();
        match own.map_or(LayoutVersion(0), |own| own.version()) {
            own if own == version => Reply::Told { told, transfer },
            own => {
                self.membership.holder().hear(version);
                Reply::Elsewhere { version: own, transfer }
            }
        }
    }

    /// Returns this node's progress, for the rebalance driver and for operators.
    pub(super) fn tell(&self, layout: &Layout) -> (Told, OwnTransfer) {
        let (me, copies) = (self.me(), self.copies());
        let tenures = &self.coordinator.replica().standings().tenures;
        let way = self.way.lock();
        let mut told = Told {
            learned: way.learned.keys().copied().collect(),
            decides: layout.deciders().nodes.contains(&me) && tenures.joining(EVERYBODY).is_none(),
            is_idle: self.hints.figures().values().all(|figures| figures.rows == 0)
                && self.is_swept(layout, way.swept),
            ..Told::default()
        };
        let shifts = layout.course().shifts.iter();
        for (&partition, shift) in shifts.filter(|(_, shift)| !Reassignment::is_over(shift)) {
            if tenures.joining(partition).is_none() {
                told.counting.insert(partition);
            }
            let needs_settling =
                copies.iter().any(|n| Seats::of(layout, partition, *n).needs_settling());
            if !needs_settling || way.settled.get(&partition) == Some(&shift.epoch) {
                told.settled.insert(partition);
            }
            if way.cleared.get(&partition).is_some_and(|cleared| cleared.is_done(shift.epoch)) {
                told.emptied.insert(partition);
            }
        }
        let transfer = self.own_transfer(layout, &way, &copies);
        (told, transfer)
    }
}
