//! Tests for aborts that race with multipart completions. If the completion creates an
//! object, the abort must not succeed.

use std::time::Duration;

use quorate_base::types::UploadId;
use quorate_catalog::{CatalogError, CompletedPart, CompletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, Outcome};
use quorate_simulation::coverage::ArmedCrash;
use quorate_simulation::network::LinkQuality;
use quorate_store::Family;

use crate::strong::harness::{TestCluster, TextBody, id, key, with_cluster, with_cluster_of};

/// Creates an upload with one part, and returns its ID and the part list for completing it.
async fn upload(harness: &TestCluster, name: &str) -> (UploadId, Vec<CompletedPart>) {
    let (catalog, bucket) = (harness.node(1).catalog.clone(), &harness.bucket);
    let started = catalog.uploads().create(bucket, key(name), NewObject::default()).await;
    let (upload, _) = started.unwrap();
    let mut text = TextBody::new("completed");
    let part = catalog.uploads().put_part(bucket, &key(name), upload, 1, &mut text).await;
    let etag = part.unwrap().head.etag;
    (upload, vec![CompletedPart { number: 1, etag, checksums: Vec::new() }])
}

/// Returns a completion that succeeds only if the key is absent.
fn if_absent(parts: Vec<CompletedPart>) -> CompletionRequest {
    CompletionRequest { parts, condition: WriteCondition::Absent, ..CompletionRequest::default() }
}

#[test]
fn abort_and_conditional_completion_never_both_succeed() {
    with_cluster(51, Level::Strong, |harness| async move {
        let (mut completions, mut aborts) = (0, 0);
        for race in 0..80_u64 {
            let name = format!("raced {race}");
            let (upload, parts) = upload(&harness, &name).await;
            let (one, other, key) = (harness.node(1), harness.node(2), key(&name));
            let completion = if_absent(parts);
            let complete =
                one.catalog.uploads().complete(&harness.bucket, &key, upload, completion);
            let abort = async {
                harness.cluster.world().time().sleep(Duration::from_millis(race)).await;
                other.catalog.uploads().abort(&harness.bucket, &key, upload).await
            };

            let (completed, aborted) = futures_util::join!(complete, abort);

            let exists = harness.text(3, &name).await.is_some();
            assert_eq!(completed.is_ok(), exists, "race {race}: {completed:?}");
            assert_ne!(aborted.is_ok(), exists, "race {race}: {aborted:?}");
            completions += u32::from(exists);
            aborts += u32::from(!exists);
        }
        assert!(completions > 0 && aborts > 0, "{completions} completed, {aborts} aborted");
    });
}

#[test]
fn an_upload_whose_completion_lost_to_another_write_can_be_aborted() {
    with_cluster(52, Level::Strong, |harness| async move {
        let mut lost = 0;
        for race in 0..60_u64 {
            let name = format!("raced {race}");
            let (upload, parts) = upload(&harness, &name).await;
            let (catalog, key) = (harness.node(1).catalog.clone(), key(&name));
            let completion = if_absent(parts);
            let complete = catalog.uploads().complete(&harness.bucket, &key, upload, completion);
            let create = async {
                harness.cluster.world().time().sleep(Duration::from_millis(race)).await;
                harness.put(2, &name, "created", WriteCondition::Absent).await
            };

            let (completed, _) = futures_util::join!(complete, create);

            if matches!(completed, Err(CatalogError::ConditionFailed | CatalogError::Overtaken)) {
                lost += 1;
                catalog.uploads().abort(&harness.bucket, &key, upload).await.unwrap();
            }
        }
        assert!(lost > 0, "no completion lost its race");
    });
}

#[test]
fn abort_fails_after_a_crashed_completion_created_the_object() {
    for is_overwritten in [false, true] {
        with_cluster(53, Level::Strong, |harness| async move {
            let (upload, parts) = upload(&harness, "k").await;
            let (catalog, bucket) = (harness.node(1).catalog.clone(), harness.bucket.clone());
            let point = "object created conditionally, upload not marked";
            harness.cluster.coverage().arm(ArmedCrash { node: id(1), point });
            let work = async move {
                let completion = if_absent(parts);
                let key = key("k");
                drop(catalog.uploads().complete(&bucket, &key, upload, completion).await);
            };
            harness.node(1).environment().tasks.spawn("completion", Box::pin(work)).detach();
            while harness.cluster.node(id(1)).is_some() {
                harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
            }
            harness.start(1).await;
            if is_overwritten {
                harness.put(2, "k", "later", WriteCondition::Always).await.unwrap();
            }

            let aborted =
                harness.node(2).catalog.uploads().abort(&harness.bucket, &key("k"), upload).await;

            let is_expected = match &aborted {
                Err(CatalogError::NoSuchUpload) => !is_overwritten,
                Err(CatalogError::Unavailable { outcome, .. }) => {
                    is_overwritten && *outcome == Outcome::Unknown
                }
                _ => false,
            };
            assert!(is_expected, "overwritten: {is_overwritten}, {aborted:?}");
        });
    }
}

#[test]
fn completion_learns_of_an_abort_from_the_write_of_its_intent() {
    // With four nodes, one of the gateways is not a replica.
    with_cluster_of(4, 54, Level::Strong, |harness| async move {
        let (bucket, key) = (&harness.bucket, key("k"));
        for via in 1..=4 {
            harness.sleep(15).await;
            let (upload, parts) = upload(&harness, "k").await;
            let (node, other) = (harness.node(via), harness.node(via % 4 + 1));
            let prepared = node.catalog.uploads().prepare_completion(bucket, &key, upload).await;
            harness.cluster.world().network().set_deaf(id(via), 1_000);
            other.catalog.uploads().abort(bucket, &key, upload).await.unwrap();
            harness.cluster.world().time().sleep(Duration::from_millis(10)).await;
            harness.cluster.world().network().set_deaf(id(via), 0);

            let completed = node
                .catalog
                .uploads()
                .complete_prepared(bucket, prepared.unwrap(), parts.into())
                .await;

            assert!(completed.is_err(), "an aborted upload was completed");
            assert_eq!(harness.text(via, "k").await, None);
        }
    });
}

#[test]
fn abort_succeeds_only_if_it_precedes_the_intent_on_a_majority() {
    with_cluster(55, Level::Strong, |harness| async move {
        let (upload, parts) = upload(&harness, "k").await;
        harness.sleep(3).await;
        let (world, bucket, key) = (harness.cluster.world(), &harness.bucket, key("k"));
        let sleep = async |millis: u64| world.time().sleep(Duration::from_millis(millis)).await;
        let delay = |from: u8, to: u8, millis: u64| {
            let latency = Duration::from_millis(millis);
            let quality =
                LinkQuality { latency_min: latency, latency_max: latency, ..<_>::default() };
            world.network().set_quality(id(from), id(to), quality);
        };
        for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
            delay(from, to, 20);
        }
        let second_replica = || {
            let rows = harness.cluster.rows(id(2)).into_iter();
            rows.filter(|((family, _), _)| *family == Family::Uploads).collect::<Vec<_>>()
        };
        let (open, one, three) = (second_replica(), harness.node(1), harness.node(3));
        // The intent reaches only node 1. The abort writes to nodes 3 and 1, but reads 3 and 2.
        let faults = async {
            for (millis, permille) in [(33, 1_000), (40, 0)] {
                sleep(millis).await;
                world.network().set_deaf(id(2), permille);
                world.network().set_deaf(id(3), permille);
            }
            delay(3, 1, 1_000);
        };
        let complete = Box::pin(one.catalog.uploads().complete(bucket, &key, upload, parts.into()));
        let abort = Box::pin(async {
            sleep(3).await;
            three.catalog.uploads().abort(bucket, &key, upload).await.unwrap();
            assert!(second_replica() != open, "an abort succeeded on a minority");
        });

        let (completed, (), ()) = futures_util::join!(complete, abort, faults);

        assert!(completed.is_err(), "an aborted upload was completed");
    });
}
