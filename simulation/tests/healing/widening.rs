//! Tests of metadata widening during a plan and with many buckets.

use quorate_base::types::ByteCount;
use quorate_catalog::ListObjects;
use quorate_cluster::tables::{Level, OperatorCommand};
use quorate_registry::settings::SettingsChange;
use quorate_registry::shards;
use quorate_topology::{DangerPolicy, StagedChange, is_range_plan};

use super::{BUCKET, KEYS, TestCluster, id, with_cluster};

impl TestCluster {
    /// Registers the code 3+2 for a bucket, as its first erasure-coded object would.
    async fn register_code(&self, name: &str) {
        let change = SettingsChange::Code("3+2".parse().unwrap());
        self.node(1).registry().change_settings(&self.named(name), change).await.unwrap();
    }

    fn has_replicas(&self, name: &str, count: usize) -> bool {
        let (layout, bucket) = (self.layout(), self.named(name));
        let mut index = shards(&bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
        index.all(|it| layout.preference_list(it).owners(bucket.n.into()).len() == count)
    }

    async fn is_reported_narrow(&self) -> bool {
        self.health_codes().await.iter().any(|code| code == "METADATA_NARROW")
    }
}

#[test]
fn bucket_is_widened_while_a_plan_runs_and_is_reported_until_then() {
    with_cluster(5, None, async |harness| {
        // The plan cannot finish while the node that it adds is down.
        harness.start(6).await;
        harness.stage(vec![StagedChange::Add { node: id(6).to_string() }]).await;
        harness.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
        harness.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();
        harness.cluster.crash(id(6));
        harness.sleep(15).await;

        harness.register_code(BUCKET).await;
        assert!(harness.is_reported_narrow().await);
        harness.node(1).repair.inventory(OperatorCommand::Resume).await.unwrap();
        harness.until("the bucket is wide", || harness.has_replicas(BUCKET, 5)).await;
        harness.sleep(10).await;

        assert!(harness.layout().rebalance().goal.is_some() && !is_range_plan(&harness.layout()));
        assert!(!harness.is_reported_narrow().await);
        harness.start(6).await;
        harness.until("the plan has finished", || !harness.is_moving()).await;
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn many_buckets_share_ranges_and_further_ones_change_no_layout() {
    with_cluster(5, None, async |harness| {
        (1..=5).for_each(|it| harness.node(it).topology.set_sharing_threshold(16));
        let is_stable = || !harness.is_moving() && !harness.layout().splits().needs_placement;
        let add_coded = async |number: u32| {
            harness.create_bucket(&format!("coded-{number}"), 3).await;
            harness.register_code(&format!("coded-{number}")).await;
        };
        harness.create_bucket("single", 1).await;
        harness.put_into("single", KEYS).await;
        add_coded(0).await;
        harness.until("one bucket is wide", || harness.has_replicas("coded-0", 5)).await;
        assert!(harness.has_replicas(BUCKET, 3));

        harness.register_code(BUCKET).await;
        harness.until("ranges are shared", || harness.has_replicas(BUCKET, 5) && is_stable()).await;
        let version = harness.layout().version();
        for number in 1..40 {
            add_coded(number).await;
            assert!(harness.has_replicas(&format!("coded-{number}"), 5));
        }
        harness.sleep(10).await;
        assert_eq!((harness.layout().version(), harness.layout().range_count()), (version, 16 + 8));
        assert!(harness.has_replicas("single", 1) && !harness.is_reported_narrow().await);
        harness.assert_readable_in("single", KEYS).await;

        [4, 5].into_iter().for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;
        harness.assert_readable(KEYS).await;
        let request = ListObjects { max: 1_000, ..ListObjects::default() };
        let listed = harness.node(1).catalog.list_objects(&harness.bucket(), &request).await;
        assert_eq!(listed.unwrap().entries.len(), KEYS.len());
    });
}

#[test]
fn buckets_leave_shared_ranges_that_do_not_suit_them() {
    with_cluster(5, None, async |harness| {
        (1..=5).for_each(|it| harness.node(it).topology.set_sharing_threshold(0));
        for name in ["coded", "fixed"] {
            harness.create_bucket(name, 3).await;
        }
        harness.register_code("coded").await;
        harness
            .until("ranges are shared", || harness.has_replicas("fixed", 5) && !harness.is_moving())
            .await;
        harness.put_into("fixed", KEYS).await;
        harness.node(1).topology.stage_doubling().await.unwrap();
        harness.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();

        harness.node(1).registry().set_level(&harness.named("fixed"), Level::All).await.unwrap();
        // With this split size, a shard with one object is no longer small.
        harness.cluster.set_split_size(ByteCount::kib(4));

        let records = || (1..=5).map(|it| harness.records(it)).sum::<usize>();
        harness
            .until("both buckets have three replicas", || {
                records() == 2 * 3 * KEYS.len() && !harness.is_moving()
            })
            .await;
        assert!(harness.has_replicas("fixed", 3) && harness.has_replicas("coded", 5));
        harness.assert_readable_in("fixed", KEYS).await;
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn old_and_busy_plain_buckets_have_only_their_own_replicas() {
    with_cluster(5, None, async |harness| {
        (1..=5).for_each(|it| harness.node(it).topology.set_sharing_threshold(16));
        for name in ["coded-0", "coded-1", "quiet", "busy"] {
            harness.create_bucket(name, 3).await;
        }
        for name in ["coded-0", "coded-1"] {
            harness.register_code(name).await;
        }
        harness
            .until("ranges are shared", || {
                assert!(harness.has_replicas(BUCKET, 3), "the oldest plain bucket was widened");
                harness.has_replicas("busy", 5) && !harness.is_moving()
            })
            .await;

        harness.put_into("quiet", 1..8).await;
        // The writes exceed the threshold even if a survey divides them.
        for _ in 0..30 {
            harness.put_into("busy", 1..8).await;
        }

        harness
            .until("the busy bucket is narrow", || {
                harness.has_replicas("busy", 3) && !harness.is_moving()
            })
            .await;
        assert!(harness.has_replicas("quiet", 5) && harness.has_replicas("coded-1", 5));
        harness.assert_readable_in("busy", 1..8).await;
        harness.register_code("busy").await;
        harness.until("the busy bucket is wide again", || harness.has_replicas("busy", 5)).await;
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn buckets_with_other_factors_share_ranges_through_a_doubling() {
    with_cluster(5, None, async |harness| {
        (1..=5).for_each(|it| harness.node(it).topology.set_sharing_threshold(0));
        let buckets = [("one", 1), ("four", 4), ("plain", 2)];
        // These objects are inline, so they survive as many failures as their records.
        let inline = || (1..8).map(|it| 8 * it + 2..8 * it + 3);
        for (name, n) in buckets {
            harness.create_bucket(name, n).await;
            for numbers in inline() {
                harness.put_into(name, numbers).await;
            }
        }
        for name in ["one", "four"] {
            harness.register_code(name).await;
            let is_stable = || !harness.is_moving() && !harness.layout().splits().needs_placement;
            harness
                .until("ranges are shared", || harness.has_replicas(name, 5) && is_stable())
                .await;
            harness.node(1).topology.stage_doubling().await.unwrap();
            harness.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();
            harness.until("the ring has doubled", is_stable).await;
        }

        harness.create_bucket("later", 1).await;
        assert!(harness.has_replicas("later", 5) && !harness.is_reported_narrow().await);
        assert!(harness.has_replicas("plain", 2) && harness.has_replicas(BUCKET, 3));
        assert_eq!(harness.layout().range_count(), 2 * 8);
        for numbers in inline() {
            harness.assert_readable_in("plain", numbers).await;
        }
        [4, 5].into_iter().for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;
        for numbers in inline() {
            harness.assert_readable_in("one", numbers.clone()).await;
            harness.assert_readable_in("four", numbers).await;
        }
    });
}

#[test]
fn staged_doubling_does_not_block_a_removal_during_an_automatic_plan() {
    with_cluster(6, None, async |harness| {
        let topology = harness.node(1).topology.clone();
        topology.stage_doubling().await.unwrap();
        harness.stage(vec![StagedChange::Remove { node: id(6).to_string() }]).await;
        harness.register_code(BUCKET).await;
        harness.until("ranges are being placed", || is_range_plan(&harness.layout())).await;

        topology.plan(&harness.layout()).unwrap();
        topology.commit(DangerPolicy::Accepted).await.unwrap();

        harness.until("the node has left", || harness.layout().member(id(6)).is_none()).await;
        assert!(harness.layout().rebalance().is_doubling_staged);
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn range_with_a_bare_majority_is_not_widened() {
    with_cluster(5, None, async |harness| {
        let narrow = || {
            let layout = harness.layout();
            let sets: Vec<_> =
                layout.splits().ranges().map(|it| it.replica_nodes().to_vec()).collect();
            sets.iter().filter(|it| it.len() == 3 && it.contains(&id(5))).count()
        };
        harness.register_code(BUCKET).await;
        harness.until("ranges are being placed", || is_range_plan(&harness.layout())).await;

        harness.cluster.crash(id(5));
        harness.sleep(1).await;
        let before = narrow();
        harness.sleep(14).await;

        assert!(before > 0 && narrow() == before, "a join has cost the majority");
        harness.put(KEYS).await;
        harness.start(5).await;
        harness.until("the bucket is wide", || harness.has_replicas(BUCKET, 5)).await;
    });
}
