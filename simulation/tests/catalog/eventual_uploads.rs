//! Multipart uploads at the consistency level `eventual`, whose requests read each other's writes.

use std::time::Duration;

use quorate_base::types::Key;
use quorate_catalog::{CompletedPart, ListParts, NewObject};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_simulation::body::ReadyBody;

use super::{assert_object_size, with_cluster};

const PART_BYTES: usize = 30_000;

/// Writes an upload and its part through `writer`, and uses each of them at once through `reader`.
async fn upload(writer: &Node, reader: &Node, bucket: &BucketRecord, name: &str) -> Key {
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
