//! Tests for buckets that are changed, deleted and recreated, and for multipart completions that
//! race with other writes.

use std::sync::Arc;
use std::time::Duration;

use quorate::catalog::{
    CatalogError, CompletedPart, NewObject, ObjectSettingsChange, VersionId, WriteCondition,
};
use quorate::registry::{BucketRecord, CreateBucket, OwnerId, RegistryError, Versioning};
use quorate::replication::{Level, TableId};
use quorate::store::Family;
use quorate::types::UploadId;
use quorate_simulation::faults::{Fault, Kind, Machines};

use crate::lab::{BOUND, Lab, Text, key, with_lab, with_lab_of};

/// An upper bound on the number of disk accesses that a node waits for during startup.
const STEPS_OF_A_START: u64 = 16;

/// Creates an upload with one part, and returns the upload ID and the part's ETag.
async fn upload(lab: &Lab, name: &str, text: &str) -> (UploadId, String) {
    let (catalog, bucket) = (lab.node(1).catalog.clone(), &lab.bucket);
    let started = catalog.uploads().create(bucket, key(name), NewObject::default()).await;
    let (upload, _) = started.unwrap();
    let part =
        catalog.uploads().put_part(bucket, &key(name), upload, 1, &mut Text::new(text)).await;
    (upload, part.unwrap().head.etag)
}

#[test]
fn a_completion_that_was_acknowledged_is_not_lost_to_a_write_that_needed_its_absence() {
    with_lab(30, Level::Strong, |lab| async move {
        let mut both = 0;
        for race in 0..60_u64 {
            let name = format!("raced {race}");
            let (upload, etag) = upload(&lab, &name, "completed").await;
            let catalog = lab.node(1).catalog.clone();
            let named = vec![CompletedPart { number: 1, etag, checksums: Vec::new() }];
            let key = key(&name);
            let complete = catalog.uploads().complete(&lab.bucket, &key, upload, named.into());
            let create = async {
                lab.cluster.world().time().sleep(Duration::from_micros(race * 500)).await;
                lab.put(2, &name, "created", WriteCondition::Absent).await
            };

            let (completed, created) = futures_util::join!(complete, create);

            completed.unwrap();
            // A successful create means that the key was absent, so the completion came later and
            // must win.
            both += u32::from(created.is_ok());
            assert_eq!(lab.text(3, &name).await.as_deref(), Some("completed"), "race {race}");
        }
        assert!(both > 0, "no create ran between the steps of a completion");
    });
}

#[test]
fn what_one_owner_missed_is_read_after_the_bucket_was_changed() {
    with_lab(31, Level::Strong, |lab| async move {
        lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cut(3);
        lab.put(1, "k", "new", WriteCondition::Always).await.unwrap();
        let directory = lab.node(1).directory.clone();
        directory.set_versioning(&lab.bucket, Versioning::Enabled).await.unwrap();
        lab.heal(3, 1);
        lab.heal(3, 2);
        // Node 3, one of the two reachable replicas, missed the write.
        lab.cut(2);
        lab.pause(3).await;

        assert_eq!(lab.text(3, "k").await.as_deref(), Some("new"));
        assert_eq!(lab.text(1, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn a_gateway_that_missed_the_start_of_versioning_replaces_nothing_that_is_not_kept() {
    with_lab(36, Level::Strong, |lab| async move {
        let old = lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cluster.crash(crate::lab::id(1));
        lab.pause(20).await;
        let catalog = lab.node(2).catalog.clone();
        let bucket =
            catalog.directory().set_versioning(&lab.bucket, Versioning::Enabled).await.unwrap();
        lab.start(1).await;

        // The node may reject writes until it learns of the change.
        for second in 0.. {
            assert!(second < 60, "writes through the restarted node never succeed");
            match lab.put(1, "k", "new", WriteCondition::Always).await {
                Ok(_) => break,
                Err(_) => lab.pause(1).await,
            }
        }

        assert_eq!(lab.text(2, "k").await.as_deref(), Some("new"));
        let kept = catalog.get_object(&bucket, &key("k"), Some(VersionId::Null)).await.unwrap();
        assert_eq!(kept.head.etag, old);
    });
}

#[test]
fn a_write_of_unknown_outcome_from_before_versioning_replaces_nothing_that_was_put_since() {
    with_lab(42, Level::Strong, |lab| async move {
        let old = lab.put(2, "k", "old", WriteCondition::Always).await.unwrap();
        // Waits until node 1 knows that its bucket settings are current. Otherwise it would query
        // its peers first and write nothing.
        lab.pause(5).await;
        lab.cut(1);
        lab.assert_unavailable(lab.put(1, "k", "on one", WriteCondition::Always)).await;
        let heads = |node: u8| {
            let mut rows = lab.cluster.rows(crate::lab::id(node));
            rows.retain(|(family, _), _| *family == Family::Objects);
            rows
        };
        assert_ne!(heads(1), heads(2), "no replica accepted the write");
        let catalog = lab.node(2).catalog.clone();
        let bucket =
            catalog.directory().set_versioning(&lab.bucket, Versioning::Enabled).await.unwrap();
        put_into(&lab, 2, &bucket, ("new", WriteCondition::Always)).await.unwrap();

        lab.heal(1, 2);
        lab.heal(1, 3);
        // Waits until anti-entropy has run.
        lab.pause(120).await;

        assert_eq!(lab.text(1, "k").await.as_deref(), Some("new"));
        let kept = catalog.get_object(&bucket, &key("k"), Some(VersionId::Null)).await.unwrap();
        assert_eq!(kept.head.etag, old);
    });
}

#[test]
fn no_member_acts_on_a_change_that_is_not_decided() {
    with_lab(38, Level::Strong, |lab| async move {
        let versioning = |node: u8| lab.node(node).directory.bucket("tests").unwrap().versioning;
        let mut undecided = 0;
        for race in 0..60_u64 {
            let directory = lab.node(1).directory.clone();
            let before = versioning(1);
            let wanted = match before {
                Versioning::Enabled => Versioning::Suspended,
                Versioning::Never | Versioning::Suspended => Versioning::Enabled,
            };
            let cut = async {
                lab.cluster.world().time().sleep(Duration::from_micros(race * 100)).await;
                lab.cut(1);
            };

            let change = directory.set_versioning(&lab.bucket, wanted);
            let (changed, ()) = futures_util::join!(change, cut);

            // Even the node that voted first must not apply an undecided change. A decided change
            // may not have reached the other nodes yet.
            let held = lab.node(1).coordinator.replica().full_copy(TableId::Buckets).unwrap();
            if !held.undecided.is_empty() {
                undecided += 1;
                assert!(changed.is_err());
                assert_eq!(versioning(1), before, "race {race}");
            }
            lab.heal(1, 2);
            lab.heal(1, 3);
            lab.pause(20).await;
            // The change is eventually committed or discarded without client involvement.
            assert_eq!([versioning(2), versioning(3)], [versioning(1); 2], "race {race}");
            for node in 1..=3 {
                let replica = lab.node(node).coordinator.replica().clone();
                let copy = replica.full_copy(TableId::Buckets).unwrap();
                assert!(copy.undecided.is_empty(), "race {race}");
            }
        }
        assert!(undecided > 0, "no change was interrupted after a vote");
    });
}

#[test]
fn an_emptied_node_votes_again_though_buckets_were_changed_meanwhile() {
    with_lab(39, Level::Strong, |lab| async move {
        lab.cluster.crash(crate::lab::id(3));
        lab.cluster.wipe(crate::lab::id(3)).unwrap();
        // Slow links delay the node's rebuild.
        let network = lab.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(500));
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            network.set_quality(crate::lab::id(from), crate::lab::id(to), slow);
        }
        lab.start(3).await;
        let has_vote = || lab.node(3).coordinator.replica().electorates().has_vote();
        assert!(!has_vote());
        let directory = lab.node(1).directory.clone();
        for number in 0..5 {
            let (name, owner) = (format!("made-{number}"), OwnerId("o".to_owned()));
            let name = name.parse().unwrap();
            let request = CreateBucket::new(name, owner, Level::Strong);
            let bucket = directory.create_bucket(request).await.unwrap();
            directory.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        }
        assert!(!has_vote(), "the node regained its vote too early for this test");

        lab.pause(300).await;

        assert!(has_vote());
        let copy = lab.node(3).coordinator.replica().full_copy(TableId::Buckets).unwrap();
        assert!(copy.undecided.is_empty());
    });
}

#[test]
fn no_round_from_before_the_deletion_of_a_bucket_was_tried_goes_on_after_it() {
    with_lab(37, Level::Strong, |lab| async move {
        lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        let directory = lab.node(2).directory.clone();

        let refused = directory.delete_bucket(&lab.bucket).await;

        assert!(matches!(refused, Err(RegistryError::BucketNotEmpty)), "{refused:?}");
        assert!(directory.bucket("tests").unwrap().epoch > lab.bucket.epoch);
        // Requests with the old bucket epoch are retried automatically.
        lab.put(3, "k", "new", WriteCondition::Always).await.unwrap();
        assert_eq!(lab.text(1, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn who_deletes_a_bucket_hears_of_its_end_though_another_member_brings_that_about() {
    with_lab(43, Level::Strong, |lab| async move {
        let network = lab.cluster.world().network();
        // Nodes 1 and 2 cannot reach each other, so each runs its own Paxos rounds. Node 3 votes in
        // both.
        for (from, to) in [(1, 2), (2, 1)] {
            network.cut(crate::lab::id(from), crate::lab::id(to));
        }
        // Node 2 is slow to verify that the bucket is empty.
        let slow = network.usual_quality().slow(Duration::from_millis(300));
        for (from, to) in [(2, 3), (3, 2)] {
            network.set_quality(crate::lab::id(from), crate::lab::id(to), slow);
        }
        // Waits until the connections between nodes 1 and 2 are lost.
        lab.pause(10).await;
        let is_fenced = || {
            let known = lab.node(3).directory.bucket("tests");
            known.is_none_or(|known| known.epoch > lab.bucket.epoch)
        };
        let (first, second) = (lab.node(2).directory.clone(), lab.node(1).directory.clone());
        let take_over = async {
            for look in 0.. {
                assert!(look < 3_000, "the bucket deletion never started");
                if is_fenced() {
                    break;
                }
                lab.cluster.world().time().sleep(Duration::from_millis(10)).await;
            }
            second.delete_bucket(&lab.bucket).await
        };

        let (begun, taken_over) = futures_util::join!(first.delete_bucket(&lab.bucket), take_over);

        taken_over.unwrap();
        begun.unwrap();
        for node in 1..=3 {
            assert!(lab.node(node).directory.bucket("tests").is_none(), "node {node}");
        }
    });
}

#[test]
fn the_name_of_a_deleted_bucket_is_free_for_ever() {
    with_lab(32, Level::Strong, |lab| async move {
        let directory = lab.node(2).directory.clone();
        let (name, owner) = ("again".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let first = directory.create_bucket(request.clone()).await.unwrap();
        directory.delete_bucket(&first).await.unwrap();
        // Waits long enough for tombstones to be purged in every table that purges them.
        lab.pause(600).await;

        let second = directory.create_bucket(request).await.unwrap();

        assert_ne!(second.id, first.id);
    });
}

#[test]
fn buckets_are_changed_while_the_disk_of_the_first_member_takes_nothing() {
    with_lab(41, Level::Strong, |lab| async move {
        lab.put(2, "k", "old", WriteCondition::Always).await.unwrap();
        lab.cluster.strike(Fault::at(Kind::SyncError, crate::lab::id(1)));
        // Waits until the other nodes know about the disk failure.
        lab.pause(20).await;

        for via in 1..=3 {
            let (name, owner) = (format!("made-{via}"), OwnerId("o".to_owned()));
            let name = name.parse().unwrap();
            let request = CreateBucket::new(name, owner, Level::Strong);
            let created = lab.node(via).directory.create_bucket(request).await;
            // The node with the failed disk cannot store the new bucket.
            assert!(created.is_ok() || via == 1, "{created:?}");
        }
        let refused = lab.node(2).directory.delete_bucket(&lab.bucket).await;

        assert!(matches!(refused, Err(RegistryError::BucketNotEmpty)), "{refused:?}");
        let given_back = lab.node(3).directory.bucket("tests").unwrap();
        put_into(&lab, 3, &given_back, ("new", WriteCondition::Always)).await.unwrap();
        lab.cluster.relieve(Fault::at(Kind::SyncError, crate::lab::id(1)));
    });
}

#[test]
fn nothing_is_left_of_a_deleted_bucket() {
    with_lab(40, Level::Strong, |lab| async move {
        upload(&lab, "open", "never completed").await;
        let rows = |node: u8| {
            let rows = lab.cluster.rows(crate::lab::id(node));
            rows.keys().filter(|(family, _)| *family == Family::Uploads).count()
        };
        assert_eq!(
            [rows(1), rows(2), rows(3)],
            [2; 3],
            "each node must store the upload and its part"
        );
        lab.node(2).directory.delete_bucket(&lab.bucket).await.unwrap();

        lab.pause(600).await;

        assert_eq!([rows(1), rows(2), rows(3)], [0; 3]);
    });
}

#[test]
fn promises_of_keys_that_never_were_are_forgotten() {
    with_lab(33, Level::Strong, |lab| async move {
        let catalog = lab.node(1).catalog.clone();
        let keep: ObjectSettingsChange = std::sync::Arc::new(|settings| Ok(settings.clone()));
        for number in 0..20 {
            let name = key(&format!("never {number}"));
            let refused =
                catalog.replace_headers(&lab.bucket, &name, Vec::new(), keep.clone()).await;
            assert!(matches!(refused, Err(CatalogError::NoSuchKey)), "{refused:?}");
        }
        let votes = || {
            let rows = lab.cluster.rows(crate::lab::id(1));
            rows.keys().filter(|(family, _)| *family == Family::Votes).count()
        };
        let before = votes();
        lab.pause(600).await;

        assert!(before >= 20, "{before}");
        assert_eq!(votes(), 0);
    });
}

/// Writes `text` to key `k` in the given bucket.
async fn put_into(
    lab: &Lab,
    via: u8,
    bucket: &BucketRecord,
    (text, condition): (&str, WriteCondition),
) -> Result<String, CatalogError> {
    let (catalog, mut body) = (lab.node(via).catalog.clone(), Text::new(text));
    let (object, key) = (NewObject::default(), key("k"));
    let put = catalog.put_object(bucket, key, object, condition, &mut body).await;
    put.map(|receipt| receipt.head.etag)
}

#[test]
fn no_acknowledged_write_is_lost_while_its_bucket_becomes_strong() {
    with_lab(34, Level::Strict, |lab| async move {
        let time = || lab.cluster.world().time();
        let mut both = 0;
        for race in 0..60_u64 {
            let (name, owner) = (format!("raced-{race}"), OwnerId("o".to_owned()));
            let request = CreateBucket::new(name.parse().unwrap(), owner, Level::Strict);
            let bucket = lab.node(1).directory.create_bucket(request).await.unwrap();
            let old = ("old", WriteCondition::Always);
            let seen = put_into(&lab, 1, &bucket, old).await.unwrap();
            let catalog = lab.node(1).catalog.clone();
            let replace = async {
                let strong = loop {
                    match catalog.directory().bucket(&name) {
                        Some(bucket) if bucket.level == Level::Strong => break bucket,
                        _ => time().sleep(Duration::from_micros(50)).await,
                    }
                };
                let condition = WriteCondition::Matches(vec![seen.clone()]);
                put_into(&lab, 1, &strong, ("replaced", condition)).await
            };
            let plain = async {
                time().sleep(Duration::from_micros(race * 300)).await;
                put_into(&lab, 2, &bucket, ("plain", WriteCondition::Always)).await
            };

            let change = catalog.directory().set_level(&bucket, Level::Strong);
            let (changed, replaced, plain) = futures_util::join!(change, replace, plain);

            changed.unwrap();
            let reader = catalog.get_object(&bucket, &key("k"), None).await.unwrap();
            let standing = reader.head.etag;
            // If both writes succeeded, the conditional write saw the old value, so the
            // unconditional write came later.
            if replaced.is_ok() && plain.is_ok() {
                both += 1;
                assert_eq!(Ok(standing), plain.map_err(|_| ()), "race {race}");
            }
        }
        assert!(both > 0, "no race ended with both writes succeeding");
    });
}

#[test]
fn what_stand_ins_took_once_a_bucket_was_strong_no_more_replaces_what_rounds_decided() {
    with_lab_of(5, 35, Level::Strong, |lab| async move {
        let names: Vec<String> = (0..20).map(|number| format!("key {number}")).collect();
        for name in &names {
            lab.put(1, name, "decided", WriteCondition::Always).await.unwrap();
        }
        let catalog = lab.node(4).catalog.clone();
        let bucket = catalog.directory().set_level(&lab.bucket, Level::Quorum).await.unwrap();
        let network = lab.cluster.world().network();
        let links = || [1, 2, 3].into_iter().flat_map(|one| [(one, 4), (one, 5)]);
        for (one, other) in links() {
            network.cut(crate::lab::id(one), crate::lab::id(other));
            network.cut(crate::lab::id(other), crate::lab::id(one));
        }
        // Waits until the other nodes are known to be down.
        lab.pause(30).await;
        for name in &names {
            let mut body = Text::new("stamped");
            let put = catalog.put_object(
                &bucket,
                key(name),
                NewObject::default(),
                WriteCondition::Always,
                &mut body,
            );
            put.await.unwrap();
        }

        links().for_each(|(one, other)| lab.heal(one, other));
        lab.pause(120).await;

        for name in &names {
            assert_eq!(lab.text(1, name).await.as_deref(), Some("stamped"), "{name}");
        }
    });
}

#[test]
fn a_node_that_lost_its_votes_has_none_however_long_which_step_of_its_start_takes() {
    with_lab(44, Level::Strong, |lab| async move {
        let (world, three) = (Arc::clone(lab.cluster.world()), crate::lab::id(3));
        // The partition prevents node 3 from recovering its votes.
        for (from, to) in [(2, 3), (3, 2)] {
            world.network().cut(crate::lab::id(from), crate::lab::id(to));
        }
        lab.cluster.crash(three);
        lab.cluster.wipe(three).unwrap();
        lab.start(3).await;
        lab.pause(20).await;
        for step in 0..STEPS_OF_A_START {
            lab.cluster.crash(three);
            // A new change gives node 3 something to vote on as soon as it queries its peers.
            let versioning = match step % 2 {
                0 => Versioning::Enabled,
                _ => Versioning::Suspended,
            };
            lab.node(1).directory.set_versioning(&lab.bucket, versioning).await.unwrap();

            lab.cluster.start(three);
            // Each disk access takes one millisecond, except for one that takes ten seconds.
            world.slow_disk(three, Duration::from_millis(1));
            world.time().sleep(Duration::from_micros(1_000 * step + 500)).await;
            world.slow_disk(three, Duration::from_secs(10));
            world.time().sleep(Duration::from_millis(1)).await;
            world.slow_disk(three, Duration::from_millis(1));
            lab.cluster.these_up(&[three], BOUND).await.unwrap();

            let replica = Arc::clone(lab.node(3).coordinator.replica());
            assert!(!replica.electorates().has_vote(), "step {step}");
        }
    });
}
