//! Tests for offers, with which a replica decides a conditional write in one round trip.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::backend::published::STOPPING;
use quorate_catalog::{CatalogError, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::io_counters;
use quorate_store::Family;
use quorate_values::{KvBase, Values};

use crate::strong::harness::{TestCluster, id, key, with_cluster};

const DECIDED: &str = "an offer decides a write";
const DECLINED: &str = "a replica declines an offer";
/// The shortest delay of a link that keeps the third node stale.
const LINK_DELAY: Duration = Duration::from_millis(100);

fn count(harness: &TestCluster, probe: &str) -> u64 {
    harness.cluster.coverage().passed().get(probe).copied().unwrap_or_default()
}

async fn swap(
    harness: &TestCluster,
    via: u8,
    etag: String,
    text: &str,
) -> Result<String, CatalogError> {
    Box::pin(harness.put(via, "k", text, WriteCondition::Matches(vec![etag]))).await
}

/// Writes the key to all replicas of a settled cluster, and returns its ETag.
async fn first_value(harness: &TestCluster) -> String {
    harness.sleep(10).await;
    let etag = Box::pin(harness.put(1, "k", "first", WriteCondition::Always)).await.unwrap();
    harness.sleep(1).await;
    etag
}

/// Creates a bucket of registers, and waits until the cluster has settled.
async fn register_bucket(harness: &TestCluster) -> Arc<BucketRecord> {
    let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
    let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
    let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Strong) };
    let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
    harness.sleep(15).await;
    bucket
}

fn delay_second_to_third(harness: &TestCluster) {
    let network = harness.cluster.world().network();
    network.set_quality(id(2), id(3), network.usual_quality().slow(LINK_DELAY));
}

/// Writes the key through node 2 over a link that delays the write to node 3, and returns its ETag.
async fn write_past_third_node(harness: &TestCluster) -> String {
    delay_second_to_third(harness);
    Box::pin(harness.put(2, "k", "second", WriteCondition::Always)).await.unwrap()
}

#[test]
fn plain_and_conditional_register_writes_take_one_round_trip() {
    const WRITES: u64 = 50;
    with_cluster(120, Level::Strong, |harness| async move {
        let (node, bucket) = (harness.node(1), register_bucket(&harness).await);

        for (name, base) in [("plain", KvBase::Anything), ("conditional", KvBase::Nothing)] {
            let _before = io_counters::take();
            for number in 0..WRITES {
                let (key, mode) = (key(&format!("{name} {number}")), (Level::Strong, base.clone()));
                Box::pin(node.catalog.kv().put(&bucket, &key, mode, Bytes::from("v")))
                    .await
                    .unwrap();
            }

            // One round trip takes four messages, and two take eight.
            let messages = io_counters::take().messages;
            assert!(messages < 7 * WRITES, "{name} writes took {messages} messages");
        }
        assert_eq!(count(&harness, DECIDED), WRITES);
    });
}

#[test]
fn offers_decide_the_swaps_of_repeated_and_alternating_writers() {
    with_cluster(121, Level::Strong, |harness| async move {
        let mut etag = first_value(&harness).await;
        for gateways in [1, 3] {
            let before = count(&harness, DECIDED);
            for number in 0..30 {
                let text = format!("{gateways} {number}");
                etag = swap(&harness, number % gateways + 1, etag, &text).await.unwrap();
            }

            // The previous write may still be in flight to another gateway.
            let decided = count(&harness, DECIDED) - before;
            assert!(decided >= if gateways == 1 { 30 } else { 20 }, "{gateways}: {decided}");
        }
        assert_eq!(harness.text(2, "k").await.as_deref(), Some("3 29"));
    });
}

#[test]
fn condition_that_holds_only_on_a_stale_gateway_fails() {
    with_cluster(122, Level::Strong, |harness| async move {
        let stale = first_value(&harness).await;
        // With equal delays, the second decline arrives before the offer is abandoned.
        let network = harness.cluster.world().network();
        let mut delayed = network.usual_quality().slow(LINK_DELAY);
        delayed.latency_max = LINK_DELAY;
        [1, 2].into_iter().for_each(|peer| network.set_quality(id(peer), id(3), delayed));
        Box::pin(harness.put(2, "k", "second", WriteCondition::Always)).await.unwrap();

        let swapped = swap(&harness, 3, stale, "third").await;

        assert!(matches!(swapped, Err(CatalogError::ConditionFailed)), "{swapped:?}");
        assert_eq!(count(&harness, DECLINED), 2);
        assert_eq!(harness.text(3, "k").await.as_deref(), Some("second"));
    });
}

#[test]
fn condition_that_fails_only_on_a_stale_gateway_holds() {
    with_cluster(123, Level::Strong, |harness| async move {
        // The test uses a register, because the early check of an S3 condition can repair the gateway.
        let (bucket, key) = (register_bucket(&harness).await, key("k"));
        let read = async || {
            let node = harness.node(1);
            Box::pin(node.catalog.kv().get(&bucket, &key, Level::Strong)).await.unwrap()
        };
        let write = async |via: u8, base: KvBase, length: usize| {
            let (node, value) = (harness.node(via), Bytes::from(vec![0; length]));
            Box::pin(node.catalog.kv().put(&bucket, &key, (Level::Strong, base), value)).await
        };
        delay_second_to_third(&harness);
        write(2, KvBase::Anything, 1).await.unwrap();
        let current = read().await.context.unwrap();

        write(3, KvBase::Seen(current), 2).await.unwrap();

        assert_eq!(count(&harness, DECIDED), 0);
        assert_eq!(read().await.values[0].value.len(), 2);
    });
}

#[test]
fn gateway_and_stale_peer_store_an_offered_value_without_repair() {
    with_cluster(124, Level::Strong, |harness| async move {
        first_value(&harness).await;
        let current = write_past_third_node(&harness).await;

        swap(&harness, 1, current, "third").await.unwrap();
        harness.cluster.world().time().sleep(Duration::from_millis(100)).await;

        assert_eq!((count(&harness, DECIDED), count(&harness, DECLINED)), (1, 1));
        for number in 1..=3 {
            let mut rows = harness.cluster.rows(id(number));
            rows.retain(|(family, _), _| *family == Family::Inline);
            assert_eq!(Vec::from_iter(rows.into_values()), ["third"], "node {number}");
        }
    });
}

#[test]
fn swap_succeeds_right_after_a_peer_becomes_unreachable() {
    with_cluster(125, Level::Strong, |harness| async move {
        let etag = first_value(&harness).await;
        harness.isolate(3);

        swap(&harness, 1, etag, "second").await.unwrap();

        assert_eq!(count(&harness, DECIDED), 1);
    });
}

#[test]
fn stale_gateway_learns_the_outcome_of_an_offer_to_an_unreachable_peer() {
    with_cluster(126, Level::Strong, |harness| async move {
        let stale = first_value(&harness).await;
        write_past_third_node(&harness).await;
        harness.isolate(2);

        let swapped = swap(&harness, 3, stale, "third").await;

        assert!(matches!(swapped, Err(CatalogError::ConditionFailed)), "{swapped:?}");
        assert_eq!(count(&harness, DECLINED), 1);
    });
}

#[test]
fn swap_does_not_wait_for_a_silent_peer_after_a_decline() {
    with_cluster(129, Level::Strong, |harness| async move {
        first_value(&harness).await;
        let current = write_past_third_node(&harness).await;
        harness.isolate(2);
        let started = harness.cluster.world().time().elapsed();

        swap(&harness, 1, current, "third").await.unwrap();

        let elapsed = harness.cluster.world().time().elapsed() - started;
        assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
        assert_eq!((count(&harness, DECIDED), count(&harness, DECLINED)), (0, 1));
        assert_eq!(harness.text(3, "k").await.as_deref(), Some("third"));
    });
}

#[test]
fn preempted_swap_does_not_wait_for_a_silent_peer() {
    with_cluster(130, Level::Strong, |harness| async move {
        let etag = first_value(&harness).await;
        harness.isolate(3);
        let started = harness.cluster.world().time().elapsed();

        let swaps = (swap(&harness, 1, etag.clone(), "one"), swap(&harness, 2, etag, "two"));
        let results = futures_util::future::join(swaps.0, swaps.1).await;

        assert!(
            matches!(
                results,
                (Ok(_), Err(CatalogError::ConditionFailed))
                    | (Err(CatalogError::ConditionFailed), Ok(_))
            ),
            "{results:?}"
        );
        // A whole phase takes 2.5 s. The loser may wait half as long for a turn from the silent peer.
        let elapsed = harness.cluster.world().time().elapsed() - started;
        assert!(elapsed < Duration::from_millis(2_500), "{elapsed:?}");
    });
}

#[test]
fn slow_disk_of_the_gateway_delays_only_the_first_swap() {
    with_cluster(127, Level::Strong, |harness| async move {
        let (mut etag, world) = (first_value(&harness).await, harness.cluster.world());
        world.slow_disk(id(1), Duration::from_secs(2));
        let started = world.time().elapsed();

        for number in 0..10 {
            etag = swap(&harness, 1, etag, &number.to_string()).await.unwrap();
        }

        let elapsed = world.time().elapsed() - started;
        assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
    });
}

#[test]
fn no_offer_is_made_while_a_replica_is_stopping() {
    with_cluster(128, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        harness.node(3).membership.gossip().publish(STOPPING, "yes".to_owned());
        let etag = first_value(&harness).await;

        swap(&harness, 1, etag, "second").await.unwrap();

        assert_eq!(count(&harness, DECIDED), 0);
    });
}
