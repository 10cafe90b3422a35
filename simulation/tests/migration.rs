//! A migration under clients' writes and crashes. A twin of the source, which receives the same writes,
//! is the model. `MIGRATION_SEEDS=FIRST..END` selects other seeds.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use quorate_node::config::Config;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::sites::{ACCESS_KEY, Deployment, REGION, SECRET_KEY, Site};
use quorate_simulation::world::{WorldOptions, simulate};

use crate::backups::workload::{
    BUCKETS, Bucket, Item, VERSIONED, create_bucket, observe, setting, versions, work,
};

const PATIENCE: Duration = Duration::from_secs(600);

struct Run<'a> {
    seed: Seed,
    deployment: &'a Deployment,
    source: &'a Site,
    twin: &'a Site,
    destination: &'a Site,
}

/// Returns the listing without the version IDs, which differ between clusters. It copies no key.
async fn listing(site: &Site, bucket: Bucket) -> Vec<(String, bool)> {
    let listed = versions(&site.client(0), bucket.name).await;
    listed.into_iter().map(|it| (it.key, it.id == "null")).collect()
}

/// Reads every version, in the order of the listing.
async fn history(site: &Site, bucket: Bucket) -> Vec<Item> {
    let state = observe(site, bucket.name, bucket).await;
    let listed = versions(&site.client(0), bucket.name).await;
    listed.iter().map(|it| state[&format!("{} {}", it.key, it.id)].clone()).collect()
}

impl Run<'_> {
    async fn sleep(&self, millis: u64) {
        self.deployment.time.sleep(Duration::from_millis(millis)).await;
    }

    async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let (client, path) = (self.destination.client(0), format!("/v1/migration{path}"));
        let body = if method == Method::GET { String::new() } else { body.to_string() };
        let response = client.admin((method, &path), &body).await.unwrap();
        assert!(response.status.is_success(), "{path}, {:?}: {:?}", self.seed, response.body);
        serde_json::from_slice(&response.body).unwrap()
    }

    async fn await_state(&self, state: &str) {
        let mut status = Value::Null;
        for _ in 0..PATIENCE.as_secs() {
            status = self.call(Method::GET, "", Value::Null).await;
            if status["migration"]["state"] == state {
                return;
            }
            self.sleep(1_000).await;
        }
        panic!("{:?} is not {state}: {status:#}", self.seed);
    }

    async fn fill(&self, site: &Site) {
        for bucket in BUCKETS {
            create_bucket(site, bucket).await;
            work(site, bucket, self.seed.of("old"), 30).await;
        }
        if self.seed.of("suspends").between(0, 9) < 5 {
            let request = setting("versioning", VERSIONED.replace("Enabled", "Suspended"));
            site.client(0).s3_ok(BUCKETS[0].name, request).await.unwrap();
            work(site, BUCKETS[0], self.seed.of("suspended"), 8).await;
        }
    }

    async fn start(&self, bandwidth: u64) {
        let request = json!({
            "url": format!("https://{}", self.source.hosts()[0]),
            "access_key_id": ACCESS_KEY,
            "secret_access_key": SECRET_KEY,
            "region": REGION,
            "bandwidth": bandwidth,
            "accept": ["entries"],
        });
        let plan = self.call(Method::POST, "", request).await;
        assert_eq!(plan["started"], true, "{plan:#}");
    }

    async fn crash(&self, seed: Seed) {
        self.sleep(seed.between(0, 1_500)).await;
        self.destination.kill();
        self.destination.start();
        self.destination.cluster.all_up(PATIENCE).await.unwrap();
        self.sleep(3_000).await;
    }

    async fn run(&self) {
        for site in [self.source, self.twin, self.destination] {
            site.create_key(ACCESS_KEY).await.unwrap();
        }
        self.fill(self.source).await;
        self.fill(self.twin).await;
        self.sleep(2_000).await;
        let before = observe(self.source, BUCKETS[1].name, BUCKETS[1]).await;

        self.start(self.seed.of("bandwidth").between(1, 20_000)).await;
        for round in 0..6 {
            for bucket in BUCKETS {
                for site in [self.twin, self.destination] {
                    work(site, bucket, self.seed.of("new").with(round), 3).await;
                }
                let expected = listing(self.twin, bucket).await;
                assert_eq!(listing(self.destination, bucket).await, expected, "{:?}", self.seed);
            }
            if round % 2 == 1 {
                self.crash(self.seed.of("crash").with(round)).await;
            }
        }
        self.start(0).await;
        self.await_state("ready").await;
        self.call(Method::POST, "/compare", json!({})).await;
        self.await_state("ready").await;
        self.call(Method::POST, "/finish", json!({})).await;
        self.crash(self.seed.of("finish")).await;
        self.await_state("finished").await;

        assert_eq!(observe(self.source, BUCKETS[1].name, BUCKETS[1]).await, before);
        self.source.kill();
        for bucket in BUCKETS {
            let expected = history(self.twin, bucket).await;
            assert_eq!(history(self.destination, bucket).await, expected, "{:?}", self.seed);
        }
    }
}

fn run(seed: Seed) {
    simulate(Box::pin(async {
        let one = ClusterOptions { nodes: 1, partitions: 8, ..ClusterOptions::default() };
        let new = ClusterOptions { nodes: if seed.0.is_multiple_of(2) { 3 } else { 1 }, ..one };
        let clusters = [("source", one), ("twin", one), ("destination", new)];
        let world =
            WorldOptions { blocking_max: Duration::from_millis(4), ..WorldOptions::default() };
        let deployment =
            Deployment::start(seed, &clusters, (&Config::default(), world)).await.unwrap();
        let [source, twin, destination] = [0, 1, 2].map(|it| &deployment.clusters[it]);
        Box::pin(Run { seed, deployment: &deployment, source, twin, destination }.run()).await;
        assert_eq!(deployment.shut_down(), Vec::<String>::new());
    }))
    .unwrap();
}

#[test]
fn clients_cannot_tell_a_migrated_bucket_from_its_twin() {
    let seeds = std::env::var("MIGRATION_SEEDS").unwrap_or_else(|_| "1..5".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    (first.parse().unwrap()..end.parse().unwrap()).for_each(|it| run(Seed(it)));
}
