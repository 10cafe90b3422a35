//! Object versioning tests. Despite races and crashes, an acknowledged version remains until it is
//! deleted, and a deleted version never reappears.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, join, join_all, select};
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    CatalogError, DeletionRequest, LegalHold, ListObjects, ListVersions, ListedVersion, NewObject,
    ObjectLock, ObjectSettings, VersionEntry, VersionId, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::VersionPosition;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// A running three-node cluster with a versioned strong bucket.
struct TestCluster {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
}

impl TestCluster {
    fn id(number: usize) -> NodeId {
        World::node_id(u8::try_from(number % 3 + 1).unwrap())
    }

    fn node(&self, number: usize) -> Arc<Node> {
        self.cluster.node(Self::id(number)).unwrap()
    }

    async fn sleep(&self, time: Duration) {
        self.cluster.world().time().sleep(time).await;
    }

    async fn restart(&self, number: usize) {
        self.cluster.start(Self::id(number));
        while self.cluster.node(Self::id(number)).is_none() {
            self.sleep(Duration::from_millis(50)).await;
        }
    }

    /// Writes a version. Tests identify versions by their size.
    async fn put(&self, node: usize, name: &str, size: usize) -> Result<VersionId, CatalogError> {
        let node = self.node(node);
        let mut body = ReadyBody::new(vec![7; size]);
        let put = node.catalog.put_object(
            &self.bucket,
            key(name),
            NewObject::default(),
            WriteCondition::Always,
            &mut body,
        );
        Ok(put.await?.head.version.unwrap())
    }

    async fn delete(&self, node: usize, name: &str, id: VersionId) -> Result<(), CatalogError> {
        let node = self.node(node);
        let deletion = DeletionRequest { version: Some(id), ..DeletionRequest::default() };
        node.catalog.delete_object(&self.bucket, &key(name), deletion).await.map(drop)
    }

    /// Lists all versions, newest first, in pages of three.
    async fn versions(&self, node: usize) -> Vec<ListedVersion> {
        let mut request = ListVersions { max: 3, ..ListVersions::default() };
        let mut versions = Vec::new();
        loop {
            let page = self.node(node).catalog.list_versions(&self.bucket, &request).await.unwrap();
            for entry in page.entries {
                let VersionEntry::Version(version) = entry else {
                    panic!("a listing without a delimiter returned a common prefix")
                };
                versions.push(*version);
            }
            match page.next {
                Some((key, version)) => {
                    (request.after_key, request.after_version) = (key, version);
                }
                None => return versions,
            }
        }
    }

    /// Reads version `id`, or the current version, and returns its size in bytes.
    async fn size(&self, node: usize, name: &str, id: Option<VersionId>) -> Option<usize> {
        let read = self.node(node).catalog.get_object(&self.bucket, &key(name), id).await;
        let reader = match read {
            Err(
                CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => return None,
            read => read.unwrap(),
        };
        let pieces: Vec<_> = reader.read(0..reader.head.size).collect().await;
        Some(pieces.into_iter().map(|piece| piece.unwrap().len()).sum())
    }

    /// Checks that every listed version is readable and that the newest version is current. Returns
    /// the size of each version by ID.
    async fn check_listing(&self) -> BTreeMap<String, usize> {
        let versions = self.versions(0).await;
        let mut sizes = BTreeMap::new();
        let mut before = None;
        for version in &versions {
            let (name, id) = (version.head.key.to_string(), version.id);
            let is_first = before.replace(name.clone()) != Some(name.clone());
            assert_eq!(version.is_latest, is_first, "{name} {id}");
            let size = (!version.is_marker).then(|| usize::try_from(version.head.size).unwrap());
            assert_eq!(self.size(1, &name, Some(id)).await, size, "{name} {id}");
            if is_first {
                assert_eq!(self.size(2, &name, None).await, size, "{name}");
            }
            assert!(
                sizes.insert(id.to_string(), size.unwrap_or_default()).is_none(),
                "version {id} is listed twice"
            );
        }
        sizes
    }
}

fn key(name: &str) -> Key {
    Key::new(name.as_bytes().to_vec()).unwrap()
}

fn with_versions<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Arc<TestCluster>) -> F) {
    let run = async move {
        let world = World::new(Seed(seed), WorldOptions::default());
        let options = ClusterOptions { nodes: 3, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let first = cluster.node(World::node_id(1)).unwrap();
        let (name, owner) = ("tests".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let name = request.name.clone();
        while first.registry().create_bucket(request.clone()).await.is_err() {
            world.time().sleep(Duration::from_millis(200)).await;
        }
        let bucket = first.registry().bucket(name.as_str()).unwrap();
        let bucket = first.registry().set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        drop(first);
        test(Arc::new(TestCluster { cluster: Arc::clone(&cluster), bucket })).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

/// Object sizes that select inline, attached and extent storage.
const SIZES: [usize; 3] = [100, 2_000, 30_000];

#[test]
fn versions_survive_the_crash_of_any_replica() {
    with_versions(1, |harness| async move {
        let mut ids = Vec::new();
        for number in 0..6 {
            let size = SIZES[number % 3] + number;
            ids.push((harness.put(number, "k", size).await.unwrap(), size));
        }

        for crashed in 0..3 {
            harness.cluster.crash(TestCluster::id(crashed));
            harness.sleep(Duration::from_secs(3)).await;
            for (id, size) in &ids {
                assert_eq!(harness.size(crashed + 1, "k", Some(*id)).await, Some(*size), "{id}");
            }
            harness.restart(crashed).await;
            harness.sleep(Duration::from_secs(3)).await;
        }
        assert_eq!(harness.check_listing().await.len(), 6);
    });
}

#[test]
fn concurrent_puts_each_create_a_version() {
    for seed in 0..8 {
        with_versions(seed, |harness| async move {
            let puts = (0..9).map(|number| {
                let harness = Arc::clone(&harness);
                async move { harness.put(number, "k", SIZES[number % 3] + number).await }
            });

            let put: Vec<_> = join_all(puts).await.into_iter().map(Result::unwrap).collect();

            let listed = harness.check_listing().await;
            assert_eq!(listed.len(), 9);
            for (number, id) in put.iter().enumerate() {
                assert_eq!(listed.get(&id.to_string()), Some(&(SIZES[number % 3] + number)));
            }
        });
    }
}

/// A write that loses a round is retried under another version name. A replica that accepted the
/// first attempt has queued the write's data for garbage collection by then.
#[test]
fn versions_of_retried_writes_keep_their_data() {
    with_versions(1, |harness| async move {
        let (harness, network) = (&*harness, harness.cluster.world().network());
        let mut acknowledged = Vec::new();
        for round in 0..60_u8 {
            let [from, to] = [0, 1 + round % 2].map(|it| TestCluster::id(usize::from(round + it)));
            let puts = join_all((0..3).map(|node| Box::pin(harness.put(node, "k", 5_000))));
            let fault = async {
                harness.sleep(Duration::from_millis(u64::from(round))).await;
                network.cut(from, to);
                harness.sleep(Duration::from_millis(500)).await;
                network.heal(from, to);
            };
            let (results, ()) = join(puts, fault).await;
            acknowledged.extend(results.into_iter().flatten());
        }

        // Waits for several read grace periods.
        harness.sleep(Duration::from_secs(400)).await;

        assert!(acknowledged.len() > 60, "only {} writes succeeded", acknowledged.len());
        for id in acknowledged {
            assert_eq!(harness.size(0, "k", Some(id)).await, Some(5_000), "{id}");
        }
    });
}

#[test]
fn newest_remaining_version_becomes_current() {
    with_versions(3, |harness| async move {
        let mut ids = Vec::new();
        for number in 0..4 {
            ids.push(harness.put(0, "k", SIZES[number % 3] + number).await.unwrap());
        }
        let catalog = harness.node(0).catalog.clone();
        let marker = catalog
            .delete_object(&harness.bucket, &key("k"), DeletionRequest::default())
            .await
            .unwrap();
        assert!(marker.is_marker);
        assert_eq!(harness.size(1, "k", None).await, None);

        harness.delete(1, "k", marker.version.unwrap()).await.unwrap();
        assert_eq!(harness.size(2, "k", None).await, Some(SIZES[0] + 3));
        harness.delete(2, "k", ids[2]).await.unwrap();
        harness.delete(0, "k", ids[3]).await.unwrap();
        assert_eq!(harness.size(1, "k", None).await, Some(SIZES[1] + 1));

        let newer = harness.put(1, "k", 77).await.unwrap();
        assert_eq!(harness.check_listing().await.len(), 3);
        for id in [ids[1], newer, ids[0]] {
            harness.delete(1, "k", id).await.unwrap();
        }
        assert_eq!(harness.check_listing().await.len(), 0);
        assert_eq!(harness.size(0, "k", None).await, None);
        harness.node(0).registry().delete_bucket(&harness.bucket).await.unwrap();
    });
}

/// The expected state of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionState {
    Present,
    Deleted,
    /// A deletion did not complete, so the version may or may not exist.
    Uncertain,
}

/// Runs `work` until it completes or the client disconnects after `timeout_millis` milliseconds.
async fn run_or_disconnect<T>(
    harness: &TestCluster,
    timeout_millis: Option<u64>,
    work: impl Future<Output = Result<T, CatalogError>>,
) -> Option<T> {
    let sleep = Duration::from_millis(timeout_millis.unwrap_or(60_000));
    match select(std::pin::pin!(work), std::pin::pin!(harness.sleep(sleep))).await {
        Either::Left((done, _)) => done.ok(),
        Either::Right(_) => None,
    }
}

/// The expected state of each acknowledged version.
type VersionStates = BTreeMap<String, (VersionId, VersionState)>;

/// Writes one version through a node. The client may disconnect after `after` milliseconds.
async fn put_or_disconnect(
    harness: Arc<TestCluster>,
    number: usize,
    size: usize,
    after: Option<u64>,
) -> Option<VersionId> {
    Box::pin(run_or_disconnect(&harness, after, harness.put(number, "k", size))).await
}

async fn delete_or_disconnect(
    harness: Arc<TestCluster>,
    number: usize,
    id: VersionId,
    after: Option<u64>,
) -> (VersionId, VersionState) {
    let done = Box::pin(run_or_disconnect(&harness, after, harness.delete(number, "k", id))).await;
    (id, if done.is_some() { VersionState::Deleted } else { VersionState::Uncertain })
}

/// Runs four concurrent PUTs while deleting existing versions.
async fn race(harness: &Arc<TestCluster>, states: &mut VersionStates, (seed, round): (u64, usize)) {
    let present = states.values().filter(|(_, state)| *state == VersionState::Present);
    let victims: Vec<VersionId> = present.map(|(id, _)| *id).collect();
    // Some clients disconnect while their request is in flight.
    let timeout_millis =
        |number: usize| (number % 3 == 2).then(|| (seed + 7 * number as u64 + round as u64) % 23);
    let puts = (0..4).map(|number| {
        let size = SIZES[number % 3] + 10 * round + number;
        put_or_disconnect(Arc::clone(harness), number, size, timeout_millis(number))
    });
    let deletions = victims.iter().enumerate().skip(round % 2).map(|(number, id)| {
        delete_or_disconnect(Arc::clone(harness), number, *id, timeout_millis(number))
    });
    let (put, deleted) = futures_util::join!(join_all(puts), join_all(deletions));
    let put = put.into_iter().flatten().map(|id| (id, VersionState::Present));
    states.extend(put.chain(deleted).map(|(id, state)| (id.to_string(), (id, state))));
}

#[test]
fn concurrent_puts_and_deletions_lose_and_resurrect_no_version() {
    for seed in 0..12 {
        with_versions(100 + seed, |harness| async move {
            let mut states = VersionStates::new();
            for round in 0..5 {
                race(&harness, &mut states, (seed, round)).await;
            }
            harness.sleep(Duration::from_secs(20)).await;

            let listed = harness.check_listing().await;
            for (name, (id, state)) in &states {
                match state {
                    VersionState::Present => assert!(listed.contains_key(name), "{name} was lost"),
                    VersionState::Deleted => {
                        assert!(!listed.contains_key(name), "{name} reappeared");
                        assert_eq!(harness.size(0, "k", Some(*id)).await, None, "{name}");
                    }
                    VersionState::Uncertain => {}
                }
            }
        });
    }
}

fn set_legal_hold(_: &ObjectSettings, lock: ObjectLock) -> Result<ObjectLock, CatalogError> {
    Ok(ObjectLock { hold: Some(LegalHold::On), ..lock })
}

#[test]
fn racing_deletion_never_removes_a_version_under_legal_hold() {
    let (mut retained, mut removed) = (0, 0);
    for seed in 0..24 {
        let states = Arc::new(parking_lot::Mutex::new((0, 0)));
        let shared = Arc::clone(&states);
        with_versions(200 + seed, |harness| async move {
            for round in 0..6_u64 {
                let name = format!("k{round}");
                let id = harness.put(0, &name, 100).await.unwrap();
                if round % 2 == 1 {
                    harness.put(1, &name, 200).await.unwrap();
                }
                let after = |millis| harness.sleep(Duration::from_millis(millis));
                let hold = async {
                    after((seed * 5 + round) % 9).await;
                    let catalog = harness.node(1).catalog.clone();
                    catalog
                        .change_lock(
                            &harness.bucket,
                            &key(&name),
                            Some(id),
                            Arc::new(set_legal_hold),
                        )
                        .await
                };
                let delete = async {
                    after((seed * 7 + 3 * round) % 11).await;
                    harness.delete(2, &name, id).await
                };
                let overwrite = async {
                    after((seed * 3 + 2 * round) % 8).await;
                    harness.put(0, &name, 300).await
                };

                let (hold_result, deleted, put) = futures_util::join!(hold, delete, overwrite);

                put.unwrap();
                let present = harness.size(0, &name, Some(id)).await.is_some();
                assert_eq!(
                    (hold_result.is_ok(), deleted.is_ok()),
                    (present, !present),
                    "{hold_result:?} {deleted:?}"
                );
                assert!(
                    present || matches!(hold_result, Err(CatalogError::NoSuchVersion)),
                    "{hold_result:?}"
                );
                assert!(!present || matches!(deleted, Err(CatalogError::Locked)), "{deleted:?}");
                let mut states = shared.lock();
                *(if present { &mut states.0 } else { &mut states.1 }) += 1;
            }
            harness.check_listing().await;
        });
        let states = *states.lock();
        (retained, removed) = (retained + states.0, removed + states.1);
    }
    assert!(
        retained > 20 && removed > 20,
        "the hold won {retained} races and the deletion won {removed}"
    );
}

#[test]
fn versions_can_be_deleted_when_all_disks_are_full() {
    with_versions(30, |harness| async move {
        let first = harness.put(0, "k", 100).await.unwrap();
        let second = harness.put(0, "k", 200).await.unwrap();
        // The reserved space is a fraction of the disk's size, so the disk needs some content.
        harness.put(0, "ballast", 60_000).await.unwrap();
        harness.sleep(Duration::from_secs(5)).await;
        (0..3).for_each(|number| harness.cluster.leave_reserve(TestCluster::id(number)));
        // Waits until the nodes have measured their free space.
        harness.sleep(Duration::from_secs(15)).await;

        let rejected = harness.put(0, "new", 100).await;
        assert!(matches!(rejected, Err(CatalogError::Full { .. })), "{rejected:?}");

        harness.delete(1, "k", second).await.unwrap();
        assert_eq!(
            harness.size(2, "k", None).await,
            Some(100),
            "the older version must be current again"
        );
        let catalog = harness.node(0).catalog.clone();
        let marked = catalog
            .delete_object(&harness.bucket, &key("k"), DeletionRequest::default())
            .await
            .unwrap();
        assert!(marked.is_marker);
        assert_eq!(harness.size(2, "k", None).await, None);
        assert_eq!(harness.size(2, "k", Some(first)).await, Some(100));
    });
}

#[test]
fn bytes_of_versions_are_kept_until_their_version_is_deleted() {
    with_versions(5, |harness| async move {
        let mut ids = Vec::new();
        for number in 0..4 {
            ids.push((
                harness.put(number, "k", 2_000_000 + number).await.unwrap(),
                2_000_000 + number,
            ));
        }
        harness.delete(0, "k", ids[1].0).await.unwrap();

        // Waits for many multiples of the read grace period and the tombstone purge lag.
        harness.sleep(Duration::from_secs(4 * 3_600)).await;

        for (index, (id, size)) in ids.iter().enumerate() {
            let expected = (index != 1).then_some(*size);
            assert_eq!(harness.size(index, "k", Some(*id)).await, expected, "{id}");
        }
        assert_eq!(harness.check_listing().await.len(), 3);
    });
}

#[test]
fn while_versioning_is_suspended_there_is_one_version_without_an_id() {
    with_versions(6, |harness| async move {
        let retained = harness.put(0, "k", 100).await.unwrap();
        let (catalog, bucket) = (harness.node(0).catalog.clone(), &harness.bucket);
        let suspended = catalog.registry().set_versioning(bucket, Versioning::Suspended).await;
        // This request uses the stale bucket settings, so it is rejected and retried.
        assert_eq!(harness.put(1, "k", 200).await.unwrap(), VersionId::Null);
        assert_eq!(harness.put(2, "k", 300).await.unwrap(), VersionId::Null);
        let bucket = suspended.unwrap();
        assert_eq!(harness.check_listing().await.len(), 2);

        harness.node(0).registry().set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        let newer = harness.put(1, "k", 400).await.unwrap();
        assert_eq!(harness.check_listing().await.len(), 3);
        assert_eq!(harness.size(0, "k", Some(VersionId::Null)).await, Some(300));

        harness.node(0).registry().set_versioning(&bucket, Versioning::Suspended).await.unwrap();
        assert_eq!(harness.put(1, "k", 500).await.unwrap(), VersionId::Null);
        harness.sleep(Duration::from_secs(3 * 3_600)).await;
        assert_eq!(harness.size(0, "k", Some(VersionId::Null)).await, Some(500));
        harness.delete(0, "k", VersionId::Null).await.unwrap();
        assert_eq!(harness.size(2, "k", None).await, Some(400));
        harness.delete(1, "k", newer).await.unwrap();
        assert_eq!(harness.size(2, "k", None).await, Some(100));
        harness.delete(2, "k", retained).await.unwrap();
        assert_eq!(harness.check_listing().await.len(), 0);
    });
}

#[test]
fn lifecycle_expiry_fails_if_the_version_changed_since_evaluation() {
    with_versions(7, |harness| async move {
        let catalog = harness.node(0).catalog.clone();
        let expire = async |name: &str, listed: &ListedVersion, rank| {
            let expiry = listed.expiry(rank).unwrap();
            catalog.delete_object(&harness.bucket, &key(name), expiry).await
        };
        let failed = |removed| matches!(removed, Err(CatalogError::ConditionFailed));
        let old = VersionPosition::Noncurrent { since: UnixMillis(0), newer: 0 };

        // Case 1: a noncurrent version becomes current again.
        harness.put(0, "restored", SIZES[2]).await.unwrap();
        let marker = catalog
            .delete_object(&harness.bucket, &key("restored"), DeletionRequest::default())
            .await
            .unwrap();
        let [_, below] = &harness.versions(1).await[..] else {
            panic!("expected a delete marker and a version")
        };
        harness.delete(0, "restored", marker.version.unwrap()).await.unwrap();
        assert!(failed(expire("restored", below, old).await));
        assert_eq!(harness.size(1, "restored", None).await, Some(SIZES[2]));
        harness.put(1, "restored", 5).await.unwrap();
        expire("restored", below, old).await.unwrap();
        assert_eq!(harness.check_listing().await.len(), 1);

        // Case 2: a new object has the same `null` version ID as the delete marker.
        catalog.registry().set_versioning(&harness.bucket, Versioning::Suspended).await.unwrap();
        catalog
            .delete_object(&harness.bucket, &key("anew"), DeletionRequest::default())
            .await
            .unwrap();
        let marker = &harness.versions(1).await[0];
        assert!(marker.is_marker && marker.id == VersionId::Null);
        assert_eq!(harness.put(1, "anew", 100).await.unwrap(), VersionId::Null);
        assert!(failed(expire("anew", marker, VersionPosition::LoneMarker).await));
        assert_eq!(harness.size(2, "anew", None).await, Some(100));

        // Case 3: a delete marker first hides a version and later does not.
        catalog.registry().set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
        catalog
            .delete_object(&harness.bucket, &key("anew"), DeletionRequest::default())
            .await
            .unwrap();
        let [marker, ..] = &harness.versions(1).await[..] else {
            panic!("expected a delete marker")
        };
        assert!(failed(expire("anew", marker, VersionPosition::LoneMarker).await));
        harness.delete(0, "anew", VersionId::Null).await.unwrap();
        expire("anew", marker, VersionPosition::LoneMarker).await.unwrap();
        assert_eq!(harness.check_listing().await.len(), 1);
    });
}

#[test]
fn metadata_updates_create_no_version_that_shares_data() {
    with_versions(8, |harness| async move {
        let catalog = harness.node(0).catalog.clone();
        let (name, owner) = ("young".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let before = catalog.registry().create_bucket(request).await.unwrap();
        let mut body = ReadyBody::new(vec![7; SIZES[2]]);
        catalog
            .put_object(&before, key("k"), NewObject::default(), WriteCondition::Always, &mut body)
            .await
            .unwrap();
        let bucket = catalog.registry().set_versioning(&before, Versioning::Enabled).await.unwrap();

        // Uses the old bucket settings, as a gateway that missed the change would.
        let tags = Tags::new([("a".into(), "b".into())], 10).unwrap();
        let change = Arc::new(move |old: &ObjectSettings| {
            Ok(ObjectSettings { tags: tags.clone(), ..old.clone() })
        });
        let same = Arc::new(|old: &ObjectSettings| Ok(old.clone()));
        let tagged = catalog.change_object_settings(&before, &key("k"), None, change).await;
        let copied = catalog.replace_headers(&before, &key("k"), Vec::new(), same).await;

        assert_eq!(tagged.unwrap().head.version, Some(VersionId::Null));
        assert!(matches!(copied, Err(CatalogError::BucketChanging)));
        let harness = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
        let [only] = &harness.versions(1).await[..] else { panic!("expected exactly one version") };
        assert_eq!((only.id, only.head.settings.tags.len()), (VersionId::Null, 1));
        assert_eq!(harness.size(1, "k", None).await, Some(SIZES[2]));
    });
}

#[test]
fn version_listing_returns_each_common_prefix_once() {
    with_versions(9, |harness| async move {
        let name = |number: usize| format!("{:03}/{}", number % 200, number / 200);
        let names: Vec<String> = (0..2_000).map(name).collect();
        // Stays below a node's limit on concurrent bodies.
        for batch in names.chunks(50) {
            let puts = batch.iter().enumerate().map(|(node, name)| harness.put(node, name, 1));
            for put in join_all(puts).await {
                put.unwrap();
            }
        }

        let delimiter = Some("/".into());
        let request = ListVersions { delimiter, max: 500, ..ListVersions::default() };
        let page = harness.node(0).catalog.list_versions(&harness.bucket, &request).await.unwrap();

        let common_prefix = |entry| match entry {
            VersionEntry::CommonPrefix(prefix) => prefix,
            VersionEntry::Version(version) => {
                panic!("{version:?} should be grouped under a common prefix")
            }
        };
        let prefixes: Vec<Bytes> = page.entries.into_iter().map(common_prefix).collect();
        let expected = (0..200).map(|number: usize| Bytes::from(format!("{number:03}/")));
        assert_eq!(prefixes, expected.collect::<Vec<_>>());
        assert_eq!(page.next, None);
    });
}

#[test]
fn undecided_write_from_before_versioning_does_not_replace_the_null_version() {
    with_versions(10, |harness| async move {
        let (catalog, network) =
            (harness.node(0).catalog.clone(), harness.cluster.world().network());
        let (name, owner) = ("young".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let before = catalog.registry().create_bucket(request).await.unwrap();
        let names = ["listed", "read", "versions"];
        let put = async |name: &str, size: usize| {
            let (node, mut body) = (harness.node(2), ReadyBody::new(vec![7; size]));
            let (object, always) = (NewObject::default(), WriteCondition::Always);
            node.catalog.put_object(&before, key(name), object, always, &mut body).await
        };
        harness.sleep(Duration::from_secs(3)).await;
        for name in names {
            put(name, 100).await.unwrap();
        }
        harness.sleep(Duration::from_secs(1)).await;
        let (isolated, others) = (TestCluster::id(2), [0, 1].map(TestCluster::id));
        others.iter().for_each(|other| network.cut(isolated, *other));
        for result in join_all(names.map(|name| put(name, 200))).await {
            result.unwrap_err();
        }
        harness.cluster.crash(isolated);
        harness.sleep(Duration::from_secs(15)).await;
        let bucket = catalog.registry().set_versioning(&before, Versioning::Enabled).await.unwrap();
        let harness = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
        assert_eq!(harness.size(0, "read", Some(VersionId::Null)).await, Some(100));
        let objects = ListObjects { prefix: "listed".into(), max: 9, ..<_>::default() };
        catalog.list_objects(&harness.bucket, &objects).await.unwrap();
        let versions = ListVersions { prefix: "versions".into(), max: 9, ..<_>::default() };
        catalog.list_versions(&harness.bucket, &versions).await.unwrap();

        others.iter().for_each(|other| network.heal(isolated, *other));
        harness.restart(2).await;
        harness.sleep(Duration::from_secs(15)).await;
        harness.cluster.crash(TestCluster::id(1));

        let mut sizes = Vec::new();
        for name in names {
            sizes.push(harness.size(2, name, Some(VersionId::Null)).await);
        }
        assert_eq!(sizes, [Some(100); 3], "the null version was replaced in {names:?}");
    });
}

#[test]
fn objects_from_before_versioning_are_read_and_listed_when_all_disks_are_full() {
    with_versions(30, |harness| async move {
        let catalog = harness.node(0).catalog.clone();
        let (name, owner) = ("young".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let before = catalog.registry().create_bucket(request).await.unwrap();
        harness.sleep(Duration::from_secs(3)).await;
        for (name, size) in [("read", 100), ("listed", 100), ("ballast", 60_000)] {
            let mut body = ReadyBody::new(vec![7; size]);
            let (object, always) = (NewObject::default(), WriteCondition::Always);
            catalog.put_object(&before, key(name), object, always, &mut body).await.unwrap();
        }
        let bucket = catalog.registry().set_versioning(&before, Versioning::Enabled).await.unwrap();
        let harness = TestCluster { cluster: Arc::clone(&harness.cluster), bucket };
        harness.sleep(Duration::from_secs(5)).await;
        (0..3).for_each(|number| harness.cluster.leave_reserve(TestCluster::id(number)));
        harness.sleep(Duration::from_secs(15)).await;

        let rejected = harness.put(0, "new", 100).await;

        assert!(matches!(rejected, Err(CatalogError::Full { .. })), "{rejected:?}");
        assert_eq!(harness.size(1, "read", None).await, Some(100));
        assert_eq!(harness.versions(2).await.len(), 3);
    });
}
