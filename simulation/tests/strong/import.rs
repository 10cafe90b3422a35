//! Tests for the rules that keep an import from overwriting or reviving keys. Each test detects a
//! planted bug.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;

use quorate_base::env::{Clock, UnixMillis};
use quorate_catalog::{
    BodyError, BodySource, DeletionRequest, ImportPlace, ListUploads, OriginObject, VerifiedBody,
    WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, SubscriptionRules};

use crate::strong::harness::{TestCluster, TextBody, key, with_cluster};

/// Starts an import from each of `origins`, ends any other import, and returns the bucket.
async fn set_imports(harness: &TestCluster, origins: &[&str]) -> Arc<BucketRecord> {
    let node = harness.node(1);
    let change = node.registry().change_settings_fenced(&harness.bucket, |settings| {
        let imports = origins.iter().map(|name| ((*name).to_owned(), SubscriptionRules::Import));
        settings.subscriptions.replace(Purpose::Import, imports.collect());
        Ok(())
    });
    Box::pin(change).await.unwrap()
}

/// Stores the origin's object as a copy that started with `bucket`, and returns whether it was
/// stored.
async fn copy(harness: &TestCluster, bucket: &BucketRecord, name: &str) -> bool {
    let object = OriginObject::listed(6, "etag".to_owned(), UnixMillis(1_000));
    let (node, key, mut body) = (harness.node(3), key(name), TextBody::new("origin"));
    let contents = Some((object, &mut body as &mut dyn BodySource));
    node.catalog.store_imported((bucket, &key), ImportPlace::Only, contents).await.unwrap()
}

async fn delete(harness: &TestCluster, bucket: &BucketRecord, name: &str) {
    let (node, key) = (harness.node(2), key(name));
    node.catalog.delete_object(bucket, &key, DeletionRequest::default()).await.unwrap();
}

#[test]
fn copy_never_replaces_a_write_or_a_deletion() {
    with_cluster(90, Level::Strong, |harness| async move {
        let bucket = set_imports(&harness, &["origin"]).await;
        Box::pin(harness.put(1, "written", "client", WriteCondition::Always)).await.unwrap();
        delete(&harness, &bucket, "deleted").await;
        // Tombstones are purged several times during this wait.
        harness.sleep(300).await;

        assert!(!copy(&harness, &bucket, "written").await);
        assert!(!copy(&harness, &bucket, "deleted").await);
        assert!(copy(&harness, &bucket, "vacant").await);
        assert_eq!(harness.text(2, "written").await.as_deref(), Some("client"));
        assert_eq!(harness.text(2, "deleted").await, None);
        assert_eq!(
            harness.get(2, "vacant").await.unwrap(),
            ("origin".to_owned(), "etag".to_owned())
        );
    });
}

#[test]
fn copy_in_flight_at_the_end_of_the_import_is_rejected() {
    with_cluster(91, Level::Strong, |harness| async move {
        let importing = set_imports(&harness, &["origin"]).await;
        let ended = set_imports(&harness, &[]).await;
        delete(&harness, &ended, "deleted").await;

        assert!(!copy(&harness, &importing, "deleted").await);
        assert_eq!(harness.text(2, "deleted").await, None);
    });
}

/// A body that yields one byte every 20 seconds. A space ends a part.
struct SlowBody(Arc<dyn Clock>, std::str::Bytes<'static>);

#[boxed]
impl BodySource for SlowBody {
    fn length(&self) -> Option<u64> {
        None
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let Some(byte) = self.1.next().filter(|byte| *byte != b' ') else { return Ok(None) };
        self.0.sleep(Duration::from_secs(20)).await;
        Ok(Some(vec![byte].into()))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        TextBody::new("").verify()
    }
}

#[test]
fn copy_outlasts_the_purge_lag() {
    with_cluster(96, Level::Strong, |harness| async move {
        let (bucket, node) = (set_imports(&harness, &["origin"]).await, harness.node(3));
        let uploads = node.catalog.uploads();
        let copy = async |name: &str| {
            let listed = OriginObject::listed(10, "etag-2".to_owned(), UnixMillis(1_000));
            let object = OriginObject { parts: vec![4, 6], ..listed };
            let mut body = SlowBody(Arc::clone(&node.environment().clock), "slow origin".bytes());
            let at = (&*bucket, &key(name));
            uploads.import_in_chunks(at, ImportPlace::Only, object, &mut body).await.unwrap()
        };
        let deletion = async {
            harness.sleep(5).await;
            delete(&harness, &bucket, "deleted").await;
        };

        let (stored, ()) = Box::pin(join(join(copy("slow"), copy("deleted")), deletion)).await;

        assert_eq!(stored, (true, false));
        let request = ListUploads { max: 1, ..ListUploads::default() };
        assert_eq!(Box::pin(uploads.list(&bucket, &request)).await.unwrap().uploads, []);
        harness.sleep(100).await;
        let expected = ("sloworigin".to_owned(), "etag-2".to_owned());
        assert_eq!(harness.get(2, "slow").await.unwrap(), expected);
        assert_eq!(harness.text(2, "deleted").await, None);
    });
}
