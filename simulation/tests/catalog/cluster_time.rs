//! Tests of cluster time. One wrong clock must neither store a wrong date nor delete anything.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::admin_api::HealthLevel;
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, DeletionRequest};
use quorate_cluster::membership::TimeFault;
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{
    BucketRecord, CreateBucket, LockRule, ObjectLocking, OwnerId, RetentionMode, RetentionPeriod,
    Versioning,
};
use quorate_simulation::clock::WallClock;
use quorate_simulation::cluster::{ClusterOptions, Speed, Volume};
use quorate_simulation::world::World;
use quorate_values::{KvChange, KvWrite, Values};

use super::{TestCluster, put, with_cluster, with_options};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const DECADE: i64 = 3_650 * DAY;

fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

impl TestCluster {
    fn jump(&self, number: u8, millis: i64) {
        self.world().with_wall(World::node_id(number), |wall| wall.jump(millis));
    }

    /// Moves a node's system clock and also its cluster time, which the next round corrects.
    pub(super) fn force_jump(&self, number: u8, millis: i64) {
        self.jump(number, millis);
        self.node(number).coordinator.context().time().accept_system_clock();
    }

    async fn reboot_with_jump(&self, number: u8, millis: i64) {
        self.crash(number);
        self.jump(number, millis);
        self.start(number).await;
    }

    fn time_fault(&self, number: u8) -> Option<TimeFault> {
        self.node(number).coordinator.context().time().confirmed().err()
    }

    #[track_caller]
    pub(super) fn assert_is_now(&self, millis: u64) {
        let now = WallClock::new(self.world().time()).now().0;
        assert!(millis.abs_diff(now) < 1_000, "the date {millis} is not the true time {now}");
    }

    /// Creates a bucket with strong keys and one day of default retention.
    async fn guarded_bucket(&self) -> Arc<BucketRecord> {
        let (name, owner) = ("guarded".parse().unwrap(), OwnerId("o".to_owned()));
        let mut settings = Arc::<BucketSettings>::default();
        Arc::make_mut(&mut settings).kv = KvMode::Strong;
        let plain = CreateBucket::new(name, owner, Level::Strong);
        let request = CreateBucket { locking: ObjectLocking::On, settings, ..plain };
        let registry = self.node(1).registry().clone();
        let bucket = registry.create_bucket(request).await.unwrap();
        let default = Some((RetentionMode::Compliance, RetentionPeriod::Days(1)));
        let bucket = registry.set_lock(&bucket, LockRule { default }).await.unwrap();
        // Every node has stored its time durably after this wait.
        self.sleep(15).await;
        bucket
    }

    async fn assert_retains_for_a_day(&self, via: u8, bucket: &BucketRecord) {
        let head = put(&self.node(via), bucket, "locked", 10).await.unwrap().head;
        self.assert_is_now(head.modified.0);
        self.assert_is_now(head.lock.retention.unwrap().until.0 - DAY.unsigned_abs());
        let deletion = DeletionRequest { version: head.version, ..DeletionRequest::default() };
        let deleted = self.node(via).catalog.delete_object(bucket, &key("locked"), deletion).await;
        assert!(matches!(deleted, Err(CatalogError::Locked)), "{deleted:?}");
    }

    async fn take_lease(&self, via: u8, bucket: &BucketRecord, seconds: u64) {
        let change = KvChange::Put { value: "holder".into(), content_type: None };
        let mut write = KvWrite::new(change, bucket.level);
        write.ttl = Some(Duration::from_secs(seconds));
        self.node(via).catalog.kv().write(bucket, &key("lease"), write).await.unwrap();
    }

    async fn has_lease(&self, via: u8, bucket: &BucketRecord) -> Result<bool, CatalogError> {
        let read = self.node(via).catalog.kv().get(bucket, &key("lease"), bucket.level).await?;
        Ok(!read.values.is_empty())
    }
}

#[test]
fn retention_does_not_depend_on_the_clock_of_the_gateway() {
    with_cluster(3, 1, |harness| async move {
        let bucket = harness.guarded_bucket().await;
        for error in [-2 * DAY, DECADE, -3_000, 3_000] {
            harness.jump(3, error);
            harness.assert_retains_for_a_day(3, &bucket).await;
            harness.reboot_with_jump(3, 0).await;
            harness.sleep(10).await;
            harness.assert_retains_for_a_day(3, &bucket).await;
            harness.jump(3, -error);
        }
    });
}

#[test]
fn fast_clock_ends_no_lease_after_a_partition() {
    with_cluster(3, 2, |harness| async move {
        let bucket = harness.guarded_bucket().await;
        harness.take_lease(1, &bucket, 120).await;
        harness.jump(3, 2 * HOUR);
        harness.partition(&[3], &[1, 2]);
        harness.sleep(35).await;
        assert_eq!(harness.time_fault(3), Some(TimeFault::Unconfirmed));

        harness.heal(&[3], &[1, 2]);

        for _ in 0..20 {
            assert!(!matches!(harness.has_lease(3, &bucket).await, Ok(false)));
            harness.sleep(1).await;
        }
        assert!(harness.has_lease(1, &bucket).await.unwrap());
        harness.sleep(70).await;
        assert!(!harness.has_lease(3, &bucket).await.unwrap());
    });
}

#[test]
fn node_without_confirmed_time_deletes_nothing() {
    with_cluster(3, 3, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.take_lease(3, &bucket, 600).await;
        harness.sleep(15).await;
        harness.partition(&[3], &[1, 2]);

        // The node cannot tell this jump from downtime.
        harness.reboot_with_jump(3, HOUR / 2).await;
        harness.node(3).start_key_expiry();
        harness.sleep(60).await;

        let read = harness.has_lease(3, &bucket).await;
        assert!(read.is_err_and(|error| error.to_string().contains("CLOCK_SKEW")));
        harness.heal(&[3], &[1, 2]);
        harness.sleep(30).await;
        assert!(harness.has_lease(3, &bucket).await.unwrap());
    });
}

#[test]
fn node_that_boots_alone_stores_no_wrong_date() {
    with_cluster(3, 4, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.sleep(15).await;
        harness.partition(&[3], &[1, 2]);
        for error in [DECADE, 2 * HOUR, -2 * DAY] {
            harness.reboot_with_jump(3, error).await;
            harness.sleep(10).await;
            let rejected = put(&harness.node(3), &bucket, "k", 10).await.unwrap_err();
            assert!(rejected.to_string().contains("CLOCK_SKEW"), "{rejected}");

            harness.jump(3, -error);
            let accepted = put(&harness.node(3), &bucket, "k", 10).await.unwrap();
            harness.assert_is_now(accepted.head.modified.0);
            harness.assert_is_now(harness.node(3).coordinator.context().now().millis());
        }
    });
}

#[test]
fn two_reachable_nodes_keep_the_time_despite_one_wrong_clock() {
    for (nodes, error) in [(2, DECADE), (2, -2 * DAY), (3, DECADE), (3, -2 * DAY)] {
        with_cluster(nodes, 5, |harness| async move {
            let bucket = harness.guarded_bucket().await;
            (3..=nodes).for_each(|number| harness.crash(number));
            harness.jump(2, error);
            for restarted in [2, 1] {
                harness.take_lease(2, &bucket, 100).await;
                harness.sleep(40).await;
                harness.reboot_with_jump(restarted, 0).await;
                harness.sleep(40).await;
                for via in [1, 2] {
                    harness.assert_retains_for_a_day(via, &bucket).await;
                    assert!(harness.has_lease(via, &bucket).await.unwrap());
                }
                harness.sleep(21).await;
                assert!(!harness.has_lease(2, &bucket).await.unwrap());
            }
        });
    }
}

#[test]
fn minority_keeps_the_agreed_time_and_cannot_change_it() {
    with_cluster(5, 6, |harness| async move {
        harness.partition(&[4, 5], &[1, 2, 3]);
        (4..=5).for_each(|number| harness.jump(number, DECADE));
        harness.sleep(60).await;
        harness.assert_is_now(harness.node(4).coordinator.context().confirmed_time().get().0);

        harness.crash(5);
        harness.reboot_with_jump(4, 0).await;
        harness.start(5).await;
        harness.sleep(60).await;
        assert!(harness.time_fault(4).is_some());
    });
}

#[test]
fn hung_disk_does_not_stop_the_clock_readings() {
    with_cluster(3, 11, |harness| async move {
        harness.cluster.set_speed(World::node_id(3), Volume::Metadata, Speed::Hung);
        harness.sleep(90).await;
        assert_eq!(harness.time_fault(3), None);
    });
}

#[test]
fn operator_confirms_the_time_of_a_survivor() {
    with_cluster(2, 12, |harness| async move {
        harness.crash(2);
        harness.sleep(40).await;
        assert_eq!(harness.time_fault(1), Some(TimeFault::Unconfirmed));
        harness.node(1).membership.accept_system_clock().await.unwrap();
        harness.sleep(60).await;
        assert_eq!(harness.time_fault(1), None);
    });
}

#[test]
fn increment_without_confirmed_time_does_not_join_an_expired_counter() {
    with_cluster(3, 13, |harness| async move {
        let (bucket, name) = (harness.guarded_bucket().await, key("lease"));
        let increment = KvWrite::new(KvChange::Increment(1), Level::Strong);
        let mut expiring = increment.clone();
        expiring.ttl = Some(Duration::from_secs(1));
        harness.node(1).catalog.kv().write(&bucket, &name, expiring).await.unwrap();
        harness.sleep(2).await;
        harness.reboot_with_jump(3, 0).await;
        assert!(harness.time_fault(3).is_some());

        let written = harness.node(3).catalog.kv().write(&bucket, &name, increment).await;

        assert_eq!(harness.has_lease(1, &bucket).await.unwrap(), written.is_ok());
    });
}

#[test]
fn resumed_machine_does_not_shorten_retention() {
    with_cluster(3, 7, |harness| async move {
        let bucket = harness.guarded_bucket().await;

        // A suspension leaves both the system clock and the carried time behind.
        harness.force_jump(3, -20_000);
        harness.assert_retains_for_a_day(3, &bucket).await;

        harness.crash(2);
        harness.force_jump(3, -2 * DAY);
        harness.sleep(15).await;
        let rejected = put(&harness.node(3), &bucket, "locked", 10).await.unwrap_err();
        assert!(rejected.to_string().contains("CLOCK_SKEW"), "{rejected}");
        harness.assert_retains_for_a_day(1, &bucket).await;
    });
}

#[test]
fn timestamps_and_dates_recover_after_all_clocks_are_corrected() {
    let plain = [Level::Strong, Level::Strict, Level::Eventual].map(|level| (level, None));
    for (level, versioning) in plain.into_iter().chain([(Level::Strong, Some(Versioning::Enabled))])
    {
        with_cluster(3, 8, |harness| async move {
            let mut bucket = harness.bucket(level).await;
            if let Some(state) = versioning {
                bucket = harness.node(1).registry().set_versioning(&bucket, state).await.unwrap();
            }
            harness.pause_repair().await;
            (1..=3).for_each(|number| harness.jump(number, DECADE));
            harness.sleep(4).await;
            let future = put(&harness.node(3), &bucket, "k", 10).await.unwrap().head.modified;
            harness.assert_is_now(future.0 - DECADE.unsigned_abs());

            (1..=3).for_each(|number| harness.jump(number, -DECADE));
            harness.reboot_with_jump(3, 0).await;

            for via in [3, 1, 2] {
                harness.sleep(8).await;
                let node = harness.node(via);
                harness.assert_is_now(node.coordinator.context().now().millis());
                put(&node, &bucket, "k", via.into()).await.unwrap();
                let (head, _) = node.catalog.head_object(&bucket, &key("k"), None).await.unwrap();
                assert_eq!(head.size, u64::from(via));
                harness.assert_is_now(head.modified.0);
            }
        });
    }
}

#[test]
fn fences_from_the_future_neither_block_nor_date_writes() {
    let repair =
        RepairSettings { interval: Duration::from_secs(5), purge_lag: Duration::from_secs(15) };
    with_options(ClusterOptions { repair, ..ClusterOptions::default() }, 9, |harness| async move {
        let bucket = harness.bucket(Level::Strict).await;
        (1..=3).for_each(|number| harness.jump(number, DAY));
        harness.sleep(90).await;
        (1..=3).for_each(|number| harness.jump(number, -DAY));

        for restarted in 1..=3 {
            harness.sleep(8).await;
            for via in 1..=3 {
                let name = format!("{restarted}-{via}");
                let written = put(&harness.node(via), &bucket, &name, 10).await.unwrap();
                harness.assert_is_now(written.head.modified.0);
            }
            harness.reboot_with_jump(restarted, 0).await;
        }
    });
}

#[test]
fn sole_node_pauses_deletions_after_a_jump() {
    with_cluster(1, 10, |harness| async move {
        let bucket = harness.guarded_bucket().await;
        harness.take_lease(1, &bucket, 3_600).await;

        harness.jump(1, 2 * HOUR);
        assert!(harness.has_lease(1, &bucket).await.is_err());
        harness.sleep(4).await;
        harness.reboot_with_jump(1, 0).await;
        assert!(matches!(harness.time_fault(1), Some(TimeFault::Jumped(_))));
        let rejected = put(&harness.node(1), &bucket, "locked", 10).await.unwrap_err();
        assert!(rejected.to_string().contains("CLOCK_SKEW"), "{rejected}");
        harness.jump(1, -2 * HOUR);
        harness.sleep(4).await;
        assert_eq!(harness.time_fault(1), None);
        assert!(harness.has_lease(1, &bucket).await.unwrap());

        harness.reboot_with_jump(1, 2 * DAY).await;
        harness.sleep(60).await;
        assert!(harness.has_lease(1, &bucket).await.is_err());
        harness.node(1).membership.accept_system_clock().await.unwrap();
        // A night of downtime needs no operator.
        harness.reboot_with_jump(1, 12 * HOUR).await;
        harness.sleep(4).await;
        assert!(!harness.has_lease(1, &bucket).await.unwrap());
    });
}

#[test]
fn paused_sole_node_acknowledges_no_increment_that_would_vanish() {
    with_cluster(1, 14, |harness| async move {
        let buckets = [harness.bucket(Level::Strict).await, harness.guarded_bucket().await];
        let (node, name) = (harness.node(1), key("lease"));
        for bucket in buckets {
            let increment = KvWrite::new(KvChange::Increment(1), bucket.level);
            let mut expiring = increment.clone();
            expiring.ttl = Some(Duration::from_secs(60));
            node.catalog.kv().write(&bucket, &name, expiring).await.unwrap();
            harness.jump(1, HOUR);

            let written = node.catalog.kv().write(&bucket, &name, increment).await;

            node.membership.accept_system_clock().await.unwrap();
            assert_eq!(harness.has_lease(1, &bucket).await.unwrap(), written.is_ok());
        }
    });
}

#[test]
fn two_nodes_write_after_a_power_failure_or_report_that_they_cannot() {
    let cases = [(2 * HOUR, 8_000, true), (2 * HOUR, DECADE, false), (-DECADE, 8_000, false)];
    for (downtime, difference, can_write) in cases {
        with_cluster(2, 15, |harness| async move {
            let bucket = harness.bucket(Level::Strong).await;
            harness.sleep(15).await;
            harness.crash(2);
            harness.reboot_with_jump(1, downtime).await;
            harness.reboot_with_jump(2, downtime + difference).await;
            harness.sleep(20).await;

            for node in [harness.node(1), harness.node(2)] {
                let written = put(&node, &bucket, "k", 10).await;
                assert_eq!(written.is_ok(), can_write, "{written:?}");
                let health = node.status(Level::Strong).await.health;
                assert_eq!(health.level != HealthLevel::Critical, can_write, "{health:?}");
            }
        });
    }
}

#[test]
fn majority_that_boots_in_the_past_has_no_vote() {
    for is_third_restarted in [true, false] {
        with_cluster(3, 16, |harness| async move {
            let plain = harness.bucket(Level::Strong).await;
            let bucket = harness.guarded_bucket().await;
            (1..=2).for_each(|number| harness.crash(number));
            if is_third_restarted {
                harness.reboot_with_jump(3, 0).await;
            }
            for number in 1..=2 {
                harness.jump(number, -3 * DECADE);
                harness.start(number).await;
            }
            harness.sleep(40).await;

            for via in 1..=3 {
                let written = put(&harness.node(via), &plain, "k", 10).await.unwrap();
                harness.assert_is_now(written.head.modified.0);
                // One clock that has restarted is not enough to begin a retention period.
                if is_third_restarted {
                    let rejected =
                        put(&harness.node(via), &bucket, "locked", 10).await.unwrap_err();
                    assert!(rejected.to_string().contains("CLOCK_SKEW"), "{rejected}");
                } else {
                    harness.assert_retains_for_a_day(via, &bucket).await;
                }
                let findings = harness.node(via).status(Level::Strong).await.health.findings;
                let blames = |number: u8| {
                    let subject =
                        format!("the clock of node {} differs", harness.node(number).settings.name);
                    findings.iter().any(|it| it.summary.starts_with(&subject))
                };
                assert!(!blames(3) && (blames(1) || blames(2)), "{findings:?}");
            }
            harness.node(3).membership.accept_system_clock().await.unwrap();
            harness.sleep(40).await;
            harness.assert_retains_for_a_day(1, &bucket).await;
            assert_eq!([1, 2, 3].map(|number| harness.time_fault(number)), [None; 3]);
        });
    }
}

#[test]
fn sole_node_tells_sleep_from_a_jump() {
    with_cluster(1, 17, |harness| async move {
        let bucket = harness.guarded_bucket().await;
        let suspend = |seconds| {
            harness
                .world()
                .with_wall(World::node_id(1), |it| it.suspend(Duration::from_secs(seconds)));
        };
        harness.take_lease(1, &bucket, 300).await;

        suspend(600);
        assert!(!harness.has_lease(1, &bucket).await.unwrap());
        harness.sleep(20).await;
        assert_eq!(harness.time_fault(1), None);

        // An earlier sleep does not excuse a later jump.
        harness.jump(1, 600_000);
        assert_eq!(harness.time_fault(1), Some(TimeFault::Jumped(600)));
        harness.jump(1, -600_000);
        // The kernel may have measured a sleep with a wrong hardware clock.
        suspend(DECADE.unsigned_abs() / 1_000);
        assert!(matches!(harness.time_fault(1), Some(TimeFault::Jumped(_))));
    });
}

#[test]
fn sole_node_trusts_a_clock_that_was_synchronized_after_its_suspension() {
    with_cluster(1, 18, |harness| async move {
        let (bucket, id) = (harness.guarded_bucket().await, World::node_id(1));
        harness.take_lease(1, &bucket, 900).await;
        harness.world().with_wall(id, WallClock::mark_synchronized);
        harness.sleep(1).await;

        harness.world().with_wall(id, |it| it.suspend(Duration::from_secs(3 * 86_400)));
        harness.sleep(60).await;
        assert!(harness.has_lease(1, &bucket).await.is_err());

        harness.world().with_wall(id, WallClock::mark_synchronized);
        harness.sleep(60).await;
        assert!(!harness.has_lease(1, &bucket).await.unwrap());
    });
}

#[test]
fn synchronized_clock_lets_an_isolated_member_write_but_not_delete() {
    with_cluster(3, 19, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.take_lease(3, &bucket, 3_600).await;
        harness.sleep(15).await;
        harness.partition(&[3], &[1, 2]);
        harness.world().with_wall(World::node_id(3), WallClock::mark_synchronized);

        harness.reboot_with_jump(3, 3 * DAY).await;
        harness.node(3).start_key_expiry();
        harness.sleep(60).await;

        assert_eq!(harness.time_fault(3), Some(TimeFault::Unconfirmed));
        assert!(harness.has_lease(3, &bucket).await.is_err());
        harness.heal(&[3], &[1, 2]);
        harness.sleep(30).await;
        assert!(harness.has_lease(3, &bucket).await.unwrap());
    });
}
