//! The single writer of a key. It issues operations sequentially and retries each one until it is
//! acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::env::Entropy;
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, Outcome};
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_values::{KvBase, Values};

use super::{BUCKET, State, WRITE_HEADER};
use crate::cluster::Cluster;
use crate::entropy::{Seed, SimEntropy};
use crate::faults::pick;
use crate::scenario::Plan;
use crate::scenario::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::scenario::phases::Phase;

/// The time after which a write with an unknown outcome has either taken effect or never will. This
/// time exceeds the longest machine pause and the longest time in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(30);

/// The expected state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ExpectedValue {
    /// The key was never written.
    Untouched,
    /// The key holds the value of one of these attempts.
    Object(BTreeSet<u64>),
    /// The key was deleted.
    Deleted,
    /// The last operation was never acknowledged, so the key has the state from before or after it.
    Either(Box<ExpectedValue>, Box<ExpectedValue>),
}

impl ExpectedValue {
    fn allows(&self, seen: &[u64]) -> bool {
        match self {
            Self::Untouched | Self::Deleted => seen.is_empty(),
            Self::Object(attempts) => {
                !seen.is_empty() && seen.iter().all(|write| attempts.contains(write))
            }
            Self::Either(one, other) => one.allows(seen) || other.allows(seen),
        }
    }
}

/// The expected state of a key after its writer has stopped.
pub(super) struct ExpectedKey {
    pub(super) key: Key,
    /// The API through which the key is read.
    pub(super) api: Api,
    expected: ExpectedValue,
    /// Writes with an unknown outcome. A value that only a minority accepted remains as a sibling
    /// of later values, until a writer reads and supersedes that value.
    uncertain: BTreeSet<u64>,
    /// The operation log, which is included in violation messages.
    log: Vec<String>,
}

impl ExpectedKey {
    /// Returns a violation if a read must not return the writes in `seen`.
    pub(super) fn violation(&self, seen: &[u64]) -> Option<String> {
        let uncertain_writes =
            if self.api == Api::Kv { self.uncertain.clone() } else { BTreeSet::new() };
        let certain: Vec<u64> =
            seen.iter().copied().filter(|write| !uncertain_writes.contains(write)).collect();
        if self.expected.allows(&certain) || self.expected.allows(seen) {
            return None;
        }
        let invariant = if seen.is_empty() { "I2" } else { "I4" };
        let (key, expected) = (&self.key, &self.expected);
        let log = self.log[self.log.len().saturating_sub(12)..].join("\n      ");
        Some(format!(
            "{invariant}: key '{key}' has writes {seen:?}, expected {expected:?}\n      {log}"
        ))
    }
}

/// The API through which a key is written and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Api {
    /// The object API.
    S3,
    /// The key-value API with siblings. It uses the strict level so that read results are
    /// predictable.
    Kv,
}

impl Api {
    /// Reads a key and returns the numbers of the visible writes.
    pub(super) async fn read(
        self,
        node: &Node,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Vec<u64>, CatalogError> {
        if self == Self::Kv {
            let read = node.catalog.kv().get(bucket, key, Level::Strict).await?;
            let number = |bytes: &[u8]| std::str::from_utf8(bytes).ok()?.parse().ok();
            return Ok(read.values.iter().map(|v| number(&v.value).unwrap_or(0)).collect());
        }
        let reader = match node.catalog.get_object(bucket, key, None).await {
            Ok(reader) => reader,
            Err(CatalogError::NoSuchKey) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let header = reader.head.headers.iter().find(|(name, _)| name == WRITE_HEADER);
        Ok(vec![header.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)])
    }
}

/// The writer of one key. It runs outside the nodes, so it survives their crashes.
pub(super) struct KeyWriter<'a> {
    cluster: &'a Arc<Cluster>,
    state: &'a State,
    response_timeout: Duration,
    key: Key,
    api: Api,
    seed: Seed,
    entropy: Arc<SimEntropy>,
    expected: ExpectedValue,
    uncertain: BTreeSet<u64>,
    log: Vec<String>,
    attempts: u64,
}

impl<'a> KeyWriter<'a> {
    pub(super) fn new(
        cluster: &'a Arc<Cluster>,
        state: &'a State,
        seed: Seed,
        plan: &Plan,
        key: Key,
    ) -> Self {
        let seed = seed.of(&format!("hand {key}"));
        Self {
            cluster,
            state,
            response_timeout: plan.answer(),
            key,
            api: if seed.of("face").happens(350) { Api::Kv } else { Api::S3 },
            seed,
            entropy: Arc::new(SimEntropy::new(seed)),
            expected: ExpectedValue::Untouched,
            uncertain: BTreeSet::new(),
            log: Vec::new(),
            attempts: 0,
        }
    }

    /// Consumes the writer and returns the expected state of its key.
    pub(super) fn into_expected(self) -> ExpectedKey {
        let Self { key, api, expected, uncertain, log, .. } = self;
        ExpectedKey { key, api, expected, uncertain, log }
    }

    fn log_operation(&mut self, operation: &str, outcome: Result<(), Outcome>) {
        let at = self.cluster.world().time().elapsed().as_secs_f64();
        self.log.push(format!("{at:.3} s {operation}: {outcome:?}"));
    }

    /// Issues operations until the fault phase ends.
    pub(super) async fn work(&mut self) {
        loop {
            let pause = 100 + self.entropy.below(2_500);
            self.sleep(Duration::from_millis(pause)).await;
            if self.state.phase.stage() != Phase::Faults {
                return;
            }
            let puts = self.expected == ExpectedValue::Deleted
                || self.expected == ExpectedValue::Untouched;
            // PUTs and DELETEs usually alternate.
            let puts = puts != (self.entropy.below(6) == 0);
            let next = if puts { self.put().await } else { self.delete().await };
            self.expected = match next {
                Some(expected) => expected,
                None => return,
            };
        }
    }

    async fn sleep(&self, pause: Duration) {
        self.cluster.world().time().sleep(pause).await;
    }

    async fn put(&mut self) -> Option<ExpectedValue> {
        let before = self.expected.clone();
        let mut tried = BTreeSet::new();
        for _ in 0..200 {
            self.attempts += 1;
            let number = self.attempts;
            let Some(outcome) = self.put_once(number).await else { continue };
            self.log_operation(&format!("put {number}"), outcome);
            match outcome {
                Ok(()) => {
                    tried.insert(number);
                    return Some(ExpectedValue::Object(tried));
                }
                Err(Outcome::Unknown) => {
                    tried.insert(number);
                    self.uncertain.insert(number);
                    self.sleep(IN_FLIGHT_MAX).await;
                }
                Err(Outcome::None) => self.sleep(Duration::from_millis(300)).await,
            }
        }
        self.expected =
            ExpectedValue::Either(Box::new(before), Box::new(ExpectedValue::Object(tried)));
        None
    }

    async fn delete(&mut self) -> Option<ExpectedValue> {
        let before = self.expected.clone();
        for _ in 0..200 {
            let Some(outcome) = self.delete_once().await else { continue };
            self.log_operation("delete", outcome);
            match outcome {
                Ok(()) => return Some(ExpectedValue::Deleted),
                Err(Outcome::Unknown) => self.sleep(IN_FLIGHT_MAX).await,
                Err(Outcome::None) => self.sleep(Duration::from_millis(300)).await,
            }
        }
        self.expected = ExpectedValue::Either(Box::new(before), Box::new(ExpectedValue::Deleted));
        None
    }

    /// Picks a random gateway. If that gateway is down, waits briefly and returns `None`.
    async fn gateway(&self) -> Option<Arc<Node>> {
        let nodes = self.cluster.members();
        let choice = self.seed.of("gateway").with(self.entropy.below(u64::MAX));
        let found = self.cluster.node(pick(choice, &nodes));
        if found.is_none() {
            self.sleep(Duration::from_millis(200)).await;
        }
        found
    }

    async fn put_once(&self, number: u64) -> Option<Result<(), Outcome>> {
        let node = self.gateway().await?;
        let bucket = node.registry().bucket(BUCKET)?;
        if self.api == Api::Kv {
            return Some(self.outcome(Box::pin(self.put_value(&node, &bucket, number))).await);
        }
        let write = WriteId(number);
        let length = usize::try_from(1 + self.entropy.below(600)).unwrap_or(1);
        let (clock, entropy) = (Arc::clone(&node.environment().clock), self.entropy.fork("body"));
        let mut body = SimBody::new(
            bytes_of(write, length),
            md5_of(write, 0),
            BodyEnd::Complete,
            clock,
            entropy,
        );
        let headers = vec![(WRITE_HEADER.to_owned(), number.to_string())];
        let object = NewObject { headers, ..NewObject::default() };
        let put = node.catalog.put_object(
            &bucket,
            self.key.clone(),
            object,
            WriteCondition::Always,
            &mut body,
        );
        Some(self.outcome(Box::pin(put)).await)
    }

    /// Writes a value that supersedes all current siblings.
    async fn put_value(
        &self,
        node: &Node,
        bucket: &BucketRecord,
        number: u64,
    ) -> Result<(), CatalogError> {
        let context = match self.expected {
            // An absent key needs no causal context.
            ExpectedValue::Deleted | ExpectedValue::Untouched => None,
            _ => node.catalog.kv().get(bucket, &self.key, Level::Strict).await?.context,
        };
        let value = Bytes::from(number.to_string());
        let options = (Level::Strict, context.into());
        node.catalog.kv().put(bucket, &self.key, options, value).await.map(drop)
    }

    async fn delete_once(&self) -> Option<Result<(), Outcome>> {
        let node = self.gateway().await?;
        let bucket = node.registry().bucket(BUCKET)?;
        if self.api == Api::Kv {
            let level = (Level::Strict, KvBase::Anything);
            let deleted = node.catalog.kv().delete(&bucket, &self.key, level);
            return Some(self.outcome(Box::pin(deleted)).await);
        }
        let deleted = node.catalog.delete_object(&bucket, &self.key, DeletionRequest::default());
        Some(self.outcome(Box::pin(deleted)).await)
    }

    /// Runs an operation and classifies its outcome. A timeout covers the case in which the gateway
    /// crashes.
    async fn outcome<T>(
        &self,
        operation: impl Future<Output = Result<T, CatalogError>> + Unpin,
    ) -> Result<(), Outcome> {
        let time = self.cluster.world().time();
        let timeout = time.sleep(self.response_timeout * 6 + Duration::from_secs(15));
        let timeout = std::pin::pin!(timeout);
        let ended = futures_util::future::select(operation, timeout).await;
        let futures_util::future::Either::Left((result, _)) = ended else {
            self.state.count("no response");
            return Err(Outcome::Unknown);
        };
        match result {
            Ok(_) => {
                self.state.count("done");
                Ok(())
            }
            Err(
                CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
                | CatalogError::BytesUnavailable { .. }
                | CatalogError::Internal { .. },
            ) => {
                self.state.count("unknown");
                Err(Outcome::Unknown)
            }
            Err(_) => {
                self.state.count("failed");
                Err(Outcome::None)
            }
        }
    }
}
