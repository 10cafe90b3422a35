//! A cluster with slow fsyncs under closed-loop writers, in which every backlog must level off (I19).
//! The backlogs are counted in the simulated stores, and compared with what the nodes report.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use http::Method;
use quorate_base::env::Backlog;
use quorate_base::types::{ByteCount, Key, NodeId};
use quorate_catalog::CatalogLimits;
use quorate_cluster::tables::{LocalRow, RepairSettings};
use quorate_maintenance::GcSettings;
use quorate_network::client::s3::S3Request;
use quorate_node::config::Config;
use quorate_registry::Target;
use quorate_registry::settings::lifecycle::{Expiration, LifecycleRule};
use quorate_registry::settings::{SettingsChange, StorageClass};
use quorate_simulation::cluster::{ClusterOptions, Speed, Volume};
use quorate_simulation::disk::SimDisk;
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::sites::{Client, Deployment, WEBHOOK};
use quorate_simulation::world::{WorldOptions, simulate};
use quorate_store::Family;

use super::options;

const NODES: u8 = 3;
const WRITERS: usize = 24;
const FSYNC: Duration = Duration::from_millis(200);
const BODY_BYTES: usize = 16 << 10;
/// The time between two samples. It shares no factor with the periods of the workers.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1_700);

/// The requests that one writer repeats, each time with a new key.
#[derive(Clone, Copy)]
enum Load {
    /// Writes, overwrites and deletes a replicated object.
    Churn,
    /// Writes an object to be packed, and deletes every other one later, which makes packs sparse.
    Packed,
    /// Writes an object that a lifecycle rule expires, and a value with a TTL.
    Expiring,
    /// Writes an object whose event goes to a webhook.
    Subscribed,
}

/// The loads of eight consecutive writers.
const LOADS: [Load; 8] = [
    Load::Churn,
    Load::Churn,
    Load::Churn,
    Load::Packed,
    Load::Packed,
    Load::Packed,
    Load::Expiring,
    Load::Subscribed,
];

/// A figure that is summed over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Figure {
    Stored(Backlog),
    Reported(Backlog),
    PackNotes,
    LiveBytes,
    /// The objects and values that will expire, whether or not a worker has scheduled them.
    Expiring,
    /// The requests since the previous sample.
    Requests,
    DelayMillis,
}

/// The highest mean of each figure, which is about twice its level when the workers keep up.
const CEILINGS: [(Figure, u64); 7] = [
    (Figure::Stored(Backlog::Garbage), 1_500),
    (Figure::Stored(Backlog::Tombstones), 8_000),
    (Figure::Stored(Backlog::Packing), 600),
    (Figure::Stored(Backlog::Lifecycle), 150),
    (Figure::Stored(Backlog::Outbox), 60),
    (Figure::PackNotes, 2_400),
    (Figure::Expiring, 500),
];

type Sample = BTreeMap<Figure, u64>;

struct Run {
    deployment: Deployment,
    /// The keys of packed objects. They share a shard, so that one node must pack them all.
    packed_keys: Vec<Key>,
    next_packed: Cell<usize>,
    requests: Cell<u64>,
    is_over: Cell<bool>,
}

impl Run {
    async fn start() -> Self {
        let seconds = Duration::from_secs;
        let (grace, lifecycle_day) = (seconds(4), seconds(8));
        let options = ClusterOptions {
            nodes: NODES,
            code: "2+1".parse().ok(),
            limits: CatalogLimits { inline_max: ByteCount(512), ..<_>::default() },
            repair: RepairSettings { interval: seconds(5), purge_lag: seconds(10) },
            collection: GcSettings {
                read_grace: grace,
                read_grace_min: grace,
                lifecycle_day,
                ..<_>::default()
            },
            ..options()
        };
        let mut config = Config::default();
        config.packing.age = seconds(1);
        let (clusters, settings) = ([("busy", options)], (&config, WorldOptions::default()));
        let deployment = Box::pin(Deployment::start(Seed(1), &clusters, settings)).await.unwrap();
        Box::pin(deployment.join(1)).await.unwrap();
        let (next_packed, requests, is_over) = <_>::default();
        Self { deployment, packed_keys: keys_of_one_shard(5_000), next_packed, requests, is_over }
    }

    async fn create_buckets(&self) {
        let site = &self.deployment.clusters[0];
        let (node, client) = (site.node().unwrap(), site.client(0));
        for bucket in ["churn", "packed", "expiring", "subscribed"] {
            self.send(&client, bucket, S3Request::bucket(Method::PUT)).await;
        }
        self.put_value(&client, "values?kv=strong", &[]).await;
        let expiration = Some(Expiration::Days(1));
        let rule = LifecycleRule { enabled: true, expiration, ..<_>::default() };
        let change = SettingsChange::Lifecycle(vec![rule], <_>::default());
        let bucket = node.registry().bucket("expiring").unwrap();
        node.registry().change_settings(&bucket, change).await.unwrap();
        let target =
            Target::new("hook", format!("https://{WEBHOOK}/").parse().unwrap()).open_to_all();
        let rules = format!(
            "<NotificationConfiguration><QueueConfiguration><Queue>{}</Queue>\
             <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>",
            node.registry().add_target(target).await.unwrap().arn()
        );
        let request = S3Request::bucket(Method::PUT).query("notification", "").bytes(rules);
        self.send(&client, "subscribed", request).await;
        self.deployment.time.sleep(Duration::from_secs(5)).await;
    }

    async fn send(&self, client: &Client, bucket: &str, request: S3Request) {
        let response = Box::pin(client.s3_ok(bucket, request)).await;
        response.unwrap_or_else(|error| panic!("a request to {bucket} failed: {error}"));
        self.requests.update(|it| it + 1);
    }

    async fn put_value(&self, client: &Client, path: &str, headers: &[(&str, &str)]) {
        let response = Box::pin(client.kv((Method::PUT, path), headers, "")).await.unwrap();
        assert!(response.status.is_success(), "{}: {:?}", response.status, response.body);
        self.requests.update(|it| it + 1);
    }

    async fn write(&self, client: &Client, load: Load, key: &str) {
        let put = |key: &str, bytes: usize| S3Request::new(Method::PUT, key).bytes(vec![7; bytes]);
        match load {
            Load::Churn => {
                for _ in 0..2 {
                    let put = put(key, BODY_BYTES / 4)
                        .header("x-amz-storage-class", "REDUCED_REDUNDANCY");
                    self.send(client, "churn", put).await;
                }
                self.send(client, "churn", S3Request::new(Method::DELETE, key)).await;
            }
            Load::Packed => {
                let number = self.next_packed.replace(self.next_packed.get() + 1);
                self.send(client, "packed", put(self.packed_keys[number].as_str(), BODY_BYTES))
                    .await;
                if let Some(old) = number.checked_sub(100).filter(|it| it.is_multiple_of(2)) {
                    let delete = S3Request::new(Method::DELETE, self.packed_keys[old].as_str());
                    self.send(client, "packed", delete).await;
                }
            }
            Load::Expiring => {
                self.send(client, "expiring", put(key, 10)).await;
                self.put_value(client, &format!("values/{key}"), &[("x-quorate-ttl", "2")]).await;
            }
            Load::Subscribed => self.send(client, "subscribed", put(key, 10)).await,
        }
    }

    async fn run_writer(&self, writer: usize) {
        let client = self.deployment.clusters[0].client(writer as u64);
        for number in (0_u32..).take_while(|_| !self.is_over.get()) {
            self.write(&client, LOADS[writer % LOADS.len()], &format!("{writer}-{number}")).await;
        }
    }

    fn add_node(&self, id: NodeId, sample: &mut Sample) {
        let cluster = &self.deployment.clusters[0].cluster;
        let (node, now) = (cluster.node(id).unwrap(), self.deployment.clock.wall().0);
        let mut add = |figure: Figure, amount: u64| *sample.entry(figure).or_default() += amount;
        let expiring = node.registry().bucket("expiring").unwrap().id;
        for ((family, key), value) in cluster.rows(id) {
            let figure = match family {
                Family::Unrefs if key.starts_with(&[0xff; 4]) => Figure::PackNotes,
                Family::Unrefs => Figure::Stored(Backlog::Garbage),
                Family::Objects | Family::ExtentRows | Family::Registers
                    if LocalRow::live_record_in(&value).is_none() =>
                {
                    Figure::Stored(Backlog::Tombstones)
                }
                Family::Objects if key[4..].starts_with(expiring.as_bytes()) => Figure::Expiring,
                Family::Registers => Figure::Expiring,
                Family::Local if awaits_packing(&key) => Figure::Stored(Backlog::Packing),
                Family::Local if is_due(&key, now) => Figure::Stored(Backlog::Lifecycle),
                Family::Local if key.starts_with(b"outbox/") => Figure::Stored(Backlog::Outbox),
                _ => continue,
            };
            add(figure, 1);
        }
        let used: u64 = cluster.segment_disks(id).iter().map(SimDisk::used).sum();
        let live = node.blobs.segments().stats().live_bytes;
        add(Figure::Stored(Backlog::Compaction), used.saturating_sub(live));
        add(Figure::LiveBytes, live);
        for status in node.catalog.pacer().backlogs() {
            add(Figure::Reported(status.backlog), status.size);
            add(Figure::DelayMillis, u64::try_from(status.write_delay.as_millis()).unwrap());
        }
    }

    /// Returns the mean of each figure over the next `count` samples.
    async fn observe(&self, count: u64) -> Sample {
        let mut sums = Sample::new();
        for _ in 0..count {
            self.deployment.time.sleep(SAMPLE_INTERVAL).await;
            for node in self.deployment.clusters[0].cluster.founders() {
                self.add_node(node, &mut sums);
            }
        }
        sums.insert(Figure::Requests, self.requests.take());
        sums.values_mut().for_each(|sum| *sum /= count);
        println!("{:?}: {sums:?}", self.deployment.time.elapsed());
        sums
    }
}

/// Returns whether an entry of the job index lists a `STANDARD` body without an erasure code.
fn awaits_packing(key: &[u8]) -> bool {
    key.strip_prefix(b"jobs/body/")
        .is_some_and(|form| form[1..3] == [StorageClass::Standard as u8, 0])
}

/// Returns whether an entry schedules a lifecycle action or an expiry before `now`.
fn is_due(key: &[u8], now: u64) -> bool {
    let rest = key.strip_prefix(b"jobs/due/").or_else(|| key.strip_prefix(b"kv-expiry/"));
    rest.is_some_and(|rest| u64::from_be_bytes(*rest.first_chunk().unwrap()) < now)
}

/// Asserts that the backlogs are level. One that grows from the start is 60% higher in `late`.
fn assert_bounded(early: &Sample, late: &Sample) {
    for (figure, ceiling) in CEILINGS {
        let (before, after) = (early[&figure], late[&figure]);
        let limit = ceiling.min(before + before / 3 + 20);
        assert!(after <= limit, "{figure:?} went from {before} to {after}");
    }
    // Compaction leaves a segment alone until half of it is dead.
    assert!(late[&Figure::Stored(Backlog::Compaction)] < late[&Figure::LiveBytes]);
    assert!(late[&Figure::Requests] >= 100, "the backlogs are level only because writers wait");
}

fn assert_reports_agree(sample: &Sample) {
    // Only the first of three replicas reports packing, lifecycle and the outbox. Expiry reports
    // mostly after it has worked, and compaction reports only the segments that are due.
    for (backlog, percent) in [
        (Backlog::Garbage, 75..=125),
        (Backlog::Tombstones, 75..=125),
        (Backlog::Packing, 18..=45),
        (Backlog::Outbox, 18..=45),
        (Backlog::Lifecycle, 4..=45),
        (Backlog::Compaction, 10..=100),
    ] {
        let stored = sample[&Figure::Stored(backlog)];
        let reported = sample[&Figure::Reported(backlog)];
        assert!(
            percent.contains(&(100 * reported / stored)),
            "{backlog:?}: {reported} of {stored}"
        );
    }
}

fn assert_drained(sample: &Sample) {
    for backlog in [Backlog::Garbage, Backlog::Lifecycle, Backlog::Outbox] {
        assert_eq!(sample.get(&Figure::Stored(backlog)), None, "{backlog:?}");
        assert_eq!(sample.get(&Figure::Reported(backlog)), Some(&0), "{backlog:?}");
    }
    // The bodies that do not fill a stripe remain.
    let unpacked = sample.get(&Figure::Stored(Backlog::Packing)).copied().unwrap_or(0);
    assert_eq!(sample[&Figure::Reported(Backlog::Packing)] * u64::from(NODES), unpacked);
    assert_eq!(sample[&Figure::DelayMillis], 0);
}

#[test]
fn every_backlog_stays_bounded_at_saturation() {
    let test = async {
        let run = Box::pin(Run::start()).await;
        Box::pin(run.create_buckets()).await;
        let (cluster, time) = (&run.deployment.clusters[0].cluster, run.deployment.time);
        for node in cluster.founders() {
            cluster.set_speed(node, Volume::Metadata, Speed::Slow(FSYNC));
        }
        let observer = async {
            // The grace periods and the purge lag must pass before any backlog can be level.
            time.sleep(Duration::from_secs(40)).await;
            run.requests.set(0);
            let (early, late) = (run.observe(20).await, run.observe(20).await);
            assert_bounded(&early, &late);
            assert_reports_agree(&late);
            run.is_over.set(true);
        };
        join(observer, join_all((0..WRITERS).map(|writer| run.run_writer(writer)))).await;
        time.sleep(Duration::from_secs(60)).await;
        assert_drained(&run.observe(1).await);
        assert_eq!(run.deployment.shut_down(), Vec::<String>::new());
    };
    simulate(Box::pin(test)).unwrap();
}
