//! Multipart uploads at the consistency level `eventual`, whose requests read each other's writes.

use std::time::Duration;

use quorate_base::types::{Key, UploadId};
use quorate_catalog::{CatalogError, CompletedPart, ListParts, NewObject};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::network::LinkQuality;

use super::{TestCluster, assert_object_size, with_cluster};

pub(super) const PART_BYTES: usize = 30_000;

/// Writes an upload and its part through `writer`, and uses each of them at once through `reader`.
pub(super) async fn upload(writer: &Node, reader: &Node, bucket: &BucketRecord, name: &str) -> Key {
    let key = Key::new(name.as_bytes().to_vec()).unwrap();
    let created = writer.catalog.uploads().create(bucket, key.clone(), NewObject::default()).await;
    let id = created.unwrap().0;
    reader.catalog.uploads().get(bucket, &key, id).await.unwrap();

    let mut body = ReadyBody::new(vec![7; PART_BYTES]);
    let part = writer.catalog.uploads().put_part(bucket, &key, id, 1, &mut body).await.unwrap();
    let request = ListParts { after: 0, max: 10 };
    let page = reader.catalog.uploads().list_parts(bucket, &key, id, request).await.unwrap();
    assert_eq!(page.parts.len(), 1);

    let parts = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
    reader.catalog.uploads().complete(bucket, &key, id, parts.into()).await.unwrap();
    key
}

/// Works like [`upload`] on one node, without listing the parts.
pub(super) async fn upload_unlisted(node: &Node, bucket: &BucketRecord, name: &str) -> Key {
    let upload = OpenUpload::create(node, bucket, name).await;
    upload.complete(node, bucket).await.unwrap();
    upload.key
}

#[test]
fn upload_continues_through_a_lagging_replica() {
    with_cluster(3, 1, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.slow_down(3, Duration::from_millis(100));

        let healthy = upload(&harness.node(1), &harness.node(3), &bucket, "healthy").await;
        harness.crash(2);
        harness.sleep(10).await;
        let degraded = upload(&harness.node(1), &harness.node(3), &bucket, "degraded").await;

        harness.sleep(5).await;
        for key in [healthy, degraded] {
            assert_object_size(&harness.node(1), &bucket, &key, PART_BYTES).await;
        }
    });
}

#[test]
fn upload_succeeds_on_a_node_that_has_just_been_isolated() {
    with_cluster(3, 2, |harness| async move {
        let (bucket, node) = (harness.bucket(Level::Eventual).await, harness.node(1));
        harness.sleep(3).await;
        harness.partition(&[1], &[2, 3]);

        let key = upload(&node, &node, &bucket, "isolated").await;

        assert_object_size(&node, &bucket, &key, PART_BYTES).await;
    });
}

#[test]
fn upload_continues_while_a_replica_is_half_reachable() {
    with_cluster(3, 3, |harness| async move {
        let bucket = harness.bucket(Level::Eventual).await;
        harness.slow_down(3, Duration::from_millis(100));
        harness.partition(&[2], &[3]);

        for name in ["a", "b", "c", "d", "e", "f"] {
            upload(&harness.node(1), &harness.node(3), &bucket, name).await;
        }
    });
}

#[test]
fn unreachable_upload_or_part_is_not_reported_as_missing() {
    // With five nodes, the writer can be a fallback node.
    for (nodes, name) in [(3, "a"), (5, "a"), (5, "b"), (5, "c"), (5, "d")] {
        with_cluster(nodes, 4, |harness| async move {
            let bucket = harness.bucket(Level::Eventual).await;
            let (key, others) = (Key::new(name.to_owned()).unwrap(), Vec::from_iter(2..=nodes));
            let (writer, reader) = (harness.node(1), harness.node(2));
            let (writer, reader) = (writer.catalog.uploads(), reader.catalog.uploads());
            let create =
                async || writer.create(&bucket, key.clone(), <_>::default()).await.unwrap().0;
            let id = create().await;
            harness.sleep(2).await;
            let (near, far) = (&others[others.len() / 2 + 1..], &others[..=others.len() / 2]);
            let near = [&[1], near].concat();
            harness.partition(&near, far);
            harness.sleep(8).await;
            let (hidden, mut body) = (create().await, ReadyBody::new(vec![7; PART_BYTES]));
            let part = writer.put_part(&bucket, &key, id, 1, &mut body).await.unwrap();
            let complete = async |etag: &str| {
                let part =
                    CompletedPart { number: 1, etag: etag.to_owned(), checksums: Vec::new() };
                Box::pin(reader.complete(&bucket, &key, id, vec![part].into())).await
            };

            let errors = [
                reader.get(&bucket, &key, hidden).await.err(),
                complete(&part.head.etag).await.err(),
            ];
            assert!(
                errors.iter().all(|it| matches!(it, Some(CatalogError::Unavailable { .. }))),
                "{errors:?}"
            );

            harness.heal(&near, far);
            harness.sleep(2).await;
            reader.get(&bucket, &key, hidden).await.unwrap();
            let unknown = reader.get(&bucket, &key, UploadId::from_bytes([1; 16])).await;
            assert!(matches!(unknown, Err(CatalogError::NoSuchUpload)), "{unknown:?}");
            let wrong = complete("0").await;
            assert!(matches!(wrong, Err(CatalogError::InvalidPart { part: 1 })), "{wrong:?}");
            complete(&part.head.etag).await.unwrap();
        });
    }
}

/// An open upload with one part.
struct OpenUpload {
    key: Key,
    id: UploadId,
    part: CompletedPart,
}

impl OpenUpload {
    async fn create(node: &Node, bucket: &BucketRecord, name: impl ToString) -> Self {
        let (uploads, mut body) = (node.catalog.uploads(), ReadyBody::new(vec![7; PART_BYTES]));
        let key = Key::new(name.to_string()).unwrap();
        let id = uploads.create(bucket, key.clone(), <_>::default()).await.unwrap().0;
        let etag =
            Box::pin(uploads.put_part(bucket, &key, id, 1, &mut body)).await.unwrap().head.etag;
        Self { key, id, part: CompletedPart { number: 1, etag, checksums: Vec::new() } }
    }

    async fn complete(&self, node: &Node, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let request = vec![self.part.clone()].into();
        Box::pin(node.catalog.uploads().complete(bucket, &self.key, self.id, request))
            .await
            .map(drop)
    }
}

/// Completes each upload through node 3, and isolates that node one message later each time. The last
/// completions end before the isolation.
async fn assert_none_completes(harness: &TestCluster, bucket: &BucketRecord, all: &[OpenUpload]) {
    let (stale, latency) = (harness.node(3), Duration::from_millis(10));
    let quality = LinkQuality { latency_min: latency, latency_max: latency, ..<_>::default() };
    harness
        .links(&[3], &[1, 2], |from, to| harness.world().network().set_quality(from, to, quality));
    for (step, upload) in (0_u32..).zip(all) {
        harness.heal(&[3], &[1, 2]);
        harness.sleep(10).await;
        let isolate = async {
            harness.world().time().sleep(latency * step + latency / 2).await;
            harness.partition(&[3], &[1, 2]);
        };

        let (completed, ()) = futures_util::join!(upload.complete(&stale, bucket), isolate);

        println!("step {step}: {completed:?}");
        assert!(completed.is_err(), "I4: a deleted part was completed");
    }
}

#[test]
fn stale_replica_does_not_complete_an_upload_whose_part_is_deleted() {
    with_cluster(3, 5, |harness| async move {
        let (bucket, node) = (harness.bucket(Level::Eventual).await, harness.node(1));
        let (open, mut aborted) = (OpenUpload::create(&node, &bucket, 0).await, Vec::new());
        for number in 1..=12 {
            aborted.push(OpenUpload::create(&node, &bucket, number).await);
        }
        harness.sleep(2).await;
        harness.pause_repair().await;
        harness.partition(&[3], &[1, 2]);
        harness.sleep(10).await;
        for OpenUpload { key, id, .. } in &aborted {
            node.catalog.uploads().abort(&bucket, key, *id).await.unwrap();
        }
        harness.sleep(1_800).await;

        assert_none_completes(&harness, &bucket, &aborted).await;

        // One silent replica does not prevent the completion of an old part.
        open.complete(&node, &bucket).await.unwrap();
        assert_object_size(&node, &bucket, &open.key, PART_BYTES).await;
    });
}
