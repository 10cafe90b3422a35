//! Test harness: sites that exchange exact replicas over links that a test can disturb.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use quorate_base::types::Key;
use quorate_catalog::{
    Catalog, CatalogError, DeletionRequest, DeliveryRequest, ListVersions, ListedVersion,
    NewObject, ObjectSettings, VersionEntry, VersionId, WriteCondition,
};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_delivery::{Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_registry::settings::{BucketSettings, KvMode, Purpose, SubscriptionRules, Tags};
use quorate_registry::{BucketRecord, CreateBucket, OwnerId, Versioning};
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_sync::bucket_replication::exact::{
    CompareOptions, Comparison, ExactError, ExactPeer, ExactRequest, ExactTransport, ReplicaRights,
    ReplicaSender, RequestToken, SenderAccess, Sent, SentEntry, compare, receive, send_change,
    send_entry,
};
use quorate_values::EntryDelivery;

use crate::strong::harness::{TextBody, id, key};

/// The size above which objects are sent in chunks, in bytes.
pub(super) const CHUNK_BYTES: usize = 5000;

/// The number of seconds after which a tombstone has been purged.
pub(super) const PURGE_SECONDS: u64 = 100;

/// The behavior of the link from one site to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Link {
    /// Requests and responses arrive.
    #[default]
    Up,
    /// Nothing arrives.
    Down,
    /// Writes fail, and are held until the test releases them.
    Holding,
    /// The link goes down after this many writes.
    FailingAfter(u32),
    /// Requests are delayed and duplicated, and responses are lost.
    Unreliable,
}

/// A request with its route.
#[derive(Clone)]
pub(super) struct Packet {
    route: (usize, usize),
    sender: ReplicaSender,
    token: RequestToken,
    body: Vec<Bytes>,
}

/// The sites, and the network between them.
pub(super) struct Sites {
    cluster: OnceLock<Weak<Cluster>>,
    pub(super) seed: Seed,
    draws: AtomicU64,
    links: Mutex<BTreeMap<(usize, usize), Link>>,
    /// The requests that were held or duplicated.
    pub(super) held: Mutex<Vec<Packet>>,
    /// The number of bytes that have crossed any link.
    pub(super) transferred: AtomicU64,
    /// The site and the key of each conflict that a sender learned about.
    pub(super) conflicts: Mutex<Vec<(usize, String)>>,
    /// The errors of deliveries.
    pub(super) errors: Mutex<Vec<ExactError>>,
    /// The permissions of bucket replication.
    pub(super) rights: Mutex<ReplicaRights>,
}

fn name_of(site: usize) -> String {
    format!("site-{site}")
}

fn site_of(name: &str) -> usize {
    name.strip_prefix("site-").unwrap().parse().unwrap()
}

fn bucket_in(catalog: &Catalog, site: usize) -> Result<Arc<BucketRecord>, CatalogError> {
    catalog.registry().bucket(&name_of(site)).ok_or(CatalogError::NoSuchBucket)
}

struct Transport {
    sites: Arc<Sites>,
    route: (usize, usize),
    purpose: Purpose,
}

#[boxed]
impl ExactTransport for Transport {
    async fn exchange(&self, request: ExactRequest) -> Result<Bytes, ExactError> {
        let (sites, route, token) = (&self.sites, self.route, request.token);
        let sender = match self.purpose {
            Purpose::Site => ReplicaSender::Site(name_of(route.0)),
            _ => ReplicaSender::Bucket(ReplicaRights {
                key: request.key,
                ..sites.rights.lock().clone()
            }),
        };
        let packet = Packet { route, sender, token, body: request.body.try_collect().await? };
        let link = sites.links.lock().get(&route).copied().unwrap_or_default();
        let lost = || ExactError::Retry("the link failed".to_owned());
        match link {
            Link::Down | Link::FailingAfter(0) => return Err(lost()),
            Link::Holding if token.kind.is_write() => {
                sites.held.lock().push(packet);
                sites.set_link(route, Link::Down);
                return Err(lost());
            }
            Link::FailingAfter(count) if token.kind.is_write() => {
                sites.set_link(route, Link::FailingAfter(count - 1));
            }
            Link::Unreliable => {
                if token.kind.is_write() && sites.draw(4) == 0 {
                    sites.held.lock().push(packet.clone());
                }
                sites.sleep_millis(sites.draw(400)).await;
            }
            _ => {}
        }
        sites.transferred.fetch_add(request.length, Ordering::Relaxed);
        let via = if link == Link::Unreliable { sites.any_node() } else { 3 };
        let response = sites.deliver(via, packet).await;
        response.filter(|_| link != Link::Unreliable || sites.draw(8) != 0).ok_or_else(lost)
    }
}

/// The deliveries of one node.
struct Sender {
    sites: Arc<Sites>,
    catalog: Catalog,
    peers: Mutex<BTreeMap<(usize, usize), Arc<ExactPeer>>>,
}

#[boxed]
impl Delivery for Sender {
    async fn deliver_entry(&self, request: &EntryDelivery<'_>) -> Result<(), DeliveryError> {
        let (subscription, from) = (request.subscription, site_of(request.bucket.name.as_str()));
        let peer = self.sites.peer((from, site_of(&subscription.target)), subscription.purpose());
        match send_entry(&self.catalog, &peer, request).await? {
            SentEntry::Delivered => {}
            SentEntry::Lost(lost) => {
                let value = String::from_utf8(lost.value.unwrap_or_default().into()).unwrap();
                self.sites.conflicts.lock().push((from, format!("{}={value}", request.key)));
            }
            SentEntry::LeftOut(obstacle) => return Err(DeliveryError::Retry(obstacle.to_string())),
        }
        Ok(())
    }

    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let (subscription, from) = (request.subscription, site_of(request.bucket.name.as_str()));
        let route = (from, site_of(&subscription.target));
        let connect = || Arc::new(self.sites.peer(route, subscription.purpose()));
        let peer = Arc::clone(self.peers.lock().entry(route).or_insert_with(connect));
        let sent = send_change(&self.catalog, &peer, request).await;
        if sent.inspect_err(|it| self.sites.errors.lock().push(it.clone()))? == Sent::Conflict {
            self.sites.conflicts.lock().push((from, request.key.to_string()));
        }
        Ok(())
    }
}

/// Runs `test` with one empty bucket for each of `count` sites, which are not connected yet.
pub(super) fn with_buckets<F: Future<Output = ()>>(
    seed: u64,
    count: usize,
    test: impl FnOnce(Arc<Sites>) -> F,
) {
    with_buckets_in_mode(KvMode::Siblings, seed, count, test);
}

/// Works like [`with_buckets`] for buckets with this key-value mode.
pub(super) fn with_buckets_in_mode<F: Future<Output = ()>>(
    kv: KvMode,
    seed: u64,
    count: usize,
    test: impl FnOnce(Arc<Sites>) -> F,
) {
    let run = async move {
        let sites = Arc::new(Sites {
            cluster: OnceLock::new(),
            seed: Seed(seed),
            draws: AtomicU64::new(0),
            links: Mutex::default(),
            held: Mutex::default(),
            transferred: AtomicU64::new(0),
            conflicts: Mutex::default(),
            errors: Mutex::default(),
            rights: Mutex::default(),
        });
        let world = World::new(Seed(seed), WorldOptions::default());
        let (interval, purge_lag) = (Duration::from_secs(10), Duration::from_secs(40));
        let repair = RepairSettings { interval, purge_lag };
        let options = ClusterOptions { repair, partitions: 8, ..ClusterOptions::default() };
        let shared = Arc::clone(&sites);
        let cluster = Cluster::new(
            &world,
            options,
            Box::new(move |node, _| {
                let (sites, catalog) = (Arc::clone(&shared), node.catalog.clone());
                node.start_key_expiry();
                node.start_dispatcher(Arc::new(Sender { sites, catalog, peers: Mutex::default() }));
            }),
        );
        let cluster = cluster.unwrap();
        sites.cluster.set(Arc::downgrade(&cluster)).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        for site in 0..count {
            let (name, owner) = (name_of(site).parse().unwrap(), OwnerId("o".to_owned()));
            let settings = Arc::new(BucketSettings { kv, ..BucketSettings::default() });
            let request =
                CreateBucket { settings, ..CreateBucket::new(name, owner, Level::Strong) };
            while sites.catalog().registry().create_bucket(request.clone()).await.is_err() {
                sites.sleep_millis(100).await;
            }
        }
        test(sites).await;
        world.shut_down();
        assert_eq!(world.panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}

/// Runs `test` with `count` sites that all accept writes and subscribe to each other.
pub(super) fn with_sites<F: Future<Output = ()>>(
    seed: u64,
    count: usize,
    test: impl FnOnce(Arc<Sites>) -> F,
) {
    with_buckets(seed, count, |sites| async move {
        for site in 0..count {
            let others = (0..count).filter(|other| *other != site);
            sites.subscribe(site, others.collect(), SubscriptionRules::Site).await;
        }
        Box::pin(test(sites)).await;
    });
}

impl Sites {
    pub(super) fn cluster(&self) -> Arc<Cluster> {
        self.cluster.get().unwrap().upgrade().unwrap()
    }

    /// Returns the catalog of the first node.
    pub(super) fn catalog(&self) -> Catalog {
        self.cluster().node(id(1)).unwrap().catalog.clone()
    }

    pub(super) fn bucket(&self, site: usize) -> Arc<BucketRecord> {
        bucket_in(&self.catalog(), site).unwrap()
    }

    /// Returns a client of a site that uses the first node.
    pub(super) fn at(&self, site: usize) -> Client {
        Client { catalog: self.catalog(), site }
    }

    /// Returns a number below `bound`.
    pub(super) fn draw(&self, bound: u64) -> u64 {
        self.seed.with(self.draws.fetch_add(1, Ordering::Relaxed)).between(0, bound - 1)
    }

    pub(super) fn pick(&self, bound: usize) -> usize {
        usize::try_from(self.draw(bound as u64)).unwrap()
    }

    pub(super) fn any_node(&self) -> u8 {
        [1, 2, 3][self.pick(3)]
    }

    pub(super) async fn sleep(&self, seconds: u64) {
        self.sleep_millis(seconds * 1000).await;
    }

    pub(super) async fn sleep_millis(&self, millis: u64) {
        let time = self.cluster().world().time();
        time.sleep(Duration::from_millis(millis)).await;
    }

    /// Moves the wall clocks of all nodes, and cluster time without waiting for a round.
    pub(super) fn jump(&self, millis: i64) {
        let cluster = self.cluster();
        for node in (1..=3).map(id) {
            cluster.world().with_wall(node, |wall| wall.jump(millis));
            cluster.node(node).unwrap().coordinator.context().time().accept_system_clock();
        }
    }

    pub(super) fn set_link(&self, route: (usize, usize), link: Link) {
        self.links.lock().insert(route, link);
    }

    /// Sets all links between up to three sites.
    pub(super) fn set_links(&self, link: Link) {
        (0..9).for_each(|pair| self.set_link((pair / 3, pair % 3), link));
    }

    /// Repairs all links, and waits until the lanes have retried.
    pub(super) async fn heal(&self) {
        self.set_links(Link::Up);
        self.sleep(12).await;
    }

    pub(super) async fn configure(&self, site: usize, edit: impl Fn(&mut BucketSettings) + Sync) {
        let (catalog, bucket) = (self.catalog(), self.bucket(site));
        let change = catalog.registry().change_settings_fenced(&bucket, |settings| {
            edit(settings);
            Ok(())
        });
        Box::pin(change).await.unwrap();
    }

    pub(super) async fn subscribe(&self, site: usize, to: Vec<usize>, rules: SubscriptionRules) {
        let wanted: Vec<_> = to.into_iter().map(|to| (name_of(to), rules.clone())).collect();
        self.configure(site, |it| it.subscriptions.replace(rules.purpose(), wanted.clone())).await;
    }

    pub(super) async fn set_versioning(&self, sites: &[usize], versioning: Versioning) {
        for site in sites {
            let (catalog, bucket) = (self.catalog(), self.bucket(*site));
            catalog.registry().set_versioning(&bucket, versioning).await.unwrap();
        }
    }

    fn peer(self: &Arc<Self>, route: (usize, usize), purpose: Purpose) -> ExactPeer {
        let transport = Transport { sites: Arc::clone(self), route, purpose };
        ExactPeer::new(Arc::new(transport)).with_chunk_bytes(CHUNK_BYTES as u64)
    }

    /// Runs `work` as a task of a node. Returns `None` if the node is down or crashes.
    pub(super) async fn on_node<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        number: u8,
        work: impl FnOnce(Catalog) -> F,
    ) -> Option<T> {
        let (done, result) = tokio::sync::oneshot::channel();
        {
            let node = self.cluster().node(id(number))?;
            let work = work(node.catalog.clone()).map(|value| drop(done.send(value)));
            node.environment().tasks.spawn("request", Box::pin(work)).detach();
        }
        match select(result, Box::pin(self.sleep(30))).await {
            Either::Left((value, _)) => value.ok(),
            Either::Right(_) => None,
        }
    }

    /// Passes a request to the receiver on a node, and returns the response.
    pub(super) async fn deliver(&self, via: u8, packet: Packet) -> Option<Bytes> {
        let Packet { route, sender, token, body } = packet;
        let work = move |catalog: Catalog| async move {
            let (bucket, body) = (bucket_in(&catalog, route.1).ok()?, stream::iter(body).map(Ok));
            Some(
                receive(
                    &catalog,
                    &bucket,
                    SenderAccess::unrestricted(&sender),
                    token,
                    body.boxed(),
                )
                .await
                .body,
            )
        };
        self.on_node(via, |catalog| work(catalog).boxed()).await.flatten()
    }

    /// Delivers the only request that was held, and returns the response.
    pub(super) async fn release(&self) -> Option<Bytes> {
        let packets = std::mem::take(&mut *self.held.lock());
        assert_eq!(packets.len(), 1);
        self.deliver(3, packets.into_iter().next().unwrap()).await
    }

    /// Compares a site with the site that it subscribes.
    pub(super) async fn compare(
        self: &Arc<Self>,
        route: (usize, usize),
        options: &CompareOptions,
    ) -> Comparison {
        let (catalog, bucket) = (self.catalog(), self.bucket(route.0));
        let mut subscriptions = bucket.settings.subscriptions.iter();
        let subscription = subscriptions.find(|it| it.target == name_of(route.1)).unwrap();
        let peer = self.peer(route, subscription.purpose());
        Box::pin(compare(&catalog, &bucket, subscription, &peer, options)).await.unwrap()
    }

    /// Asserts that the first `count` sites show the same versions, and returns those versions.
    pub(super) async fn assert_converged(self: &Arc<Self>, count: usize) -> Vec<Shown> {
        let expected = self.at(0).snapshot().await;
        for site in 1..count {
            assert_eq!(self.at(site).snapshot().await, expected, "site {site}, {:?}", self.seed);
            let comparison = self.compare((0, site), &CompareOptions::default()).await;
            assert_eq!((comparison.differences, comparison.pending), (Vec::new(), 0));
            assert_eq!(comparison.remote_versions, expected.len() as u64);
        }
        expected
    }
}

/// A version as clients see it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shown {
    pub(super) key: Key,
    pub(super) id: VersionId,
    is_latest: bool,
    modified: u64,
    etag: String,
    pub(super) tags: Tags,
    /// The data without its padding, or `None` for a delete marker.
    pub(super) text: Option<String>,
}

/// Returns `text`, padded to `size` bytes.
pub(super) fn padded(text: &str, size: usize) -> String {
    text.to_owned() + &" ".repeat(size.saturating_sub(text.len()))
}

/// A client of one site.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) catalog: Catalog,
    pub(super) site: usize,
}

impl Client {
    pub(super) fn is_versioned(&self) -> bool {
        bucket_in(&self.catalog, self.site).is_ok_and(|bucket| bucket.is_versioned())
    }

    pub(super) async fn put(&self, name: &str, text: &str) -> Result<VersionId, CatalogError> {
        self.put_with(name, text, NewObject::default()).await
    }

    pub(super) async fn put_with(
        &self,
        name: &str,
        text: &str,
        object: NewObject,
    ) -> Result<VersionId, CatalogError> {
        let (bucket, mut body) = (bucket_in(&self.catalog, self.site)?, TextBody::new(text));
        let put =
            self.catalog.put_object(&bucket, key(name), object, WriteCondition::Always, &mut body);
        Ok(Box::pin(put).await?.head.version.unwrap_or(VersionId::Null))
    }

    pub(super) async fn delete(
        &self,
        name: &str,
        version: Option<VersionId>,
    ) -> Result<(), CatalogError> {
        let (bucket, key) = (bucket_in(&self.catalog, self.site)?, key(name));
        let request = DeletionRequest { version, ..DeletionRequest::default() };
        self.catalog.delete_object(&bucket, &key, request).await.map(drop)
    }

    pub(super) async fn tag(
        &self,
        name: &str,
        version: Option<VersionId>,
        value: &str,
    ) -> Result<(), CatalogError> {
        let (bucket, key) = (bucket_in(&self.catalog, self.site)?, key(name));
        let tags = Tags::new([("tag".to_owned(), value.to_owned())], 1).unwrap();
        let change = Arc::new(move |it: &ObjectSettings| {
            Ok(ObjectSettings { tags: tags.clone(), ..it.clone() })
        });
        self.catalog.change_object_settings(&bucket, &key, version, change).await.map(drop)
    }

    /// Returns the data of a version without its padding, or `None` if there is no such object.
    pub(super) async fn read(
        &self,
        name: &str,
        version: Option<VersionId>,
    ) -> Result<Option<String>, CatalogError> {
        let (bucket, key) = (bucket_in(&self.catalog, self.site)?, key(name));
        let mut reader = match self.catalog.get_object(&bucket, &key, version).await {
            Err(
                CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => return Ok(None),
            reader => reader?,
        };
        self.catalog.open_key(&bucket, &key, &mut reader.head.encryption, None).await?;
        let data = reader.read(0..u64::MAX).try_collect::<Vec<Bytes>>().await?.concat();
        assert_eq!(data.len() as u64, reader.head.size);
        Ok(Some(String::from_utf8(data).unwrap().trim_end().to_owned()))
    }

    pub(super) async fn text(&self, name: &str) -> Option<String> {
        self.read(name, None).await.unwrap()
    }

    pub(super) async fn versions(&self, prefix: &str) -> Result<Vec<ListedVersion>, CatalogError> {
        let bucket = bucket_in(&self.catalog, self.site)?;
        let prefix = Bytes::from(prefix.to_owned());
        let request = ListVersions { prefix, max: 1000, ..ListVersions::default() };
        let page = self.catalog.list_versions(&bucket, &request).await?;
        let version = |entry| match entry {
            VersionEntry::Version(version) => Some(*version),
            VersionEntry::CommonPrefix(_) => None,
        };
        Ok(page.entries.into_iter().filter_map(version).collect())
    }

    pub(super) async fn snapshot(&self) -> Vec<Shown> {
        let mut shown = Vec::new();
        for ListedVersion { head, id, is_latest, .. } in self.versions("").await.unwrap() {
            let text = self.read(head.key.as_str(), Some(id)).await.unwrap();
            let (key, modified, tags) = (head.key, head.modified.0, head.settings.tags);
            shown.push(Shown { key, id, is_latest, modified, etag: head.etag, tags, text });
        }
        shown
    }
}

/// Returns the data of the given versions. A delete marker has an empty text.
pub(super) fn texts(versions: &[Shown]) -> Vec<&str> {
    versions.iter().map(|version| version.text.as_deref().unwrap_or_default()).collect()
}
