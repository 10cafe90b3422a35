//! The cost of listing open uploads, and the index that keeps it independent of closed uploads.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use quorate_base::types::UploadId;
use quorate_catalog::{CompletedPart, ListUploads};
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::ClusterOptions;
use quorate_store::Batch;

use super::{TestCluster, assert_flat, cost_of, key, options, run};

const INDEX: &[u8] = b"jobs/current-upload/";
const STATE: &[u8] = b"jobs/state";

async fn create(harness: &TestCluster, bucket: &BucketRecord, number: u32) -> UploadId {
    let catalog = &harness.node(0).catalog;
    catalog.uploads().create(bucket, key(number), <_>::default()).await.unwrap().0
}

async fn complete(harness: &TestCluster, bucket: &BucketRecord, numbers: Range<u32>) {
    let catalog = &harness.node(0).catalog;
    let upload = |number| async move {
        let (id, key) = (create(harness, bucket, number).await, key(number));
        let mut body = ReadyBody::new(Vec::<u8>::new());
        let part = Box::pin(catalog.uploads().put_part(bucket, &key, id, 1, &mut body)).await;
        let part =
            CompletedPart { number: 1, etag: part.unwrap().head.etag, checksums: Vec::new() };
        Box::pin(catalog.uploads().complete(bucket, &key, id, vec![part].into())).await.unwrap();
    };
    stream::iter(numbers).for_each_concurrent(32, upload).await;
}

async fn list(harness: &TestCluster, bucket: &BucketRecord, via: usize) -> Vec<UploadId> {
    let (node, request) = (harness.node(via), ListUploads { max: 1_000, ..<_>::default() });
    let page = Box::pin(node.catalog.uploads().list(bucket, &request)).await.unwrap();
    page.uploads.iter().map(|it| it.upload).collect()
}

#[test]
fn listing_open_uploads_does_not_depend_on_completed_uploads() {
    let options =
        ClusterOptions { repair: <_>::default(), collection: <_>::default(), ..options() };
    run(options, async |harness| {
        let (bucket, mut open) = (harness.bucket("uploads", Level::Strong).await, Vec::new());
        for number in 0..10 {
            open.push(create(harness, &bucket, number * 150).await);
        }
        let mut costs = Vec::new();
        for numbers in [0..150, 150..1_500] {
            complete(harness, &bucket, numbers).await;
            harness.sleep(3).await;
            let cost = cost_of(async { assert_eq!(list(harness, &bucket, 0).await, open) }).await;
            println!("{:?}", cost.total);
            costs.push(cost);
        }
        assert_flat("listing uploads", &costs[0], &costs[1]);

        let again = cost_of(async { assert_eq!(list(harness, &bucket, 0).await, open) }).await;
        assert!(again.total.index_seeks < costs[1].total.index_seeks, "{:?}", again.total);
        open.push(create(harness, &bucket, 1_500).await);
        assert_eq!(list(harness, &bucket, 0).await, open);
    });
}

#[test]
fn listing_corrects_a_replica_that_missed_a_creation_and_an_abort() {
    run(options(), async |harness| {
        let (bucket, node) = (harness.bucket("uploads", Level::Strong).await, harness.node(0));
        let aborted = create(harness, &bucket, 0).await;
        harness.sleep(1).await;
        harness.cluster.world().network().set_deaf(harness.cluster.founders()[2], 1_000);
        node.catalog.uploads().abort(&bucket, &key(0), aborted).await.unwrap();
        let open = create(harness, &bucket, 1).await;

        assert_eq!(list(harness, &bucket, 2).await, [open]);
    });
}

#[test]
fn uploads_of_an_earlier_release_are_listed_and_indexed() {
    run(ClusterOptions { nodes: 1, ..options() }, async |harness| {
        let bucket = harness.bucket("uploads", Level::Strong).await;
        let (node, open) = (harness.cluster.founders()[0], create(harness, &bucket, 0).await);
        complete(harness, &bucket, 1..3).await;
        let entries = || {
            let keys = harness.cluster.rows(node).into_keys();
            keys.filter(|(_, key)| key.starts_with(INDEX)).collect::<Vec<_>>()
        };
        let expected = entries();
        // An earlier release neither adds nor removes entries, and drops the state's field.
        let (mut batch, (family, entry)) = (Batch::new(), expected[0].clone());
        for stale in 0..2_000_u16 {
            batch.put(family, [&entry[..], &stale.to_be_bytes()[..]].concat(), Bytes::new());
        }
        batch.delete(family, entry);
        let mut state = harness.cluster.rows(node)[&(family, Bytes::from_static(STATE))].to_vec();
        let field = state.windows(7).position(|it| it == b"upload_").unwrap();
        state[field] = b'_';
        batch.put(family, STATE, state);
        harness.node(0).coordinator.replica().rows().commit(batch).await.unwrap();
        harness.crash(0);
        harness.cluster.start(node);

        for _ in 0..500 {
            harness.cluster.world().time().sleep(Duration::from_millis(4)).await;
            if harness.cluster.node(node).is_some() {
                assert_eq!(list(harness, &bucket, 0).await, [open], "an open upload is not listed");
            }
        }
        assert_eq!(entries(), expected);
    });
}
