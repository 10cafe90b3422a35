//! Tests of fast and regular disks: placement, spilling, and the cost of moving extents back.

use futures_util::TryStreamExt;
use quorate_base::types::Medium::{self, Fast, Regular};
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{LifecycleFilter, Transition, TransitionTime};
use quorate_registry::settings::{LifecycleRule, SettingsChange, SmallObjectRule, StorageClass};
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::disk::SimDisk;

use super::{TestCluster, cost_of, key, options, run};

/// The sizes of a body that is sent in one message, and of a streamed body.
const SMALL: usize = 2_000;
const STREAMED: usize = 50_000;

/// Runs `test` on nodes whose bay 0 is fast, and whose bay 1 and data directory are regular.
fn with_media<T>(
    nodes: u8,
    standard: Medium,
    test: impl AsyncFnOnce(&TestCluster, &BucketRecord) -> T,
) -> T {
    let mut options = ClusterOptions { nodes, bays: 2, ..options() };
    options.collection.lifecycle_day = std::time::Duration::from_secs(10);
    run(options, async |it| {
        for index in 0..nodes.into() {
            it.restart_with_medium(index, standard).await;
        }
        let bucket = it.bucket("media", Level::Strong).await;
        Box::pin(test(it, &bucket)).await
    })
}

impl TestCluster {
    async fn restart_with_medium(&self, index: usize, standard: Medium) {
        self.cluster.set_media(self.cluster.founders()[index], standard);
        self.start(index).await;
        self.sleep(10).await;
    }

    fn media_bay(&self, bay: u8) -> SimDisk {
        self.cluster.disk_in_bay(self.cluster.founders()[0], bay).unwrap()
    }

    fn held_on_medium(&self, medium: Medium) -> u64 {
        self.node(0).media_usage()[medium as usize].held.0
    }

    fn spilled_bytes(&self) -> u64 {
        self.node(0).blobs.segments().misplaced_bytes(Fast)
    }

    fn media_codes(&self) -> Vec<String> {
        let node = self.node(0);
        let findings = node.media_findings(&node.membership.gossip().peers());
        findings.into_iter().map(|finding| finding.code).collect()
    }

    async fn put_both_sizes(&self, bucket: &BucketRecord) {
        self.put(bucket, 0..8, SMALL).await;
        self.put(bucket, 8..16, STREAMED).await;
        self.sleep(2).await;
    }

    /// Waits until only `medium` holds data, and reads the objects of `put_both_sizes`.
    async fn await_only_on(&self, bucket: &BucketRecord, medium: Medium) {
        let other = if medium == Fast { Regular } else { Fast };
        let all = 8 * (SMALL + STREAMED) as u64;
        let mut waits = 0;
        while self.held_on_medium(other) > 0 || self.held_on_medium(medium) < all {
            waits += 1;
            assert!(waits < 100, "not only on {medium} disks: {:?}", self.node(0).media_usage());
            self.sleep(5).await;
        }
        let node = self.node(0);
        for number in 0..16 {
            let reader = node.catalog.get_object(bucket, &key(number), None).await.unwrap();
            let pieces: Vec<_> = reader.read(0..u64::MAX).try_collect().await.unwrap();
            assert!(pieces.concat() == vec![7; if number < 8 { SMALL } else { STREAMED }]);
        }
    }
}

#[test]
fn a_rebuild_keeps_the_medium_and_a_transition_empties_the_fast_disks() {
    with_media(3, Fast, async |it, bucket| {
        it.put_both_sizes(bucket).await;
        assert_eq!(it.held_on_medium(Regular), 0);

        it.cluster.wipe(it.cluster.founders()[0]).unwrap();
        it.start(0).await;
        it.sleep(30).await;
        it.await_only_on(bucket, Fast).await;

        let rule = LifecycleRule {
            enabled: true,
            filter: LifecycleFilter { larger_than: Some(0), ..LifecycleFilter::default() },
            transitions: vec![Transition {
                after: TransitionTime::Days(0),
                class: StorageClass::GlacierIr,
            }],
            ..LifecycleRule::default()
        };
        let change = SettingsChange::Lifecycle(vec![rule], SmallObjectRule::default());
        it.node(1).registry().change_settings(bucket, change).await.unwrap();
        it.await_only_on(bucket, Regular).await;
    });
}

#[test]
fn stored_objects_change_their_medium_only_when_all_nodes_agree() {
    with_media(3, Regular, async |it, bucket| {
        it.put_both_sizes(bucket).await;
        it.restart_with_medium(0, Fast).await;
        it.restart_with_medium(1, Fast).await;
        it.sleep(30).await;
        assert_eq!(it.media_codes(), ["CLASSES_DIFFER"]);
        assert_eq!(it.held_on_medium(Fast), 0);

        it.restart_with_medium(2, Fast).await;
        it.await_only_on(bucket, Fast).await;
        assert!(it.media_codes().is_empty());

        it.restart_with_medium(0, Regular).await;
        it.sleep(30).await;
        assert_eq!(it.held_on_medium(Regular), 0, "one dissenting node moves nothing back");
    });
}

#[test]
fn a_fast_disk_spills_above_85_percent_and_refills_below_75() {
    with_media(1, Fast, async |it, bucket| {
        it.put(bucket, 100..140, STREAMED).await;
        let set_usage =
            |percent: u64| it.media_bay(0).set_capacity(it.media_bay(0).used() * 100 / percent);
        set_usage(86);
        it.put_both_sizes(bucket).await;
        let spilled = 8 * (SMALL + STREAMED) as u64;
        assert_eq!(it.spilled_bytes(), spilled);

        it.media_bay(0).fill_up();
        it.put(bucket, 20..22, STREAMED).await;
        it.delete(bucket, 20..22).await;
        it.sleep(200).await;
        assert_eq!(it.spilled_bytes(), spilled, "deleted extents no longer count");
        assert_eq!(it.media_codes(), ["DISK_MEDIUM_FULL"]);
        assert!(!it.node(0).blobs.segments().is_reclaim_urgent());

        set_usage(78);
        it.sleep(5).await;
        it.put(bucket, 30..31, SMALL).await;
        it.sleep(20).await;
        assert_eq!(it.spilled_bytes(), spilled, "new data fits, but nothing moves back");

        set_usage(50);
        it.await_only_on(bucket, Fast).await;
        it.sleep(15).await;
        it.cluster.check_media().await.unwrap();
        assert!(it.media_codes().is_empty());
    });
}

#[test]
fn a_failed_disk_is_restored_onto_the_other_medium_only_if_it_was_the_last() {
    for (medium, bay) in [(Regular, 1), (Fast, 0)] {
        with_media(3, medium, async |it, bucket| {
            it.put_both_sizes(bucket).await;
            it.media_bay(bay).fail_syncs(1);
            it.sleep(20).await;
            it.await_only_on(bucket, Regular).await;
            match medium {
                Regular => assert!(it.media_bay(0).used() < SMALL as u64),
                Fast => assert_eq!(it.media_codes(), ["DISK_MEDIUM_MISSING"]),
            }
        });
    }
}

#[test]
fn a_fast_disk_gives_up_extents_when_the_metadata_needs_its_space() {
    with_media(1, Fast, async |it, bucket| {
        it.put(bucket, 0..160, STREAMED).await;
        let (fast, home) =
            (it.media_bay(0), it.cluster.home_disk(it.cluster.founders()[0]).unwrap());
        let size = fast.used() * 100 / 89;
        fast.set_capacity(size);
        home.restore("metadata", vec![0; usize::try_from(fast.used()).unwrap()]);
        home.set_capacity(size + 1);
        it.sleep(10).await;
        assert_eq!(it.spilled_bytes(), 0, "the metadata is on another disk");

        // The same size and usage are what two directories of one file system report.
        home.set_capacity(size);
        it.sleep(3).await;
        assert!((size / 10..size / 2).contains(&it.spilled_bytes()), "{}", it.spilled_bytes());
    });
}

#[test]
fn a_disk_that_becomes_fast_gives_up_its_regular_extents() {
    run(ClusterOptions { nodes: 1, bays: 2, ..options() }, async |it| {
        let bucket = it.bucket("media", Level::Strong).await;
        it.put_both_sizes(&bucket).await;
        assert!(it.media_bay(0).used() > SMALL as u64);
        it.restart_with_medium(0, Regular).await;
        it.await_only_on(&bucket, Regular).await;
    });
}

#[test]
fn moving_back_reads_only_the_misplaced_extents_even_after_a_restart() {
    let rows_read = |objects: u32| {
        with_media(1, Fast, async |it, bucket| {
            it.put(bucket, 100..100 + objects, SMALL).await;
            it.media_bay(0).fill_up();
            it.put_both_sizes(bucket).await;
            let waiting = cost_of(it.sleep(40)).await.of("media mover");
            assert_eq!(waiting.index_seeks, 0);

            it.media_bay(0).make_room();
            let moving = cost_of(it.restart_with_medium(0, Fast)).await.of("media mover");
            it.cluster.check_media().await.unwrap();
            moving.rows_read
        })
    };
    let (small, large) = (rows_read(50), rows_read(500));
    assert!(small >= 16 && large <= small + small / 4, "{small} and {large} rows");
}
