//! Tests for buckets that are changed, deleted and recreated, and for multipart completions that
//! race with other writes.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::types::UploadId;
use quorate_catalog::{
    CatalogError, CompletedPart, NewObject, ObjectSettingsChange, VersionId, WriteCondition,
};
use quorate_cluster::tables::{Level, TableId};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, RegistryError, Versioning};
use quorate_simulation::faults::{Fault, FaultTarget, Kind};
use quorate_store::Family;

use crate::strong::harness::{
    REQUEST_TIME_MAX, TestCluster, TextBody, key, with_cluster, with_cluster_of,
};

/// An upper bound on the number of disk accesses that a node waits for during startup.
const STARTUP_STEPS_MAX: u64 = 16;

/// Creates an upload with one part, and returns the upload ID and the part's ETag.
async fn upload(harness: &TestCluster, name: &str, text: &str) -> (UploadId, String) {
    let (catalog, bucket) = (harness.node(1).catalog.clone(), &harness.bucket);
    let started = catalog.uploads().create(bucket, key(name), NewObject::default()).await;
    let (upload, _) = started.unwrap();
    let part =
        catalog.uploads().put_part(bucket, &key(name), upload, 1, &mut TextBody::new(text)).await;
    (upload, part.unwrap().head.etag)
}

#[test]
fn acknowledged_completion_is_not_lost_to_a_conditional_create() {
    with_cluster(30, Level::Strong, |harness| async move {
        let mut both = 0;
        for race in 0..60_u64 {
            let name = format!("raced {race}");
            let (upload, etag) = upload(&harness, &name, "completed").await;
            let catalog = harness.node(1).catalog.clone();
            let named = vec![CompletedPart { number: 1, etag, checksums: Vec::new() }];
            let key = key(&name);
            let complete = catalog.uploads().complete(&harness.bucket, &key, upload, named.into());
            let create = async {
                harness.cluster.world().time().sleep(Duration::from_micros(race * 500)).await;
                harness.put(2, &name, "created", WriteCondition::Absent).await
            };

            let (completed, created) = futures_util::join!(complete, create);

            completed.unwrap();
            // A successful create means that the key was absent, so the completion came later and
            // must win.
            both += u32::from(created.is_ok());
            assert_eq!(harness.text(3, &name).await.as_deref(), Some("completed"), "race {race}");
        }
        assert!(both > 0, "no create ran between the steps of a completion");
    });
}

#[test]
fn write_missed_by_one_replica_is_readable_after_a_bucket_change() {
    with_cluster(31, Level::Strong, |harness| async move {
        harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.isolate(3);
        harness.put(1, "k", "new", WriteCondition::Always).await.unwrap();
        let registry = harness.node(1).registry().clone();
        registry.set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
        harness.heal(3, 1);
        harness.heal(3, 2);
        // Node 3, one of the two reachable replicas, missed the write.
        harness.isolate(2);
        harness.sleep(3).await;

        assert_eq!(harness.text(3, "k").await.as_deref(), Some("new"));
        assert_eq!(harness.text(1, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn gateway_that_missed_enabling_versioning_preserves_the_old_version() {
    with_cluster(36, Level::Strong, |harness| async move {
        let old = harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.cluster.crash(crate::strong::harness::id(1));
        harness.sleep(20).await;
        let catalog = harness.node(2).catalog.clone();
        let bucket =
            catalog.registry().set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
        harness.start(1).await;

        // The node may reject writes until it learns of the change.
        for second in 0.. {
            assert!(second < 60, "writes through the restarted node never succeed");
            match harness.put(1, "k", "new", WriteCondition::Always).await {
                Ok(_) => break,
                Err(_) => harness.sleep(1).await,
            }
        }

        assert_eq!(harness.text(2, "k").await.as_deref(), Some("new"));
        let retained = catalog.get_object(&bucket, &key("k"), Some(VersionId::Null)).await.unwrap();
        assert_eq!(retained.head.etag, old);
    });
}

#[test]
fn uncertain_write_from_before_versioning_does_not_replace_later_writes() {
    with_cluster(42, Level::Strong, |harness| async move {
        let old = harness.put(2, "k", "old", WriteCondition::Always).await.unwrap();
        // Waits until node 1 knows that its bucket settings are current. Otherwise it would query
        // its peers first and write nothing.
        harness.sleep(5).await;
        harness.isolate(1);
        harness.assert_unavailable(harness.put(1, "k", "on one", WriteCondition::Always)).await;
        let records = |node: u8| {
            let mut rows = harness.cluster.rows(crate::strong::harness::id(node));
            rows.retain(|(family, _), _| *family == Family::Objects);
            rows
        };
        assert_ne!(records(1), records(2), "no replica accepted the write");
        let catalog = harness.node(2).catalog.clone();
        let bucket =
            catalog.registry().set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
        put_into(&harness, 2, &bucket, ("new", WriteCondition::Always)).await.unwrap();

        harness.heal(1, 2);
        harness.heal(1, 3);
        // Waits until anti-entropy has run.
        harness.sleep(120).await;

        assert_eq!(harness.text(1, "k").await.as_deref(), Some("new"));
        let retained = catalog.get_object(&bucket, &key("k"), Some(VersionId::Null)).await.unwrap();
        assert_eq!(retained.head.etag, old);
    });
}

#[test]
fn no_member_applies_an_undecided_change() {
    with_cluster(38, Level::Strong, |harness| async move {
        let versioning =
            |node: u8| harness.node(node).registry().bucket("tests").unwrap().versioning;
        let mut undecided = 0;
        for race in 0..60_u64 {
            let registry = harness.node(1).registry().clone();
            let before = versioning(1);
            let wanted = match before {
                Versioning::Enabled => Versioning::Suspended,
                Versioning::Never | Versioning::Suspended => Versioning::Enabled,
            };
            let cut = async {
                harness.cluster.world().time().sleep(Duration::from_micros(race * 100)).await;
                harness.isolate(1);
            };

            let change = registry.set_versioning(&harness.bucket, wanted);
            let (changed, ()) = futures_util::join!(change, cut);

            // No node may apply an undecided change, not even the node that voted first. A decided
            // change may not have reached the other nodes yet.
            let held = harness.node(1).coordinator.replica().full_copy(TableId::Buckets).unwrap();
            if !held.undecided.is_empty() {
                undecided += 1;
                assert!(changed.is_err());
                assert_eq!(versioning(1), before, "race {race}");
            }
            harness.heal(1, 2);
            harness.heal(1, 3);
            harness.sleep(20).await;
            // The change is eventually committed or discarded without client involvement.
            assert_eq!([versioning(2), versioning(3)], [versioning(1); 2], "race {race}");
            for node in 1..=3 {
                let replica = harness.node(node).coordinator.replica().clone();
                let table = replica.full_copy(TableId::Buckets).unwrap();
                assert!(table.undecided.is_empty(), "race {race}");
            }
        }
        assert!(undecided > 0, "no change was interrupted after a vote");
    });
}

#[test]
fn wiped_node_votes_again_despite_concurrent_bucket_changes() {
    with_cluster(39, Level::Strong, |harness| async move {
        harness.cluster.crash(crate::strong::harness::id(3));
        harness.cluster.wipe(crate::strong::harness::id(3)).unwrap();
        // Slow links delay the node's rebuild.
        let network = harness.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(500));
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            network.set_quality(
                crate::strong::harness::id(from),
                crate::strong::harness::id(to),
                slow,
            );
        }
        harness.start(3).await;
        let has_vote = || harness.node(3).coordinator.replica().voter_state().has_vote();
        assert!(!has_vote());
        let registry = harness.node(1).registry().clone();
        for number in 0..5 {
            let (name, owner) = (format!("made-{number}"), OwnerId("o".to_owned()));
            let name = name.parse().unwrap();
            let request = CreateBucket::new(name, owner, Level::Strong);
            let bucket = registry.create_bucket(request).await.unwrap();
            registry.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        }
        assert!(!has_vote(), "the node regained its vote too early for this test");

        harness.sleep(300).await;

        assert!(has_vote());
        let table = harness.node(3).coordinator.replica().full_copy(TableId::Buckets).unwrap();
        assert!(table.undecided.is_empty());
    });
}

#[test]
fn failed_bucket_deletion_advances_the_epoch() {
    with_cluster(37, Level::Strong, |harness| async move {
        harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        let registry = harness.node(2).registry().clone();

        let rejected = registry.delete_bucket(&harness.bucket).await;

        assert!(matches!(rejected, Err(RegistryError::BucketNotEmpty)), "{rejected:?}");
        assert!(registry.bucket("tests").unwrap().epoch > harness.bucket.epoch);
        // Requests with the old bucket epoch are retried automatically.
        harness.put(3, "k", "new", WriteCondition::Always).await.unwrap();
        assert_eq!(harness.text(1, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn bucket_deletion_succeeds_when_another_member_finishes_it() {
    with_cluster(43, Level::Strong, |harness| async move {
        let network = harness.cluster.world().network();
        // Nodes 1 and 2 cannot reach each other, so each runs its own Paxos rounds. Node 3 votes in
        // both.
        for (from, to) in [(1, 2), (2, 1)] {
            network.cut(crate::strong::harness::id(from), crate::strong::harness::id(to));
        }
        // Node 2 is slow to verify that the bucket is empty.
        let slow = network.usual_quality().slow(Duration::from_millis(300));
        for (from, to) in [(2, 3), (3, 2)] {
            network.set_quality(
                crate::strong::harness::id(from),
                crate::strong::harness::id(to),
                slow,
            );
        }
        // Waits until the connections between nodes 1 and 2 are lost.
        harness.sleep(10).await;
        let is_fenced =
            || harness.cluster.coverage().passed().contains_key("bucket fenced, not yet deleted");
        let (first, second) =
            (harness.node(2).registry().clone(), harness.node(1).registry().clone());
        let take_over = async {
            for attempt in 0.. {
                assert!(attempt < 3_000, "the bucket deletion never started");
                if is_fenced() {
                    break;
                }
                harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
            }
            // Node 1 takes the deletion over only if that deletion makes no progress.
            harness.cluster.world().pause(crate::strong::harness::id(2));
            let taken_over = second.delete_bucket(&harness.bucket).await;
            harness.cluster.world().resume(crate::strong::harness::id(2));
            taken_over
        };

        let (begun, taken_over) =
            futures_util::join!(first.delete_bucket(&harness.bucket), take_over);

        taken_over.unwrap();
        begun.unwrap();
        for node in 1..=3 {
            assert!(harness.node(node).registry().bucket("tests").is_none(), "node {node}");
        }
    });
}

#[test]
fn deleted_bucket_name_is_reusable_after_purging() {
    with_cluster(32, Level::Strong, |harness| async move {
        let registry = harness.node(2).registry().clone();
        let (name, owner) = ("again".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let first = registry.create_bucket(request.clone()).await.unwrap();
        registry.delete_bucket(&first).await.unwrap();
        // Waits long enough for tombstones to be purged in every table that purges them.
        harness.sleep(600).await;

        let second = registry.create_bucket(request).await.unwrap();

        assert_ne!(second.id, first.id);
    });
}

#[test]
fn buckets_can_change_while_the_first_members_disk_is_failed() {
    with_cluster(41, Level::Strong, |harness| async move {
        harness.put(2, "k", "old", WriteCondition::Always).await.unwrap();
        harness.cluster.strike(Fault::at(Kind::SyncError, crate::strong::harness::id(1)));
        // Waits until the other nodes know about the disk failure.
        harness.sleep(20).await;

        for via in 1..=3 {
            let (name, owner) = (format!("made-{via}"), OwnerId("o".to_owned()));
            let name = name.parse().unwrap();
            let request = CreateBucket::new(name, owner, Level::Strong);
            let created = harness.node(via).registry().create_bucket(request).await;
            // The node with the failed disk cannot store the new bucket.
            assert!(created.is_ok() || via == 1, "{created:?}");
        }
        let rejected = harness.node(2).registry().delete_bucket(&harness.bucket).await;

        assert!(matches!(rejected, Err(RegistryError::BucketNotEmpty)), "{rejected:?}");
        let restored = harness.node(3).registry().bucket("tests").unwrap();
        put_into(&harness, 3, &restored, ("new", WriteCondition::Always)).await.unwrap();
        harness.cluster.relieve(Fault::at(Kind::SyncError, crate::strong::harness::id(1)));
    });
}

#[test]
fn deleting_a_bucket_removes_its_uploads() {
    with_cluster(40, Level::Strong, |harness| async move {
        upload(&harness, "open", "never completed").await;
        let rows = |node: u8| {
            let rows = harness.cluster.rows(crate::strong::harness::id(node));
            rows.keys().filter(|(family, _)| *family == Family::Uploads).count()
        };
        assert_eq!(
            [rows(1), rows(2), rows(3)],
            [2; 3],
            "each node must store the upload and its part"
        );
        harness.node(2).registry().delete_bucket(&harness.bucket).await.unwrap();

        harness.sleep(600).await;

        assert_eq!([rows(1), rows(2), rows(3)], [0; 3]);
    });
}

#[test]
fn promises_for_nonexistent_keys_are_purged() {
    with_cluster(33, Level::Strong, |harness| async move {
        let catalog = harness.node(1).catalog.clone();
        let keep: ObjectSettingsChange = std::sync::Arc::new(|settings| Ok(settings.clone()));
        for number in 0..20 {
            let name = key(&format!("never {number}"));
            let rejected =
                catalog.replace_headers(&harness.bucket, &name, Vec::new(), keep.clone()).await;
            assert!(matches!(rejected, Err(CatalogError::NoSuchKey)), "{rejected:?}");
        }
        let votes = || {
            let rows = harness.cluster.rows(crate::strong::harness::id(1));
            rows.keys().filter(|(family, _)| *family == Family::Votes).count()
        };
        let before = votes();
        harness.sleep(600).await;

        assert!(before >= 20, "{before}");
        assert_eq!(votes(), 0);
    });
}

/// Writes `text` to key `k` in the given bucket.
async fn put_into(
    harness: &TestCluster,
    via: u8,
    bucket: &BucketRecord,
    (text, condition): (&str, WriteCondition),
) -> Result<String, CatalogError> {
    let (catalog, mut body) = (harness.node(via).catalog.clone(), TextBody::new(text));
    let (object, key) = (NewObject::default(), key("k"));
    let put = catalog.put_object(bucket, key, object, condition, &mut body).await;
    put.map(|receipt| receipt.head.etag)
}

#[test]
fn no_acknowledged_write_is_lost_while_its_bucket_becomes_strong() {
    with_cluster(34, Level::Strict, |harness| async move {
        let time = || harness.cluster.world().time();
        let mut both = 0;
        for race in 0..60_u64 {
            let (name, owner) = (format!("raced-{race}"), OwnerId("o".to_owned()));
            let request = CreateBucket::new(name.parse().unwrap(), owner, Level::Strict);
            let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
            let old = ("old", WriteCondition::Always);
            let seen = put_into(&harness, 1, &bucket, old).await.unwrap();
            let catalog = harness.node(1).catalog.clone();
            let replace = async {
                let strong = loop {
                    match catalog.registry().bucket(&name) {
                        Some(bucket) if bucket.level == Level::Strong => break bucket,
                        _ => time().sleep(Duration::from_micros(50)).await,
                    }
                };
                let condition = WriteCondition::Matches(vec![seen.clone()]);
                put_into(&harness, 1, &strong, ("replaced", condition)).await
            };
            let plain = async {
                time().sleep(Duration::from_micros(race * 300)).await;
                put_into(&harness, 2, &bucket, ("plain", WriteCondition::Always)).await
            };

            let change = catalog.registry().set_level(&bucket, Level::Strong);
            let (changed, replaced, plain) = futures_util::join!(change, replace, plain);

            changed.unwrap();
            let reader = catalog.get_object(&bucket, &key("k"), None).await.unwrap();
            let current = reader.head.etag;
            // If both writes succeeded, the conditional write saw the old value, so the
            // unconditional write came later.
            if replaced.is_ok() && plain.is_ok() {
                both += 1;
                assert_eq!(Ok(current), plain.map_err(|_| ()), "race {race}");
            }
        }
        assert!(both > 0, "no race ended with both writes succeeding");
    });
}

#[test]
fn hinted_writes_after_leaving_strong_supersede_paxos_writes() {
    with_cluster_of(5, 35, Level::Strong, |harness| async move {
        let names: Vec<String> = (0..20).map(|number| format!("key {number}")).collect();
        for name in &names {
            harness.put(1, name, "decided", WriteCondition::Always).await.unwrap();
        }
        let catalog = harness.node(4).catalog.clone();
        let bucket = catalog.registry().set_level(&harness.bucket, Level::Quorum).await.unwrap();
        let network = harness.cluster.world().network();
        let links = || [1, 2, 3].into_iter().flat_map(|one| [(one, 4), (one, 5)]);
        for (one, other) in links() {
            network.cut(crate::strong::harness::id(one), crate::strong::harness::id(other));
            network.cut(crate::strong::harness::id(other), crate::strong::harness::id(one));
        }
        // Waits until the other nodes are known to be down.
        harness.sleep(30).await;
        for name in &names {
            let mut body = TextBody::new("stamped");
            let put = catalog.put_object(
                &bucket,
                key(name),
                NewObject::default(),
                WriteCondition::Always,
                &mut body,
            );
            put.await.unwrap();
        }

        links().for_each(|(one, other)| harness.heal(one, other));
        harness.sleep(120).await;

        for name in &names {
            assert_eq!(harness.text(1, name).await.as_deref(), Some("stamped"), "{name}");
        }
    });
}

#[test]
fn wiped_node_has_no_vote_whichever_startup_step_is_slow() {
    with_cluster(44, Level::Strong, |harness| async move {
        let (world, three) = (Arc::clone(harness.cluster.world()), crate::strong::harness::id(3));
        // The partition prevents node 3 from recovering its votes.
        for (from, to) in [(2, 3), (3, 2)] {
            world.network().cut(crate::strong::harness::id(from), crate::strong::harness::id(to));
        }
        harness.cluster.crash(three);
        harness.cluster.wipe(three).unwrap();
        harness.start(3).await;
        harness.sleep(20).await;
        for step in 0..STARTUP_STEPS_MAX {
            harness.cluster.crash(three);
            // A new change gives node 3 something to vote on as soon as it queries its peers.
            let versioning = match step % 2 {
                0 => Versioning::Enabled,
                _ => Versioning::Suspended,
            };
            harness.node(1).registry().set_versioning(&harness.bucket, versioning).await.unwrap();

            harness.cluster.start(three);
            // Each disk access takes one millisecond, except for one that takes ten seconds.
            world.slow_disk(three, Duration::from_millis(1));
            world.time().sleep(Duration::from_micros(1_000 * step + 500)).await;
            world.slow_disk(three, Duration::from_secs(10));
            world.time().sleep(Duration::from_millis(1)).await;
            world.slow_disk(three, Duration::from_millis(1));
            harness.cluster.these_up(&[three], REQUEST_TIME_MAX).await.unwrap();

            let replica = Arc::clone(harness.node(3).coordinator.replica());
            assert!(!replica.voter_state().has_vote(), "step {step}");
        }
    });
}
