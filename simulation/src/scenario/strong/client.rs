//! The client workload: writes, conditional creates, compare-and-swaps, deletes and reads of a few
//! keys through one gateway.
//!
//! A client crashes together with its gateway, and its in-flight operations may still take effect.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_base::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    CatalogError, DeletionRequest, ListEntry, ListObjects, NewObject, ObjectRecord,
    ObjectSettingsChange, WriteCondition,
};
use quorate_cluster::tables::Outcome;
use quorate_jepsen::checker::register::{Action, Content};
use quorate_node::Node;
use quorate_registry::BucketRecord;

use super::history::{CallId, CallOutcome, CallSemantics, RegisterActions};
use super::{BUCKET, Phase, State};
use crate::scenario::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::trace::{Digest, Event};

/// The maximum duration of an operation. Requests are bounded by design, so exceeding it is a
/// liveness violation.
pub(super) const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);

/// The metadata header that identifies the PUT or header update that created an object record.
const RECORD_HEADER: &str = "x-amz-meta-head";

/// The result of reading a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadResult {
    record: Content,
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
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, gateway: NodeId, label: &str) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            gateway,
            clock: Arc::clone(&node.environment().clock),
            entropy: node.environment().entropy.fork(label),
        }
    }

    /// Issues operations until the fault phase ends.
    pub(super) async fn work(self) {
        loop {
            self.clock.sleep(Duration::from_millis(10 + self.entropy.below(140))).await;
            match self.state.phase.stage() {
                Phase::Before => continue,
                Phase::Faults => {}
                Phase::After => return,
            }
            let Some(bucket) = self.node.registry().bucket(BUCKET) else { continue };
            let index = self.entropy.below(self.state.keys.len() as u64);
            let key = self.state.keys[usize::try_from(index).unwrap_or_default()].clone();
            let deadline = deadline_in(&*self.clock, OPERATION_TIMEOUT);
            let operation = Box::pin(self.operate(&bucket, &key));
            if timeout_at(&*self.clock, deadline, operation).await.is_none() {
                let description = format!("I8: a request took longer than {OPERATION_TIMEOUT:?}");
                self.state.history.lock().record_violation(&key, &description);
            }
        }
    }

    async fn operate(&self, bucket: &BucketRecord, key: &Key) {
        match self.entropy.below(100) {
            0..14 => drop(self.put(bucket, key, WriteCondition::Always).await),
            14..24 => drop(self.put(bucket, key, WriteCondition::Absent).await),
            24..44 => {
                if let Some(condition) = self.random_precondition(bucket, key).await {
                    drop(self.put(bucket, key, condition).await);
                }
            }
            44..62 => drop(self.get(bucket, key).await),
            62..70 => drop(self.head(bucket, key).await),
            70..76 => drop(self.delete(bucket, key, WriteCondition::Always).await),
            76..84 => {
                if let Some(condition) = self.random_precondition(bucket, key).await {
                    drop(self.delete(bucket, key, condition).await);
                }
            }
            84..92 => drop(self.update_headers(bucket, key).await),
            _ => drop(self.list(bucket).await),
        }
    }

    /// Picks a precondition. It usually matches the current ETag, but is sometimes stale, negated
    /// or a wildcard.
    async fn random_precondition(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Option<WriteCondition> {
        let choice = self.entropy.below(16);
        let etag = match choice {
            0 => "*".to_owned(),
            1 => {
                let newest = self.state.history.lock().next_number();
                hex_of(md5_of(WriteId(1 + self.entropy.below(newest)), 0))
            }
            _ => self.head(bucket, key).await.ok()??.etag,
        };
        Some(match choice {
            2 => WriteCondition::Differs(vec![etag]),
            _ => WriteCondition::Matches(vec![etag]),
        })
    }

    /// Issues every kind of request that a gateway must serve.
    pub(super) async fn probe(&self, key: &Key) -> Result<(), CatalogError> {
        let bucket = self.node.registry().bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)?;
        let if_match = |etag| WriteCondition::Matches(vec![etag]);
        let first = self.put(&bucket, key, WriteCondition::Always).await?;
        let second = self.put(&bucket, key, if_match(first)).await?;
        match self.put(&bucket, key, WriteCondition::Absent).await {
            Err(CatalogError::ConditionFailed) => {}
            Err(error) => return Err(error),
            Ok(_) => self.state.record_violation(format!(
                "I2: a conditional create of '{key}' succeeded although the key existed"
            )),
        }
        self.update_headers(&bucket, key).await?;
        self.get(&bucket, key).await?;
        self.delete(&bucket, key, if_match(second)).await?;
        self.put(&bucket, key, WriteCondition::Absent).await?;
        self.delete(&bucket, key, WriteCondition::Always).await?;
        self.head(&bucket, key).await?;
        self.list(&bucket).await
    }

    fn record_operation(&self, kind: &'static str, number: u64, label: &'static str) {
        *self.state.history.lock().operations.entry(label).or_default() += 1;
        let node = self.gateway;
        let digest = Digest(number);
        let event = Event { from: node, to: node, kind, number: 0, digest, outcome: label };
        self.state.trace.record(event);
    }

    fn begin(&self, description: &str, key: &Key, semantics: CallSemantics) -> CallId {
        let seconds = self.clock.monotonic().0.as_secs_f64();
        let about = format!("{description} via {} at {seconds:.3} s", self.gateway.short());
        self.state.history.lock().begin(key, about, semantics)
    }

    fn end<T>(&self, kind: &'static str, call: CallId, result: &Result<T, CatalogError>) {
        let (outcome, response) = match result {
            Ok(_) => (CallOutcome::Done, "done".to_owned()),
            Err(error) => (outcome_of(error), error.to_string()),
        };
        if let Err(error) = result
            && self.is_unexpected(error)
        {
            let via = self.gateway.short();
            self.state.record_violation(format!("I9: {kind} via {via}: {error}"));
        }
        self.state.history.lock().end(call, outcome, response);
        self.record_operation(kind, 0, outcome.label());
    }

    fn is_unexpected(&self, error: &CatalogError) -> bool {
        match error {
            CatalogError::Internal { .. } => true,
            CatalogError::Full { .. } => !self.state.may_be_full,
            CatalogError::BytesUnavailable { .. } => self.state.phase.stage() == Phase::After,
            _ => false,
        }
    }

    /// Picks a random length. The ranges cover inline, attached and extent storage.
    fn random_length(&self) -> usize {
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
        let (length, number) = (self.random_length(), self.state.history.lock().next_number());
        let (write, etag) = (WriteId(number), hex_of(md5_of(WriteId(number), 0)));
        self.state.history.lock().body(etag.clone(), number, length);
        // An interrupted body or a mismatched digest must have no effect.
        let end = match self.entropy.below(40) {
            0 if self.state.phase.stage() == Phase::Faults => BodyEnd::Disconnected,
            1 if self.state.phase.stage() == Phase::Faults => BodyEnd::BadDigest,
            _ => BodyEnd::Complete,
        };
        let semantics = self.semantics(&condition, Some(number));
        let call = self.begin(&format!("put {number} if {condition:?}"), key, semantics);
        let (clock, entropy) = (Arc::clone(&self.clock), self.entropy.fork("body"));
        let mut body = SimBody::new(bytes_of(write, length), md5_of(write, 0), end, clock, entropy);
        let catalog = &self.node.catalog;
        let object = object_with_header(number);
        let result = catalog.put_object(bucket, key.clone(), object, condition, &mut body).await;
        self.end("put", call, &result);
        if result.is_ok() && end == BodyEnd::BadDigest {
            let description = "I2: a PUT with a mismatched digest was acknowledged";
            self.state.history.lock().record_violation(key, description);
        }
        result.map(|_| etag)
    }

    /// Returns the register actions that each outcome implies for a write of `new` under
    /// `condition`.
    fn semantics(&self, condition: &WriteCondition, new: Content) -> CallSemantics {
        let write = RegisterActions::both(Action::Write(new));
        let number_of = |etags: &[String]| {
            let history = self.state.history.lock();
            let body = etags.first().and_then(|etag| history.body_of(etag));
            // Body numbers start at 1, so 0 represents an ETag that matches no body.
            Some(body.map_or(0, |(number, _)| number))
        };
        match condition {
            WriteCondition::Absent => CallSemantics {
                done: RegisterActions::both(Action::Swap(None, new)),
                precondition_failed: RegisterActions::both(Action::Unlike(None)),
            },
            WriteCondition::Matches(etags) if etags.iter().any(|etag| etag == "*") => {
                CallSemantics {
                    done: write,
                    precondition_failed: RegisterActions::both(Action::Read(None)),
                }
            }
            WriteCondition::Matches(etags) => {
                let old = number_of(etags);
                CallSemantics {
                    done: RegisterActions { bodies: Some(Action::Swap(old, new)), ..write },
                    precondition_failed: RegisterActions {
                        records: None,
                        bodies: Some(Action::Unlike(old)),
                    },
                }
            }
            WriteCondition::Differs(etags) => {
                let old = Some(Action::Read(number_of(etags)));
                CallSemantics {
                    done: write,
                    precondition_failed: RegisterActions { records: None, bodies: old },
                }
            }
            WriteCondition::Always | WriteCondition::Like(_) | WriteCondition::Same(_) => {
                CallSemantics::plain(write)
            }
        }
    }

    /// Replaces an object's headers without changing its content.
    async fn update_headers(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError> {
        let number = self.state.history.lock().next_number();
        let records = Some(Action::Write(Some(number)));
        let semantics = CallSemantics::plain(RegisterActions { records, bodies: None });
        let call = self.begin(&format!("change to {number}"), key, semantics);
        let headers = object_with_header(number).headers;
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        let result = self.node.catalog.replace_headers(bucket, key, headers, keep).await;
        if let Ok(receipt) = &result {
            let body = self.state.history.lock().body_of(&receipt.head.etag);
            let bodies = Some(Action::Read(body.map(|(number, _)| number)));
            self.state
                .history
                .lock()
                .set_success_actions(call, RegisterActions { records, bodies });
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
        let semantics = self.semantics(&condition, None);
        let call = self.begin(&format!("delete if {condition:?}"), key, semantics);
        let result = self
            .node
            .catalog
            .delete_object(bucket, key, DeletionRequest { condition, ..DeletionRequest::default() })
            .await;
        self.end("delete", call, &result);
        result.map(drop)
    }

    /// Reads an object and verifies its content.
    pub(super) async fn get(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<ReadResult, CatalogError> {
        let call = self.begin("get", key, CallSemantics::plain(RegisterActions::NOTHING));
        let result = self.node.catalog.get_object(bucket, key, None).await;
        let absent = ReadResult { record: None, body: None };
        let seen = result.as_ref().map_or(absent, |reader| self.identify(key, &reader.head));
        self.state.history.lock().set_success_actions(call, seen.read_actions());
        self.end("get", call, &result);
        let reader = match result {
            Ok(reader) => reader,
            Err(CatalogError::NoSuchKey) => return Ok(absent),
            Err(error) => return Err(error),
        };
        let mut stream = reader.read(0..u64::MAX);
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await {
            match piece {
                Ok(piece) => bytes.extend_from_slice(&piece),
                Err(error) => {
                    self.record_operation("get", 0, "download aborted");
                    return Err(error);
                }
            }
        }
        let size = usize::try_from(reader.head.size).unwrap_or_default();
        if seen.body.is_some_and(|body| bytes != bytes_of(WriteId(body), size)) {
            let description = format!(
                "I5: a read returned {} bytes that differ from the content of {seen:?}",
                bytes.len()
            );
            self.state.history.lock().record_violation(key, &description);
        }
        Ok(seen)
    }

    /// Reads an object record.
    async fn head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<ObjectRecord>, CatalogError> {
        let call = self.begin("head", key, CallSemantics::plain(RegisterActions::NOTHING));
        let result = self.node.catalog.head_object(bucket, key, None).await;
        if let Ok((record, _)) = &result {
            let read_actions = self.identify(key, record).read_actions();
            self.state.history.lock().set_success_actions(call, read_actions);
        }
        self.end("head", call, &result);
        match result {
            Ok((record, _)) => Ok(Some(record)),
            Err(CatalogError::NoSuchKey) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Identifies the write and the body that an object record belongs to.
    fn identify(&self, key: &Key, record: &ObjectRecord) -> ReadResult {
        let header = record.headers.iter().find(|(name, _)| name == RECORD_HEADER);
        let number = header.and_then(|(_, value)| value.parse().ok());
        let mut history = self.state.history.lock();
        let body = history.body_of(&record.etag);
        if body.map(|(_, length)| length) != usize::try_from(record.size).ok() || number.is_none() {
            history.record_violation(
                key,
                &format!("I5: the object record matches no write: {record:?}"),
            );
        }
        ReadResult { record: number, body: body.map(|(body, _)| body) }
    }

    /// Lists the bucket page by page.
    pub(super) async fn list(&self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let max = usize::try_from(1 + self.entropy.below(6)).unwrap_or(1);
        let mut request = ListObjects { max, ..ListObjects::default() };
        loop {
            let from = self.state.history.lock().tick();
            let page = match self.node.catalog.list_objects(bucket, &request).await {
                Ok(page) => page,
                Err(error) => {
                    self.record_operation("list", 0, "not listed");
                    return Err(error);
                }
            };
            let span = (from, self.state.history.lock().tick());
            let keys = self.state.history.lock().keys();
            let in_range = |key: &&Key| {
                key.as_bytes() > &request.after[..]
                    && page.next.as_ref().is_none_or(|next| key.as_bytes() <= &next[..])
            };
            for key in keys.iter().filter(in_range) {
                let record = page.entries.iter().find_map(|entry| match entry {
                    ListEntry::Object(record) if record.key == *key => Some(record),
                    _ => None,
                });
                let seen = record.and_then(|record| self.identify(key, record).record);
                self.state.history.lock().check_listed(key, seen, span);
            }
            self.record_operation("list", page.entries.len() as u64, "listed");
            match page.next {
                Some(next) => request.after = next,
                None => return Ok(()),
            }
        }
    }
}

impl ReadResult {
    fn read_actions(self) -> RegisterActions {
        RegisterActions {
            records: Some(Action::Read(self.record)),
            bodies: Some(Action::Read(self.body)),
        }
    }
}

fn object_with_header(number: u64) -> NewObject {
    let headers = vec![(RECORD_HEADER.to_owned(), number.to_string())];
    NewObject { headers, ..NewObject::default() }
}

fn hex_of(md5: [u8; 16]) -> String {
    md5.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the operation outcome that an error implies.
pub(super) fn outcome_of(error: &CatalogError) -> CallOutcome {
    match error {
        CatalogError::ConditionFailed => CallOutcome::PreconditionFailed,
        CatalogError::NoSuchKey => CallOutcome::Absent,
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
        | CatalogError::BytesUnavailable { .. }
        | CatalogError::Internal { .. } => CallOutcome::Unknown,
        _ => CallOutcome::Failed,
    }
}
