//! Tests of servers that run one node per disk and use the automatic erasure code.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::{join, join_all};
use quorate_base::types::{Code, Key};
use quorate_catalog::{CatalogError, CatalogLimits, NewObject, PackSettings, WriteCondition};
use quorate_cluster::membership::DiskSize;
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Speed, Volume};
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_topology::{DangerPolicy, HealingSettings, StageRequest, StagedChange};

use super::{BUCKET, DELAY, TestCluster, id, key};

/// The size of one stripe of 8+4.
const LARGE: usize = 2 << 20;
const SMALL: usize = 20_000;

/// A cluster and its acknowledged objects, with their sizes.
struct Servers {
    harness: TestCluster,
    written: RefCell<Vec<(Key, usize)>>,
    next_key: Cell<u32>,
    /// The node that serves the requests.
    gateway: Cell<u8>,
}

fn content(key: &Key, size: usize) -> Vec<u8> {
    let mut content = key.as_str().as_bytes().repeat(size.div_ceil(key.as_str().len()));
    content.truncate(size);
    content
}

/// Runs `test` with one disk for each letter of `names`. The first `nodes` disks are members.
fn with_servers(names: &str, nodes: u8, test: impl AsyncFnOnce(&Servers)) {
    with_code(names, (nodes, None), test);
}

/// Works like [`with_servers`], but can configure a code.
fn with_code(names: &str, (nodes, code): (u8, Option<Code>), test: impl AsyncFnOnce(&Servers)) {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ClusterOptions {
            nodes,
            spares: names.len() as u8 - nodes,
            partitions: 8,
            code,
            limits: CatalogLimits::default(),
            upkeep: <_>::default(),
            ..ClusterOptions::default()
        };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        for (number, name) in (1..).zip(names.chars()) {
            cluster.set_server(id(number), &name.to_string());
        }
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let harness = TestCluster { cluster: Arc::clone(&cluster) };
        harness.sleep(5).await;
        harness.create_bucket(BUCKET, 3).await;
        let (written, next_key) = <_>::default();
        let servers = Servers { harness, written, next_key, gateway: Cell::new(1) };
        servers.put(LARGE).await.unwrap();
        servers.harness.sleep(10).await;
        servers.until_healthy("the start").await;
        Box::pin(test(&servers)).await;
        world.shut_down();
        assert_eq!((world.panics(), cluster.failures()), (Vec::new(), Vec::new()));
        cluster.clear();
    }))
    .unwrap();
}

impl Servers {
    fn node(&self) -> Arc<Node> {
        self.harness.node(self.gateway.get())
    }

    fn now(&self) -> Duration {
        self.harness.cluster.world().time().elapsed()
    }

    fn enable_healing(&self) {
        let delay = Duration::from_secs(DELAY);
        let settings = HealingSettings { out_after: delay, in_after: delay };
        self.harness.cluster.configure_healing(settings);
    }

    async fn put(&self, size: usize) -> Result<(), CatalogError> {
        self.put_as(key(self.next_key.replace(self.next_key.get() + 1)), size).await
    }

    async fn put_as(&self, key: Key, size: usize) -> Result<(), CatalogError> {
        let (node, mut body) = (self.node(), ReadyBody::new(content(&key, size)));
        let bucket = node.registry().bucket(BUCKET).unwrap();
        let (object, always) = (NewObject::default(), WriteCondition::Always);
        node.catalog.put_object(&bucket, key.clone(), object, always, &mut body).await?;
        self.written.borrow_mut().push((key, size));
        Ok(())
    }

    async fn verify(&self, key: &Key, size: usize) {
        let node = self.node();
        let bucket = node.registry().bucket(BUCKET).unwrap();
        let reader = node.catalog.get_object(&bucket, key, None).await.unwrap();
        let chunks: Vec<_> = reader.read(0..u64::MAX).try_collect().await.unwrap();
        assert!(chunks.concat() == content(key, size), "{key} has changed");
    }

    /// Checks that writes succeed, and that all acknowledged objects are intact.
    async fn assert_serving(&self) {
        for size in [100, SMALL, LARGE] {
            self.put(size).await.unwrap();
        }
        let written = self.written.borrow().clone();
        for (key, size) in written {
            self.verify(&key, size).await;
        }
    }

    /// Runs `action` while a client writes. No write may fail.
    async fn under_load(&self, action: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let client = async {
            for size in [100, SMALL].into_iter().cycle().take_while(|_| !is_done.get()) {
                self.put(size).await.unwrap();
                self.harness.sleep(2).await;
            }
        };
        let action = async {
            action.await;
            is_done.set(true);
        };
        join(Box::pin(client), Box::pin(action)).await;
    }

    /// Waits until no plan runs and the status has no finding.
    async fn until_healthy(&self, after: &str) {
        for attempt in 0.. {
            self.harness.sleep(5).await;
            let findings = self.node().status(Level::Strong).await.health.findings;
            if findings.is_empty() && !self.harness.is_moving() {
                break;
            }
            assert!(attempt < 180, "unhealthy after {after}: {findings:?}");
        }
        println!(
            "{:?}: healthy after {after}, layout {}",
            self.now(),
            self.harness.layout().version()
        );
    }

    async fn add(&self, numbers: std::ops::RangeInclusive<u8>) {
        for number in numbers.clone() {
            self.harness.start(number).await;
        }
        self.harness.sleep(5).await;
        let changes = numbers.map(|number| StagedChange::Add { node: id(number).to_string() });
        self.harness.stage(changes.collect()).await;
        self.harness.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();
        self.until_healthy("growth").await;
    }

    /// Waits until all large objects and the `packed` ones are stored in `code`.
    async fn until_coded(&self, packed: &[Key], code: &str) {
        let (node, bucket, deadline) =
            (self.node(), self.harness.bucket(), self.now() + Duration::from_secs(600));
        let mut objects = self.written.borrow().clone();
        objects.retain(|(key, size)| *size == LARGE || packed.contains(key));
        while let Some((key, _)) = objects.last() {
            let body = Box::pin(node.catalog.body_placement(&bucket, key)).await.unwrap();
            let found = body.extents[0].extent.code;
            if found == code.parse::<Code>().ok() {
                objects.pop();
                continue;
            }
            assert!(self.now() < deadline, "{key} is stored as {found:?} instead of {code}");
            self.harness.sleep(5).await;
        }
    }

    /// Runs `request` in 16 clients for `seconds`, and prints the throughput and the latency.
    async fn measure(&self, name: &str, seconds: f64, request: impl AsyncFn(usize)) {
        let (start, times) = (self.now(), RefCell::new(Vec::new()));
        let client = async |number: usize| {
            while (self.now() - start).as_secs_f64() < seconds {
                let (sent, count) = (self.now(), times.borrow().len());
                request(number + count).await;
                times.borrow_mut().push(self.now() - sent);
            }
        };
        join_all((0..16).map(|number| Box::pin(client(number)))).await;
        let mut times = times.take();
        times.sort_unstable();
        let rate = times.len() as f64 / (self.now() - start).as_secs_f64();
        let [median, p99] = [50, 99].map(|percent| times[times.len() * percent / 100]);
        println!("{name}: {rate:.0} requests/s, median {median:?}, p99 {p99:?}");
        let codes = self.harness.health_codes().await;
        assert!(!codes.iter().any(|it| it.starts_with("DISK_")), "{name}: {codes:?}");
    }
}

#[test]
fn server_replaces_each_disk_grows_to_three_servers_and_loses_one() {
    with_servers("aaaaabbbbcccc", 4, async |servers| {
        let (harness, packed) = (&servers.harness, keys_of_one_shard(8));
        for key in &packed {
            servers.put_as(key.clone(), 500_000).await.unwrap();
        }
        for number in 1..=4 {
            harness
                .node(number)
                .start_packing(PackSettings { age: Duration::ZERO, ..<_>::default() });
        }
        servers.until_coded(&packed, "2+2").await;

        for number in 1..=4 {
            servers.gateway.set(number % 4 + 1);
            let replacement = async {
                harness.cluster.wipe(id(number)).unwrap();
                harness.sleep(10).await;
                servers.assert_serving().await;
                harness.start(number).await;
                servers.until_healthy("a replacement").await;
            };
            servers.under_load(Box::pin(replacement)).await;
        }
        servers.until_coded(&packed, "2+2").await;
        servers.under_load(Box::pin(servers.add(5..=5))).await;
        // The code 3+2 saves too little for a rewrite.
        servers.until_coded(&packed, "2+2").await;
        servers.assert_serving().await;
        servers.under_load(Box::pin(servers.add(6..=13))).await;
        servers.until_coded(&packed, "8+4").await;
        harness.until("nine members vote", || harness.layout().voters().nodes.len() == 9).await;
        servers.until_healthy("the re-encoding").await;
        let layout = harness.layout();
        for shard in quorate_registry::shards(&servers.node().registry().bucket(BUCKET).unwrap()) {
            let ranges = &layout.ranges_of_shard(&shard).unwrap().ranges;
            assert!(ranges.iter().all(|it| it.replica_nodes().len() == 9));
        }

        servers.gateway.set(6);
        (1..=5).for_each(|number| harness.cluster.crash(id(number)));
        harness.sleep(15).await;

        servers.assert_serving().await;
        // A change to the layout needs a majority of the voters.
        let period = Duration::from_secs(60);
        servers.node().topology.set_maintenance(&id(1).to_string(), period).await.unwrap();
    });
}

#[test]
fn three_servers_serve_without_one_and_wait_for_it() {
    with_servers("aabbcc", 6, async |servers| {
        let harness = &servers.harness;
        let layout = harness.layout();
        for partition in layout.all_partitions() {
            let replicas = layout.preference_list(partition).owners(3).to_vec();
            for disks in [1, 3, 5].map(|first| [id(first), id(first + 1)]) {
                let held = replicas.iter().filter(|node| disks.contains(node)).count();
                assert!(2 * held < replicas.len(), "a server is indispensable in {partition}");
            }
        }
        servers.enable_healing();

        (5..=6).for_each(|number| harness.cluster.crash(id(number)));

        harness.assert_held(5, "no_spare_node").await;
        servers.assert_serving().await;
        harness.start(5).await;
        harness.sleep(DELAY / 2).await;
        assert!(!harness.is_out(6), "the disk had no time to start");
        harness.start(6).await;
        servers.until_coded(&[], "4+2").await;
    });
}

#[test]
fn fourth_server_is_marked_out_so_that_another_one_may_fail() {
    with_servers("aabbccdd", 8, async |servers| {
        let harness = &servers.harness;
        servers.assert_serving().await;
        servers.enable_healing();

        harness.cluster.crash(id(7));
        harness.lose(8).await;

        assert!(harness.is_out(7));
        (5..=6).for_each(|number| harness.cluster.crash(id(number)));
        harness.sleep(15).await;
        servers.assert_serving().await;
    });
}

/// A small body has three copies, so a rebuild that skips three sources could miss it.
#[test]
fn disk_that_is_out_lets_no_rebuild_skip_more_sources_than_a_configured_code_has_parity() {
    with_code("aaaaaaaaaaaa", (12, "4+2".parse().ok()), async |servers| {
        let harness = &servers.harness;
        servers.enable_healing();

        harness.lose(12).await;

        assert!(harness.is_out(12) && harness.layout().server_replicas() == Some(9));
        assert_eq!(servers.node().topology.source_rule(&harness.layout()).spare, 2);
    });
}

#[test]
fn existing_member_gains_its_server_through_a_plan() {
    super::with_cluster(3, None, async |harness| {
        for number in [2, 3] {
            harness.cluster.set_server(id(number), "shared");
            harness.start(number).await;
            harness.sleep(10).await;
        }
        let set =
            |number, zone| StagedChange::Set { node: id(number).to_string(), capacity: None, zone };

        harness.change(vec![set(2, None), set(3, None)]).await;

        assert_eq!(harness.layout().storage_servers(), 2);
        harness.stage(vec![set(3, Some(super::Zone::new("other")))]).await;
        let refusal = harness.node(1).topology.commit(DangerPolicy::Accepted).await.unwrap_err();
        assert!(refusal.to_string().contains("different zones"), "{refusal}");
    });
}

#[test]
fn server_with_only_hard_disks_is_usable() {
    with_servers("aaaa", 4, async |servers| {
        let cluster = &servers.harness.cluster;
        (1..=4).for_each(|number| cluster.use_hard_disk(id(number), Duration::from_millis(8)));

        for (size, seconds) in [(4 << 10, 10.0), (64 << 10, 3.0), (LARGE, 1.0)] {
            let put = async |_: usize| servers.put(size).await.unwrap();
            servers.measure(&format!("PUT of {size} bytes"), seconds, put).await;
            let mut objects = servers.written.borrow().clone();
            objects.retain(|it| it.1 == size);
            let get = async |count: usize| {
                (1..=4).for_each(|number| cluster.home_disk(id(number)).unwrap().drop_cache());
                servers.verify(&objects[count * 7 % objects.len()].0, size).await;
            };
            // Inline bodies are read from the metadata store, whose reads have no seeks here.
            if size > SMALL {
                servers.measure(&format!("GET of {size} bytes"), 3.0, get).await;
            }
        }

        servers.until_healthy("the load").await;
        servers.until_coded(&[], "2+2").await;
    });
}

#[test]
fn disk_is_slow_only_in_comparison_with_the_others_of_its_server() {
    with_servers("aaaa", 4, async |servers| {
        let (harness, busy) = (&servers.harness, Speed::Slow(Duration::from_millis(150)));
        let is_reported = async || {
            for count in 0..100_u8 {
                servers.gateway.set(count % 4 + 1);
                servers.put(SMALL).await.unwrap();
                harness.sleep(1).await;
                (1..=4).for_each(|it| harness.cluster.home_disk(id(it)).unwrap().drop_cache());
                servers.verify(&key(servers.next_key.get() - 1), SMALL).await;
            }
            println!(
                "{:?}",
                [1, 2, 3, 4].map(|it| harness.node(it).blobs.reader().disk_latencies())
            );
            harness.health_codes().await.iter().any(|it| it == "DISK_SLOW")
        };

        (1..=4).for_each(|it| harness.cluster.set_speed(id(it), Volume::Segments, busy));
        assert!(!is_reported().await, "equally busy disks are reported");
        (2..=4).for_each(|it| harness.cluster.set_speed(id(it), Volume::Segments, Speed::Normal));
        assert!(is_reported().await, "the only slow disk is not reported");
    });
}

#[test]
fn plan_compares_the_stored_bytes_with_the_sizes_of_the_disks() {
    with_servers("aaaaa", 5, async |servers| {
        let (harness, used) = (&servers.harness, 1_u64 << 44);
        let request =
            StageRequest { wishes: vec![StagedChange::Remove { node: id(5).to_string() }] };
        let preview = || servers.node().topology.preview_with(&harness.layout(), &request).unwrap();
        let overflows = |bytes: u64| {
            for number in 1..=5 {
                let node = harness.node(number);
                let size =
                    format!(r#"{{"bytes":{bytes},"file_system":{number},"is_capacity":true}}"#);
                node.membership.gossip().publish(DiskSize::FACT, size);
                node.membership.gossip().publish("used", used.to_string());
            }
            preview().report.dangers.iter().any(|it| it.starts_with("the cluster stores"))
        };

        harness.until("full disks are a danger", || overflows(used)).await;
        for _ in 0..20 {
            overflows(4 * used);
            harness.sleep(1).await;
        }

        assert!(!overflows(4 * used), "{:?}", preview());
        assert_eq!(preview().outlook.unwrap().before.requests.nodes, 2);
    });
}
