//! Tests that values and small noncurrent versions that are corrupt on one replica are detected and
//! repaired.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate::catalog::{KvBase, ListVersions, WriteCondition};
use quorate::registry::settings::{BucketSettings, KvMode};
use quorate::registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate::replication::Level;
use quorate::store::Family;

use crate::lab::{Lab, id, key, with_lab, with_lab_of};

/// The content that clients write and the tests corrupt.
const TEXT: &str = "a text that is found in its row";

/// A wait that is longer than the scrub interval in the simulation.
const SCRUBBED_SECONDS: u64 = 90;

fn rows(lab: &Lab, number: u8, of: Family) -> BTreeMap<(Family, Bytes), Bytes> {
    let mut rows = lab.cluster.rows(id(number));
    rows.retain(|(family, _), _| *family == of);
    rows
}

/// Flips one bit of `TEXT` in each row of a family, and restarts the node.
async fn rot(lab: &Lab, number: u8, of: Family) {
    let mut rows = lab.cluster.rows(id(number));
    let mut rotted = 0;
    for (_, row) in rows.iter_mut().filter(|((family, _), _)| *family == of) {
        let place = row.windows(TEXT.len()).position(|bytes| bytes == TEXT.as_bytes());
        let mut rotten = row.to_vec();
        rotten[place.unwrap()] ^= 1;
        *row = rotten.into();
        rotted += 1;
    }
    assert!(rotted > 0, "{of:?} has no rows to corrupt");
    lab.cluster.put_back(id(number), rows);
    lab.start(number).await;
}

/// Creates a bucket with one strong key that is stored on all three nodes.
async fn with_a_value(lab: &Lab) -> Arc<BucketRecord> {
    let (name, owner) = ("registers".parse().unwrap(), OwnerId("o".to_owned()));
    let settings = Arc::new(BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() });
    let request = CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Strong) };
    let bucket = lab.node(1).directory.create_bucket(request).await.unwrap();
    put(lab, &bucket, TEXT).await;
    lab.pause(2).await;
    bucket
}

/// Enables versioning and writes two versions of a key. The older version contains `TEXT`.
async fn with_an_old_version(lab: &Lab) -> Lab {
    let directory = lab.node(1).directory.clone();
    let bucket = directory.set_versioning(&lab.bucket, Versioning::Enabled).await.unwrap();
    let lab = Lab { cluster: Arc::clone(&lab.cluster), bucket };
    for text in [TEXT, "the current one"] {
        lab.put(1, "k", text, WriteCondition::Always).await.unwrap();
    }
    lab.pause(2).await;
    lab
}

async fn put(lab: &Lab, bucket: &BucketRecord, text: &'static str) {
    let (how, value) = ((Level::Strong, KvBase::Anything), Bytes::from_static(text.as_bytes()));
    lab.node(1).catalog.kv().put(bucket, &key("k"), how, value).await.unwrap();
}

async fn get(lab: &Lab, bucket: &BucketRecord, via: u8) -> Bytes {
    let read = lab.node(via).catalog.kv().get(bucket, &key("k"), Level::Strong).await.unwrap();
    read.values[0].value.clone()
}

#[test]
fn a_value_that_nobody_reads_is_mended_and_has_its_vote_again() {
    with_lab(40, Level::Strong, |lab| async move {
        let bucket = with_a_value(&lab).await;
        let whole = rows(&lab, 2, Family::Registers);

        rot(&lab, 2, Family::Registers).await;
        lab.pause(SCRUBBED_SECONDS).await;

        assert_eq!(rows(&lab, 2, Family::Registers), whole);
        lab.cluster.crash(id(1));
        assert_eq!(get(&lab, &bucket, 2).await, TEXT);
    });
}

#[test]
fn clients_of_a_node_whose_value_rotted_read_what_they_wrote() {
    with_lab(41, Level::Strong, |lab| async move {
        let bucket = with_a_value(&lab).await;

        rot(&lab, 2, Family::Registers).await;

        assert_eq!(get(&lab, &bucket, 2).await, TEXT);
    });
}

#[test]
fn a_value_that_rotted_gives_way_to_one_that_was_written_while_its_node_was_away() {
    with_lab(42, Level::Strong, |lab| async move {
        let bucket = with_a_value(&lab).await;
        lab.cluster.crash(id(2));
        put(&lab, &bucket, "later").await;

        rot(&lab, 2, Family::Registers).await;
        lab.pause(SCRUBBED_SECONDS).await;

        assert_eq!(rows(&lab, 2, Family::Registers), rows(&lab, 1, Family::Registers));
        lab.cluster.crash(id(1));
        assert_eq!(get(&lab, &bucket, 2).await, "later");
    });
}

#[test]
fn a_small_old_version_that_nobody_reads_is_mended() {
    with_lab(43, Level::Strong, |lab| async move {
        let lab = with_an_old_version(&lab).await;
        let whole = rows(&lab, 2, Family::Versions);

        rot(&lab, 2, Family::Versions).await;
        lab.pause(SCRUBBED_SECONDS).await;

        assert_eq!(rows(&lab, 2, Family::Versions), whole);
    });
}

#[test]
fn the_only_copy_of_a_version_is_listed_though_it_rotted() {
    with_lab_of(1, 44, Level::Strong, |lab| async move {
        let lab = with_an_old_version(&lab).await;

        rot(&lab, 1, Family::Versions).await;

        let all = ListVersions { max: 10, ..ListVersions::default() };
        let page = lab.node(1).catalog.list_versions(&lab.bucket, &all).await.unwrap();
        assert_eq!(page.entries.len(), 2);
    });
}
