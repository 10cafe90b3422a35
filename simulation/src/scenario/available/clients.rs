//! The clients of the scenario. Each bucket has several, which share one object, value and counter.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::FutureExt;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use quorate_base::types::NodeId;
use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use crate::entropy::Seed;
use crate::faults::pick;
use crate::scenario::sites::workload::upload;
use crate::sites::{Client, Site};

/// The levels, which are also the names of their buckets.
const LEVELS: [&str; 4] = ["strong", "strict", "quorum", "eventual"];
const CLIENTS_PER_BUCKET: u64 = 3;
/// The sizes of an inline, an attached and a streamed body.
const SIZES: [usize; 3] = [100, 3_000, 20_000];
/// The size of an object that is erasure-coded, which widens its bucket.
const LARGE: usize = 1_200_000;

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// Writes, reads, copies and deletes an object that no other client uses.
    OwnObject,
    Upload,
    List,
    PutShared,
    GetShared,
    PutValue,
    GetValue,
    Increment,
    Scan,
    /// Creates a bucket, and then configures, fills and lists it.
    NewBucket,
}

const OPERATIONS: [Operation; 9] = [
    Operation::OwnObject,
    Operation::Upload,
    Operation::List,
    Operation::PutShared,
    Operation::GetShared,
    Operation::PutValue,
    Operation::GetValue,
    Operation::Increment,
    Operation::Scan,
];

const RACE: [Operation; 2] = [Operation::PutShared, Operation::GetShared];

/// The clients and their observations.
pub(super) struct Clients<'a> {
    site: &'a Site,
    is_stopping: Cell<bool>,
    started: Cell<u64>,
    /// The acknowledged increments in each bucket.
    increments: [Cell<u64>; LEVELS.len()],
    /// The latest fault, for messages.
    pub(super) fault: RefCell<String>,
    pub(super) succeeded: Cell<u64>,
    pub(super) violations: RefCell<Vec<String>>,
}

fn put(key: &str, size: usize) -> S3Request {
    S3Request::new(Method::PUT, key).bytes(vec![b'x'; size])
}

/// Requires a success.
fn check(response: anyhow::Result<HttpResponse>) -> anyhow::Result<()> {
    let HttpResponse { status, body, .. } = response?;
    ensure!(status.is_success(), "{status}: {body:?}");
    Ok(())
}

/// Works like [`check`], but a read at `eventual` may also miss the write.
fn check_read(response: anyhow::Result<HttpResponse>, level: &str) -> anyhow::Result<()> {
    let is_miss = response.as_ref().is_ok_and(|it| it.status == StatusCode::NOT_FOUND);
    if is_miss && level == "eventual" { Ok(()) } else { check(response) }
}

impl<'a> Clients<'a> {
    /// Creates the buckets with their shared keys.
    pub(super) async fn prepare(site: &'a Site) -> anyhow::Result<Self> {
        let (client, time) = (site.client(0), site.cluster.world().time());
        time.sleep(Duration::from_secs(3)).await;
        for level in LEVELS {
            let create = S3Request::bucket(Method::PUT).header("x-quorate-level", level);
            if level == "strong" {
                check(client.kv((Method::PUT, "strong?kv=strong"), &[], "").await)?;
            } else {
                client.s3_ok(level, create.header("x-quorate-kv", "siblings")).await?;
            }
            client.s3_ok(level, put("shared", 1)).await?;
            check(client.kv((Method::PUT, &format!("{level}/value")), &[], "0").await)?;
        }
        time.sleep(Duration::from_secs(10)).await;
        let (is_stopping, started, increments, fault, succeeded, violations) = <_>::default();
        Ok(Self { site, is_stopping, started, increments, fault, succeeded, violations })
    }

    pub(super) fn stop(&self) {
        self.is_stopping.set(true);
    }

    /// Sends requests through `gateways` until [`Clients::stop`], and waits for the last responses.
    pub(super) async fn run(&self, gateways: &[NodeId], seed: Seed) {
        self.is_stopping.set(false);
        let time = self.site.cluster.world().time();
        let repeat = async |seed: Seed, bucket, operations: &[Operation], pause_max| {
            for seed in (0..).map(|turn| seed.with(turn)).take_while(|_| !self.is_stopping.get()) {
                let client = self.site.client_of(pick(seed.of("gateway"), gateways));
                Box::pin(self.perform(&client, bucket, pick(seed.of("kind"), operations))).await;
                time.sleep(Duration::from_millis(seed.of("pause").between(0, pause_max))).await;
            }
        };
        let ordinary = (0..CLIENTS_PER_BUCKET * LEVELS.len() as u64).map(|client| {
            repeat(seed.with(client), client as usize % LEVELS.len(), &OPERATIONS, 300)
                .boxed_local()
        });
        let creator = repeat(seed.of("creator"), 0, &[Operation::NewBucket], 3_000).boxed_local();
        // Races that have just begun are the hardest, so only some runs have constant ones.
        let racers = (0..seed.of("racers").between(0, 4))
            .map(|client| repeat(seed.of("racer").with(client), 0, &RACE, 100).boxed_local());
        join_all(ordinary.chain(racers).chain([creator])).await;
    }

    async fn perform(&self, client: &Client, bucket: usize, operation: Operation) {
        let time = self.site.cluster.world().time();
        let (started, number) = (time.elapsed(), self.started.replace(self.started.get() + 1));
        match Box::pin(self.send(client, bucket, operation, number)).await {
            Ok(()) => self.succeeded.update(|count| count + 1),
            Err(error) => self.violations.borrow_mut().push(format!(
                "I17: {operation:?} at {} through {} failed from {started:?} to {:?} ({}): {error:#}",
                LEVELS[bucket],
                client.host,
                time.elapsed(),
                self.fault.borrow()
            )),
        }
    }

    async fn send(
        &self,
        client: &Client,
        bucket: usize,
        operation: Operation,
        number: u64,
    ) -> anyhow::Result<()> {
        let (level, size) = (LEVELS[bucket], SIZES[number as usize % SIZES.len()]);
        let key = format!("key-{number}");
        let s3 = async |request| check(client.s3(level, request).await);
        let read = async |request| check_read(client.s3(level, request).await, level);
        let kv = async |method, path: &str, body: &str| {
            let path = format!("{level}{path}");
            client.kv((method, &path), &[("x-quorate-level", level)], body).await
        };
        match operation {
            Operation::OwnObject => {
                s3(put(&key, size)).await.context("PUT")?;
                read(S3Request::new(Method::GET, &key)).await.context("GET")?;
                let copy = S3Request::new(Method::PUT, &format!("{key}-copy"));
                read(copy.header("x-amz-copy-source", format!("{level}/{key}")))
                    .await
                    .context("copy")?;
                s3(S3Request::new(Method::DELETE, &key)).await.context("DELETE")
            }
            Operation::Upload => {
                let create = S3Request::new(Method::POST, &key);
                check(upload(client, (level, &key), create, "x".repeat(size)).await)
            }
            Operation::List => s3(S3Request::bucket(Method::GET).query("prefix", "s")).await,
            Operation::PutShared => s3(put("shared", size)).await,
            Operation::GetShared => read(S3Request::new(Method::GET, "shared")).await,
            Operation::PutValue => check(kv(Method::PUT, "/value?resolve=lww", &key).await),
            Operation::GetValue => {
                check_read(kv(Method::GET, "/value?resolve=lww", "").await, level)
            }
            Operation::Increment => {
                check(kv(Method::POST, "/counter", r#"{"increment": 1}"#).await)?;
                self.increments[bucket].update(|count| count + 1);
                Ok(())
            }
            Operation::Scan => check(kv(Method::GET, "", "").await),
            Operation::NewBucket => use_new_bucket(client, &format!("new-{number}")).await,
        }
    }

    /// Checks that each counter equals its acknowledged increments, unless some have failed.
    pub(super) async fn audit(&self) {
        if !self.violations.borrow().is_empty() {
            return;
        }
        for (level, increments) in LEVELS.into_iter().zip(&self.increments) {
            let read_level = if level == "strong" { level } else { "all" };
            let path = format!("{level}/counter?level={read_level}");
            let response = self.site.client(0).kv((Method::GET, &path), &[], "").await;
            let body = response.map(|it| it.body).unwrap_or_default();
            let counter: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            if counter["value"].as_u64().unwrap_or(0) != increments.get() {
                let violation = format!("I2: {path} is {body:?} after {increments:?} increments");
                self.violations.borrow_mut().push(violation);
            }
        }
    }
}

async fn use_new_bucket(client: &Client, bucket: &str) -> anyhow::Result<()> {
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    let steps = [
        ("creation", S3Request::bucket(Method::PUT)),
        ("PUT", put("large", LARGE)),
        ("tagging", S3Request::bucket(Method::PUT).query("tagging", "").bytes(tags)),
        ("listing", S3Request::bucket(Method::GET)),
        ("GET", S3Request::new(Method::GET, "large")),
        ("second listing", S3Request::bucket(Method::GET)),
    ];
    for (step, request) in steps {
        client.s3_ok(bucket, request).await.context(step)?;
    }
    Ok(())
}
