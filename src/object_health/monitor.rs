//! The object monitor: its state, the requests between nodes, and the acknowledgement of losses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::catalog::Catalog;
use crate::codec::{decode_message, encode_message};
use crate::directory::LossRecords;
use crate::env::{Clock, Monotonic, deadline_in, timeout_at};
use crate::membership::{Gossip, Liveness};
use crate::net::{HandlerError, Message, ServiceId, call_at_length};
use crate::replication::ReplicationError;
use crate::ring::Layout;
use crate::types::NodeId;

use super::scanner::ScanState;
use super::tally::Tally;

/// Requests about object health.
pub const OBJECT_HEALTH_SERVICE: ServiceId = ServiceId(14);

/// How long a request waits for a scan to finish before it reports partial counts.
pub(super) const SCAN_WAIT: Duration = Duration::from_millis(1500);

/// How long a peer may take to respond.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a gathered result serves unauthenticated health probes.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// What the caller knows about missing bytes from other sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// Nothing suggests that bytes are missing.
    None,
    /// Anti-entropy reports missing bytes, so a clean result of an earlier scan is out of date.
    BytesMissing,
}

#[derive(Serialize, Deserialize)]
enum Request {
    /// Returns the node's counts and loss records.
    Report { evidence: Evidence },
    /// Merges these loss records durably.
    StoreLosses { losses: LossRecords },
}

/// Object counts and loss records, of one node or of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterObjects {
    /// Objects by availability.
    pub tally: Tally,
    /// Shards that lost all replicas, and what the operator acknowledged.
    pub losses: LossRecords,
}

/// Scans this node's shards, and gathers the results of all nodes.
pub struct ObjectMonitor {
    pub(super) catalog: Catalog,
    pub(super) gossip: Arc<dyn Gossip>,
    pub(super) state: Mutex<ScanState>,
    /// Wakes the scanner for a request.
    pub(super) wake: Arc<Notify>,
    /// The number of the last request that the scanner has served.
    pub(super) served: watch::Sender<u64>,
    cached: tokio::sync::Mutex<Option<(Monotonic, ClusterObjects)>>,
}

impl ObjectMonitor {
    /// A monitor of this catalog. It scans only once its workers run.
    #[must_use]
    pub fn new(catalog: Catalog, gossip: Arc<dyn Gossip>) -> Arc<Self> {
        let (state, wake, cached) = <_>::default();
        Arc::new(Self { catalog, gossip, state, wake, served: watch::Sender::new(0), cached })
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.catalog.coordinator().site().clock
    }

    pub(super) fn me(&self) -> NodeId {
        self.catalog.coordinator().site().node
    }

    /// The members that are down, as this node sees them.
    pub(super) fn down_members(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let peers = self.catalog.coordinator().peers();
        let members = layout.members().iter().map(|member| member.node);
        members.filter(|node| *node != self.me() && peers.liveness(*node) != Liveness::Up).collect()
    }

    /// The other members that are up, in the layout's order.
    pub(super) fn live_peers(&self, layout: &Layout) -> Vec<NodeId> {
        let down = self.down_members(layout);
        let members = layout.members().iter().map(|member| member.node);
        members.filter(|node| *node != self.me() && !down.contains(node)).collect()
    }

    /// The counts and loss records of all members that are up. Small clusters are scanned during the call.
    ///
    /// # Errors
    /// If the cluster is not initialized, or this node's loss records cannot be read.
    pub async fn gather(&self, evidence: Evidence) -> Result<ClusterObjects, ReplicationError> {
        let layout = self.catalog.coordinator().layout()?;
        let request = Request::Report { evidence };
        let peers = self.live_peers(&layout).into_iter().map(|peer| self.call(peer, &request));
        let (own, reports) = join(self.local_report(evidence), join_all(peers)).await;
        let mut total = own?;
        for report in reports {
            let report = report.unwrap_or_else(|| ClusterObjects {
                tally: Tally::unknown(),
                losses: LossRecords::default(),
            });
            total.tally.add_node(&report.tally);
            total.losses.merge(&report.losses);
        }
        let directory = self.catalog.directory();
        total.tally.shards.retain(|shard, _| !directory.is_deleted(shard.bucket));
        Ok(total)
    }

    /// As [`ObjectMonitor::gather`], at a bounded rate, for callers that present no credentials.
    ///
    /// # Errors
    /// As [`ObjectMonitor::gather`].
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
    /// If this node cannot store the acknowledgement.
    pub async fn acknowledge(&self, known: &ClusterObjects) -> Result<(), ReplicationError> {
        let mut losses = known.losses.clone();
        losses.acknowledge_shards();
        for (shard, tally) in known.tally.shards.iter().filter(|(_, tally)| tally.lost > 0) {
            losses.set_acknowledged_objects(*shard, tally.lost);
        }
        self.catalog.directory().update_losses(|stored| stored.merge(&losses)).await?;
        let peers = self.live_peers(&*self.catalog.coordinator().layout()?);
        // A member that misses the acknowledgement receives it when the records are forwarded.
        join_all(peers.into_iter().map(|peer| self.send_losses(peer, losses.clone()))).await;
        Ok(())
    }

    /// Sends loss records to a peer; returns whether it stored them.
    pub(super) async fn send_losses(&self, peer: NodeId, losses: LossRecords) -> bool {
        self.call(peer, &Request::StoreLosses { losses }).await.is_some()
    }

    async fn call(&self, peer: NodeId, request: &Request) -> Option<ClusterObjects> {
        let message = Message::from(encode_message(request).ok()?);
        let transport = &**self.catalog.coordinator().transport();
        let deadline = deadline_in(self.clock(), PEER_TIMEOUT);
        let service = (peer, OBJECT_HEALTH_SERVICE);
        let response = call_at_length(transport, self.clock(), service, message, deadline).await;
        let response =
            response.inspect_err(|error| tracing::debug!(%peer, %error, "health request failed"));
        decode_message(&response.ok()?.body).ok()
    }

    async fn local_report(&self, evidence: Evidence) -> Result<ClusterObjects, ReplicationError> {
        let layout = self.catalog.coordinator().layout()?;
        let down = self.down_members(&layout);
        let (request, is_slow) =
            self.state.lock().request(&down, evidence, self.clock().monotonic());
        self.wake.notify_one();
        if !is_slow {
            let mut served = self.served.subscribe();
            let scanned = async move { served.wait_for(|served| *served >= request).await.is_ok() };
            timeout_at(self.clock(), deadline_in(self.clock(), SCAN_WAIT), scanned).await;
        }
        let tally = self.state.lock().tally();
        Ok(ClusterObjects { tally, losses: self.catalog.directory().losses()? })
    }

    /// Serves a peer's request.
    ///
    /// # Errors
    /// [`HandlerError`] if the request is malformed or storage fails.
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let failed = |error: &dyn std::fmt::Display| HandlerError::Failed(error.to_string());
        let request = decode_message(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let response = match request {
            Request::Report { evidence } => self.local_report(evidence).await,
            Request::StoreLosses { losses } => {
                let stored = self.catalog.directory().update_losses(|it| it.merge(&losses)).await;
                stored.map(|()| ClusterObjects::default())
            }
        };
        let response = response.map_err(|error| failed(&error))?;
        encode_message(&response).map(Message::from).map_err(|error| failed(&error))
    }
}
