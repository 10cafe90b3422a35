//! The clients of simulated servers: conditional writers that compete for a few counters, writers of
//! new objects, and a reader of one large object.
//!
//! A counter is an object whose length each successful swap raises by one. It must include every
//! acknowledged swap, and no swap that was rejected.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use http::{Method, StatusCode};
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use super::{BUCKET, Servers};
use crate::coverage::Counts;
use crate::trace::{Digest, Event};

const COUNTERS: usize = 4;
/// The sizes of an inline, a replicated and an erasure-coded body.
const SIZES: [usize; 3] = [100, 20_000, 1_200_000];
const DOWNLOAD_BYTES: usize = 8 << 20;
const SWAP_PAUSE: Duration = Duration::from_millis(80);
const OBJECT_PAUSE: Duration = Duration::from_millis(500);

/// The swaps of one counter.
#[derive(Default)]
struct Swaps {
    acknowledged: Cell<usize>,
    /// The number of swaps that are running or have an unknown outcome.
    undecided: Cell<usize>,
}

/// The clients and their observations.
pub struct Workload<'a> {
    servers: &'a Servers,
    counters: [Swaps; COUNTERS],
    /// The key and the body of each acknowledged object. The first one is the large object.
    objects: RefCell<Vec<(String, Bytes)>>,
    /// The number of requests so far.
    requests: Cell<usize>,
    /// The requests without a definite result.
    pub failures: RefCell<Vec<String>>,
    /// The responses that no fault excuses.
    pub violations: RefCell<Vec<String>>,
    /// The number of requests by outcome.
    pub operations: RefCell<Counts>,
    /// The duration, start and key of the slowest request. A large download takes two seconds.
    pub slowest: RefCell<(Duration, Duration, String)>,
}

fn counter_key(counter: usize) -> String {
    format!("counter-{counter}")
}

impl<'a> Workload<'a> {
    /// Stores the counters and the large object.
    ///
    /// # Errors
    /// Returns an error if a request fails.
    pub async fn prepare(servers: &'a Servers) -> anyhow::Result<Self> {
        let (counters, objects, requests, failures, violations, operations, slowest) =
            <_>::default();
        let workload = Self {
            servers,
            counters,
            objects,
            requests,
            failures,
            violations,
            operations,
            slowest,
        };
        let failed = || format!("the setup failed: {:?}", workload.failures.borrow());
        for key in (0..COUNTERS).map(counter_key) {
            let put = S3Request::new(Method::PUT, &key).bytes("");
            workload.send(&key, put).await.with_context(failed)?;
        }
        workload.put(DOWNLOAD_BYTES).await.with_context(failed)?;
        Ok(workload)
    }

    /// Runs all clients until `faults` has ended, and returns its result.
    pub async fn during<T>(&self, faults: impl Future<Output = T>) -> T {
        let (time, is_over) = (self.servers.cluster.world().time(), &Cell::new(false));
        let swapper = |client: usize| async move {
            while !is_over.get() {
                self.swap(client % COUNTERS).await;
                time.sleep(SWAP_PAUSE).await;
            }
        };
        let writer = async {
            for size in SIZES.into_iter().cycle().take_while(|_| !is_over.get()) {
                self.put(size).await;
                time.sleep(OBJECT_PAUSE).await;
            }
        };
        let reader = async {
            while !is_over.get() {
                self.check_object(0).await;
                time.sleep(SWAP_PAUSE).await;
            }
        };
        let swappers = (0..2 * COUNTERS).map(|client| swapper(client).boxed_local());
        let clients = join_all(swappers.chain([writer.boxed_local(), reader.boxed_local()]));
        join(Box::pin(faults).inspect(|_| is_over.set(true)), clients).await.0
    }

    /// Reads everything that was acknowledged, and returns all failures and violations.
    pub async fn audit(&self) -> Vec<String> {
        for counter in 0..COUNTERS {
            self.read_counter(counter).await;
        }
        let objects = self.objects.borrow().len();
        for index in 0..objects {
            self.check_object(index).await;
        }
        [self.failures.take(), self.violations.take()].concat()
    }

    /// Sends a request to a ready server, if there is one. Returns the response if it is definite.
    async fn send(&self, key: &str, request: S3Request) -> Option<HttpResponse> {
        let (all, world) = (&self.servers.all, self.servers.cluster.world());
        let (turn, started) =
            (self.requests.replace(self.requests.get() + 1), world.time().elapsed());
        let mut candidates = all.iter().cycle().skip(turn % all.len()).take(all.len());
        let server = candidates.find(|server| server.is_ready()).unwrap_or(&all[0]);
        let result = Box::pin(server.client().s3(BUCKET, request)).await;
        let timing = (world.time().elapsed() - started, started, key.to_owned());
        self.slowest.replace(self.slowest.take().max(timing));
        let (outcome, digest) = match &result {
            Ok(it) if it.status == StatusCode::OK => ("succeeded", Digest::of(&it.body)),
            Ok(it) if matches!(it.status.as_u16(), 404 | 409 | 412) => ("rejected", Digest::NONE),
            _ => ("failed", Digest::NONE),
        };
        let event = Event::at(server.nodes[0], "request", turn as u64, outcome);
        world.trace().record(Event { digest, ..event });
        *self.operations.borrow_mut().entry(outcome).or_default() += 1;
        if outcome != "failed" {
            return result.ok();
        }
        let cause = result.map(|response| (response.status, response.body));
        let cause = cause.map_err(|error| format!("{error:#}"));
        self.failures.borrow_mut().push(format!("{key} at {started:?}: {cause:?}"));
        None
    }

    async fn read_counter(&self, counter: usize) -> Option<HttpResponse> {
        let (key, swaps) = (counter_key(counter), &self.counters[counter]);
        let least = swaps.acknowledged.get();
        let response = self.send(&key, S3Request::new(Method::GET, &key)).await?;
        let (value, most) = (response.body.len(), swaps.acknowledged.get() + swaps.undecided.get());
        if response.status != StatusCode::OK || !(least..=most).contains(&value) {
            let violation =
                format!("{key} is {value} ({}), not {least} to {most}", response.status);
            self.violations.borrow_mut().push(violation);
            return None;
        }
        Some(response)
    }

    async fn swap(&self, counter: usize) -> Option<()> {
        let (key, swaps) = (counter_key(counter), &self.counters[counter]);
        let old = self.read_counter(counter).await?;
        let put = S3Request::new(Method::PUT, &key).header("if-match", old.headers.get("etag")?);
        swaps.undecided.update(|count| count + 1);
        let response = self.send(&key, put.bytes(vec![1; old.body.len() + 1])).await?;
        swaps.undecided.update(|count| count - 1);
        swaps.acknowledged.update(|count| count + usize::from(response.status == StatusCode::OK));
        Some(())
    }

    async fn put(&self, size: usize) -> Option<()> {
        let (number, mut body) = (self.requests.get(), vec![0; size]);
        StdRng::seed_from_u64(number as u64).fill_bytes(&mut body);
        let (key, body) = (format!("object-{number}"), Bytes::from(body));
        // The audit reports an unconditional write that was rejected.
        self.send(&key, S3Request::new(Method::PUT, &key).bytes(body.clone())).await?;
        self.objects.borrow_mut().push((key, body));
        Some(())
    }

    async fn check_object(&self, index: usize) {
        let (key, body) = self.objects.borrow()[index].clone();
        let response = self.send(&key, S3Request::new(Method::GET, &key)).await;
        if let Some(response) = response.filter(|response| response.body != body) {
            let violation = format!("{key} is lost or has other bytes ({})", response.status);
            self.violations.borrow_mut().push(violation);
        }
    }
}
