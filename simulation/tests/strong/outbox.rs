//! Tests for the rules of the outbox. Each test detects at least one planted bug.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use quorate_admin::backend::published::STOPPING;
use quorate_catalog::{
    CatalogError, DeletionRequest, DeliveryRequest, ObjectSettings, OverflowPolicy,
    ReplicationStatus, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_delivery::{BacklogLimit, ChangeDelivery, Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_registry::settings::{
    EventKind, NotificationRule, Purpose, ReplicationRule, SubscriptionRules,
};
use quorate_registry::{BucketRecord, RegistryError, Versioning};
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::io_counters;
use quorate_simulation::network::LinkQuality;
use quorate_store::Family;

use crate::strong::harness::{TestCluster, id, key, with_cluster};

/// The number of pending events at which the target blocks writes.
const PENDING_MAX: u64 = 200;

/// A target that records the key, the kind and the size of each event.
#[derive(Default)]
struct Target {
    is_down: AtomicBool,
    events: Mutex<Vec<(String, EventKind, u64)>>,
}

#[boxed]
impl Delivery for Target {
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        if self.is_down.load(Ordering::Relaxed) || request.key.as_str().starts_with("poison") {
            return Err(DeliveryError::Retry("rejected".to_owned()));
        }
        let summary = &request.change.summary;
        self.events.lock().push((request.key.to_string(), summary.kind, summary.size));
        Ok(())
    }

    fn backlog_limit(&self, _target: &str) -> Option<BacklogLimit> {
        Some(BacklogLimit { pending_max: PENDING_MAX, policy: OverflowPolicy::Block })
    }
}

impl Target {
    /// Returns a new target that receives the deliveries of all nodes.
    fn start(harness: &TestCluster) -> Arc<Self> {
        let target = Arc::new(Self::default());
        (1..=3).for_each(|number| harness.node(number).start_dispatcher(target.clone()));
        target
    }

    /// Subscribes a new target to the bucket. The harness keeps its outdated bucket record, as a
    /// gateway would that missed the change.
    async fn subscribe(harness: &TestCluster) -> Arc<Self> {
        let target = Self::start(harness);
        let rule = NotificationRule { events: vec!["s3:*".to_owned()], ..<_>::default() };
        set_rules(harness, vec![("t".to_owned(), SubscriptionRules::Notification(vec![rule]))])
            .await;
        target
    }

    fn set_down(&self, is_down: impl Into<bool>) {
        self.is_down.store(is_down.into(), Ordering::Relaxed);
    }

    fn kinds(&self) -> Vec<EventKind> {
        self.events.lock().iter().map(|(_, kind, _)| *kind).collect()
    }
}

async fn set_rules(harness: &TestCluster, rules: Vec<(String, SubscriptionRules)>) {
    let node = harness.node(1);
    let change = node.registry().change_settings_fenced(&harness.bucket, |settings| {
        settings.subscriptions.replace(Purpose::Notification, rules.clone());
        Ok(())
    });
    change.await.unwrap();
}

/// Replicates all objects and deletions to the target, starting from the harness's bucket record.
async fn replicate(harness: &TestCluster) -> Result<Arc<BucketRecord>, RegistryError> {
    let rule = ReplicationRule { enabled: true, delete_markers: true, ..<_>::default() };
    let (node, rules) = (harness.node(1), BTreeMap::from([("t".to_owned(), vec![rule])]));
    node.registry().set_replication(&harness.bucket, &rules).await
}

async fn replication_status(harness: &TestCluster, name: &str) -> Option<ReplicationStatus> {
    let (node, bucket, key) = (harness.node(1), current_bucket(harness), key(name));
    let found = Box::pin(node.catalog.head_with_delivery(&bucket, &key, None)).await;
    let (record, _, delivery) = found.ok()?;
    delivery.status(&bucket, &record)
}

fn current_bucket(harness: &TestCluster) -> Arc<BucketRecord> {
    harness.node(1).registry().bucket_by_id(harness.bucket.id).unwrap()
}

async fn put(harness: &TestCluster, via: u8, name: &str, size: usize) {
    let current =
        TestCluster { cluster: Arc::clone(&harness.cluster), bucket: current_bucket(harness) };
    Box::pin(current.put(via, name, &"x".repeat(size), WriteCondition::Always)).await.unwrap();
}

async fn delete(harness: &TestCluster, name: &str) {
    let (node, bucket, key) = (harness.node(2), current_bucket(harness), key(name));
    node.catalog.delete_object(&bucket, &key, DeletionRequest::default()).await.unwrap();
}

fn rows_in(harness: &TestCluster, family: Family) -> usize {
    let count =
        |number| harness.cluster.rows(id(number)).keys().filter(|it| it.0 == family).count();
    (1..=3).map(count).sum()
}

fn has_pending_changes(harness: &TestCluster) -> bool {
    let is_indexed =
        |number| harness.cluster.rows(id(number)).keys().any(|it| it.1.starts_with(b"outbox/"));
    (1..=3).any(is_indexed)
}

/// Writes `count` keys through all nodes, and starts one write in each `interval`.
async fn put_steadily(harness: &TestCluster, count: u8, interval: Duration) {
    let write = async |number: u8| {
        harness.cluster.world().time().sleep(interval * u32::from(number)).await;
        put(harness, number % 3 + 1, &number.to_string(), 1).await;
    };
    join_all((0..count).map(write)).await;
}

#[test]
fn acknowledgements_of_separate_writes_start_together() {
    with_cluster(90, Level::Strong, |harness| async move {
        let (target, time) = (Target::subscribe(&harness).await, harness.cluster.world().time());
        harness.sleep(5).await;
        let tick = Duration::from_millis(1);
        let quality = LinkQuality { latency_min: tick, latency_max: tick, ..<_>::default() };
        for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
            harness.cluster.world().network().set_quality(id(from), id(to), quality);
        }
        put_steadily(&harness, 60, tick).await;
        time.sleep(Duration::from_millis(80)).await;
        assert_eq!(target.kinds().len(), 60);
        assert!(has_pending_changes(&harness));

        let _before = io_counters::take();
        let mut syncs_by_tick = Vec::new();
        for _ in 0..250 {
            time.sleep(tick).await;
            syncs_by_tick.push(io_counters::take().syncs);
        }
        syncs_by_tick.retain(|syncs| *syncs > 0);

        assert!(!has_pending_changes(&harness));
        // Separate acknowledgements would commit during 60 ticks, like their writes.
        assert!(syncs_by_tick.len() <= 20, "{syncs_by_tick:?}");
    });
}

#[test]
fn backlog_of_many_batches_is_delivered_once_and_acknowledged() {
    with_cluster(91, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        harness.sleep(5).await;
        // Slow commits keep the acknowledgements in flight until sweeps have found their rows.
        let slow_down = |by| (1..=3).for_each(|it| harness.cluster.world().slow_disk(id(it), by));
        let names: Vec<String> = (0..360).map(|number| number.to_string()).collect();
        for names in names.chunks(60) {
            join_all(names.iter().map(|name| put(&harness, 1, name, 1))).await;
        }
        slow_down(Duration::from_millis(300));
        harness.sleep(5).await;
        slow_down(Duration::ZERO);
        harness.sleep(15).await;

        let mut delivered: Vec<_> = target.events.lock().iter().map(|it| it.0.clone()).collect();
        delivered.sort_by_key(|name| name.parse::<u32>().unwrap());
        assert_eq!(delivered, names);
        assert!(!has_pending_changes(&harness));
    });
}

#[test]
fn gateway_with_an_outdated_bucket_record_causes_an_event() {
    with_cluster(80, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        Box::pin(harness.put(2, "k", "xxx", WriteCondition::Always)).await.unwrap();
        delete(&harness, "missing").await;
        harness.sleep(5).await;

        assert_eq!(*target.events.lock(), [("k".to_owned(), EventKind::Put, 3)]);
    });
}

#[test]
fn hot_key_keeps_every_event_in_order_while_the_target_is_down() {
    with_cluster(81, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        target.set_down(true);
        for size in 1..=70 {
            put(&harness, u8::try_from(size % 3 + 1).unwrap(), "hot", size).await;
        }
        harness.sleep(5).await;
        let report = harness.node(3).catalog.outboxes().backlogs(None).await.unwrap();
        assert_eq!(report.backlogs.iter().map(|it| it.pending).sum::<u64>(), 70);
        target.set_down(false);
        harness.sleep(20).await;

        let sizes: Vec<u64> = target.events.lock().iter().map(|(.., size)| *size).collect();
        assert_eq!(sizes, (1..=70).collect::<Vec<u64>>());
        harness.sleep(300).await;
        assert_eq!(rows_in(&harness, Family::Versions), 0, "overflow rows must be purged");
    });
}

#[test]
fn deletion_is_not_purged_before_it_is_delivered() {
    with_cluster(82, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        target.set_down(true);
        put(&harness, 1, "k", 1).await;
        delete(&harness, "k").await;
        harness.sleep(300).await;
        let bucket = current_bucket(&harness);
        assert!(harness.node(1).registry().delete_bucket(&bucket).await.is_err());
        target.set_down(false);
        harness.sleep(300).await;

        assert_eq!(target.kinds(), [EventKind::Put, EventKind::Delete]);
        assert_eq!(rows_in(&harness, Family::Objects), 0);
    });
}

#[test]
fn acknowledgement_does_not_change_the_modification_time() {
    with_cluster(83, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        let head = async || {
            harness.node(3).catalog.head_object(&harness.bucket, &key("k"), None).await.unwrap().0
        };
        target.set_down(true);
        put(&harness, 1, "k", 5).await;
        let before = head().await;
        harness.sleep(5).await;
        target.set_down(false);
        harness.sleep(20).await;

        assert_eq!(target.kinds(), [EventKind::Put]);
        assert_eq!(head().await, before);
        assert_eq!(harness.text(2, "k").await.unwrap(), "xxxxx");
    });
}

/// Isolates node 1 during its writes, and checks that exactly those that took effect have an event.
async fn isolate_during_writes(harness: Arc<TestCluster>) {
    let target = Target::subscribe(&harness).await;
    let (time, step) = (harness.cluster.world().time(), Duration::from_millis(1));
    // The writes are in all stages of their rounds when their gateway is cut off.
    let write = async |number: u32| {
        time.sleep(step * number).await;
        let name = number.to_string();
        drop(Box::pin(harness.put(1, &name, "a", WriteCondition::Always)).await);
    };
    let isolate = async {
        time.sleep(step * 150).await;
        harness.isolate(1);
    };
    join(join_all((0..150).map(write)), isolate).await;
    harness.sleep(30).await;
    let mut happened = Vec::new();
    for name in (0..150).map(|number| number.to_string()) {
        let absent = Box::pin(harness.put(2, &name, "bb", WriteCondition::Absent)).await;
        happened.extend(matches!(absent, Err(CatalogError::ConditionFailed)).then_some(name));
    }
    (2..=3).for_each(|other| harness.heal(1, other));
    harness.sleep(60).await;

    let events = target.events.lock().clone();
    let mut reported: Vec<_> = events.into_iter().filter(|it| it.2 == 1).map(|it| it.0).collect();
    reported.sort();
    reported.dedup();
    happened.sort();
    assert!((1..150).contains(&happened.len()), "{happened:?}");
    assert_eq!(reported, happened);
}

#[test]
fn interrupted_offer_has_an_event_only_if_it_took_effect() {
    with_cluster(84, Level::Strong, |harness| Box::pin(isolate_during_writes(harness)));
}

#[test]
fn write_that_only_an_isolated_replica_accepted_has_no_event() {
    with_cluster(84, Level::Strong, |harness| async move {
        // With an offer, a gateway never accepts before its peers. A stopping peer prevents offers.
        harness.sleep(5).await;
        harness.node(3).membership.gossip().publish(STOPPING, "yes".to_owned());
        harness.sleep(10).await;
        // Slow links keep many accepts in flight.
        let network = harness.cluster.world().network();
        for (from, to) in [(1, 2), (1, 3), (2, 1), (3, 1)] {
            network.set_quality(
                id(from),
                id(to),
                network.usual_quality().slow(Duration::from_millis(8)),
            );
        }
        Box::pin(isolate_during_writes(harness)).await;
    });
}

#[test]
fn void_deletion_of_a_version_has_no_event() {
    with_cluster(85, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        harness
            .node(1)
            .registry()
            .set_versioning(&harness.bucket, Versioning::Enabled)
            .await
            .unwrap();
        let (bucket, catalog) = (current_bucket(&harness), harness.node(2).catalog.clone());
        target.set_down(true);
        put(&harness, 1, "k", 1).await;
        let version = catalog.head_object(&bucket, &key("k"), None).await.unwrap().0.version;
        let point = "version deleted, object record not checked";
        harness.cluster.coverage().arm(ArmedCrash { node: id(3), point });
        let (node, deleted) = (harness.node(3), Arc::clone(&bucket));
        let tasks = Arc::clone(&node.environment().tasks);
        let deletion = async move {
            let request = DeletionRequest { version, ..DeletionRequest::default() };
            drop(node.catalog.delete_object(&deleted, &key("k"), request).await);
        };
        tasks.spawn("deletion", Box::pin(deletion)).detach();
        harness.sleep(20).await;
        assert!(harness.cluster.node(id(3)).is_none());
        // Any change of the current version makes the interrupted deletion void.
        let keep = Arc::new(|settings: &ObjectSettings| Ok(settings.clone()));
        catalog.change_object_settings(&bucket, &key("k"), version, keep).await.unwrap();
        target.set_down(false);
        harness.sleep(30).await;

        assert_eq!(harness.text(1, "k").await.unwrap(), "x");
        assert_eq!(target.kinds(), [EventKind::Put]);
    });
}

#[test]
fn rejected_keys_delay_no_other_key_until_the_backlog_is_full() {
    with_cluster(86, Level::Strong, |harness| async move {
        let target = Target::subscribe(&harness).await;
        for number in 1..PENDING_MAX {
            put(&harness, 1, &format!("poison/{number}"), 1).await;
        }
        harness.sleep(20).await;
        put(&harness, 2, "good", 1).await;
        harness.sleep(8).await;
        assert_eq!(target.kinds(), [EventKind::Put]);

        put(&harness, 1, "poison/last", 1).await;
        harness.sleep(15).await;
        let blocked = Box::pin(harness.put(3, "late", "x", WriteCondition::Always)).await;
        assert!(matches!(blocked, Err(CatalogError::SlowDown { .. })), "{blocked:?}");

        // Removing the subscription discards its events.
        set_rules(&harness, Vec::new()).await;
        harness.sleep(30).await;
        assert!(!has_pending_changes(&harness));
        assert_eq!(target.kinds(), [EventKind::Put]);
    });
}

#[test]
fn write_that_races_with_a_replication_rule_is_not_completed_without_a_delivery() {
    with_cluster(87, Level::Strong, |harness| async move {
        let target = Target::start(&harness);
        target.set_down(true);
        let (time, step) = (harness.cluster.world().time(), Duration::from_micros(400));
        let write = async |number: u32| {
            time.sleep(step * number).await;
            let name = number.to_string();
            drop(Box::pin(harness.put(2, &name, "a", WriteCondition::Always)).await);
        };
        let configure = async {
            time.sleep(step * 30).await;
            replicate(&harness).await.unwrap();
        };
        join(join_all((0..100).map(write)), configure).await;
        harness.sleep(5).await;
        put(&harness, 1, "later", 1).await;

        for name in (0..100).map(|number| number.to_string()) {
            let status = replication_status(&harness, &name).await;
            assert_ne!(status, Some(ReplicationStatus::Completed), "{name}");
        }
        target.set_down(false);
        harness.sleep(30).await;
        assert_eq!(replication_status(&harness, "later").await, Some(ReplicationStatus::Completed));
    });
}

#[test]
fn replication_is_refused_if_versioning_was_suspended_in_the_meantime() {
    with_cluster(88, Level::Strong, |harness| async move {
        let node = harness.node(1);
        for versioning in [Versioning::Enabled, Versioning::Suspended] {
            node.registry().set_versioning(&harness.bucket, versioning).await.unwrap();
        }
        harness.sleep(5).await;

        assert!(matches!(replicate(&harness).await, Err(RegistryError::Refused { .. })));
        assert!(current_bucket(&harness).settings.subscriptions.is_empty());
    });
}

#[test]
fn backfill_does_not_supersede_a_pending_deletion() {
    with_cluster(89, Level::Strong, |harness| async move {
        let target = Target::start(&harness);
        target.set_down(true);
        let bucket = replicate(&harness).await.unwrap();
        let subscription =
            bucket.settings.subscriptions.find(Purpose::Replication, "t").unwrap().id;
        put(&harness, 1, "k", 1).await;
        delete(&harness, "k").await;
        let (node, key) = (harness.node(1), key("k"));
        Box::pin(node.catalog.queue_existing(&bucket, &key, subscription, &[None])).await.unwrap();
        target.set_down(false);
        harness.sleep(30).await;

        assert_eq!(target.kinds().last(), Some(&EventKind::Delete));
    });
}
