//! The client workload: PUT, GET, HEAD, LIST, DELETE and multipart uploads through one gateway.
//!
//! A client crashes together with its gateway, and its in-flight operations then have an unknown
//! outcome.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use quorate_base::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate_base::types::{Key, NodeId, UploadId};
use quorate_catalog::{
    CatalogError, CompletedPart, DeletionRequest, ListParts, NewObject, ObjectRecord,
    WriteCondition,
};
use quorate_cluster::tables::Outcome;
use quorate_node::Node;
use quorate_registry::BucketRecord;

use super::body::{BodyEnd, SimBody, bytes_of, md5_of};
use super::history::{Content, ReadResult, Span, WriteId, WriteOutcome};
use super::{BUCKET, Phase, State, WRITE_HEADER};
use crate::trace::{Digest, Event};
use crate::world::SimNode;

/// The maximum duration of an operation. Requests are bounded by design, so exceeding it is a
/// liveness violation.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);

/// The S3 minimum size for every part except the last.
const PART_BYTES_MIN: usize = 5 << 20;

/// A client that runs on a gateway node.
pub(super) struct Client {
    pub(super) state: Arc<State>,
    pub(super) node: Arc<Node>,
    pub(super) gateway: NodeId,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
}

/// The outcome label of an operation, for counters and the trace.
type OutcomeLabel = &'static str;

impl Client {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, sim: &SimNode) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            gateway: sim.node,
            clock: sim.clock.clone(),
            entropy: sim.entropy.fork("client"),
        }
    }

    /// Issues operations until the fault phase ends.
    pub(super) async fn work(self) {
        loop {
            self.clock.sleep(Duration::from_millis(20 + self.entropy.below(180))).await;
            match self.state.current_phase() {
                Phase::Before => continue,
                Phase::Faults => {}
                Phase::After => return,
            }
            let Some(bucket) = self.node.registry().bucket(BUCKET) else {
                continue;
            };
            let key = self.random_key();
            let deadline = deadline_in(&*self.clock, OPERATION_TIMEOUT);
            let operation = Box::pin(self.operate(&bucket, &key));
            if timeout_at(&*self.clock, deadline, operation).await.is_none() {
                let description = format!("I8: a request took longer than {OPERATION_TIMEOUT:?}");
                self.state.history.lock().record_key_violation(&key, &description);
            }
        }
    }

    fn random_key(&self) -> Key {
        let keys = &self.state.keys;
        let index = usize::try_from(self.entropy.below(keys.len() as u64)).unwrap_or_default();
        keys[index].clone()
    }

    async fn operate(&self, bucket: &BucketRecord, key: &Key) {
        match self.entropy.below(100) {
            0..33 => self.put(bucket, key).await,
            33..60 => drop(self.get(bucket, key).await),
            60..68 => drop(self.head(bucket, key).await),
            68..80 => drop(self.delete(bucket, key).await),
            80..91 => drop(self.list(bucket).await),
            _ => self.upload(bucket, key).await,
        }
    }

    fn now(&self) -> Duration {
        self.state.world_time.elapsed()
    }

    pub(super) fn record_operation(&self, kind: &'static str, seen: u64, label: OutcomeLabel) {
        *self.state.history.lock().operations.entry(label).or_default() += 1;
        let node = self.gateway;
        let digest = Digest(seen);
        let event = Event { from: node, to: node, kind, number: 0, digest, outcome: label };
        self.state.trace.record(event);
    }

    /// Picks a random length. The ranges cover inline, attached and extent storage.
    fn random_length(&self) -> usize {
        let (low, high) = match self.entropy.below(100) {
            0..40 if self.state.is_erasure_coded => (400_000, 2_000_000),
            0..4 => (0, 1),
            4..50 => (1, 512),
            50..80 => (513, 4_096),
            80..99 => (4_097, 40_000),
            _ => (200_000, 700_000),
        };
        usize::try_from(low + self.entropy.below(high - low + 1)).unwrap_or_default()
    }

    fn new_object(write: WriteId) -> NewObject {
        let headers = vec![(WRITE_HEADER.to_owned(), write.0.to_string())];
        NewObject { headers, ..NewObject::default() }
    }

    fn body(&self, bytes: Bytes, md5: [u8; 16], end: BodyEnd) -> SimBody {
        SimBody::new(bytes, md5, end, Arc::clone(&self.clock), self.entropy.fork("body"))
    }

    async fn put(&self, bucket: &BucketRecord, key: &Key) {
        let end = match self.entropy.below(30) {
            0 => BodyEnd::Disconnected,
            1 => BodyEnd::BadDigest,
            _ => BodyEnd::Complete,
        };
        let length = self.random_length();
        if self.put_with_length(bucket, key, length, end).await.is_ok() && end == BodyEnd::BadDigest
        {
            let description = "I2: a PUT with a mismatched digest was acknowledged";
            self.state.history.lock().record_key_violation(key, description);
        }
    }

    /// Writes an object of `length` bytes.
    pub(super) async fn put_with_length(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        length: usize,
        end: BodyEnd,
    ) -> Result<WriteId, CatalogError> {
        let content = Content::Object(length);
        let write = self.state.history.lock().begin(key, content, self.gateway, self.now());
        let mut body = self.body(bytes_of(write, length), md5_of(write, 0), end);
        let object = Self::new_object(write);
        let result = self
            .node
            .catalog
            .put_object(bucket, key.clone(), object, WriteCondition::Always, &mut body)
            .await;
        self.record_write("put", write, &result);
        result.map(|_| write)
    }

    fn record_write<T>(
        &self,
        kind: &'static str,
        write: WriteId,
        result: &Result<T, CatalogError>,
    ) {
        let (outcome, detail) = match result {
            Ok(_) => (WriteOutcome::Acknowledged, String::new()),
            Err(error) => (outcome_of(error), error.to_string()),
        };
        self.check_error("write", result);
        self.state.history.lock().end(write, outcome, self.now(), detail);
        let label = match outcome {
            WriteOutcome::Acknowledged => "write done",
            WriteOutcome::Failed => "write not done",
            WriteOutcome::Unknown => "write unknown",
        };
        self.record_operation(kind, write.0, label);
    }

    /// Records a violation if the result is an error that no injected fault explains.
    fn check_error<T>(&self, description: &str, result: &Result<T, CatalogError>) {
        if let Err(error) = result
            && self.is_unexpected(error)
        {
            let via = self.gateway.short();
            let at = self.now().as_secs_f64();
            let text = format!("I9: {description} via {via} at {at:.3} s: {error}");
            self.state.history.lock().violations.push(text);
        }
    }

    fn is_unexpected(&self, error: &CatalogError) -> bool {
        match error {
            CatalogError::Internal { .. } => true,
            CatalogError::Full { .. } => !self.state.may_be_full,
            CatalogError::BytesUnavailable { reason } => {
                reason.contains("inline bytes") || self.state.current_phase() == Phase::After
            }
            _ => false,
        }
    }

    /// Deletes a key.
    pub(super) async fn delete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<WriteId, CatalogError> {
        let write =
            self.state.history.lock().begin(key, Content::Deleted, self.gateway, self.now());
        let result = self.node.catalog.delete_object(bucket, key, DeletionRequest::default()).await;
        self.record_write("delete", write, &result);
        result.map(|_| write)
    }

    /// Reads an object and checks its record and content against the history.
    pub(super) async fn get(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<ReadResult, CatalogError> {
        let from = self.state.history.lock().tick();
        let result = self.node.catalog.get_object(bucket, key, None).await;
        self.check_error("get", &result);
        let reader = match result {
            Ok(reader) => reader,
            Err(CatalogError::NoSuchKey) => return Ok(self.check_absent("get", key, from)),
            Err(error) => {
                self.record_operation("get", 0, "read failed");
                return Err(error);
            }
        };
        let span = Span { from, to: self.state.history.lock().tick() };
        let seen = self.check_record(key, &reader.head, span, "get");
        let mut stream = reader.read(0..u64::MAX);
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await {
            self.check_error(&format!("bytes of '{key}'"), &piece);
            match piece {
                Ok(piece) => bytes.extend_from_slice(&piece),
                Err(error) => {
                    self.record_operation("get", 0, "download aborted");
                    return Err(error);
                }
            }
        }
        if let ReadResult::Write(write) = seen
            && bytes != bytes_of(write, bytes.len().max(reader.head.size as usize))
        {
            let description = format!(
                "I5: a read returned {} bytes that differ from the content of write {}",
                bytes.len(),
                write.0
            );
            self.state.history.lock().record_key_violation(key, &description);
        }
        Ok(seen)
    }

    /// Reads an object record and checks it against the history.
    pub(super) async fn head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<ReadResult, CatalogError> {
        let from = self.state.history.lock().tick();
        let result = self.node.catalog.head_object(bucket, key, None).await;
        self.check_error("head", &result);
        match result {
            Ok((record, _)) => {
                let span = Span { from, to: self.state.history.lock().tick() };
                Ok(self.check_record(key, &record, span, "head"))
            }
            Err(CatalogError::NoSuchKey) => Ok(self.check_absent("head", key, from)),
            Err(error) => {
                self.record_operation("head", 0, "read failed");
                Err(error)
            }
        }
    }

    fn check_absent(
        &self,
        kind: &'static str,
        key: &Key,
        from: super::history::LogicalTime,
    ) -> ReadResult {
        let mut history = self.state.history.lock();
        let span = Span { from, to: history.tick() };
        let context =
            format!("{kind} via {} at {:.3} s", self.gateway.short(), self.now().as_secs_f64());
        history.check(key, ReadResult::Absent, span, &context);
        drop(history);
        self.record_operation(kind, 0, "read done");
        ReadResult::Absent
    }

    /// Checks an object record against the history and returns the write that created it.
    pub(super) fn check_record(
        &self,
        key: &Key,
        record: &ObjectRecord,
        span: Span,
        kind: &'static str,
    ) -> ReadResult {
        let context =
            format!("{kind} via {} at {:.3} s", self.gateway.short(), self.now().as_secs_f64());
        let header = record.headers.iter().find(|(name, _)| name == WRITE_HEADER);
        let number = header.and_then(|(_, value)| value.parse().ok()).unwrap_or(0);
        let write = WriteId(number);
        let mut history = self.state.history.lock();
        history.check(key, ReadResult::Write(write), span, &context);
        let expected = history.content(key, write);
        if expected != usize::try_from(record.size).ok().map(Content::Object) {
            let description = format!(
                "I5: the object record has size {}, expected {expected:?} ({context})",
                record.size
            );
            history.record_key_violation(key, &description);
        }
        drop(history);
        self.record_operation(kind, number, "read done");
        ReadResult::Write(write)
    }

    /// Runs a multipart upload and then completes or aborts it.
    async fn upload(&self, bucket: &BucketRecord, key: &Key) {
        let content = Content::Object(0);
        let write = self.state.history.lock().begin(key, content, self.gateway, self.now());
        let catalog = &self.node.catalog;
        let created = catalog.uploads().create(bucket, key.clone(), Self::new_object(write)).await;
        self.check_error("create upload", &created);
        let Ok((upload, _)) = created else {
            return self.abandon_upload(write);
        };
        let mut lengths = vec![usize::try_from(self.entropy.below(20_000)).unwrap_or_default()];
        if self.entropy.below(40) == 0 {
            lengths.insert(0, PART_BYTES_MIN);
        }
        let body = bytes_of(write, lengths.iter().sum());
        let mut parts = Vec::new();
        let mut remaining = body.clone();
        for (number, length) in (1_u16..).zip(lengths) {
            let bytes = remaining.split_to(length);
            if !self.upload_part(bucket, key, (upload, write, number), bytes).await {
                return self.abandon_upload(write);
            }
            let etag = hex_of(md5_of(write, number));
            parts.push(CompletedPart { number, etag, checksums: Vec::new() });
        }
        if self.entropy.below(5) == 0 {
            return self.abort(bucket, key, upload, write, parts).await;
        }
        let content = Content::Object(body.len());
        self.state.history.lock().invoke(write, content, self.now());
        self.complete(bucket, key, (upload, write), parts).await;
    }

    fn abandon_upload(&self, write: WriteId) {
        let detail = "the upload was not completed".to_owned();
        self.state.history.lock().end(write, WriteOutcome::Failed, self.now(), detail);
        self.record_operation("upload", write.0, "upload not begun");
    }

    /// Uploads one part and checks that the part is listed. The part sometimes overwrites an
    /// earlier part with other content.
    async fn upload_part(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (upload, write, number): (UploadId, WriteId, u16),
        bytes: Bytes,
    ) -> bool {
        let catalog = &self.node.catalog;
        if self.entropy.below(4) == 0 {
            let mut other =
                self.body(bytes_of(WriteId(write.0 | 1 << 40), 700), [1; 16], BodyEnd::Complete);
            let replaced =
                catalog.uploads().put_part(bucket, key, upload, number, &mut other).await;
            self.check_error("part", &replaced);
            if replaced.is_err() {
                // The failed part may still arrive later and overwrite its replacement.
                return false;
            }
        }
        let mut body = self.body(bytes, md5_of(write, number), BodyEnd::Complete);
        let put = catalog.uploads().put_part(bucket, key, upload, number, &mut body).await;
        self.check_error("part", &put);
        if put.is_err() {
            return false;
        }
        let request = ListParts { after: number - 1, max: 1 };
        if let Ok(page) = catalog.uploads().list_parts(bucket, key, upload, request).await {
            let etag = page.parts.first().map(|upload_part| upload_part.etag.clone());
            if etag != Some(hex_of(md5_of(write, number))) {
                let description =
                    format!("I2: part {number} was acknowledged but is listed with ETag {etag:?}");
                self.state.history.lock().record_key_violation(key, &description);
            }
        }
        true
    }

    async fn complete(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (upload, write): (UploadId, WriteId),
        parts: Vec<CompletedPart>,
    ) {
        let catalog = &self.node.catalog;
        let mut outcome = WriteOutcome::Failed;
        let mut detail = String::new();
        for _ in 0..3 {
            let done = catalog.uploads().complete(bucket, key, upload, parts.clone().into()).await;
            self.check_error("complete", &done);
            match done {
                Ok(_) => {
                    outcome = WriteOutcome::Acknowledged;
                    break;
                }
                Err(error) => {
                    if outcome_of(&error) == WriteOutcome::Unknown {
                        outcome = WriteOutcome::Unknown;
                    }
                    detail = error.to_string();
                }
            }
            self.clock.sleep(Duration::from_millis(self.entropy.below(2_000))).await;
        }
        self.state.history.lock().end(write, outcome, self.now(), detail);
        let label = match outcome {
            WriteOutcome::Acknowledged => "upload done",
            WriteOutcome::Failed => "upload not done",
            WriteOutcome::Unknown => "upload unknown",
        };
        self.record_operation("upload", write.0, label);
        if outcome == WriteOutcome::Acknowledged && self.entropy.below(3) == 0 {
            let repeated = catalog.uploads().complete(bucket, key, upload, parts.into()).await;
            if matches!(
                repeated,
                Err(CatalogError::NoSuchUpload | CatalogError::InvalidPart { .. })
            ) {
                let description =
                    format!("a repeated completion of write {} was rejected", write.0);
                self.state.history.lock().record_key_violation(key, &description);
            }
        }
    }

    async fn abort(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        write: WriteId,
        parts: Vec<CompletedPart>,
    ) {
        let catalog = &self.node.catalog;
        let aborted = catalog.uploads().abort(bucket, key, upload).await;
        self.check_error("abort", &aborted);
        self.abandon_upload(write);
        if aborted.is_ok() {
            let after = catalog.uploads().complete(bucket, key, upload, parts.into()).await;
            if after.is_ok() {
                let description = "I2: an aborted upload was completed";
                self.state.history.lock().record_key_violation(key, description);
            }
        }
    }
}

fn hex_of(md5: [u8; 16]) -> String {
    md5.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the write outcome that an error implies.
fn outcome_of(error: &CatalogError) -> WriteOutcome {
    match error {
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
        | CatalogError::BytesUnavailable { .. }
        | CatalogError::Internal { .. } => WriteOutcome::Unknown,
        _ => WriteOutcome::Failed,
    }
}
