//! Object versioning tests. Despite races and crashes, an acknowledged version remains until it is
//! deleted, and a deleted version never reappears.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, join_all, select};
use quorate::catalog::{
    CatalogError, DeletionRequest, LegalHold, ListVersions, ListedVersion, NewObject, ObjectLock,
    ObjectSettings, VersionEntry, VersionId, WriteCondition,
};
use quorate::env::UnixMillis;
use quorate::node::Node;
use quorate::registry::settings::Tags;
use quorate::registry::settings::lifecycle::VersionPosition;
use quorate::registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate::replication::Level;
use quorate::types::{Key, NodeId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// A running three-node cluster with a versioned strong bucket.
struct Rig {
    cluster: Arc<Cluster>,
    bucket: Arc<BucketRecord>,
}

impl Rig {
    fn id(number: usize) -> NodeId {
        World::node_id(u8::try_from(number % 3 + 1).unwrap())
    }

    fn node(&self, number: usize) -> Arc<Node> {
        self.cluster.node(Self::id(number)).unwrap()
    }

    async fn pause(&self, time: Duration) {
        self.cluster.world().time().sleep(time).await;
    }

    async fn restart(&self, number: usize) {
        self.cluster.start(Self::id(number));
        while self.cluster.node(Self::id(number)).is_none() {
            self.pause(Duration::from_millis(50)).await;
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

fn with_versions<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Arc<Rig>) -> F) {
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
        while first.directory.create_bucket(request.clone()).await.is_err() {
            world.time().sleep(Duration::from_millis(200)).await;
        }
        let bucket = first.directory.bucket(name.as_str()).unwrap();
        let bucket = first.directory.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        drop(first);
        test(Arc::new(Rig { cluster: Arc::clone(&cluster), bucket })).await;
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
fn versions_survive_the_crash_of_any_owner() {
    with_versions(1, |rig| async move {
        let mut ids = Vec::new();
        for number in 0..6 {
            let size = SIZES[number % 3] + number;
            ids.push((rig.put(number, "k", size).await.unwrap(), size));
        }

        for crashed in 0..3 {
            rig.cluster.crash(Rig::id(crashed));
            rig.pause(Duration::from_secs(3)).await;
            for (id, size) in &ids {
                assert_eq!(rig.size(crashed + 1, "k", Some(*id)).await, Some(*size), "{id}");
            }
            rig.restart(crashed).await;
            rig.pause(Duration::from_secs(3)).await;
        }
        assert_eq!(rig.check_listing().await.len(), 6);
    });
}

#[test]
fn racing_puts_all_stay_as_versions() {
    for seed in 0..8 {
        with_versions(seed, |rig| async move {
            let puts = (0..9).map(|number| {
                let rig = Arc::clone(&rig);
                async move { rig.put(number, "k", SIZES[number % 3] + number).await }
            });

            let put: Vec<_> = join_all(puts).await.into_iter().map(Result::unwrap).collect();

            let listed = rig.check_listing().await;
            assert_eq!(listed.len(), 9);
            for (number, id) in put.iter().enumerate() {
                assert_eq!(listed.get(&id.to_string()), Some(&(SIZES[number % 3] + number)));
            }
        });
    }
}

#[test]
fn the_newest_version_that_is_left_becomes_current() {
    with_versions(3, |rig| async move {
        let mut ids = Vec::new();
        for number in 0..4 {
            ids.push(rig.put(0, "k", SIZES[number % 3] + number).await.unwrap());
        }
        let catalog = rig.node(0).catalog.clone();
        let marker = catalog
            .delete_object(&rig.bucket, &key("k"), DeletionRequest::default())
            .await
            .unwrap();
        assert!(marker.is_marker);
        assert_eq!(rig.size(1, "k", None).await, None);

        rig.delete(1, "k", marker.version.unwrap()).await.unwrap();
        assert_eq!(rig.size(2, "k", None).await, Some(SIZES[0] + 3));
        rig.delete(2, "k", ids[2]).await.unwrap();
        rig.delete(0, "k", ids[3]).await.unwrap();
        assert_eq!(rig.size(1, "k", None).await, Some(SIZES[1] + 1));

        let newer = rig.put(1, "k", 77).await.unwrap();
        assert_eq!(rig.check_listing().await.len(), 3);
        for id in [ids[1], newer, ids[0]] {
            rig.delete(1, "k", id).await.unwrap();
        }
        assert_eq!(rig.check_listing().await.len(), 0);
        assert_eq!(rig.size(0, "k", None).await, None);
        rig.node(0).directory.delete_bucket(&rig.bucket).await.unwrap();
    });
}

/// The expected state of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    There,
    Deleted,
    /// A deletion did not complete, so the version may or may not exist.
    Perhaps,
}

/// Runs `work` until it completes or the client disconnects after `patience` milliseconds.
async fn cut_off<T>(
    rig: &Rig,
    patience: Option<u64>,
    work: impl Future<Output = Result<T, CatalogError>>,
) -> Option<T> {
    let pause = Duration::from_millis(patience.unwrap_or(60_000));
    match select(std::pin::pin!(work), std::pin::pin!(rig.pause(pause))).await {
        Either::Left((done, _)) => done.ok(),
        Either::Right(_) => None,
    }
}

/// The expected state of each acknowledged version.
type Fates = BTreeMap<String, (VersionId, Fate)>;

/// Writes one version through a node. The client may disconnect after `after` milliseconds.
async fn put_or_go(
    rig: Arc<Rig>,
    number: usize,
    size: usize,
    after: Option<u64>,
) -> Option<VersionId> {
    Box::pin(cut_off(&rig, after, rig.put(number, "k", size))).await
}

async fn delete_or_go(
    rig: Arc<Rig>,
    number: usize,
    id: VersionId,
    after: Option<u64>,
) -> (VersionId, Fate) {
    let done = Box::pin(cut_off(&rig, after, rig.delete(number, "k", id))).await;
    (id, if done.is_some() { Fate::Deleted } else { Fate::Perhaps })
}

/// Runs four concurrent PUTs while deleting existing versions.
async fn race(rig: &Arc<Rig>, fates: &mut Fates, (seed, round): (u64, usize)) {
    let there = fates.values().filter(|(_, fate)| *fate == Fate::There);
    let victims: Vec<VersionId> = there.map(|(id, _)| *id).collect();
    // Some clients disconnect while their request is in flight.
    let patience =
        |number: usize| (number % 3 == 2).then(|| (seed + 7 * number as u64 + round as u64) % 23);
    let puts = (0..4).map(|number| {
        let size = SIZES[number % 3] + 10 * round + number;
        put_or_go(Arc::clone(rig), number, size, patience(number))
    });
    let deletions = victims
        .iter()
        .enumerate()
        .skip(round % 2)
        .map(|(number, id)| delete_or_go(Arc::clone(rig), number, *id, patience(number)));
    let (put, deleted) = futures_util::join!(join_all(puts), join_all(deletions));
    let put = put.into_iter().flatten().map(|id| (id, Fate::There));
    fates.extend(put.chain(deleted).map(|(id, fate)| (id.to_string(), (id, fate))));
}

#[test]
fn no_interleaving_of_puts_and_deletions_loses_a_version_or_brings_one_back() {
    for seed in 0..12 {
        with_versions(100 + seed, |rig| async move {
            let mut fates = Fates::new();
            for round in 0..5 {
                race(&rig, &mut fates, (seed, round)).await;
            }
            rig.pause(Duration::from_secs(20)).await;

            let listed = rig.check_listing().await;
            for (name, (id, fate)) in &fates {
                match fate {
                    Fate::There => assert!(listed.contains_key(name), "{name} was lost"),
                    Fate::Deleted => {
                        assert!(!listed.contains_key(name), "{name} reappeared");
                        assert_eq!(rig.size(0, "k", Some(*id)).await, None, "{name}");
                    }
                    Fate::Perhaps => {}
                }
            }
        });
    }
}

fn held(_: &ObjectSettings, lock: ObjectLock) -> Result<ObjectLock, CatalogError> {
    Ok(ObjectLock { hold: Some(LegalHold::On), ..lock })
}

#[test]
fn no_interleaving_deletes_a_version_that_is_held() {
    let (mut kept, mut gone) = (0, 0);
    for seed in 0..24 {
        let fates = Arc::new(parking_lot::Mutex::new((0, 0)));
        let told = Arc::clone(&fates);
        with_versions(200 + seed, |rig| async move {
            for round in 0..6_u64 {
                let name = format!("k{round}");
                let id = rig.put(0, &name, 100).await.unwrap();
                if round % 2 == 1 {
                    rig.put(1, &name, 200).await.unwrap();
                }
                let after = |millis| rig.pause(Duration::from_millis(millis));
                let hold = async {
                    after((seed * 5 + round) % 9).await;
                    let catalog = rig.node(1).catalog.clone();
                    catalog.change_lock(&rig.bucket, &key(&name), Some(id), Arc::new(held)).await
                };
                let delete = async {
                    after((seed * 7 + 3 * round) % 11).await;
                    rig.delete(2, &name, id).await
                };
                let overwrite = async {
                    after((seed * 3 + 2 * round) % 8).await;
                    rig.put(0, &name, 300).await
                };

                let (held, deleted, put) = futures_util::join!(hold, delete, overwrite);

                put.unwrap();
                let there = rig.size(0, &name, Some(id)).await.is_some();
                assert_eq!(
                    (held.is_ok(), deleted.is_ok()),
                    (there, !there),
                    "{held:?} {deleted:?}"
                );
                assert!(there || matches!(held, Err(CatalogError::NoSuchVersion)), "{held:?}");
                assert!(!there || matches!(deleted, Err(CatalogError::Locked)), "{deleted:?}");
                let mut fates = told.lock();
                *(if there { &mut fates.0 } else { &mut fates.1 }) += 1;
            }
            rig.check_listing().await;
        });
        let fates = *fates.lock();
        (kept, gone) = (kept + fates.0, gone + fates.1);
    }
    assert!(kept > 20 && gone > 20, "the hold won {kept} races and the deletion won {gone}");
}

#[test]
fn versions_are_deleted_where_no_disk_takes_new_bodies() {
    with_versions(30, |rig| async move {
        let first = rig.put(0, "k", 100).await.unwrap();
        let second = rig.put(0, "k", 200).await.unwrap();
        // The reserved space is a fraction of the disk's size, so the disk needs some content.
        rig.put(0, "ballast", 60_000).await.unwrap();
        rig.pause(Duration::from_secs(5)).await;
        (0..3).for_each(|number| rig.cluster.leave_reserve(Rig::id(number)));
        // Waits until the nodes have measured their free space.
        rig.pause(Duration::from_secs(15)).await;

        let refused = rig.put(0, "new", 100).await;
        assert!(matches!(refused, Err(CatalogError::Full { .. })), "{refused:?}");

        rig.delete(1, "k", second).await.unwrap();
        assert_eq!(
            rig.size(2, "k", None).await,
            Some(100),
            "the older version must be current again"
        );
        let catalog = rig.node(0).catalog.clone();
        let marked = catalog
            .delete_object(&rig.bucket, &key("k"), DeletionRequest::default())
            .await
            .unwrap();
        assert!(marked.is_marker);
        assert_eq!(rig.size(2, "k", None).await, None);
        assert_eq!(rig.size(2, "k", Some(first)).await, Some(100));
    });
}

#[test]
fn bytes_of_versions_are_kept_until_their_version_is_deleted() {
    with_versions(5, |rig| async move {
        let mut ids = Vec::new();
        for number in 0..4 {
            ids.push((rig.put(number, "k", 2_000_000 + number).await.unwrap(), 2_000_000 + number));
        }
        rig.delete(0, "k", ids[1].0).await.unwrap();

        // Waits for many multiples of the read grace period and the tombstone purge lag.
        rig.pause(Duration::from_secs(4 * 3_600)).await;

        for (index, (id, size)) in ids.iter().enumerate() {
            let expected = (index != 1).then_some(*size);
            assert_eq!(rig.size(index, "k", Some(*id)).await, expected, "{id}");
        }
        assert_eq!(rig.check_listing().await.len(), 3);
    });
}

#[test]
fn while_versioning_is_suspended_there_is_one_version_without_an_id() {
    with_versions(6, |rig| async move {
        let kept = rig.put(0, "k", 100).await.unwrap();
        let (catalog, bucket) = (rig.node(0).catalog.clone(), &rig.bucket);
        let suspended = catalog.directory().set_versioning(bucket, Versioning::Suspended).await;
        // This request uses the stale bucket settings, so it is rejected and retried.
        assert_eq!(rig.put(1, "k", 200).await.unwrap(), VersionId::Null);
        assert_eq!(rig.put(2, "k", 300).await.unwrap(), VersionId::Null);
        let bucket = suspended.unwrap();
        assert_eq!(rig.check_listing().await.len(), 2);

        rig.node(0).directory.set_versioning(&bucket, Versioning::Enabled).await.unwrap();
        let newer = rig.put(1, "k", 400).await.unwrap();
        assert_eq!(rig.check_listing().await.len(), 3);
        assert_eq!(rig.size(0, "k", Some(VersionId::Null)).await, Some(300));

        rig.node(0).directory.set_versioning(&bucket, Versioning::Suspended).await.unwrap();
        assert_eq!(rig.put(1, "k", 500).await.unwrap(), VersionId::Null);
        rig.pause(Duration::from_secs(3 * 3_600)).await;
        assert_eq!(rig.size(0, "k", Some(VersionId::Null)).await, Some(500));
        rig.delete(0, "k", VersionId::Null).await.unwrap();
        assert_eq!(rig.size(2, "k", None).await, Some(400));
        rig.delete(1, "k", newer).await.unwrap();
        assert_eq!(rig.size(2, "k", None).await, Some(100));
        rig.delete(2, "k", kept).await.unwrap();
        assert_eq!(rig.check_listing().await.len(), 0);
    });
}

#[test]
fn a_lifecycle_rule_ends_only_what_stands_as_it_stood_when_it_was_judged() {
    with_versions(7, |rig| async move {
        let catalog = rig.node(0).catalog.clone();
        let expire = async |name: &str, listed: &ListedVersion, rank| {
            let expiry = listed.expiry(rank).unwrap();
            catalog.delete_object(&rig.bucket, &key(name), expiry).await
        };
        let failed = |removed| matches!(removed, Err(CatalogError::ConditionFailed));
        let old = VersionPosition::Noncurrent { since: UnixMillis(0), newer: 0 };

        // Case 1: a noncurrent version becomes current again.
        rig.put(0, "restored", SIZES[2]).await.unwrap();
        let marker = catalog
            .delete_object(&rig.bucket, &key("restored"), DeletionRequest::default())
            .await
            .unwrap();
        let [_, below] = &rig.versions(1).await[..] else {
            panic!("expected a delete marker and a version")
        };
        rig.delete(0, "restored", marker.version.unwrap()).await.unwrap();
        assert!(failed(expire("restored", below, old).await));
        assert_eq!(rig.size(1, "restored", None).await, Some(SIZES[2]));
        rig.put(1, "restored", 5).await.unwrap();
        expire("restored", below, old).await.unwrap();
        assert_eq!(rig.check_listing().await.len(), 1);

        // Case 2: a new object has the same `null` version ID as the delete marker.
        catalog.directory().set_versioning(&rig.bucket, Versioning::Suspended).await.unwrap();
        catalog.delete_object(&rig.bucket, &key("anew"), DeletionRequest::default()).await.unwrap();
        let marker = &rig.versions(1).await[0];
        assert!(marker.is_marker && marker.id == VersionId::Null);
        assert_eq!(rig.put(1, "anew", 100).await.unwrap(), VersionId::Null);
        assert!(failed(expire("anew", marker, VersionPosition::LoneMarker).await));
        assert_eq!(rig.size(2, "anew", None).await, Some(100));

        // Case 3: a delete marker first hides a version and later does not.
        catalog.directory().set_versioning(&rig.bucket, Versioning::Enabled).await.unwrap();
        catalog.delete_object(&rig.bucket, &key("anew"), DeletionRequest::default()).await.unwrap();
        let [marker, ..] = &rig.versions(1).await[..] else { panic!("expected a delete marker") };
        assert!(failed(expire("anew", marker, VersionPosition::LoneMarker).await));
        rig.delete(0, "anew", VersionId::Null).await.unwrap();
        expire("anew", marker, VersionPosition::LoneMarker).await.unwrap();
        assert_eq!(rig.check_listing().await.len(), 1);
    });
}

#[test]
fn changes_that_keep_an_objects_bytes_make_no_second_version_of_them() {
    with_versions(8, |rig| async move {
        let catalog = rig.node(0).catalog.clone();
        let (name, owner) = ("young".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, Level::Strong);
        let before = catalog.directory().create_bucket(request).await.unwrap();
        let mut body = ReadyBody::new(vec![7; SIZES[2]]);
        catalog
            .put_object(&before, key("k"), NewObject::default(), WriteCondition::Always, &mut body)
            .await
            .unwrap();
        let bucket =
            catalog.directory().set_versioning(&before, Versioning::Enabled).await.unwrap();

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
        let rig = Rig { cluster: Arc::clone(&rig.cluster), bucket };
        let [only] = &rig.versions(1).await[..] else { panic!("expected exactly one version") };
        assert_eq!((only.id, only.head.settings.tags.len()), (VersionId::Null, 1));
        assert_eq!(rig.size(1, "k", None).await, Some(SIZES[2]));
    });
}

#[test]
fn each_folder_is_listed_once_among_versions() {
    with_versions(9, |rig| async move {
        let name = |number: usize| format!("{:03}/{}", number % 200, number / 200);
        let names: Vec<String> = (0..2_000).map(name).collect();
        // Stays below a node's limit on concurrent bodies.
        for some in names.chunks(50) {
            let puts = some.iter().enumerate().map(|(node, name)| rig.put(node, name, 1));
            for put in join_all(puts).await {
                put.unwrap();
            }
        }

        let delimiter = Some("/".into());
        let request = ListVersions { delimiter, max: 500, ..ListVersions::default() };
        let page = rig.node(0).catalog.list_versions(&rig.bucket, &request).await.unwrap();

        let folder = |entry| match entry {
            VersionEntry::CommonPrefix(prefix) => prefix,
            VersionEntry::Version(version) => {
                panic!("{version:?} should be grouped under a common prefix")
            }
        };
        let folders: Vec<Bytes> = page.entries.into_iter().map(folder).collect();
        let expected = (0..200).map(|number: usize| Bytes::from(format!("{number:03}/")));
        assert_eq!(folders, expected.collect::<Vec<_>>());
        assert_eq!(page.next, None);
    });
}
