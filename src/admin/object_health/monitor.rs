//! The object monitor: its state, the requests between nodes, and the acknowledgement of losses.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Activity, Clock, Idleness, Monotonic, deadline_in, log, timeout_at};
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_blob::ObjectName;
use quorate_catalog::Catalog;
use quorate_cluster::membership::{Gossip, Liveness};
use quorate_cluster::tables::ReplicationError;
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, ServiceId, call_large};
use quorate_registry::{LossRecords, ShardId};

use super::missing::MissingReports;
use super::range_tally::{RangeCounts, RangeTally};
use super::scanner::ScanState;
use super::tally::Tally;

/// The id of the RPC service for object health.
pub const OBJECT_HEALTH_SERVICE: ServiceId = ServiceId(14);

/// Maximum time that a request waits for a scan to finish before it reports partial counts.
pub(super) const SCAN_WAIT: Duration = Duration::from_millis(1500);

/// Timeout for a peer's response.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval at which a waiting request checks that its peer is still up.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which a gathered result is reused for unauthenticated health probes.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// Evidence of missing object data that the caller has from other sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// Nothing suggests that data is missing.
    None,
    /// Anti-entropy reports missing data, so a clean result from an earlier scan is out of date.
    BytesMissing,
}

#[derive(Serialize, Deserialize)]
enum Request {
    /// Returns the node's counts and loss records.
    Report { evidence: Evidence },
    /// Merges these loss records durably.
    StoreLosses { losses: LossRecords },
    /// Reports objects whose data `node` lacks.
    Missing { node: NodeId, objects: Vec<ObjectName> },
}

/// Object counts and loss records, of one node or of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterObjects {
    /// Object counts by availability.
    pub tally: Tally,
    /// The shards that lost all replicas, and the losses that the operator has acknowledged.
    pub losses: LossRecords,
}

/// One node's response.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct NodeReport {
    tally: Tally,
    losses: LossRecords,
    ranges: RangeCounts,
}

/// The monitor that scans this node's index shards and gathers the results of all nodes.
pub struct ObjectMonitor {
    pub(super) catalog: Catalog,
    pub(super) gossip: Arc<dyn Gossip>,
    pub(super) state: Mutex<ScanState>,
    pub(super) missing: Mutex<MissingReports>,
    /// Signal that wakes the scanner when a request arrives.
    pub(super) wake: Arc<Notify>,
    /// The sequence number of the last request that the scanner has served.
    pub(super) served: watch::Sender<u64>,
    cached: tokio::sync::Mutex<Option<(Monotonic, ClusterObjects)>>,
}

impl ObjectMonitor {
    /// Creates a monitor for `catalog`. Scanning begins when its worker is started.
    #[must_use]
    pub fn new(catalog: Catalog, gossip: Arc<dyn Gossip>) -> Arc<Self> {
        let (state, missing, wake, cached) = <_>::default();
        Arc::new(Self {
            catalog,
            gossip,
            state,
            missing,
            wake,
            served: watch::Sender::new(0),
            cached,
        })
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.catalog.coordinator().context().clock
    }

    pub(super) fn local_node(&self) -> NodeId {
        self.catalog.coordinator().context().node
    }

    /// Returns the other members that are up, in layout order.
    pub(super) fn live_peers(&self, layout: &Layout) -> Vec<NodeId> {
        let coordinator = self.catalog.coordinator();
        let members = layout.members().iter().map(|member| member.node);
        members.filter(|node| *node != self.local_node() && coordinator.is_live(*node)).collect()
    }

    /// Gathers the counts and loss records of all members that are up. In a small cluster, the scan
    /// finishes during the call.
    ///
    /// # Errors
    /// Returns an error if the cluster is not initialized, or if this node's loss records cannot be
    /// read.
    #[boxed]
    pub async fn gather(&self, evidence: Evidence) -> Result<ClusterObjects, ReplicationError> {
        let layout = self.catalog.coordinator().layout()?;
        let request = Request::Report { evidence };
        let peers = self.live_peers(&layout).into_iter().map(|peer| self.call(peer, &request));
        let (own, reports) = join(self.local_report(evidence), join_all(peers)).await;
        let (mut counts, mut losses) = (RangeTally::default(), LossRecords::default());
        for report in std::iter::once(Some(own?)).chain(reports) {
            let unknown = || NodeReport { tally: Tally::unknown(), ..NodeReport::default() };
            let report = report.unwrap_or_else(unknown);
            counts.add_node(&RangeTally { base: report.tally, ranges: report.ranges });
            losses.merge(&report.losses);
        }
        let (mut tally, registry) = (counts.total(), self.catalog.registry());
        tally.shards.retain(|shard, _| !registry.is_deleted(shard.bucket));
        if !tally.is_partial && !losses.is_empty() {
            self.lower_acknowledged_of_split_shards(&layout, &tally).await;
        }
        Ok(ClusterObjects { tally, losses })
    }

    /// Calls [`ObjectMonitor::lower_acknowledged`] for the shards that no single node scans. `tally`
    /// must be complete.
    async fn lower_acknowledged_of_split_shards(&self, layout: &Layout, tally: &Tally) {
        for bucket in self.catalog.registry().buckets() {
            for (shard, routing) in ShardId::all_of(&bucket) {
                if !layout.scan_range_of_key(&routing, b"").is_whole_shard() {
                    let affected = tally.shards.get(&shard).map_or(0, |it| it.affected());
                    self.lower_acknowledged(shard, affected).await;
                }
            }
        }
    }

    /// Works like [`ObjectMonitor::gather`], but caches the result to limit the load that
    /// unauthenticated callers can cause.
    ///
    /// # Errors
    /// Returns the same errors as [`ObjectMonitor::gather`].
    #[boxed]
    pub async fn gather_cached(&self) -> Result<ClusterObjects, ReplicationError> {
        let mut cached = self.cached.lock().await;
        let now = self.clock().monotonic();
        if let Some((_, objects)) = cached.as_ref().filter(|(at, _)| now.since(*at) < CACHE_TTL) {
            return Ok(objects.clone());
        }
        let objects = self.gather(Evidence::None).await?;
        *cached = Some((self.clock().monotonic(), objects.clone()));
        Ok(objects)
    }

    /// Acknowledges every loss in `known`, on this node and on all members that are up.
    ///
    /// # Errors
    /// Returns an error if this node cannot store the acknowledgement.
    #[boxed]
    pub async fn acknowledge(&self, known: &ClusterObjects) -> Result<(), ReplicationError> {
        let mut losses = known.losses.clone();
        losses.acknowledge_shards();
        for (shard, tally) in known.tally.shards.iter().filter(|(_, tally)| tally.lost > 0) {
            losses.set_acknowledged_objects(*shard, tally.lost);
        }
        self.catalog.registry().update_losses(|stored| stored.merge(&losses)).await?;
        let peers = self.live_peers(&*self.catalog.coordinator().layout()?);
        // A member that misses the acknowledgement receives it when the records are forwarded.
        join_all(peers.into_iter().map(|peer| self.send_losses(peer, losses.clone()))).await;
        Ok(())
    }

    /// Sends loss records to `peer`, and returns whether the peer stored them.
    pub(super) async fn send_losses(&self, peer: NodeId, losses: LossRecords) -> bool {
        self.call(peer, &Request::StoreLosses { losses }).await.is_some()
    }

    /// Sends the names of objects whose data this node lacks. The next report replaces a lost one.
    pub(super) async fn send_missing(&self, peer: NodeId, objects: Vec<ObjectName>) {
        self.call(peer, &Request::Missing { node: self.local_node(), objects }).await;
    }

    async fn call(&self, peer: NodeId, request: &Request) -> Option<NodeReport> {
        let message = Message::from(encode_message(request).ok()?);
        let transport = &**self.catalog.coordinator().transport();
        let deadline = deadline_in(self.clock(), PEER_TIMEOUT);
        let service = (peer, OBJECT_HEALTH_SERVICE);
        let mut call = Box::pin(call_large(transport, self.clock(), service, message, deadline));
        // A status request must not wait out the timeout of a node whose failure it could report.
        let response = loop {
            let check = deadline_in(self.clock(), LIVENESS_INTERVAL);
            match timeout_at(self.clock(), check, &mut call).await {
                Some(response) => break response,
                None if self.catalog.coordinator().peers().liveness(peer) == Liveness::Up => {}
                None => return None,
            }
        };
        let response = response
            .inspect_err(|error| log::debug!(%peer, %error, "object health request failed"));
        decode_message(&response.ok()?.body).ok()
    }

    pub(super) fn idleness(&self) -> &Idleness {
        self.catalog.coordinator().context().idleness()
    }

    pub(super) fn activity(&self) -> &Activity {
        self.idleness().activity()
    }

    async fn local_report(&self, evidence: Evidence) -> Result<NodeReport, ReplicationError> {
        let assignment = self.catalog.assignment().map_err(|_| ReplicationError::NoLayout)?;
        let (request, is_slow) =
            self.state.lock().request(assignment.down(), evidence, self.clock().monotonic());
        self.wake.notify_one();
        if !is_slow {
            let mut served = self.served.subscribe();
            let scanned = async move { served.wait_for(|served| *served >= request).await.is_ok() };
            timeout_at(self.clock(), deadline_in(self.clock(), SCAN_WAIT), scanned).await;
        }
        let RangeTally { base: tally, ranges } = self.state.lock().tally();
        Ok(NodeReport { tally, ranges, losses: self.catalog.registry().losses()? })
    }

    /// Serves a peer's request.
    ///
    /// # Errors
    /// Returns a [`HandlerError`] if the request is malformed or a storage operation fails.
    #[boxed]
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let failed = |error: &dyn std::fmt::Display| HandlerError::Failed(error.to_string());
        let request = decode_message(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let response = match request {
            Request::Report { evidence } => self.local_report(evidence).await,
            Request::Missing { node, objects } => {
                self.missing.lock().insert(node, objects, self.clock().monotonic());
                self.activity().note();
                Ok(NodeReport::default())
            }
            Request::StoreLosses { losses } => {
                let stored = self.catalog.registry().update_losses(|it| it.merge(&losses)).await;
                stored.map(|()| NodeReport::default())
            }
        };
        let response = response.map_err(|error| failed(&error))?;
        encode_message(&response).map(Message::from).map_err(|error| failed(&error))
    }
}
