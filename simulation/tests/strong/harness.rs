//! Test harness: a simulated cluster with one bucket, whose objects are short strings.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt};
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, CatalogError, NewObject, VerifiedBody, WriteCondition,
};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_macros::boxed;
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// The maximum time that a request may wait for unreachable replicas.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

/// A body that contains a short string. Its ETag is derived from the string.
pub(crate) struct TextBody(Option<Bytes>, pub(crate) [u8; 16]);

impl TextBody {
    pub(crate) fn new(text: &str) -> Self {
        let mut md5 = [0_u8; 16];
        for (index, byte) in text.bytes().enumerate() {
            md5[index % 16] = md5[index % 16].rotate_left(3) ^ byte;
        }
        Self(Some(Bytes::copy_from_slice(text.as_bytes())), md5)
    }
}

#[boxed]
impl BodySource for TextBody {
    fn length(&self) -> Option<u64> {
        self.0.as_ref().map(|bytes| bytes.len() as u64)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        Ok(self.0.take())
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        Ok(VerifiedBody { md5: BodyMd5::Known(self.1), checksums: Vec::new() })
    }
}

/// A running cluster and its bucket.
pub(crate) struct TestCluster {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) bucket: Arc<BucketRecord>,
}

pub(crate) fn id(number: u8) -> NodeId {
    World::node_id(number)
}

pub(crate) fn key(name: &str) -> Key {
    Key::new(name.as_bytes().to_vec()).unwrap()
}

impl TestCluster {
    pub(crate) async fn new(options: ClusterOptions, seed: u64, level: Level) -> Self {
        let world = World::new(Seed(seed), WorldOptions::default());
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        cluster.init().await.unwrap();
        let (name, owner) = ("tests".parse().unwrap(), OwnerId("o".to_owned()));
        let request = CreateBucket::new(name, owner, level);
        let bucket = loop {
            match cluster.node(id(1)).unwrap().registry().create_bucket(request.clone()).await {
                Ok(bucket) => break bucket,
                Err(_) => world.time().sleep(Duration::from_millis(100)).await,
            }
        };
        Self { cluster, bucket }
    }

    pub(crate) fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(id(number)).unwrap()
    }

    pub(crate) async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    pub(crate) async fn start(&self, number: u8) {
        self.cluster.start(id(number));
        self.cluster.these_up(&[id(number)], REQUEST_TIME_MAX).await.unwrap();
    }

    /// Partitions a node from the other two nodes.
    pub(crate) fn isolate(&self, number: u8) {
        for other in (1..=3).filter(|other| *other != number) {
            self.cluster.world().network().cut(id(number), id(other));
            self.cluster.world().network().cut(id(other), id(number));
        }
    }

    pub(crate) fn heal(&self, one: u8, other: u8) {
        self.cluster.world().network().heal(id(one), id(other));
        self.cluster.world().network().heal(id(other), id(one));
    }

    /// Writes `text` if the precondition holds, and returns its ETag.
    pub(crate) async fn put(
        &self,
        via: u8,
        name: &str,
        text: &str,
        condition: WriteCondition,
    ) -> Result<String, CatalogError> {
        let (node, mut body) = (self.node(via), TextBody::new(text));
        let object = NewObject::default();
        let put = node.catalog.put_object(&self.bucket, key(name), object, condition, &mut body);
        put.await.map(|receipt| receipt.head.etag)
    }

    pub(crate) async fn get(&self, via: u8, name: &str) -> Result<(String, String), CatalogError> {
        let reader = self.node(via).catalog.get_object(&self.bucket, &key(name), None).await?;
        let pieces: Vec<_> = reader.read(0..u64::MAX).collect().await;
        let bytes: Vec<u8> = pieces.into_iter().flat_map(|piece| piece.unwrap().to_vec()).collect();
        Ok((String::from_utf8(bytes).unwrap(), reader.head.etag))
    }

    /// Reads a key and returns `None` if it is absent. Panics on any other error.
    pub(crate) async fn text(&self, via: u8, name: &str) -> Option<String> {
        match self.get(via, name).await {
            Ok((text, _)) => Some(text),
            Err(CatalogError::NoSuchKey) => None,
            Err(error) => panic!("'{name}' via {via}: {error}"),
        }
    }

    /// Asserts that a request fails with `Unavailable` within `REQUEST_TIME_MAX`.
    pub(crate) fn assert_unavailable<'a, T>(
        &'a self,
        response: impl Future<Output = Result<T, CatalogError>> + 'a,
    ) -> LocalBoxFuture<'a, ()> {
        let asserted = async move {
            let time = self.cluster.world().time();
            let started = time.elapsed();
            match response.await {
                Err(CatalogError::Unavailable { .. }) => {}
                Err(error) => {
                    panic!("a minority returned an error other than Unavailable: {error}")
                }
                Ok(_) => panic!("a minority served the request"),
            }
            let elapsed = time.elapsed() - started;
            assert!(elapsed < REQUEST_TIME_MAX, "{elapsed:?}");
        };
        asserted.boxed_local()
    }
}

/// Runs `test` with three nodes and a bucket at `level`.
pub(crate) fn with_cluster<F: Future<Output = ()>>(
    seed: u64,
    level: Level,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    with_cluster_of(3, seed, level, test);
}

/// Runs `test` with `nodes` nodes and a bucket at `level`.
pub(crate) fn with_cluster_of<F: Future<Output = ()>>(
    nodes: u8,
    seed: u64,
    level: Level,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    let (interval, purge_lag) = (Duration::from_secs(10), Duration::from_secs(60));
    let repair = RepairSettings { interval, purge_lag };
    let options = ClusterOptions { nodes, repair, ..ClusterOptions::default() };
    with_options(options, seed, level, test);
}

/// Runs `test` with a cluster that has `options`, and a bucket at `level`.
pub(crate) fn with_options<F: Future<Output = ()>>(
    options: ClusterOptions,
    seed: u64,
    level: Level,
    test: impl FnOnce(Arc<TestCluster>) -> F,
) {
    let run = async move {
        let harness = Arc::new(TestCluster::new(options, seed, level).await);
        let cluster = Arc::clone(&harness.cluster);
        test(harness).await;
        cluster.world().shut_down();
        assert_eq!(cluster.world().panics(), Vec::<String>::new());
        assert_eq!(cluster.failures(), Vec::<String>::new());
        cluster.clear();
    };
    simulate(Box::pin(run)).unwrap();
}
