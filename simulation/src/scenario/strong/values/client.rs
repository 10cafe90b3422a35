//! The client workload: reads and replaces values, and writes and deletes object versions, on a few
//! keys through one gateway.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use quorate_base::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{
    CatalogError, DeletionRequest, ListVersions, NewObject, ObjectRecord, VersionEntry, VersionId,
    WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_jepsen::checker::register::{Action, Content};
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_values::{KvBase, KvRead, Values};

use super::versions::ListedVersion;
use super::{BUCKET, State};
use crate::scenario::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::scenario::phases::Phase;
use crate::scenario::strong::client::{OPERATION_TIMEOUT, outcome_of};
use crate::scenario::strong::history::{CallOutcome, CallSemantics, RegisterActions};

/// The metadata header that identifies the PUT that created a version.
const PUT_HEADER: &str = "x-amz-meta-put";

/// The number of versions per listing page. It is small so that most listings have several pages.
const PAGE_SIZE: usize = 5;

/// A client that runs on a gateway node.
pub(super) struct Client {
    state: Arc<State>,
    node: Arc<Node>,
    pub(super) gateway: NodeId,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Client {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, label: &str) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            gateway: node.coordinator.context().node,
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
                self.state.record_violation(format!(
                    "I8: a request for '{key}' took longer than {OPERATION_TIMEOUT:?}"
                ));
            }
        }
    }

    /// Runs one random operation. Its outcome is recorded in the history, so the result is ignored.
    async fn operate(&self, bucket: &BucketRecord, key: &Key) {
        match self.entropy.below(20) {
            0..4 => drop(self.read(bucket, key).await),
            4..9 => drop(self.swap(bucket, key, self.new_value()).await),
            9..11 => drop(self.swap(bucket, key, None).await),
            11 => drop(self.write(bucket, key, (None, KvBase::Anything), None).await),
            12 | 13 => {
                let anything = (None, KvBase::Anything);
                drop(self.write(bucket, key, anything, self.new_value()).await);
            }
            14..17 => drop(self.put(bucket, key).await),
            _ => drop(self.delete(bucket, key).await),
        }
    }

    /// Issues every kind of request that a gateway must serve.
    pub(super) async fn probe(&self) -> Result<(), CatalogError> {
        let bucket = self.node.registry().bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)?;
        let Some(key) = self.state.keys.first() else { return Ok(()) };
        self.swap(&bucket, key, self.new_value()).await?;
        self.put(&bucket, key).await?;
        self.delete(&bucket, key).await
    }

    /// Reads every value and every version, and verifies their content.
    pub(super) async fn read_all(&self) -> Result<(), CatalogError> {
        let bucket = self.node.registry().bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)?;
        for key in &self.state.keys {
            self.read(&bucket, key).await?;
            let listed = self.list(&bucket, key).await?;
            let mut violations = self.state.versions.lock().violations(key, &listed);
            for one in &listed {
                let number = self.read_version(&bucket, key, Some(one.id)).await?;
                if number != Some(one.number) {
                    violations.push(format!(
                        "I2: '{key}' lists {one:?}, but reading that version returns {number:?}"
                    ));
                }
            }
            let current = self.read_version(&bucket, key, None).await?;
            let newest = listed.first().map(|newest| newest.number);
            if current != newest {
                violations.push(format!(
                    "I2: the current version of '{key}' is {current:?}, but the newest listed \
                     version is {newest:?}"
                ));
            }
            let via = self.gateway.short();
            violations.iter().for_each(|violation| {
                self.state.record_violation(format!("{violation} (via {via})"))
            });
        }
        Ok(())
    }

    /// Returns a new unique value.
    fn new_value(&self) -> Content {
        Some(self.state.values.lock().next_number())
    }

    /// Reads the value of a key and then conditionally replaces or deletes it.
    async fn swap(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        new: Content,
    ) -> Result<(), CatalogError> {
        let seen = self.read(bucket, key).await?;
        self.write(bucket, key, seen, new).await
    }

    /// Reads the value of a key, and returns it with the base, which is the precondition for
    /// replacing that value.
    async fn read(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(Content, KvBase), CatalogError> {
        let description = self.describe("read");
        let call = self.state.values.lock().begin(
            key,
            description,
            CallSemantics::plain(RegisterActions::NOTHING),
        );
        let result = self.node.catalog.kv().get(bucket, key, Level::Strong).await;
        if let Ok(read) = &result {
            let observed = RegisterActions::of_value(Action::Read(value_number(read)));
            self.state.values.lock().set_success_actions(call, observed);
        }
        let (outcome, response) = self.classify("read", &result);
        self.state.values.lock().end(call, outcome, response);
        let read = result?;
        let number = value_number(&read);
        Ok((number, read.context.map_or(KvBase::Nothing, KvBase::Seen)))
    }

    /// Writes or deletes a value if `base` is still current. `seen` is the value that was read at
    /// `base`.
    async fn write(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (seen, base): (Content, KvBase),
        new: Content,
    ) -> Result<(), CatalogError> {
        let (done, precondition_failed) = match base {
            KvBase::Anything => (Action::Write(new), RegisterActions::NOTHING),
            KvBase::Seen(_) | KvBase::Nothing => {
                (Action::Swap(seen, new), RegisterActions::of_value(Action::Unlike(seen)))
            }
        };
        let semantics =
            CallSemantics { done: RegisterActions::of_value(done), precondition_failed };
        let call = self.state.values.lock().begin(key, self.describe("write"), semantics);
        let (catalog, options) = (&self.node.catalog, (Level::Strong, base));
        let result = match new {
            Some(new) => catalog.kv().put(bucket, key, options, Bytes::from(new.to_string())).await,
            None => catalog.kv().delete(bucket, key, options).await,
        };
        let (outcome, response) = self.classify("write", &result);
        self.state.values.lock().end(call, outcome, response);
        result.map(drop)
    }

    /// Writes a version with a random length, which selects inline, attached or extent storage.
    async fn put(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError> {
        let length = usize::try_from(self.entropy.below(6_000)).unwrap_or_default();
        let number = self.state.versions.lock().begin(key);
        let write = WriteId(number);
        let (clock, entropy) = (Arc::clone(&self.clock), self.entropy.fork("body"));
        let bytes = bytes_of(write, length);
        let mut body = SimBody::new(bytes, md5_of(write, 0), BodyEnd::Complete, clock, entropy);
        let headers = vec![(PUT_HEADER.to_owned(), number.to_string())];
        let object = NewObject { headers, ..NewObject::default() };
        let result = self
            .node
            .catalog
            .put_object(bucket, key.clone(), object, WriteCondition::Always, &mut body)
            .await;
        let (outcome, _) = self.classify("put", &result);
        let id = result.as_ref().ok().and_then(|receipt| receipt.head.version);
        self.state.versions.lock().end(number, outcome, id);
        result.map(drop)
    }

    /// Permanently deletes a random version.
    async fn delete(&self, bucket: &BucketRecord, key: &Key) -> Result<(), CatalogError> {
        let random = self.entropy.next_u64();
        let chosen = self.state.versions.lock().begin_deletion(key, random);
        let Some((number, id)) = chosen else { return Ok(()) };
        let deletion = DeletionRequest { version: Some(id), ..DeletionRequest::default() };
        let result = self.node.catalog.delete_object(bucket, key, deletion).await;
        let (outcome, _) = self.classify("delete", &result);
        self.state.versions.lock().end_deletion(number, outcome);
        result.map(drop)
    }

    /// Lists all versions of a key, newest first.
    async fn list(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Vec<ListedVersion>, CatalogError> {
        let prefix = key.to_bytes();
        let mut request = ListVersions { prefix, max: PAGE_SIZE, ..ListVersions::default() };
        let mut listed = Vec::new();
        loop {
            let page = self.node.catalog.list_versions(bucket, &request).await?;
            for entry in page.entries {
                let VersionEntry::Version(version) = entry else { continue };
                // The prefix can also match other keys.
                if version.head.key == *key {
                    let (id, is_latest) = (version.id, version.is_latest);
                    listed.push(ListedVersion { number: put_number(&version.head), id, is_latest });
                }
            }
            match page.next {
                Some((key, version)) => {
                    (request.after_key, request.after_version) = (key, version);
                }
                None => return Ok(listed),
            }
        }
    }

    /// Reads and verifies `version`, or the current version if it is `None`. Returns the number of
    /// the PUT that created the version, if the version exists.
    async fn read_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<Option<u64>, CatalogError> {
        let reader = match self.node.catalog.get_object(bucket, key, version).await {
            Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => return Ok(None),
            reader => reader?,
        };
        let mut stream = reader.read(0..u64::MAX);
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await {
            bytes.extend_from_slice(&piece?);
        }
        let number = put_number(&reader.head);
        let length = usize::try_from(reader.head.size).unwrap_or_default();
        if bytes != bytes_of(WriteId(number), length) {
            self.state
                .record_violation(format!("I5: the content of '{key}' differs from PUT {number}"));
        }
        Ok(Some(number))
    }

    fn describe(&self, operation: &str) -> String {
        let seconds = self.clock.monotonic().0.as_secs_f64();
        format!("{operation} via {} at {seconds:.3} s", self.gateway.short())
    }

    /// Classifies a result and returns the outcome with its description. Records a violation for an
    /// unexpected error.
    fn classify<T>(&self, kind: &str, result: &Result<T, CatalogError>) -> (CallOutcome, String) {
        let (outcome, response) = match result {
            Ok(_) => (CallOutcome::Done, "done".to_owned()),
            Err(error) => (outcome_of(error), error.to_string()),
        };
        let is_expected = match result {
            Err(CatalogError::Internal { .. }) => false,
            Err(CatalogError::Full { .. }) => self.state.may_be_full,
            _ => true,
        };
        if !is_expected {
            self.state
                .record_violation(format!("I9: {kind} via {}: {response}", self.gateway.short()));
        }
        *self.state.values.lock().operations.entry(outcome.label()).or_default() += 1;
        (outcome, response)
    }
}

/// Returns the value that was read. An unrecognized value or multiple values map to 0.
fn value_number(read: &KvRead) -> Content {
    let number = |value: &[u8]| std::str::from_utf8(value).ok()?.parse().ok();
    match read.values.as_slice() {
        [] => None,
        [one] => Some(number(&one.value).unwrap_or(0)),
        _ => Some(0),
    }
}

/// Returns the number of the PUT that created a version, or 0 if it is unrecognized.
fn put_number(record: &ObjectRecord) -> u64 {
    let header = record.headers.iter().find(|(name, _)| name == PUT_HEADER);
    header.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}
