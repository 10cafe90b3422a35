//! The sustained workload, which reads, overwrites, lists, deletes and creates objects, and the
//! verification of the objects that it leaves.
//!
//! # Invariants
//! 1. A new key of the same size follows each deletion, so the live data is constant. Any growth of
//!    the store is therefore garbage.
//! 2. Each object belongs to one worker, and each write has its own content. A stale read is
//!    therefore detected like a corrupt one.
//! 3. A failed request is repeated, because the outcome of a failed write is unknown. Its latency
//!    covers all attempts.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Clock, Monotonic};
use quorate_network::client::{ClientRequest, Condition, target};

use super::client::{BenchClient, Failure, Transferred};
use super::content::{Content, mix};
use super::load::RunResults;
use super::stats::Timeline;
use super::{BenchArgs, DEFAULT_KEYS, Operation};

/// Maximum number of objects. The client holds about 32 bytes for each.
const KEYS_MAX: u64 = 100_000_000;
/// Delays before the repetitions of a failed request, in milliseconds.
const RETRY_DELAYS: [u64; 7] = [20, 100, 500, 1_000, 3_000, 5_000, 10_000];

/// One live object. Its key and content are derived from these numbers.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Slot {
    index: u64,
    deletions: u64,
    overwrites: u64,
}

impl Slot {
    /// Returns one of 256 directories, as a content-addressed store would use them.
    fn directory(self, prefix: &str) -> String {
        format!("{prefix}{:02x}/", self.hash() >> 56)
    }

    fn key(self, prefix: &str) -> String {
        format!("{}{:016x}{:016x}", self.directory(prefix), self.hash(), mix(self.index))
    }

    fn hash(self) -> u64 {
        mix(mix(self.index) ^ self.deletions)
    }

    fn size(self, smallest: u64) -> u64 {
        smallest.saturating_mul(match self.index % 50 {
            0..35 => 1,
            35..49 => 16,
            _ => 256,
        })
    }
}

/// The objects that the bucket must hold. This is the content of the `--state` file.
#[derive(Serialize, Deserialize)]
pub(super) struct Population {
    prefix: String,
    size: u64,
    slots: Vec<Slot>,
}

impl Population {
    fn read(path: &Path) -> anyhow::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(path)?)?)
    }

    /// Writes the state file.
    pub(super) fn save(&self, path: &Path) -> anyhow::Result<()> {
        std::fs::write(path, serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write the state file {}", path.display()))
    }

    /// Deals the objects out to at most `workers` workers. No share is empty.
    fn shares(&mut self, workers: u32) -> Vec<Vec<&mut Slot>> {
        let count = self.slots.len().min(workers as usize);
        let mut shares: Vec<Vec<&mut Slot>> = (0..count).map(|_| Vec::new()).collect();
        for (position, slot) in self.slots.iter_mut().enumerate() {
            shares[position % count].push(slot);
        }
        shares
    }
}

#[derive(Clone, Copy)]
enum Request {
    Put,
    Get,
    /// A GET that must find no object.
    GetDeleted,
    List,
    Delete,
}

impl Request {
    fn operation(self) -> Operation {
        match self {
            Self::Put => Operation::Put,
            Self::Get | Self::GetDeleted => Operation::Get,
            Self::List => Operation::List,
            Self::Delete => Operation::Delete,
        }
    }
}

/// One phase of the workload, which starts when it is created.
pub(super) struct Phase<'a> {
    client: &'a BenchClient,
    clock: &'a dyn Clock,
    args: &'a BenchArgs,
    start: Monotonic,
    /// The earliest start of the next request under `--rate`.
    next_request: Mutex<Monotonic>,
    results: Mutex<RunResults>,
    timeline: Mutex<Timeline>,
}

impl<'a> Phase<'a> {
    pub(super) fn new(client: &'a BenchClient, clock: &'a dyn Clock, args: &'a BenchArgs) -> Self {
        let start = clock.monotonic();
        Self {
            client,
            clock,
            args,
            start,
            next_request: Mutex::new(start),
            results: Mutex::default(),
            timeline: Mutex::new(Timeline::new(args.duration)),
        }
    }

    /// Writes the initial objects, or reads the state file of an earlier run.
    pub(super) async fn prepare(self) -> anyhow::Result<Population> {
        let args = self.args;
        if args.skip_fill || args.operation == Operation::Verify {
            let path = args.state.as_ref().context("pass the --state file of an earlier run")?;
            let found = Population::read(path)
                .with_context(|| format!("cannot read the state file {}", path.display()))?;
            if found.prefix != args.prefix || found.size != args.size.0 {
                bail!("the state file needs --prefix '{}' --size {}", found.prefix, found.size);
            }
            return Ok(found);
        }
        let keys = args.keys.unwrap_or(DEFAULT_KEYS);
        if keys > KEYS_MAX {
            bail!("--keys must be at most {KEYS_MAX} for the sustained workload");
        }
        let slots = (0..keys).map(|index| Slot { index, deletions: 0, overwrites: 0 }).collect();
        let mut population = Population { prefix: args.prefix.clone(), size: args.size.0, slots };
        let shares = population.shares(args.concurrency);
        try_join_all(shares.into_iter().map(|share| self.fill(share))).await?;
        Ok(population)
    }

    /// Runs the workload or the verification.
    pub(super) async fn measure(self, population: &mut Population) -> anyhow::Result<RunResults> {
        let shares = population.shares(self.args.concurrency).into_iter();
        let timeline = if self.args.operation == Operation::Verify {
            try_join_all(shares.map(|share| self.verify(share))).await?;
            Vec::new()
        } else {
            try_join_all(shares.map(|share| self.churn(share))).await?;
            self.timeline.lock().intervals()
        };
        Ok(RunResults { elapsed: self.elapsed(), timeline, ..self.results.into_inner() })
    }

    fn elapsed(&self) -> Duration {
        self.clock.monotonic().since(self.start)
    }

    async fn fill(&self, share: Vec<&mut Slot>) -> anyhow::Result<()> {
        for slot in share {
            self.perform(Request::Put, *slot).await?;
        }
        Ok(())
    }

    /// Reads every live object, and the deleted key that it replaced.
    async fn verify(&self, share: Vec<&mut Slot>) -> anyhow::Result<()> {
        for slot in share {
            self.perform(Request::Get, *slot).await?;
            if let Some(deletions) = slot.deletions.checked_sub(1) {
                self.perform(Request::GetDeleted, Slot { deletions, ..*slot }).await?;
            }
        }
        Ok(())
    }

    async fn churn(&self, mut share: Vec<&mut Slot>) -> anyhow::Result<()> {
        // The seed depends on the state, so that a continued run does not repeat the same reads.
        let mut random = share.iter().fold(0, |seed, it| mix(seed ^ it.hash() ^ it.overwrites));
        let (count, is_once) = (share.len(), self.args.once);
        let steps = if is_once { count } else { usize::MAX };
        for step in (0..steps).take_while(|_| self.elapsed() < self.args.duration) {
            random = mix(random);
            let slot = &mut *share[if is_once { step } else { (random >> 32) as usize % count }];
            // The last case sends two requests, so each range is a percentage of all requests.
            match random % 85 {
                0..45 => self.perform(Request::Get, *slot).await?,
                45..50 => self.perform(Request::List, *slot).await?,
                50..70 => {
                    slot.overwrites = slot.overwrites.wrapping_add(1);
                    self.perform(Request::Put, *slot).await?;
                }
                _ => {
                    self.perform(Request::Delete, *slot).await?;
                    slot.deletions = slot.deletions.wrapping_add(1);
                    self.perform(Request::Put, *slot).await?;
                }
            }
        }
        Ok(())
    }

    async fn wait_for_rate_limit(&self) {
        let Some(rate) = self.args.rate else { return };
        let turn = {
            let mut next = self.next_request.lock();
            let turn = self.clock.monotonic().max(*next);
            *next = turn + Duration::from_secs(1) / rate;
            turn
        };
        self.clock.sleep_until(turn).await;
    }

    /// Sends a request until it succeeds or returns wrong data, and records each outcome.
    async fn perform(&self, request: Request, slot: Slot) -> anyhow::Result<()> {
        self.wait_for_rate_limit().await;
        let (started, mut delays) = (self.elapsed(), RETRY_DELAYS.into_iter());
        loop {
            match Box::pin(self.send(request, slot)).await {
                Ok(transferred) => {
                    let now = self.elapsed();
                    let latency = now.saturating_sub(started);
                    self.results.lock().record_success(request.operation(), latency, transferred);
                    self.timeline.lock().record(now, latency);
                    return Ok(());
                }
                Err(Failure::Request { kind, status }) => {
                    let Some(delay) = delays.next() else {
                        bail!("requests for {} keep failing: {kind}", slot.key(&self.args.prefix));
                    };
                    self.results.lock().record_failure(Failure::Request { kind, status });
                    self.clock.sleep(Duration::from_millis(delay)).await;
                }
                Err(corruption) => {
                    self.results.lock().record_failure(corruption);
                    return Ok(());
                }
            }
        }
    }

    async fn send(&self, request: Request, slot: Slot) -> Result<Transferred, Failure> {
        let (key, size) = (slot.key(&self.args.prefix), slot.size(self.args.size.0));
        let content = Content::for_key(&key).version(slot.overwrites);
        let wrong = |problem: &str| Err(Failure::Corruption(format!("{key}: {problem}")));
        match request {
            Request::Put => self.client.put(&key, content, size, Condition::None).await,
            Request::Delete => self.client.delete(&key).await,
            Request::Get => match self.client.get(&key, content, size).await {
                Err(failure) if failure.is_not_found() => wrong("the object is missing"),
                other => other,
            },
            Request::GetDeleted => match self.client.get(&key, content, size).await {
                Err(failure) if failure.is_not_found() => Ok(Transferred::default()),
                Ok(_) | Err(Failure::Corruption(_)) => wrong("the deleted object still exists"),
                failed => failed,
            },
            Request::List => {
                let directory = slot.directory(&self.args.prefix);
                match self.listing_omits(&directory, &key).await? {
                    true => wrong("the listing omits the object"),
                    false => Ok(Transferred::default()),
                }
            }
        }
    }

    /// Lists the first page of `directory`. Returns whether `key` belongs there but is absent.
    async fn listing_omits(&self, directory: &str, key: &str) -> Result<bool, Failure> {
        let query = [("list-type", "2"), ("max-keys", "100"), ("prefix", directory)];
        let target = target(&self.client.bucket_path, &query);
        let request = ClientRequest { target, ..ClientRequest::default() };
        let page = self.client.send_expecting_success(request).await?;
        // Only the last segments are compared, because XML may escape the prefix.
        let (name, keys) = (key.rsplit('/').next(), page.elements("Key"));
        Ok(match keys.iter().map(|it| it.rsplit('/').next()).find(|it| *it >= name) {
            Some(next) => next != name,
            None => page.elements("IsTruncated") != ["true"],
        })
    }
}
