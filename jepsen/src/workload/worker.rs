//! A workload client. It records each request as one operation in the history, and continues under
//! a new process number after an indeterminate operation.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::Clock;
use serde_json::{Value, json};

use super::context::WorkloadContext;
use crate::client::Outcome;
use crate::client::kv::WriteResponse;
use crate::content::{BodySizes, mix};
use crate::history::{Kind, Operation};
use quorate_network::client::Condition;

/// The target of a request: a node, a bucket and a key.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The 1-based node number.
    pub node: usize,
    /// The bucket.
    pub bucket: &'a str,
    /// The key.
    pub key: &'a str,
}

impl Target<'_> {
    pub(super) fn path(&self) -> String {
        format!("/{}/{}", self.bucket, self.key)
    }
}

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion<T> {
    /// The write took effect.
    Ok(T),
    /// The write definitely did not take effect.
    Fail,
    /// The outcome is indeterminate.
    Info,
}

/// The result of a key-value read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvRead {
    /// The sorted write numbers of the siblings.
    pub numbers: Vec<u64>,
    /// The causal context.
    pub context: Option<String>,
}

/// One client.
pub struct Worker {
    context: Arc<WorkloadContext>,
    process: u64,
    rng_state: u64,
}

impl Worker {
    pub(super) fn new(context: Arc<WorkloadContext>, process: u64, seed: u64) -> Self {
        let rng_state = mix(seed ^ mix(process));
        Self { context, process, rng_state }
    }

    /// Returns a random number below `bound`.
    pub const fn draw(&mut self, bound: u64) -> u64 {
        self.rng_state = mix(self.rng_state);
        if bound == 0 { 0 } else { self.rng_state % bound }
    }

    /// Returns a random element of `from`.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        let index = self.draw(from.len() as u64);
        from.get(usize::try_from(index).ok()?).copied()
    }

    /// Sleeps for a random duration shorter than `below`.
    pub async fn rest(&mut self, below: Duration) {
        let millis = u64::try_from(below.as_millis()).unwrap_or(u64::MAX);
        let pause = Duration::from_millis(self.draw(millis));
        self.context.clock.sleep(pause).await;
    }

    /// Returns the workload's bucket.
    pub(super) fn bucket(&self) -> &'static str {
        self.context.bucket
    }

    /// Returns the state that all clients share.
    #[must_use]
    pub fn ground(&self) -> &Arc<WorkloadContext> {
        &self.context
    }

    /// Stores a new object. Returns the write number and the outcome, which includes any ETag.
    pub async fn put(
        &mut self,
        at: Target<'_>,
        sizes: BodySizes,
    ) -> (u64, Completion<Option<String>>) {
        let number = self.context.next_write();
        let written = sizes.of(number);
        let mut operation = self.operation("write", at);
        operation.value = number.into();
        operation.bytes = Some(written.length);
        self.invoke(&operation);
        let s3 = self.context.locations[at.node - 1].s3;
        let outcome = self.context.client.put(s3, &at.path(), written.bytes()).await;
        let completion = self.record_completion(operation, outcome, |operation, etag| {
            operation.etag.clone_from(etag)
        });
        (number, completion)
    }

    /// Stores a new object if the key still has the value that an earlier read returned.
    pub async fn swap(
        &mut self,
        at: Target<'_>,
        sizes: BodySizes,
        (old, etag): &(Option<u64>, Option<String>),
    ) -> Completion<Option<String>> {
        let number = self.context.next_write();
        let written = sizes.of(number);
        let mut operation = self.operation("cas", at);
        operation.value = json!([old, number]);
        operation.bytes = Some(written.length);
        self.invoke(&operation);
        let condition = etag.as_deref().map_or(Condition::Absent, Condition::Matches);
        let s3 = self.context.locations[at.node - 1].s3;
        let outcome = self.context.client.put_if(s3, &at.path(), written.bytes(), condition).await;
        self.record_completion(operation, outcome, |operation, etag| {
            operation.etag.clone_from(etag)
        })
    }

    /// Deletes an object if it still has the value that an earlier read returned.
    pub async fn remove(
        &mut self,
        at: Target<'_>,
        (old, etag): &(Option<u64>, Option<String>),
    ) -> Option<Completion<()>> {
        let condition = Condition::Matches(etag.as_deref()?);
        let mut operation = self.operation("cas", at);
        operation.value = json!([old, null]);
        self.invoke(&operation);
        let s3 = self.context.locations[at.node - 1].s3;
        let outcome = self.context.client.delete_if(s3, &at.path(), condition).await;
        Some(self.record_completion(operation, outcome, |_, ()| ()))
    }

    /// Deletes an object.
    pub async fn delete(&mut self, at: Target<'_>) -> Completion<()> {
        let operation = self.operation("delete", at);
        self.invoke(&operation);
        let s3 = self.context.locations[at.node - 1].s3;
        let outcome = self.context.client.delete(s3, &at.path()).await;
        self.record_completion(operation, outcome, |_, ()| ())
    }

    /// Reads an object and returns its write number and ETag, which are `None` if the key is
    /// absent. Returns `None` if the read failed.
    pub async fn get(
        &mut self,
        at: Target<'_>,
        sizes: BodySizes,
        level: Option<&str>,
    ) -> Option<(Option<u64>, Option<String>)> {
        let mut operation = self.operation("read", at);
        operation.mode = level.map(str::to_owned);
        self.invoke(&operation);
        let s3 = self.context.locations[at.node - 1].s3;
        match self.context.client.get_at(s3, &at.path(), level).await {
            Outcome::Ok(None) => {
                self.record(&operation, Kind::Ok, None);
                Some((None, None))
            }
            Outcome::Ok(Some(object)) => match sizes.recognise(&object.bytes) {
                Ok(number) => {
                    operation.value = number.into();
                    operation.bytes = Some(object.bytes.len());
                    operation.mode = object.level;
                    operation.etag.clone_from(&object.etag);
                    self.record(&operation, Kind::Ok, None);
                    Some((Some(number), object.etag))
                }
                Err(message) => {
                    self.report_corrupt_body(&operation, at, message);
                    None
                }
            },
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                None
            }
        }
    }

    /// Writes a new value to a key. Returns the write number and the outcome.
    pub async fn kv_put(
        &mut self,
        at: Target<'_>,
        context: Option<&str>,
    ) -> (u64, Completion<WriteResponse>) {
        let number = self.context.next_write();
        let written = BodySizes::Small.of(number);
        let mut operation = self.operation("write", at);
        operation.value = number.into();
        operation.bytes = Some(written.length);
        operation.context = context.map(str::to_owned);
        self.invoke(&operation);
        let kv = self.context.locations[at.node - 1].kv;
        let bucket_and_key = (at.bucket, at.key);
        let outcome =
            self.context.client.kv_put(kv, bucket_and_key, written.bytes(), context.into()).await;
        let completion = self.record_completion(operation, outcome, |operation, response| {
            operation.context.clone_from(&response.context);
            operation.ts.clone_from(&response.stamp);
        });
        (number, completion)
    }

    /// Reads a key. Returns `None` if the read failed.
    pub async fn kv_get(&mut self, at: Target<'_>, level: Option<&str>) -> Option<KvRead> {
        let mut operation = self.operation("read", at);
        operation.mode = level.map(str::to_owned);
        self.invoke(&operation);
        let kv = self.context.locations[at.node - 1].kv;
        let read = match self.context.client.kv_get(kv, (at.bucket, at.key), level).await {
            Outcome::Ok(read) => read,
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                return None;
            }
        };
        let numbers = read.values.iter().map(|value| BodySizes::Small.recognise(value));
        match numbers.collect::<Result<Vec<u64>, _>>() {
            Ok(mut numbers) => {
                numbers.sort_unstable();
                operation.value = json!(numbers);
                operation.context.clone_from(&read.context);
                self.record(&operation, Kind::Ok, None);
                Some(KvRead { numbers, context: read.context })
            }
            Err(message) => {
                self.report_corrupt_body(&operation, at, message);
                None
            }
        }
    }

    /// Deletes the values that `context` covers, or all values found if there is no context.
    pub async fn kv_delete(
        &mut self,
        at: Target<'_>,
        context: Option<&str>,
    ) -> Completion<WriteResponse> {
        let mut operation = self.operation("delete", at);
        operation.context = context.map(str::to_owned);
        self.invoke(&operation);
        let kv = self.context.locations[at.node - 1].kv;
        let outcome = self.context.client.kv_delete(kv, (at.bucket, at.key), context.into()).await;
        self.record_completion(operation, outcome, |operation, response| {
            operation.context.clone_from(&response.context)
        })
    }

    /// Lists the keys that start with `at.key`. Returns `None` if the listing failed.
    pub async fn list(&mut self, at: Target<'_>) -> Option<Vec<String>> {
        let mut operation = self.operation("list", at);
        self.invoke(&operation);
        let s3 = self.context.locations[at.node - 1].s3;
        match self.context.client.list(s3, at.bucket, at.key).await {
            Outcome::Ok(keys) => {
                let full_keys = keys.iter().map(|key| format!("{}/{key}", at.bucket));
                operation.value = full_keys.collect::<Vec<String>>().into();
                self.record(&operation, Kind::Ok, None);
                Some(keys)
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                None
            }
        }
    }

    pub(super) fn report_corrupt_body(
        &self,
        operation: &Operation,
        at: Target<'_>,
        message: String,
    ) {
        self.record(operation, Kind::Ok, Some(message.clone()));
        let Target { node, bucket, key } = at;
        self.context.violation(format!("through node {node}, {bucket}/{key} holds {message}"));
    }

    /// Returns the same target with a randomly chosen node.
    pub(super) fn on_random_node<'a>(&mut self, at: Target<'a>) -> Target<'a> {
        let nodes = self.context.nodes();
        Target { node: self.pick(&nodes).unwrap_or(at.node), ..at }
    }

    /// Returns the current process name in the history.
    pub(super) fn process(&self) -> String {
        self.process.to_string()
    }

    pub(super) fn operation(&self, f: &str, at: Target<'_>) -> Operation {
        Operation {
            process: self.process.to_string(),
            f: f.to_owned(),
            key: Some(format!("{}/{}", at.bucket, at.key)),
            value: Value::Null,
            node: Some(at.node),
            ..Operation::default()
        }
    }

    pub(super) fn invoke(&self, operation: &Operation) {
        self.record(operation, Kind::Invoke, None);
    }

    pub(super) fn record(&self, operation: &Operation, kind: Kind, error: Option<String>) {
        self.context.count(kind, error.as_deref());
        self.context.history().append(operation, kind, error);
    }

    /// Records the completion of a write. After an indeterminate outcome, the client switches to a
    /// new process number.
    pub(super) fn record_completion<T>(
        &mut self,
        mut operation: Operation,
        outcome: Outcome<T>,
        add: impl FnOnce(&mut Operation, &T),
    ) -> Completion<T> {
        operation.context = None;
        match outcome {
            Outcome::Ok(response) => {
                add(&mut operation, &response);
                self.record(&operation, Kind::Ok, None);
                Completion::Ok(response)
            }
            Outcome::Fail(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                Completion::Fail
            }
            Outcome::Info(reason) => {
                self.record(&operation, Kind::Info, Some(reason));
                self.process = self.context.next_process();
                Completion::Info
            }
        }
    }
}
