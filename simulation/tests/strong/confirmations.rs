//! Tests that only the destination of a replication target can end a delivery.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::{Request, Response};
use parking_lot::Mutex;

use quorate_catalog::{
    DeletionRequest, NewEncryption, NewObject, ReplicationStatus, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{Connector, InvalidCa, Outbound, OutboundBody, full_body};
use quorate_registry::identities::Secret;
use quorate_registry::settings::ReplicationRule;
use quorate_registry::{BucketRecord, RemoteBucket, Target};
use quorate_sync::bucket_replication::Replicator;

use crate::strong::harness::{TestCluster, TextBody, key, with_cluster};

/// The status and the body for a request's method and target.
type Script = fn(&str) -> (u16, &'static str);

/// Responds like an empty S3 bucket that ignores requests for encryption.
fn plain_store(request: &str) -> (u16, &'static str) {
    match request {
        "HEAD /copy/k" | "GET /copy/k" => (404, "<Error><Code>NoSuchKey</Code></Error>"),
        "POST /copy/k?uploads=" => (
            200,
            "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>",
        ),
        _ if request.starts_with("POST") => (405, "<Error><Code>MethodNotAllowed</Code></Error>"),
        _ => (200, ""),
    }
}

#[derive(Clone)]
struct Destination {
    script: Script,
    requests: Arc<Mutex<Vec<String>>>,
}

#[boxed]
impl Outbound for Destination {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        let line = format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
        let (status, body) = (self.script)(&line);
        self.requests.lock().push(line);
        Ok(Response::builder().status(status).header("etag", "e").body(full_body(body)).unwrap())
    }
}

impl Connector for Destination {
    fn outbound(&self, _: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa> {
        Ok(Arc::new(self.clone()))
    }
}

/// A bucket that replicates to a scripted destination.
struct Source {
    harness: Arc<TestCluster>,
    bucket: Arc<BucketRecord>,
    destination: Destination,
}

impl Source {
    async fn start(harness: Arc<TestCluster>, script: Script) -> Self {
        let remote = RemoteBucket {
            bucket: "copy".to_owned(),
            region: "us-east-1".to_owned(),
            access_key_id: "id".to_owned(),
            secret_access_key: Secret("secret".to_owned()),
        };
        let (node, url) = (harness.node(1), "http://127.0.0.1:9000".parse().unwrap());
        let target = Target { s3: Some(remote), ..Target::new("copy", url).open_to_all() };
        node.registry().add_target(target).await.unwrap();
        let rule = ReplicationRule { enabled: true, delete_markers: true, ..<_>::default() };
        let rules = BTreeMap::from([("copy".to_owned(), vec![rule])]);
        let bucket = node.registry().set_replication(&harness.bucket, &rules).await;
        let destination = Destination { script, requests: Arc::default() };
        for node in [1, 2, 3].map(|number| harness.node(number)) {
            let replicator = Replicator::new(node.catalog.clone(), Arc::new(destination.clone()));
            node.start_dispatcher(Arc::new(replicator));
        }
        Self { harness, bucket: bucket.unwrap(), destination }
    }

    /// Writes the key `k`, and returns its status after several attempts to deliver it.
    async fn put(&self, object: NewObject) -> Option<ReplicationStatus> {
        let (node, mut body, name) = (self.harness.node(1), TextBody::new("data"), key("k"));
        let (catalog, bucket) = (&node.catalog, &self.bucket);
        let put = catalog.put_object(bucket, key("k"), object, WriteCondition::Always, &mut body);
        Box::pin(put).await.unwrap();
        self.harness.sleep(5).await;
        let (record, _, delivery) =
            Box::pin(catalog.head_with_delivery(bucket, &name, None)).await.unwrap();
        delivery.status(bucket, &record)
    }

    fn assert_no_upload(&self) {
        let requests = self.destination.requests.lock();
        assert!(requests.iter().all(|it| it != "PUT /copy/k"), "{requests:?}");
    }
}

/// A new epoch would fail the writes in flight.
#[test]
fn end_of_a_backfill_keeps_the_bucket_epoch() {
    with_cluster(95, Level::Strong, |harness| async move {
        let Source { harness, bucket, .. } = Source::start(harness, plain_store).await;
        let (node, id) = (harness.node(1), bucket.settings.subscriptions.iter().next().unwrap().id);
        let is_backfilled = |it: &BucketRecord| {
            it.settings.subscriptions.get(id).is_some_and(|found| found.covers_since.0 == 0)
        };
        let resyncing = node.registry().request_resync(&bucket, &[id]).await.unwrap();
        assert!(resyncing.epoch > bucket.epoch && !is_backfilled(&resyncing));

        let finish = node.registry().change_settings_fenced(&resyncing, |settings| {
            settings.subscriptions.get_mut(id).unwrap().covers_since.0 = 0;
            Ok(())
        });
        Box::pin(finish).await.unwrap();

        for number in 1..=3 {
            let finished = harness.node(number).registry().bucket("tests").unwrap();
            assert!(is_backfilled(&finished));
            assert_eq!(finished.epoch, resyncing.epoch);
        }
    });
}

#[test]
fn denial_by_a_proxy_causes_no_plain_copy() {
    let script: Script = |request| match request.contains("/copy?") {
        true => (403, "<html>Access denied</html>"),
        false => plain_store(request),
    };
    with_cluster(96, Level::Strong, |harness| async move {
        let source = Source::start(harness, script).await;

        assert_eq!(source.put(NewObject::default()).await, Some(ReplicationStatus::Pending));
        source.assert_no_upload();
    });
}

#[test]
fn store_that_denies_listings_gets_a_recorded_plain_copy() {
    let script: Script = |request| match request.contains("/copy?") {
        true => (403, "<Error><Code>AccessDenied</Code></Error>"),
        false => plain_store(request),
    };
    with_cluster(99, Level::Strong, |harness| async move {
        let source = Source::start(harness, script).await;

        let status = source.put(NewObject::default()).await;

        let requests = source.destination.requests.lock().clone();
        assert_eq!(status, Some(ReplicationStatus::Completed), "{requests:?}");
        let records = source.harness.node(1).registry().document_names("local/plain-copies:");
        assert_eq!(records.len(), 1);
    });
}

#[test]
fn deletion_stays_pending_after_a_404_without_an_error_code() {
    let script: Script = |request| match plain_store(request) {
        (404, _) => (404, "page not found"),
        response => response,
    };
    with_cluster(97, Level::Strong, |harness| async move {
        let source = Source::start(harness, script).await;
        assert_eq!(source.put(NewObject::default()).await, Some(ReplicationStatus::Completed));
        let (node, bucket, name) = (source.harness.node(1), &source.bucket, key("k"));

        node.catalog.delete_object(bucket, &name, DeletionRequest::default()).await.unwrap();
        source.harness.sleep(5).await;

        let id = bucket.settings.subscriptions.iter().next().unwrap().id;
        assert!(Box::pin(node.catalog.has_later_change(bucket, &name, id, 0)).await.unwrap());
    });
}

#[test]
fn encrypted_object_is_not_sent_to_a_store_that_does_not_encrypt() {
    with_cluster(98, Level::Strong, |harness| async move {
        let source = Source::start(harness, plain_store).await;
        let (node, name, method) = (source.harness.node(1), key("k"), NewEncryption::Cluster);
        let encryption = node.catalog.new_encryption(&source.bucket, &name, &method).await;
        let object =
            NewObject { encryption: Some(Box::new(encryption.unwrap())), ..<_>::default() };

        assert_eq!(source.put(object).await, Some(ReplicationStatus::Failed));
        source.assert_no_upload();
    });
}
