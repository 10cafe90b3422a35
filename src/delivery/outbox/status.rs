//! Cluster-wide reports on pending changes, and the requests from peers that serve them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use super::messages::{OutboxReply, OutboxRequest};
use crate::handles::Outboxes;
use quorate_base::codec::decode_message;
use quorate_base::consensus::majority;
use quorate_base::env::{UnixMillis, deadline_in};
use quorate_base::types::{BucketId, Key, NodeId};
use quorate_catalog::index::scan_ranges_of;
use quorate_catalog::operations::encode_reply;
use quorate_catalog::recording::{LaneId, read_page};
use quorate_catalog::{CatalogError, SubscriptionBacklog, TargetBacklog};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{ReplicaSet, ReplicationError, RowKey, TableId};
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message};
use quorate_registry::settings::{Purpose, SubscriptionId};
use quorate_registry::{BucketRecord, call_peer};

use super::census::REPORTED_ROWS_MAX;
use super::drain::object_of;

/// The maximum number of pending keys that one node lists.
const LISTED_KEYS_MAX: usize = 1000;
/// The time for which the deletion of a bucket waits for its last deliveries.
const DELETION_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The backlogs of subscriptions, added up over the members.
#[derive(Clone, Debug, Default)]
pub struct BacklogReport {
    /// The subscriptions that have pending changes.
    pub backlogs: Vec<SubscriptionBacklog>,
    /// The members that are up but did not respond. Their share is missing.
    pub unresponsive: Vec<NodeId>,
}

/// A key with pending changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingKey {
    /// The object key.
    pub key: Key,
    /// The time of the oldest pending change.
    pub oldest: UnixMillis,
}

impl<'a> Outboxes<'a> {
    /// Returns the overdue changes of each target, as gossip reports them. A target that keeps up
    /// is not listed.
    #[must_use]
    pub fn target_backlogs(self) -> Arc<Vec<TargetBacklog>> {
        self.catalog.outbox_state().target_backlogs.load_full()
    }

    /// Returns the backlogs of one bucket or of all buckets, as of each member's last census.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    #[boxed('a)]
    pub async fn backlogs(self, bucket: Option<BucketId>) -> Result<BacklogReport, CatalogError> {
        let mut sums: BTreeMap<(BucketId, SubscriptionId), SubscriptionBacklog> = BTreeMap::new();
        let mut unresponsive = Vec::new();
        for (node, reply) in self.query_members(OutboxRequest::Backlogs { bucket }).await? {
            let Some(OutboxReply::Backlogs { backlogs }) = reply else {
                unresponsive.push(node);
                continue;
            };
            for backlog in backlogs {
                let empty = || SubscriptionBacklog { pending: 0, ..backlog.clone() };
                let sum = sums.entry((backlog.bucket, backlog.subscription)).or_insert_with(empty);
                sum.pending = sum.pending.saturating_add(backlog.pending);
                sum.oldest = sum.oldest.into_iter().chain(backlog.oldest).min();
                sum.error = sum.error.take().or(backlog.error);
            }
        }
        Ok(BacklogReport { backlogs: sums.into_values().collect(), unresponsive })
    }

    /// Returns up to `max` keys with pending changes, oldest first, from the members that respond.
    /// `max` is limited to 1,000. A stale replica may list a key that was delivered.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    #[boxed('a)]
    pub async fn pending_keys(
        self,
        bucket: &BucketRecord,
        subscription: SubscriptionId,
        max: usize,
    ) -> Result<Vec<PendingKey>, CatalogError> {
        let lane = LaneId { bucket: bucket.id, subscription };
        let mut all = BTreeSet::new();
        for (_, reply) in self.query_members(OutboxRequest::PendingKeys { lane, max }).await? {
            if let Some(OutboxReply::PendingKeys { keys }) = reply {
                all.extend(keys);
            }
        }
        let mut seen = BTreeSet::new();
        let distinct = all.into_iter().filter(|(_, key)| seen.insert(key.clone()));
        let keys = distinct
            .filter_map(|(oldest, key)| Some(PendingKey { key: Key::new(key).ok()?, oldest }));
        Ok(keys.take(max.min(LISTED_KEYS_MAX)).collect())
    }

    /// Returns whether every write that was acknowledged before this call has been delivered to a
    /// subscription. That is the case if a majority of the replicas of each scan range have no
    /// pending change, because every acknowledged write reached one of them.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    #[boxed('a)]
    pub async fn is_drained(
        self,
        bucket: &BucketRecord,
        subscription: SubscriptionId,
    ) -> Result<bool, CatalogError> {
        let (layout, lane) =
            (self.catalog.coordinator().layout()?, LaneId { bucket: bucket.id, subscription });
        let replies = self.query_members(OutboxRequest::PendingKeys { lane, max: 1 }).await?;
        let (mut drained, mut is_any_pending) = (BTreeSet::new(), false);
        for (node, reply) in replies {
            match reply {
                Some(OutboxReply::PendingKeys { keys }) if keys.is_empty() => {
                    drained.extend([node]);
                }
                Some(OutboxReply::PendingKeys { .. }) => is_any_pending = true,
                _ => {}
            }
        }
        // While rows move, the new replicas may lack them, so any pending change counts.
        let is_drained = |partition| {
            let replicas = ReplicaSet::of(&layout, partition);
            let replicas = replicas.owners(usize::from(bucket.n));
            let count = replicas.iter().filter(|node| drained.contains(*node)).count();
            count >= majority(replicas.len())
                && !(is_any_pending && layout.reassignment(partition).is_some())
        };
        Ok(self.catalog.coordinator().layout()?.version() == layout.version()
            && scan_ranges_of(&layout, bucket)
                .iter()
                .all(|scan_range| is_drained(scan_range.partition)))
    }

    /// Returns the number of members that do not respond, or `None` if any other member has a
    /// pending change. A write at a sloppy level can be pending on any member.
    #[boxed('a)]
    pub async fn silent_members_if_drained(
        self,
        bucket: &BucketRecord,
        subscription: SubscriptionId,
    ) -> Option<usize> {
        let (layout, lane) =
            (self.catalog.coordinator().layout().ok()?, LaneId { bucket: bucket.id, subscription });
        let replies = self.query_members(OutboxRequest::PendingKeys { lane, max: 1 }).await.ok()?;
        let mut silent: BTreeSet<NodeId> = layout.members().iter().map(|it| it.node).collect();
        silent.retain(|node| !layout.rebalance().is_out(*node));
        for (node, reply) in replies {
            let Some(OutboxReply::PendingKeys { keys }) = reply else { continue };
            if !keys.is_empty() {
                return None;
            }
            silent.remove(&node);
        }
        Some(silent.len())
    }

    /// Waits briefly until a bucket that is about to be deleted has delivered its changes.
    ///
    /// # Errors
    /// Returns [`CatalogError::Refused`] with the name of a target that still has pending changes.
    #[boxed('a)]
    pub async fn await_deliveries(self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let clock = &*self.catalog.coordinator().context().clock;
        let deadline = deadline_in(clock, DELETION_WAIT);
        let subscriptions = bucket.settings.subscriptions.iter();
        for subscription in subscriptions.filter(|it| it.purpose() != Purpose::Import) {
            while !self.is_drained(bucket, subscription.id).await? {
                if clock.monotonic() >= deadline {
                    let reason = format!(
                        "the bucket has changes that '{}' has not received yet; retry later, or \
                         remove the bucket's {} configuration to discard them",
                        subscription.target,
                        subscription.purpose().name()
                    );
                    return Err(CatalogError::Refused { reason });
                }
                clock.sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Sends a request to every member that appears to be up, including this node.
    async fn query_members(
        self,
        request: OutboxRequest,
    ) -> Result<Vec<(NodeId, Option<OutboxReply>)>, CatalogError> {
        let (layout, me) =
            (self.catalog.coordinator().layout()?, self.catalog.coordinator().context().node);
        let is_up = |node: &NodeId| {
            *node == me || self.catalog.coordinator().peers().liveness(*node) == Liveness::Up
        };
        let nodes: Vec<NodeId> = layout.members().iter().map(|it| it.node).filter(is_up).collect();
        let request = &request;
        let query = |node| async move {
            match node == me {
                true => (node, self.serve_outbox_request(request.clone()).await.ok()),
                false => (node, call_peer(self.catalog.coordinator(), node, request).await.ok()),
            }
        };
        Ok(join_all(nodes.into_iter().map(query)).await)
    }

    /// Handles a request from a peer. Returns `None` if the request is not about outboxes.
    #[boxed('a)]
    pub async fn serve(self, request: &Message) -> Option<Result<Message, HandlerError>> {
        let request = decode_message(&request.body).ok()?;
        Some(encode_reply(self.serve_outbox_request(request).await))
    }

    /// Handles a request about this node's outbox index.
    async fn serve_outbox_request(
        self,
        request: OutboxRequest,
    ) -> Result<OutboxReply, CatalogError> {
        match request {
            OutboxRequest::Backlogs { bucket } => {
                let mut backlogs = Vec::clone(&self.catalog.outbox_state().local_backlogs.load());
                backlogs.retain(|backlog| bucket.is_none_or(|bucket| backlog.bucket == bucket));
                Ok(OutboxReply::Backlogs { backlogs })
            }
            OutboxRequest::PendingKeys { lane, max } => self.local_pending_keys(lane, max).await,
            OutboxRequest::OverdueRows { lane, rows } => {
                let row = |(table, routing, sort): (TableId, Bytes, Bytes)| RowKey {
                    table,
                    routing,
                    sort,
                };
                let rows = rows.into_iter().take(REPORTED_ROWS_MAX).map(row);
                self.catalog.outbox_state().post(lane, |inbox| {
                    // Newer reports replace older ones, which their senders would repeat.
                    inbox.reported.drain(..inbox.reported.len().saturating_sub(LISTED_KEYS_MAX));
                    inbox.reported.extend(rows);
                });
                Ok(OutboxReply::Done)
            }
        }
    }

    async fn local_pending_keys(
        self,
        lane: LaneId,
        max: usize,
    ) -> Result<OutboxReply, CatalogError> {
        let replica = self.catalog.coordinator().replica();
        // A node that lost data cannot vouch for the absence of a change.
        if replica.local_status().rebuilt.is_under_way() {
            return Err(CatalogError::SlowDown { reason: "the node is being rebuilt".to_owned() });
        }
        let page = read_page(replica.rows(), lane.range(), max.clamp(1, LISTED_KEYS_MAX)).await;
        let entries = page.map_err(ReplicationError::from)?.0.into_iter();
        let keys = entries.filter_map(|entry| Some((entry.oldest, object_of(&entry.row)?.sort)));
        Ok(OutboxReply::PendingKeys { keys: keys.collect() })
    }
}
