//! Tests for aborts that race with conditional multipart completions. An abort must never succeed
//! for an upload that creates an object.

use std::time::Duration;

use quorate::catalog::{CatalogError, CompletedPart, CompletionRequest, NewObject, WriteCondition};
use quorate::replication::{Level, Outcome};
use quorate::types::UploadId;
use quorate_simulation::coverage::Armed;

use crate::lab::{Lab, Text, id, key, with_lab};

/// Creates an upload with one part, and returns its ID and the part list for completing it.
async fn upload(lab: &Lab, name: &str) -> (UploadId, Vec<CompletedPart>) {
    let (catalog, bucket) = (lab.node(1).catalog.clone(), &lab.bucket);
    let started = catalog.uploads().create(bucket, key(name), NewObject::default()).await;
    let (upload, _) = started.unwrap();
    let mut text = Text::new("completed");
    let part = catalog.uploads().put_part(bucket, &key(name), upload, 1, &mut text).await;
    let etag = part.unwrap().head.etag;
    (upload, vec![CompletedPart { number: 1, etag, checksums: Vec::new() }])
}

/// Returns a completion that succeeds only if the key is absent.
fn if_absent(parts: Vec<CompletedPart>) -> CompletionRequest {
    CompletionRequest { parts, condition: WriteCondition::Absent, ..CompletionRequest::default() }
}

#[test]
fn no_abort_is_acknowledged_while_a_completion_on_a_condition_makes_the_object() {
    with_lab(51, Level::Strong, |lab| async move {
        let (mut completions, mut aborts) = (0, 0);
        for race in 0..80_u64 {
            let name = format!("raced {race}");
            let (upload, named) = upload(&lab, &name).await;
            let (one, other, key) = (lab.node(1), lab.node(2), key(&name));
            let asked = if_absent(named);
            let complete = one.catalog.uploads().complete(&lab.bucket, &key, upload, asked);
            let abort = async {
                lab.cluster.world().time().sleep(Duration::from_millis(race)).await;
                other.catalog.uploads().abort(&lab.bucket, &key, upload).await
            };

            let (completed, aborted) = futures_util::join!(complete, abort);

            let is_there = lab.text(3, &name).await.is_some();
            assert_eq!(completed.is_ok(), is_there, "race {race}: {completed:?}");
            assert_ne!(aborted.is_ok(), is_there, "race {race}: {aborted:?}");
            completions += u32::from(is_there);
            aborts += u32::from(!is_there);
        }
        assert!(completions > 0 && aborts > 0, "{completions} completed, {aborts} aborted");
    });
}

#[test]
fn an_upload_whose_completion_lost_to_another_write_can_be_aborted() {
    with_lab(52, Level::Strong, |lab| async move {
        let mut lost = 0;
        for race in 0..60_u64 {
            let name = format!("raced {race}");
            let (upload, named) = upload(&lab, &name).await;
            let (catalog, key) = (lab.node(1).catalog.clone(), key(&name));
            let asked = if_absent(named);
            let complete = catalog.uploads().complete(&lab.bucket, &key, upload, asked);
            let create = async {
                lab.cluster.world().time().sleep(Duration::from_millis(race)).await;
                lab.put(2, &name, "created", WriteCondition::Absent).await
            };

            let (completed, _) = futures_util::join!(complete, create);

            if matches!(completed, Err(CatalogError::ConditionFailed | CatalogError::Overtaken)) {
                lost += 1;
                catalog.uploads().abort(&lab.bucket, &key, upload).await.unwrap();
            }
        }
        assert!(lost > 0, "no completion lost its race");
    });
}

#[test]
fn an_abort_after_a_gateway_died_in_a_completion_does_not_say_that_nothing_was_made() {
    for is_overwritten in [false, true] {
        with_lab(53, Level::Strong, |lab| async move {
            let (upload, named) = upload(&lab, "k").await;
            let (catalog, bucket) = (lab.node(1).catalog.clone(), lab.bucket.clone());
            let point = "object created conditionally, upload not marked";
            lab.cluster.coverage().arm(Armed { node: id(1), point });
            let work = async move {
                let asked = if_absent(named);
                let key = key("k");
                drop(catalog.uploads().complete(&bucket, &key, upload, asked).await);
            };
            lab.node(1).seams.tasks.spawn("completion", Box::pin(work)).detach();
            while lab.cluster.node(id(1)).is_some() {
                lab.cluster.world().time().sleep(Duration::from_millis(10)).await;
            }
            lab.start(1).await;
            if is_overwritten {
                lab.put(2, "k", "later", WriteCondition::Always).await.unwrap();
            }

            let aborted = lab.node(2).catalog.uploads().abort(&lab.bucket, &key("k"), upload).await;

            let is_right = match &aborted {
                Err(CatalogError::NoSuchUpload) => !is_overwritten,
                Err(CatalogError::Unavailable { outcome, .. }) => {
                    is_overwritten && *outcome == Outcome::Unknown
                }
                _ => false,
            };
            assert!(is_right, "overwritten: {is_overwritten}, {aborted:?}");
        });
    }
}
