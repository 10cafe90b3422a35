//! The census, a background worker that counts the pending changes in the outbox index.
//!
//! It starts sweeps for overdue rows, reports overdue rows of other nodes to them, and publishes the
//! backlogs through gossip. Every node adds up those backlogs to enforce the limits, so a backlog
//! can exceed its limit by the writes of a few seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use super::messages::{OutboxReply, OutboxRequest};
use quorate_base::env::{Backlog, BacklogReport, NextStep, Step, UnixMillis, Worker};
use quorate_base::ring::Partition;
use quorate_base::types::{NodeId, SortSmall, SortedMap, SortedSet};
use quorate_catalog::recording::{IndexEntry, LaneId, read_page, whole_index};
use quorate_catalog::{Assignment, Catalog, CatalogError, SubscriptionBacklog, TargetBacklog};
use quorate_cluster::membership::{Gossip, Liveness, facts};
use quorate_cluster::tables::{Level, ReplicaSet, ReplicationError, RowKey};
use quorate_registry::settings::{Purpose, SubscriptionId};
use quorate_registry::{BucketRecord, call_peer};

use super::delivery::Delivery;
use super::metrics::{LAG, PENDING};

/// The shortest interval between two censuses.
const INTERVAL: Duration = Duration::from_secs(1);
/// A census takes at most `1 / TIME_DIVISOR` of the time.
const TIME_DIVISOR: u32 = 10;
/// The number of index entries that are read at once.
const PAGE_ROWS: usize = 4096;
/// The age in milliseconds at which a change has missed its prompt delivery.
const OVERDUE_MILLIS: u64 = 1_000;
/// The age in milliseconds at which a replica reports a change to the responsible node.
const REPORT_MILLIS: u64 = 5_000;
/// The age of a pending change that a few retries explain.
const TOLERATED_AGE: Duration = Duration::from_secs(30);
/// The maximum number of rows of one lane that a census reports to one node.
pub(super) const REPORTED_ROWS_MAX: usize = 32;
/// The maximum number of backlogs that a node publishes, and the length of their error texts.
const PUBLISHED_MAX: usize = 16;
const ERROR_CHARS_MAX: usize = 160;
/// The number of censuses without work after which a lane is stopped.
const IDLE_CENSUSES: u32 = 60;

/// Returns whether a change from `time` is overdue. A change from the future is overdue too,
/// because a wrong clock must not delay it.
pub(super) const fn is_overdue(time: UnixMillis, now: UnixMillis) -> bool {
    now.0.abs_diff(time.0) >= OVERDUE_MILLIS
}

/// Returns whether the lane of a subscription may deliver or discard its changes.
fn may_process(bucket: &BucketRecord, id: SubscriptionId) -> bool {
    let is_known = match bucket.settings.subscriptions.get(id) {
        Some(subscription) => subscription.purpose() != Purpose::Import,
        // The subscription was removed, unless this node has yet to learn of it.
        None => id.epoch() <= bucket.epoch,
    };
    is_known && bucket.level == Level::Strong
}

/// The assignment of a bucket's rows to the nodes that deliver their changes.
pub(super) struct Responsibility {
    pub(super) bucket: Arc<BucketRecord>,
    node: NodeId,
    assignment: Arc<Assignment>,
    by_partition: BTreeMap<Partition, Option<NodeId>>,
}

impl Responsibility {
    fn for_bucket(catalog: &Catalog, lane: LaneId) -> Option<Self> {
        let bucket = catalog.registry().bucket_by_id(lane.bucket)?;
        let assignment = catalog.assignment().ok()?;
        Some(Self {
            bucket,
            assignment,
            node: catalog.coordinator().context().node,
            by_partition: BTreeMap::new(),
        })
    }

    /// Returns the assignment for a lane, or `None` if the lane must not process its rows now.
    pub(super) fn for_lane(catalog: &Catalog, lane: LaneId) -> Option<Self> {
        Self::for_bucket(catalog, lane).filter(|it| may_process(&it.bucket, lane.subscription))
    }

    /// Returns the first replica of a row that appears to be up.
    fn node_for(&mut self, row: &RowKey) -> Option<NodeId> {
        let partition = row.partition(self.assignment.layout());
        *self.by_partition.entry(partition).or_insert_with(|| {
            let replicas = ReplicaSet::of(self.assignment.layout(), partition);
            let replicas = replicas.owners(usize::from(self.bucket.n));
            replicas.iter().copied().find(|node| !self.assignment.down().contains(node))
        })
    }

    /// Returns whether this node delivers the changes of a row.
    pub(super) fn is_mine(&mut self, row: &RowKey) -> bool {
        self.node_for(row) == Some(self.node)
    }
}

/// The findings of a census about one lane.
struct LaneCount {
    responsibility: Responsibility,
    pending: u64,
    oldest: Option<UnixMillis>,
    has_overdue: bool,
    /// Whether a change is so recent that a later census may treat it differently.
    has_recent: bool,
    /// Overdue rows, by the other node that is responsible for them.
    to_report: SortedMap<NodeId, Vec<RowKey>>,
}

impl LaneCount {
    fn add(&mut self, entry: IndexEntry, now: UnixMillis) {
        self.has_recent |= now.0.abs_diff(entry.oldest.0) < REPORT_MILLIS;
        if self.responsibility.is_mine(&entry.row) {
            self.pending += u64::from(entry.count);
            self.oldest.get_or_insert(entry.oldest);
            self.has_overdue |= is_overdue(entry.oldest, now);
        } else if now.0.abs_diff(entry.oldest.0) >= REPORT_MILLIS
            && let Some(node) = self.responsibility.node_for(&entry.row)
        {
            let rows = self.to_report.entry(node).or_default();
            if rows.len() < REPORTED_ROWS_MAX {
                rows.push(entry.row);
            }
        }
    }
}

/// The state of the census between its passes.
pub(super) struct Census {
    catalog: Catalog,
    gossip: Arc<dyn Gossip>,
    delivery: Arc<dyn Delivery>,
    /// The number of consecutive censuses for which each lane had no work.
    idle: BTreeMap<LaneId, u32>,
    /// The label values of the gauges, and the gossip value, as last published.
    labels: SortedSet<(String, Purpose)>,
    published: String,
    /// The assignment and the counter of bucket changes at the last census.
    inputs: Option<(Arc<Assignment>, u64)>,
    /// The last counts, if they stay valid until the index or `inputs` change.
    settled: Option<BTreeMap<LaneId, LaneCount>>,
}

impl Census {
    pub(super) fn worker(
        catalog: Catalog,
        gossip: Arc<dyn Gossip>,
        delivery: Arc<dyn Delivery>,
    ) -> Worker {
        let (idle, labels, published) = (BTreeMap::new(), SortedSet::new(), String::new());
        let step: Step<Self> = |census| census.step().map(Some).boxed();
        let census = Self {
            catalog,
            gossip,
            delivery,
            idle,
            labels,
            published,
            inputs: None,
            settled: None,
        };
        Worker::new("outbox-census", NextStep::after(INTERVAL), census, step)
    }

    async fn step(&mut self) -> NextStep {
        let clock = Arc::clone(&self.catalog.coordinator().context().clock);
        let started = clock.monotonic();
        let is_unchanged = self.is_unchanged();
        let settled = self.settled.take().filter(|_| is_unchanged);
        // A count can miss a change that was announced earlier and is not durable yet.
        let is_settled = settled.is_some()
            || (is_unchanged && self.catalog.coordinator().replica().rows().waiting() == 0);
        let counted = match settled {
            Some(lanes) => Ok(lanes),
            None => self.count().await,
        };
        let pause = INTERVAL.max(clock.monotonic().since(started) * (TIME_DIVISOR - 1));
        let next = NextStep::after(pause).with_error_of(&counted);
        if let Ok(lanes) = counted {
            self.publish(&lanes, clock.wall());
            self.schedule(&lanes);
            self.settled =
                Some(lanes).filter(|lanes| is_settled && lanes.values().all(|it| !it.has_recent));
        }
        let is_empty = self.settled.as_ref().is_some_and(BTreeMap::is_empty);
        if is_empty && self.idle.is_empty() { next.unless_idle() } else { next }
    }

    /// Returns whether the index, the assignment and the buckets are as they were at the last call.
    fn is_unchanged(&mut self) -> bool {
        let is_index_changed =
            self.catalog.outbox_state().is_index_changed.swap(false, Ordering::AcqRel);
        let Ok(assignment) = self.catalog.assignment() else { return false };
        let buckets = self.catalog.registry().bucket_changes();
        let before = self.inputs.replace((Arc::clone(&assignment), buckets));
        !is_index_changed
            && before.is_some_and(|it| Arc::ptr_eq(&it.0, &assignment) && it.1 == buckets)
    }

    async fn count(&self) -> Result<BTreeMap<LaneId, LaneCount>, CatalogError> {
        let (coordinator, mut lanes) = (self.catalog.coordinator(), BTreeMap::new());
        let (now, mut rest) = (coordinator.context().clock.wall(), Some(whole_index()));
        while let Some(range) = rest {
            let page = read_page(coordinator.replica().rows(), range, PAGE_ROWS).await;
            let (entries, next) = page.map_err(ReplicationError::from)?;
            for entry in entries {
                let lane = lanes.entry(entry.lane).or_insert_with(|| {
                    Some(LaneCount {
                        responsibility: Responsibility::for_bucket(&self.catalog, entry.lane)?,
                        pending: 0,
                        oldest: None,
                        has_overdue: false,
                        has_recent: false,
                        to_report: SortedMap::new(),
                    })
                });
                if let Some(lane) = lane {
                    lane.add(entry, now);
                }
            }
            rest = next;
        }
        Ok(lanes.into_iter().filter_map(|(id, count)| Some((id, count?))).collect())
    }

    /// Requests sweeps, reports the rows of other nodes, and stops idle lanes.
    fn schedule(&mut self, lanes: &BTreeMap<LaneId, LaneCount>) {
        let (state, mut reports) = (self.catalog.outbox_state(), Vec::new());
        for (&lane, count) in lanes {
            if !may_process(&count.responsibility.bucket, lane.subscription) {
                continue;
            }
            if count.has_overdue {
                state.post(lane, |inbox| inbox.needs_sweep = true);
            }
            for (node, rows) in count.to_report.clone() {
                let rows = rows.into_iter().map(|row| (row.table, row.routing, row.sort)).collect();
                reports.push((node, OutboxRequest::OverdueRows { lane, rows }));
            }
        }
        let idle = std::mem::take(&mut self.idle);
        state.lanes.lock().retain(|lane, mailbox| {
            let is_active = std::mem::take(&mut mailbox.inbox.lock().is_active);
            let censuses = if is_active { 0 } else { idle.get(lane).map_or(1, |it| it + 1) };
            self.idle.insert(*lane, censuses);
            censuses < IDLE_CENSUSES
        });
        if self.idle.values().any(|censuses| *censuses >= IDLE_CENSUSES) {
            state.lanes_changed.notify_one();
        }
        if reports.is_empty() {
            return;
        }
        // An unresponsive peer must not delay the next census, which repeats a lost report.
        let coordinator = self.catalog.coordinator().clone();
        let send = async move {
            let calls =
                reports.iter().map(|(node, it)| call_peer::<OutboxReply>(&coordinator, *node, it));
            drop(join_all(calls).await);
        };
        self.catalog.coordinator().context().tasks.spawn("overdue rows", send.boxed()).detach();
    }

    /// Updates the status, the metrics, the gossip fact and the set of overflowing targets.
    fn publish(&mut self, lanes: &BTreeMap<LaneId, LaneCount>, now: UnixMillis) {
        let (state, mut local, mut own) = (self.catalog.outbox_state(), Vec::new(), Vec::new());
        for (lane, count) in lanes {
            let subscriptions = &count.responsibility.bucket.settings.subscriptions;
            let (Some(found), Some(oldest)) = (subscriptions.get(lane.subscription), count.oldest)
            else {
                continue;
            };
            let error = state.lanes.lock().get(lane).and_then(|it| it.inbox.lock().error.clone());
            let (bucket, subscription, pending) = (lane.bucket, lane.subscription, count.pending);
            let (target, purpose) = (found.target.clone(), found.purpose());
            if purpose != Purpose::Import {
                let error = error.as_ref().map(|it| it.chars().take(ERROR_CHARS_MAX).collect());
                own.push(TargetBacklog { target, purpose, pending, oldest, error });
            }
            let oldest = Some(oldest);
            local.push(SubscriptionBacklog { bucket, subscription, pending, oldest, error });
        }
        state.local_backlogs.store(Arc::new(local));
        let mut own = by_target(own);
        self.update_gauges(&own, now);
        self.report_backlog(&own, now);
        own.retain(|backlog| is_overdue(backlog.oldest, now));
        own.sort_small_by_key(|backlog| std::cmp::Reverse(backlog.pending));
        own.truncate(PUBLISHED_MAX);
        let fact = encode_backlogs(own.clone());
        if fact != self.published {
            self.gossip.publish(facts::BACKLOGS, fact.clone());
            self.published = fact;
        }
        self.apply_limits(own);
    }

    fn report_backlog(&self, backlogs: &[TargetBacklog], now: UnixMillis) {
        let oldest = backlogs.iter().map(|backlog| backlog.oldest).min().unwrap_or(now);
        let report = BacklogReport {
            size: backlogs.iter().map(|backlog| backlog.pending).sum(),
            age: Duration::from_millis(now.0.saturating_sub(oldest.0)),
            tolerated_age: TOLERATED_AGE,
            // The targets set the pace. Only a target's own limit may hold up writers.
            is_saturated: false,
        };
        self.catalog.pacer().report(Backlog::Outbox, report);
    }

    fn update_gauges(&mut self, backlogs: &[TargetBacklog], now: UnixMillis) {
        let set = |(target, purpose): &(String, Purpose), pending: u64, lag_millis: u64| {
            let labels = [target.as_str(), purpose.name()];
            let value = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
            PENDING.with_label_values(&labels).set(value(pending));
            LAG.with_label_values(&labels).set(value(lag_millis / 1000));
        };
        let mut drained = std::mem::take(&mut self.labels);
        for backlog in backlogs {
            let label = (backlog.target.clone(), backlog.purpose);
            set(&label, backlog.pending, now.0.saturating_sub(backlog.oldest.0));
            drained.remove(&label);
            self.labels.insert(label);
        }
        drained.iter().for_each(|label| set(label, 0, 0));
    }

    /// Adds the backlogs of the peers to `own`, and determines the targets that exceed their limit.
    fn apply_limits(&self, mut own: Vec<TargetBacklog>) {
        let me = self.catalog.coordinator().context().node;
        let is_used = !own.is_empty() || self.catalog.registry().has_subscriptions();
        let peers = if is_used { self.gossip.peers() } else { Vec::new() };
        for peer in peers.iter().filter(|peer| peer.node != me && peer.liveness == Liveness::Up) {
            let fact = peer.facts.get(facts::BACKLOGS);
            own.extend(
                fact.and_then(|it| serde_json::from_str::<Vec<_>>(it).ok()).unwrap_or_default(),
            );
        }
        let backlogs = by_target(own);
        let overflowing = backlogs.iter().filter_map(|backlog| {
            let limit = self.delivery.backlog_limit(&backlog.target)?;
            let is_full =
                backlog.purpose == Purpose::Notification && backlog.pending >= limit.pending_max;
            is_full.then(|| (backlog.target.clone(), limit.policy))
        });
        self.catalog.outbox_state().overflowing.store(Arc::new(overflowing.collect()));
        self.catalog.outbox_state().target_backlogs.store(Arc::new(backlogs));
    }
}

/// Adds up the backlogs that have the same target and purpose.
fn by_target(backlogs: Vec<TargetBacklog>) -> Vec<TargetBacklog> {
    let mut sums: SortedMap<(String, Purpose), TargetBacklog> = SortedMap::new();
    for backlog in backlogs {
        let empty = || TargetBacklog { pending: 0, ..backlog.clone() };
        let sum = sums.entry((backlog.target.clone(), backlog.purpose)).or_insert_with(empty);
        sum.pending = sum.pending.saturating_add(backlog.pending);
        sum.oldest = sum.oldest.min(backlog.oldest);
        sum.error = sum.error.take().or(backlog.error);
    }
    sums.into_values().collect()
}

/// Encodes backlogs as a gossip value. If they do not fit, error texts are dropped first, and then
/// whole backlogs, each from the end.
fn encode_backlogs(mut backlogs: Vec<TargetBacklog>) -> String {
    while !backlogs.is_empty() {
        let value = serde_json::to_string(&backlogs).unwrap_or_default();
        if value.len() <= facts::VALUE_BYTES_MAX {
            return value;
        }
        if backlogs.iter_mut().rev().find_map(|backlog| backlog.error.take()).is_none() {
            backlogs.pop();
        }
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use super::{BucketRecord, Level, Purpose, TargetBacklog, UnixMillis, may_process};
    use quorate_registry::settings::{SubscriptionRules, Subscriptions};

    #[test]
    fn lane_waits_for_the_epoch_of_its_subscription() {
        let mut subscriptions = Subscriptions::default();
        subscriptions.replace(Purpose::Site, vec![("b".to_owned(), SubscriptionRules::Site)]);
        subscriptions.assign_ids(5, UnixMillis(0));
        let id = subscriptions.find(Purpose::Site, "b").unwrap().id;
        let without_it = |epoch| BucketRecord { epoch, ..BucketRecord::example(Level::Strong) };

        assert!(!may_process(&without_it(4), id));
        assert!(may_process(&without_it(6), id));
    }

    #[test]
    fn backlogs_with_long_errors_fit_into_gossip() {
        let backlog = |number| TargetBacklog {
            target: format!("target-{number}"),
            purpose: Purpose::Site,
            pending: 1_000,
            oldest: UnixMillis(1 << 41),
            error: Some("é".repeat(super::ERROR_CHARS_MAX)),
        };

        let value = super::encode_backlogs((0..super::PUBLISHED_MAX).map(backlog).collect());

        assert!(value.len() <= super::facts::VALUE_BYTES_MAX);
        let decoded: Vec<TargetBacklog> = serde_json::from_str(&value).unwrap();
        assert_eq!((decoded.len(), &decoded[0]), (super::PUBLISHED_MAX, &backlog(0)));
    }
}
