//! Tests of imports and comparisons against a store that deviates from S3 as real stores do. It lists
//! in descending order, omits some keys from its listings, and never sends a tag count.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use http::{Method, Request, Response};

use quorate_base::env::Workers;
use quorate_catalog::{ListEntry, ListObjects, ObjectRecord, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{Connector, InvalidCa, Outbound, OutboundBody, full_body};
use quorate_registry::identities::Secret;
use quorate_registry::settings::ReplicationRule;
use quorate_registry::{BucketRecord, RemoteBucket, Target};
use quorate_sync::bucket_import::{ImportOptions, ImportPhase, ImportStatus, Importer};
use quorate_sync::bucket_replication::{ReplicationCondition, Replicator, VerifyReplicasRequest};

use crate::strong::harness::{TestCluster, key, with_cluster};

const LISTED: [&str; 5] = ["e", "dir/d", "c", "b", "a"];
const UNLISTED: [&str; 3] = ["a/small", "a/large", "dir"];
const PAGE_KEYS: usize = 2;
/// An ETag that only looks like a digest.
const ETAG: &str = "0123456789abcdef0123456789abcdef";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";

#[derive(Clone, Copy)]
enum Store {
    Finite,
    /// The last page refers to the first page.
    Cyclic,
    /// MinIO behind a proxy that removes the `Server` header.
    Minio,
}

impl Store {
    fn listing(self, query: &str) -> String {
        let token = query.split('&').find_map(|it| it.strip_prefix("continuation-token="));
        let start: usize = token.map_or(0, |token| token.parse().unwrap());
        let next = Some(start + PAGE_KEYS).filter(|next| *next < LISTED.len());
        let is_truncated = next.is_some() || matches!(self, Self::Cyclic);
        let mut xml = format!(
            "<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>\
             <NextContinuationToken>{}</NextContinuationToken>",
            next.unwrap_or(0)
        );
        for name in LISTED.iter().skip(start).take(PAGE_KEYS) {
            let _ = write!(
                xml,
                "<Contents><Key>{name}</Key><Size>1</Size><ETag>{ETAG}</ETag>\
                 <LastModified>2001-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        xml + "</ListBucketResult>"
    }
}

#[boxed]
impl Outbound for Store {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        let query = request.uri().query().unwrap_or_default();
        let (status, body) = match request.uri().path().strip_prefix("/old/") {
            _ if request.method() == Method::POST => (405, String::new()),
            None if matches!(self, Self::Minio) && query.contains("%2F%2F") => {
                (400, "<Error><Code>XMinioInvalidObjectName</Code></Error>".to_owned())
            }
            None => (200, self.listing(query)),
            Some(_) if query.starts_with("tagging") => (200, TAGS.to_owned()),
            Some("a/large") => (200, "x".repeat(5 << 20)),
            Some(name) if LISTED.contains(&name) || UNLISTED.contains(&name) => {
                (200, "x".to_owned())
            }
            Some(_) => (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned()),
        };
        let response = Response::builder()
            .status(status)
            .header("content-length", body.len())
            .header("etag", format!("\"{ETAG}\""))
            .header("last-modified", "Mon, 01 Jan 2001 00:00:00 GMT");
        let body = if request.method() == Method::HEAD { String::new() } else { body };
        Ok(response.body(full_body(body)).unwrap())
    }
}

impl Connector for Store {
    fn outbound(&self, _: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa> {
        Ok(Arc::new(*self))
    }
}

async fn add_target(harness: &TestCluster) {
    let remote = RemoteBucket {
        bucket: "old".to_owned(),
        region: "us-east-1".to_owned(),
        access_key_id: "id".to_owned(),
        secret_access_key: Secret("secret".to_owned()),
    };
    let target = Target {
        s3: Some(remote),
        ..Target::new("old", "http://127.0.0.1:9000".parse().unwrap()).open_to_all()
    };
    harness.node(1).registry().add_target(target).await.unwrap();
}

/// An import whose scan has not started yet.
struct Import {
    harness: Arc<TestCluster>,
    importers: [Arc<Importer>; 3],
}

impl Import {
    async fn start(harness: Arc<TestCluster>, store: Store) -> Self {
        add_target(&harness).await;
        let importers =
            [1, 2, 3].map(|it| Importer::new(harness.node(it).catalog.clone(), Arc::new(store)));
        Box::pin(importers[0].start(&harness.bucket, "old", ImportOptions::default()))
            .await
            .unwrap();
        Self { harness, importers }
    }

    fn bucket(&self) -> Arc<BucketRecord> {
        self.harness.node(1).registry().bucket_by_id(self.harness.bucket.id).unwrap()
    }

    async fn scan(&self) -> ImportStatus {
        let node = self.harness.node(1);
        let environment = node.environment();
        let workers = Workers::new(Arc::clone(&environment.clock), Arc::clone(&environment.tasks));
        workers.start(self.importers.iter().map(|importer| importer.worker()));
        self.harness.sleep(15).await;
        self.importers[0].status(&self.bucket()).unwrap()
    }

    async fn head(&self, name: &str) -> ObjectRecord {
        let (node, bucket, key) = (self.harness.node(2), self.bucket(), key(name));
        Box::pin(node.catalog.head_object(&bucket, &key, None)).await.unwrap().0
    }

    async fn keys(&self) -> Vec<String> {
        let (node, bucket, mut keys) = (self.harness.node(1), self.bucket(), Vec::new());
        let mut request = ListObjects { max: 1, ..ListObjects::default() };
        loop {
            let page = node.catalog.list_objects(&bucket, &request).await.unwrap();
            for entry in page.entries {
                let ListEntry::Object(record) = entry else { panic!("a prefix was listed") };
                keys.push(record.key.as_str().to_owned());
            }
            let Some(next) = page.next else { return keys };
            request.after = next;
        }
    }
}

#[test]
fn import_lists_and_copies_every_key_with_its_tags() {
    with_cluster(92, Level::Strong, |harness| async move {
        let import = Import::start(harness, Store::Finite).await;
        assert_eq!(import.keys().await, ["a", "b", "c", "dir/d", "e"]);

        assert_eq!(import.scan().await.state, ImportPhase::Finished);

        assert_eq!(import.keys().await, ["a", "b", "c", "dir", "dir/d", "e"]);
        assert_eq!(import.head("b").await.settings.tags.get("k"), Some("v"));
    });
}

#[test]
fn import_keeps_the_unlisted_objects_that_it_served() {
    with_cluster(93, Level::Strong, |harness| async move {
        let import = Import::start(harness, Store::Finite).await;
        import.head("a/small").await;
        import.head("a/large").await;
        let loss = import.importers[1].loss(&import.bucket()).await.unwrap();
        assert!(loss.keys.iter().any(|key| key == "a/large"), "{loss:?}");

        assert_eq!(import.scan().await.state, ImportPhase::Finished);

        assert_eq!(import.keys().await[..3], ["a", "a/large", "a/small"]);
    });
}

#[test]
fn import_from_a_store_that_hides_keys_waits_for_the_operator() {
    with_cluster(97, Level::Strong, |harness| async move {
        let import = Import::start(harness, Store::Minio).await;
        import.head("a/large").await;

        let status = import.scan().await;

        assert!(status.obstacle().is_some_and(|it| it.contains("report/page")), "{status:?}");
        assert!(!import.importers[1].loss(&import.bucket()).await.unwrap().complete);
        import.head("a/small").await;
        Box::pin(import.importers[1].finish(&import.bucket(), &[])).await.unwrap();
        assert_eq!(import.scan().await.state, ImportPhase::Finished);
        assert_eq!(import.keys().await[..3], ["a", "a/large", "a/small"]);
    });
}

#[test]
fn import_from_minio_never_ends_by_itself() {
    with_cluster(98, Level::Strong, move |harness| async move {
        let import = Import::start(harness, Store::Minio).await;

        let status = import.scan().await;

        assert_eq!((status.state, status.done_objects), (ImportPhase::Comparing, 5));
        assert!(status.obstacle().is_some_and(|it| it.contains("report/page")), "{status:?}");
    });
}

#[test]
fn import_reports_a_listing_that_never_ends() {
    with_cluster(94, Level::Strong, |harness| async move {
        let status = Import::start(harness, Store::Cyclic).await.scan().await;

        assert!(status.obstacle().is_some(), "{status:?}");
        assert!(status.last_pass.unwrap().problems[0].reason.contains("repeated"));
    });
}

#[test]
fn verification_reports_each_difference_once() {
    with_cluster(95, Level::Strong, |harness| async move {
        add_target(&harness).await;
        for name in ["a", "absent"] {
            Box::pin(harness.put(1, name, "other", WriteCondition::Always)).await.unwrap();
        }
        let rule = ReplicationRule { enabled: true, delete_markers: true, ..<_>::default() };
        let (node, rules) = (harness.node(1), BTreeMap::from([("old".to_owned(), vec![rule])]));
        node.registry().set_replication(&harness.bucket, &rules).await.unwrap();
        let replicator = Arc::new(Replicator::new(node.catalog.clone(), Arc::new(Store::Finite)));

        replicator.verify_replicas("tests", VerifyReplicasRequest::default()).unwrap();
        harness.sleep(5).await;

        let found = replicator.latest_verification("tests").unwrap().targets.remove(0);
        let mut keys: Vec<_> = found.differences.iter().map(|it| it.key.as_str()).collect();
        keys.sort_unstable();
        assert_eq!((&found.error, found.destination_objects), (&None, 5));
        assert_eq!(keys, ["a", "absent", "b", "c", "dir/d", "e"]);
        let other = Replicator::new(harness.node(2).catalog.clone(), Arc::new(Store::Finite));
        let state = Box::pin(other.report(None)).await.unwrap().replications.remove(0);
        assert_eq!(state.condition, ReplicationCondition::Differs, "{state:?}");
        assert!(state.last_error.unwrap().contains("2 differences"));
        let resynced = other.start_resync("tests", &<_>::default()).await.unwrap();
        assert_eq!(resynced.replications[0].condition, ReplicationCondition::Differs);
    });
}
