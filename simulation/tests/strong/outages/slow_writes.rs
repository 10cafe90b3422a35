//! Tests for versioned writes that are too slow to follow the changes of their bucket.
//!
//! Node 4 coordinates the writes. It is not a replica, so a suspended write locks no stored row.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join};
use quorate_catalog::{CatalogError, LegalHold, ObjectLock, ObjectSettings, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_registry::Versioning;
use quorate_simulation::network::LinkQuality;

use super::with_members;
use crate::strong::harness::{TestCluster, id, key};

async fn with_versioning(harness: &TestCluster) -> TestCluster {
    let bucket = Box::pin(harness.enable_versioning()).await.unwrap();
    TestCluster { cluster: Arc::clone(&harness.cluster), bucket }
}

/// Changes the bucket after every step of `write`, so that every attempt has a stale bucket epoch.
/// Checks that the write ends with `SlowDown`, because most clients do not retry a conflict.
async fn assert_slows_down<T>(
    harness: &TestCluster,
    mut write: LocalBoxFuture<'_, Result<T, CatalogError>>,
) {
    let node = harness.node(1);
    for versioning in [Versioning::Suspended, Versioning::Enabled].into_iter().cycle().take(600) {
        if let Some(result) = write.as_mut().now_or_never() {
            let (error, cause) = (result.err(), CatalogError::BucketChanging.to_string());
            assert!(
                matches!(&error, Some(CatalogError::SlowDown { reason }) if *reason == cause),
                "{error:?}"
            );
            return;
        }
        node.registry().set_versioning(&harness.bucket, versioning).await.unwrap();
        harness.cluster.world().time().sleep(Duration::from_millis(40)).await;
    }
    panic!("the write ignores its deadline");
}

#[test]
fn put_slows_down_if_the_bucket_changes_after_the_deadline() {
    with_members(4, Level::Strong, |harness| async move {
        let harness = with_versioning(&harness).await;

        let put = harness.put(4, "key", "text", WriteCondition::Always).boxed_local();

        assert_slows_down(&harness, put).await;
    });
}

fn set_legal_hold(_: &ObjectSettings, lock: ObjectLock) -> Result<ObjectLock, CatalogError> {
    Ok(ObjectLock { hold: Some(LegalHold::On), ..lock })
}

#[test]
fn lock_change_slows_down_if_the_bucket_changes_after_the_deadline() {
    with_members(4, Level::Strong, |harness| async move {
        let harness = with_versioning(&harness).await;
        Box::pin(harness.put(4, "key", "text", WriteCondition::Always)).await.unwrap();
        harness.sleep(1).await;
        let (node, key) = (harness.node(4), key("key"));

        let change =
            node.catalog.change_lock(&harness.bucket, &key, None, Arc::new(set_legal_hold));

        assert_slows_down(&harness, change.boxed_local()).await;
    });
}

/// The gateway learns of the change late, so only its own replica accepts the write.
async fn put_during_change(
    harness: Arc<TestCluster>,
    delay: Duration,
    (name, condition): (&str, WriteCondition),
) {
    let (world, latency) = (harness.cluster.world(), Duration::from_millis(300));
    let set_links = |quality| [2, 3].map(|it| world.network().set_quality(id(it), id(1), quality));
    harness.put(1, "key", "old", WriteCondition::Always).await.unwrap();
    set_links(LinkQuality { latency_min: latency, latency_max: latency, ..<_>::default() });
    let node = harness.node(2);
    let change = node.registry().set_versioning(&harness.bucket, Versioning::Enabled);
    let put = async {
        world.time().sleep(delay).await;
        set_links(LinkQuality::default());
        harness.put(1, name, "new", condition).await
    };

    let (written, bucket) = Box::pin(join(put, change)).await;

    assert!(written.is_ok(), "{name} after {delay:?}: {written:?}");
    let harness = TestCluster { cluster: Arc::clone(&harness.cluster), bucket: bucket.unwrap() };
    for via in 1..=3 {
        assert_eq!(harness.text(via, name).await.as_deref(), Some("new"));
    }
}

#[test]
fn put_that_a_bucket_change_interrupts_is_repeated_with_the_new_settings() {
    for delay in [0, 5, 10, 15, 20, 30, 50, 100, 200, 280].map(Duration::from_millis) {
        let (always, absent) = (WriteCondition::Always, WriteCondition::Absent);
        for write in [("key", always.clone()), ("new", always), ("created", absent)] {
            with_members(3, Level::Strong, |harness| put_during_change(harness, delay, write));
        }
    }
}

/// Node 3 misses the end of `strong`, and then reads a key that the others have overwritten twice.
#[test]
fn read_of_a_node_that_missed_the_end_of_strong_does_not_outrank_a_later_write() {
    with_members(3, Level::Strong, |harness| async move {
        let time = harness.cluster.world().time();
        let pause = || time.sleep(Duration::from_millis(50));
        harness.put(1, "key", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(1).await;
        harness.isolate(3);
        let node = harness.node(1);
        let race = async {
            let bucket = loop {
                pause().await;
                let bucket = node.registry().bucket("tests").unwrap();
                if bucket.level == Level::Eventual {
                    break bucket;
                }
            };
            let changed = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
            changed.put(1, "key", "first", WriteCondition::Always).await.unwrap();
            pause().await;
            harness.isolate(1);
            changed.put(1, "key", "second", WriteCondition::Always).await.unwrap();
            pause().await;
            harness.heal(2, 3);

            assert_eq!(harness.node(3).registry().bucket("tests").unwrap().level, Level::Strong);
            drop(harness.get(3, "key").await);

            [2, 3].into_iter().for_each(|other| harness.heal(1, other));
            changed
        };
        let change = node.registry().set_level(&harness.bucket, Level::Eventual);

        let (changed, _) = Box::pin(join(race, change)).await;

        harness.sleep(120).await;
        for via in 1..=3 {
            assert_eq!(changed.text(via, "key").await.as_deref(), Some("second"));
        }
    });
}
