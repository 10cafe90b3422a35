//! The client workload: writes, conditional creates, compare-and-swaps, deletes and reads of a few
//! keys through one gateway.
//!
//! A client crashes together with its gateway, and its in-flight operations may still take effect.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate::catalog::{
    CatalogError, DeletionRequest, ListEntry, ListObjects, NewObject, ObjectRecord,
    ObjectSettingsChange, WriteCondition,
};
use quorate::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate::node::Node;
use quorate::registry::BucketRecord;
use quorate::replication::Outcome;
use quorate::types::{Key, NodeId};
use quorate_jepsen::checker::register::{Action, Content};

use super::history::{CallId, Ending, Meaning, Views};
use super::{BUCKET, Stage, State};
use crate::scenario::objects::body::{End, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::trace::{Digest, Event};

/// The maximum duration of an operation. Requests are bounded by design, so exceeding it is a
/// liveness violation.
pub(super) const OPERATION_MAX: Duration = Duration::from_secs(90);

/// The metadata header that identifies the PUT or header update that created an object record.
const HEAD_HEADER: &str = "x-amz-meta-head";

/// The result of reading a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    head: Content,
    body: Content,
}

/// A client that runs on a gateway node.
pub(super) struct Client {
    state: Arc<State>,
    pub(super) node: Arc<Node>,
    pub(super) gateway: NodeId,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Client {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, gateway: NodeId, who: &str) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            gateway,
            clock: Arc::clone(&node.seams.clock),
            entropy: node.seams.entropy.fork(who),
        }
    }

    /// Issues operations until the fault phase ends.
    pub(super) async fn work(self) {
        loop {
            self.clock.sleep(Duration::from_millis(10 + self.entropy.below(140))).await;
            match self.state.curtain.stage() {
                Stage::Before => continue,
                Stage::Faults => {}
                Stage::After => return,
            }
            let Some(bucket) = self.node.directory.bucket(BUCKET) else { continue };
            let place = self.entropy.below(self.state.keys.len() as u64);
            let key = self.state.keys[usize::try_from(place).unwrap_or_default()].clone();
            let deadline = deadline_in(&*self.clock, OPERATION_MAX);
            let operation = Box::pin(self.operate(&bucket, &key));
            if timeout_at(&*self.clock, deadline, operation).await.is_none() {
                let what = format!("I8: a request took longer than {OPERATION_MAX:?}");
                self.state.history.lock().violate(&key, &what);
            }
        }
    }

    async fn operate(&self, bucket: &BucketRecord, key: &Key) {
        match self.entropy.below(100) {
            0..14 => drop(self.put(bucket, key, WriteCondition::Always).await),
            14..24 => drop(self.put(bucket, key, WriteCondition::Absent).await),
            24..44 => {
                if let Some(condition) = self.some_match(bucket, key).await {
                    drop(self.put(bucket, key, condition).await);
                }
            }
            44..62 => drop(self.get(bucket, key).await),
            62..70 => drop(self.head(bucket, key).await),
            70..76 => drop(self.delete(bucket, key, WriteCondition::Always).await),
            76..84 => {
                if let Some(condition) = self.some_match(bucket, key).await {
                    drop(self.delete(bucket, key, condition).await);
                }
            }
            84..92 => drop(self.change(bucket, key).await),
            _ => drop(self.list(bucket).await),
        }
    }

    /// Picks a precondition. It usually matches the current ETag, but is sometimes stale, negated
    /// or a wildcard.
    async fn some_match(&self, bucket: &BucketRecord, key: &Key) -> Option<WriteCondition> {
        let draw = self.entropy.below(16);
        let etag = match draw {
            0 => "*".to_owned(),
            1 => {
                let newest = self.state.history.lock().next_number();
                hex_of(md5_of(WriteId(1 + self.entropy.below(newest)), 0))
            }
            _ => self.head(bucket, key).await.ok()??.etag,
        };
        Some(match draw {
            2 => WriteCondition::Differs(vec![etag]),
            _ => WriteCondition::Matches(vec![etag]),
        })
    }

    /// Issues every kind of request that a gateway must serve.
    pub(super) async fn probe(&self, key: &Key) -> Result<(), CatalogError> {
        let bucket = self.node.directory.bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)?;
        let same = |etag| WriteCondition::Matches(vec![etag]);
        let first = self.put(&bucket, key, WriteCondition::Always).await?;
        let second = self.put(&bucket, key, same(first)).await?;
        match self.put(&bucket, key, WriteCondition::Absent).await {
            Err(CatalogError::ConditionFailed) => {}
            Err(error) => return Err(error),
            Ok(_) => self.state.violate(format!(
                "I2: a conditional create of '{key}' succeeded although the key existed"
            )),
        }
        self.change(&bucket, key).await?;
        self.get(&bucket, key).await?;
        self.delete(&bucket, key, same(second)).await?;
        self.put(&bucket, key, WriteCondition::Absent).await?;
        self.delete(&bucket, key, WriteCondition::Always).await?;
        self.head(&bucket, key).await?;
        self.list(&bucket).await
    }

    fn note(&self, kind: &'static str, number: u64, word: &'static str) {
        *self.state.history.lock().operations.entry(word).or_default() += 1;
        let node = self.gateway;
        let digest = Digest(number);
        let event = Event { from: node, to: node, kind, number: 0, digest, outcome: word };
        self.state.trace.record(event);
    }

    fn begin(&self, what: &str, key: &Key, meaning: Meaning) -> CallId {
        let seconds = self.clock.monotonic().0.as_secs_f64();
        let about = format!("{what} via {} at {seconds:.3} s", self.gateway.short());
        self.state.history.lock().begin(key, about, meaning)
    }

    fn end<T>(&self, kind: &'static str, call: CallId, result: &Result<T, CatalogError>) {
        let (ending, told) = match result {
            Ok(_) => (Ending::Done, "done".to_owned()),
            Err(error) => (ending_of(error), error.to_string()),
        };
        if let Err(error) = result
            && self.is_inexcusable(error)
        {
            let via = self.gateway.short();
            self.state.violate(format!("I9: {kind} via {via}: {error}"));
        }
        self.state.history.lock().end(call, ending, told);
        self.note(kind, 0, ending.word());
    }

    fn is_inexcusable(&self, error: &CatalogError) -> bool {
        match error {
            CatalogError::Internal { .. } => true,
            CatalogError::Full { .. } => !self.state.may_be_full,
            CatalogError::BytesUnavailable { .. } => self.state.curtain.stage() == Stage::After,
            _ => false,
        }
    }

    /// Picks a random length. The ranges cover inline, attached and extent storage.
    fn some_length(&self) -> usize {
        let (low, high) = match self.entropy.below(100) {
            0..60 => (0, 512),
            60..85 => (513, 4_096),
            _ => (4_097, 40_000),
        };
        usize::try_from(low + self.entropy.below(high - low + 1)).unwrap_or_default()
    }

    /// Writes an object if the precondition holds, and returns its ETag.
    async fn put(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: WriteCondition,
    ) -> Result<String, CatalogError> {
        let (length, number) = (self.some_length(), self.state.history.lock().next_number());
        let (write, etag) = (WriteId(number), hex_of(md5_of(WriteId(number), 0)));
        self.state.history.lock().body(etag.clone(), number, length);
        // An interrupted body or a mismatched digest must have no effect.
        let end = match self.entropy.below(40) {
            0 if self.state.curtain.stage() == Stage::Faults => End::Broken,
            1 if self.state.curtain.stage() == Stage::Faults => End::Refused,
            _ => End::Whole,
        };
        let meaning = self.meaning(&condition, Some(number));
        let call = self.begin(&format!("put {number} if {condition:?}"), key, meaning);
        let (clock, entropy) = (Arc::clone(&self.clock), self.entropy.fork("body"));
        let mut body = SimBody::new(bytes_of(write, length), md5_of(write, 0), end, clock, entropy);
        let catalog = &self.node.catalog;
        let object = headed(number);
        let result = catalog.put_object(bucket, key.clone(), object, condition, &mut body).await;
        self.end("put", call, &result);
        if result.is_ok() && end == End::Refused {
            let what = "I2: a PUT with a mismatched digest was acknowledged";
            self.state.history.lock().violate(key, what);
        }
        result.map(|_| etag)
    }

    /// Returns the register actions that each outcome implies for a write of `new` under
    /// `condition`.
    fn meaning(&self, condition: &WriteCondition, new: Content) -> Meaning {
        let write = Views::both(Action::Write(new));
        let number_of = |etags: &[String]| {
            let history = self.state.history.lock();
            let body = etags.first().and_then(|etag| history.body_of(etag));
            // Body numbers start at 1, so 0 represents an ETag that matches no body.
            Some(body.map_or(0, |(number, _)| number))
        };
        match condition {
            WriteCondition::Absent => Meaning {
                done: Views::both(Action::Swap(None, new)),
                missed: Views::both(Action::Unlike(None)),
            },
            WriteCondition::Matches(etags) if etags.iter().any(|etag| etag == "*") => {
                Meaning { done: write, missed: Views::both(Action::Read(None)) }
            }
            WriteCondition::Matches(etags) => {
                let old = number_of(etags);
                Meaning {
                    done: Views { bodies: Some(Action::Swap(old, new)), ..write },
                    missed: Views { heads: None, bodies: Some(Action::Unlike(old)) },
                }
            }
            WriteCondition::Differs(etags) => {
                let old = Some(Action::Read(number_of(etags)));
                Meaning { done: write, missed: Views { heads: None, bodies: old } }
            }
            WriteCondition::Always | WriteCondition::Like(_) | WriteCondition::Same(_) => {
                Meaning::plain(write)
            }
        }
    }

    /// Replaces an object's headers without changing its content.
    async fn change(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError> {
        let number = self.state.history.lock().next_number();
        let heads = Some(Action::Write(Some(number)));
        let meaning = Meaning::plain(Views { heads, bodies: None });
        let call = self.begin(&format!("change to {number}"), key, meaning);
        let headers = headed(number).headers;
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        let result = self.node.catalog.replace_headers(bucket, key, headers, keep).await;
        if let Ok(receipt) = &result {
            let body = self.state.history.lock().body_of(&receipt.head.etag);
            let bodies = Some(Action::Read(body.map(|(number, _)| number)));
            self.state.history.lock().means(call, Views { heads, bodies });
        }
        self.end("change", call, &result);
        result.map(drop)
    }

    /// Deletes a key if the precondition holds.
    async fn delete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: WriteCondition,
    ) -> Result<(), CatalogError> {
        let meaning = self.meaning(&condition, None);
        let call = self.begin(&format!("delete if {condition:?}"), key, meaning);
        let result = self
            .node
            .catalog
            .delete_object(bucket, key, DeletionRequest { condition, ..DeletionRequest::default() })
            .await;
        self.end("delete", call, &result);
        result.map(drop)
    }

    /// Reads an object and verifies its content.
    pub(super) async fn get(&self, bucket: &BucketRecord, key: &Key) -> Result<Seen, CatalogError> {
        let call = self.begin("get", key, Meaning::plain(Views::NOTHING));
        let result = self.node.catalog.get_object(bucket, key, None).await;
        let nothing = Seen { head: None, body: None };
        let seen = result.as_ref().map_or(nothing, |reader| self.saw(key, &reader.head));
        self.state.history.lock().means(call, seen.views());
        self.end("get", call, &result);
        let reader = match result {
            Ok(reader) => reader,
            Err(CatalogError::NoSuchKey) => return Ok(nothing),
            Err(error) => return Err(error),
        };
        let mut stream = reader.read(0..u64::MAX);
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await {
            match piece {
                Ok(piece) => bytes.extend_from_slice(&piece),
                Err(error) => {
                    self.note("get", 0, "bytes broke off");
                    return Err(error);
                }
            }
        }
        let size = usize::try_from(reader.head.size).unwrap_or_default();
        if seen.body.is_some_and(|body| bytes != bytes_of(WriteId(body), size)) {
            let what = format!(
                "I5: a read returned {} bytes that differ from the content of {seen:?}",
                bytes.len()
            );
            self.state.history.lock().violate(key, &what);
        }
        Ok(seen)
    }

    /// Reads an object record.
    async fn head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<ObjectRecord>, CatalogError> {
        let call = self.begin("head", key, Meaning::plain(Views::NOTHING));
        let result = self.node.catalog.head_object(bucket, key, None).await;
        if let Ok((head, _)) = &result {
            let views = self.saw(key, head).views();
            self.state.history.lock().means(call, views);
        }
        self.end("head", call, &result);
        match result {
            Ok((head, _)) => Ok(Some(head)),
            Err(CatalogError::NoSuchKey) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Identifies the write and the body that an object record belongs to.
    fn saw(&self, key: &Key, head: &ObjectRecord) -> Seen {
        let header = head.headers.iter().find(|(name, _)| name == HEAD_HEADER);
        let number = header.and_then(|(_, value)| value.parse().ok());
        let mut history = self.state.history.lock();
        let body = history.body_of(&head.etag);
        if body.map(|(_, length)| length) != usize::try_from(head.size).ok() || number.is_none() {
            history.violate(key, &format!("I5: the object record matches no write: {head:?}"));
        }
        Seen { head: number, body: body.map(|(body, _)| body) }
    }

    /// Lists the bucket page by page.
    pub(super) async fn list(&self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let max = usize::try_from(1 + self.entropy.below(6)).unwrap_or(1);
        let mut request = ListObjects { max, ..ListObjects::default() };
        loop {
            let from = self.state.history.lock().line();
            let page = match self.node.catalog.list_objects(bucket, &request).await {
                Ok(page) => page,
                Err(error) => {
                    self.note("list", 0, "not listed");
                    return Err(error);
                }
            };
            let span = (from, self.state.history.lock().line());
            let keys = self.state.history.lock().keys();
            let passed = |key: &&Key| {
                key.as_bytes() > &request.after[..]
                    && page.next.as_ref().is_none_or(|next| key.as_bytes() <= &next[..])
            };
            for key in keys.iter().filter(passed) {
                let head = page.entries.iter().find_map(|entry| match entry {
                    ListEntry::Object(head) if head.key == *key => Some(head),
                    _ => None,
                });
                let seen = head.and_then(|head| self.saw(key, head).head);
                self.state.history.lock().check_listed(key, seen, span);
            }
            self.note("list", page.entries.len() as u64, "listed");
            match page.next {
                Some(next) => request.after = next,
                None => return Ok(()),
            }
        }
    }
}

impl Seen {
    fn views(self) -> Views {
        Views { heads: Some(Action::Read(self.head)), bodies: Some(Action::Read(self.body)) }
    }
}

fn headed(number: u64) -> NewObject {
    let headers = vec![(HEAD_HEADER.to_owned(), number.to_string())];
    NewObject { headers, ..NewObject::default() }
}

fn hex_of(md5: [u8; 16]) -> String {
    md5.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the operation outcome that an error implies.
pub(super) fn ending_of(error: &CatalogError) -> Ending {
    match error {
        CatalogError::ConditionFailed => Ending::Missed,
        CatalogError::NoSuchKey => Ending::Absent,
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
        | CatalogError::BytesUnavailable { .. }
        | CatalogError::Internal { .. } => Ending::Unknown,
        _ => Ending::Never,
    }
}
